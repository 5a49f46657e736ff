//! Which link carries the entries of one region into another (B3, B4, B6).
//!
//! Two regions whose border gateways are linked use only that *border link*. All other links into either region are
//! *spares* for the entries of the other. Two joined regions have no border link, and use those to one first region,
//! their *transit region*. Between other regions, push chooses the links as it does within a region.
//!
//! Invariant: sender and receiver decide by the same entries, so a spare needs no PRUNE, and is no parent.

use crate::data::replica::Replica;
use crate::id::{LinkId, NodeId, RegionId};
use crate::interface::cx::Cx;
use crate::protocol::gossip::Gossip;
use crate::protocol::session::Peer;
use crate::vec_map::{VecMap, VecSet};

/// The regions that have a border link.
pub(crate) type BorderMap = VecMap<RegionId, Border>;

/// The border links of one region.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Border {
    pub gateway: NodeId,
    /// The regions to which it is linked.
    pub linked: VecSet<RegionId>,
    /// True if the region is not among the first regions.
    pub has_joined: bool,
}

/// What a link is for the entries of one origin, in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// Push decides whether it carries them.
    Ordinary,
    Border,
    Spare,
}

/// A gateway and its region.
type End = (NodeId, RegionId);

/// The border links of the cluster, and this node's links to other regions.
#[derive(Debug)]
pub(super) struct Routes {
    me: End,
    borders: BorderMap,
    remote_links: VecMap<LinkId, End>,
}

impl Routes {
    pub(super) fn new(node: NodeId, region: RegionId) -> Self {
        Self { me: (node, region), borders: BorderMap::new(), remote_links: VecMap::new() }
    }

    pub(super) fn on_link_up(&mut self, peer: &Peer) {
        if peer.region != self.me.1 {
            self.remote_links.insert(peer.link, (peer.node.clone(), peer.region.clone()));
        }
    }

    pub(super) fn on_link_down(&mut self, link: LinkId) {
        self.remote_links.remove(&link);
    }

    /// The region of an origin. `None` also if it does not matter, which saves most nodes a lookup for each entry.
    pub(super) fn home_of<'a>(&self, replica: &'a Replica, origin: &NodeId) -> Option<&'a RegionId> {
        if self.borders.is_empty() || self.remote_links.is_empty() {
            return None;
        }
        replica.member(origin).map(|info| &info.region)
    }

    /// What `link` is for entries of the region `home` that we receive.
    pub(super) fn inbound(&self, home: Option<&RegionId>, link: LinkId) -> Route {
        let (Some(home), Some(peer)) = (home, self.remote_links.get(&link)) else { return Route::Ordinary };
        self.route(home, peer, &self.me)
    }

    /// True if we send no entries of the region `home` on `link`.
    pub(super) fn is_spare(&self, home: Option<&RegionId>, link: LinkId) -> bool {
        let (Some(home), Some(peer)) = (home, self.remote_links.get(&link)) else { return false };
        self.route(home, &self.me, peer) == Route::Spare
    }

    /// True if the entries of the region `home` enter our region at this node.
    pub(super) fn enter_here(&self, home: Option<&RegionId>) -> bool {
        home.and_then(|home| self.ends(home, &self.me.1)).is_some_and(|(_, entrance)| *entrance == self.me.0)
    }

    /// True if border links connect our region with this one.
    pub(super) fn has_border_route_to(&self, region: &RegionId) -> bool {
        self.ends(&self.me.1, region).is_some()
    }

    /// True if a border link of this node may be the only one that carries the entries of the region `home` into
    /// another.
    pub(super) fn leave_here(&self, home: Option<&RegionId>) -> bool {
        let Some(own) = self.borders.get(&self.me.1).filter(|own| own.gateway == self.me.0) else { return false };
        let Some(home) = home else { return false };

        let may_be_transit = own.linked.contains(home) && self.borders.get(home).is_some_and(|far| far.has_joined);
        *home == self.me.1 || may_be_transit
    }

    fn route(&self, home: &RegionId, (sender, from): &End, (receiver, to): &End) -> Route {
        match self.ends(home, to) {
            Some(ends) if ends == (sender, receiver) => Route::Border,
            Some(_) => Route::Spare,
            // What came over a border link need not go back.
            None if to == home && self.ends(home, from).is_some() => Route::Spare,
            None => Route::Ordinary,
        }
    }

    fn ends(&self, home: &RegionId, to: &RegionId) -> Option<(&NodeId, &NodeId)> {
        ends_in(&self.borders, home, to)
    }

    /// Our own border links, each with its peer.
    pub(super) fn border_links(&self) -> impl Iterator<Item = (LinkId, &NodeId)> {
        let links = self.remote_links.iter();
        let borders = links.filter(|(_, peer)| self.route(&self.me.1, &self.me, peer) == Route::Border);
        borders.map(|(link, (node, _))| (*link, node))
    }

    /// Takes the new border links. Returns the regions whose entries now enter ours on another link.
    fn replace(&mut self, borders: BorderMap) -> VecSet<RegionId> {
        let former = std::mem::replace(&mut self.borders, borders);
        let own = &self.me.1;
        let regions = former.keys().chain(self.borders.keys());
        regions.filter(|region| ends_in(&former, region, own) != self.ends(region, own)).cloned().collect()
    }

    /// Our links to the regions for which `is_wanted` holds.
    fn links_to(&self, is_wanted: impl Fn(&RegionId) -> bool) -> Vec<LinkId> {
        self.remote_links.iter().filter(|(_, (_, region))| is_wanted(region)).map(|(link, _)| *link).collect()
    }
}

/// Sender and receiver of the border link on which the entries of the region `home` enter the region `to`.
fn ends_in<'a>(borders: &'a BorderMap, home: &RegionId, to: &RegionId) -> Option<(&'a NodeId, &'a NodeId)> {
    let source = borders.get(home)?;
    let target = borders.get(to)?;
    if source.linked.contains(to) {
        return Some((&source.gateway, &target.gateway));
    }
    if home == to || !source.has_joined || !target.has_joined {
        return None;
    }

    // The transit region is the first by name that is linked to both (B6).
    let transit = source.linked.iter().find(|region| target.linked.contains(*region))?;
    Some((&borders.get(transit)?.gateway, &target.gateway))
}

impl Gossip {
    /// Sets the border links of the cluster. Where one of our region changes, the trees across it are learned anew, and
    /// a repair brings what was lost meanwhile (B4).
    pub(crate) fn set_borders(&mut self, cx: &mut Cx<'_>, replica: &Replica, borders: BorderMap) {
        if borders == self.routes.borders {
            return;
        }
        let changed = self.routes.replace(borders);
        if changed.is_empty() {
            return;
        }

        let own = &self.params.region;
        let linked = self.routes.borders.get(own).map(|border| border.linked.clone());
        self.overlay.set_bordered_regions(linked.unwrap_or_default());
        self.push.set_border_links(&self.routes.border_links().map(|(link, _)| link).collect::<Vec<_>>());

        // Sites have no part in this, and must not pay for it.
        let to_sites =
            self.routes.links_to(|region| !changed.contains(region) && !self.routes.borders.contains_key(region));
        let to_changed = self.routes.links_to(|region| changed.contains(region));
        for (origin, info) in replica.members() {
            if changed.contains(&info.region) {
                self.push.relearn(origin, &to_sites);
            } else if info.region == *own {
                self.push.resume(origin, &to_changed);
            }
        }
        self.push.flush(cx, replica);

        for (link, (_, peer_region)) in &self.routes.remote_links {
            let carries_ours = changed.contains(peer_region) && !self.routes.is_spare(Some(own), *link);
            let carries_theirs = changed.iter().any(|home| self.routes.inbound(Some(home), *link) == Route::Border);
            if carries_ours || carries_theirs {
                self.repair.start_with(cx, replica, *link);
            }
        }
    }

    /// The peers of this node's border links.
    pub(crate) fn border_peers(&self) -> Vec<NodeId> {
        self.routes.border_links().map(|(_, node)| node.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(name: &str) -> End {
        (NodeId::new(name).unwrap(), RegionId::new(&name[..1]).unwrap())
    }

    /// The routes of border gateways with their links. The regions `x`, `y` and `z` have joined later.
    fn routes_of(borders: &[(&str, &[&str])]) -> Routes {
        let mut map = BorderMap::new();
        for (name, linked) in borders {
            let (gateway, region) = end(name);
            let linked = linked.iter().map(|other| end(other).1).collect();
            map.insert(region, Border { gateway, linked, has_joined: *name >= "x" });
        }

        let mut routes = Routes::new(end("a1").0, end("a1").1);
        routes.replace(map);
        routes
    }

    #[test]
    fn only_the_border_link_leads_into_a_region_that_has_one_to_the_origins() {
        // The border gateways a1, b1 and c1 are linked, except for b1 and c1. The site s has no border gateway.
        let routes = routes_of(&[("a1", &["b", "c"]), ("b1", &["a"]), ("c1", &["a"])]);

        for (home, from, to, expected) in [
            ("a", "a1", "b1", Route::Border),
            ("a", "a1", "b2", Route::Spare),
            ("a", "a2", "b1", Route::Spare),
            ("a", "c1", "b1", Route::Spare),
            ("a", "s1", "b1", Route::Spare),
            ("a", "b1", "a1", Route::Spare),
            ("b", "b2", "c2", Route::Ordinary),
            ("b", "a1", "c1", Route::Ordinary),
            ("a", "a2", "s1", Route::Ordinary),
            ("s", "s1", "a2", Route::Ordinary),
            ("s", "a2", "b2", Route::Ordinary),
        ] {
            assert_eq!(routes.route(&end(home).1, &end(from), &end(to)), expected, "{home}: {from} to {to}");
        }
    }

    #[test]
    fn two_joined_regions_use_the_first_region_that_is_linked_to_both() {
        let routes = routes_of(&[
            ("a1", &["b", "x", "y"]),
            ("b1", &["a", "x", "y", "z"]),
            ("x1", &["a", "b"]),
            ("y1", &["a", "b"]),
            ("z1", &["b"]),
        ]);

        for (home, from, to, expected) in [
            ("x", "a1", "y1", Route::Border),
            ("x", "b1", "y1", Route::Spare),
            ("x", "x1", "y1", Route::Spare),
            ("x", "a2", "y2", Route::Spare),
            ("x", "y1", "x1", Route::Spare),
            ("x", "b1", "z1", Route::Border),
            ("x", "y1", "s1", Route::Ordinary),
            // A first region that lacks its link to a joined one gets no transit.
            ("z", "b2", "a2", Route::Ordinary),
        ] {
            assert_eq!(routes.route(&end(home).1, &end(from), &end(to)), expected, "{home}: {from} to {to}");
        }
    }
}
