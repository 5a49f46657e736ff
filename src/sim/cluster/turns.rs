//! Gateways that restart once they hold the restart lease.

use crate::cluster::state::{Cluster, exponential};
use crate::queue::SimEvent;
use sensorctl_core::interface::event::{Command, Event};
use sensorctl_core::node::TURN_MAX;

/// Mean time from getting the lease to leaving, in microseconds.
const LEAVES_AFTER_US: f64 = 20_000.0;

impl Cluster {
    /// An operator requests a restart.
    pub(super) fn want_restart(&mut self, m: usize) -> bool {
        let is_up = self.members[m].node.is_some();
        if is_up {
            self.queue.after(0, SimEvent::Operate { at: Some(m), command: Command::TakeTurn });
        }
        is_up
    }

    /// A gateway has acquired the restart lease.
    pub(super) fn take_turn(&mut self, m: usize) {
        let region = self.members[m].params.region.clone();
        // Nobody relies on a gateway that belongs to no cluster yet.
        if self.members[m].node.as_ref().is_some_and(|node| node.group().is_some()) {
            let answer = self.oracles.turns.taken(m, &region, self.queue.now(), TURN_MAX.as_micros() as u64);
            self.check("U1 turns", answer);
        }
        let wait = exponential(&mut self.rng, LEAVES_AFTER_US);
        self.queue.after(wait, SimEvent::Leave { member: m, incarnation: self.members[m].incarnation });
    }

    /// The gateway leaves, and returns soon.
    pub(super) fn on_leave(&mut self, m: usize, incarnation: u32) {
        if self.members[m].incarnation == incarnation {
            self.week.leaving.insert(m);
            self.stop_delivery(m);
            self.step(m, Event::Leave);
        }
    }
}
