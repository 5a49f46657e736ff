//! `bench convergence`: how long it takes until a write on one gateway has reached all gateways.

mod charts;
mod cities;
mod curve;
mod fault;
mod headline;
pub(super) mod times;
mod live;
mod memory;
mod pairs;
mod phases;
mod real;
mod report;
mod result;
mod round_trips;
mod setting;
mod swept;
mod table;
mod virtual_time;
mod words;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::ArgPredicate::IsPresent;
use clap::{Arg, Args};
use indicatif::ProgressBar;

use crate::bench::driver::{Driver, Outcome};
use crate::bench::list::List;
use crate::figure;
use crate::host::{Host, memory_limit};
use crate::threshold::{self, Threshold};
use crate::verdict::{Measured, Verdict};
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output::print_note;
use sensorctl_cli::print::wrap;
use sensorctl_cli::values::seconds;
use sensorctl_runtime::task;

use cities::Cities;
use phases::{Phases, RunOptions};
use result::{FIGURES, Report, Run};
use setting::{Fault, Setting, Transport, Victim};
use swept::Swept;

/// Defaults of the simulated links.
const LINK_MS: f64 = 1.0;
const FAR_MS: f64 = 30.0;
const JITTER: f64 = 0.1;
/// The default of `--timeout`.
const TEST_ENTRY_TIMEOUT_S: f64 = 5.0;

/// The range of `--partition`, in seconds.
const PARTITION_S: std::ops::RangeInclusive<f64> = 0.1..=3600.0;
/// The range of `--repair-interval`, in seconds.
const REPAIR_INTERVAL_S: std::ops::RangeInclusive<f64> = 0.01..=60.0;

/// Options for the gateways that this command starts.
const OF_STARTED_CLUSTERS: [&str; 28] = [
    "fault",
    "victim",
    "samples",
    "compare",
    "partition",
    "full",
    "sweep",
    "nodes",
    "transport",
    "processes",
    "history",
    "closed",
    "regions",
    "hub",
    "joined",
    "filtered",
    "places",
    "degree",
    "no_push",
    "repair_interval",
    "payload",
    "loss",
    "link_ms",
    "far_ms",
    "jitter",
    "repetitions",
    "seed",
    "no_raw",
];

/// The headings of `--help`.
const MODE: &str = "What to measure";
const CLUSTER: &str = "Gateways";
const NETWORK: &str = "Network";
const READINGS: &str = "Readings";
const RESULTS: &str = "Results";

/// The options that `-h` shows, each with its text there.
const MAIN_OPTIONS: [(&str, &str); 7] = [
    ("compare", "Compare a flat cluster with regions, simulated"),
    ("fault", "Let a simulated gateway fail"),
    ("live", "Measure the running cluster"),
    ("nodes", "Number of gateways [default: 3]"),
    ("regions", "Number of regions [default: 1]"),
    ("report", "Also write an HTML page with charts"),
    ("threshold", "Exit with code 5 unless this is met: 'p99<50ms'"),
];
const SHORT_HELP_END: &str = "`--help` has all options, and examples.";

#[derive(Args)]
#[command(after_help = SHORT_HELP_END, after_long_help = help(), mut_args = with_short_help)]
pub(super) struct ConvergenceArgs {
    /// Compare a flat cluster with regions on the same simulated network, for up to 100 gateways; `--nodes 100,1000`
    /// goes further. Each repetition generates a new cluster
    #[arg(help_heading = MODE, long, conflicts_with_all = ["regions", "transport"])]
    compare: bool,
    /// Measure each number of gateways flat and in regions; without --nodes from 3 to 1,000 gateways
    #[arg(help_heading = MODE, long, conflicts_with = "regions")]
    sweep: bool,
    /// Like --compare, and then split each cluster for this long, write on both sides, heal it, and measure the time and
    /// bytes until all gateways have converged
    #[arg(help_heading = MODE, long, value_name = "TIME", value_parser = seconds, num_args = 0..=1, default_missing_value = "30s")]
    #[arg(conflicts_with_all = ["regions", "transport"])]
    partition: Option<f64>,
    /// Let a gateway of a simulation fail after --writes readings, and write on for 20 s. Each repetition generates a
    /// new cluster
    #[arg(help_heading = MODE, long, value_enum, value_delimiter = ',', value_name = "FAULT,...", conflicts_with = "partition")]
    fault: Vec<Fault>,
    /// The gateway that fails [default: border; without a border gateway, leader]
    #[arg(help_heading = MODE, long, value_enum, value_delimiter = ',', value_name = "VICTIM,...", requires = "fault")]
    victim: Vec<Victim>,
    /// Measure anti-entropy alone: readings are not pushed, and gossip.settle_after is 0. The times are also given in
    /// rounds
    #[arg(help_heading = MODE, long, conflicts_with = "filtered")]
    no_push: bool,
    /// Measure the running cluster instead of starting one. The queried gateway writes test entries, which needs
    /// the admin role in a closed cluster
    #[arg(help_heading = MODE, long, conflicts_with_all = OF_STARTED_CLUSTERS)]
    live: bool,
    /// With --live: how long a test entry waits for answers, up to 3m. Gateways that take longer are named, with exit
    /// code 4
    #[arg(help_heading = MODE, long, default_value = "5s", value_parser = seconds, requires = "live", value_name = "TIME")]
    timeout: f64,

    /// Number of gateways [default: 3; with --places 3 for each region]
    #[arg(help_heading = CLUSTER, long, default_value_if("sweep", "true", "3,10,30,100,300,1000"), value_name = "N,...")]
    #[arg(default_value_if("compare", "true", "10,30,100"), default_value_if("partition", IsPresent, "10,30,100"))]
    nodes: Option<List<usize>>,
    /// Number of regions [default: 1; with --places one for each place]
    #[arg(help_heading = CLUSTER, long, value_name = "R,...")]
    regions: Option<List<usize>>,
    /// Simulate a fleet as `init` and `join` make it: only the first region, the hub, votes at the top level. All
    /// regions can dial each other, and have set node.direct_links = true
    #[arg(help_heading = CLUSTER, long, conflicts_with_all = ["compare", "partition", "sweep"])]
    joined: bool,
    /// Like --joined, but only the hub accepts connections. The sites are behind NAT, and do not set
    /// node.direct_links
    #[arg(help_heading = CLUSTER, long, conflicts_with_all = ["compare", "partition", "sweep", "joined"])]
    hub: bool,
    /// With --hub or --joined: the sites have filtered uplinks. Only they write, and a reading is measured until all
    /// gateways of the hub hold it. Alone, it implies --hub
    #[arg(help_heading = CLUSTER, long, conflicts_with_all = ["compare", "partition", "sweep"])]
    filtered: bool,
    /// Number of neighbours that a gateway keeps in its region
    #[arg(help_heading = CLUSTER, long, default_value = "6", value_name = "D,...")]
    degree: List<usize>,
    /// The setting gossip.repair_interval: the length of a round of anti-entropy, from 10ms to 1m [default: 1s]
    #[arg(help_heading = CLUSTER, long, value_parser = repair_interval_ms, value_delimiter = ',', value_name = "TIME,...")]
    repair_interval: Vec<u64>,
    /// Let all gateways of a simulation join and write. Otherwise, above 100 gateways, they know each other from the
    /// start and up to 50 of them write, which is several times faster. With --hub or --joined all gateways join, and
    /// above 100 regions up to 50 write
    #[arg(help_heading = CLUSTER, long)]
    full: bool,
    /// Run the gateways in this many processes, or each in its own if no number is given [default: all in this process]
    #[arg(help_heading = CLUSTER, long, value_name = "P", num_args = 0..=1, default_missing_value = "0")]
    processes: Option<usize>,
    /// Whether gateways in their own process keep a history of all readings, as real ones do. Gateways that share a
    /// process never do
    #[arg(help_heading = CLUSTER, long, default_value_t = true, action = clap::ArgAction::Set, value_name = "BOOL")]
    history: bool,
    /// Close the cluster once all gateways have joined, so that links use mutual TLS
    #[arg(help_heading = CLUSTER, long)]
    closed: bool,

    /// How the gateways are connected
    #[arg(help_heading = NETWORK, long, value_enum, value_delimiter = ',', default_value = "tcp")]
    #[arg(default_value_ifs = ["compare", "hub", "joined", "filtered"].map(|flag| (flag, "true", "sim")))]
    #[arg(default_value_ifs = ["partition", "places", "fault"].map(|option| (option, IsPresent, "sim")))]
    transport: Vec<Transport>,
    /// Simulate real places: `world` has ten cities on four continents, and a file is a table of round trips in ms, with
    /// a row and a column for each place. If there are more regions than places, several share a place, a few ms apart
    #[arg(help_heading = NETWORK, long, value_name = "world|FILE", conflicts_with = "far_ms")]
    places: Option<PathBuf>,
    /// In virtual time: fraction of messages that are lost and retransmitted by TCP. With several places, only those
    /// between them are
    #[arg(help_heading = NETWORK, long, default_value = "0", value_name = "SHARE,...")]
    loss: List<f64>,
    /// In virtual time: mean latency between gateways of one place, in ms; each link gets 0.5 to 1.5 times this
    #[arg(help_heading = NETWORK, long, default_value_t = LINK_MS, value_name = "MS")]
    link_ms: f64,
    /// In virtual time: mean latency between two places, in ms; each pair gets 0.75 to 1.25 times this. Each region is at
    /// one place, and with --sweep the flat cluster is spread over the same places
    #[arg(help_heading = NETWORK, long, default_value_t = FAR_MS, value_name = "MS")]
    far_ms: f64,
    /// In virtual time: maximum extra delay of a message, as a fraction of its link's base latency
    #[arg(help_heading = NETWORK, long, default_value_t = JITTER, value_name = "SHARE")]
    jitter: f64,

    /// Writes per second in the whole cluster. With --live the default is 10
    #[arg(help_heading = READINGS, long, default_value = "100", default_value_if("live", "true", "10"), value_name = "RATE,...")]
    rate: List<f64>,
    /// Size of a written value in bytes, 0 to 250; 0 is a reading without a note. The model ignores it
    #[arg(help_heading = READINGS, long, default_value = "0", value_name = "BYTES,...")]
    payload: List<usize>,
    /// Number of writes in each repetition. With --live the default is 100
    #[arg(help_heading = READINGS, long, default_value_t = 400, value_parser = clap::value_parser!(u64).range(10..=10_000_000))]
    #[arg(default_value_if("live", "true", "100"))]
    writes: u64,
    /// Number of repetitions of each setting; the figures are medians. With --sweep the default is 3, with --compare 1
    #[arg(help_heading = READINGS, long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=1000))]
    #[arg(default_value_if("sweep", "true", "3"), default_value_if("compare", "true", "1"))]
    #[arg(default_value_if("partition", IsPresent, "1"))]
    repetitions: u64,
    /// Random seed for the gateway of each write and, in virtual time, for the cluster
    #[arg(help_heading = READINGS, long, default_value_t = 1)]
    seed: u64,
    /// Do not measure plain TCP for comparison
    #[arg(help_heading = READINGS, long)]
    no_raw: bool,

    /// Also write an HTML page with charts
    #[arg(help_heading = RESULTS, long, value_name = "FILE.html")]
    report: Option<PathBuf>,
    /// Exit with code 5 unless every run meets this, for example 'p99<50ms'; can be repeated
    #[arg(help_heading = RESULTS, long, value_name = "FIGURE<VALUE")]
    threshold: Vec<Threshold>,
    /// Compare with an earlier result that was written with -o json
    #[arg(help_heading = RESULTS, long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    /// With --fault: also write a CSV file with the time of writing and the delay of each reading
    #[arg(help_heading = RESULTS, long, value_name = "FILE", requires = "fault")]
    samples: Option<PathBuf>,
}

/// Leaves an option's comment to `--help`. `-h` has a line for it only if it is one of the [`MAIN_OPTIONS`].
fn with_short_help(option: Arg) -> Arg {
    // The manual page shows only the long help of an option that `-h` hides.
    let comment = option.get_help().cloned().unwrap_or_default();
    let option = option.long_help(comment);

    match MAIN_OPTIONS.iter().find(|(id, _)| option.get_id() == id) {
        Some((_, line)) => option.help(line),
        None => option.hide_short_help(true),
    }
}

fn help() -> String {
    let text = "Comma-separated lists of values are swept in every combination. Latency is measured from when a write \
        was due, not from when it was sent. A run that cannot keep its schedule lowers its rate, and says so. \
        Method and limits: src/docs/developers/measuring.md.";
    let examples: String =
        EXAMPLES.iter().map(|options| format!("\n  sensorctl bench convergence {options}")).collect();
    format!("{}\n\nExamples:{examples}", figure::help(text, FIGURES))
}

const EXAMPLES: [&str; 5] = [
    "--compare --report report.html",
    "--nodes 3,10,30 --threshold 'p99<50ms'",
    "--hub --nodes 12 --regions 6 --loss 0,0.01",
    "--hub --nodes 18 --regions 6 --fault hang",
    "--live",
];

impl ConvergenceArgs {
    /// True if no gateways run in this program.
    pub(crate) fn is_live(&self) -> bool {
        self.live
    }
}

fn repair_interval_ms(text: &str) -> Result<u64, String> {
    let interval_s = seconds(text.trim())?;
    if !REPAIR_INTERVAL_S.contains(&interval_s) {
        return Err("it is not between 10ms and 1m".to_owned());
    }
    Ok((interval_s * 1000.0).round() as u64)
}

pub(super) async fn run(driver: &Driver<'_>, mut args: ConvergenceArgs) -> Result<(), CliError> {
    args.compare |= args.partition.is_some();
    args.sweep |= args.compare;
    args.hub |= args.filtered && !args.joined;
    threshold::check("--threshold", &args.threshold, FIGURES)?;
    if args.samples.is_some() && args.samples == args.report {
        return Err(CliError::usage("--samples and --report name the same file").hint("give each a file of its own"));
    }
    let baseline = args.baseline.as_deref().map(table::read_baseline).transpose()?;

    let host = Host::here();
    let (runs, closed) = if args.live {
        let (run, closed) = live::measure(driver, live::Plan::new(args.writes, &args.rate.0, args.timeout)?).await?;
        (vec![run], closed)
    } else {
        (measure_all(driver, &args).await?, args.closed)
    };

    let schema = "sensorctl/bench-convergence/v1".to_owned();
    let history = args.history && !args.live;
    let report = Report { schema, seed: args.seed, host, history, closed, sweep: args.sweep, runs };

    let width = wrap::width().map_or(table::WIDTH, |terminal| terminal.min(table::WIDTH));
    let chart = curve::chart(&curve::curves(&report.runs, Swept::Nodes, report.sweep), width);
    let mut notes = Vec::from_iter(chart.map(|chart| chart + "\n"));
    notes.extend(table::notes(&report).iter().flat_map(|note| wrap::wrap_lines(note, width)));
    if args.compare {
        // Its notes are longer than a terminal is high, and would scroll the table away.
        driver.print_before_table(&std::mem::take(&mut notes));
    }
    notes.extend(baseline.as_ref().map(|baseline| format!("\n{}", table::comparison(&report, baseline))));
    if !args.live && !args.sweep && baseline.is_none() {
        notes.push(
            "To compare flat with regions as the cluster grows: sensorctl bench convergence --compare".to_owned(),
        );
    }

    let verdict = verdict(&report, &args.threshold);
    let sampled = args.samples.as_deref().map_or(Ok(()), |path| write_samples(path, &report));
    driver.finish(Outcome {
        document: &report,
        rows: &report.runs,
        table: &|wide| table::runs(&report.runs, wide),
        notes: &notes,
        page: args.report.as_deref().map(|path| (path, report::page(&report, baseline.as_ref(), &verdict))),
        verdict,
    })?;
    sampled
}

fn write_samples(path: &Path, report: &Report) -> Result<(), CliError> {
    let csv = fault::samples_csv(report.runs.iter().map(|run| (&run.setting, run.recovery.as_ref())));
    std::fs::write(path, csv).map_err(|error| CliError::because(format!("cannot write {}", path.display()), &error))
}

/// Starts and measures a cluster for each setting.
async fn measure_all(driver: &Driver<'_>, args: &ConvergenceArgs) -> Result<Vec<Run>, CliError> {
    let cities = args.places.as_deref().map(Cities::load).transpose()?;
    let settings = settings(args, cities.as_ref())?;
    let options = RunOptions {
        writes: args.writes,
        repetitions: args.repetitions as usize,
        seed: args.seed,
        raw: !args.no_raw && !args.no_push,
        history: args.history,
        closed: args.closed,
        full: args.full,
        new_overlays: args.compare || !args.fault.is_empty(),
        partition: partition(args)?,
    };

    let memory_limit = memory_limit();
    for &setting in &settings {
        memory::check(&Phases { setting, options }, memory_limit)?;
    }

    let mut steps = 0;
    for &setting in &settings {
        let phases = Phases { setting, options };
        print_note(&phases.plan());
        steps += phases.steps();
    }

    let progress = driver.progress(steps, "starting");
    let mut runs = Vec::new();
    for setting in settings {
        runs.push(measure(setting, options, cities.clone(), progress).await);
    }
    Ok(runs)
}

/// For how long clusters are to be split. An error if that is impossible.
fn partition(args: &ConvergenceArgs) -> Result<Option<Duration>, CliError> {
    let Some(seconds) = args.partition else { return Ok(None) };
    if !PARTITION_S.contains(&seconds) {
        return Err(CliError::usage("--partition is not between 100ms and 1h"));
    }
    if args.nodes.as_ref().is_some_and(|nodes| nodes.0.contains(&1)) {
        return Err(CliError::usage("one gateway cannot be split").hint("with --partition, use --nodes 2 or more"));
    }

    Ok(Some(Duration::from_secs_f64(seconds)))
}

/// All settings to measure. An error if one of them is impossible.
fn settings(args: &ConvergenceArgs, cities: Option<&Cities>) -> Result<Vec<Setting>, CliError> {
    let has_joined_regions = args.hub || args.joined;
    if (has_joined_regions || cities.is_some()) && args.transport != [Transport::Sim] {
        return Err(CliError::usage("--places, --joined, --hub and --filtered need a simulated network")
            .hint("leave out --transport"));
    }
    if has_joined_regions && args.regions.is_none() && cities.is_none() {
        return Err(CliError::usage("--joined, --hub and --filtered need several regions")
            .hint("add --regions 3, or --places world"));
    }

    let mut settings = setting::grid(args, cities);
    if args.sweep {
        let in_regions: Vec<Setting> = settings.iter().filter_map(Setting::in_regions).collect();
        settings = settings.iter().map(Setting::at_places_of_regions).chain(in_regions).collect();
    }
    for setting in &settings {
        setting.check().map_err(|error| CliError::usage(error.to_string()))?;
    }
    if !args.fault.is_empty() {
        settings = fault::settings(&settings, &args.fault, &args.victim)?;
    }
    warn_of_unused_options(args, &settings);
    Ok(settings)
}

/// Warns about each option that has no effect with these settings.
fn warn_of_unused_options(args: &ConvergenceArgs, settings: &[Setting]) {
    let shapes_links = (args.link_ms, args.far_ms, args.jitter) != (LINK_MS, FAR_MS, JITTER)
        || args.loss.0.iter().any(|loss| *loss > 0.0);
    let any = |is: fn(Transport) -> bool| settings.iter().any(|setting| is(setting.transport));

    if shapes_links && !any(Transport::is_virtual) {
        print_note("warning: --loss, --link-ms, --far-ms and --jitter have no effect here; add --transport sim");
    }
    if args.closed && !any(|transport| !transport.is_virtual()) {
        print_note("warning: --closed has no effect in virtual time");
    }
    if args.full && !any(|transport| transport == Transport::Sim) {
        print_note("warning: --full has no effect without --transport sim");
    }
    if args.timeout != TEST_ENTRY_TIMEOUT_S {
        print_note("warning: --timeout has no effect without --live");
    }
    if args.processes.is_some() && !any(|transport| transport == Transport::Tcp) {
        print_note("warning: --processes has no effect without --transport tcp");
    }
}

async fn measure(setting: Setting, options: RunOptions, cities: Option<Cities>, progress: &ProgressBar) -> Run {
    let begun = progress.position();
    let measured = if setting.transport.is_virtual() {
        let bar = progress.clone();
        let computing = task::spawn_blocking(move || match setting.transport {
            Transport::Model => virtual_time::model(setting, options, &bar),
            _ => virtual_time::crowd(setting, options, cities.as_ref(), &bar),
        });
        computing.await.unwrap_or_else(|error| Err(CliError::because("the simulation failed", &error)))
    } else {
        real::measure(setting, options, progress).await
    };

    // A failed setting does not abort a sweep.
    progress.set_position(begun + Phases { setting, options }.steps());
    measured.unwrap_or_else(|error| Run::failed(setting, error.message))
}

fn verdict(report: &Report, thresholds: &[Threshold]) -> Verdict {
    let mut results = Vec::new();
    for run in &report.runs {
        let of = run.failed.is_none().then_some(run);
        results.push(Measured { setting: run.setting.words(), of, invalid_reason: run.caveat() });
    }
    let mut verdict = Verdict::default();
    for threshold in thresholds {
        verdict.compare(threshold, FIGURES, &results);
    }

    if let [run @ Run { live: Some(live), .. }] = &report.runs[..]
        && let Err(error) = live::show::verdict(run, live)
    {
        verdict.fail_with(error.message.clone(), error);
    }

    // A failed run misses every threshold. Without any, it has an exit code of its own.
    let failed = report.runs.iter().filter_map(|run| Some(format!("{}: {}", run.setting, run.failed.as_ref()?)));
    let failed = failed.collect::<Vec<_>>().join("\n");
    if !failed.is_empty() && verdict.has_passed() {
        verdict.fail_with(failed.clone(), CliError::unreachable(failed));
    }
    verdict
}
