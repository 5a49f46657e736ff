//! Kills leaders: in one real cluster that gets them back, or each in a simulated cluster of its own.

use indicatif::ProgressBar;

use crate::bench::failover::trial::{Failover, Trial, Victim};
use crate::bench::pool::plan;
use crate::bench::world::{Cluster, Fault};
use sensorctl_cli::error::CliError;
use sensorctl_sim::crowd::Plan;
use sensorctl_values::rng::Rng;

/// Maximum random delay from a healthy cluster to the kill, so that kills fall anywhere between two heartbeats.
const REAL_QUIET_MS: usize = 1000;
/// The kill is delayed by one to two times this virtual time, so that it falls anywhere between two checkpoints.
const VIRTUAL_QUIET_US: u64 = 10_000_000;

/// Kills `kills` victims of each kind, one after another.
pub(super) async fn real(
    mut cluster: Cluster,
    kinds: &[(Victim, Fault)],
    kills: u32,
    seed: u64,
    progress: &ProgressBar,
) -> Result<Vec<Failover>, CliError> {
    let mut rng = Rng::new(seed);
    let mut failovers = Vec::new();
    for (victim, fault) in kinds {
        for turn in 0..kills {
            cluster.run_for(rng.below(REAL_QUIET_MS) as u64 * 1000).await?;
            failovers.push(failover(&mut cluster, *victim, *fault, turn).await?);
            progress.inc(1);
        }
    }
    cluster.stop().await;
    Ok(failovers)
}

/// Kills `kills` victims, each in a new cluster with another seed.
pub(super) async fn simulated(
    plan: &Plan,
    victim: Victim,
    fault: Fault,
    kills: u32,
    progress: &ProgressBar,
) -> Result<Vec<Failover>, CliError> {
    let mut failovers = Vec::new();
    for turn in 0..kills {
        let seed = plan.seed.wrapping_add(u64::from(turn));
        let mut cluster = Cluster::simulated(&Plan { seed, ..plan.clone() }).await?;
        cluster.run_for(VIRTUAL_QUIET_US + Rng::new(seed ^ 0xFA11).below(VIRTUAL_QUIET_US as usize) as u64).await?;
        let over = failover(&mut cluster, victim, fault, turn).await;
        failovers.push(over.map_err(|error| CliError::new(error.kind, format!("seed {seed}: {}", error.message)))?);
        progress.inc(1);
    }
    Ok(failovers)
}

/// Kills one victim, and waits until another leader has committed. Real gateways are then started again.
async fn failover(cluster: &mut Cluster, victim: Victim, fault: Fault, turn: u32) -> Result<Failover, CliError> {
    let trial = Trial::choose(victim, fault, turn as usize, &cluster.agreement, &cluster.members());
    let mut trial = trial.ok_or_else(|| CliError::failed("the target group has no leader"))?;
    let dead: Vec<usize> = trial.dead().iter().filter_map(|name| plan::index_of(name)).collect();
    let orphaned = cluster.agreement.led_by(trial.dead());

    trial.begin(cluster.now_us());
    cluster.fail(&dead, fault).await?;
    let over = cluster
        .until("no new leader took over", |_, marks| {
            marks.iter().find_map(|marked| trial.observe(marked.at_us, &marked.mark))
        })
        .await?;

    if let Some(pool) = cluster.pool() {
        // The process of a gateway that was stopped or hangs still has its port and its store.
        if fault != Fault::Kill {
            for index in &dead {
                pool.kill(*index).await?;
            }
        }
        pool.restart(&dead).await?;
        cluster
            .until("a group that lost its leader did not commit again", |agreement, _| {
                orphaned.iter().all(|(group, index)| agreement.index(group) > *index).then_some(())
            })
            .await?;
    }
    Ok(over)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::world::three_regions;

    #[tokio::test]
    #[ignore = "long"]
    async fn another_region_takes_over_when_the_leading_one_is_killed() {
        let plan = three_regions(20_000, 0.1, 2_000, 5);
        let over = simulated(&plan, Victim::Region, Fault::Kill, 2, &ProgressBar::hidden()).await.unwrap();
        for failover in &over {
            let home = format!("r{}", plan.region_of(plan::index_of(&failover.leader).unwrap()));
            assert!(home != failover.killed && failover.elected_ms <= failover.ms, "{failover:?}");
        }
        assert_eq!(
            over,
            simulated(&plan, Victim::Region, Fault::Kill, 2, &ProgressBar::hidden()).await.unwrap(),
            "a seed decides"
        );
        let leader = simulated(&plan, Victim::Leader, Fault::Kill, 1, &ProgressBar::hidden()).await.unwrap();
        assert!(leader[0].group.starts_with('r') && leader[0].killed != leader[0].leader, "{leader:?}");
    }

    #[tokio::test]
    async fn only_a_leader_that_hangs_costs_an_election_timeout_and_the_top_costs_no_second_one() {
        // Regions are a round trip of 100 ms apart. The limits are in virtual time.
        let plan = three_regions(50_000, 0.1, 2_000, 1);
        let expected = [
            (Victim::Leader, Fault::Kill, 0.0..50.0),
            (Victim::Leader, Fault::Stop, 0.0..50.0),
            (Victim::TopLeader, Fault::Kill, 0.0..1_000.0),
            (Victim::TopLeader, Fault::Stop, 0.0..1_000.0),
            (Victim::TopLeader, Fault::Hang, 400.0..2_000.0),
        ];

        for (victim, fault, range_ms) in expected {
            let over = simulated(&plan, victim, fault, 1, &ProgressBar::hidden()).await.unwrap();
            assert!(range_ms.contains(&over[0].ms), "{over:?}");
        }
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn two_regions_that_campaign_at_once_do_not_split_the_top() {
        // With a round trip of 300 ms, these seeds made both surviving region leaders vote for themselves.
        for seed in [16, 23, 28, 32] {
            let plan = three_regions(150_000, 0.1, 2_000, seed);
            let over = simulated(&plan, Victim::Region, Fault::Kill, 1, &ProgressBar::hidden()).await.unwrap();
            assert!(over[0].ms < 8_000.0, "seed {seed}, at default timeouts: {over:?}");
        }
    }
}
