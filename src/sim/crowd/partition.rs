//! A network that is split in two. As with TCP, neither side is told: dials time out, and what was sent on a connection
//! arrives after the healing, unless an end has closed it meanwhile.

use super::{DIAL_TIMEOUT_US, ScaleEvent, ScaleSim};
use sensorctl_core::data::replica::Share;

/// The two sides, and what waits to cross between them.
pub(super) struct Partition {
    /// For each gateway, whether it is on the first side.
    sides: Vec<bool>,
    waiting: Vec<ScaleEvent>,
    healed_at: Option<u64>,
}

impl ScaleSim {
    /// Cuts the gateways for which `is_on_first_side` holds off from the others.
    pub fn split(&mut self, is_on_first_side: impl Fn(usize) -> bool) {
        self.heal();
        let sides = (0..self.plan.nodes).map(is_on_first_side).collect();
        self.partition = Some(Partition { sides, waiting: Vec::new(), healed_at: None });
    }

    /// Ends the partition.
    pub fn heal(&mut self) {
        let Some(partition) = &mut self.partition else { return };
        partition.healed_at.get_or_insert(self.queue.now());
        for event in std::mem::take(&mut partition.waiting) {
            // TCP sends these frames again.
            if let ScaleEvent::Deliver { conn, message, .. } = &event
                && self.conns[*conn].open
            {
                self.count_frame(*conn, message);
            }

            if let Some(event) = self.unless_partitioned(event) {
                self.handle_event(event);
            }
        }
    }

    /// True if all running gateways hold the same global entries.
    pub fn are_equal(&self) -> bool {
        let running = self.members.iter().filter_map(|member| member.node.as_ref());
        let mut summaries = running.map(|node| node.replica().summary_of(Share::Global));
        let first = summaries.next();
        summaries.all(|summary| Some(summary) == first)
    }

    /// Returns the event, unless the partition stops it.
    pub(super) fn unless_partitioned(&mut self, event: ScaleEvent) -> Option<ScaleEvent> {
        let Some(partition) = &mut self.partition else { return Some(event) };
        let are_apart = |one: usize, other: usize| partition.sides[one] != partition.sides[other];

        match event {
            ScaleEvent::Dial { from, to } if are_apart(from, to) && partition.healed_at.is_none() => {
                self.queue.after(DIAL_TIMEOUT_US, ScaleEvent::DialTimeout { from, to });
                None
            }
            ScaleEvent::Accept { conn, .. }
            | ScaleEvent::Deliver { conn, .. }
            | ScaleEvent::ClosedByPeer { conn, .. }
                if are_apart(self.conns[conn].ends[0].0, self.conns[conn].ends[1].0) =>
            {
                // What has waited still has to travel, and what follows must not overtake it.
                match partition.healed_at.map(|at| at + self.conns[conn].least_us) {
                    None => partition.waiting.push(event),
                    Some(arrival) if self.queue.now() < arrival => self.queue.at(arrival, event),
                    Some(_) => return Some(event),
                }
                None
            }
            _ => Some(event),
        }
    }
}
