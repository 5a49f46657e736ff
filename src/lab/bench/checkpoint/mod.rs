//! `bench checkpoint`: how long a global checkpoint takes from proposal to commit, split into its stages.

mod stages;

use clap::Args;
use indicatif::ProgressBar;
use serde::Serialize;

use crate::bench::driver::{Driver, Outcome};
use crate::bench::failover::{round_trip, us};
use crate::bench::pool::mark::Mark;
use crate::bench::world::{Cluster, Transport, WorldArgs};
use crate::figure;
use crate::figure::{Figure, time};
use crate::host::Host;
use crate::stats::PercentilesMs;
use crate::threshold::{self, Threshold};
use crate::verdict::Verdict;
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::{Column, duration_us, number, text, wide};

use stages::{Observed, Stages, watch};

#[derive(Args)]
#[command(after_help = figure::help("A global checkpoint should cost one round trip between regions and one within a region with \
    its write. The stages are those of the answers that completed the quorum; if the leader's own region or disk was \
    last, only the total is recorded.", FIGURES))]
pub(super) struct CheckpointArgs {
    /// Number of global checkpoints to measure
    #[arg(long, default_value_t = 40, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    checkpoints: u32,
    /// Number of voters in each region, each in its own process
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(3..=5))]
    nodes: u32,
    /// Number of regions
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(2..=100))]
    regions: u32,
    #[command(flatten)]
    world: WorldArgs,
    /// Random seed for the simulation
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Exit with code 5 unless this holds, for example 'total_p99<50ms'; can be repeated
    #[arg(long, value_name = "FIGURE<VALUE")]
    threshold: Vec<Threshold>,
}

#[derive(Serialize)]
struct Report {
    schema: &'static str,
    host: Host,
    nodes: u32,
    regions: u32,
    /// One figure for each setting.
    figures: Vec<Timed>,
}

/// Result of one setting. Times are in ms.
#[derive(Serialize)]
struct Timed {
    transport: Transport,
    /// In virtual time: mean latency within a region and between regions, and time of a write.
    link_ms: Option<f64>,
    far_ms: Option<f64>,
    disk_ms: Option<f64>,
    checkpoints: usize,
    /// Number of checkpoints for which the last answer came from the leader's own region or disk.
    decided_at_home: usize,
    /// Time from proposal to commit, for all checkpoints.
    total: PercentilesMs,
    /// Time of the round trip between regions.
    across: PercentilesMs,
    /// Time of the round trip within the region that answered last, with its write.
    in_region: PercentilesMs,
    out: PercentilesMs,
    in_region_out: PercentilesMs,
    write: PercentilesMs,
    in_region_back: PercentilesMs,
    back: PercentilesMs,
}

const FIGURES: &[Figure<Timed>] = &[
    time("total_p50", |timed| us(timed.total.p50_ms)),
    time("total_p99", |timed| us(timed.total.p99_ms)),
    time("across_p50", |timed| us(timed.across.p50_ms)),
    time("across_p99", |timed| us(timed.across.p99_ms)),
    time("in_region_p50", |timed| us(timed.in_region.p50_ms)),
    time("in_region_p99", |timed| us(timed.in_region.p99_ms)),
    time("write_p50", |timed| us(timed.write.p50_ms)),
    time("write_p99", |timed| us(timed.write.p99_ms)),
];

impl Timed {
    /// The setting in words, if there may be several.
    fn setting(&self) -> String {
        self.far_ms.map(|far| format!("regions {} ms apart", 2.0 * far)).unwrap_or_default()
    }

    fn of(args: &CheckpointArgs, far_ms: Option<f64>, watched: &Observed) -> Self {
        let times =
            |pick: fn(Stages) -> u64| PercentilesMs::of(watched.remote.iter().map(|stages| pick(*stages) as f64 / 1e3));
        let all = watched.remote.iter().map(|stages| stages.total_us()).chain(watched.local_us.iter().copied());
        Self {
            transport: args.world.transport,
            link_ms: far_ms.map(|_| args.world.link_ms),
            far_ms,
            disk_ms: far_ms.map(|_| args.world.disk_ms),
            checkpoints: watched.remote.len() + watched.local_us.len(),
            decided_at_home: watched.local_us.len(),
            total: PercentilesMs::of(all.map(|us| us as f64 / 1e3)),
            across: times(Stages::across_us),
            in_region: times(Stages::in_region_us),
            out: times(|s| s.out_us),
            in_region_out: times(|s| s.in_region_out_us),
            write: times(|s| s.write_us),
            in_region_back: times(|s| s.in_region_back_us),
            back: times(|s| s.back_us),
        }
    }
}

const COLUMNS: &[Column<Timed>] = &[
    text("transport", |timed| timed.transport.as_str().to_owned()),
    number("round trip far", |timed| round_trip(timed.far_ms)),
    number("checkpoints", |timed| timed.checkpoints.to_string()),
    number("total p50", |timed| figure::render(FIGURES, "total_p50", timed)),
    number("p99", |timed| figure::render(FIGURES, "total_p99", timed)),
    number("across p50", |timed| figure::render(FIGURES, "across_p50", timed)),
    number("p99", |timed| figure::render(FIGURES, "across_p99", timed)),
    number("in region p50", |timed| figure::render(FIGURES, "in_region_p50", timed)),
    number("p99", |timed| figure::render(FIGURES, "in_region_p99", timed)),
    wide(number("out", |timed| p50_text(timed.out))),
    wide(number("in region out", |timed| p50_text(timed.in_region_out))),
    number("of which write", |timed| figure::render(FIGURES, "write_p50", timed)),
    wide(number("in region back", |timed| p50_text(timed.in_region_back))),
    wide(number("back", |timed| p50_text(timed.back))),
    wide(number("at home", |timed| timed.decided_at_home.to_string())),
];

fn p50_text(times: PercentilesMs) -> String {
    duration_us((times.p50_ms * 1000.0) as u64)
}

pub(super) async fn run(driver: &Driver<'_>, args: CheckpointArgs) -> Result<(), CliError> {
    threshold::check("--threshold", &args.threshold, FIGURES)?;
    let settings = args.world.settings();
    let progress = driver.progress(u64::from(args.checkpoints) * settings.len() as u64, "watching checkpoints");

    let mut figures = Vec::new();
    for far_ms in settings {
        let cluster = match far_ms {
            None => Cluster::real(args.nodes, args.regions, Some(REAL_INTERVAL_MS)).await?,
            Some(far_ms) => Cluster::simulated(&args.world.plan(args.nodes, args.regions, far_ms, args.seed)).await?,
        };
        let observed = observe(cluster, args.checkpoints as usize, progress).await?;
        figures.push(Timed::of(&args, far_ms, &observed));
    }

    let report = Report {
        schema: "sensorctl/bench-checkpoint/v1",
        host: Host::here(),
        nodes: args.nodes,
        regions: args.regions,
        figures,
    };
    let note = format!(
        "{} regions of {}; across: one round trip between regions; in region: one round trip within the region that \
         completed the quorum, with its write",
        args.regions, args.nodes
    );
    driver.finish(Outcome {
        document: &report,
        rows: &report.figures,
        table: &|wide| output::table(COLUMNS, &report.figures, wide),
        notes: &[report.host.line(), note],
        page: None,
        verdict: Verdict::of(&args.threshold, FIGURES, &report.figures, Timed::setting),
    })
}

/// Time between two global checkpoints of real processes.
const REAL_INTERVAL_MS: u64 = 500;
/// Time between polls of the marks. Two polls take less than the time between global checkpoints.
const REAL_POLL_US: u64 = 200_000;
const VIRTUAL_POLL_US: u64 = 1_000_000;
/// How long a global checkpoint may take on average.
const TIMEOUT_US: u64 = 60_000_000;

/// Watches `wanted` global checkpoints, and stops the cluster.
async fn observe(mut cluster: Cluster, wanted: usize, progress: &ProgressBar) -> Result<Observed, CliError> {
    let poll_us = if cluster.pool().is_some() { REAL_POLL_US } else { VIRTUAL_POLL_US };
    let mut deadline = cluster.now_us() + 2 * TIMEOUT_US;
    let mut marks = Vec::new();
    let mut proposals = 0;

    while proposals < wanted {
        if cluster.now_us() > deadline {
            return Err(CliError::unreachable("global checkpoints have stopped"));
        }
        for marked in cluster.run_for(poll_us).await? {
            if matches!(marked.mark, Mark::Proposed { .. }) {
                proposals += 1;
                deadline += TIMEOUT_US;
                progress.inc(1);
            }
            marks.push(marked);
        }
    }

    // The last proposal is still to be committed.
    marks.extend(cluster.run_for(poll_us).await?);

    // Processes report in batches, but share one clock.
    marks.sort_by_key(|marked| marked.at_us);
    let observed = watch(&marks, |index| cluster.regions[index].clone());
    cluster.stop().await;
    Ok(observed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::world::three_regions;

    #[tokio::test]
    async fn a_checkpoint_costs_a_round_trip_across_and_one_within_with_its_write() {
        let cluster = Cluster::simulated(&three_regions(50_000, 0.0, 3_000, 2)).await.unwrap();
        let watched = observe(cluster, 3, &ProgressBar::hidden()).await.unwrap();
        assert!(watched.remote.len() >= 2, "{watched:?}");
        for stages in &watched.remote {
            assert_eq!(stages.write_us, 3_000, "one write: {stages:?}");
            // Links differ by half of their mean either way.
            assert!((2 * 25_000..=2 * 75_000).contains(&stages.across_us()), "one round trip: {stages:?}");
            assert!((2 * 500..=2 * 1_500).contains(&(stages.in_region_us() - 3_000)), "one round trip: {stages:?}");
        }
    }
}
