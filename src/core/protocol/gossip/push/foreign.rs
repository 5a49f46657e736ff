//! System entries of other regions reach observers on the shared tree (P20).
//!
//! A voter of another region writes rarely, mostly around a restart. So its own tree is never learned, and each of its entries
//! would cross all links of the region.
//!
//! Invariant: every voter marks each new entry itself. So between two voters an entry without the mark stands in for one with it.

use std::collections::BTreeSet;

use smallvec::SmallVec;

use crate::gossip::push::{Offer, Push, SharedEntry};
use crate::id::{LinkId, NodeId};
use crate::state::entry::Scope;
use crate::time::Mono;

impl Push {
    /// Sets the region's voters if the rule applies; otherwise empty.
    pub(crate) fn share_foreign(&mut self, voters: BTreeSet<NodeId>) {
        self.sharing_voters = voters;
    }

    /// True if this node relies on its region's voters for entries of other regions.
    pub(crate) fn is_served_by_voters(&self) -> bool {
        !self.sharing_voters.is_empty() && !self.sharing_voters.contains(&self.params.node)
    }

    /// True if this node puts a new system entry of another region on the shared tree. An observer keeps a pushed entry
    /// on its origin's tree: it may be the only path between the voters and that origin.
    pub(crate) fn marks_foreign(&self, is_from_repair: bool) -> bool {
        !self.sharing_voters.is_empty() && (is_from_repair || !self.is_served_by_voters())
    }

    /// Passes such an entry on: to voters and other regions on its origin's tree, and to all others on the shared one.
    pub(crate) fn offer_foreign(
        &mut self,
        now: Mono,
        passing: SharedEntry<'_>,
        (scope, offer): (Scope, Offer),
        skip: impl Fn(LinkId) -> bool,
    ) {
        let votes = !self.is_served_by_voters();
        let direct =
            self.push_links.iter().filter(|(_, it)| it.foreign || (votes && self.sharing_voters.contains(&it.node)));
        let mut direct: SmallVec<[LinkId; 8]> = direct.map(|(link, _)| *link).collect();
        self.offer(passing.key, scope, offer, |link| skip(link) || direct.binary_search(&link).is_err());
        direct.retain(|link| {
            let is_sender = matches!(offer, Offer::From { link: from, .. } if from == *link);
            is_sender || self.push_links.get(link).is_some_and(|push_link| push_link.outbox.has(passing.key))
        });
        self.shared.foreign += 1;
        self.forward_shared(now, passing, |link| {
            direct.binary_search(&link).is_ok() || (passing.is_old() && skip(link))
        });
    }
}
