//! Reads documents, bodies and the ledger while the node runs, verifying each against its key.

use redb::{ReadableDatabase, ReadableTable};

use crate::storage::compression::decompress;
use crate::storage::tables::{Corrupt, unseal};
use crate::storage::{Storage, tables};
use sensorctl_core::data::ledger::body::Body;
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::data::state::entry::{Entry, Key};
use sensorctl_core::interface::hard_state::Position;
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::{GroupId, Hash, Index};
use sensorctl_values::vec_map::VecSet;

/// Why stored data could not be read. The node continues; peers may have it.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// An I/O or redb error.
    #[error("store cannot be read: {0}")]
    Store(String),
    /// The bytes fail verification.
    #[error("stored {what} is corrupt: {why}")]
    Corrupt { what: String, why: String },
}

impl ReadError {
    pub(super) fn corrupt(Corrupt { what, why }: Corrupt) -> Self {
        Self::Corrupt { what, why }
    }
}

pub(super) fn store(error: impl Into<redb::Error>) -> ReadError {
    ReadError::Store(error.into().to_string())
}

impl Storage {
    /// The document of this hash.
    ///
    /// # Errors
    /// [`ReadError`] if the disk fails or the bytes are not the document's.
    pub fn document(&self, hash: &Hash) -> Result<Option<Document>, ReadError> {
        if let Some(memory) = self.memory() {
            return Ok(memory.documents.get(hash).cloned());
        }

        let read = self.db().begin_read().map_err(store)?;
        let table = read.open_table(tables::DOCUMENTS).map_err(store)?;
        let Some(bytes) = table.get(&hash.as_bytes()[..]).map_err(store)? else { return Ok(None) };

        let corrupt = |why: String| ReadError::Corrupt { what: format!("document {}", hash.short()), why };
        let bytes = decompress("document", bytes.value()).map_err(|error| corrupt(error.why))?;
        let text = std::str::from_utf8(&bytes).map_err(|error| corrupt(error.to_string()))?;
        Document::parse_as(text, *hash).map(Some).map_err(|error| corrupt(error.to_string()))
    }

    /// The bytes that the document of this hash takes on disk; 0 if it is not there.
    pub fn document_bytes(&self, hash: &Hash) -> Result<u64, ReadError> {
        if self.dir.is_none() {
            return Ok(0);
        }
        let table = self.db().begin_read().map_err(store)?.open_table(tables::DOCUMENTS).map_err(store)?;
        Ok(table.get(&hash.as_bytes()[..]).map_err(store)?.map_or(0, |stored| stored.value().len() as u64))
    }

    /// The body of this hash.
    ///
    /// # Errors
    /// [`ReadError`] if the disk fails or the bytes are not the body's.
    pub fn body(&self, hash: &Hash) -> Result<Option<Body>, ReadError> {
        if let Some(memory) = self.memory() {
            return Ok(memory.bodies.get(hash).cloned());
        }

        let read = self.db().begin_read().map_err(store)?;
        let table = read.open_table(tables::BODIES).map_err(store)?;
        let Some(bytes) = table.get(&hash.as_bytes()[..]).map_err(store)? else { return Ok(None) };

        let corrupt = |why: String| ReadError::Corrupt { what: format!("body {}", hash.short()), why };
        let bytes = decompress("body", bytes.value()).map_err(|error| corrupt(error.why))?;
        Body::from_packed(&bytes[..], *hash).map(Some).map_err(|error| corrupt(error.to_string()))
    }

    /// The fusion rules with which a checkpoint's estimates of these readings were made. `None` if it has no estimates,
    /// or its rules are not stored or are of a newer version.
    pub fn fusion_rules(&self, document: &Document, readings: &[(Key, Entry)]) -> Result<Option<Rules>, ReadError> {
        let body = document.rules_body().map(|hash| self.body(&hash)).transpose()?.flatten();
        let set = body.and_then(|body| document.header().rules.as_ref()?.resolve(&body));
        let origins: VecSet<&str> = readings.iter().map(|(key, _)| key.origin.as_str()).collect();
        let fused = document.estimates_with(set.as_deref(), |node| origins.contains(node));
        Ok(fused.ok().flatten().and_then(|fused| Rules::new(fused.params).ok()))
    }

    /// Whether the body with this hash is stored.
    pub fn holds_body(&self, hash: &Hash) -> Result<bool, ReadError> {
        if let Some(memory) = self.memory() {
            return Ok(memory.bodies.contains_key(hash));
        }
        let read = self.db().begin_read().map_err(store)?;
        let table = read.open_table(tables::BODIES).map_err(store)?;
        Ok(table.get(&hash.as_bytes()[..]).map_err(store)?.is_some())
    }

    /// The committed position at `index` of a group's ledger.
    pub fn position(&self, group: &GroupId, index: Index) -> Result<Option<Position>, ReadError> {
        Ok(self.positions(group, index, index)?.pop())
    }

    /// Committed positions of a group's ledger between two indices, both included, ascending.
    pub fn positions(&self, group: &GroupId, from: Index, to: Index) -> Result<Vec<Position>, ReadError> {
        if from > to {
            return Ok(Vec::new());
        }
        if let Some(memory) = self.memory() {
            return Ok(memory.positions(group, from..=to).collect());
        }

        let read = self.db().begin_read().map_err(store)?;
        let table = read.open_table(tables::LEDGER).map_err(store)?;
        let name = group.to_string();
        let range = table.range((name.as_str(), from.get())..=(name.as_str(), to.get())).map_err(store)?;
        range
            .map(|item| {
                let (ledger_key, hash) = item.map_err(store)?;
                let hash = unseal("ledger", hash.value()).map_err(ReadError::corrupt)?;
                Ok(Position { index: Index(ledger_key.value().1), hash })
            })
            .collect()
    }

    /// The newest committed position of a group's ledger on disk.
    pub fn newest(&self, group: &GroupId) -> Result<Option<Position>, ReadError> {
        if let Some(memory) = self.memory() {
            return Ok(memory.positions(group, Index(0)..=Index(u64::MAX)).next_back());
        }
        let read = self.db().begin_read().map_err(store)?;
        let table = read.open_table(tables::LEDGER).map_err(store)?;
        let name = group.to_string();
        let last = table.range((name.as_str(), 0)..=(name.as_str(), u64::MAX)).map_err(store)?.next_back();
        let Some(last) = last.transpose().map_err(store)? else { return Ok(None) };
        self.position(group, Index(last.0.value().1))
    }
}
