//! What happens to each entry that a neighbour sends: the replica admits it, its origin's tree learns which link has
//! brought it, and it is passed on if it was new.
//!
//! Push has four ways to carry an entry. The first row that fits counts, and anti-entropy brings whatever none has brought.
//!
//! | entry | link | way | rules | decided in |
//! |---|---|---|---|---|
//! | any | to or from a metered or filtered site | its uplink, with the site's entries and some system entries | M4, M8 | `offer_to_uplinks` |
//! | of the other side of a healed partition, whose trees are gone | any | none: a repair begins at once | P22 | `is_left_to_repair` |
//! | its writer waits for peers | from its writer | every link | P13 | `on_local` |
//! | any | into a region with a border link to the origin's region, or to its transit region | that border link | B3, B6 | `Routes` |
//! | a system entry of another region, among many regions that keep their readings | to an observer | the shared tree | P20 | `marks_foreign` |
//! | a reading or what goes with it, while processor time is short | within a region | the shared tree | P17 | `offer_shared` |
//! | any other | any other | its origin's tree; with the mark `repaired` if it has overtaken that | P1, P14 | `should_mark_repaired` |

use std::collections::BTreeSet;
use std::time::Duration;

use crate::cluster::gossip::push::{Offer, SharedEntry};
use crate::cluster::gossip::routes::Route;
use crate::cluster::gossip::{Fact, Gossip, Mechanism};
use crate::data::hlc::Hlc;
use crate::data::replica::{Outcome, Replica};
use crate::data::signature::is_batch;
use crate::data::state::entry::{EntryRefusal, Key, KeyedEntry, Scope, Travel};
use crate::data::system::{SystemValue, has_priority, policy};
use crate::interface::cx::Cx;
use crate::interface::message::GossipMessage;
use crate::interface::message::gossip::Confirm;
use sensorctl_values::id::{LinkId, NodeId, RegionId};
use sensorctl_values::time::{Mono, Now};

/// How an entry has arrived.
struct Arrival {
    link: LinkId,
    mechanism: Mechanism,
    origin: NodeId,
    stamp: Hlc,
    tree: Tree,
    /// True if its origin's tree enters our region at this node (B3).
    begins_tree: bool,
    is_from_other_region: bool,
    is_own: bool,
    is_reading: bool,
}

/// The tree on which an entry has arrived.
enum Tree {
    OfOrigin,
    /// The region's shared tree (P17). A copy is passed on too, so its key is needed.
    Shared(Key),
    /// None: it has overtaken its origin's tree (P14).
    Overtaken,
    /// None: it came on a spare link, since its writer waits for peers or a border link is changing (B3).
    Spare,
}

impl Gossip {
    /// Merges entries, and passes on those that are new. Returns the origins of new entries that are older than
    /// `settle_after`: push should have brought them.
    pub(super) fn merge(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &mut Replica,
        (link, mechanism): (LinkId, Mechanism),
        entries: Vec<KeyedEntry>,
    ) -> BTreeSet<NodeId> {
        let mut settled = BTreeSet::new();
        let Some(peer) = self.peers.get(&link) else { return settled };
        let from = peer.node.clone();
        let is_from_other_region = peer.region != self.params.region;

        let mut confirmed = Vec::new();
        let mut has_news_for_repair = false;
        self.facts.reserve_exact(entries.len());
        for keyed in entries {
            let mut arrival = self.arrival_of(&keyed, link, mechanism, is_from_other_region);
            let asks_to_confirm = keyed.travel() == Travel::ToConfirm && keyed.origin == from;
            let confirmation = asks_to_confirm.then(|| (keyed.channel.clone(), keyed.stamp));
            let outcome = admit(replica, keyed, &arrival, cx.now);

            // Only now, since the entry may be the one that names its origin's region.
            let home = self.routes.home_of(replica, &arrival.origin);
            self.apply_route(cx.now, &mut arrival, home);

            match outcome {
                Outcome::New { key, entry, meaning } => {
                    // First, since the next steps change the origin's parent.
                    let is_left_to_repair = self.is_left_to_repair(cx.now, &arrival, &meaning);
                    self.note_if_missed(cx.now, &arrival, &key, &mut settled);
                    let is_newcomer = matches!(meaning, SystemValue::Node(_)) && self.push.is_newcomer(&key.origin);
                    self.update_tree(cx.now, &arrival, &meaning);
                    if is_left_to_repair {
                        has_news_for_repair = true;
                    } else if self.params.gossip.pushes(&key.channel) {
                        self.forward(cx.now, &arrival, (&key, entry.scope, home), &meaning, is_newcomer);
                    }
                    self.offer_to_uplinks(replica, &key, entry.scope, Some(link), false);
                    self.facts.push(if arrival.is_own {
                        Fact::OwnOrigin { key, entry }
                    } else {
                        Fact::Accepted { from: from.clone(), key, entry, meaning }
                    });
                }
                Outcome::Duplicate => self.on_copy(cx.now.mono, &arrival),
                Outcome::Refused { key, why } => {
                    self.facts.push(Fact::Refused { from: from.clone(), key, why });
                    // It is not held, so it is not confirmed.
                    continue;
                }
            }
            if let Some(confirmation) = confirmation {
                confirmed.push(confirmation);
            }
        }

        if has_news_for_repair {
            self.repair.start_with_all(cx);
        }
        if !confirmed.is_empty() {
            cx.send(link, GossipMessage::Confirm(Confirm { entries: confirmed }));
        }
        settled
    }

    /// Takes `@node` entries that all neighbours hold too, and so passes none on.
    pub(crate) fn preload_members(&mut self, replica: &mut Replica, members: &[KeyedEntry], now: Now) {
        for keyed in members.iter().filter(|keyed| keyed.origin != self.params.node) {
            if let Outcome::New { key, entry, meaning } = replica.admit(keyed.clone(), now.wall)
                && let SystemValue::Node(info) = &meaning
            {
                self.push.on_start(&key.origin, info.start);
                self.facts.push(Fact::Accepted { from: key.origin.clone(), key, entry, meaning });
            }
        }
    }

    fn arrival_of(
        &self,
        keyed: &KeyedEntry,
        link: LinkId,
        mechanism: Mechanism,
        is_from_other_region: bool,
    ) -> Arrival {
        let tree = if mechanism == Mechanism::Repair || keyed.travel() == Travel::Overtaking {
            Tree::Overtaken
        } else if keyed.travel() == Travel::Shared && mechanism == Mechanism::Push && !is_from_other_region {
            Tree::Shared(Key::new(keyed.origin.clone(), keyed.channel.clone()))
        } else {
            Tree::OfOrigin
        };

        Arrival {
            link,
            mechanism,
            origin: keyed.origin.clone(),
            stamp: keyed.stamp,
            tree,
            begins_tree: false,
            is_from_other_region,
            is_own: keyed.origin == self.params.node,
            is_reading: !has_priority(&keyed.channel),
        }
    }

    /// Between regions that have a border link, that link is the tree of their origins, and no other (B3).
    fn apply_route(&mut self, now: Now, arrival: &mut Arrival, home: Option<&RegionId>) {
        if arrival.mechanism != Mechanism::Push {
            return;
        }
        match self.routes.inbound(home, arrival.link) {
            Route::Ordinary => {}
            Route::Spare => arrival.tree = Tree::Spare,
            Route::Border => self.push.on_border_entry(arrival.link, &arrival.origin),
        }

        // The border gateway depends on nobody in its region, so the tree begins there whichever link was first. But an
        // old entry keeps its mark, or push would seem late.
        arrival.begins_tree = self.routes.enter_here(home) && arrival.lag(now) < self.params.gossip.settle_after;
    }

    /// Adds the origin of an old entry to `settled`. If a repair has brought the entry, push has missed it, and the
    /// origin's tree is mended.
    fn note_if_missed(&mut self, now: Now, arrival: &Arrival, key: &Key, settled: &mut BTreeSet<NodeId>) {
        // A fast sensor's entry is always young, but the one that it replaces may have been here for too long (R12).
        let is_old = arrival.stamp.wall() < now.wall - self.params.gossip.settle_after;
        let replaces_stale = arrival.mechanism == Mechanism::Repair
            && self.repair.replaces_stale(now.mono, arrival.link, key, arrival.stamp);
        if !is_old && !replaces_stale {
            return;
        }

        let is_first = settled.insert(key.origin.clone());
        // An entry that should have come on the shared tree says nothing about its origin's own tree.
        let suits_shared_tree = arrival.is_reading || is_batch(&key.channel);
        let has_own_tree = !suits_shared_tree || !self.push.uses_shared_tree(now.mono);
        if arrival.mechanism != Mechanism::Repair || !has_own_tree || !self.params.gossip.pushes(&key.channel) {
            return;
        }

        // One entry for each origin is enough, except in a search: only an entry written after the search began shows
        // that it has failed, and that may not be the first.
        if is_first || self.push.is_looking_for(&key.origin) {
            self.push.on_missed(now.mono, arrival.link, &key.origin, arrival.lag(now));
        }
    }

    /// Tells the origin's tree which link has brought a new entry (P2 to P4, P10).
    fn update_tree(&mut self, now: Now, arrival: &Arrival, meaning: &SystemValue) {
        let origin = &arrival.origin;
        if let SystemValue::Node(info) = meaning {
            self.push.on_start(origin, info.start);
        }

        if arrival.mechanism == Mechanism::Uplink {
            self.push.on_uplink_entry(arrival.link, origin);
        } else if !arrival.is_own {
            match arrival.tree {
                Tree::OfOrigin => self.push.on_new_entry(now.mono, arrival.link, origin, arrival.lag(now)),
                Tree::Overtaken => {
                    self.push.on_repaired(now.mono, origin, arrival.lag(now));
                    if arrival.is_reading && arrival.mechanism == Mechanism::Push {
                        self.push.on_overtaking_reading(arrival.link, origin);
                    }
                }
                // These say nothing about the origin's own tree.
                Tree::Shared(_) | Tree::Spare => {}
            }
        }
    }

    /// Passes a new entry on to the neighbours. It `is_newcomer` if it is the first `@node` of its origin.
    fn forward(
        &mut self,
        now: Now,
        arrival: &Arrival,
        (key, scope, home): (&Key, Scope, Option<&RegionId>),
        meaning: &SystemValue,
        is_newcomer: bool,
    ) {
        let link = arrival.link;
        let offer = Offer::From { link, repaired: self.should_mark_repaired(now.mono, arrival, key) };
        let marked_on = matches!(arrival.tree, Tree::Shared(_)).then_some(link);
        let entry = SharedEntry { key, stamp: arrival.stamp, lag: arrival.lag(now), marked_on };

        if self.routes.leave_here(home) {
            self.push.open_border_links(&key.origin);
        }

        // A new node, filled by one neighbour's repair, would otherwise send everything to the others, which have it.
        let is_from_repair = arrival.mechanism == Mechanism::Repair;
        let skip = |other| (is_from_repair && !self.repair.has_compared(other)) || self.routes.is_spare(home, other);

        if !arrival.is_reading && self.push.marks_foreign(is_from_repair) && self.has_foreign_origin(key, meaning) {
            // Its origin's tree among voters, and the shared tree for observers (P20).
            self.push.offer_foreign(now.mono, entry, (scope, offer), skip);
        } else if marked_on.is_some() || is_newcomer || policy(&key.channel).suits_shared_tree {
            // The shared tree if it came on that or that is in use, and otherwise its origin's (P17).
            self.push.offer_shared(now.mono, entry, (scope, offer), skip);
        } else {
            self.push.offer(key, scope, offer, skip);
        }
    }

    /// True for an entry that a healed partition brings. It is not pushed; instead a repair begins with each neighbour
    /// in turn (P22).
    ///
    /// The other side's origins have no trees here any more, so push would flood their entries. If that side has 10,000
    /// channels, a gateway with six links would get up to 60,000 entries. A repair sends only what is missing.
    ///
    /// This applies to an origin without a parent that counts as dead, or did within the last 5 s, and to two kinds of
    /// its entries: those older than `settle_after` that have bypassed their tree, and the refutation by which it
    /// returns. Old entries of other origins are pushed, since withholding them would delay an overloaded cluster
    /// further.
    fn is_left_to_repair(&self, now: Now, arrival: &Arrival, meaning: &SystemValue) -> bool {
        let origin = &arrival.origin;
        let is_old = matches!(arrival.tree, Tree::Overtaken) && arrival.lag(now) >= self.params.gossip.settle_after;
        let is_refutation = matches!(meaning, SystemValue::Node(info)
            if self.overlay.is_dead(origin) && !self.push.is_new_start(origin, info.start));
        if !(is_old || is_refutation) || arrival.is_own || arrival.mechanism == Mechanism::Uplink {
            return false;
        }

        let is_from_repair = arrival.mechanism == Mechanism::Repair;
        // The shared tree needs no tree of the origin, and carries each entry once (P17, P20).
        let has_shared_tree = self.push.uses_shared_tree(now.mono) || self.push.marks_foreign(is_from_repair);
        !has_shared_tree && self.push.has_lost_tree(now.mono, origin)
    }

    /// True if an entry's origin is of another region. A `@node` entry states that itself.
    fn has_foreign_origin(&self, key: &Key, meaning: &SystemValue) -> bool {
        match meaning {
            SystemValue::Node(info) => info.region != self.params.region,
            _ => self.overlay.is_foreign(&key.origin),
        }
    }

    /// True if a new entry travels on with the mark `repaired` (P14). A reading on its tree may also begin a retest.
    fn should_mark_repaired(&mut self, now: Mono, arrival: &Arrival, key: &Key) -> bool {
        // The tree of this region begins here, so there is none that the entry could have bypassed.
        if arrival.mechanism == Mechanism::Uplink || arrival.begins_tree {
            return false;
        }
        let is_on_its_tree = matches!(arrival.tree, Tree::OfOrigin)
            && (arrival.is_own || self.push.is_parent(arrival.link, &key.origin));
        // The mark keeps receivers from choosing us as their parent for an entry that reached us by chance.
        if !is_on_its_tree {
            return true;
        }

        // Origins that write only system entries cost nothing while they are idle, so their trees are left alone.
        let may_retest = !arrival.is_own && !key.channel.is_system() && !self.push.uses_shared_tree(now);
        may_retest && self.push.retest_links(now, &key.origin)
    }

    /// A copy of an entry that we hold prunes its link (P2), or goes on along the shared tree (P17).
    fn on_copy(&mut self, now: Mono, arrival: &Arrival) {
        if let Tree::Shared(key) = &arrival.tree {
            let entry = SharedEntry { key, stamp: arrival.stamp, lag: Duration::ZERO, marked_on: Some(arrival.link) };
            self.push.on_marked_copy(now, entry);
        } else if arrival.mechanism == Mechanism::Push && !matches!(arrival.tree, Tree::Spare) {
            let has_overtaken = matches!(arrival.tree, Tree::Overtaken);
            // Cross-region and off-tree duplicates occur even after all trees have formed.
            if arrival.is_reading && !arrival.is_from_other_region && !has_overtaken {
                self.push.count_copy();
            }
            self.push.on_duplicate(now, arrival.link, &arrival.origin, has_overtaken);
        }
    }
}

impl Arrival {
    /// The time since the entry was written.
    fn lag(&self, now: Now) -> Duration {
        Duration::from_millis(now.wall.millis_after(self.stamp.wall()).try_into().unwrap_or(0))
    }
}

/// Offers an entry to the replica, unless it should have stayed in its sender's region (S5).
fn admit(replica: &mut Replica, keyed: KeyedEntry, arrival: &Arrival, now: Now) -> Outcome {
    // Our own entries are exempt: we take back what we lost in a crash from whoever has it (S4).
    if arrival.is_from_other_region && !arrival.is_own && keyed.scope == Scope::Region {
        return Outcome::Refused { key: keyed.into_parts().0, why: EntryRefusal::Foreign };
    }
    replica.admit(keyed, now.wall)
}
