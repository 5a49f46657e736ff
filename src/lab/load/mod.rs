//! `sensorctl load`: puts load on a running cluster through its public API. The rate is fixed: a slow answer does not
//! delay the next request.

mod conn;
mod drive;
mod find;
mod schedule;
mod stats;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use futures_util::{StreamExt as _, stream};
use hdrhistogram::Histogram;
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{IntervalLogWriterBuilder, Tag};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;

use crate::figure;
use crate::figure::{Figure, Measured, Threshold, measured, time, verdict};
use crate::stats::{histogram, record};
use sensorctl_cli::context::Context;
use sensorctl_cli::error::{CliError, Kind as ErrorKind};
use sensorctl_cli::open_files;
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::{Column, NONE, duration_us, number, text};
use sensorctl_cli::verbs::forget::forget_matching;
use sensorctl_core::reading::NOTE_BYTES_MAX;
use sensorctl_core::spelling::encode;
use sensorctl_core::vec_map::VecMap;
use sensorctl_gateway::api::endpoints;
use sensorctl_gateway::api::model::Status;
use sensorctl_gateway::text::counted;
use sensorctl_runtime::clock::{Clock, machine_micros};
use sensorctl_runtime::task;

use drive::{CONNECTIONS_MAX, Job, Live, RunResult};
use find::Search;
use schedule::{Mix, Plan, Ramp};
use stats::{Convergence, Latency};

#[derive(Args)]
#[command(after_help = "Each operation is due at a fixed time, whether or not earlier ones were answered. Latency is \
    measured both from that due time and from the send time. If they differ, the second (`uncorrected` in JSON) is too \
    low. Ctrl-C prints what was measured so far. The readings go to channels under \
    sensorctl-load/. Like real ones, they pass through gossip, fault detection and the history: they cost processor \
    time, traffic, and disk space until the history deletes them, and can push old readings out of a full history. \
    They reach no estimate, alarm, output or query of the history. Their latest values are removed when the run ends, \
    which needs the admin role.")]
pub struct LoadArgs {
    /// Readings per second; a get, watch or read counts as one reading
    #[arg(long, default_value_t = 100.0)]
    rate: f64,
    /// Ramp the rate linearly from FROM to TO readings per second, instead of --rate
    #[arg(long, value_name = "FROM..TO", conflicts_with = "rate")]
    ramp: Option<Ramp>,
    /// How long to send; with --find-max, the length of each step
    #[arg(long, default_value = "10s", value_parser = crate::duration())]
    duration: Duration,
    /// Number of channels written on each gateway
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    channels: u64,
    /// Size of a note that is added to each reading, in bytes, up to 200
    #[arg(long, default_value_t = 0)]
    payload: usize,
    /// Number of readings in one request
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    batch: u64,
    /// Operation mix, with the weight of each kind: put, get, watch, read (linearizable)
    #[arg(long, default_value = "put", value_name = "KIND=SHARE,...")]
    mix: Mix,
    /// Durability required before a reading is acknowledged: memory, disk, mirrored, peers=K or checkpoint
    #[arg(long, default_value = "memory")]
    ack: String,
    /// Names of the gateways to send to [default: all that are alive]
    #[arg(long, value_name = "NODE,...", value_delimiter = ',')]
    targets: Vec<String>,
    /// Maximum concurrent requests to one gateway [default: 16; with --ack checkpoint, enough for the rate]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=CONNECTIONS_MAX as u64))]
    connections: Option<u64>,
    /// Time after which a request without an answer counts as failed. The run ends at most this long after --duration,
    /// and requests that were not sent by then count as failed too [default: 5s; with --ack checkpoint, 15s]
    #[arg(long, value_parser = crate::duration())]
    timeout: Option<Duration>,
    /// Do not measure when the readings reach each gateway
    #[arg(long)]
    no_watch: bool,
    /// Write the channels sensorctl-load/0, sensorctl-load/1, …, which fault detection leaves out by default
    #[arg(long)]
    no_diagnosis: bool,
    /// Random seed for the choice of gateways and operations
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Exit with code 5 unless this holds, for example 'p99<20ms'; can be repeated
    #[arg(long, value_name = "FIGURE<VALUE")]
    threshold: Vec<Threshold>,
    /// Search for the highest rate at which a figure stays within this limit, without errors or late requests
    #[arg(long, value_name = "FIGURE<VALUE", conflicts_with = "ramp")]
    find_max: Option<Threshold>,
    /// Also write the histograms to this file, as an HdrHistogram log
    #[arg(long, value_name = "FILE")]
    hdr: Option<PathBuf>,
}

impl LoadArgs {
    /// The rates at the start and at the end.
    fn ramp(&self) -> Ramp {
        self.ramp.unwrap_or(Ramp { from: self.rate, to: self.rate })
    }
}

#[derive(Serialize)]
struct Report {
    schema: &'static str,
    cluster: String,
    targets: Vec<String>,
    /// Gateways that `convergence` does not cover: they are offline, or their API cannot be reached.
    unwatched: Vec<String>,
    seed: u64,
    duration_ms: u64,
    batch: u64,
    payload: usize,
    ack: String,
    /// Readings that should have been sent.
    scheduled: u64,
    /// Readings and other operations that were sent, and the number of those that succeeded.
    sent: u64,
    ok: u64,
    requests: u64,
    errors: VecMap<&'static str, u64>,
    missed_sends: u64,
    kept_schedule: bool,
    interrupted: bool,
    /// Successful readings and other operations per second.
    rate: f64,
    target_rate: String,
    latency: Latency,
    latency_uncorrected: Latency,
    by_kind: VecMap<&'static str, Latency>,
    convergence: Option<Convergence>,
    /// With `--find-max`: the highest rate within the limit, and every step of the search.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_rate: Option<Option<f64>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    steps: Vec<Step>,
}

#[derive(Serialize)]
struct Step {
    rate: f64,
    held: bool,
    why: String,
    p99_us: u64,
}

const FIGURES: &[Figure<Report>] = &[
    time("p50", |report| measured(recorded(&report.latency)?.p50_us)),
    time("p90", |report| measured(recorded(&report.latency)?.p90_us)),
    time("p99", |report| measured(recorded(&report.latency)?.p99_us)),
    time("p999", |report| measured(recorded(&report.latency)?.p999_us)),
    time("max", |report| measured(recorded(&report.latency)?.max_us)),
    time("uncorrected_p99", |report| measured(recorded(&report.latency_uncorrected)?.p99_us)),
    figure::number("errors", 4, |report| Some(report.failed() as f64 / report.requests.max(1) as f64)),
    figure::number("missed", 0, |report| measured(report.missed_sends)),
    figure::number("rate", 0, |report| Some(report.rate)),
    time("convergence_p50", |report| measured(report.to_all()?.p50_us)),
    time("convergence_p99", |report| measured(report.to_all()?.p99_us)),
    figure::number("unseen", 0, |report| measured(report.convergence.as_ref()?.unseen)),
];

/// `None` if no time was recorded.
fn recorded(latency: &Latency) -> Option<&Latency> {
    (latency.count > 0).then_some(latency)
}

/// Maximum readings of one run. Each one is remembered until the end, to find out when it reached the gateways.
const READINGS_MAX: f64 = 20e6;
/// Open files that a run needs besides its connections.
const OTHER_FILES: u64 = 64;
/// Maximum API addresses probed concurrently.
const PROBES_AT_ONCE: usize = 64;
/// How long a gateway may take to answer with the list of all gateways.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// One kind of latency with its name.
type Line<'a> = (String, &'a Latency);

fn columns<'a>() -> [Column<Line<'a>>; 7] {
    fn time(latency: &Latency, us: u64) -> String {
        if latency.count > 0 { duration_us(us) } else { NONE.to_owned() }
    }
    [
        text("what", |(what, _)| what.clone()),
        number("count", |(_, latency)| latency.count.to_string()),
        number("p50", |(_, latency)| time(latency, latency.p50_us)),
        number("p90", |(_, latency)| time(latency, latency.p90_us)),
        number("p99", |(_, latency)| time(latency, latency.p99_us)),
        number("p99.9", |(_, latency)| time(latency, latency.p999_us)),
        number("max", |(_, latency)| time(latency, latency.max_us)),
    ]
}

pub(crate) fn run(cx: &Context, args: LoadArgs) -> Result<(), CliError> {
    crate::host::warn_if_unoptimized();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let done = runtime.block_on(load(cx, args));
    runtime.shutdown_background();
    done
}

async fn load(cx: &Context, args: LoadArgs) -> Result<(), CliError> {
    check(&args)?;
    let (status, mut job) = job(cx, &args).await?;
    let stop = stop_on_ctrl_c();
    let (mut result, mut report) = run_once(&args, &status, &job, &stop).await?;

    if let Some(bound) = &args.find_max {
        let mut search = Search::new(args.rate);
        let mut steps = Vec::new();
        let mut best = None;
        loop {
            let why = failing(&report, bound);
            let held = why.is_none();
            output::print_note(&format!("{:>9.0}/s {}", job.plan.ramp.to, why.as_deref().unwrap_or("holds")));
            steps.push(Step {
                rate: job.plan.ramp.to,
                held,
                why: why.unwrap_or_default(),
                p99_us: report.latency.p99_us,
            });
            search.tried(held);
            if report.interrupted {
                break;
            }

            let Some(rate) = search.next() else { break };
            job.plan.ramp = Ramp { from: rate, to: rate };
            // Late readings of the last step must not count for the next one.
            job.base += 1 << 32;
            let (next_result, next_report) = run_once(&args, &status, &job, &stop).await?;
            let last = (std::mem::replace(&mut result, next_result), std::mem::replace(&mut report, next_report));
            if held {
                best = Some(last);
            }
        }

        // The table is that of the rate which the search names.
        if let Some(best) = best.filter(|_| steps.last().is_some_and(|last| !last.held)) {
            let interrupted = report.interrupted;
            (result, report) = best;
            report.interrupted = interrupted;
        }
        report.max_rate = Some(search.found());
        report.steps = steps;
    }

    if let Some(path) = &args.hdr {
        write_hdr(path, &result, &job)?;
    }
    show(cx, &report)?;
    remove_channels(cx, &args).await?;

    if report.interrupted {
        return Err(CliError::silent(ErrorKind::Interrupted));
    }
    check_thresholds(&args, &report)
}

/// A flag that Ctrl-C sets.
fn stop_on_ctrl_c() -> Arc<AtomicBool> {
    let stop = Arc::new(AtomicBool::new(false));
    let flag = stop.clone();
    task::spawn(async move {
        let _ = tokio::signal::ctrl_c().await;
        flag.store(true, Ordering::Relaxed);
    });
    stop
}

/// Forgets the channels that the run has written. The measurement stays valid even if the gateway refuses.
async fn remove_channels(cx: &Context, args: &LoadArgs) -> Result<(), CliError> {
    let pattern = format!("{}/**", drive::CHANNELS);
    let patterns = if args.targets.is_empty() {
        vec![pattern]
    } else {
        args.targets.iter().map(|node| format!("{node}:{pattern}")).collect()
    };

    let client = cx.client()?;
    for pattern in patterns {
        if let Err(error) = forget_matching(&client, &pattern).await {
            output::print_note(&format!(
                "could not remove the test channels: {}; `sensorctl forget '{pattern}'` removes them",
                error.message
            ));
        }
    }
    Ok(())
}

fn check(args: &LoadArgs) -> Result<(), CliError> {
    let Ramp { from, to } = args.ramp();
    let seconds = args.duration.as_secs_f64();
    for (what, value, lo, hi) in [
        ("the rate", from.max(to), 0.1, 10e6),
        ("the lower rate", from.min(to), 0.0, 10e6),
        ("--duration in seconds", seconds, 0.1, 86_400.0),
        ("--payload", args.payload as f64, 0.0, NOTE_BYTES_MAX as f64),
        ("rate times duration", (from + to) / 2.0 * seconds, 1.0, READINGS_MAX),
    ] {
        if !(lo..=hi).contains(&value) {
            return Err(CliError::usage(format!("{what} is {value}; it must be between {lo} and {hi}")));
        }
    }

    figure::check(&args.threshold, FIGURES)?;
    figure::check(args.find_max.as_slice(), FIGURES)
}

/// Asks the cluster for its gateways, and makes a job of the arguments.
async fn job(cx: &Context, args: &LoadArgs) -> Result<(Status, Job), CliError> {
    let client = cx.client()?;
    let status = client.get(&endpoints::STATUS, STATUS_TIMEOUT).await?;

    // Proxying through another gateway would add that hop to the measurement.
    let alive: Vec<_> = status.nodes.iter().filter(|node| node.is_alive()).collect();
    let probes: Vec<_> = alive.iter().map(|node| client.direct_addr(&status, node)).collect();
    let addrs: Vec<Option<String>> = stream::iter(probes).buffered(PROBES_AT_ONCE).collect().await;
    let apis: VecMap<&str, &str> =
        alive.iter().zip(&addrs).filter_map(|(node, addr)| Some((node.id.as_str(), addr.as_deref()?))).collect();

    let targets = target_addrs(&args.targets, &apis)?;
    let leader = status.leader.as_deref().and_then(|leader| apis.get(leader));
    let leader = targets.iter().position(|target| Some(&target.as_str()) == leader);

    let watched = if args.no_watch { Vec::new() } else { apis.values().map(|api| (*api).to_owned()).collect() };
    let unwatched = status.nodes.iter().filter(|node| !node.has_left() && !apis.contains_key(node.id.as_str()));
    let unwatched = unwatched.map(|node| node.id.clone()).collect();

    let plan = Plan {
        ramp: args.ramp(),
        duration: args.duration,
        batch: args.batch as usize,
        mix: args.mix.clone(),
        targets: targets.len(),
        seed: args.seed,
    };
    // Larger than the numbers of all earlier runs, and small enough to be exact as a JSON number.
    let base = Clock::default().now().wall.as_millis() / 1000 % 100_000 * (1 << 36);
    let job = Job {
        plan,
        targets,
        leader,
        login: client.token_and_tls(),
        unwatched,
        watched,
        channels: args.channels,
        is_diagnosed: !args.no_diagnosis,
        payload: args.payload,
        ack: encode(&args.ack),
        connections: args.connections.map(|connections| connections as usize),
        timeout: args.timeout,
        base,
    };
    Ok((status, job))
}

/// The API addresses of the gateways with these names; of all gateways in `apis` if no name is given.
fn target_addrs(names: &[String], apis: &VecMap<&str, &str>) -> Result<Vec<String>, CliError> {
    let mut targets = Vec::new();
    for name in names {
        let Some(api) = apis.get(name.as_str()) else {
            let known = apis.keys().copied().collect::<Vec<_>>().join(", ");
            let why = format!("--targets {name}: no gateway with this name is alive and reachable from here");
            return Err(CliError::usage(why).hint(format!("the gateways are {known}")));
        };
        targets.push((*api).to_owned());
    }

    if targets.is_empty() {
        targets = apis.values().map(|api| (*api).to_owned()).collect();
    }
    if targets.is_empty() {
        return Err(CliError::unreachable("no gateway is alive and reachable from here"));
    }
    Ok(targets)
}

/// Does one run, with a progress bar.
async fn run_once(
    args: &LoadArgs,
    status: &Status,
    job: &Job,
    stop: &Arc<AtomicBool>,
) -> Result<(RunResult, Report), CliError> {
    open_files::allow((job.connections() * job.targets.len() + job.watched.len()) as u64 + OTHER_FILES)?;

    let live = Arc::new(Live::default());
    let scheduled = job.plan.ramp.readings(job.plan.duration);
    let style = ProgressStyle::with_template("{bar:24} {percent}% {eta} to go | {msg}").expect("a good template");
    let bar = ProgressBar::new(scheduled).with_style(style);
    let watching = task::spawn(animate(bar.clone(), live.clone()));
    let result = drive::run(job, &live, stop).await;
    watching.abort();
    bar.finish_and_clear();
    let result = result?;

    // The rate is averaged over at least the planned time, unless the run was interrupted.
    let planned_s = if stop.load(Ordering::Relaxed) { 0.0 } else { job.plan.duration.as_secs_f64() };
    // The last writes wait for a checkpoint that is not due yet, which says nothing about the rate.
    let end_us = if args.ack == "checkpoint" { result.stats.last_sent_us } else { result.stats.last_us };
    let seconds = (end_us as f64 / 1e6).max(1e-3).max(planned_s);
    let convergence = (!job.watched.is_empty())
        .then(|| stats::convergence(&result.acked, &result.seen, result.gaps, |op, number| job.key(op, number)).0);
    let stats = &result.stats;
    let report = Report {
        schema: "sensorctl/load/v1",
        cluster: status.cluster.name.clone(),
        targets: job.targets.clone(),
        unwatched: if job.watched.is_empty() { Vec::new() } else { job.unwatched.clone() },
        seed: job.plan.seed,
        duration_ms: job.plan.duration.as_millis() as u64,
        batch: args.batch,
        payload: job.payload,
        ack: args.ack.clone(),
        scheduled,
        sent: stats.sent,
        ok: stats.ok,
        requests: stats.requests,
        errors: stats.errors.clone(),
        missed_sends: stats.missed,
        kept_schedule: stats.has_reached_rate(scheduled, job.plan.duration),
        interrupted: stop.load(Ordering::Relaxed),
        rate: stats.ok as f64 / seconds,
        target_rate: job.plan.ramp.to_string(),
        latency: Latency::of(&stats.corrected),
        latency_uncorrected: Latency::of(&stats.uncorrected),
        by_kind: stats.kinds.iter().map(|(kind, times)| (*kind, Latency::of(times))).collect(),
        convergence,
        max_rate: None,
        steps: Vec::new(),
    };
    Ok((result, report))
}

/// Shows rate and latency of the last half second behind the progress bar.
async fn animate(bar: ProgressBar, live: Arc<Live>) {
    const POLL_INTERVAL: Duration = Duration::from_millis(500);
    let mut poll_timer = tokio::time::interval(POLL_INTERVAL);
    let mut last_us = machine_micros();
    loop {
        poll_timer.tick().await;
        let recent = std::mem::take(&mut *live.recent.lock().expect("the lock is not poisoned"));
        let now_us = machine_micros();
        let seconds = (now_us - last_us).max(1) as f64 / 1e6;
        last_us = now_us;

        let mut times = histogram();
        let mut done = 0u64;
        let mut failed = 0u64;
        for outcome in &recent {
            match outcome.result {
                Ok(()) => {
                    done += outcome.op.batch.max(1) as u64;
                    record(&mut times, outcome.done_us.saturating_sub(outcome.op.due_us));
                }
                Err(_) => failed += 1,
            }
        }

        bar.set_position(live.done.load(Ordering::Relaxed));
        let p99 = duration_us(times.value_at_quantile(0.99));
        bar.set_message(format!("{:.0}/s, p99 {p99}, {failed} failed", done as f64 / seconds));
    }
}

impl Report {
    /// Number of requests that failed.
    fn failed(&self) -> u64 {
        self.errors.values().sum()
    }

    /// The times until all watched gateways had a reading, if there are any and none was unseen.
    fn to_all(&self) -> Option<&Latency> {
        recorded(&self.convergence.as_ref().filter(|convergence| convergence.unseen == 0)?.to_all)
    }

    /// Why the figures are invalid for the requested rate; `None` if they are valid.
    fn invalid_reason(&self) -> Option<String> {
        (!self.kept_schedule).then(|| {
            format!("the rate was not reached: {} of {} requests were sent late", self.missed_sends, self.requests)
        })
    }
}

/// Why a run was not within the limit; `None` if it was.
fn failing(report: &Report, bound: &Threshold) -> Option<String> {
    if report.failed() > 0 {
        return Some(format!("{} requests failed", report.failed()));
    }
    if let Some(why) = report.invalid_reason() {
        return Some(why);
    }

    let name = bound.metric();
    let is_kept = figure::value(FIGURES, name, report).is_some_and(|value| bound.is_met_by(value));
    (!is_kept).then(|| format!("{name} is {}, not {bound}", figure::render(FIGURES, name, report)))
}

fn check_thresholds(args: &LoadArgs, report: &Report) -> Result<(), CliError> {
    let judges_errors = args.threshold.iter().any(|threshold| threshold.metric() == "errors");
    // A follower that redirects a linearizable read works as it should.
    let failed = report.failed() - report.errors.get("redirect").copied().unwrap_or(0);
    let failures = (failed > 0 && !judges_errors)
        .then(|| format!("{} failed; allow some with --threshold 'errors<0.01'", counted(failed, "request")));

    let mut missed = Vec::new();
    for threshold in &args.threshold {
        let is_about_all = threshold.metric().starts_with("convergence") || threshold.metric() == "unseen";
        let unwatched = (is_about_all && !report.unwatched.is_empty())
            .then(|| format!("{} could not be watched", report.unwatched.join(", ")));
        let invalid_reason = report.invalid_reason().or(failures.clone()).or(unwatched);
        let measured = Measured { setting: String::new(), of: report, invalid_reason };
        missed.extend(figure::missed(std::slice::from_ref(threshold), FIGURES, &[measured]));
    }
    verdict(&missed)?;

    if !report.unwatched.is_empty() {
        output::print_note(&format!(
            "not watched (offline, or API unreachable from here): {}",
            report.unwatched.join(", ")
        ));
    }
    match report.max_rate {
        Some(None) => verdict(&["no rate holds".to_owned()]),
        _ if report.ok == 0 => Err(CliError::unreachable("no request succeeded")),
        _ => Ok(()),
    }
}

fn show(cx: &Context, report: &Report) -> Result<(), CliError> {
    output::print_with(cx.format, report, std::slice::from_ref(report), |wide| render(report, wide))?;
    if !cx.format.is_for_people() {
        return Ok(());
    }

    let errors: Vec<String> = report.errors.iter().map(|(kind, n)| failures_text(kind, *n)).collect();
    let errors = if errors.is_empty() { "no errors".to_owned() } else { errors.join(", ") };
    output::print_note(&format!(
        "\n{} of {} sent at {}, {:.0}/s succeeded; {errors}; {} sent late",
        report.sent,
        report.scheduled,
        report.target_rate,
        report.rate,
        counted(report.missed_sends, "request")
    ));

    if let Some(why) = report.invalid_reason() {
        output::print_note(&format!("{why}. The figures reflect a lower rate"));
    }
    if let Some(Convergence { unseen, watched, gaps, .. }) = report.convergence
        && (unseen > 0 || gaps > 0)
    {
        output::print_note(&format!(
            "{unseen} acknowledged readings did not reach all {watched} gateways in time; \
             the watchers lagged and missed {gaps} changes"
        ));
    }

    match report.max_rate {
        Some(Some(rate)) => output::print_note(&format!(
            "the highest sustainable rate is {rate}/s, found in {} steps",
            report.steps.len()
        )),
        Some(None) => output::print_note("no rate holds"),
        None => {}
    }
    Ok(())
}

/// The requests that have failed in one way, in words.
fn failures_text(kind: &str, count: u64) -> String {
    let how = match kind {
        "connection" => "without a connection",
        "timeout" => "timed out",
        "not_ready" => "refused for lack of a leader",
        "redirect" => "redirected to the leader",
        "not_sent" => "never sent",
        other => other,
    };
    format!("{} {how}", counted(count, "request"))
}

fn render(report: &Report, wide: bool) -> String {
    let mut lines: Vec<Line<'_>> = vec![
        ("answered, from due time".to_owned(), &report.latency),
        ("answered, from send time".to_owned(), &report.latency_uncorrected),
    ];
    if report.by_kind.len() > 1 {
        for (kind, latency) in report.by_kind.iter() {
            lines.push((format!("{kind}, from due time"), latency));
        }
    }

    if let Some(convergence) = &report.convergence {
        let reached = match report.unwatched.len() {
            0 if convergence.watched == 1 => "reached the gateway".to_owned(),
            0 => format!("reached all {} gateways", convergence.watched),
            others => {
                format!("reached the {} watched of {} gateways", convergence.watched, convergence.watched + others)
            }
        };
        lines.push((reached, &convergence.to_all));
        lines.push(("reached the first of them".to_owned(), &convergence.to_first));
    }

    output::table(&columns(), &lines, wide)
}

/// Writes three histograms to a file: corrected latency, uncorrected latency, and time until all gateways were reached.
fn write_hdr(path: &std::path::Path, result: &RunResult, job: &Job) -> Result<(), CliError> {
    let file_error = |error: std::io::Error| CliError::because(path.display().to_string(), &error);
    let mut file = std::fs::File::create(path).map_err(file_error)?;
    let mut serializer = V2DeflateSerializer::new();
    let mut log = IntervalLogWriterBuilder::new()
        .add_comment("times in us, by sensorctl load")
        .begin_log_with(&mut file, &mut serializer)
        .map_err(file_error)?;

    let (_, to_all) = stats::convergence(&result.acked, &result.seen, result.gaps, |op, number| job.key(op, number));
    let histograms: [(&str, &Histogram<u64>); 3] =
        [("corrected", &result.stats.corrected), ("uncorrected", &result.stats.uncorrected), ("convergence", &to_all)];
    for (tag, times) in histograms {
        let tag = Tag::new(tag).expect("a tag without commas or spaces");
        log.write_histogram(times, Duration::ZERO, job.plan.duration, Some(tag))
            .map_err(|error| CliError::failed(format!("{}: {error:?}", path.display())))?;
    }
    Ok(())
}
