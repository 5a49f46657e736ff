//! `bench throughput`: how many updates per second one gateway accepts and all gateways receive. Also writes one key as
//! fast as possible, and measures when its last value reaches all gateways.

use clap::Args;
use indicatif::ProgressBar;
use serde::Serialize;

use crate::bench::driver::{Driver, Outcome};
use crate::bench::pool::WorkerPool;
use crate::bench::pool::orders::{AwaitHotKey, FLOOD_TIMEOUT, Flood, FloodShare, HotKeyState, WriteHotKey};
use crate::bench::pool::plan::{PoolPlan, Traffic};
use crate::figure;
use crate::figure::{Figure, number, time};
use crate::host::Host;
use crate::stats::median;
use crate::threshold::{self, Threshold};
use crate::verdict::Verdict;
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::{Column, NONE, or_dash, text, wide};
use sensorctl_values::vec_map::VecMap;

#[derive(Args)]
#[command(
    after_help = figure::help("A flood writes every key once, so that nothing coalesces, and ends when all nodes hold all keys. \
    The hot key is written one update at a time for a while; the result is the time from the last write until all \
    nodes hold its value. All nodes share this machine's processors with the writer, so results are more meaningful \
    with more processors.", FIGURES)
)]
pub(super) struct ThroughputArgs {
    /// Number of gateways, each in its own process
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=64))]
    nodes: u32,
    /// Number of keys that are written in one flood
    #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(u64).range(1..=2_000_000))]
    keys: u64,
    /// Number of readings per batch
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    batch: u64,
    /// Size of a written value in bytes, 0 to 250; 0 is a reading without a note
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u64).range(0..=250))]
    payload: u64,
    /// How long a single key is written as fast as possible, in ms; 0 skips this part
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(0..=60_000))]
    hot_ms: u64,
    /// Number of repetitions of each part; the figures are medians
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000))]
    repetitions: u32,
    /// Whether the gateways keep a history of all readings, as real ones do
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, value_name = "BOOL")]
    history: bool,
    /// Exit with code 5 unless this holds, for example 'rate>150000' or 'hot<10ms'; can be repeated
    #[arg(long, value_name = "FIGURE<VALUE")]
    threshold: Vec<Threshold>,
}

#[derive(Serialize)]
struct Report {
    schema: &'static str,
    nodes: u32,
    keys: u64,
    batch: u64,
    payload: u64,
    /// Whether the gateways kept a history.
    history: bool,
    host: Host,
    floods: Vec<FloodResult>,
    hot: Vec<Hot>,
    /// Medians over all repetitions.
    updates_per_s: f64,
    accepted_per_s: f64,
    hot_updates_per_s: Option<f64>,
    hot_to_all_us: Option<u64>,
}

/// One thing that was measured, as a row.
#[derive(Serialize)]
#[serde(tag = "what", rename_all = "lowercase")]
enum Item<'a> {
    Flood(&'a FloodResult),
    Hot(&'a Hot),
}

/// One flood: many keys are written once, as fast as the gateway accepts them.
#[derive(Clone, Debug, Serialize)]
struct FloodResult {
    /// Updates per second, until the last gateway held the last update.
    updates_per_s: f64,
    /// Updates per second, until the gateway that was written to had accepted the last update.
    accepted_per_s: f64,
    /// Processor time of all gateways per update, in µs.
    cpu_us_per_update: f64,
    /// Frames with entries, and bytes of all frames, that a gateway received per update.
    data_messages_per_update: f64,
    bytes_per_update: f64,
    rss_per_node_kib: Option<u64>,
}

/// One repetition of the hot key: a single key that is written as fast as possible.
#[derive(Clone, Debug, Serialize)]
struct Hot {
    updates_per_s: f64,
    /// Average number of updates that another gateway received. The others were replaced by newer ones on the way.
    seen_elsewhere: f64,
    /// Time from the last write until all gateways held its value.
    to_all_us: u64,
}

const FIGURES: &[Figure<Report>] = &[
    number("rate", "updates a second", 0, |report| Some(report.updates_per_s)),
    number("accepted", "updates a second", 0, |report| Some(report.accepted_per_s)),
    time("hot", |report| Some(report.hot_to_all_us? as f64)),
];

/// A line of the table: all floods, or all repetitions of the hot key.
enum Line<'a> {
    Floods(&'a Report),
    Hot(&'a Report),
}

impl Line<'_> {
    /// The median over all floods.
    fn of_floods(&self, pick: fn(&FloodResult) -> f64) -> Option<f64> {
        match self {
            Self::Floods(report) => median(report.floods.iter().map(pick)),
            Self::Hot(_) => None,
        }
    }
}

fn columns<'a>() -> [Column<Line<'a>>; 9] {
    [
        text("writes", |line| match line {
            Line::Floods(report) => format!("{} keys", report.keys),
            Line::Hot(_) => "one key".to_owned(),
        }),
        output::number("updates a second", |line| match line {
            Line::Floods(report) => figure::render(FIGURES, "rate", report),
            Line::Hot(report) => or_dash(report.hot_updates_per_s.map(|rate| format!("{rate:.0}"))),
        }),
        output::number("accepted", |line| match line {
            Line::Floods(report) => figure::render(FIGURES, "accepted", report),
            Line::Hot(_) => NONE.to_owned(),
        }),
        output::number("cpu per update", |line| {
            or_dash(line.of_floods(|flood| flood.cpu_us_per_update).map(|us| format!("{us:.1} µs")))
        }),
        wide(output::number("messages", |line| {
            or_dash(line.of_floods(|flood| flood.data_messages_per_update).map(|count| format!("{count:.4}")))
        })),
        wide(output::number("bytes", |line| {
            or_dash(line.of_floods(|flood| flood.bytes_per_update).map(|bytes| format!("{bytes:.0}")))
        })),
        wide(output::number("memory", |line| {
            let last = match line {
                Line::Floods(report) => report.floods.last().and_then(|flood| flood.rss_per_node_kib),
                Line::Hot(_) => None,
            };
            or_dash(last.map(|kib| format!("{:.1} MiB", kib as f64 / 1024.0)))
        })),
        output::number("seen elsewhere", |line| match line {
            Line::Floods(_) => NONE.to_owned(),
            Line::Hot(report) => {
                let seen = median(report.hot.iter().map(|hot| hot.seen_elsewhere));
                or_dash(seen.map(|seen| format!("{:.2}%", seen * 100.0)))
            }
        }),
        output::number("last value on all", |line| match line {
            Line::Floods(_) => NONE.to_owned(),
            Line::Hot(report) => figure::render(FIGURES, "hot", report),
        }),
    ]
}

pub(super) async fn run(driver: &Driver<'_>, args: ThroughputArgs) -> Result<(), CliError> {
    threshold::check("--threshold", &args.threshold, FIGURES)?;
    let plan = PoolPlan { history: args.history, ..PoolPlan::processes(args.nodes as usize) };
    let host = Host::here();
    let steps = args.repetitions * if args.hot_ms > 0 { 2 } else { 1 };
    let progress = driver.progress(u64::from(steps) + 1, "starting");

    let mut bench = Bench { pool: WorkerPool::start(plan).await?, before: 0, hot_written: 0, seen: VecMap::new() };
    let measured = bench.measure(&args, progress).await;
    bench.pool.stop().await;
    let (floods, hot) = measured?;

    let report = Report {
        schema: "sensorctl/bench-throughput/v1",
        nodes: args.nodes,
        keys: args.keys,
        batch: args.batch,
        payload: args.payload,
        history: args.history,
        host,
        updates_per_s: median(floods.iter().map(|flood| flood.updates_per_s)).unwrap_or(0.0),
        accepted_per_s: median(floods.iter().map(|flood| flood.accepted_per_s)).unwrap_or(0.0),
        hot_updates_per_s: median(hot.iter().map(|hot| hot.updates_per_s)),
        hot_to_all_us: median(hot.iter().map(|hot| hot.to_all_us as f64)).map(|us| us as u64),
        floods,
        hot,
    };

    let floods = report.floods.iter().map(Item::Flood);
    let items: Vec<Item<'_>> = floods.chain(report.hot.iter().map(Item::Hot)).collect();
    let cores = report.host.cores;
    let note = format!(
        "medians of {} repetitions; {} nodes and the writer share {cores} processors",
        args.repetitions, args.nodes
    );
    driver.finish(Outcome {
        document: &report,
        rows: &items,
        table: &|wide| format_report(&report, wide),
        notes: &[report.host.line(), note],
        page: None,
        verdict: Verdict::of(&args.threshold, FIGURES, [&report], |_| String::new()),
    })
}

struct Bench {
    pool: WorkerPool,
    /// Number of floods so far.
    before: u64,
    /// Number of updates of the hot key so far, and for each gateway the number that it has received.
    hot_written: u64,
    seen: VecMap<usize, u64>,
}

impl Bench {
    async fn measure(
        &mut self,
        args: &ThroughputArgs,
        bar: &ProgressBar,
    ) -> Result<(Vec<FloodResult>, Vec<Hot>), CliError> {
        let mut floods = Vec::new();
        let mut hot = Vec::new();

        // Measure the hot key first: checkpoints of many keys would add unrelated work.
        let times = if args.hot_ms > 0 { args.repetitions } else { 0 };
        for i in 1..=times {
            bar.set_message(format!("hot key, {i} of {times}"));
            hot.push(self.write_hot_key(args).await?);
            bar.inc(1);
        }

        bar.set_message("flood, warming up");
        // In the first flood, the nodes do not have any of the keys yet.
        self.flood(args).await?;
        bar.inc(1);

        for i in 1..=args.repetitions {
            bar.set_message(format!("flood, {i} of {}", args.repetitions));
            floods.push(self.flood(args).await?);
            bar.inc(1);
        }
        Ok((floods, hot))
    }

    async fn flood(&mut self, args: &ThroughputArgs) -> Result<FloodResult, CliError> {
        let batch = args.batch as usize;
        let payload = args.payload as usize;
        let flood = Flood { keys: args.keys, before: self.before, batch, payload };
        self.before += 1;
        let shares = self.pool.ask_all(flood, FLOOD_TIMEOUT).await?;
        Ok(FloodResult::of(flood, &shares))
    }

    async fn write_hot_key(&mut self, args: &ThroughputArgs) -> Result<Hot, CliError> {
        let first = self.hot_written + 1;
        let hot_writes = self.pool.ask(0, WriteHotKey { millis: args.hot_ms, first }, FLOOD_TIMEOUT).await?;
        self.hot_written += hot_writes.written;
        let arrived = self.pool.ask_all(AwaitHotKey { value: self.hot_written }, FLOOD_TIMEOUT).await?;
        let states: VecMap<usize, HotKeyState> = arrived.into_iter().flatten().collect();

        let elsewhere = states.iter().filter(|(index, _)| **index != 0);
        let seen: u64 =
            elsewhere.map(|(index, state)| state.changes - self.seen.get(index).copied().unwrap_or(0)).sum();
        self.seen = states.iter().map(|(index, state)| (*index, state.changes)).collect();

        let held_us = states.values().map(|state| state.at_us).max().unwrap_or(hot_writes.stopped_us);
        Ok(Hot {
            updates_per_s: per_second(hot_writes.written, hot_writes.took_us),
            seen_elsewhere: seen as f64 / (hot_writes.written * (states.len() as u64 - 1).max(1)) as f64,
            to_all_us: held_us.saturating_sub(hot_writes.stopped_us),
        })
    }
}

impl FloodResult {
    fn of(flood: Flood, shares: &[FloodShare]) -> Self {
        let begun = shares.iter().find_map(|share| share.begun_us).unwrap_or(0);
        let arrivals = shares.iter().flat_map(|share| &share.held_us);
        let on_all = arrivals.clone().map(|(_, at)| *at).max().unwrap_or(begun);
        let on_writer = arrivals.filter(|(index, _)| *index == 0).map(|(_, at)| *at).max().unwrap_or(begun);

        let received = Traffic::sum(shares.iter().map(|share| &share.received));
        let keys = flood.keys as f64;
        let rss: Option<u64> = shares.iter().map(|share| share.rss_kib).sum();
        Self {
            updates_per_s: per_second(flood.keys, on_all.saturating_sub(begun)),
            accepted_per_s: per_second(flood.keys, on_writer.saturating_sub(begun)),
            cpu_us_per_update: shares.iter().map(|share| share.cpu_us).sum::<u64>() as f64 / keys,
            data_messages_per_update: received.of("SENSOR_UPDATE").0 as f64 / keys,
            bytes_per_update: received.bytes() as f64 / keys,
            rss_per_node_kib: rss.map(|rss| rss / shares.len().max(1) as u64),
        }
    }
}

fn per_second(count: u64, took_us: u64) -> f64 {
    count as f64 * 1e6 / took_us.max(1) as f64
}

/// The report as a table.
fn format_report(report: &Report, wide: bool) -> String {
    let hot = (!report.hot.is_empty()).then_some(Line::Hot(report));
    output::table(&columns(), &[Line::Floods(report)].into_iter().chain(hot).collect::<Vec<_>>(), wide)
}
