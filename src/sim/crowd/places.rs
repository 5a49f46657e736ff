//! Where simulated gateways are. The network depends on the places and the seed, and not on the regions.

use std::sync::Arc;

use super::{Links, Plan};
use sensorctl_core::interface::message::{GossipMessage, Message};
use sensorctl_values::rng::Rng;

/// The number of the hub's region, of its place, and of its first gateway.
pub const HUB: usize = 0;
/// Mean delay between two places that are in the same city, in µs.
const SAME_CITY_US: u64 = 3_000;

/// Places with a direct link between each two. Gateways are distributed among them like among regions.
#[derive(Clone, Debug)]
pub struct Places {
    count: usize,
    links: Links,
    seed: u64,
    /// True if only the first place, the hub's, accepts connections from others.
    is_behind_nat: bool,
    /// One-way delays between cities in µs, a row for each. Without them, all places are about equally far apart.
    cities: Option<Arc<[Vec<u64>]>>,
}

impl Places {
    pub fn new(count: usize, plan: &Plan) -> Self {
        Self { count, links: plan.links, seed: Rng::new(plan.seed).bits(), is_behind_nat: false, cities: None }
    }

    /// These places, of which all but the first only connect outwards.
    pub fn behind_nat(self) -> Self {
        Self { is_behind_nat: true, ..self }
    }

    /// These places, distributed in turn among cities with these one-way delays in µs. The table must be square and
    /// symmetric.
    pub fn in_cities(self, delays_us: Arc<[Vec<u64>]>) -> Self {
        Self { cities: Some(delays_us), ..self }
    }

    /// The delay from a gateway to the farthest other place, in µs. No protocol reaches all gateways much sooner.
    pub fn farthest_us(&self, node: usize) -> Option<u64> {
        (0..self.count).filter_map(|other| self.direct_us(node, other)).max()
    }

    /// The delay between the places of two gateways: on a link between them, or through the hub if neither can dial the
    /// other. `None` if they are at the same place.
    pub fn direct_us(&self, node: usize, other: usize) -> Option<u64> {
        if self.can_dial(node, other) || self.can_dial(other, node) {
            return self.delay_us(node, other);
        }
        Some(self.delay_us(node, HUB)? + self.delay_us(HUB, other)?)
    }

    pub(super) fn can_dial(&self, from: usize, to: usize) -> bool {
        !self.is_behind_nat || !self.are_apart(from, to) || !self.are_apart(to, HUB)
    }

    pub(super) fn are_several(&self) -> bool {
        self.count > 1
    }

    pub(super) fn are_apart(&self, node: usize, other: usize) -> bool {
        node % self.count != other % self.count
    }

    /// The delay of a link between the places of two gateways; `None` if they are at the same one.
    pub(super) fn delay_us(&self, node: usize, other: usize) -> Option<u64> {
        let [one, two] = [node, other].map(|it| it % self.count);
        if one == two {
            return None;
        }

        let mean_us = match &self.cities {
            Some(cities) if one % cities.len() != two % cities.len() => {
                return Some(cities[one % cities.len()][two % cities.len()]);
            }
            Some(_) => SAME_CITY_US,
            None => self.links.far_us,
        };

        // With three quarters to five quarters of the mean, no detour is faster than the direct link.
        let pair = (one.min(two) * self.count + one.max(two)) as u64;
        let share = 0.75 + 0.5 * Rng::new(self.seed ^ pair).unit();
        Some((mean_us as f64 * share) as u64)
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
