//! `sensorctl sim model`: tries every order of events in a small group of voters.

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;

use sensorctl_cli::context::Context;
use sensorctl_cli::error::{CliError, Kind};
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::{Column, number, text};
use sensorctl_runtime::clock::machine_micros;
use sensorctl_sim::model::{Bounds, walk};

#[derive(Args)]
pub(super) struct ModelArgs {
    /// Number of regions; with one, check the group of its voters; with several, check the top-level group
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=3))]
    regions: u64,
    /// Number of voters in each region
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=7))]
    voters: u64,
    /// Highest term in which a voter campaigns
    #[arg(long, default_value_t = 2)]
    terms: u64,
    /// Highest index of a checkpoint
    #[arg(long, default_value_t = 1)]
    checkpoints: u64,
    /// Maximum crashes on one path
    #[arg(long, default_value_t = 0)]
    crashes: u8,
    /// Maximum steps on one path whose writes become durable later, so that a crash can lose them
    #[arg(long, default_value_t = 0)]
    late_writes: u8,
    /// Maximum voters added on one path
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=1))]
    additions: u8,
    /// Maximum voters removed on one path
    #[arg(long, default_value_t = 0)]
    removals: u8,
    /// With several regions: maximum changes of a region's leader on one path
    #[arg(long, default_value_t = 0)]
    region_leaders: u8,
    /// With one region: let the top-level group give it a new voter in a new epoch
    #[arg(long)]
    recovery: bool,
    /// Maximum steps on one path
    #[arg(long, default_value_t = 1000)]
    depth: u32,
    /// Number of states after which the search stops; 100 million need about 4 GiB of memory
    #[arg(long, default_value_t = 10_000_000)]
    states: u64,
}

#[derive(Serialize)]
struct ModelResult {
    schema: &'static str,
    states: u64,
    steps: u64,
    depth: u32,
    members: u64,
    messages: u64,
    complete: bool,
    reached: std::collections::BTreeMap<&'static str, u64>,
    states_per_s: f64,
    violation: Option<String>,
    path: Vec<String>,
}

const COLUMNS: &[Column<ModelResult>] = &[
    number("states", |walked| walked.states.to_string()),
    number("steps", |walked| walked.steps.to_string()),
    number("depth", |walked| walked.depth.to_string()),
    text("complete", |walked| if walked.complete { "yes".into() } else { "no".into() }),
    text("reached", |walked| {
        walked.reached.iter().map(|(what, n)| format!("{n} {what}")).collect::<Vec<_>>().join(", ")
    }),
    number("states/s", |walked| format!("{:.0}", walked.states_per_s)),
    text("verdict", |walked| walked.violation.clone().unwrap_or_else(|| "holds".to_owned())),
];

pub(super) fn run(cx: &Context, args: &ModelArgs) -> Result<(), CliError> {
    let bounds = Bounds {
        regions: args.regions as usize,
        voters: args.voters as usize,
        terms: args.terms,
        checkpoints: args.checkpoints,
        crashes: args.crashes,
        late_writes: args.late_writes,
        additions: args.additions,
        removals: args.removals,
        region_leaders: args.region_leaders,
        recovery: args.recovery,
        depth: args.depth,
        states: args.states,
    };
    bounds.check().map_err(|error| CliError::usage(error.to_string()))?;

    let begun = machine_micros();
    let style = ProgressStyle::with_template("{spinner} {elapsed} {msg}").expect("a template");
    let bar = ProgressBar::new_spinner().with_style(style);
    let report = walk(&bounds, &mut |report| {
        bar.set_message(format!("{} states, {} steps, depth {}", report.states, report.steps, report.depth));
        bar.tick();
    });
    bar.finish_and_clear();
    let took_us = (machine_micros() - begun).max(1);

    let (violation, path) = report.violation.unzip();
    let walked = ModelResult {
        schema: "sensorctl/sim-model/v1",
        states: report.states,
        steps: report.steps,
        depth: report.depth,
        members: report.members,
        messages: report.messages,
        complete: report.complete,
        reached: report.reached,
        states_per_s: report.states as f64 * 1e6 / took_us as f64,
        violation,
        path: path.unwrap_or_default(),
    };
    output::print(cx.format, &walked, std::slice::from_ref(&walked), COLUMNS)?;
    if walked.violation.is_none() {
        return Ok(());
    }

    if cx.format.is_for_people() {
        for step in &walked.path {
            eprintln!("  {step}");
        }
    }
    Err(CliError::silent(Kind::Failed))
}
