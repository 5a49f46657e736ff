//! `sim sweep`: many seeds, on all cores.

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use clap::Args;
use clap_complete::engine::ArgValueCandidates;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;

use crate::sim::{SweepReport, progress_text, replay, scenarios};
use sensorctl_cli::context::Context;
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::Format;
use sensorctl_runtime::clock::machine_micros;
use sensorctl_sim::cluster::{RunReport, run as simulate, run_watched};
use sensorctl_sim::scenario::Scenario;
use sensorctl_sim::swarm::{Cut, Plan};
use sensorctl_sim::trace::Trace;

#[derive(Args)]
pub(super) struct SweepArgs {
    /// Built-in scenarios, or files [default: all that have at most 12 gateways]
    #[arg(add = ArgValueCandidates::new(super::candidates))]
    scenarios: Vec<String>,
    /// Range of seeds to run for each scenario; the end is exclusive
    #[arg(long, default_value = "1..101", value_parser = parse_seeds)]
    seeds: Range<u64>,
    /// Number of parallel runs [default: one per core]
    #[arg(long)]
    jobs: Option<usize>,
    /// Stop starting new seeds after this many violations
    #[arg(long, default_value_t = 10)]
    give_up_after: usize,
}

/// Larger scenarios, and those that simulate days, run only if they are named, since each of their seeds takes long.
const SMALL_NODES_MAX: usize = 12;
/// One in this many seeds runs twice, to check that both runs are equal.
const DETERMINISM_CHECK_EVERY: u64 = 16;

/// A text that is not a range of seeds.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("write seeds as A..B, with A below B")]
struct SeedsError;

fn parse_seeds(text: &str) -> Result<Range<u64>, SeedsError> {
    let bounds = text.split_once("..").and_then(|(a, b)| Some(a.parse().ok()?..b.parse().ok()?));
    bounds.filter(|range: &Range<u64>| !range.is_empty()).ok_or(SeedsError)
}

/// The results of several scenarios.
#[derive(Serialize)]
struct Sweeps {
    schema: &'static str,
    scenarios: Vec<SweepReport>,
}

pub(super) fn run(cx: &Context, args: &SweepArgs) -> Result<(), CliError> {
    let all: Vec<Scenario> = if args.scenarios.is_empty() {
        scenarios::all().into_iter().filter(is_quick).collect()
    } else {
        args.scenarios.iter().map(|name| scenarios::find(name)).collect::<Result<_, _>>()?
    };

    // JSON is one document, also for several scenarios.
    let together = cx.format == Format::Json && all.len() > 1;
    let mut sweeps = Vec::new();
    let mut outcome = Ok(());
    for (i, scenario) in all.iter().enumerate() {
        let name = args.scenarios.get(i).unwrap_or(&scenario.name);
        let found = sweep(scenario, name, args)?;
        if found.outcome().is_err() {
            outcome = found.outcome();
        }
        if together { sweeps.push(found) } else { found.print(cx)? }
    }

    if together {
        let all = Sweeps { schema: "sensorctl/sim-sweep/v1", scenarios: sweeps };
        output::print(cx.format, &all, &all.scenarios, &[])?;
    }
    outcome
}

/// Whether a scenario runs without being named.
fn is_quick(scenario: &Scenario) -> bool {
    scenario.nodes() <= SMALL_NODES_MAX && !scenario.week && !scenario.year
}

/// Runs the seeds of one scenario. Each thread takes the next seed until none is left.
fn sweep(scenario: &Scenario, name: &str, args: &SweepArgs) -> Result<SweepReport, CliError> {
    let count = args.seeds.end - args.seeds.start;
    let style =
        ProgressStyle::with_template("{prefix:>10} {bar:30} {pos}/{len} seeds {eta} {msg}").expect("a template");
    let bar = ProgressBar::new(count).with_style(style).with_prefix(scenario.name.clone());

    let next = AtomicU64::new(args.seeds.start);
    let reports: Mutex<Vec<RunReport>> = Mutex::default();
    let differs: Mutex<Option<u64>> = Mutex::default();
    let broken = AtomicU64::new(0);

    let begun = machine_micros();
    let jobs = args.jobs.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from)).max(1);
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= args.seeds.end || broken.load(Ordering::Relaxed) >= args.give_up_after as u64 {
                        return;
                    }

                    let plan = Plan::draw(scenario, seed, &Cut::default());
                    // A seed that takes long shows its number and its progress.
                    let report = run_watched(&plan, Trace::default(), &mut |at| {
                        bar.set_message(message(&broken, Some(format!("seed {seed}: {}", progress_text(at)))));
                    });

                    if seed.is_multiple_of(DETERMINISM_CHECK_EVERY) && simulate(&plan, Trace::default()) != report {
                        *differs.lock().expect("the lock is not poisoned") = Some(seed);
                    }
                    if report.violation.is_some() {
                        broken.fetch_add(1, Ordering::Relaxed);
                    }

                    bar.set_message(message(&broken, None));
                    reports.lock().expect("the lock is not poisoned").push(report);
                    bar.inc(1);
                }
            });
        }
    });
    bar.finish_and_clear();

    if let Some(seed) = differs.into_inner().expect("the lock is not poisoned") {
        return Err(CliError::failed(format!(
            "two runs of seed {seed} of {name} differ: the simulation is not deterministic"
        )));
    }

    let took_us = machine_micros() - begun;
    let mut reports = reports.into_inner().expect("the lock is not poisoned");
    reports.sort_by_key(|report| report.seed);
    Ok(SweepReport::of(scenario, &reports, took_us, |seed| replay(name, seed, &Cut::default())))
}

/// The message behind the progress bar.
fn message(broken: &AtomicU64, running: Option<String>) -> String {
    let broken = match broken.load(Ordering::Relaxed) {
        0 => None,
        n => Some(format!("{n} broken")),
    };
    broken.into_iter().chain(running).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_a_range() {
        assert_eq!(parse_seeds("3..7"), Ok(3..7));
        assert!(parse_seeds("7..3").is_err() && parse_seeds("7").is_err());
    }
}
