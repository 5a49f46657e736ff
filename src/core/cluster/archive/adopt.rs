//! What is written to disk and what is dropped from it when a document is accepted or committed.

use crate::cluster::archive::Archive;
use crate::cluster::consensus::Documents;
use crate::data::ledger::document::Document;
use crate::interface::hard_state::{HeldBody, Record};
use sensorctl_values::id::{Hash, RegionId};

impl Documents for Archive {
    fn document(&self, hash: &Hash) -> Option<Document> {
        self.cache.document(hash).cloned()
    }

    fn has_body(&self, hash: &Hash) -> bool {
        self.holds_body(hash)
    }

    fn has_rules(&self, hash: &Hash) -> bool {
        self.cache.body(hash).is_some()
    }

    fn is_body_arriving_slowly(&self, hash: &Hash) -> bool {
        self.slow_bodies().any(|(slow, _)| slow == hash)
    }

    fn adopt(&mut self, document: &Document) -> Vec<Record> {
        self.cache.add_document(document.clone(), false);
        let mut records: Vec<Record> = self.cache.write_document(&document.hash()).into_iter().collect();
        records.extend(self.adopt_rules(document));
        if let Some(hash) = document.header().body {
            self.retention.want(hash, document.header().index);
            if !self.retention.is_written(&hash)
                && let Some(body) = self.cache.body(&hash)
            {
                records.push(Record::Body(body.clone()));
                self.retention.write(hash);
            }
        }
        records
    }
}

impl Archive {
    /// A document of this region is committed. Returns the records that keep its body and drop bodies that are not kept
    /// any longer. `accepted` is the body of the accepted document. It stays however old it is: this node may have to
    /// propose that document again, and must then be able to send its body.
    pub(crate) fn on_committed(&mut self, document: &Document, accepted: Option<Hash>) -> Vec<Record> {
        let Some(hash) = document.header().body else { return Vec::new() };
        let (stored, gone) = self.retention.on_committed(document, hash, accepted);
        self.keep_and_drop(stored, gone)
    }

    /// A global document is committed. If it names a checkpoint of `region` whose body is held, that body is kept for
    /// as long as the global document is among the newest. Returns the records, as [`Archive::on_committed`] does.
    pub(crate) fn on_global(&mut self, document: &Document, region: &RegionId) -> Vec<Record> {
        let referenced = document.header().regions.get(region).and_then(|at| self.cache.document(&at.hash));
        let retained = referenced.and_then(|referenced| self.retention.on_referenced(document, referenced));
        retained.map(|(stored, gone)| self.keep_and_drop(stored, gone)).unwrap_or_default()
    }

    fn keep_and_drop(&mut self, stored: HeldBody, gone: Vec<Hash>) -> Vec<Record> {
        for hash in &gone {
            self.cache.drop_body(hash);
        }
        std::iter::once(Record::KeepBody(stored)).chain(gone.into_iter().map(Record::DropBody)).collect()
    }
}
