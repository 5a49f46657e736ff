//! Tells a history that is filling which gateways may hold data for it, and tells clients who is filling.

use std::collections::{BTreeMap, BTreeSet};

use crate::data::state::entry::Key;
use crate::data::system::{self, HistoryLag, LagReport, NodeInfo};
use crate::history::{History, Incarnation, Sources};
use crate::interface::cx::Cx;
use crate::interface::view::Footprint;
use crate::node::{Node, uplink};
use sensorctl_values::id::NodeId;

impl Node {
    pub(super) fn advance_filling(&mut self, cx: &mut Cx<'_>) {
        if !self.history.as_ref().is_some_and(History::is_filling) {
            return;
        }

        self.choose_host(cx);
        let members = self.other_holders();
        // No entries arrive at the only gateway of a new cluster, nor at a hub that has only metered sites.
        let is_sole_founder = members.is_empty() && self.params.initial_voters.values().flatten().eq([&self.me.node]);
        let is_known = (is_sole_founder || self.replication.is_filled()) && self.region.group().is_some();
        let of_other_regions = self.tail_origins_in_other_regions();
        let sources = Sources { members, of_other_regions, has_hub: self.may_have_copy_at_hub(), is_known };
        let Some(history) = &mut self.history else { return };
        history.advance_filling(cx, sources);

        if !history.is_filling() {
            self.replication.is_history_filling = false;
            self.replication.publish_self(cx, self.region.part(), self.replication.is_leaving());
            uplink::flush_soon(self.replication.gossip_mut(), &self.params.region);
        }
    }

    /// True while older documents of a ledger are being fetched.
    pub fn has_ledger_gaps(&self) -> bool {
        let mut footprint = Footprint::default();
        self.archive.count(&mut footprint);
        footprint.gaps > 0
    }

    /// True once the entries of the other gateways have arrived since the start.
    pub(crate) fn has_entries_of_others(&self) -> bool {
        self.replication.is_filled()
    }

    /// The other gateways of this region that keep a history, or may. One counts until it is removed, forgotten or
    /// moved. Its incarnation is given if it has announced its chains.
    pub(crate) fn other_holders(&self) -> BTreeMap<NodeId, Option<Incarnation>> {
        let home = &self.params.region;
        let replica = self.replica();
        let mut holders = BTreeMap::new();
        for (node, info) in self.replication.local_members().filter(|(_, info)| info.confirms) {
            let has_announced = replica.get(&Key::new(node.clone(), system::channel(system::HISTORY))).is_some();
            holders.insert(node.clone(), has_announced.then_some(Incarnation { store: info.store, start: info.start }));
        }

        // Entries expire and are lost in a restart, but the voters and the roster are on disk.
        let voters = self.region.group().map(|group| group.voters());
        let voters = voters.iter().flat_map(|voters| voters.iter()).map(|voter| &voter.node);
        let admitted = self.access.roster().members();
        let is_flat = self.topology().count_regions() <= 1 && self.params.initial_voters.contains_key(home);
        let of_region = admitted
            .iter()
            .filter(|(node, region)| region.map_or(is_flat, |region| region == home) && !replica.is_forgotten(node));
        let unheard = voters.chain(of_region.map(|(node, _)| *node)).filter(|node| replica.member(node).is_none());
        holders.extend(unheard.map(|node| (node.clone(), None)));

        let removed = self.access.roster().removed_names();
        let has_moved = |node: &NodeId| admitted.get(node).copied().flatten().is_some_and(|region| region != home);
        holders.retain(|node, _| *node != self.me.node && !removed.contains(node) && !has_moved(node));
        holders
    }

    /// The gateways of other regions whose tails a neighbour holds. A removed one does not count, since those may be the
    /// last copies.
    fn tail_origins_in_other_regions(&self) -> BTreeSet<NodeId> {
        let topology = self.topology();
        let origins = self.history.iter().flat_map(History::tail_origins_of_neighbours);
        let elsewhere = origins.filter(|node| {
            let has_other_region = topology.region_of(node).is_some_and(|region| region != self.params.region);
            **node != self.me.node && has_other_region && !topology.is_removed(node)
        });
        elsewhere.cloned().collect()
    }

    /// How far the history of a gateway is behind, if that is worth reporting. Of another gateway, that is its last report.
    pub fn history_lag_of(&self, node: &NodeId) -> Option<HistoryLag> {
        if *node == self.me.node {
            // A gateway that is alone never learns that nobody holds anything for it.
            let is_alone =
                || self.region.group().is_some() && self.other_holders().is_empty() && !self.may_have_copy_at_hub();
            return self.history.as_ref()?.lag().filter(|lag| !(lag.is_filling && is_alone()));
        }

        // A site with an uplink gets no `@history` of other regions, so one that it still holds is outdated.
        let report = if self.gets_readings_of(node) { self.replica().system::<LagReport>(node) } else { None };
        let reported = report.and_then(|report| report.lag);
        // A link makes a gateway alive before its `@node` arrives.
        let linked = self.sessions.link_of(node).and_then(|link| self.sessions.peer_on(link));
        let has_new_store =
            |info: &NodeInfo| info.confirms && linked.as_ref().is_some_and(|peer| peer.store != info.store);
        if self.replication.info_of(node).is_some_and(|info| info.filling || has_new_store(info)) {
            // The report may be that of its former store.
            return Some(reported.filter(|lag| lag.is_filling).unwrap_or_else(HistoryLag::filling));
        }
        reported
    }
}
