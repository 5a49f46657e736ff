//! An outpost drops orphans: entries that no signed batch covers (G6).
//!
//! A gateway that restarts replaces its batches, also those of entries that it has lost. If only outposts still have such an
//! entry, other gateways refuse it in every repair.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::data::hlc::Hlc;
use crate::data::roster::Roster;
use crate::data::signature::{Digest, SIGNED, digest, is_batch};
use crate::interface::cx::Cx;
use crate::interface::notice::Notice;
use crate::node::replication::Replication;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Mono;

const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The first check drops nothing, since the batch may be in transit. An entry that a third check finds was restored by a
/// repair, so other gateways have it and it stays.
const DROP_AT_CHECK: u8 = 2;

/// Entries that no batch covers.
#[derive(Default)]
pub(super) struct Orphans {
    /// How many checks in a row have found each.
    checks: BTreeMap<Digest, u8>,
    due: Mono,
}

impl Replication {
    /// Runs the check if it is due, and if this gateway is an outpost.
    pub(crate) fn drop_orphans(&mut self, cx: &mut Cx<'_>, roster: &Roster) {
        if cx.now.mono < self.orphans.due {
            return;
        }
        self.orphans.due = cx.now.mono + CHECK_INTERVAL;
        if !roster.outposts().any(|outpost| *outpost == self.me.node) {
            return;
        }

        // A metered site gets no batches of other regions (M4).
        let starts: Vec<(NodeId, Hlc)> = self
            .replica
            .members()
            .filter(|(origin, info)| **origin != self.me.node && info.signs)
            .filter(|(_, info)| !self.gossip.is_metered() || info.region == self.params.region)
            .map(|(origin, info)| (origin.clone(), info.start))
            .collect();

        let previous = std::mem::take(&mut self.orphans.checks);
        for (origin, start) in starts {
            let mut dropped = BTreeSet::new();
            for (digest, stamp) in self.orphans_of(&origin, start) {
                let checks = previous.get(&digest).map_or(1, |checks| checks.saturating_add(1));
                self.orphans.checks.insert(digest, checks);
                if checks == DROP_AT_CHECK {
                    dropped.insert(stamp);
                }
            }

            if !dropped.is_empty() {
                self.replica.drop_of(&origin, |entry| dropped.contains(&entry.stamp));
                cx.notice(Notice::RevokedDropped { origin });
            }
        }
    }

    /// The entries from before the `start` of `origin` that no batch covers, although it has signed since.
    fn orphans_of(&self, origin: &NodeId, start: Hlc) -> BTreeMap<Digest, Hlc> {
        if !self.replica.of_prefix(origin, SIGNED).any(|batch| batch.stamp > start) {
            return BTreeMap::new();
        }

        let older = self.replica.stored_of(origin).filter(|(key, entry)| entry.stamp < start && !is_batch(key.channel));
        let mut orphans: BTreeMap<Digest, Hlc> =
            older.map(|(key, entry)| (digest(key, entry.stamp, entry.scope, &entry.value), entry.stamp)).collect();
        if let Some(oldest) = orphans.values().min().copied() {
            for digest in self.signed_after(origin, oldest) {
                orphans.remove(&digest);
            }
        }
        orphans
    }
}
