//! The archive: documents and bodies, which are named by their hash.
//!
//! [`cache`] keeps the newest few in memory, [`fetch`] gets missing ones from peers, [`serve`] answers peers that ask,
//! [`gaps`] fetches the older part of a ledger, and [`adopt`] says what is written to disk and what is dropped from it.
//! [`differences`] and [`proposals`] save bytes: a receiver that holds a similar document or body is sent a delta.
//!
//! `consensus` decides what is committed. The archive only verifies that bytes match their hash. It retains bodies
//! according to [`retention`]. The store prunes old documents.

mod adopt;
mod cache;
mod differences;
mod fetch;
mod gaps;
mod proposals;
mod retention;
mod rules;
mod serve;
#[cfg(test)]
mod tests;

use std::time::Duration;

use crate::data::ledger::body::Body;
use crate::data::ledger::document::Document;
use crate::data::system::CheckpointRef;
use crate::interface::cx::Cx;
use crate::interface::hard_state::{HeldBody, Position};
use crate::interface::message::ContentMessage;
use crate::interface::message::content::Content;
use crate::interface::view::Footprint;
use sensorctl_values::id::{GroupId, Hash, NodeId, RegionId};
use sensorctl_values::vec_map::VecMap;

use cache::Cache;
use differences::Differences;
use fetch::Fetch;
use gaps::Gap;
pub use gaps::PRUNED_AFTER;
use proposals::Proposals;
use retention::Retention;
use serve::Waiting;

/// An action that the archive needs from the node.
#[derive(Clone, Debug, PartialEq)]
pub enum Fact {
    /// Send this message to that node.
    Send { to: NodeId, message: ContentMessage },
    /// A document or body that was being fetched is in memory now.
    Arrived { content: Content, hash: Hash, from: NodeId },
    /// The newer part of a ledger, which begins with `theirs`, does not descend from the older part, which ends at
    /// `ours`.
    Forked { group: GroupId, ours: Position, theirs: Position },
}

/// The name of one document or body.
type Key = (Content, Hash);

/// Documents and bodies of one node.
#[derive(Debug)]
pub(crate) struct Archive {
    cache: Cache,
    retention: Retention,
    /// Documents and bodies that peers have been asked for.
    fetches: VecMap<Key, Fetch>,
    /// Pending requests from peers.
    waiting: Waiting,
    differences: Differences,
    proposals: Proposals,
    /// Missing parts of ledgers. The last one is being filled.
    gaps: Vec<Gap>,
    /// For how long all documents are kept.
    documents_kept: Duration,
    facts: Vec<Fact>,
}

impl Archive {
    /// Starts with what the store of a node in `region` holds: the documents that were accepted or committed last, with
    /// their bodies, and a list of all bodies on disk.
    pub(crate) fn recover(
        region: &RegionId,
        bodies_kept: usize,
        documents: Vec<Document>,
        bodies: Vec<Body>,
        stored: &[HeldBody],
    ) -> Self {
        let of_other_regions =
            documents.iter().filter(|document| matches!(&document.header().group, GroupId::Region(of) if of != region));
        let mut archive = Self {
            cache: Cache::default(),
            retention: Retention::recover(bodies_kept, stored, of_other_regions),
            fetches: VecMap::new(),
            waiting: Waiting::default(),
            differences: Differences::default(),
            proposals: Proposals::default(),
            gaps: Vec::new(),
            documents_kept: Duration::MAX,
            facts: Vec::new(),
        };

        for body in bodies {
            archive.retention.write(body.hash());
            if documents.iter().any(|document| document.rules_body() == Some(body.hash())) {
                archive.cache.add_rules(body);
            } else {
                archive.cache_body(body);
            }
        }
        for document in documents {
            archive.adopt_rules(&document);
            archive.cache.add_document(document, true);
        }

        archive
    }

    /// Sets the age after which the store prunes documents.
    #[must_use]
    pub(crate) fn pruned_after(self, documents_kept: Duration) -> Self {
        Self { documents_kept, ..self }
    }

    /// Counts what is in memory.
    pub(crate) fn count(&self, footprint: &mut Footprint) {
        (footprint.documents, footprint.bodies) = self.cache.len();
        footprint.fetches = self.fetches.len() + self.waiting.len();
        footprint.gaps = self.gaps.len();
    }

    /// Takes the facts since the last call, in order.
    pub(crate) fn take_facts(&mut self) -> Vec<Fact> {
        std::mem::take(&mut self.facts)
    }

    /// Puts a body into memory.
    pub(crate) fn cache_body(&mut self, body: Body) {
        self.cache.add_body(body, &self.retention);
    }

    /// Whether this node has the body of this hash, in memory or on disk.
    pub(crate) fn holds_body(&self, hash: &Hash) -> bool {
        self.cache.body(hash).is_some() || self.retention.is_written(hash)
    }

    /// Remembers a region's checkpoint, which global documents are likely to name: see [`differences`].
    pub(crate) fn hear_checkpoint(&mut self, checkpoint: &CheckpointRef) {
        self.differences.record_announced(checkpoint);
    }

    /// Handles a message of another archive. `peers` are the nodes that can be reached.
    pub(crate) fn on_message(&mut self, cx: &mut Cx<'_>, from: &NodeId, message: ContentMessage, peers: &[NodeId]) {
        match message {
            ContentMessage::CheckpointFetch(fetch) => self.on_checkpoint_fetch(cx, from, &fetch),
            ContentMessage::CheckpointBody(chunk) => self.on_checkpoint_body(cx, from, chunk, peers),
        }
    }
}
