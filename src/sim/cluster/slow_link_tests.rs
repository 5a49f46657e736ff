//! A voter behind a slow link (L11), with default timers.

use super::*;
use crate::scenario::{Load, Scenario, Timing};
use crate::swarm::Cut;
use sensorctl_core::event::{Ack, Command};
use sensorctl_core::id::{Channel, Index};
use sensorctl_core::node::Node;
use sensorctl_core::reading::Reading;

const SECOND: u64 = 1_000_000;
/// The gateway behind the link.
const SLOW: usize = 2;
const SLOW_KBIT: u64 = 256;
const FAST_KBIT: u64 = 1_000_000;
const CHECKPOINT_MS: u64 = 60_000;
const SENSORS: usize = 2_000;

/// Three voters, of which the first leads.
struct Site(Cluster);

impl Site {
    fn new(slow_link_kbit: u64, checkpoint_ms: u64) -> Self {
        let load = Load { channels: 0, puts_per_s: 0.0, reads_per_s: 0.0, ..Load::default() };
        let timing = Timing { checkpoint_ms, voter_replace_after_ms: 600_000, ..Timing::default() };
        let scenario = Scenario { slow_link_kbit, history: true, swarm: false, load, timing, ..Scenario::default() };
        let mut site = Self(Cluster::new(&Plan::draw(&scenario, 1, &Cut::default()), Trace::default()));
        site.0.populate();

        site.pass(10 * SECOND);
        site.0.on_operate(Some(0), Command::TakeOver { top: false });
        site.pass(3 * SECOND);
        assert!(site.node(0).is_leader());
        site
    }

    /// Like [`Site::new`], with a slow voter that has just started, and lacks a reading of each sensor.
    fn catching_up(slow_link_kbit: u64, checkpoint_ms: u64) -> Self {
        let mut site = Self::new(slow_link_kbit, checkpoint_ms);
        site.0.crash(SLOW, true);
        site.pass(5 * SECOND);
        site.put(0, SENSORS);
        site.pass(15 * SECOND);

        site.0.net.bytes_to_slow_member = 0;
        site.0.start(SLOW);
        site
    }

    fn node(&self, member: usize) -> &Node {
        self.0.members[member].node.as_ref().unwrap()
    }

    fn committed(&self, member: usize) -> Option<Index> {
        Some(self.node(member).group()?.hard().committed?.index)
    }

    fn accepted(&self, member: usize) -> Option<Index> {
        Some(self.node(member).group()?.hard().accepted.index)
    }

    fn term(&self, member: usize) -> u64 {
        self.node(member).group().unwrap().hard().term.get()
    }

    /// Writes readings, which a checkpoint is to confirm.
    fn put(&mut self, member: usize, sensors: usize) {
        let wall = truth(self.0.queue.now());
        let channels: Vec<Channel> = (0..sensors).map(|n| Channel::new(&format!("shelf-{n}/temp")).unwrap()).collect();
        let readings =
            channels.iter().map(|channel| (channel.clone(), Reading::new(self.0.rng.unit(), wall))).collect();
        self.0.put(member, channels, readings, Ack::Checkpoint);
    }

    /// Runs until `done`, for at most `limit`. Returns the time that it took.
    fn until(&mut self, limit: u64, done: impl Fn(&Self) -> bool) -> Option<u64> {
        let began = self.0.queue.now();
        while !done(self) {
            if self.0.queue.now() >= began + limit {
                return None;
            }
            let event = self.0.queue.pop().unwrap();
            self.0.handle_event(event);
            assert_eq!(self.0.violation, None);
        }
        Some(self.0.queue.now() - began)
    }

    fn pass(&mut self, time: u64) {
        self.until(time, |_| false);
    }

    fn has_caught_up(&self) -> bool {
        self.committed(SLOW) == self.committed(0) && self.node(SLOW).replica().len() >= SENSORS
    }
}

#[test]
#[ignore = "long"]
fn a_slow_voter_catches_up_for_about_the_size_of_what_it_lacks() {
    // A voter that is off is repaired. One that runs gets the readings by push.
    let after_restart: fn(u64) -> Site = |kbit| Site::catching_up(kbit, CHECKPOINT_MS);
    let while_running: fn(u64) -> Site = |kbit| {
        let mut site = Site::new(kbit, CHECKPOINT_MS);
        site.0.net.bytes_to_slow_member = 0;
        site.put(0, SENSORS);
        site.until(2 * SECOND, |site| {
            site.node(0).group().unwrap().committed().unwrap().header().counts.readings as usize >= SENSORS
        })
        .unwrap();
        site
    };

    for begin in [after_restart, while_running] {
        let [fast, slow] = [FAST_KBIT, SLOW_KBIT].map(|kbit| {
            let mut site = begin(kbit);
            let term = site.term(0);
            let took = site.until(120 * SECOND, Site::has_caught_up).expect("it catches up");
            // The history follows. The time is the same for both, so that heartbeats count alike.
            site.pass(60 * SECOND - took);
            assert_eq!(site.term(0), term, "no election");
            assert_eq!(site.node(0).condition(site.0.members[0].clock.now(site.0.queue.now())).breaking, []);
            (site.0.net.bytes_to_slow_member, took)
        });

        println!("fast: {} bytes; slow: {} bytes in {} ms", fast.0, slow.0, slow.1 / 1000);
        assert!(10 * slow.0 <= 13 * fast.0, "{} bytes instead of {}", slow.0, fast.0);
        assert!(slow.1 <= 2 * fast.0 * 8_000 / SLOW_KBIT, "{} µs for {} bytes", slow.1, fast.0);
    }
}

#[test]
#[ignore = "long"]
fn a_slow_voter_costs_no_availability() {
    the_slow_voter_and_one_other_commit_after_one_election_at_most();
    a_slow_voter_delays_no_commit_and_catches_up_although_checkpoints_follow_each_other_quickly();
    a_peer_that_hangs_in_the_middle_of_a_transfer_is_given_up_in_time_and_another_is_asked();
}

fn the_slow_voter_and_one_other_commit_after_one_election_at_most() {
    for (lost, survivor, elections) in [(1, 0, 0), (0, 1, 1)] {
        let mut site = Site::catching_up(SLOW_KBIT, CHECKPOINT_MS);
        site.pass(3 * SECOND);
        let (term, before) = (site.term(survivor), site.committed(survivor));

        site.0.crash(lost, true);
        site.put(survivor, 1);

        site.until(60 * SECOND, |site| site.committed(survivor) > before).expect("the two commit");
        assert_eq!(site.term(survivor), term + elections);
    }
}

fn a_slow_voter_delays_no_commit_and_catches_up_although_checkpoints_follow_each_other_quickly() {
    let mut site = Site::catching_up(SLOW_KBIT, 1_000);
    let (term, wanted) = (site.term(0), site.committed(0));

    for _ in 0..25 {
        // A simulated leader takes up to ten seconds to compute a checkpoint, so the time counts from its proposal.
        let before = site.committed(0);
        site.put(0, 1);
        site.until(15 * SECOND, |site| site.accepted(0) > before).expect("the leader proposes");
        site.until(SECOND / 4, |site| site.committed(0) > before).expect("the others commit");
    }

    assert!(site.committed(SLOW) >= wanted);
    assert_eq!(site.term(0), term);
}

fn a_peer_that_hangs_in_the_middle_of_a_transfer_is_given_up_in_time_and_another_is_asked() {
    let mut site = Site::catching_up(SLOW_KBIT, CHECKPOINT_MS);
    site.pass(2 * SECOND);
    let wanted = site.committed(0);
    assert!(site.committed(SLOW) < wanted);

    // Without a FIN, like a machine that loses power.
    site.0.crash(0, false);

    let leader = site.0.members[0].id.clone();
    let is_suspected =
        |site: &Site| site.node(SLOW).liveness_of(&leader) != Some(sensorctl_core::view::Liveness::Alive);
    site.until(2 * SECOND + SECOND / 10, is_suspected).expect("the link is silent");
    let has_all = |site: &Site| site.committed(SLOW) >= wanted && site.node(SLOW).replica().len() >= SENSORS;
    site.until(60 * SECOND, has_all).expect("the other voter has it too");
}
