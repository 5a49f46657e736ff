//! `bench failover`: how long a region, or the top, cannot commit after its leader was killed, was stopped, or hangs.

mod trial;
mod kill;
mod report;

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;

use crate::bench::driver::{Driver, Outcome};
use crate::bench::world::{Cluster, Fault, Transport, WorldArgs};
use crate::figure;
use crate::figure::{Figure, time};
use crate::host::Host;
use crate::stats::PercentilesMs;
use crate::threshold::{self, Threshold};
use crate::verdict::Verdict;
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::{Column, NONE, number, text, wide};

use trial::{Failover, Victim};

#[derive(Args)]
#[command(
    after_help = figure::help("With several regions, it kills in turn the leader of one region, the top-level leader alone, and \
    the whole region of the top-level leader. With --transport sim each kill uses a new cluster, in virtual time and \
    over simulated links; --far-ms takes a comma-separated list. Thresholds apply to every row.", FIGURES)
)]
pub(super) struct FailoverArgs {
    /// Number of victims of each kind
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    kills: u32,
    /// Number of voters in each region, each in its own process
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(3..=5))]
    nodes: u32,
    /// Number of regions
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100))]
    regions: u32,
    /// Kinds of victims [default: all, one after another]
    #[arg(long, value_enum, value_delimiter = ',')]
    victim: Vec<Victim>,
    /// How the victims are lost; several are measured one after another
    #[arg(long, value_enum, value_delimiter = ',', default_value = "kill")]
    fault: Vec<Fault>,
    #[command(flatten)]
    world: WorldArgs,
    /// Random seed for the timing and the victims and, in virtual time, for the whole run
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Also write an HTML page with charts
    #[arg(long, value_name = "FILE.html")]
    report: Option<PathBuf>,
    /// Exit with code 5 unless this holds, for example 'p50<900ms'; can be repeated
    #[arg(long, value_name = "FIGURE<VALUE")]
    threshold: Vec<Threshold>,
}

#[derive(Serialize)]
struct Report {
    schema: &'static str,
    host: Host,
    nodes: u32,
    regions: u32,
    /// One figure for each setting and kind of victim.
    figures: Vec<Failovers>,
    /// All failovers, in the same order.
    failovers: Vec<Failover>,
    /// Median, 99th percentile and longest time of the first figure.
    p50_ms: f64,
    p99_ms: f64,
    max_ms: f64,
}

/// All failovers of one kind in one setting.
#[derive(Clone, Debug, Serialize)]
struct Failovers {
    transport: Transport,
    nodes: u32,
    regions: u32,
    victim: Victim,
    fault: Fault,
    /// In virtual time: mean latency within a region, and between regions.
    link_ms: Option<f64>,
    far_ms: Option<f64>,
    kills: usize,
    /// Time from the kill until a new leader was elected.
    elected: PercentilesMs,
    /// Time from the kill until the new leader committed a checkpoint.
    committed: PercentilesMs,
    /// All times until that commit, sorted, in ms.
    each_ms: Vec<f64>,
}

impl Failovers {
    /// What has happened, such as "leader stopped".
    fn event(&self) -> String {
        format!("{} {}", self.victim.as_str(), self.fault.participle())
    }

    /// The setting in words.
    fn setting(&self) -> String {
        match self.far_ms {
            None => self.transport.as_str().to_owned(),
            Some(far) => format!("{}, regions {} ms apart", self.transport.as_str(), 2.0 * far),
        }
    }
}

const FIGURES: &[Figure<Failovers>] = &[
    time("p50", |failovers| us(failovers.committed.p50_ms)),
    time("p99", |failovers| us(failovers.committed.p99_ms)),
    time("max", |failovers| us(failovers.committed.max_ms)),
    time("elected_p50", |failovers| us(failovers.elected.p50_ms)),
    time("elected_p99", |failovers| us(failovers.elected.p99_ms)),
    time("elected_max", |failovers| us(failovers.elected.max_ms)),
];

/// A time in ms as a figure in µs.
pub(super) fn us(ms: f64) -> Option<f64> {
    Some(ms * 1000.0)
}

const SETTING: &[Column<Failovers>] = &[
    text("transport", |failovers| failovers.transport.as_str().to_owned()),
    number("nodes", |failovers| failovers.nodes.to_string()),
    number("regions", |failovers| failovers.regions.to_string()),
    number("round trip far", |failovers| round_trip(failovers.far_ms)),
    wide(number("round trip near", |failovers| round_trip(failovers.link_ms))),
];

/// Columns for the table and for the page of `--report`.
const MEASURED: &[Column<Failovers>] = &[
    text("killed", |failovers| failovers.victim.as_str().to_owned()),
    text("fault", |failovers| failovers.fault.participle().to_owned()),
    number("times", |failovers| failovers.kills.to_string()),
    number("elected p50", |failovers| figure::render(FIGURES, "elected_p50", failovers)),
    number("elected p99", |failovers| figure::render(FIGURES, "elected_p99", failovers)),
    number("elected max", |failovers| figure::render(FIGURES, "elected_max", failovers)),
    number("committed p50", |failovers| figure::render(FIGURES, "p50", failovers)),
    number("committed p99", |failovers| figure::render(FIGURES, "p99", failovers)),
    number("committed max", |failovers| figure::render(FIGURES, "max", failovers)),
];

/// Two one-way trips of `ms` on average.
pub(super) fn round_trip(ms: Option<f64>) -> String {
    ms.map_or_else(|| NONE.to_owned(), |ms| format!("{} ms", 2.0 * ms))
}

pub(super) async fn run(driver: &Driver<'_>, args: FailoverArgs) -> Result<(), CliError> {
    threshold::check("--threshold", &args.threshold, FIGURES)?;
    let victims = victims(&args)?;
    let kinds: Vec<_> = victims.iter().flat_map(|victim| args.fault.iter().map(|fault| (*victim, *fault))).collect();
    let settings = args.world.settings();
    let progress = driver.progress(u64::from(args.kills) * (kinds.len() * settings.len()) as u64, "killing leaders");

    let mut measured = Vec::new();
    for far_ms in settings {
        let mut failovers = Vec::new();
        if let Some(far_ms) = far_ms {
            let plan = args.world.plan(args.nodes, args.regions, far_ms, args.seed);
            for (victim, fault) in &kinds {
                failovers.extend(kill::simulated(&plan, *victim, *fault, args.kills, progress).await?);
            }
        } else {
            let cluster = Cluster::real(args.nodes, args.regions, None).await?;
            failovers = kill::real(cluster, &kinds, args.kills, args.seed, progress).await?;
        }
        measured.push((far_ms, failovers));
    }

    let report = report(&args, measured);
    let note =
        "from the fault until a new leader is elected, and until it reports that a newer checkpoint is committed";
    let verdict = check_thresholds(&report, &args.threshold);
    driver.finish(Outcome {
        document: &report,
        rows: &report.figures,
        table: &|wide| output::table(&[SETTING, MEASURED].concat(), &report.figures, wide),
        notes: &[report.host.line(), note.to_owned()],
        page: args.report.as_deref().map(|path| (path, report::page(&report, &verdict))),
        verdict,
    })
}

fn victims(args: &FailoverArgs) -> Result<Vec<Victim>, CliError> {
    let all = [Victim::Leader, Victim::TopLeader, Victim::Region];
    match (args.victim.as_slice(), args.regions) {
        ([], 1) => Ok(vec![Victim::Leader]),
        ([], 2) => Ok(vec![Victim::Leader, Victim::TopLeader]),
        ([], _) => Ok(all.to_vec()),
        (some, regions) if regions < 3 && some.contains(&Victim::Region) => {
            Err(CliError::usage("a region can be killed only if two others remain: pass --regions 3"))
        }
        (some, 1) if some.contains(&Victim::TopLeader) => {
            Err(CliError::usage("there is a top-level leader only with several regions: pass --regions"))
        }
        (some, _) => Ok(some.to_vec()),
    }
}

fn report(args: &FailoverArgs, measured: Vec<(Option<f64>, Vec<Failover>)>) -> Report {
    let mut figures = Vec::new();
    for (far_ms, failovers) in &measured {
        for of_one_kind in failovers.chunk_by(|a, b| a.victim == b.victim && a.fault == b.fault) {
            let Failover { victim, fault, .. } = of_one_kind[0];
            let selected = of_one_kind.iter();
            let mut each_ms: Vec<f64> = selected.clone().map(|failover| failover.ms).collect();
            each_ms.sort_by(f64::total_cmp);
            figures.push(Failovers {
                transport: args.world.transport,
                nodes: args.nodes,
                regions: args.regions,
                victim,
                fault,
                link_ms: far_ms.map(|_| args.world.link_ms),
                far_ms: *far_ms,
                kills: each_ms.len(),
                elected: PercentilesMs::of(selected.clone().map(|failover| failover.elected_ms)),
                committed: PercentilesMs::of(selected.map(|failover| failover.ms)),
                each_ms,
            });
        }
    }

    let PercentilesMs { p50_ms, p99_ms, max_ms } =
        figures.first().map_or_else(PercentilesMs::default, |figure| figure.committed);
    Report {
        schema: "sensorctl/bench-failover/v1",
        host: Host::here(),
        nodes: args.nodes,
        regions: args.regions,
        figures,
        failovers: measured.into_iter().flat_map(|(_, failovers)| failovers).collect(),
        p50_ms,
        p99_ms,
        max_ms,
    }
}

fn check_thresholds(report: &Report, thresholds: &[Threshold]) -> Verdict {
    Verdict::of(thresholds, FIGURES, &report.figures, |failovers| {
        format!("{}, {}", failovers.setting(), failovers.event())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::list::List;

    fn world(transport: Transport) -> WorldArgs {
        WorldArgs { transport, link_ms: 1.0, far_ms: List(vec![5.0]), disk_ms: 2.0 }
    }

    #[test]
    fn figures_are_of_one_kind_and_setting_each() {
        let one = |victim, ms: f64| Failover {
            victim,
            fault: Fault::Kill,
            killed: "n1".into(),
            group: "r1".into(),
            leader: "n2".into(),
            index: 3,
            elected_ms: ms / 2.0,
            ms,
        };
        let (leader, region) = (Victim::Leader, Victim::Region);
        let failovers = vec![one(leader, 600.0), one(leader, 900.0), one(region, 4000.0)];
        let args = FailoverArgs {
            kills: 2,
            nodes: 3,
            regions: 3,
            victim: vec![],
            fault: vec![Fault::Kill],
            world: world(Transport::Sim),
            seed: 1,
            report: None,
            threshold: vec!["max<1s".parse().unwrap()],
        };

        let report = report(&args, vec![(Some(5.0), failovers)]);

        let selected: Vec<_> =
            report.figures.iter().map(|f| (f.victim, f.kills, f.committed.max_ms as u64 / 100)).collect();
        assert_eq!(selected, [(leader, 2, 9), (region, 1, 40)]);
        let message = check_thresholds(&report, &args.threshold).into_result().unwrap_err().message;
        assert!(message.contains("region killed") && !message.contains("leader killed"), "{message}");
        let page = report::page(&report, &Verdict::default());
        assert!(page.ends_with("</html>\n") && page.contains("<svg") && !page.contains("NaN"), "{page}");
    }

    #[test]
    fn a_region_is_killed_only_where_a_majority_of_regions_remains() {
        let args = |regions, victim| FailoverArgs {
            kills: 1,
            nodes: 3,
            regions,
            victim,
            fault: vec![Fault::Kill],
            world: world(Transport::Tcp),
            seed: 1,
            report: None,
            threshold: vec![],
        };
        assert_eq!(victims(&args(1, vec![])).unwrap(), [Victim::Leader]);
        assert_eq!(victims(&args(3, vec![])).unwrap().len(), 3);
        assert!(
            victims(&args(2, vec![Victim::Region])).is_err() && victims(&args(1, vec![Victim::TopLeader])).is_err()
        );
    }
}
