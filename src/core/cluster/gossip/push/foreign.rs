//! Brings the system entries of other regions to this region's observers, on the shared tree (P20).
//!
//! An entry normally travels on the tree of its origin, which is learned from that origin's traffic. A voter of another
//! region writes rarely, mostly around a restart. So its tree is never learned, and each of its entries would cross all
//! links of this region. The shared tree is already learned. An entry that travels on it is *marked* (`Travel::Shared`).
//!
//! | this node is | the entry came by | it is passed on |
//! |---|---|---|
//! | a voter | push or repair | unmarked to voters and other regions, marked to observers |
//! | an observer | repair | unmarked to other regions, marked within the region |
//! | an observer | push | by the usual rules; this file has no part in that |
//!
//! Invariant: every voter marks each new entry itself. So a voter that gets an entry unmarked needs no marked copy.

use std::collections::BTreeSet;

use smallvec::SmallVec;

use crate::cluster::gossip::push::{Offer, Push, SharedEntry};
use crate::data::state::entry::{Key, Scope};
use sensorctl_values::id::{LinkId, NodeId};
use sensorctl_values::time::Mono;

impl Push {
    /// Sets the voters that put other regions' system entries on the shared tree. An empty set turns P20 off.
    pub(crate) fn share_foreign(&mut self, voters: BTreeSet<NodeId>) {
        self.sharing_voters = voters;
    }

    /// True if P20 is on and this node is an observer: it relies on its region's voters for entries of other regions.
    pub(crate) fn is_served_by_voters(&self) -> bool {
        !self.sharing_voters.is_empty() && !self.is_sharing_voter(&self.params.node)
    }

    /// True if this node puts a new system entry of another region on the shared tree.
    pub(crate) fn marks_foreign(&self, is_from_repair: bool) -> bool {
        if self.is_served_by_voters() {
            // A pushed entry stays on its origin's tree: this observer may be the only path from there to the voters.
            return is_from_repair;
        }

        self.is_sharing_voter(&self.params.node)
    }

    /// Passes on an entry for which [`Push::marks_foreign`] holds. `skip` names the links that need not carry it.
    pub(crate) fn offer_foreign(
        &mut self,
        now: Mono,
        entry: SharedEntry<'_>,
        (scope, offer): (Scope, Offer),
        skip: impl Fn(LinkId) -> bool,
    ) {
        // First unmarked, on its origin's tree.
        let mut unmarked_links = self.links_for_unmarked_entries();
        self.offer(entry.key, scope, offer, |link| skip(link) || unmarked_links.binary_search(&link).is_err());

        // A voter that has pruned the origin was left out just now, so it still needs the marked entry.
        unmarked_links.retain(|link| self.has_sent_or_will_get(*link, entry.key, offer));

        // Then marked, on the shared tree. A recent entry ignores `skip`: such a link may be the only way to many nodes.
        self.shared.foreign += 1;
        self.forward_shared(now, entry, |link| {
            let is_left_to_repair = entry.is_old() && skip(link);
            unmarked_links.binary_search(&link).is_ok() || is_left_to_repair
        });
    }

    /// True if P20 is on and `node` is a voter of this region.
    fn is_sharing_voter(&self, node: &NodeId) -> bool {
        self.sharing_voters.contains(node)
    }

    /// The links to other regions and, if this node is a voter, those to the other voters. Sorted.
    fn links_for_unmarked_entries(&self) -> SmallVec<LinkId, 8> {
        let is_voter = self.is_sharing_voter(&self.params.node);

        let mut links = SmallVec::new();
        for (link, push_link) in self.push_links.iter() {
            let is_between_voters = is_voter && self.is_sharing_voter(&push_link.node);
            if push_link.foreign || is_between_voters {
                links.push(*link);
            }
        }
        links
    }

    /// True if the peer on `link` has sent us the offered entry, or the entry waits in its outbox.
    fn has_sent_or_will_get(&self, link: LinkId, key: &Key, offer: Offer) -> bool {
        let is_sender = matches!(offer, Offer::From { link: sender, .. } if sender == link);
        is_sender || self.push_links.get(&link).is_some_and(|push_link| push_link.outbox.has(key))
    }
}
