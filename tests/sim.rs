//! Runs a few seeds of the simulator in every test run. `sensorctl sim sweep` runs thousands.

use std::collections::BTreeMap;

use sensorctl_core::cluster::consensus::Group;
use sensorctl_sim::cluster::{RunReport, run};
use sensorctl_sim::crowd::{DISK_US, Links, ScaleSim};
use sensorctl_sim::fault::Fault;
use sensorctl_sim::oracles::Violation;
use sensorctl_sim::scenario::{Expect, Load, Scenario, Timing};
use sensorctl_sim::swarm::{Cut, Plan};
use sensorctl_sim::trace::Trace;
use sensorctl_values::id::Index;

fn go(scenario: &Scenario, seed: u64) -> RunReport {
    run(&Plan::draw(scenario, seed, &Cut::default()), Trace::default())
}

fn stormy() -> Scenario {
    let common = [
        (Fault::Crash, 0.2),
        (Fault::CrashMidStep, 0.0005),
        (Fault::Pause, 0.1),
        (Fault::Reset, 0.3),
        (Fault::Isolate, 0.1),
        (Fault::OneWay, 0.1),
        (Fault::Bridge, 0.1),
        (Fault::Loss, 0.03),
        (Fault::Duplicate, 0.03),
        (Fault::Reorder, 0.03),
        (Fault::StuckDisk, 0.1),
        (Fault::Wipe, 0.02),
        (Fault::BitFlip, 0.02),
        (Fault::ClockJump, 0.1),
        (Fault::Join, 0.1),
        (Fault::Leave, 0.1),
    ];
    Scenario { observers: 2, duration_s: 8.0, faults: BTreeMap::from(common), ..Scenario::default() }
}

#[test]
fn one_seed_leaves_one_trace_and_another_seed_another() {
    let (first, again, other) = (go(&stormy(), 7), go(&stormy(), 7), go(&stormy(), 8));
    assert_eq!(first, again);
    assert_ne!(first.trace, other.trace);
    assert!(first.steps > 500 && first.commits > 3 && first.answered > 10, "{first:?}");
}

#[test]
#[ignore = "long"]
fn rules_hold_under_a_storm_of_faults() {
    let mut struck = BTreeMap::new();
    let on = stormy().faults;
    for seed in 1..=30 {
        for voters in [3, 5] {
            let report = go(&Scenario { voters, ..stormy() }, seed);
            assert_eq!(report.violation, None, "seed {seed}, {voters} voters");
            for (fault, n) in report.faults.iter().filter(|(_, n)| *n > 0) {
                *struck.entry(fault).or_insert(0) += n;
            }
        }
    }
    assert!(on.keys().all(|fault| struck.contains_key(fault)), "every kind of fault must strike: {struck:?}");
}

#[test]
fn the_gateways_of_a_founded_cluster_form_no_islands() {
    let load = Load { channels: 0, puts_per_s: 0.0, reads_per_s: 0.0, ..Load::default() };
    let idle = Scenario { load, swarm: false, broken_rest: false, duration_s: 10.0, ..Scenario::default() };
    let scenario = Scenario { regions: 6, voters: 1, founded: true, ..idle };
    for seed in 1..=8 {
        assert_eq!(go(&scenario, seed).violation, None, "seed {seed}");
    }
}

fn assert_seeds_pass(name: &str, seeds: &[u64]) {
    let path = format!("{}/src/lab/scenarios/{name}.toml", env!("CARGO_MANIFEST_DIR"));
    let scenario = Scenario { name: name.into(), ..toml::from_str(&std::fs::read_to_string(path).unwrap()).unwrap() };
    for seed in seeds {
        assert_eq!(go(&scenario, *seed).violation, None, "{name}, seed {seed}");
    }
}

#[test]
#[ignore = "long"]
fn a_voter_behind_a_slow_link_catches_up_although_a_reset_has_lost_its_request() {
    assert_seeds_pass("narrow", &[26]);
}

#[test]
#[ignore = "long"]
fn a_new_leader_waits_for_an_observer_that_restarts_in_turn() {
    assert_seeds_pass("turns", &[339_511_652, 339_511_657]);
}

#[test]
#[ignore = "long"]
fn alarms_survive_a_re_election_and_a_sender_that_is_cut_off_from_the_quorum() {
    assert_seeds_pass("alarms-regions", &[70_261, 80_022]);
}

#[test]
#[ignore = "long"]
fn a_sender_that_restarts_at_once_leaves_the_request_to_its_substitute() {
    assert_seeds_pass("alarms-regions", &[110_070]);
}

#[test]
#[ignore = "long"]
fn an_excursion_is_notified_although_its_leader_dies_before_a_slow_checkpoint() {
    assert_seeds_pass("alarms-regions", &[120_482]);
}

#[test]
#[ignore = "long"]
fn a_cluster_converges_although_a_lost_gateway_did_not_spread_its_roster_changes() {
    assert_seeds_pass("closed", &[150_107, 150_601, 160_449]);
}

#[test]
#[ignore = "long"]
fn a_replacement_is_not_refused_for_late_frames_of_its_predecessor() {
    assert_seeds_pass("queries", &[120_072, 120_926]);
}

#[test]
#[ignore = "long"]
fn an_excursion_is_notified_although_its_leader_steps_down_before_the_rule_is_committed() {
    assert_seeds_pass("alarms", &[150_550]);
    assert_seeds_pass("alarms-regions", &[160_681]);
}

#[test]
#[ignore = "long"]
fn the_top_elects_a_leader_although_a_candidates_fetch_has_failed() {
    assert_seeds_pass("metered", &[180_611]);
}

#[test]
#[ignore = "long"]
fn a_replacement_announces_its_new_store() {
    assert_seeds_pass("recovery", &[120_170]);
}

#[test]
#[ignore = "long"]
fn the_filter_of_an_uplink_hides_no_suspicion_or_refutation() {
    assert_seeds_pass("uplink-metered", &[120_285, 120_857]);
}

#[test]
#[ignore = "long"]
fn an_outpost_drops_an_entry_whose_signature_was_replaced() {
    assert_seeds_pass("closed", &[130_402]);
}

#[test]
#[ignore = "long"]
fn a_region_that_loses_all_disks_while_cut_off_recovers_without_its_last_writes() {
    assert_seeds_pass("recovery", &[130_040]);
}

#[test]
#[ignore = "long"]
fn a_stand_in_replica_does_not_deliver_past_blocks_that_it_lacks() {
    assert_seeds_pass("history-clocks", &[782_170_409]);
}

#[test]
#[ignore = "long"]
fn a_late_reading_gets_the_stamp_of_its_channels_newest_one() {
    assert_seeds_pass("history-clocks", &[782_170_710]);
}

#[test]
fn a_gateway_that_restarts_quickly_gets_the_roster_changes_that_it_missed() {
    assert_seeds_pass("closed", &[120_202]);
}

#[test]
#[ignore = "long"]
fn every_death_is_noticed_in_time() {
    let expect = Expect { warm_up_s: 2.0, dead_within_ms: Some(2000.0), no_false_death: true, ..Expect::default() };
    let faults = BTreeMap::from([(Fault::Crash, 0.3)]);
    let scenario = Scenario { observers: 7, swarm: false, duration_s: 20.0, expect, faults, ..Scenario::default() };
    let mut seen = 0;
    for seed in 1..=3 {
        let report = go(&scenario, seed);
        assert_eq!(report.violation, None, "seed {seed}");
        seen += report.spread.deaths_us.len();
    }
    assert!(seen > 20, "only {seen} gateways noticed a death");
}

#[test]
#[ignore = "long"]
fn rules_hold_between_regions_under_a_storm_of_faults() {
    let common = [
        (Fault::Crash, 0.2),
        (Fault::CrashMidStep, 0.0003),
        (Fault::Pause, 0.1),
        (Fault::Reset, 0.3),
        (Fault::Isolate, 0.1),
        (Fault::OneWay, 0.1),
        (Fault::Loss, 0.03),
        (Fault::Duplicate, 0.03),
        (Fault::Reorder, 0.03),
        (Fault::StuckDisk, 0.1),
        (Fault::Wipe, 0.02),
        (Fault::RegionCut, 0.2),
        (Fault::RegionSplit, 0.2),
        (Fault::RegionLoss, 0.1),
        (Fault::LeaderCrash, 0.3),
    ];
    let load = Load { channels: 1, period_ms: 2_000, ..Load::default() };
    let faults = BTreeMap::from(common);
    let scenario = Scenario { regions: 3, wan_ms: (10, 300), duration_s: 10.0, load, faults, ..Scenario::default() };
    let mut struck = BTreeMap::new();
    for seed in 1..=8 {
        let report = go(&scenario, seed);
        assert_eq!(report.violation, None, "seed {seed}");
        for (fault, n) in report.faults.iter().filter(|(_, n)| *n > 0) {
            *struck.entry(fault).or_insert(0) += n;
        }
    }
    for fault in [Fault::RegionCut, Fault::RegionSplit, Fault::RegionLoss, Fault::LeaderCrash] {
        assert!(struck.contains_key(&fault), "{fault:?} must strike: {struck:?}");
    }
}

#[test]
#[ignore = "long"]
fn an_oracle_ends_a_run_that_does_not_reach_its_goal() {
    // There is one checkpoint per hour: when everything works again, the next commit comes too late.
    let timing = Timing { checkpoint_ms: 3_600_000, ..Timing::default() };
    // No client writes: a write that waits for a checkpoint would trigger one.
    let load = Load { puts_per_s: 0.0, ..Load::default() };
    let late = Scenario { timing, load, duration_s: 8.0, swarm: false, ..Scenario::default() };
    let violation = |seed| go(&late, seed).violation.expect("the goal is not reached");
    let all: Vec<_> = (1..=24).map(violation).collect();
    // Without a leader change, nothing is committed in the quorum phase either, so such a run fails one phase earlier.
    assert!(all.iter().all(|violation| ["equal", "liveness"].contains(&violation.oracle)), "{all:?}");
    let late = |violation: &&Violation| violation.oracle == "equal";
    assert!(
        all.iter().find(late).expect("one run reaches the last phase").detail.contains("commits do not go on"),
        "{all:?}"
    );
}

#[test]
fn a_rolling_upgrade_to_another_protocol_version_loses_nothing() {
    let faults = BTreeMap::from([(Fault::Crash, 0.4), (Fault::CrashMidStep, 0.001), (Fault::Reset, 0.2)]);
    let rolling = Scenario { upgrade: true, swarm: false, duration_s: 8.0, faults, ..Scenario::default() };
    for seed in 1..=6 {
        let report = go(&rolling, seed);
        assert_eq!(report.violation, None, "seed {seed}");
        let crashes = report.faults[Fault::Crash] + report.faults[Fault::CrashMidStep];
        assert!(crashes > 0 && report.commits > 3, "seed {seed}: {report:?}");
    }
}

/// A region whose voters are killed one after another.
struct Region {
    crowd: ScaleSim,
    nodes: usize,
    alive: Vec<bool>,
}

impl Region {
    fn new(nodes: usize) -> Self {
        let links = Links { near_us: 500, far_us: 0, jitter: 0.5, loss: 0.0 };
        let plan = sensorctl_sim::crowd::Plan {
            nodes,
            regions: 1,
            voters: 3,
            gossip: Default::default(),
            links,
            disk_us: DISK_US,
            seed: 4,
        };
        Self { crowd: ScaleSim::new(plan, 1000), nodes, alive: vec![true; nodes] }
    }

    fn groups(&self) -> impl Iterator<Item = (usize, &Group)> {
        (0..self.nodes).filter_map(|index| Some((index, self.crowd.node(index)?.group()?)))
    }

    fn leader(&self) -> Option<(usize, &Group)> {
        self.groups().filter(|(_, group)| group.is_leader()).max_by_key(|(_, group)| group.hard().term)
    }

    /// Numbers of the gateways that vote, and the index of the newest committed document, which names them.
    fn committed(&self) -> Option<(Vec<usize>, Index)> {
        let document = self.leader()?.1.committed()?;
        let index =
            |voter: &str| voter.strip_prefix('n').and_then(|n| n.parse().ok()).expect("gateways are named n0, n1, …");
        Some((document.header().voters.iter().map(|v| index(v.node.as_str())).collect(), document.header().index))
    }

    /// Lets virtual time pass until the condition holds. Returns false if it does not within this many seconds.
    fn until(&mut self, seconds: u64, holds: impl Fn(&Self) -> bool) -> bool {
        let end = self.crowd.now() + seconds * 1_000_000;
        while !holds(self) {
            if self.crowd.now() >= end {
                return false;
            }
            self.crowd.run_until(self.crowd.now() + 100_000);
        }
        true
    }

    /// True if the region has five voters, which is the maximum, and all of them run.
    fn is_replenished(&self) -> bool {
        self.committed().is_some_and(|(voters, _)| voters.len() == 5 && voters.iter().all(|index| self.alive[*index]))
    }

    fn kill(&mut self, index: usize) {
        self.crowd.kill(index);
        self.alive[index] = false;
    }
}

/// Kills leaders and followers in turns until no majority of voters is left. Returns how many deaths the region
/// survived.
fn kill_voters(nodes: usize) -> usize {
    let mut region = Region::new(nodes);
    assert!(region.until(120, Region::is_replenished), "five of {nodes} gateways must become voters");
    for killed in 0.. {
        let (voters, before) = region.committed().expect("the region has a leader");
        let leader = region.leader().expect("the region has a leader").0;
        let others = voters.iter().copied().find(|index| *index != leader && region.alive[*index]);
        let living = region.alive.iter().filter(|alive| **alive).count();
        region.kill(if killed % 2 == 0 { leader } else { others.expect("a majority of the voters runs") });
        let commits = region.until(20, |r| r.committed().is_some_and(|(_, index)| index > before));
        if living > 5 {
            assert!(commits, "no commit after {} deaths", killed + 1);
            assert!(region.until(120, Region::is_replenished), "no observer replaces voter {killed}");
        } else if !commits {
            assert!(region.leader().is_none(), "two of five voters must not have a leader");
            return killed;
        }
    }
    unreachable!("without a majority there are no commits")
}

#[test]
fn a_region_replaces_its_voters_and_commits_until_the_last_majority_is_gone() {
    assert_eq!(kill_voters(9), 4 + 2, "observers replace four, and five voters survive two more");
}

#[test]
#[ignore = "half an hour of virtual time: `cargo test --release --test sim -- --ignored fifty`"]
fn opt_in_a_region_of_fifty_outlives_forty_seven_voters() {
    assert_eq!(kill_voters(50), 45 + 2);
}
