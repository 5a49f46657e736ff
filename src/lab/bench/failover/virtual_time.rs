//! Measures failovers in virtual time. Each one has its own simulated cluster.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use indicatif::ProgressBar;

use crate::bench::failover::trial::{Agreement, Failover, Trial, Victim, groups};
use crate::bench::mark::Mark;
use crate::bench::pool::plan;
use sensorctl_cli::error::CliError;
use sensorctl_core::rng::Rng;
use sensorctl_sim::crowd::{Plan, ScaleSim};

/// Virtual time between the starts of two gateways.
const START_INTERVAL_US: u64 = 1000;
/// Virtual time within which every group must have committed a checkpoint.
const READY_US: u64 = 120_000_000;
/// The kill is delayed by one to two times this virtual time, so that it falls anywhere between two checkpoints.
const QUIET_US: u64 = 10_000_000;
/// Virtual time within which another leader must have committed.
const FAILOVER_TIMEOUT_US: u64 = 120_000_000;
/// Virtual time between polls of the marks.
const POLL_US: u64 = 50_000;

/// Marks since the last poll, each with its time and gateway index.
pub(crate) type MarkLog = Rc<RefCell<Vec<(u64, usize, Mark)>>>;

/// Starts recording the marks of all simulated gateways.
pub(crate) fn note(scale_sim: &mut ScaleSim) -> MarkLog {
    let notes = MarkLog::default();
    let into = notes.clone();
    scale_sim.look_on(Box::new(move |at, index, seen| {
        let marks = Mark::of(seen, &plan::name(index));
        into.borrow_mut().extend(marks.into_iter().map(|mark| (at, index, mark)));
    }));
    notes
}

/// Names of the simulated gateways, by region.
fn members(plan: &Plan) -> BTreeMap<String, BTreeSet<String>> {
    let mut members: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for index in 0..plan.nodes {
        members.entry(format!("r{}", plan.region_of(index))).or_default().insert(plan::name(index));
    }
    members
}

/// Runs a new simulation until every group has committed a checkpoint.
///
/// # Errors
/// If that takes longer than two virtual minutes.
pub(crate) fn ready(scale_sim: &mut ScaleSim, plan: &Plan, notes: &MarkLog) -> Result<Agreement, CliError> {
    let groups = groups(&members(plan).into_keys().collect());
    let mut agreement = Agreement::default();
    while !agreement.has_committed(&groups) {
        if scale_sim.now() > READY_US {
            return Err(CliError::unreachable("not every group has committed something in two virtual minutes"));
        }
        scale_sim.run_until(scale_sim.now() + POLL_US);
        notes.take().iter().for_each(|(_, _, mark)| agreement.observe(mark));
    }
    Ok(agreement)
}

/// Kills `kills` victims, each in a new cluster with another seed. Blocks until that is computed.
///
/// # Errors
/// If a cluster does not start, or no gateway takes over.
pub(crate) fn failovers(
    plan: &Plan,
    victim: Victim,
    kills: u32,
    progress: &ProgressBar,
) -> Result<Vec<Failover>, CliError> {
    let one = |turn: u32| {
        let plan = Plan { seed: plan.seed.wrapping_add(u64::from(turn)), ..plan.clone() };
        let over = failover(&plan, victim, turn as usize);
        progress.inc(1);
        over
    };
    (0..kills).map(one).collect()
}

fn failover(plan: &Plan, victim: Victim, turn: usize) -> Result<Failover, CliError> {
    let mut scale_sim = ScaleSim::new(plan.clone(), START_INTERVAL_US);
    let notes = note(&mut scale_sim);
    let mut agreement = ready(&mut scale_sim, plan, &notes)?;
    let quiet = QUIET_US + Rng::new(plan.seed ^ 0xFA11).below(QUIET_US as usize) as u64;
    scale_sim.run_until(scale_sim.now() + quiet);
    notes.take().iter().for_each(|(_, _, mark)| agreement.observe(mark));
    let trial = Trial::choose(victim, turn, &agreement, &members(plan));
    let mut trial = trial.ok_or_else(|| CliError::failed("the target group has no leader"))?;
    let killed_at = scale_sim.now();
    trial.begin(killed_at);
    for name in trial.dead() {
        scale_sim.kill(plan::index_of(name).expect("node names contain their index"));
    }
    while scale_sim.now() < killed_at + FAILOVER_TIMEOUT_US {
        scale_sim.run_until(scale_sim.now() + POLL_US);
        if let Some(over) = notes.take().iter().find_map(|(at, _, mark)| trial.observe(*at, mark)) {
            return Ok(over);
        }
    }
    Err(CliError::unreachable(format!("seed {}: no new leader took over within two virtual minutes", plan.seed)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::world::three_regions;

    #[test]
    fn another_region_takes_over_when_the_leading_one_is_killed() {
        let plan = three_regions(20_000, 0.1, 2_000, 5);
        let over = failovers(&plan, Victim::Region, 2, &ProgressBar::hidden()).unwrap();
        for failover in &over {
            let home = format!("r{}", plan.region_of(plan::index_of(&failover.leader).unwrap()));
            assert!(home != failover.killed && failover.elected_ms <= failover.ms, "{failover:?}");
        }
        assert_eq!(over, failovers(&plan, Victim::Region, 2, &ProgressBar::hidden()).unwrap(), "a seed decides");
        let leader = failovers(&plan, Victim::Leader, 1, &ProgressBar::hidden()).unwrap();
        assert!(leader[0].group.starts_with('r') && leader[0].killed != leader[0].leader, "{leader:?}");
    }

    #[test]
    fn two_regions_that_campaign_at_once_do_not_split_the_top() {
        // With a round trip of 300 ms, these seeds made both surviving region leaders vote for themselves.
        for seed in [16, 23, 28, 32] {
            let plan = three_regions(150_000, 0.1, 2_000, seed);
            let over = failovers(&plan, Victim::Region, 1, &ProgressBar::hidden()).unwrap();
            assert!(over[0].ms < 8_000.0, "seed {seed}, at default timeouts: {over:?}");
        }
    }
}
