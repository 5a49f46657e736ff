//! `sensorctl sim`: simulates gateways in virtual time and with faults, all drawn from a seed.

mod model;
mod scenarios;
mod sweep;

use std::io::Write as _;
use std::time::Duration;

use clap::{Args, Subcommand};
use clap_complete::engine::{ArgValueCandidates, CompletionCandidate};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;

use sensorctl_cli::context::Context;
use sensorctl_cli::error::{CliError, Kind};
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::{Column, number, text};
use sensorctl_runtime::clock::machine_micros;
use sensorctl_sim::cluster::{Progress, RunReport, run as simulate, run_watched};
use sensorctl_sim::fault::Fault;
use sensorctl_sim::minimize::minimize;
use sensorctl_sim::oracles::spread::Spread;
use sensorctl_sim::scenario::Scenario;
use sensorctl_sim::swarm::{Cut, Plan};
use sensorctl_sim::trace::Trace;

#[derive(Args)]
pub struct SimArgs {
    #[command(subcommand)]
    command: SimCommand,
}

#[derive(Subcommand)]
enum SimCommand {
    /// Run one seed of a scenario twice, and check that both runs are identical
    Run(RunArgs),
    /// Run many seeds of one or more scenarios
    Sweep(sweep::SweepArgs),
    /// Try every order of events in a small group of voters: messages, crashes, elections, commits
    Model(model::ModelArgs),
    /// List the built-in scenarios
    List,
}

#[derive(Args)]
struct RunArgs {
    /// A built-in scenario, or a file
    #[arg(default_value = "mixed", add = ArgValueCandidates::new(candidates))]
    scenario: String,
    /// Random seed that determines the whole run
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Print every event on stderr
    #[arg(long)]
    trace: bool,
    /// Leave out a fault; can be repeated
    #[arg(long, value_name = "FAULT")]
    without: Vec<String>,
    /// Length of the phase with faults, in virtual seconds
    #[arg(long, value_name = "SECONDS")]
    duration: Option<f64>,
    /// Run the seed only once, without comparing two runs
    #[arg(long)]
    once: bool,
    /// If an invariant is violated, look for a shorter run with fewer faults that violates it too
    #[arg(long)]
    minimize: bool,
}

/// Shell completions for a scenario.
fn candidates() -> Vec<CompletionCandidate> {
    scenarios::names().map(CompletionCandidate::new).collect()
}

/// Result of a run or a sweep. Scripts rely on the names of the fields.
#[derive(Serialize)]
struct SweepReport {
    schema: &'static str,
    scenario: String,
    seeds: u64,
    steps: u64,
    steps_per_s: f64,
    virtual_s: f64,
    commits: u64,
    /// Index of the newest global checkpoint, summed over all seeds.
    global_commits: u64,
    elections: u64,
    answered: u64,
    violations: Vec<FailedSeed>,
    faults: std::collections::BTreeMap<&'static str, u64>,
    spread: Option<Spreading>,
    /// Peak memory of this process in MiB; `None` if unavailable.
    memory_max_mib: Option<u64>,
}

/// How updates and news of deaths spread, over all seeds in which that was measured.
#[derive(Serialize)]
struct Spreading {
    nodes: u64,
    updates: u64,
    /// Average number of copies of an update that reached a gateway by push. Without the first readings of an origin.
    copies: Option<f64>,
    /// Like `copies`, for an origin's first readings, which build its broadcast tree.
    learning_copies: Option<f64>,
    repaired: u64,
    /// Entries that arrived half a second or more after they were written.
    late: u64,
    /// Bytes that a gateway sent per second, without heartbeats.
    bytes_per_s: Option<f64>,
    /// Bytes that a gateway without a vote sent per second.
    observer_bytes_per_s: Option<f64>,
    /// Megabytes a day between the median region and the others, with packet headers.
    uplink_mb_per_day: Option<f64>,
    /// Bytes between the top's leader and other regions, per second and region.
    top_bytes_per_s: Option<f64>,
    /// Messages and bytes that a gateway sent per second, by type, with heartbeats.
    by_type: std::collections::BTreeMap<&'static str, ByType>,
    /// Time from the end of a process until another gateway declares it dead.
    dead_p50_ms: Option<f64>,
    dead_p99_ms: Option<f64>,
    dead_max_ms: Option<f64>,
    false_deaths: u64,
    waiting_max: u64,
    /// Longest time between two commits, of a region and of the top.
    commit_gap_ms: Option<f64>,
    global_gap_ms: Option<f64>,
    /// Time until an update reached the other gateways of its region, and until a global one reached other regions.
    near_p50_ms: Option<f64>,
    near_p99_ms: Option<f64>,
    far_p50_ms: Option<f64>,
    far_p99_ms: Option<f64>,
    /// Longest time to converge after all faults were healed.
    equal_ms: Option<f64>,
}

#[derive(Serialize)]
struct ByType {
    messages_per_s: f64,
    bytes_per_s: f64,
}

impl Spreading {
    fn of(reports: &[RunReport]) -> Option<Self> {
        let mut all = Spread::default();
        for spread in reports.iter().map(|report| &report.spread).filter(|spread| spread.counted_us > 0) {
            all.add(spread);
        }
        if all.counted_us == 0 {
            return None;
        }

        let counted = Duration::from_micros(all.counted_us);
        let node_seconds = all.counted_us as f64 / 1e6 * all.nodes as f64;
        let by_type = all.sent.iter().map(|(kind, &(messages, bytes))| {
            (*kind, ByType { messages_per_s: messages as f64 / node_seconds, bytes_per_s: bytes as f64 / node_seconds })
        });

        Some(Self {
            nodes: all.nodes,
            updates: all.updates,
            copies: all.copies(),
            learning_copies: all.learning_copies(),
            repaired: all.repaired,
            late: all.late,
            bytes_per_s: all.bytes_per_s(),
            observer_bytes_per_s: all.traffic.observer_bytes_per_s(counted),
            uplink_mb_per_day: all.traffic.uplink_mb_per_day(counted),
            top_bytes_per_s: all.traffic.top_bytes_per_s(counted),
            by_type: by_type.collect(),
            dead_p50_ms: all.dead_within_ms(0.5),
            dead_p99_ms: all.dead_within_ms(0.99),
            dead_max_ms: all.dead_within_ms(1.0),
            false_deaths: all.false_deaths,
            waiting_max: all.waiting_max,
            commit_gap_ms: all.gap_ms(false),
            global_gap_ms: all.gap_ms(true),
            near_p50_ms: all.near.within_ms(0.5),
            near_p99_ms: all.near.within_ms(0.99),
            far_p50_ms: all.far.within_ms(0.5),
            far_p99_ms: all.far.within_ms(0.99),
            equal_ms: all.equal_us.map(|us| us as f64 / 1e3),
        })
    }

    /// One line with everything that was measured.
    fn line(&self) -> String {
        let parts = [
            self.copies.map(|copies| format!("{copies:.3} copies of an update per gateway")),
            self.learning_copies.map(|copies| format!("{copies:.2} of an origin's first updates")),
            (self.late > 0).then(|| format!("{} entries arrived late", self.late)),
            self.bytes_per_s.map(|bytes| format!("{bytes:.0} bytes/s per gateway")),
            self.observer_bytes_per_s.map(|bytes| format!("{bytes:.0} per observer")),
            self.uplink_mb_per_day.map(|mb| format!("{mb:.1} MB a day on the median uplink")),
            self.top_bytes_per_s.map(|bytes| format!("{bytes:.0} bytes/s per region at the top-level leader")),
            times_text(self.near_p50_ms, self.near_p99_ms, 1)
                .map(|times| format!("update in its region after {times}")),
            times_text(self.far_p50_ms, self.far_p99_ms, 1).map(|times| format!("in other regions after {times}")),
            times_text(self.dead_p50_ms, self.dead_p99_ms, 0).map(|times| format!("death noticed after {times}")),
            Some(format!("{} false deaths", self.false_deaths)),
            Some(format!("at most {} entries waiting to be sent", self.waiting_max)),
            self.commit_gap_ms.map(|ms| format!("at most {ms:.0} ms between two commits of a region")),
            self.global_gap_ms.map(|ms| format!("{ms:.0} ms at the top")),
            self.equal_ms.map(|ms| format!("all gateways equal after {ms:.0} ms")),
        ];
        format!("spreading: {}", parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }
}

/// A median and a 99th percentile in ms; `None` without the median.
fn times_text(p50: Option<f64>, p99: Option<f64>, digits: usize) -> Option<String> {
    let p99 = p99.map(|p99| format!(" {p99:.digits$} ms (p99)")).unwrap_or_default();
    p50.map(|p50| format!("{p50:.digits$} ms (p50){p99}"))
}

#[derive(Clone, Serialize)]
struct FailedSeed {
    seed: u64,
    scenario: String,
    oracle: String,
    detail: String,
    replay: String,
}

pub(crate) fn run(cx: &Context, args: SimArgs) -> Result<(), CliError> {
    match args.command {
        SimCommand::Run(args) => run_seed(cx, &args),
        SimCommand::Sweep(args) => sweep::run(cx, &args),
        SimCommand::Model(args) => model::run(cx, &args),
        SimCommand::List => list(cx),
    }
}

fn run_seed(cx: &Context, args: &RunArgs) -> Result<(), CliError> {
    let scenario = scenarios::find(&args.scenario)?;
    let without = args.without.iter().map(|name| fault_named(name)).collect::<Result<_, _>>()?;
    let cut = Cut { without, duration_s: args.duration };
    let plan = Plan::draw(&scenario, args.seed, &cut);

    let begun = machine_micros();
    let report = run_with_progress(&plan, args.trace);
    let took_us = machine_micros() - begun;

    let again = if args.once { report.clone() } else { simulate(&plan, Trace::default()) };
    if again != report {
        return Err(CliError::failed(format!(
            "two runs of seed {} differ (traces {:016x} and {:016x}): the simulation is not deterministic",
            args.seed, report.trace, again.trace
        )));
    }

    let found =
        SweepReport::of(&scenario, std::slice::from_ref(&report), took_us, |_| replay(&args.scenario, args.seed, &cut));
    found.print(cx)?;

    if args.minimize && report.violation.is_some() {
        eprintln!("\nlooking for a smaller run");
        if let Some((cut, _)) = minimize(&scenario, args.seed, |_| ()) {
            eprintln!("{}", replay(&args.scenario, args.seed, &cut));
        }
    }
    found.outcome()
}

fn fault_named(name: &str) -> Result<Fault, CliError> {
    Fault::named(name).ok_or_else(|| {
        let all: Vec<&str> = Fault::ALL.iter().map(|fault| fault.as_str()).collect();
        CliError::usage(format!("there is no fault {name:?}; the faults are: {}", all.join(", ")))
    })
}

/// Runs a plan, and shows either its trace or a spinner: they would overwrite each other on the terminal.
fn run_with_progress(plan: &Plan, is_traced: bool) -> RunReport {
    let trace = if is_traced {
        Trace::with_listener(Box::new(|line| {
            let _ = writeln!(anstream::stderr(), "{line}");
        }))
    } else {
        Trace::default()
    };

    let style = ProgressStyle::with_template("{spinner} {elapsed} {msg}").expect("a template");
    let bar = if is_traced { ProgressBar::hidden() } else { ProgressBar::new_spinner() }.with_style(style);
    let report = run_watched(plan, trace, &mut |at| {
        bar.set_message(format!("{}, {} steps", progress_text(at), at.steps));
        bar.tick();
    });
    bar.finish_and_clear();
    report
}

/// Progress in words.
fn progress_text(at: Progress) -> String {
    format!("{} s of virtual time, {}", at.virtual_us / 1_000_000, at.phase)
}

/// The command that repeats a run.
fn replay(scenario: &str, seed: u64, cut: &Cut) -> String {
    let mut text = format!("sensorctl sim run {scenario} --seed {seed}");
    for fault in &cut.without {
        text.push_str(&format!(" --without {}", fault.as_str()));
    }
    if let Some(duration) = cut.duration_s {
        text.push_str(&format!(" --duration {duration}"));
    }
    text
}

impl SweepReport {
    fn of(scenario: &Scenario, reports: &[RunReport], took_us: u64, replay: impl Fn(u64) -> String) -> Self {
        let sum = |field: fn(&RunReport) -> u64| reports.iter().map(field).sum::<u64>();
        let steps = sum(|report| report.steps);

        let violations = reports.iter().filter_map(|report| {
            let violation = report.violation.clone()?;
            Some(FailedSeed {
                seed: report.seed,
                scenario: scenario.name.clone(),
                oracle: violation.oracle.to_owned(),
                detail: violation.detail,
                replay: replay(report.seed),
            })
        });
        let faults =
            Fault::ALL.iter().map(|&fault| (fault.as_str(), reports.iter().map(|report| report.faults[fault]).sum()));

        Self {
            schema: "sensorctl/sim/v1",
            scenario: scenario.name.clone(),
            seeds: reports.len() as u64,
            steps,
            steps_per_s: steps as f64 * 1e6 / took_us.max(1) as f64,
            virtual_s: sum(|report| report.virtual_us) as f64 / 1e6,
            commits: sum(|report| report.commits),
            global_commits: sum(|report| report.global),
            elections: sum(|report| report.elections),
            answered: sum(|report| report.answered),
            violations: violations.collect(),
            faults: faults.filter(|(_, count)| *count > 0).collect(),
            spread: Spreading::of(reports),
            memory_max_mib: crate::host::peak_resident_kib().map(|kib| kib / 1024),
        }
    }

    fn print(&self, cx: &Context) -> Result<(), CliError> {
        const COLUMNS: &[Column<SweepReport>] = &[
            text("scenario", |sweep| sweep.scenario.clone()),
            number("seeds", |sweep| sweep.seeds.to_string()),
            number("steps", |sweep| sweep.steps.to_string()),
            number("steps/s", |sweep| format!("{:.0}", sweep.steps_per_s)),
            number("virtual time", |sweep| output::duration_ms((sweep.virtual_s * 1000.0) as u64)),
            number("elections", |sweep| sweep.elections.to_string()),
            number("commits", |sweep| sweep.commits.to_string()),
            number("answers", |sweep| sweep.answered.to_string()),
            number("violations", |sweep| sweep.violations.len().to_string()),
        ];
        output::print(cx.format, self, std::slice::from_ref(self), COLUMNS)?;
        if !cx.format.is_for_people() {
            return Ok(());
        }

        let faults: Vec<String> = self.faults.iter().map(|(name, n)| format!("{name} {n}")).collect();
        eprintln!("\nfaults: {}", if faults.is_empty() { "none".to_owned() } else { faults.join(", ") });
        if self.global_commits > 0 {
            eprintln!("{} of the commits are global checkpoints", self.global_commits);
        }
        if let Some(memory) = self.memory_max_mib {
            eprintln!("peak memory: {memory} MiB");
        }
        if let Some(spread) = &self.spread {
            eprintln!("{}", spread.line());
        }

        for broken in &self.violations {
            eprintln!("\nseed {} violates {}: {}\n  {}", broken.seed, broken.oracle, broken.detail, broken.replay);
        }
        Ok(())
    }

    /// An error without a message if a rule broke: the message is printed already.
    fn outcome(&self) -> Result<(), CliError> {
        if self.violations.is_empty() { Ok(()) } else { Err(CliError::silent(Kind::Failed)) }
    }
}

fn list(cx: &Context) -> Result<(), CliError> {
    const COLUMNS: &[Column<Scenario>] = &[
        text("scenario", |scenario| scenario.name.clone()),
        number("voters", |scenario| scenario.voters.to_string()),
        number("observers", |scenario| scenario.observers.to_string()),
        number("faults", |scenario| scenario.faults.len().to_string()),
        text("about", |scenario| scenario.about.clone()),
    ];
    let all = scenarios::all();
    output::print(cx.format, &all, &all, COLUMNS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_leaves_out_what_was_not_measured() {
        let spread = Spread { nodes: 3, counted_us: 1_000_000, ..Spread::default() };
        let report = sensorctl_sim::cluster::run(&Plan::draw(&calm(), 1, &Cut::default()), Trace::default());
        let line = Spreading::of(&[RunReport { spread, ..report }]).expect("something was counted").line();
        assert!(line.starts_with("spreading: ") && line.contains("0 false deaths"), "{line}");
        assert!(!line.contains("- ms") && !line.contains("death seen") && !line.contains("copies"), "{line}");
    }

    fn calm() -> Scenario {
        Scenario { duration_s: 0.5, ..Scenario::default() }
    }
}
