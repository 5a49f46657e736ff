//! Where simulated gateways are. The network depends on the places and the seed, and not on the regions.

use super::hub::HUB;
use super::{Links, Plan};
use sensorctl_core::message::{GossipMessage, Message};
use sensorctl_core::rng::Rng;

/// Places with a direct link between each two. Gateways are distributed among them like among regions.
#[derive(Clone, Copy, Debug)]
pub struct Places {
    count: usize,
    links: Links,
    seed: u64,
    /// True if only the first place, the hub's, accepts connections from others.
    is_behind_nat: bool,
}

impl Places {
    pub fn new(count: usize, plan: &Plan) -> Self {
        Self { count, links: plan.links, seed: Rng::new(plan.seed).bits(), is_behind_nat: false }
    }

    /// These places, of which all but the first only connect outwards.
    pub fn behind_nat(self) -> Self {
        Self { is_behind_nat: true, ..self }
    }

    /// The delay from a gateway to the farthest other place, in µs. No protocol reaches all gateways sooner.
    pub fn farthest_us(&self, node: usize) -> Option<u64> {
        (0..self.count).filter_map(|other| self.shortest_us(node, other)).max()
    }

    /// The delay between two places on the shortest way that connections can take.
    fn shortest_us(&self, node: usize, other: usize) -> Option<u64> {
        if self.can_dial(node, other) || self.can_dial(other, node) {
            return self.delay_us(node, other);
        }
        Some(self.delay_us(node, HUB)? + self.delay_us(HUB, other)?)
    }

    pub(super) fn can_dial(&self, from: usize, to: usize) -> bool {
        !self.is_behind_nat || !self.are_apart(from, to) || !self.are_apart(to, HUB)
    }

    pub(super) fn are_apart(&self, node: usize, other: usize) -> bool {
        node % self.count != other % self.count
    }

    /// The delay between the places of two gateways; `None` if they are at the same one.
    pub(super) fn delay_us(&self, node: usize, other: usize) -> Option<u64> {
        // With three quarters to five quarters of the mean, no detour is faster than the direct link.
        let [one, two] = [node, other].map(|it| it % self.count);
        let pair = (one.min(two) * self.count + one.max(two)) as u64;
        let share = 0.75 + 0.5 * Rng::new(self.seed ^ pair).unit();
        self.are_apart(node, other).then_some((self.links.far_us as f64 * share) as u64)
    }
}

/// Traffic between places.
#[derive(Clone, Copy, Debug, Default)]
pub struct Crossings {
    /// Bytes of all frames.
    pub bytes: u64,
    /// Readings that push or repair has carried.
    pub readings: u64,
}

impl Crossings {
    pub(super) fn count(&mut self, message: &Message, bytes: usize) {
        self.bytes += bytes as u64;
        let entries = match message {
            Message::Gossip(GossipMessage::SensorUpdate(update)) => &update.entries,
            Message::Gossip(GossipMessage::StateUpdate(update)) => &update.entries,
            _ => return,
        };
        self.readings += entries.iter().filter(|entry| !entry.channel.is_system()).count() as u64;
    }
}
