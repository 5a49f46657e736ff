//! `sensorctl load`: puts load on a running cluster through its public API. The rate is fixed: a slow answer does not
//! delay the next request.

mod arrivals;
mod conn;
mod drive;
mod find;
mod report;
mod result;
mod schedule;
mod show;
mod stats;
mod timeline;
mod watch;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use futures_util::{StreamExt as _, stream};
use hdrhistogram::Histogram;
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{IntervalLogWriterBuilder, Tag};
use indicatif::{ProgressBar, ProgressStyle};

use crate::figure;
use crate::host::Host;
use crate::report::html;
use crate::stats::{histogram, record};
use crate::threshold::{self, Threshold};
use crate::verdict::Verdict;
use sensorctl_api::endpoints;
use sensorctl_api::model::Status;
use sensorctl_api::problem::Problem;
use sensorctl_cli::context::Context;
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::duration_us;
use sensorctl_cli::verbs::forget::forget_matching;
use sensorctl_cli::{open_files, signals};
use sensorctl_runtime::clock::machine_micros;
use sensorctl_runtime::task;
use sensorctl_values::reading::NOTE_BYTES_MAX;
use sensorctl_values::spelling::encode;
use sensorctl_values::vec_map::VecMap;

use arrivals::{Channels, Target};
use drive::{CONNECTIONS_MAX, Job, Live, RunResult};
use find::Search;
use result::{FIGURES, LOSS_CODES, Limits, Report, Step};
use schedule::{Mix, Plan, Ramp};
use stats::Latency;

#[derive(Args)]
#[command(after_help = figure::help("Each operation is due at a fixed time, whether or not earlier ones were answered. Latency is \
    measured both from that due time and from the send time. If they differ, the second (`uncorrected` in JSON) is too \
    low. A request that timed out or was never sent counts in the first, with the time since it was due. Ctrl-C or \
    SIGTERM prints what was measured so far. The readings go to channels under \
    sensorctl-load/. Like real ones, they pass through gossip, fault detection and the history: they cost processor \
    time, traffic, and disk space until the history deletes them, and can push old readings out of a full history. \
    They reach no estimate, alarm, output or query of the history. Their latest values are removed when the run ends, \
    which needs the admin role.\n\n\
    With a threshold, a failed request fails the run unless there is a threshold on errors, and a reading that does not \
    reach all gateways within 3 s after the run fails it unless there is one on unseen. Readings of a metered site may \
    take longer. The run also fails if a gateway or a region is lost at its start, except with --no-watch or \
    --targets.", FIGURES))]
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
    /// Durability required before a reading is acknowledged: memory, disk, history, mirrored, peers=K or checkpoint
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
    /// Search for the highest rate at which a figure stays within this limit, without errors, late requests or unseen
    /// readings
    #[arg(long, value_name = "FIGURE<VALUE", conflicts_with = "ramp")]
    find_max: Option<Threshold>,
    /// Also write the histograms to this file, as an HdrHistogram log
    #[arg(long, value_name = "FILE")]
    hdr: Option<PathBuf>,
    /// Also write an HTML page with charts and the verdict, even if the run fails
    #[arg(long, value_name = "FILE.html")]
    report: Option<PathBuf>,
}

impl LoadArgs {
    /// The rates at the start and at the end.
    fn ramp(&self) -> Ramp {
        self.ramp.unwrap_or(Ramp { from: self.rate, to: self.rate })
    }

    fn limits(&self) -> Limits<'_> {
        Limits { thresholds: &self.threshold, bound: self.find_max.as_ref() }
    }
}

/// Maximum readings of one run. Each one is remembered until the end, to find out when it reached the gateways.
const READINGS_MAX: f64 = 20e6;
/// Open files that a run needs besides its connections.
const OTHER_FILES: u64 = 64;
/// Maximum API addresses probed concurrently.
const PROBES_AT_ONCE: usize = 64;
/// How long a gateway may take to answer with the list of all gateways.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn run(cx: &Context, args: LoadArgs) -> Result<(), CliError> {
    crate::host::warn_if_unoptimized();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let done = runtime.block_on(load(cx, args));
    runtime.shutdown_background();
    done
}

async fn load(cx: &Context, args: LoadArgs) -> Result<(), CliError> {
    check(&args)?;
    let host = if args.report.is_some() { Host::here() } else { Host::default() };
    let (result, report) = match measure(cx, &args).await {
        Ok(measured) => measured,
        Err(error) => {
            // Otherwise the page of an earlier run would pass for that of this one.
            if let Some(path) = &args.report {
                let _ = html::save(path, &report::page_of_error(&error, &host));
            }
            return Err(error);
        }
    };

    // No failure to show the result keeps another step from being done.
    let verdict = args.limits().verdict(&report);
    let mut steps = vec![print(cx, &report, &verdict)];
    if let Some(path) = &args.hdr {
        steps.push(write_hdr(path, &result, args.duration));
    }
    if let Some(path) = &args.report {
        steps.push(html::save(path, &report::page(&report, &result, &verdict, &host)));
    }
    steps.push(remove_channels(cx, &args).await);
    steps.push(verdict.print(cx.format));

    verdict.into_result()?;
    steps.into_iter().collect()
}

/// Does the run, or all runs of `--find-max`.
async fn measure(cx: &Context, args: &LoadArgs) -> Result<(RunResult, Report), CliError> {
    let (status, mut job) = job(cx, args).await?;
    let stop = stop_on_signal();
    let (mut result, mut report) = run_once(args, &status, &job, &stop).await?;
    let Some(bound) = &args.find_max else { return Ok((result, report)) };

    let mut search = Search::new(args.rate);
    let mut steps = Vec::new();
    let mut best = None;
    loop {
        let why = args.limits().failing(&report, bound);
        let held = why.is_none();
        output::print_note(&format!("{:>9.0}/s {}", job.plan.ramp.to, why.as_deref().unwrap_or("holds")));
        steps.push(Step { rate: job.plan.ramp.to, held, why: why.unwrap_or_default(), p99_us: report.latency.p99_us });
        search.tried(held);
        if report.interrupted {
            break;
        }

        let Some(rate) = search.next() else { break };
        job.plan.ramp = Ramp { from: rate, to: rate };
        let (next_result, next_report) = run_once(args, &status, &job, &stop).await?;
        let last = (std::mem::replace(&mut result, next_result), std::mem::replace(&mut report, next_report));
        if held {
            best = Some(last);
        }
    }

    // The table is that of the rate which the search names.
    if let Some(best) = best
        && steps.last().is_some_and(|last| !last.held)
    {
        let interrupted = report.interrupted;
        (result, report) = best;
        report.interrupted = interrupted;
    }
    report.max_rate = Some(search.found());
    report.steps = steps;
    Ok((result, report))
}

/// A flag that Ctrl-C, SIGTERM or the end of the terminal sets.
fn stop_on_signal() -> Arc<AtomicBool> {
    let stop = Arc::new(AtomicBool::new(false));
    let flag = stop.clone();
    task::spawn(async move {
        signals::terminated().await;
        flag.store(true, Ordering::Relaxed);
    });
    stop
}

/// Forgets the channels that the run has written. The measurement stays valid even if the gateway refuses.
async fn remove_channels(cx: &Context, args: &LoadArgs) -> Result<(), CliError> {
    let pattern = format!("{}/**", arrivals::PREFIX);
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

    threshold::check("--threshold", &args.threshold, FIGURES)?;
    threshold::check("--find-max", args.find_max.as_slice(), FIGURES)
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

    let watched = if args.no_watch { Vec::new() } else { targets(&[], &apis, &status)? };
    let targets = targets(&args.targets, &apis, &status)?;
    let leader = status.leader.as_deref().and_then(|leader| apis.get(leader));
    let leader = targets.iter().position(|target| Some(&target.addr.as_str()) == leader);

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
    let job = Job {
        plan,
        channels: Arc::new(Channels::new(&targets, args.channels, !args.no_diagnosis)),
        targets,
        leader,
        login: client.token_and_tls(),
        unwatched,
        watched,
        has_regions: status.regions.len() > 1,
        payload: args.payload,
        ack: encode(&args.ack),
        connections: args.connections.map(|connections| connections as usize),
        timeout: args.timeout,
    };
    Ok((status, job))
}

/// The gateways with these names; all gateways in `apis` if no name is given.
fn targets(names: &[String], apis: &VecMap<&str, &str>, status: &Status) -> Result<Vec<Target>, CliError> {
    let target = |name: &str, api: &str| Target {
        name: name.to_owned(),
        addr: api.to_owned(),
        is_metered: is_at_metered_site(status, name),
    };

    let mut targets = Vec::new();
    for name in names {
        let Some(api) = apis.get(name.as_str()) else {
            let known = apis.keys().copied().collect::<Vec<_>>().join(", ");
            let why = format!("--targets {name}: no gateway with this name is alive and reachable from here");
            return Err(CliError::usage(why).hint(format!("the gateways are {known}")));
        };
        targets.push(target(name, api));
    }

    if targets.is_empty() {
        targets = apis.iter().map(|(name, api)| target(name, api)).collect();
    }
    if targets.is_empty() {
        return Err(CliError::unreachable("no gateway is alive and reachable from here"));
    }
    Ok(targets)
}

fn is_at_metered_site(status: &Status, gateway: &str) -> bool {
    let node = status.nodes.iter().find(|node| node.id == gateway);
    let region = node.and_then(|node| status.regions.iter().find(|region| region.id == node.region));
    region.and_then(|region| region.uplink.as_ref()).is_some_and(|uplink| !uplink.filtered)
}

/// The lost gateways and regions, unless the options may ask for a test of a degraded cluster.
fn losses(args: &LoadArgs, status: &Status) -> Vec<Problem> {
    if args.no_watch || !args.targets.is_empty() {
        return Vec::new();
    }
    let mut losses = Vec::from_iter(status.problems.iter().filter(|it| LOSS_CODES.contains(&it.code)).cloned());
    losses.iter_mut().for_each(Problem::drop_last_resort);
    losses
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
    let stats = &result.stats;
    let mut failed_at = VecMap::<String, u64>::new();
    for (target, count) in stats.failed_at.iter() {
        *failed_at.entry(job.targets[*target].name.clone()).or_default() += count;
    }
    let lacking = result.convergence.iter().flat_map(|convergence| &convergence.lacking);
    let report = Report {
        schema: "sensorctl/load/v1",
        cluster: status.cluster.name.clone(),
        targets: job.targets.iter().map(|target| target.addr.clone()).collect(),
        unwatched: if job.watched.is_empty() { Vec::new() } else { job.unwatched.clone() },
        losses: losses(args, status),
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
        failed_at,
        unseen_at: lacking.map(|watcher| job.watched[*watcher].name.clone()).collect(),
        missed_sends: stats.missed,
        kept_schedule: stats.has_reached_rate(scheduled, job.plan.duration),
        interrupted: stop.load(Ordering::Relaxed),
        rate: stats.ok as f64 / seconds,
        target_rate: job.plan.ramp.to_string(),
        latency: Latency::of(&stats.corrected),
        latency_uncorrected: Latency::of(&stats.uncorrected),
        by_kind: stats.kinds.iter().map(|(kind, times)| (*kind, Latency::of(times))).collect(),
        convergence: result.convergence.clone(),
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
                Ok(()) => done += outcome.op.batch.max(1) as u64,
                Err(_) => failed += 1,
            }
            if let Some(corrected) = outcome.corrected_us() {
                record(&mut times, corrected);
            }
        }

        bar.set_position(live.done.load(Ordering::Relaxed));
        let p99 = duration_us(times.value_at_quantile(0.99));
        bar.set_message(format!("{:.0}/s, p99 {p99}, {failed} failed", done as f64 / seconds));
    }
}

fn print(cx: &Context, report: &Report, verdict: &Verdict) -> Result<(), CliError> {
    let document = verdict.added_to(report);
    let table = |wide| output::table(&show::columns(), &show::lines(report), wide);
    output::print_with(cx.format, &document, std::slice::from_ref(&document), table)?;

    if cx.format.is_for_people() {
        output::print_note(&format!("\n{}", show::notes(report).join("\n")));
    }
    if let Some(note) = show::unwatched(report) {
        output::print_note(&note);
    }
    Ok(())
}

/// Writes three histograms to a file: corrected latency, uncorrected latency, and time until all gateways were reached.
fn write_hdr(path: &Path, result: &RunResult, duration: Duration) -> Result<(), CliError> {
    let file_error = |error: std::io::Error| CliError::because(path.display().to_string(), &error);
    let mut file = std::fs::File::create(path).map_err(file_error)?;
    let mut serializer = V2DeflateSerializer::new();
    let mut log = IntervalLogWriterBuilder::new()
        .add_comment("times in us, by sensorctl load")
        .begin_log_with(&mut file, &mut serializer)
        .map_err(file_error)?;

    let to_all = result.convergence.as_ref().map_or_else(histogram, |convergence| convergence.times.clone());
    let histograms: [(&str, &Histogram<u64>); 3] =
        [("corrected", &result.stats.corrected), ("uncorrected", &result.stats.uncorrected), ("convergence", &to_all)];
    for (tag, times) in histograms {
        let tag = Tag::new(tag).expect("a tag without commas or spaces");
        log.write_histogram(times, Duration::ZERO, duration, Some(tag))
            .map_err(|error| CliError::failed(format!("{}: {error:?}", path.display())))?;
    }
    Ok(())
}
