//! Finds the fast sensors whose readings push does not bring (R12).
//!
//! A repair leaves young entries to push, and a sensor that writes twice a second has no others. So the gateway that falls
//! behind is sent nothing. But it has an old entry that its peer lacks, since the peer has a newer one, and sends that. If
//! push works, the newer one is just arriving. If the old one is still here a moment later, it is checked.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::data::hlc::Hlc;
use crate::data::replica::Replica;
use crate::data::state::entry::{Key, KeyRef};
use sensorctl_values::id::{LinkId, NodeId};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecMap;

/// Entries that may be stale: one for each origin, since push follows a tree for each origin.
#[derive(Debug, Default)]
pub(super) struct Suspects(VecMap<NodeId, Suspect>);

#[derive(Debug)]
struct Suspect {
    key: Key,
    stamp: Hlc,
    /// The link to the peer that did not have this entry.
    link: LinkId,
    /// When it is checked, or when its check is over.
    due: Mono,
    is_checked: bool,
}

impl Suspects {
    /// The peer on `link` lacks an old entry. Nothing changes if its origin has a suspect already.
    pub(super) fn add(&mut self, key: Key, stamp: Hlc, link: LinkId, due: Mono) {
        self.0.entry(key.origin.clone()).or_insert(Suspect { key, stamp, link, due, is_checked: false });
    }

    pub(super) fn deadline(&self) -> Mono {
        self.0.values().map(|suspect| suspect.due).min().unwrap_or(Mono::NEVER)
    }

    /// Returns the links on which suspects are to be checked now, within `timeout`. Drops those that push has replaced.
    pub(super) fn take_due(&mut self, now: Mono, replica: &Replica, timeout: Duration) -> BTreeSet<LinkId> {
        let mut links = BTreeSet::new();
        self.0.retain(|_, suspect| {
            if now < suspect.due {
                return true;
            }
            let is_replaced = replica.held(&suspect.key).is_none_or(|entry| entry.stamp != suspect.stamp);
            if is_replaced || suspect.is_checked {
                return false;
            }

            suspect.is_checked = true;
            suspect.due = now + timeout;
            links.insert(suspect.link);
            true
        });
        links
    }

    pub(super) fn is_checked(&self, key: KeyRef<'_>) -> bool {
        self.0.get(key.origin).is_some_and(|suspect| suspect.is_checked && suspect.key.channel == *key.channel)
    }

    /// A repair has replaced a suspect under check. Its successor is checked next, until push works again.
    pub(super) fn on_replaced(&mut self, key: Key, stamp: Hlc, link: LinkId, due: Mono) {
        self.0.remove(&key.origin);
        self.add(key, stamp, link, due);
    }
}
