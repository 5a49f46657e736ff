//! The documents and bodies in memory: the newest few of each, never the history.

use std::collections::VecDeque;

use crate::cluster::archive::Key;
use crate::cluster::archive::retention::Retention;
use crate::data::ledger::body::Body;
use crate::data::ledger::document::Document;
use crate::interface::hard_state::Record;
use crate::interface::message::content::Content;
use sensorctl_values::id::Hash;
use sensorctl_values::vec_map::VecMap;

/// Maximum number of documents in memory.
pub(super) const DOCUMENTS_CACHED: usize = 64;
/// Documents leave memory before that if all together have more bytes than this. One that names a thousand regions has
/// 380 kB.
pub(super) const DOCUMENT_BYTES_CACHED: usize = 128 * 1024;
/// This many documents stay in memory however large they are.
pub(super) const DOCUMENTS_CACHED_MIN: usize = 8;
/// Bodies in memory.
const BODIES_CACHED: usize = 2;
/// Bodies of rules in memory. A gateway that has missed fewer changes gets a delta.
const RULES_CACHED: usize = 8;

/// Documents and bodies in memory.
#[derive(Debug, Default)]
pub(super) struct Cache {
    documents: VecMap<Hash, Cached>,
    /// The documents in memory, the oldest first.
    document_age: VecDeque<Hash>,
    /// Bytes of all documents in memory.
    document_bytes: usize,
    bodies: VecMap<Hash, Body>,
    /// The bodies in memory, the oldest first.
    body_age: VecDeque<Hash>,
    /// The bodies of rules, the oldest first.
    rules: VecDeque<Body>,
}

#[derive(Debug)]
struct Cached {
    document: Document,
    /// True if the document is on disk, or a write of it has been asked for.
    is_written: bool,
}

impl Cache {
    /// How many documents and how many bodies are in memory.
    pub(super) fn len(&self) -> (usize, usize) {
        (self.documents.len(), self.bodies.len())
    }

    pub(super) fn contains(&self, (content, hash): Key) -> bool {
        match content {
            Content::Document => self.documents.contains_key(&hash),
            Content::Body => self.body(&hash).is_some(),
        }
    }

    pub(super) fn document(&self, hash: &Hash) -> Option<&Document> {
        self.documents.get(hash).map(|cached| &cached.document)
    }

    pub(super) fn body(&self, hash: &Hash) -> Option<&Body> {
        self.bodies.get(hash).or_else(|| self.rules(hash))
    }

    pub(super) fn rules(&self, hash: &Hash) -> Option<&Body> {
        self.rules.iter().find(|body| body.hash() == *hash)
    }

    pub(super) fn newest_rules(&self) -> Option<Hash> {
        self.rules.back().map(Body::hash)
    }

    /// Puts the body of a set of rules into memory, where bodies of readings do not displace it.
    pub(super) fn add_rules(&mut self, body: Body) {
        self.rules.retain(|known| known.hash() != body.hash());
        self.rules.push_back(body);
        if self.rules.len() > RULES_CACHED {
            self.rules.pop_front();
        }
    }

    /// Puts a document into memory, and drops the oldest ones if there are too many. `is_written` says that this one is
    /// on disk.
    pub(super) fn add_document(&mut self, document: Document, is_written: bool) {
        let hash = document.hash();
        match self.documents.get_mut(&hash) {
            Some(cached) => cached.is_written |= is_written,
            None => {
                self.document_bytes += document.bytes().len();
                self.documents.insert(hash, Cached { document, is_written });
                self.document_age.push_back(hash);
            }
        }
        while (self.document_bytes > DOCUMENT_BYTES_CACHED && self.document_age.len() > DOCUMENTS_CACHED_MIN)
            || self.document_age.len() > DOCUMENTS_CACHED
        {
            let Some(old) = self.document_age.pop_front() else { break };
            if let Some(Cached { document, .. }) = self.documents.remove(&old) {
                self.document_bytes -= document.bytes().len();
            }
        }
    }

    /// The record that writes a document of this cache to disk; `None` if that has been done or asked for already.
    pub(super) fn write_document(&mut self, hash: &Hash) -> Option<Record> {
        let cached = self.documents.get_mut(hash)?;
        let was_written = std::mem::replace(&mut cached.is_written, true);
        (!was_written).then(|| Record::Document(cached.document.clone()))
    }

    /// Puts a body into memory, and drops the oldest ones if there are too many.
    pub(super) fn add_body(&mut self, body: Body, retention: &Retention) {
        let hash = body.hash();
        if self.bodies.insert(hash, body).is_none() {
            self.body_age.push_back(hash);
        }
        for _ in BODIES_CACHED..self.body_age.len() {
            let Some(old) = self.body_age.pop_front() else { break };
            // A body that is not on disk stays a little longer: the document that names it may be about to arrive.
            if retention.is_written(&old) || self.body_age.len() > 2 * BODIES_CACHED {
                self.bodies.remove(&old);
            } else {
                self.body_age.push_back(old);
            }
        }
    }

    pub(super) fn drop_body(&mut self, hash: &Hash) {
        self.bodies.remove(hash);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::cluster::archive::tests::{document, regions};
    use sensorctl_values::id::GroupId;

    #[test]
    fn a_few_documents_stay_however_large_and_many_if_they_are_small() {
        let mut large = Cache::default();
        for index in 1..=20 {
            let made = document(GroupId::Top, index, index, None, regions(2000));
            assert!(made.bytes().len() > DOCUMENT_BYTES_CACHED);
            large.add_document(made.clone(), false);
            assert_eq!(large.write_document(&made.hash()), Some(Record::Document(made.clone())));
            assert_eq!(large.write_document(&made.hash()), None);
        }
        assert_eq!(large.len(), (DOCUMENTS_CACHED_MIN, 0));
        let bytes: usize = large.documents.values().map(|cached| cached.document.bytes().len()).sum();
        assert_eq!(large.document_bytes, bytes);
        let mut small = Cache::default();
        for index in 1..=100 {
            small.add_document(document(GroupId::Top, index, index, None, BTreeMap::new()), false);
        }
        assert_eq!(small.len(), (DOCUMENTS_CACHED, 0));
    }
}
