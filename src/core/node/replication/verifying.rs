//! Buffers entries that an outpost forwards for another gateway, until that gateway's signature covers them (G3, G4).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::data::hlc::Hlc;
use crate::data::replica::Share;
use crate::data::roster::Roster;
use crate::data::signature::{Batch, Digest, SIGNED, digest, is_batch};
use crate::data::state::entry::{Key, KeyRef, KeyedEntry, Scope};
use crate::interface::cx::Cx;
use crate::interface::notice::Notice;
use crate::node::replication::Replication;
use sensorctl_values::id::{LinkId, NodeId};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecSet;

/// How long an entry waits for its signature. If that comes later, a repair brings the entry again.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of bytes of the entries that wait. Beyond it the oldest is dropped.
const BYTES_MAX: usize = 4 * 1024 * 1024;
/// Memory overhead of an entry besides its value, in bytes.
const ENTRY_BYTES: usize = 256;

/// Entries that wait for their signature, the oldest first.
#[derive(Default)]
pub(super) struct Unverified {
    waiting: VecDeque<Waiting>,
    bytes: usize,
}

struct Waiting {
    keyed: KeyedEntry,
    digest: Digest,
    link: LinkId,
    until: Mono,
}

impl Waiting {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.keyed.value.as_str().len()
    }
}

impl Unverified {
    pub(super) fn deadline(&self) -> Mono {
        self.waiting.front().map_or(Mono::NEVER, |first| first.until)
    }

    fn push(&mut self, waiting: Waiting) {
        self.bytes += waiting.bytes();
        self.waiting.push_back(waiting);
        while self.bytes > BYTES_MAX {
            self.pop();
        }
    }

    fn pop(&mut self) -> Option<Waiting> {
        self.waiting.pop_front().inspect(|first| self.bytes -= first.bytes())
    }

    /// Takes the entries of `origin` that these digests cover.
    fn take(&mut self, origin: &NodeId, digests: &BTreeSet<Digest>, taken: &mut Vec<KeyedEntry>) {
        self.waiting.retain(|waiting| {
            let is_covered = waiting.keyed.origin == *origin && digests.contains(&waiting.digest);
            if is_covered {
                self.bytes -= waiting.bytes();
                taken.push(waiting.keyed.clone());
            }
            !is_covered
        });
    }
}

/// One origin's entries in one message.
#[derive(Default)]
struct OfOrigin {
    entries: Vec<KeyedEntry>,
    signed: BTreeSet<Digest>,
}

impl Replication {
    /// The entries that may be merged now, among those buffered and those that the outpost `from` sent on `link`.
    pub(crate) fn verified(
        &mut self,
        cx: &mut Cx<'_>,
        roster: &Roster,
        (link, from): (LinkId, &NodeId),
        entries: Vec<KeyedEntry>,
    ) -> Vec<KeyedEntry> {
        // Without a key a node is on no roster.
        if self.signing.signer.is_none() {
            return entries;
        }

        let mut verified = Vec::new();
        let mut origins = BTreeMap::<NodeId, OfOrigin>::new();
        for keyed in entries {
            if keyed.origin == *from || !self.could_change_replica(&keyed) {
                verified.push(keyed);
            } else if !is_batch(&keyed.channel) {
                origins.entry(keyed.origin.clone()).or_default().entries.push(keyed);
            } else if let Some(batch) = self.valid_batch(roster, &keyed) {
                origins.entry(keyed.origin.clone()).or_default().signed.extend(batch.digests());
                verified.push(keyed);
            } else {
                self.refuse_unsigned(cx, link, &keyed);
            }
        }

        for (origin, OfOrigin { entries, mut signed }) in origins {
            if !signed.is_empty() {
                self.unverified.take(&origin, &signed, &mut verified);
            }

            // The entries of a gateway that does not sign are accepted as they are. Once a gateway has signed, only a
            // signed `@node` entry can declare that it no longer does.
            if origin != self.me.node && self.info_of(&origin).is_some_and(|info| !info.signs) {
                verified.extend(entries);
                continue;
            }

            if let Some(oldest) = entries.iter().map(|keyed| keyed.stamp).min() {
                signed.extend(self.signed_after(&origin, oldest));
            }
            for keyed in entries {
                let digest = digest(key_of(&keyed), keyed.stamp, keyed.scope, &keyed.value);
                if signed.contains(&digest) {
                    verified.push(keyed)
                } else {
                    self.unverified.push(Waiting { keyed, digest, link, until: cx.now.mono + TIMEOUT })
                }
            }
        }
        verified
    }

    /// Drops what no other gateway would accept from this outpost: the batches of a removed key, and the entries of a gateway
    /// that has no key left (G5).
    pub(crate) fn drop_revoked(&mut self, cx: &mut Cx<'_>, roster: &Roster, origin: &NodeId) {
        if *origin == self.me.node {
            return;
        }
        let is_removed = roster.keys_of(origin).next().is_none();
        let unprovable = self.replica.stored_of(origin).filter(|(key, entry)| {
            is_removed || (is_batch(key.channel) && self.valid_batch(roster, &KeyedEntry::of(*key, entry)).is_none())
        });
        let stamps: VecSet<Hlc> = unprovable.map(|(_, entry)| entry.stamp).collect();
        if !stamps.is_empty() {
            self.replica.drop_of(origin, |entry| stamps.contains(&entry.stamp));
            cx.notice(Notice::RevokedDropped { origin: origin.clone() });
        }
    }

    /// Refuses the entries whose signature has not arrived in time. An entry that was superseded before it was signed
    /// is dropped silently.
    pub(super) fn expire_unverified(&mut self, cx: &mut Cx<'_>) {
        while self.unverified.deadline() <= cx.now.mono {
            if let Some(Waiting { keyed, link, .. }) =
                self.unverified.pop().filter(|first| self.could_change_replica(&first.keyed))
            {
                self.refuse_unsigned(cx, link, &keyed);
            }
        }
    }

    /// True if merging this entry could change the replica.
    fn could_change_replica(&self, keyed: &KeyedEntry) -> bool {
        let (key, entry) = keyed.clone().into_parts();
        let mut stored = self.replica.shared_entries(&key, Share::All);
        // A global entry is also stored when a region-scoped one shadows it (S5).
        !stored
            .any(|stored| !entry.supersedes(stored) && (stored.scope == Scope::Global || entry.scope == Scope::Region))
    }

    fn valid_batch(&self, roster: &Roster, keyed: &KeyedEntry) -> Option<Batch> {
        let batch: Batch = keyed.value.read().ok()?;
        let key = batch.verify(self.signing.signer.as_deref()?, key_of(keyed), keyed.stamp, keyed.scope)?;
        roster.gateway(&key).is_some_and(|assignment| assignment.node == keyed.origin).then_some(batch)
    }

    /// The digests in the held batches of `origin` that can cover an entry with this stamp or a later one.
    pub(super) fn signed_after(&self, origin: &NodeId, stamp: Hlc) -> Vec<Digest> {
        let later = self.replica.of_prefix(origin, SIGNED).filter(|entry| entry.stamp > stamp);
        later.filter_map(|entry| entry.value.read::<Batch>().ok()).flat_map(|batch| batch.digests().to_vec()).collect()
    }

    fn refuse_unsigned(&mut self, cx: &mut Cx<'_>, link: LinkId, keyed: &KeyedEntry) {
        self.count_refusal("unsigned", &keyed.origin);
        let key = Key::new(keyed.origin.clone(), keyed.channel.clone());
        cx.notice(Notice::Rejected { link, why: format!("an outpost has sent {key} without a valid signature") });
    }
}

fn key_of(keyed: &KeyedEntry) -> KeyRef<'_> {
    KeyRef { origin: &keyed.origin, channel: &keyed.channel }
}
