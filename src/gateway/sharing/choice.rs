//! Which gateway holds the copy of a receiver.

use std::collections::{BTreeMap, BTreeSet};

use crate::sharing::published;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::interface::view::Liveness;
use sensorctl_core::node::Node;
use sensorctl_values::id::{NodeId, StoreId, Voter};

/// After so many failed deliveries, the next gateway gets its turn.
pub(super) const ATTEMPTS: u32 = 5;

/// The other gateways of the region, without outposts. Those of which only the roster knows are among them.
#[derive(Default)]
pub(super) struct Peers(BTreeMap<NodeId, Peer>);

#[derive(Default)]
struct Peer {
    store: Option<StoreId>,
    /// The stamp of its start, if it runs a version that holds copies.
    ready_since: Option<Hlc>,
    votes: bool,
    /// The receivers of which it holds a copy.
    copies: BTreeMap<String, CopyOf>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CopyOf {
    Me,
    GoneOwner,
    OtherOwner,
}

impl Peers {
    /// Empty if this gateway may not share.
    pub(super) fn of(node: &Node) -> Self {
        if !published::may_share(node) {
            return Self::default();
        }

        let (me, home) = (node.identity(), &node.params().region);
        let outposts: BTreeSet<&NodeId> = node.roster().outposts().collect();
        let voters = node.group().map(|group| group.voters());
        let copy_of = |owner: &Voter| match owner {
            _ if owner == me => CopyOf::Me,
            _ if published::is_gone(node, owner) => CopyOf::GoneOwner,
            _ => CopyOf::OtherOwner,
        };

        let mut peers = BTreeMap::new();
        for (name, bound_to) in node.roster().members() {
            let info = node.replica().member(name);
            let is_abroad = bound_to.into_iter().chain(info.map(|info| &info.region)).any(|region| region != home);
            if *name == me.node || is_abroad || outposts.contains(name) {
                continue;
            }

            let is_alive = node.liveness_of(name) == Some(Liveness::Alive);
            let owners = published::copies(node, name).unwrap_or_default().owners;
            let peer = Peer {
                store: info.map(|info| info.store),
                ready_since: info.filter(|info| is_alive && info.holds_copies()).map(|info| info.start),
                votes: voters.as_ref().is_some_and(|voters| voters.of_node(name).is_some()),
                copies: owners.into_iter().map(|(receiver, owner)| (receiver, copy_of(&owner))).collect(),
            };
            peers.insert(name.clone(), peer);
        }
        Self(peers)
    }

    /// Whether a holder is still a gateway of the region, with the same disk. It may be off.
    pub(super) fn has(&self, holder: &Voter) -> bool {
        self.0.get(&holder.node).is_some_and(|peer| peer.store.is_none_or(|store| store == holder.store))
    }

    /// Whether any gateway could take a copy now.
    pub(super) fn is_any_ready(&self) -> bool {
        self.0.values().any(|peer| peer.ready_since.is_some())
    }

    /// Whether a gateway reports to hold our copy of a receiver.
    pub(super) fn holds(&self, node: &NodeId, receiver: &str) -> bool {
        self.0.get(node).is_some_and(|peer| peer.copies.get(receiver) == Some(&CopyOf::Me))
    }

    /// The running gateway that is to have the copy, and the stamp of its start. `None` also while the `holder` is off.
    pub(super) fn choose(
        &self,
        receiver: &str,
        holder: Option<&Voter>,
        failures: &BTreeMap<NodeId, u32>,
    ) -> Option<(Voter, Hlc)> {
        let holder = holder.filter(|holder| self.has(holder)).map(|holder| &holder.node);
        if holder.is_some_and(|holder| self.0[holder].ready_since.is_none()) {
            return None;
        }

        let ready = self.0.iter().filter(|(_, peer)| peer.ready_since.is_some());
        let free = ready.filter(|(_, peer)| peer.copies.get(receiver) != Some(&CopyOf::OtherOwner));
        let (node, peer) = free.min_by_key(|(node, peer)| {
            let turns = failures.get(*node).map_or(0, |failures| failures / ATTEMPTS);
            (turns, Some(*node) != holder, !peer.copies.contains_key(receiver), !peer.votes)
        })?;
        Some((Voter { node: node.clone(), store: peer.store? }, peer.ready_since?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voter(name: &str, store: u128) -> Voter {
        Voter { node: name.parse().unwrap(), store: StoreId(store) }
    }

    /// An observer `a`, the voters `b` and `c`, and `d`, which is off or too old.
    fn region() -> Peers {
        let peer = |name: &str| {
            let ready_since = (name != "d").then_some(Hlc::ZERO);
            (
                name.parse().unwrap(),
                Peer { store: Some(StoreId(1)), ready_since, votes: name != "a", ..Peer::default() },
            )
        };
        Peers(["a", "b", "c", "d"].map(peer).into())
    }

    fn chosen(peers: &Peers, holder: Option<Voter>, failures: &[(&str, u32)]) -> Option<String> {
        let failures = failures.iter().map(|(name, count)| (name.parse().unwrap(), *count)).collect();
        peers.choose("duty", holder.as_ref(), &failures).map(|(chosen, _)| chosen.node.to_string())
    }

    #[test]
    fn one_with_a_copy_goes_before_voters_unless_its_owner_is_another() {
        assert_eq!(chosen(&region(), None, &[]).as_deref(), Some("b"));
        for (name, copy, expected) in [("a", CopyOf::GoneOwner, "a"), ("b", CopyOf::OtherOwner, "c")] {
            let mut peers = region();
            peers.0.get_mut(&voter(name, 1).node).unwrap().copies.insert("duty".into(), copy);
            assert_eq!(chosen(&peers, None, &[]).as_deref(), Some(expected));
        }
    }

    #[test]
    fn a_holder_stays_while_it_is_off_but_not_after_its_removal_or_with_a_new_disk() {
        assert_eq!(chosen(&region(), Some(voter("a", 1)), &[]).as_deref(), Some("a"));
        assert_eq!(chosen(&region(), Some(voter("d", 1)), &[]), None);
        assert_eq!(chosen(&region(), Some(voter("d", 2)), &[]).as_deref(), Some("b"));
        assert_eq!(chosen(&region(), Some(voter("removed", 1)), &[]).as_deref(), Some("b"));
    }

    #[test]
    fn one_that_keeps_failing_gives_way_to_the_next() {
        assert_eq!(chosen(&region(), Some(voter("b", 1)), &[("b", ATTEMPTS - 1)]).as_deref(), Some("b"));
        assert_eq!(chosen(&region(), Some(voter("b", 1)), &[("b", ATTEMPTS)]).as_deref(), Some("c"));
    }
}
