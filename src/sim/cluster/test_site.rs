//! One region with default timeouts, for tests that script their own faults.

use super::*;
use crate::cluster::layout::{OUTPOST_SUFFIX, node_id};
use crate::scenario::{Load, Scenario, Timing};
use crate::swarm::Cut;
use sensorctl_core::interface::event::{Ack, Command};
use sensorctl_core::node::Node;
use sensorctl_values::id::Index;

pub(super) const SECOND: u64 = 1_000_000;
/// The product's default time between checkpoints.
pub(super) const CHECKPOINT_MS: u64 = 60_000;

/// Voters, of which the first leads.
pub(super) struct Site(pub Cluster);

impl Site {
    pub(super) fn of_voters(voters: usize) -> Self {
        Self::start(Scenario { voters, ..Self::scenario(CHECKPOINT_MS) }, 1)
    }

    /// Three voters with a history, of which the last is behind a link of this bandwidth.
    pub(super) fn with_slow_link(slow_link_kbit: u64, checkpoint_ms: u64) -> Self {
        Self::start(Scenario { slow_link_kbit, history: true, ..Self::scenario(checkpoint_ms) }, 1)
    }

    /// One voter and these observers, with a history.
    pub(super) fn with_history(observers: usize, seed: u64) -> Self {
        Self::start(Self::history_scenario(observers), seed)
    }

    /// Like `with_history`, in a closed cluster that has an outpost too. The outpost is the last member.
    pub(super) fn with_outpost(observers: usize, seed: u64) -> Self {
        let mut cluster = Self::cluster(&Scenario { closed: true, ..Self::history_scenario(observers) }, seed);
        cluster.layout[0].outpost = Some(node_id(&format!("barn{OUTPOST_SUFFIX}")));
        Self::run(cluster)
    }

    fn history_scenario(observers: usize) -> Scenario {
        let scenario = Self::scenario(CHECKPOINT_MS);
        let timing = Timing { voters_max: 1, ..scenario.timing.clone() };
        Scenario { voters: 1, observers, history: true, timing, ..scenario }
    }

    pub(super) fn scenario(checkpoint_ms: u64) -> Scenario {
        let load = Load { channels: 0, puts_per_s: 0.0, reads_per_s: 0.0, ..Load::default() };
        let timing = Timing { checkpoint_ms, voter_replace_after_ms: 600_000, ..Timing::default() };
        Scenario { swarm: false, load, timing, ..Scenario::default() }
    }

    fn start(scenario: Scenario, seed: u64) -> Self {
        Self::run(Self::cluster(&scenario, seed))
    }

    pub(super) fn cluster(scenario: &Scenario, seed: u64) -> Cluster {
        Cluster::new(&Plan::draw(scenario, seed, &Cut::default()), Trace::default())
    }

    fn run(cluster: Cluster) -> Self {
        let mut site = Self(cluster);
        site.0.populate();

        site.pass(10 * SECOND);
        site.move_leader(0);
        site
    }

    pub(super) fn move_leader(&mut self, member: usize) {
        self.0.on_operate(Some(member), Command::TakeOver { top: false });
        self.pass(3 * SECOND);
        assert!(self.node(member).is_leader());
    }

    pub(super) fn node(&self, member: usize) -> &Node {
        self.0.members[member].node.as_ref().unwrap()
    }

    pub(super) fn leader(&self) -> Option<usize> {
        self.0.members.iter().position(|member| member.node.as_ref().is_some_and(Node::is_leader))
    }

    pub(super) fn committed(&self, member: usize) -> Option<Index> {
        Some(self.node(member).group()?.hard().committed?.index)
    }

    pub(super) fn accepted(&self, member: usize) -> Option<Index> {
        Some(self.node(member).group()?.hard().accepted.index)
    }

    pub(super) fn term(&self, member: usize) -> u64 {
        self.node(member).group().unwrap().hard().term.get()
    }

    /// Writes readings, which a checkpoint is to confirm.
    pub(super) fn put(&mut self, member: usize, sensors: usize) {
        self.0.put_values(member, (0..sensors).map(|n| format!("shelf-{n}/temp")), Ack::Checkpoint);
    }

    /// Runs until `done`, for at most `limit`. Returns the time that it took.
    pub(super) fn until(&mut self, limit: u64, done: impl Fn(&Self) -> bool) -> Option<u64> {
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

    pub(super) fn pass(&mut self, time: u64) {
        self.until(time, |_| false);
    }

    /// Writes a reading, and returns the time until the next checkpoint is committed at that gateway.
    pub(super) fn commit_within(&mut self, member: usize, limit: u64) -> Option<u64> {
        let before = self.committed(member);
        self.put(member, 1);
        self.until(limit, |site| site.committed(member) > before)
    }
}
