//! Dials under way, addresses that are never dialed, and the time until a dial is repeated.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::data::system::Addr;
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use sensorctl_values::id::{LinkId, NodeId};
use sensorctl_values::rng::Rng;
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecMap;

/// A pending dial counts as a neighbour for this long, so that no substitute is dialed.
pub(super) const COUNTS_AS_NEIGHBOUR_FOR: Duration = Duration::from_secs(1);

/// Dials under way, and connections that came of them, by address.
#[derive(Debug)]
pub(super) struct Dials {
    all: VecMap<Addr, Dial>,
    /// Our own addresses.
    own: BTreeSet<Addr>,
}

#[derive(Debug)]
struct Dial {
    node: Option<NodeId>,
    since: Mono,
    link: Option<LinkId>,
    /// For a neighbour whose link broke: the number of earlier dials.
    lost: Option<usize>,
}

/// The next dial to one node, and the wait before it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Retry {
    pub due: Mono,
    wait: Duration,
}

impl Dials {
    /// No dials yet. `own` is our own address.
    pub(super) fn new(own: Addr) -> Self {
        Self { all: VecMap::new(), own: BTreeSet::from([own]) }
    }

    /// Dials an address, at which `node` is thought to be.
    pub(super) fn dial(&mut self, cx: &mut Cx<'_>, addr: Addr, node: Option<NodeId>) {
        self.all.insert(addr.clone(), Dial { node, since: cx.now.mono, link: None, lost: None });
        cx.fx.push(Effect::Dial { addr });
    }

    /// Dials a neighbour whose link broke, after `tries` earlier dials.
    pub(crate) fn dial_lost(&mut self, cx: &mut Cx<'_>, addr: Addr, node: NodeId, tries: usize) {
        let since = cx.now.mono;
        self.all.insert(addr.clone(), Dial { node: Some(node), since, link: None, lost: Some(tries) });
        cx.fx.push(Effect::Dial { addr });
    }

    /// A dial succeeded.
    pub(super) fn on_connected(&mut self, link: LinkId, addr: &Addr) {
        if let Some(dial) = self.all.get_mut(addr) {
            dial.link = Some(link);
        }
    }

    /// A connection is gone. If it was dialed to a lost neighbour, returns that one and the number of earlier dials.
    pub(super) fn on_disconnected(&mut self, link: LinkId) -> Option<(NodeId, usize)> {
        let addr = self.all.iter().find(|(_, dial)| dial.link == Some(link)).map(|(addr, _)| addr.clone())?;
        let dial = self.all.remove(&addr)?;
        Some((dial.node?, dial.lost?))
    }

    /// A dial failed. Returns the node that was thought to be there, and when the dial began.
    pub(crate) fn on_failed(&mut self, addr: &Addr) -> Option<(Option<NodeId>, Mono)> {
        self.all.remove(addr).map(|dial| (dial.node, dial.since))
    }

    /// This address is our own.
    pub(super) fn on_self_dialed(&mut self, addr: &Addr) {
        self.all.remove(addr);
        self.own.insert(addr.clone());
    }

    /// True for our own address, and for one that is dialed already.
    pub(crate) fn is_busy(&self, addr: &Addr) -> bool {
        self.own.contains(addr) || self.all.contains_key(addr)
    }

    /// Number of recent dials that may still become neighbours.
    pub(super) fn fresh(&self, now: Mono, is_in_use: impl Fn(LinkId) -> bool) -> usize {
        let recent = self.all.values().filter(|dial| dial.since + COUNTS_AS_NEIGHBOUR_FOR > now);
        recent.filter(|dial| !dial.link.is_some_and(&is_in_use)).count()
    }

    /// Number of dials that have not become neighbours.
    pub(super) fn pending(&self, is_in_use: impl Fn(LinkId) -> bool) -> usize {
        self.all.values().filter(|dial| !dial.link.is_some_and(&is_in_use)).count()
    }

    /// Number of dials.
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }
}

impl Retry {
    /// The next dial is due then.
    pub(super) fn at(due: Mono) -> Self {
        Self { due, wait: Duration::ZERO }
    }

    /// Waits about twice as long as the last time, within `least` and `most`. If `least` is the longer one, `most`
    /// counts: one of them is often a setting, and the other a constant.
    pub(crate) fn back_off(&mut self, now: Mono, rng: &mut Rng, least: Duration, most: Duration) {
        self.wait = (self.wait * 2).max(least).min(most);
        self.due = now + rng.between(self.wait / 2, self.wait * 3 / 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_doubles_between_its_bounds_and_never_exceeds_the_upper_one() {
        let waits = |least, most| {
            let mut retry = Retry::default();
            [(); 4].map(|()| {
                retry.back_off(Mono::ZERO, &mut Rng::new(1), Duration::from_secs(least), Duration::from_secs(most));
                retry.wait.as_secs()
            })
        };

        assert_eq!(waits(2, 10), [2, 4, 8, 10]);
        assert_eq!(waits(3600, 10), [10; 4]);
    }
}
