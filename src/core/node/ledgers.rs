//! Tracks how far the ledgers of the region and the top are known here, and has the archive fetch what is missing (D4).

use std::collections::BTreeMap;

use crate::cluster::archive::Archive;
use crate::cluster::consensus::Group;
use crate::data::ledger::document::Document;
use crate::interface::cx::Cx;
use crate::interface::hard_state::Position;
use crate::node::topology::Topology;
use sensorctl_values::id::{GroupId, Index};
use sensorctl_values::vec_map::VecMap;

/// This node's progress in each ledger.
#[derive(Debug, Default)]
pub(super) struct Ledgers {
    /// The highest known position of each ledger. Missing documents below it are being fetched.
    highest: VecMap<GroupId, Position>,
}

impl Ledgers {
    /// Fetches the documents that are missing in the ledgers on disk (D4). A new node fetches its ledger from the
    /// newest document down, and may have been stopped anywhere.
    pub(super) fn recover(
        &mut self,
        cx: &Cx<'_>,
        topology: Topology<'_>,
        archive: &mut Archive,
        ledger: &[(GroupId, Position)],
        pruned: &BTreeMap<GroupId, Index>,
    ) {
        let mut stored: BTreeMap<&GroupId, BTreeMap<Index, Position>> = BTreeMap::new();
        for (group, position) in ledger {
            stored.entry(group).or_default().insert(position.index, *position);
        }
        for (group, positions) in &stored {
            if let Some(newest) = positions.values().next_back() {
                self.highest.insert((*group).clone(), *newest);
            }
        }

        if !topology.follows_top()
            && let Some(stored) = stored.get(&GroupId::Top)
        {
            // This node stores only some global documents (H16). If it becomes a voter, it fetches all from the first
            // gap on.
            let first_retained = pruned.get(&GroupId::Top).copied().map_or(Index(0), Index::next);
            let unbroken = (first_retained.get()..).map_while(|index| stored.get(&Index(index))).last();
            match unbroken.or_else(|| stored.range(..first_retained).next_back().map(|(_, position)| position)) {
                Some(position) => drop(self.highest.insert(GroupId::Top, *position)),
                None => drop(self.highest.remove(&GroupId::Top)),
            }
        }

        let top = if topology.follows_top() { topology.top() } else { None };
        let groups = topology.group().into_iter().chain(top).map(|group| (group.id().clone(), group.voters()));
        for (own, voters) in groups.collect::<Vec<_>>() {
            let mut others = voters.iter().map(|voter| voter.node.clone()).filter(|node| *node != topology.me.node);
            let (Some(peer), Some(stored)) = (others.next(), stored.get(&own)) else { continue };

            // Documents missing below this index were pruned.
            let first_retained = pruned.get(&own).copied().map_or(Index(0), Index::next);
            let first_retained =
                first_retained.max(stored.keys().next_back().map_or(Index(0), |newest| newest.epoch_start()));

            let mut below = stored.range(..first_retained).next_back().map(|(_, position)| *position);
            for position in stored.range(first_retained..).map(|(_, position)| *position) {
                if position.index > first_retained {
                    archive.note_hole(cx, &own, position, below, &peer);
                }
                below = Some(position);
            }
        }
    }

    /// Writes a committed document to disk, drops bodies that are no longer kept, and fetches missing documents.
    pub(super) fn on_committed(
        &mut self,
        cx: &mut Cx<'_>,
        topology: Topology<'_>,
        archive: &mut Archive,
        group: &GroupId,
        position: Position,
        document: &Document,
    ) {
        archive.retain_rules_of([topology.group(), topology.top()].map(|group| group.map(Group::accepted)));
        let accepted = topology.region.group().and_then(|group| group.accepted().header().body);
        let mut records = archive.on_committed(document, accepted);
        if *group == GroupId::Top {
            records.extend(archive.on_global(document, &topology.params.region));
        }

        let below = self.newest_below(group, position.index);
        let from = topology.linked_or_any_peer(cx, document.header().proposer.clone());
        if *group != GroupId::Top || topology.follows_top() {
            archive.note_gap(cx, group, document, below, &from);
            self.highest.insert(group.clone(), position);
        }

        records.extend(archive.fill_gaps(cx, &from));
        if !records.is_empty() {
            cx.write(records);
        }
    }

    /// This node has joined a group by a committed document. Fetches the older documents of its ledger.
    pub(super) fn on_joined(
        &mut self,
        cx: &mut Cx<'_>,
        archive: &mut Archive,
        group: GroupId,
        position: Position,
        document: &Document,
    ) {
        archive.note_gap(cx, &group, document, None, &document.header().proposer);
        self.highest.entry(group).or_insert(position);
    }

    /// Stops fetching the missing documents of the global ledger.
    pub(super) fn drop_global_gaps(&mut self, archive: &mut Archive) {
        match archive.drop_gaps(&GroupId::Top) {
            Some(Some(floor)) => drop(self.highest.insert(GroupId::Top, floor)),
            Some(None) => drop(self.highest.remove(&GroupId::Top)),
            None => {}
        }
    }

    /// The highest known position of a ledger below `index`. Everything below is stored or being fetched. `None` in a
    /// new node, which lacks everything down to the genesis.
    fn newest_below(&self, group: &GroupId, index: Index) -> Option<Position> {
        self.highest.get(group).copied().filter(|top| top.index < index)
    }
}
