//! Which link carries the entries of one region into another (B3, B4, B6).
//!
//! Two regions whose border gateways are linked use only that *border link*. All other links into either region are
//! *spares* for the entries of the other. Two joined regions that cannot reach each other use their border links to
//! one first region, their *transit region*. Between other regions, push chooses the links as it does within a region.
//!
//! Invariant: sender and receiver decide by the same entries, so a spare needs no PRUNE, and is no parent.

use xxhash_rust::xxh3::xxh3_64;

use crate::cluster::gossip::Gossip;
use crate::cluster::gossip::border_map::BorderMap;
use crate::cluster::session::Peer;
use crate::data::replica::Replica;
use crate::interface::cx::Cx;
use sensorctl_values::id::{LinkId, NodeId, RegionId};
use sensorctl_values::vec_map::{VecMap, VecSet};

/// A border gateway with many border links learns the trees of third regions on about this many of them.
const LEARNING_LINKS: usize = 12;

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
        Self { me: (node, region), borders: BorderMap::default(), remote_links: VecMap::new() }
    }

    pub(super) fn on_link_up(&mut self, peer: &Peer) {
        if peer.region != self.me.1 {
            self.remote_links.insert(peer.link, (peer.node.clone(), peer.region.clone()));
        }
    }

    pub(super) fn on_link_down(&mut self, link: LinkId) {
        self.remote_links.remove(&link);
    }

    /// True if this node has more links to other regions than it needs to learn their trees.
    pub(super) fn has_many_links(&self) -> bool {
        self.remote_links.len() > LEARNING_LINKS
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
        home.and_then(|home| self.borders.ends(home, &self.me.1)).is_some_and(|(_, entrance)| *entrance == self.me.0)
    }

    /// True if border links connect our region with this one.
    pub(super) fn has_border_route_to(&self, region: &RegionId) -> bool {
        self.borders.ends(&self.me.1, region).is_some()
    }

    /// True if a border link of this node may be the only one that carries the entries of the region `home` into
    /// another.
    pub(super) fn leave_here(&self, home: Option<&RegionId>) -> bool {
        let Some(own) = self.borders.get(&self.me.1).filter(|own| own.gateway == self.me.0) else { return false };
        let Some(home) = home else { return false };

        let is_of_linked_site = self.borders.get(home).is_some_and(|far| far.has_joined && far.is_linked_to(own));
        *home == self.me.1 || (!own.has_joined && is_of_linked_site)
    }

    fn route(&self, home: &RegionId, (sender, from): &End, (receiver, to): &End) -> Route {
        match self.borders.ends(home, to) {
            Some(ends) if ends == (sender, receiver) => Route::Border,
            Some(_) => Route::Spare,
            // What came over a border link need not go back.
            None if to == home && self.borders.ends(home, from).is_some() => Route::Spare,
            None => Route::Ordinary,
        }
    }

    /// Our own border links, each with its peer.
    pub(super) fn border_links(&self) -> impl Iterator<Item = (LinkId, &NodeId)> {
        let links = self.remote_links.iter();
        let borders = links.filter(|(_, peer)| self.route(&self.me.1, &self.me, peer) == Route::Border);
        borders.map(|(link, (node, _))| (*link, node))
    }

    /// Our border links to regions that have no other, such as a hub's links to sites behind NAT.
    fn leaf_links(&self) -> VecSet<LinkId> {
        let is_leaf =
            |link: &LinkId| self.borders.get(&self.remote_links[link].1).is_some_and(|far| far.listed.len() == 1);
        self.border_links().map(|(link, _)| link).filter(is_leaf).collect()
    }

    /// Takes the new border links. Returns the regions whose entries now enter ours on another link.
    fn replace(&mut self, borders: BorderMap) -> VecSet<RegionId> {
        let former = std::mem::replace(&mut self.borders, borders);
        let own = &self.me.1;
        let regions = former.regions().chain(self.borders.regions());
        regions.filter(|region| former.ends(region, own) != self.borders.ends(region, own)).cloned().collect()
    }

    /// Our border links beyond those that are enough to keep all border gateways connected.
    ///
    /// A tree is learned by sending on all links. With a hundred linked regions, each entry of a site that has just lost its
    /// border links would be sent ten thousand times.
    fn surplus_links(&self) -> Vec<LinkId> {
        let Some(own) = self.borders.get(&self.me.1) else { return Vec::new() };
        let is_surplus = |(node, region): &End| {
            let far_links = self.borders.get(region).map_or(0, |far| far.listed.len());
            // Both ends choose alike. With powers of two, they mostly do so even while they count different links.
            let one_in = (own.listed.len().min(far_links) / LEARNING_LINKS).next_power_of_two();
            let pair = xxh3_64(node.as_str().as_bytes()).wrapping_add(xxh3_64(self.me.0.as_str().as_bytes()));
            !xxh3_64(&pair.to_le_bytes()).is_multiple_of(one_in as u64)
        };
        self.border_links().map(|(link, _)| link).filter(|link| is_surplus(&self.remote_links[link])).collect()
    }

    /// True if a link leads to the region `home`, or is the border link for its entries.
    fn is_needed_for(&self, home: &RegionId, link: LinkId) -> bool {
        let peer = &self.remote_links[&link];
        peer.1 == *home || [self.route(home, peer, &self.me), self.route(home, &self.me, peer)].contains(&Route::Border)
    }

    /// Our links to the regions for which `is_wanted` holds.
    fn links_to(&self, is_wanted: impl Fn(&RegionId) -> bool) -> Vec<LinkId> {
        self.remote_links.iter().filter(|(_, (_, region))| is_wanted(region)).map(|(link, _)| *link).collect()
    }
}

impl Gossip {
    /// Sets the border links of the cluster. Where one of our region changes, the trees across it are learned anew, and
    /// a repair brings what was lost meanwhile (B4).
    pub(crate) fn set_borders(&mut self, cx: &mut Cx<'_>, replica: &Replica, borders: BorderMap) {
        if borders == self.routes.borders {
            return;
        }
        let former_links: Vec<LinkId> = self.routes.border_links().map(|(link, _)| link).collect();
        let changed = self.routes.replace(borders);
        self.repair.set_leaf_links(&self.routes.leaf_links());
        if changed.is_empty() {
            return;
        }

        let own = &self.params.region;
        self.overlay.set_bordered_regions(self.routes.borders.linked_to(own));
        let links: Vec<LinkId> = self.routes.border_links().map(|(link, _)| link).collect();
        self.push.set_border_links(&links);
        for link in former_links.into_iter().filter(|link| !links.contains(link)) {
            self.repair.on_border_lost(cx, link);
        }

        // Sites have no part in this, and must not pay for it.
        let to_sites =
            self.routes.links_to(|region| !changed.contains(region) && self.routes.borders.get(region).is_none());
        let surplus = self.routes.surplus_links();
        let to_changed = self.routes.links_to(|region| changed.contains(region));
        for (origin, info) in replica.members() {
            if changed.contains(&info.region) {
                let is_unneeded = |link: &LinkId| !self.routes.is_needed_for(&info.region, *link);
                let left_alone: Vec<LinkId> =
                    surplus.iter().copied().filter(is_unneeded).chain(to_sites.clone()).collect();
                self.push.relearn(origin, &left_alone);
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
    use crate::cluster::gossip::Border;

    fn end(name: &str) -> End {
        (NodeId::new(name).unwrap(), RegionId::new(&name[..1]).unwrap())
    }

    /// The routes of border gateways with their links. The regions `x`, `y` and `z` have joined later.
    fn routes_of(borders: &[(&str, &[&str])]) -> Routes {
        let mut candidates = Vec::new();
        for (name, linked) in borders {
            let (gateway, region) = end(name);
            let listed = linked.iter().map(|other| end(&format!("{other}1")).0).collect();
            candidates.push((region, Border { gateway, listed, has_joined: *name >= "x" }));
        }

        let mut routes = Routes::new(end("a1").0, end("a1").1);
        routes.replace(BorderMap::new(&candidates));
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

    #[test]
    fn joined_regions_prefer_their_own_link_and_give_no_transit() {
        // The hub `a` is down in the second case. Only `x` can be dialed, and `y` and `z` are behind NAT.
        let sites: [(&str, &[&str]); 3] = [("x1", &["a", "y", "z"]), ("y1", &["a", "x"]), ("z1", &["a", "x"])];
        let with_hub = routes_of(&[&[("a1", &["x", "y", "z"][..])], &sites[..]].concat());
        let without_hub = routes_of(&sites);

        for (routes, home, from, to, expected) in [
            (&with_hub, "y", "y1", "x1", Route::Border),
            (&with_hub, "y", "a1", "x1", Route::Spare),
            (&with_hub, "y", "a1", "z1", Route::Border),
            (&with_hub, "y", "x1", "z1", Route::Spare),
            (&without_hub, "y", "y1", "x1", Route::Border),
            (&without_hub, "y", "x1", "z1", Route::Ordinary),
        ] {
            assert_eq!(routes.route(&end(home).1, &end(from), &end(to)), expected, "{home}: {from} to {to}");
        }
    }

    /// The border gateways with which one of `count` regions, which are all linked, learns the trees of the others.
    fn learning_peers(own: usize, count: usize) -> Vec<usize> {
        let end = |number: usize| {
            (NodeId::new(&format!("gw-{number:03}")).unwrap(), RegionId::new(&format!("r{number}")).unwrap())
        };
        let others = |own: usize| (0..count).filter(move |other| *other != own);
        let borders = (0..count).map(|number| {
            let listed = others(number).map(|other| end(other).0).collect();
            (end(number).1, Border { gateway: end(number).0, listed, has_joined: false })
        });

        let mut routes = Routes::new(end(own).0, end(own).1);
        routes.replace(BorderMap::new(&borders.collect::<Vec<_>>()));
        routes.remote_links = others(own).map(|other| (LinkId(other as u64), end(other))).collect();
        let surplus = routes.surplus_links();
        others(own).filter(|other| !surplus.contains(&LinkId(*other as u64))).collect()
    }

    #[test]
    #[ignore = "long"]
    fn border_gateways_learn_trees_on_a_few_links_that_both_ends_choose() {
        for count in [3, 16, 24] {
            assert_eq!(learning_peers(0, count).len(), count - 1);
        }

        for count in [25, 40, 100] {
            let peers: Vec<Vec<usize>> = (0..count).map(|own| learning_peers(own, count)).collect();
            for (own, chosen) in peers.iter().enumerate() {
                assert!((2..=2 * LEARNING_LINKS).contains(&chosen.len()), "{count}: {chosen:?}");
                assert!(chosen.iter().all(|other| peers[*other].contains(&own)));
            }
        }
    }

    #[test]
    fn a_region_with_a_second_border_link_is_no_leaf() {
        let mut routes =
            routes_of(&[("a1", &["b", "x", "y"]), ("b1", &["a", "y"]), ("x1", &["a"]), ("y1", &["a", "b"])]);
        routes.remote_links = (1..).map(LinkId).zip(["b1", "x1", "x2", "y1"].map(end)).collect();
        assert_eq!(routes.leaf_links().iter().collect::<Vec<_>>(), [&LinkId(2)]);
    }

    #[test]
    fn a_link_that_only_one_end_lists_is_none() {
        let routes = routes_of(&[("a1", &["a", "b"]), ("b1", &[])]);
        assert!(routes.borders.is_empty());
    }
}
