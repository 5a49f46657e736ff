//! One processor shared by all gateways, if the scenario gives messages a cost. Messages and timers then queue for it,
//! and gateways learn how late their timers fire, as in the runtime.

use std::time::Duration;

use crate::cluster::state::Cluster;
use crate::queue::SimEvent;
use sensorctl_core::interface::event::Event;

impl Cluster {
    /// Returns the event if it may happen now. Otherwise requeues it for when the processor reaches it.
    pub(super) fn wait_for_processor(&mut self, event: SimEvent) -> Option<SimEvent> {
        let now = self.queue.now();
        let message_us = self.plan.scenario.load.message_us;
        let cost = match event {
            SimEvent::Served(event) => return Some(*event),
            SimEvent::Deliver { .. } if message_us > 0 => message_us,
            SimEvent::Wake { .. } if message_us > 0 => 0,
            _ => return Some(event),
        };
        self.busy_until = self.busy_until.max(now) + cost;
        self.queue.at(self.busy_until, SimEvent::Served(Box::new(event)));
        None
    }

    /// A gateway's timer that was set for `at` fires.
    pub(super) fn note_lateness(&mut self, m: usize, at: u64) {
        if self.plan.scenario.load.message_us == 0 {
            return;
        }
        let late = Duration::from_micros(self.queue.now().saturating_sub(at));
        if let Some(by) = self.members[m].lateness.note(late) {
            self.step(m, Event::Behind { by });
        }
    }
}
