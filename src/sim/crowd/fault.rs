//! The failure of one gateway, and what it costs the readings of the others.

use std::collections::BTreeSet;

use super::{ScaleSim, index_of};
use sensorctl_core::interface::notice::Notice;
use sensorctl_core::node::Node;
use sensorctl_values::id::NodeId;

/// For how long the living gateways write on after a fault, in µs.
pub const WRITING_AFTER_FAULT_US: u64 = 20_000_000;
/// Delays have become normal only if they were so for this long before the writing ended, in µs.
const NORMAL_MIN_US: u64 = 1_000_000;
/// A delay is normal up to this many times the longest one before the fault.
const NORMAL_FACTOR: u64 = 2;
/// Shorter delays are always normal, in µs.
const NORMAL_US: u64 = 10_000;

/// How a gateway fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Its process ends, and its machine closes the connections.
    Kill,
    /// It falls silent, and its connections stay open.
    Hang,
}

/// The failure that is being measured.
#[derive(Default)]
pub(super) struct Incident {
    at_us: u64,
    /// The gateways that any other has declared dead since.
    declared_dead: BTreeSet<NodeId>,
}

/// What a failure has cost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Aftermath {
    /// The longest time until all living gateways held a reading.
    pub longest_wait_us: u64,
    /// The time from the failure until the last late reading had arrived; `None` if readings were late until the end.
    pub normal_after_us: Option<u64>,
    /// The living gateways that were taken for dead.
    pub taken_for_dead: Vec<NodeId>,
}

impl ScaleSim {
    /// The gateway of a region that has its border links.
    pub fn border_gateway(&self, region: usize) -> Option<usize> {
        self.find_in(region, |node| !node.view(self.clock()).border_links.is_empty())
    }

    pub fn leader(&self, region: usize) -> Option<usize> {
        self.find_in(region, Node::is_leader)
    }

    fn find_in(&self, region: usize, is_wanted: impl Fn(&Node) -> bool) -> Option<usize> {
        (region..self.plan.nodes).step_by(self.plan.regions).find(|node| self.node(*node).is_some_and(&is_wanted))
    }

    /// Lets a gateway fail now.
    pub fn fail(&mut self, victim: usize, failure: Failure) {
        self.incident = Incident { at_us: self.now(), declared_dead: BTreeSet::new() };
        match failure {
            Failure::Kill => self.kill(victim),
            Failure::Hang => {
                self.split(|node| node == victim);
                self.members[victim].node = None;
            }
        }
    }

    pub(super) fn note_death(&mut self, notice: &Notice) {
        if let Notice::Died { node } = notice {
            self.incident.declared_dead.insert(node.clone());
        }
    }

    /// Evaluates the last [`ScaleSim::fail`]. `delays` has, for readings before it and for [`WRITING_AFTER_FAULT_US`] after
    /// it, when each was written and how long it took to all living gateways, in µs.
    pub fn aftermath(&self, delays: &[(u64, u64)]) -> Aftermath {
        let is_living = |name: &&NodeId| index_of(name.as_str()).is_some_and(|node| self.node(node).is_some());
        Aftermath {
            longest_wait_us: delays.iter().map(|(_, delay)| *delay).max().unwrap_or(0),
            normal_after_us: normal_after_us(delays, self.incident.at_us),
            taken_for_dead: self.incident.declared_dead.iter().filter(is_living).cloned().collect(),
        }
    }
}

fn normal_after_us(delays: &[(u64, u64)], failed_us: u64) -> Option<u64> {
    let undisturbed = delays.iter().filter(|(written, delay)| written + delay <= failed_us);
    let longest_before_us = undisturbed.map(|(_, delay)| *delay).max().unwrap_or(0);
    let normal_us = (NORMAL_FACTOR * longest_before_us).max(NORMAL_US);

    let late = delays.iter().filter(|(_, delay)| *delay > normal_us);
    let last_arrival_us = late.map(|(written, delay)| written + delay - failed_us).max().unwrap_or(0);
    (last_arrival_us + NORMAL_MIN_US <= WRITING_AFTER_FAULT_US).then_some(last_arrival_us)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crowd::name;
    use crate::crowd::test_fleet::{Fleet, SECOND};

    #[test]
    fn delays_are_normal_again_once_the_last_late_reading_has_arrived() {
        let after = |written_us, delay_us| normal_after_us(&[(0, 300_000), (SECOND + written_us, delay_us)], SECOND);
        assert_eq!(after(SECOND, 600_000), Some(0), "the network is that slow");
        assert_eq!(after(SECOND, 4 * SECOND), Some(5 * SECOND));
        assert_eq!(after(19 * SECOND, 700_000), None);
    }

    #[test]
    fn a_living_gateway_that_is_declared_dead_is_named_and_the_victim_is_not() {
        let mut fleet = Fleet::new(4, 1, 1);
        fleet.sim.fail(0, Failure::Kill);
        fleet.pass(10 * SECOND);
        assert_eq!(fleet.sim.aftermath(&[]).taken_for_dead, []);

        fleet.sim.split(|node| node == 3);
        fleet.pass(10 * SECOND);
        assert!(fleet.sim.aftermath(&[]).taken_for_dead.contains(&name(3)));
    }
}
