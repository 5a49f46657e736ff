//! `bench convergence`: how long it takes until a write on one gateway has reached all gateways.

mod compare;
pub(super) mod held;
mod real;
mod report;
mod result;
mod setting;
mod virtual_time;

use std::path::PathBuf;

use clap::Args;
use indicatif::ProgressBar;

use crate::bench::bar;
use crate::bench::host::Host;
use crate::figure;
use crate::figure::Measured;
use crate::threshold::Threshold;
use sensorctl_cli::context::Context;
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::{Column, NONE, duration_us, number, text, wide};
use sensorctl_runtime::task;

use real::Effort;
use result::{FIGURES, Report, Run};
use setting::{Lists, Setting, Transport};

pub use setting::List;

#[derive(Args)]
#[command(
    after_help = "Lists of values between commas are swept in every combination. Latency counts from when a write \
    was due, not from when it was sent; a run that could not keep its schedule says so. What is measured and what is \
    not: src/docs/measuring.md."
)]
pub struct ConvergenceArgs {
    /// Number of gateways
    #[arg(long, default_value = "3", value_name = "N,...")]
    nodes: List<usize>,
    /// How the gateways are connected
    #[arg(long, value_enum, value_delimiter = ',', default_value = "tcp")]
    transport: Vec<Transport>,
    /// Run the gateways in this many processes, or each in its own if no number is given [default: all in this process]
    #[arg(long, value_name = "P", num_args = 0..=1, default_missing_value = "0")]
    processes: Option<usize>,
    /// Whether gateways that each have a process keep a history of all readings, as real ones do. Those that share a
    /// process keep none
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set, value_name = "BOOL")]
    history: bool,
    /// Close the cluster once all gateways are there: they prove keys and speak TLS
    #[arg(long)]
    closed: bool,
    /// Number of regions
    #[arg(long, default_value = "1", value_name = "R,...")]
    regions: List<usize>,
    /// Number of neighbours that a gateway keeps in its region
    #[arg(long, default_value = "6", value_name = "D,...")]
    degree: List<usize>,
    /// Writes per second in the whole cluster
    #[arg(long, default_value = "100", value_name = "RATE,...")]
    rate: List<f64>,
    /// Size of a written value in bytes, 0 to 250; 0 is a reading without a note. The model ignores it
    #[arg(long, default_value = "0", value_name = "BYTES,...")]
    payload: List<usize>,
    /// In virtual time: share of messages that are lost and sent again by TCP
    #[arg(long, default_value = "0", value_name = "SHARE,...")]
    loss: List<f64>,
    /// In virtual time: mean latency between gateways of a region, in ms; each link draws 0.5 to 1.5 times this
    #[arg(long, default_value_t = 1.0, value_name = "MS")]
    link_ms: f64,
    /// In virtual time: mean latency between regions, in ms
    #[arg(long, default_value_t = 30.0, value_name = "MS")]
    far_ms: f64,
    /// In virtual time: a message takes longer than the least latency of its link by up to this share
    #[arg(long, default_value_t = 0.1, value_name = "SHARE")]
    jitter: f64,
    /// Number of writes in each repetition
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u64).range(10..=10_000_000))]
    writes: u64,
    /// Number of repetitions of each setting; the figures are medians
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=1000))]
    repetitions: u64,
    /// Seed from which the gateway of each write is drawn
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Do not measure plain TCP for comparison
    #[arg(long)]
    no_raw: bool,
    /// Also write an HTML page with charts
    #[arg(long, value_name = "FILE.html")]
    report: Option<PathBuf>,
    /// End with exit code 5 unless every run keeps to this, for example 'p99<50ms'; may be said again
    #[arg(long, value_name = "FIGURE<VALUE")]
    threshold: Vec<Threshold>,
    /// Compare with an earlier result that was written with -o json
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
}

/// Columns that say what was measured.
const SETTING: &[Column<Run>] = &[
    text("transport", |run| run.setting.transport.as_str().to_owned()),
    number("nodes", |run| run.setting.nodes.to_string()),
    wide(number("regions", |run| run.setting.regions.to_string())),
    wide(number("processes", |run| run.setting.processes.to_string())),
    wide(number("degree", |run| run.setting.degree.to_string())),
    number("rate", |run| match run.setting.transport {
        Transport::Model => NONE.to_owned(),
        _ => format!("{}/s", run.setting.rate),
    }),
    wide(number("payload", |run| run.setting.payload.to_string())),
];

/// Columns of figures, for the table and for the page of `--report`.
const MEASURED: &[Column<Run>] = &[
    number("p50 to all", |run| run.shown("p50")),
    wide(number("p90", |run| run.shown("p90"))),
    number("p99", |run| run.shown("p99")),
    number("max", |run| run.shown("max")),
    number("p50 to 50%", |run| run.shown("to_50_p50")),
    wide(number("p99 to 99%", |run| run.shown("to_99_p99"))),
    wide(number("own region p50", |run| run.shown("own_p50"))),
    wide(number("own region p99", |run| run.shown("own_p99"))),
    wide(number("other regions p50", |run| run.shown("others_p50"))),
    wide(number("other regions p99", |run| run.shown("others_p99"))),
    number("plain TCP p50", |run| run.shown("raw_p50")),
    number("ratio", |run| run.shown("ratio")),
    number("messages", |run| run.shown("messages")),
    number("bytes", |run| run.shown("bytes")),
    number("CPU", |run| run.shown("cpu_us")),
    number("memory", |run| run.shown("rss_kib")),
    number("late", |run| run.missed_sends.to_string()),
];

const NOTE: &[Column<Run>] = &[text("note", |run| run.complaint().unwrap_or_default())];

pub async fn run(cx: &Context, args: ConvergenceArgs) -> Result<(), CliError> {
    let settings = settings(&args)?;
    figure::check(&args.threshold, FIGURES)?;
    let baseline = args.baseline.as_deref().map(compare::read).transpose()?;
    let effort = Effort {
        writes: args.writes,
        repetitions: args.repetitions as usize,
        seed: args.seed,
        raw: !args.no_raw,
        history: args.history,
        closed: args.closed,
    };
    let host = Host::here();
    let progress = bar(settings.iter().map(|setting| real::updates(setting, effort)).sum(), "starting");
    let mut runs = Vec::new();
    for setting in settings {
        runs.push(measure(setting, effort, &progress).await);
    }
    progress.finish_and_clear();
    let report = Report {
        schema: "sensorctl/bench-convergence/v1".to_owned(),
        seed: args.seed,
        host,
        history: args.history,
        closed: args.closed,
        runs,
    };
    if let Some(path) = &args.report {
        let page = report::page(&report, baseline.as_ref());
        std::fs::write(path, page).map_err(|error| CliError::because(path.display().to_string(), &error))?;
    }
    output::print(cx.format, &report, &report.runs, &[SETTING, MEASURED, NOTE].concat())?;
    if cx.format.is_for_people() {
        words(&report, &args);
        if let Some(baseline) = &baseline {
            eprintln!("\n{}", compare::shown(&report, baseline));
        }
    }
    judge(&report, &args)
}

/// All settings to measure. An error if one of them is impossible.
fn settings(args: &ConvergenceArgs) -> Result<Vec<Setting>, CliError> {
    let lists = Lists {
        nodes: args.nodes.clone(),
        regions: args.regions.clone(),
        degree: args.degree.clone(),
        rate: args.rate.clone(),
        payload: args.payload.clone(),
        processes: args.processes,
        loss: args.loss.clone(),
        links: (args.link_ms, args.far_ms, args.jitter),
    };
    let settings = setting::grid(&args.transport, &lists);
    settings.iter().try_for_each(|setting| setting.check()).map_err(CliError::usage)?;
    Ok(settings)
}

async fn measure(setting: Setting, effort: Effort, progress: &ProgressBar) -> Run {
    let begun = progress.position();
    let measured = match setting.transport {
        Transport::Tcp | Transport::Memory => real::measure(setting, effort, progress).await,
        Transport::Sim | Transport::Model => {
            let bar = progress.clone();
            let computing = task::spawn_blocking(move || match setting.transport {
                Transport::Model => virtual_time::model(setting, effort, &bar),
                _ => virtual_time::crowd(setting, effort, &bar),
            });
            computing.await.unwrap_or_else(|error| Err(CliError::because("the simulation broke", &error)))
        }
    };
    // One setting that fails is not the end of a sweep.
    progress.set_position(begun + real::updates(&setting, effort));
    measured.unwrap_or_else(|error| Run::failed(setting, error.message))
}

/// Prints what does not fit into the table.
fn words(report: &Report, args: &ConvergenceArgs) {
    eprintln!("\n{}", report.host.line());
    eprintln!(
        "medians of {} repetitions of {} writes, from when each write was due; messages and bytes are what a node \
         receives for each update, CPU and memory what it uses; the ratio is that of the median from accepted to held \
         by all over that of plain TCP to as many receivers",
        args.repetitions, args.writes
    );
    if report.runs.iter().any(|run| run.setting.transport.is_virtual()) {
        eprintln!(
            "sim and model: virtual time, links of {} ms on average ({} ms between regions); model is push alone, a model \
             and no measurement",
            args.link_ms, args.far_ms
        );
    }
    for model in report.runs.iter().filter(|run| run.setting.transport == Transport::Model) {
        let full = report.runs.iter().find(|run| is_full_twin(run, model));
        if let Some(full) = full.filter(|full| full.complaint().is_none()) {
            let ratio = model.to_all.p50_us as f64 / full.to_all.p50_us.max(1) as f64;
            eprintln!("N={}: the model's median is {ratio:.2} times that of full nodes", model.setting.nodes);
        }
    }
    for run in &report.runs {
        if let Some((own, others)) = run.own_region.zip(run.other_regions) {
            eprintln!(
                "{}: own region p50 {} p99 {}, other regions p50 {} p99 {}",
                run.setting,
                duration_us(own.p50_us),
                duration_us(own.p99_us),
                duration_us(others.p50_us),
                duration_us(others.p99_us)
            );
        }
    }
}

/// True if `run` has simulated full gateways with the same settings as the run of the model.
fn is_full_twin(run: &Run, model: &Run) -> bool {
    let (full, model) = (&run.setting, &model.setting);
    full.transport == Transport::Sim
        && (full.nodes, full.degree, full.regions) == (model.nodes, model.degree, model.regions)
        && (full.link_ms, full.jitter, full.loss) == (model.link_ms, model.jitter, model.loss)
}

fn judge(report: &Report, args: &ConvergenceArgs) -> Result<(), CliError> {
    let measured = report.runs.iter().map(|run| {
        let (setting, complaint) = (run.setting.to_string(), run.complaint());
        Measured { setting, of: run, complaint }
    });
    figure::judge(&args.threshold, FIGURES, &measured.collect::<Vec<_>>())?;
    let failed = report.runs.iter().filter_map(|run| Some(format!("{}: {}", run.setting, run.failed.as_ref()?)));
    let failed: Vec<String> = failed.collect();
    if failed.is_empty() { Ok(()) } else { Err(CliError::unreachable(failed.join("\n"))) }
}
