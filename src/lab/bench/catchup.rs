//! `bench catchup`: how long a gateway takes to catch up with the others. It is either new, or was stopped for a while.
//! Also measures whether the other gateways become slower meanwhile.

use std::time::Duration;

use clap::Args;
use indicatif::ProgressBar;
use rustix::process::Signal;
use serde::Serialize;

use crate::bench::convergence::times::Times;
use crate::bench::driver::{Driver, Outcome};
use crate::bench::pool::WorkerPool;
use crate::bench::pool::orders::{AwaitKeys, FLOOD_TIMEOUT, Flood, Share, Stream};
use crate::bench::pool::plan::{PoolPlan, Schedule};
use crate::figure;
use crate::figure::{Figure, number, time};
use crate::host::Host;
use crate::stats::{Percentiles, integer_median};
use crate::threshold::{self, Threshold};
use crate::verdict::Verdict;
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::{Column, duration_us, or_dash, text};
use sensorctl_runtime::clock::machine_micros;

#[derive(Args)]
#[command(
    after_help = figure::help("Three nodes hold the entries, each in its own process. A fourth joins with an empty store while the \
    three keep pushing updates. Then one of the three is paused with SIGSTOP while another takes writes.", FIGURES)
)]
pub(super) struct CatchupArgs {
    /// Number of entries that the gateways hold
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    entries: u64,
    /// Number of new gateways; each joins its own cluster of three, and the figures are medians
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(0..=100))]
    newcomers: u32,
    /// How long a gateway is stopped, in seconds; 0 skips this part
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(0..=3600))]
    pause_s: u64,
    /// Updates per second that another gateway writes meanwhile
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    rate: u64,
    /// Number of keys that these updates change
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    stale: u64,
    /// Exit with code 5 unless this holds, for example 'newcomer<2s', 'push<2' or 'paused<2s'; can be repeated
    #[arg(long, value_name = "FIGURE<VALUE")]
    threshold: Vec<Threshold>,
}

#[derive(Serialize)]
struct Report {
    schema: &'static str,
    entries: u64,
    host: Host,
    newcomers: Vec<Newcomer>,
    paused: Option<Paused>,
}

/// One thing that was measured, as a row.
#[derive(Serialize)]
#[serde(tag = "what", rename_all = "lowercase")]
enum Item<'a> {
    Newcomer(&'a Newcomer),
    Stopped(&'a Paused),
}

/// A gateway that joined without any entries.
#[derive(Clone, Debug, Serialize)]
struct Newcomer {
    /// Time from its start until it held every entry.
    held_us: u64,
    /// True if it knew all other gateways before the first entry arrived.
    members_first: bool,
    /// Bytes that it received until then.
    bytes: u64,
    /// Time of an update from one of the three old gateways to all three: before, and while the new one joined.
    push_before: Percentiles,
    push_meanwhile: Percentiles,
}

/// A gateway that was stopped while others wrote.
#[derive(Clone, Debug, Serialize)]
struct Paused {
    seconds: f64,
    rate: f64,
    keys: u64,
    /// Updates that others wrote meanwhile.
    written: u64,
    /// Time from resuming until it had the newest value of every key.
    held_us: u64,
    /// Entries that changed on it, and bytes that it received, until then.
    changes: u64,
    bytes: u64,
    /// Memory of the writing gateway in KiB: before the pause, and the peak during it.
    rss_before_kib: Option<u64>,
    rss_max_kib: Option<u64>,
}

/// Number of gateways that hold the entries at first.
const NODES: usize = 3;
/// Number of updates whose times are measured before a new gateway joins, and again while it joins. Both parts are long
/// enough for exactly one checkpoint, which costs time too.
const PUSHES: u64 = 2500;
const PUSH_INTERVAL: Duration = Duration::from_millis(2);
/// Time to send a command to all workers before its first write is due.
const LEAD_TIME_US: u64 = 50_000;

const FIGURES: &[Figure<Report>] = &[
    time("newcomer", |report| report.newcomers(|newcomer| newcomer.held_us)),
    number("push", "factor", 1, |report| {
        let before = report.newcomers(|newcomer| newcomer.push_before.p99_us)?;
        Some(report.newcomers(|newcomer| newcomer.push_meanwhile.p99_us)? / before.max(1.0))
    }),
    time("paused", |report| Some(report.paused.as_ref()?.held_us as f64)),
];

impl Report {
    /// The median over all gateways that joined, if any did.
    fn newcomers(&self, pick: fn(&Newcomer) -> u64) -> Option<f64> {
        (!self.newcomers.is_empty()).then(|| integer_median(self.newcomers.iter().map(pick)) as f64)
    }
}

/// A line of the table: all gateways that joined, or the one that was stopped.
enum Line<'a> {
    Newcomers(&'a Report),
    Paused(&'a Report, &'a Paused),
}

impl Line<'_> {
    fn of_newcomers(&self, pick: fn(&Newcomer) -> u64) -> Option<u64> {
        match self {
            Self::Newcomers(report) => Some(integer_median(report.newcomers.iter().map(pick))),
            Self::Paused(..) => None,
        }
    }

    fn of_paused<T>(&self, pick: fn(&Paused) -> T) -> Option<T> {
        match self {
            Self::Newcomers(_) => None,
            Self::Paused(_, paused) => Some(pick(paused)),
        }
    }
}

fn columns<'a>() -> [Column<Line<'a>>; 9] {
    [
        text("node", |line| match line {
            Line::Newcomers(_) => "newcomer".to_owned(),
            Line::Paused(_, paused) => format!("stopped {:.0} s", paused.seconds),
        }),
        output::number("entries", |line| match line {
            Line::Newcomers(report) => report.entries.to_string(),
            Line::Paused(report, paused) => format!("{} of {}", paused.keys, report.entries),
        }),
        output::number("holds all after", |line| {
            let arrival_time =
                line.of_newcomers(|newcomer| newcomer.held_us).or(line.of_paused(|paused| paused.held_us));
            or_dash(arrival_time.map(duration_us))
        }),
        output::number("bytes", |line| {
            or_dash(line.of_newcomers(|newcomer| newcomer.bytes).or(line.of_paused(|paused| paused.bytes)))
        }),
        output::number("push p99 before", |line| {
            or_dash(line.of_newcomers(|newcomer| newcomer.push_before.p99_us).map(duration_us))
        }),
        output::number("meanwhile", |line| {
            or_dash(line.of_newcomers(|newcomer| newcomer.push_meanwhile.p99_us).map(duration_us))
        }),
        output::number("memory before", |line| memory(line.of_paused(|paused| paused.rss_before_kib).flatten())),
        output::number("at most", |line| memory(line.of_paused(|paused| paused.rss_max_kib).flatten())),
        text("note", |line| match line {
            Line::Newcomers(report) if report.newcomers.iter().all(|newcomer| newcomer.members_first) => {
                "knew all members before the first reading".to_owned()
            }
            Line::Newcomers(_) => "received readings before it knew all members".to_owned(),
            Line::Paused(_, paused) => format!(
                "{} updates meanwhile at {:.0}/s; {} changes after it resumed",
                paused.written, paused.rate, paused.changes
            ),
        }),
    ]
}

fn memory(kib: Option<u64>) -> String {
    or_dash(kib.map(|kib| format!("{:.1} MiB", kib as f64 / 1024.0)))
}

pub(super) async fn run(driver: &Driver<'_>, args: CatchupArgs) -> Result<(), CliError> {
    threshold::check("--threshold", &args.threshold, FIGURES)?;
    let progress = driver.progress(u64::from(args.newcomers) + u64::from(args.pause_s > 0), "starting");
    let host = Host::here();

    let mut newcomers = Vec::new();
    for _ in 0..args.newcomers {
        newcomers.push(newcomer(&args, progress).await?);
        progress.inc(1);
    }
    let paused = if args.pause_s > 0 { Some(pause(&args, progress).await?) } else { None };

    let report = Report { schema: "sensorctl/bench-catchup/v1", entries: args.entries, host, newcomers, paused };
    let paused = report.paused.iter().map(Item::Stopped);
    let items: Vec<Item<'_>> = report.newcomers.iter().map(Item::Newcomer).chain(paused).collect();
    let note = format!("medians of {} newcomers; all nodes share {} processors", args.newcomers, report.host.cores);
    driver.finish(Outcome {
        document: &report,
        rows: &items,
        table: &|wide| format_report(&report, wide),
        notes: &[report.host.line(), note],
        page: None,
        verdict: Verdict::of(&args.threshold, FIGURES, [&report], |_| String::new()),
    })
}

fn flood(args: &CatchupArgs) -> Flood {
    Flood { keys: args.entries, before: 0, batch: 100, payload: 0 }
}

/// Starts a cluster whose gateways all hold the entries.
async fn filled(args: &CatchupArgs, progress: &ProgressBar) -> Result<WorkerPool, CliError> {
    progress.set_message("filling three nodes");
    let checkpoint_ms = PUSHES * PUSH_INTERVAL.as_millis() as u64;
    let mut pool = WorkerPool::start(PoolPlan { checkpoint_ms, ..PoolPlan::processes(NODES) }).await?;
    pool.ask_all(flood(args), FLOOD_TIMEOUT).await?;
    Ok(pool)
}

async fn newcomer(args: &CatchupArgs, progress: &ProgressBar) -> Result<Newcomer, CliError> {
    let mut pool = filled(args, progress).await?;
    progress.set_message("a newcomer joins");
    // Warm up: an origin's first pushes build its broadcast tree.
    push(&mut pool, 0).await?;
    let push_before = push(&mut pool, PUSHES).await?;

    let index = pool.add().await?;
    let schedule = pushes(PUSHES);
    let mut writing = Vec::new();
    for i in 0..NODES {
        writing.push(pool.send(i, schedule).await?);
    }

    let begun = machine_micros();
    let joining = pool.join(index).await?;
    let filling = pool.send(index, flood(args)).await?;
    pool.answer(joining, FLOOD_TIMEOUT).await?;
    let filled = pool.answer(filling, FLOOD_TIMEOUT).await?;

    let shares = pool.answers(writing, FLOOD_TIMEOUT).await?;
    let stored = pool.ask(index, AwaitKeys::default(), Duration::ZERO).await?;
    pool.stop().await;

    let arrival_time = filled.held_us.iter().map(|(_, at)| *at).max().unwrap_or(begun);
    Ok(Newcomer {
        held_us: arrival_time.saturating_sub(begun),
        members_first: stored.members_before_keys > NODES as u64,
        bytes: stored.received.bytes(),
        push_before,
        push_meanwhile: percentiles(schedule, &shares)?,
    })
}

fn pushes(count: u64) -> Schedule {
    Schedule {
        begin_us: machine_micros() + LEAD_TIME_US,
        interval_ns: PUSH_INTERVAL.as_nanos() as u64,
        first: machine_micros(),
        count,
        seed: 1,
        in_turn: false,
        nodes: NODES,
        writer_step: 1,
        payload: 0,
    }
}

/// Writes updates on the three old gateways. Returns the times until all three held them.
async fn push(pool: &mut WorkerPool, count: u64) -> Result<Percentiles, CliError> {
    let schedule = pushes(count.max(20));
    let shares = pool.ask_all(schedule, Duration::from_micros(schedule.duration_us())).await?;
    percentiles(schedule, &shares)
}

fn percentiles(schedule: Schedule, shares: &[Share]) -> Result<Percentiles, CliError> {
    let logs: Vec<_> = shares.iter().flat_map(|share| share.notes.iter().cloned()).collect();
    Ok(Percentiles::of(&Times::of(schedule, &logs, |_| 0)?.accepted_to_all))
}

async fn pause(args: &CatchupArgs, progress: &ProgressBar) -> Result<Paused, CliError> {
    let mut pool = filled(args, progress).await?;
    let paused = NODES - 1;
    let keys = args.stale.min(args.entries);
    let before = pool.ask(paused, AwaitKeys::default(), Duration::ZERO).await?;
    let rss_before_kib = pool.ask(0, AwaitKeys::default(), Duration::ZERO).await?.rss_kib;

    progress.set_message(format!("a node is stopped for {} s", args.pause_s));
    pool.signal(paused, Signal::STOP)?;
    let stream = Stream { keys, rate: args.rate, seconds: args.pause_s, value: 2 };
    let streamed = pool.ask(0, stream, FLOOD_TIMEOUT + Duration::from_secs(args.pause_s)).await?;

    progress.set_message("the node catches up");
    let begun = machine_micros();
    pool.signal(paused, Signal::CONT)?;
    let after = pool.ask(paused, AwaitKeys { keys, value: streamed.newest }, FLOOD_TIMEOUT).await?;
    pool.stop().await;

    Ok(Paused {
        seconds: streamed.took_us as f64 / 1e6,
        rate: streamed.written as f64 * 1e6 / streamed.took_us.max(1) as f64,
        keys,
        written: streamed.written,
        held_us: after.at_us.saturating_sub(begun),
        changes: after.changes - before.changes,
        bytes: after.received.since(&before.received).bytes(),
        rss_before_kib,
        rss_max_kib: streamed.rss_max_kib,
    })
}

/// The report as a table.
fn format_report(report: &Report, wide: bool) -> String {
    let newcomers = (!report.newcomers.is_empty()).then_some(Line::Newcomers(report));
    let paused = report.paused.as_ref().map(|paused| Line::Paused(report, paused));
    output::table(&columns(), &newcomers.into_iter().chain(paused).collect::<Vec<_>>(), wide)
}
