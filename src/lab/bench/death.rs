//! `bench death`: how long it takes until every other gateway has noticed that one was killed or stopped.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use indicatif::ProgressBar;
use rustix::process::Signal;
use serde::Serialize;

use crate::bench::driver::{Driver, Outcome};
use crate::bench::list::List;
use crate::bench::pool::WorkerPool;
use crate::bench::pool::mark::Mark;
use crate::bench::pool::plan::{PoolPlan, name};
use crate::figure;
use crate::figure::{Figure, measured, time};
use crate::host::Host;
use crate::stats::Percentiles;
use crate::threshold::{self, Threshold};
use crate::verdict::{Measured, Verdict};
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::{Column, duration_us, number, or_dash, text};
use sensorctl_runtime::clock::machine_micros;
use sensorctl_values::rng::Rng;

#[derive(Args)]
#[command(after_help = figure::help("Each node is a process. One random node at a time dies, and comes back once all others have \
    declared it dead. The figures p50, p99 and max are over all surviving nodes, and those with last_ of the \
    last node to notice. Thresholds apply to every row, or with the prefix killed_ or stopped_ only to rows of that kind.", FIGURES))]
pub(super) struct DeathArgs {
    /// Number of gateways; several values, separated by commas, are measured one after another
    #[arg(long, default_value = "3,10,30", value_name = "N,...")]
    nodes: List<usize>,
    /// How a gateway dies; several ways can be separated by commas
    #[arg(long, value_enum, value_delimiter = ',', default_values = ["killed", "stopped"])]
    how: Vec<How>,
    /// Number of deaths of each kind
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    deaths: u32,
    /// Random seed for the victims and the timing
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Exit with code 5 unless this holds, for example 'killed_p99<2s'; can be repeated
    #[arg(long, value_name = "FIGURE<VALUE")]
    threshold: Vec<Threshold>,
}

/// How a gateway dies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
enum How {
    /// Killed (kill -9): the system closes its connections
    Killed,
    /// Stopped (SIGSTOP): its connections stay open, and nothing arrives on them
    Stopped,
}

impl How {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Killed => "killed",
            Self::Stopped => "stopped",
        }
    }
}

#[derive(Serialize)]
struct Report {
    schema: &'static str,
    host: Host,
    deaths: Vec<Deaths>,
}

/// All deaths of one kind in a cluster of one size.
#[derive(Clone, Debug, Serialize)]
struct Deaths {
    nodes: usize,
    how: How,
    times: usize,
    /// Time from the death until its detection; one sample per surviving gateway.
    each: Percentiles,
    /// Time until the last gateway detects it.
    last: Percentiles,
    /// Time until the system had removed a killed process. Its connections may break long before that; its port closes
    /// last.
    #[serde(skip_serializing_if = "Option::is_none")]
    gone: Option<Percentiles>,
}

/// Maximum voters of the cluster. The other gateways observe.
const VOTERS_MAX: usize = 5;
/// Allowed numbers of gateways. Each is a process of its own, and more would not fit on one machine.
const NODES: std::ops::RangeInclusive<usize> = 2..=300;
/// How long the others may take to notice a death.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Time between polls of the marks. Each has its own time, so no result depends on it.
const POLL: Duration = Duration::from_millis(50);
/// Maximum random delay from a healthy cluster to the kill, so that deaths fall anywhere between two keepalives.
const QUIET_MS: usize = 1000;

const NOTE: &str = "time from the signal until the other nodes declare it dead, for each node and for the last;\n\
    GONE is when the system had cleaned up a killed process and closed its port";

const COLUMNS: &[Column<Deaths>] = &[
    number("nodes", |deaths| deaths.nodes.to_string()),
    text("one is", |deaths| deaths.how.as_str().to_owned()),
    number("times", |deaths| deaths.times.to_string()),
    number("seen dead by p50", |deaths| figure::render(FIGURES, "p50", deaths)),
    number("p99", |deaths| figure::render(FIGURES, "p99", deaths)),
    number("max", |deaths| figure::render(FIGURES, "max", deaths)),
    number("by the last p50", |deaths| figure::render(FIGURES, "last_p50", deaths)),
    number("p99", |deaths| figure::render(FIGURES, "last_p99", deaths)),
    number("max", |deaths| figure::render(FIGURES, "last_max", deaths)),
    number("gone by max", |deaths| or_dash(deaths.gone.map(|gone| duration_us(gone.max_us)))),
];

pub(super) async fn run(driver: &Driver<'_>, args: DeathArgs) -> Result<(), CliError> {
    threshold::check("--threshold", &args.threshold, FIGURES)?;
    if let Some(wrong) = args.nodes.0.iter().find(|nodes| !NODES.contains(nodes)) {
        let (least, most) = NODES.into_inner();
        return Err(CliError::usage(format!("--nodes {wrong}: use {least} to {most}; each node is a process")));
    }

    let progress = driver.progress(u64::from(args.deaths) * (args.nodes.0.len() * args.how.len()) as u64, "starting");
    let mut deaths = Vec::new();
    for nodes in &args.nodes.0 {
        progress.set_message(format!("{nodes} nodes start"));
        let mut cluster = Cluster::start(*nodes, args.seed).await?;
        for how in &args.how {
            progress.set_message(format!("{nodes} nodes, one is {}", how.as_str()));
            deaths.push(cluster.measure(*how, args.deaths, progress).await?);
        }
        cluster.pool.stop().await;
    }

    let report = Report { schema: "sensorctl/bench-death/v1", host: Host::here(), deaths };
    driver.finish(Outcome {
        document: &report,
        rows: &report.deaths,
        table: &|wide| output::table(COLUMNS, &report.deaths, wide),
        notes: &[report.host.line(), NOTE.to_owned()],
        page: None,
        verdict: check_thresholds(&report.deaths, &args.threshold),
    })
}

/// A cluster in which each gateway is a process.
struct Cluster {
    pool: WorkerPool,
    rng: Rng,
}

impl Cluster {
    async fn start(nodes: usize, seed: u64) -> Result<Self, CliError> {
        let plan = PoolPlan { voters: nodes.min(VOTERS_MAX), marks: true, ..PoolPlan::processes(nodes) };
        Ok(Self { pool: WorkerPool::start(plan).await?, rng: Rng::new(seed) })
    }

    async fn measure(&mut self, how: How, deaths: u32, progress: &ProgressBar) -> Result<Deaths, CliError> {
        let mut all = Vec::new();
        for _ in 0..deaths {
            all.push(self.death(how).await?);
            progress.inc(1);
        }
        Ok(Deaths {
            nodes: self.pool.plan().nodes,
            how,
            times: all.len(),
            each: Percentiles::of_values(all.iter().flat_map(|death| death.times.iter().copied())),
            last: Percentiles::of_values(all.iter().filter_map(|death| death.times.iter().copied().max())),
            gone: (how == How::Killed).then(|| Percentiles::of_values(all.iter().map(|death| death.gone_us))),
        })
    }

    /// Kills or stops one gateway, then brings it back.
    async fn death(&mut self, how: How) -> Result<Death, CliError> {
        self.pool.marks(Duration::from_millis(self.rng.below(QUIET_MS) as u64)).await?;
        let victim = self.rng.below(self.pool.plan().nodes);

        let begun = machine_micros();
        match how {
            How::Killed => self.pool.kill(victim).await?,
            How::Stopped => self.pool.signal(victim, Signal::STOP)?,
        }
        let gone_us = machine_micros().saturating_sub(begun);
        let seen = self.reported_by_all(victim, &Mark::Died { node: name(victim) }, "dead").await?;

        match how {
            How::Killed => self.pool.restart(&[victim]).await?,
            How::Stopped => self.pool.signal(victim, Signal::CONT)?,
        }
        self.reported_by_all(victim, &Mark::Alive { node: name(victim) }, "back").await?;

        Ok(Death { times: seen.into_iter().map(|at| at.saturating_sub(begun)).collect(), gone_us })
    }

    /// Waits until all other gateways have reported `mark`, which says that the victim is in this `state`. Returns the
    /// time of each first report, in µs of the machine's clock.
    async fn reported_by_all(&mut self, victim: usize, mark: &Mark, state: &str) -> Result<Vec<u64>, CliError> {
        let others = self.pool.plan().nodes - 1;
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        let mut reports = BTreeMap::new();
        while reports.len() < others {
            if tokio::time::Instant::now() > deadline {
                let count = reports.len();
                let victim = name(victim);
                let why = format!("only {count} of {others} nodes reported within a minute that {victim} is {state}");
                return Err(CliError::unreachable(why));
            }

            for marked in self.pool.marks(POLL).await? {
                if marked.mark == *mark && marked.node_index != victim {
                    reports.entry(marked.node_index).or_insert(marked.at_us);
                }
            }
        }
        Ok(reports.into_values().collect())
    }
}

/// Times of one death in µs, counted from the signal that killed or stopped the gateway.
struct Death {
    /// Time until each other gateway declared it dead.
    times: Vec<u64>,
    /// Until the process had ended. Only for a killed gateway.
    gone_us: u64,
}

/// Figures of all deaths, of gateways that were killed, and of gateways that were stopped.
const FIGURES: &[Figure<Deaths>] = &[
    time("p50", |deaths| measured(deaths.each.p50_us)),
    time("p99", |deaths| measured(deaths.each.p99_us)),
    time("max", |deaths| measured(deaths.each.max_us)),
    time("last_p50", |deaths| measured(deaths.last.p50_us)),
    time("last_p99", |deaths| measured(deaths.last.p99_us)),
    time("last_max", |deaths| measured(deaths.last.max_us)),
    time("killed_p50", |deaths| measured(deaths.of(How::Killed)?.each.p50_us)),
    time("killed_p99", |deaths| measured(deaths.of(How::Killed)?.each.p99_us)),
    time("killed_max", |deaths| measured(deaths.of(How::Killed)?.each.max_us)),
    time("killed_last_p50", |deaths| measured(deaths.of(How::Killed)?.last.p50_us)),
    time("killed_last_p99", |deaths| measured(deaths.of(How::Killed)?.last.p99_us)),
    time("killed_last_max", |deaths| measured(deaths.of(How::Killed)?.last.max_us)),
    time("stopped_p50", |deaths| measured(deaths.of(How::Stopped)?.each.p50_us)),
    time("stopped_p99", |deaths| measured(deaths.of(How::Stopped)?.each.p99_us)),
    time("stopped_max", |deaths| measured(deaths.of(How::Stopped)?.each.max_us)),
    time("stopped_last_p50", |deaths| measured(deaths.of(How::Stopped)?.last.p50_us)),
    time("stopped_last_p99", |deaths| measured(deaths.of(How::Stopped)?.last.p99_us)),
    time("stopped_last_max", |deaths| measured(deaths.of(How::Stopped)?.last.max_us)),
];

impl Deaths {
    /// These deaths, if they are of this kind.
    fn of(&self, how: How) -> Option<&Self> {
        (self.how == how).then_some(self)
    }
}

fn check_thresholds(figures: &[Deaths], thresholds: &[Threshold]) -> Verdict {
    let mut verdict = Verdict::default();
    for threshold in thresholds {
        let applicable = figures.iter().filter(|of| figure::value(FIGURES, threshold.figure(), *of).is_some());
        let setting = |of: &Deaths| format!("{} gateways, one {}", of.nodes, of.how.as_str());
        let measured: Vec<_> = applicable.map(|of| Measured::valid(setting(of), of)).collect();
        verdict.compare(threshold, FIGURES, &measured);
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figure(how: How, each_us: u64, last_us: u64) -> Deaths {
        let of = |us| Percentiles { p50_us: us / 2, p90_us: us, p99_us: us, max_us: us };
        Deaths { nodes: 10, how, times: 3, each: of(each_us), last: of(last_us), gone: None }
    }

    #[test]
    fn a_threshold_is_about_all_deaths_or_about_one_kind() {
        let figures = [figure(How::Killed, 4_000, 9_000), figure(How::Stopped, 3_000_000, 4_000_000)];
        let missed = |text: &str| {
            check_thresholds(&figures, &[text.parse().unwrap()]).into_result().err().map(|error| error.message)
        };
        assert_eq!(missed("killed_p99<5ms"), None);
        assert!(missed("killed_last_p99<5ms").unwrap().contains("one killed: killed_last_p99 is 9"));
        assert_eq!(missed("stopped_last_max<6s"), None);
        let all = missed("p99<2s").unwrap();
        assert!(all.contains("stopped") && !all.contains("one killed"), "{all}");
        let killed =
            check_thresholds(&figures[..1], &["stopped_p50<6s".parse().unwrap()]).into_result().unwrap_err().message;
        assert!(killed.contains("not measured"), "{killed}");
        assert!(FIGURES.iter().all(|f| figures.iter().any(|of| figure::value(FIGURES, f.name, of).is_some())));
    }
}
