//! A checkpoint document: JSON made once by its proposer, identified by the SHA-256 of its exact bytes.
//!
//! Invariant: nobody re-serialises a document. [`Document::bytes`] is what was hashed, sent, stored and exported.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::data::alarm::state::Alarms;
use crate::data::fusion::document::Fused;
use crate::data::hlc::{Hlc, Stamp};
use crate::data::ledger::rules::RuleSet;
use crate::data::shared::Shared;
use crate::data::voters::{Voters, VotersError};
use sensorctl_values::id::{GroupId, Hash, Index, NodeId, RegionId, StoreId, Voter};
use sensorctl_values::time::Wall;

pub use crate::data::ledger::counts::Counts;

/// The only protocol version there is so far; part of the genesis and of HELLO.
pub const PROTOCOL_VERSION: u32 = 1;
/// Longest document, in bytes: it must fit a frame.
pub const DOCUMENT_BYTES_MAX: usize = 2 * 1024 * 1024;

/// A document's contents. Fields are serialized in this order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Header {
    /// Whose ledger it belongs to. A genesis belongs to `top` and is index 0 of every region too.
    pub group: GroupId,
    /// Its index in that ledger.
    pub index: Index,
    /// The parent document. For a recovered cluster's genesis, the document it was recovered from.
    pub parent: Option<Hash>,
    /// The last document before it that is retained permanently. None if there is none, or if the first build of 0.1.0
    /// made this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anchor: Option<Anchor>,
    /// When the checkpoint was taken; later than its parent.
    pub taken_at: Stamp,
    /// The leader that made it.
    pub proposer: NodeId,
    /// Who votes from the moment this document is accepted.
    pub voters: Voters,
    /// Only in a global document: regions that have no vote at the top, with their own voters (M2).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metered: BTreeMap<RegionId, BTreeSet<Voter>>,
    /// Only in a global document: the first document of the present epoch of each region that was recovered, as text (H17).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub epochs: BTreeMap<RegionId, String>,
    /// Number of nodes and readings covered.
    pub counts: Counts,
    /// The readings it names: hash of the snapshot body. None in a genesis and in global documents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<Hash>,
    /// Estimates of those readings, with their parameters. `None` if the proposer is configured to make none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fused: Option<Box<Fused>>,
    /// Only in a global document: the newest known committed checkpoint of every region that has one (H4). A removed
    /// region keeps its last entry.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub regions: BTreeMap<RegionId, RegionCheckpoint>,
    /// Only in a region's document, once a flat cluster has created its top level from that region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub top: Option<TopOrigin>,
    /// Only in a region's document: voters that an operator has removed. They vote again on another data directory, or
    /// when an operator allows it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub removed: BTreeSet<Voter>,
    /// Only in a region's document: chains of sealed readings, which are tamper-evident from here on. Chains unchanged
    /// since an earlier document are omitted, except in permanently retained documents.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<Chain>,
    /// Only in a region's document: its alarms, and the losses that have stopped readings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alarms: Option<Box<Alarms>>,
    /// The agreed rules, if the cluster has any. Its estimates were computed with them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<Arc<RuleSet>>,
    /// Only in a genesis: the cluster's identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub genesis: Option<Genesis>,
}

impl Header {
    /// The regions that this global document lists, each with its voters: first those that vote at the top level, then
    /// the metered ones.
    pub fn all_regions(&self) -> impl Iterator<Item = (&RegionId, &BTreeSet<Voter>)> {
        self.voters.regions().iter().chain(&self.metered)
    }

    /// The voters of one of [`Self::all_regions`].
    pub(crate) fn voters_of(&self, region: &RegionId) -> Option<&BTreeSet<Voter>> {
        self.voters.regions().get(region).or_else(|| self.metered.get(region))
    }

    /// True if the region is among [`Self::all_regions`].
    pub fn has_region(&self, region: &RegionId) -> bool {
        self.voters_of(region).is_some()
    }
}

/// A permanently retained document. Later ones reference it, so anchors form a chain without the documents between
/// them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Anchor {
    /// Its index in the ledger.
    pub index: Index,
    /// Its identity.
    pub hash: Hash,
    /// When it was taken.
    pub taken_at: Wall,
}

/// The head of a chain of sealed readings. The newest block links to all earlier ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chain {
    /// The gateway that seals it.
    pub node: NodeId,
    /// The store that it is sealed in.
    pub store: StoreId,
    /// Number of its newest block.
    pub number: u64,
    /// That block's id.
    pub id: Hash,
}

impl Anchor {
    /// True if a document with this anchor and `taken_at` is an anchor itself: the first of its day (UTC).
    pub(crate) fn is_followed(&self, taken_at: Wall) -> bool {
        taken_at.as_millis() / DAY_MS != self.taken_at.as_millis() / DAY_MS
    }
}

const DAY_MS: u64 = 24 * 3_600_000;

/// A region in a global document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionCheckpoint {
    /// Index in the region's ledger; never decreases between global documents.
    pub index: Index,
    /// Identity of the document there.
    pub hash: Hash,
    /// When it was taken, by its proposer's clock.
    pub taken_at: Hlc,
    /// Number of nodes and readings covered.
    pub counts: Counts,
    /// Its age in milliseconds, if the region has not been heard from for long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale_ms: Option<u64>,
    /// Number of its live observers, if its leader reports only to the top-level leader (H13).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observers: Option<u64>,
}

/// In a cluster that began flat, identifies the document of the region's ledger that is also the first document of the
/// top level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TopOrigin {
    /// This very document is index 0 of the top as well.
    Here,
    /// The document with this hash is index 0 of the top.
    At(Hash),
}

/// The identity of a cluster, inside its first document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Genesis {
    /// The cluster's name.
    pub name: String,
    /// Protocol version it was made with.
    pub protocol: u32,
}

/// Why bytes are not a valid document. Nothing was stored; the sender or the store is at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DocumentError {
    /// More than [`DOCUMENT_BYTES_MAX`] bytes.
    #[error("document has {0} bytes; at most {DOCUMENT_BYTES_MAX} are allowed")]
    TooLong(usize),
    /// Not a document's JSON.
    #[error("document is malformed: {0}")]
    Malformed(String),
    /// The bytes do not match the expected hash.
    #[error("document hashes to {found}, not to {expected}")]
    Hash { expected: Hash, found: Hash },
    /// Index above 0 without a parent.
    #[error("document {0} names no parent")]
    NoParent(Index),
}

/// A document: its exact bytes, their hash, and the parsed header. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Document(Arc<Sealed>);

/// Documents that any node of this process holds.
static HELD: Shared<Sealed> = Shared::new();

#[derive(Debug)]
struct Sealed {
    bytes: Arc<str>,
    hash: Hash,
    header: Header,
}

impl PartialEq for Document {
    fn eq(&self, other: &Self) -> bool {
        self.0.hash == other.0.hash
    }
}

impl Eq for Document {}

impl Document {
    /// Serializes a header, once.
    ///
    /// # Panics
    /// If the header cannot be written as JSON, which no value of it can cause.
    pub fn seal(header: Header) -> Self {
        let bytes: Arc<str> = serde_json::to_string(&header).expect("a header is JSON").into();
        let document = Self(Arc::new(Sealed { hash: Hash::of(bytes.as_bytes()), bytes, header }));
        HELD.offer(document.hash(), &document.0);
        document
    }

    /// Makes the first document of a cluster. Every initial voter makes the very same bytes.
    ///
    /// # Errors
    /// [`VotersError`] if a region has no voters or a node is listed twice.
    pub fn genesis(name: &str, voters: BTreeMap<RegionId, Vec<Voter>>) -> Result<Self, VotersError> {
        Self::first(name, voters, None)
    }

    /// Makes the first document of a cluster that goes on from a checkpoint of another, which it names as parent.
    pub fn recovered_genesis(
        name: &str,
        voters: BTreeMap<RegionId, Vec<Voter>>,
        from: &Self,
    ) -> Result<Self, VotersError> {
        Self::first(name, voters, Some(from))
    }

    fn first(name: &str, voters: BTreeMap<RegionId, Vec<Voter>>, from: Option<&Self>) -> Result<Self, VotersError> {
        let voters = voters.into_iter().map(|(region, voters)| (region, voters.into_iter().collect()));
        let voters = Voters::try_from(voters.collect::<BTreeMap<_, BTreeSet<_>>>())?;
        let first = voters.iter().map(|v| v.node.clone()).min().ok_or(VotersError::Empty)?;
        let taken_at = from.map_or(Hlc::ZERO, |from| from.header().taken_at.time.next());
        Ok(Self::seal(Header {
            group: GroupId::Top,
            index: Index(0),
            parent: from.map(Self::hash),
            anchor: None,
            taken_at: Stamp { time: taken_at, node: first.clone() },
            proposer: first,
            voters,
            metered: BTreeMap::new(),
            epochs: BTreeMap::new(),
            counts: Counts::default(),
            body: None,
            fused: None,
            regions: BTreeMap::new(),
            top: None,
            removed: BTreeSet::new(),
            history: Vec::new(),
            alarms: None,
            rules: from.and_then(|from| from.header().rules.clone()),
            genesis: Some(Genesis { name: name.to_owned(), protocol: PROTOCOL_VERSION }),
        }))
    }

    /// Reads a document from bytes of unknown origin.
    pub fn parse(bytes: &str) -> Result<Self, DocumentError> {
        if bytes.len() > DOCUMENT_BYTES_MAX {
            return Err(DocumentError::TooLong(bytes.len()));
        }
        let header: Header =
            serde_json::from_str(bytes).map_err(|error| DocumentError::Malformed(error.to_string()))?;
        if header.index > Index(0) && header.parent.is_none() {
            return Err(DocumentError::NoParent(header.index));
        }
        Ok(Self(Arc::new(Sealed { hash: Hash::of(bytes.as_bytes()), bytes: bytes.into(), header })))
    }

    /// Reads the document that has this very hash.
    ///
    /// # Errors
    /// [`DocumentError`] if the bytes are malformed or another document's.
    pub fn parse_as(bytes: &str, expected: Hash) -> Result<Self, DocumentError> {
        if let Some(cached) = HELD.find(expected).filter(|cached| *cached.bytes == *bytes) {
            return Ok(Self(cached));
        }
        let found = Hash::of(bytes.as_bytes());
        if found != expected {
            return Err(DocumentError::Hash { expected, found });
        }
        let document = Self::parse(bytes)?;
        HELD.offer(expected, &document.0);
        Ok(document)
    }

    /// The exact bytes.
    pub fn bytes(&self) -> &str {
        &self.0.bytes
    }

    /// The exact bytes, as a shared string.
    pub(crate) fn shared_bytes(&self) -> Arc<str> {
        self.0.bytes.clone()
    }

    /// SHA-256 of the bytes.
    pub fn hash(&self) -> Hash {
        self.0.hash
    }

    /// The parsed header.
    pub fn header(&self) -> &Header {
        &self.0.header
    }

    /// True if the document is retained permanently: it is the first of its day (UTC), or has no anchor.
    pub fn is_anchor(&self) -> bool {
        let Header { anchor, taken_at, .. } = self.header();
        anchor.is_none_or(|anchor| anchor.is_followed(taken_at.time.wall()))
    }

    /// The anchor for this document's successor, given this document's `index` in the ledger of `group`. If it comes
    /// from another ledger, its own anchor refers to that ledger.
    pub fn next_anchor(&self, group: &GroupId, index: Index) -> Anchor {
        let own = Anchor { index, hash: self.hash(), taken_at: self.header().taken_at.time.wall() };
        let inherited = if !self.is_anchor() && self.header().group == *group { self.header().anchor } else { None };
        inherited.unwrap_or(own)
    }

    /// Its index in `group`'s ledger: its own, or 0 if a global document founded a region or a region's document the
    /// top. `None` if it is not in that ledger.
    pub fn index_in(&self, group: &GroupId) -> Option<Index> {
        match (&self.header().group, group) {
            (own, group) if own == group => Some(self.header().index),
            (GroupId::Top, GroupId::Region(region)) => self.header().has_region(region).then_some(Index(0)),
            (GroupId::Region(_), GroupId::Top) => (self.header().top == Some(TopOrigin::Here)).then_some(Index(0)),
            _ => None,
        }
    }

    /// The voters of `group` once this document is accepted there; `None` if it is not in that ledger.
    pub fn voters_in(&self, group: &GroupId) -> Option<Voters> {
        match group {
            GroupId::Region(region) if self.header().group == GroupId::Top => {
                let voters = self.header().voters_of(region)?;
                Voters::of_region(region.clone(), voters.iter().cloned()).ok()
            }
            group => self.index_in(group).map(|_| self.header().voters.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn genesis() -> Document {
        let voter = |name: &str, store| Voter { node: NodeId::new(name).unwrap(), store: StoreId(store) };
        let main = RegionId::new("main").unwrap();
        Document::genesis("lab", BTreeMap::from([(main, vec![voter("b", 2), voter("a", 1)])])).unwrap()
    }

    #[test]
    fn a_document_read_back_is_the_same_document() {
        let genesis = genesis();
        let again = Document::parse(genesis.bytes()).unwrap();
        assert_eq!(again.header(), genesis.header());
        assert_eq!(again.hash(), Hash::of(genesis.bytes().as_bytes()));
    }

    #[test]
    fn documents_are_interned_while_referenced() {
        let voter = Voter { node: NodeId::new("a").unwrap(), store: StoreId(1) };
        let own =
            Document::genesis("held-once", BTreeMap::from([(RegionId::new("main").unwrap(), vec![voter])])).unwrap();
        let (bytes, hash) = (own.bytes().to_owned(), own.hash());
        let read = Document::parse_as(&bytes, hash).unwrap();
        assert!(Arc::ptr_eq(&own.0, &read.0));
        drop((own, read));
        assert!(HELD.find(hash).is_none());
        let anew = Document::parse_as(&bytes, hash).unwrap();
        assert!(HELD.find(hash).is_some_and(|held| Arc::ptr_eq(&held, &anew.0)));
    }

    #[test]
    fn a_document_that_names_no_chain_has_no_field_for_them_and_one_that_does_comes_back() {
        let first = genesis();
        assert!(!first.bytes().contains("history"), "{}", first.bytes());
        let chain = Chain { node: NodeId::new("a").unwrap(), store: StoreId(1), number: 7, id: Hash::of(b"block") };
        let naming = Document::seal(Header { history: vec![chain], ..first.header().clone() });
        assert!(
            naming
                .bytes()
                .contains(r#""history":[{"node":"a","store":"00000000000000000000000000000001","number":7,"id":""#)
        );
        assert_eq!(Document::parse(naming.bytes()).unwrap().header(), naming.header());
    }

    #[test]
    fn a_changed_byte_is_found() {
        let genesis = genesis();
        let changed = genesis.bytes().replace("lab", "lob");
        assert!(matches!(Document::parse_as(&changed, genesis.hash()), Err(DocumentError::Hash { .. })));
        assert!(matches!(Document::parse("{}"), Err(DocumentError::Malformed(_))));
    }

    #[test]
    fn a_genesis_is_index_zero_of_each_of_its_regions() {
        let genesis = genesis();
        let main: GroupId = "region:main".parse().unwrap();
        assert_eq!(genesis.index_in(&main), Some(Index(0)));
        assert_eq!(genesis.voters_in(&main).unwrap().len(), 2);
        assert_eq!(genesis.index_in(&"region:other".parse().unwrap()), None);
    }

    #[test]
    fn oversized_or_parentless_documents_are_rejected() {
        let first = genesis();
        let padded = |length: usize| format!("{}{}", first.bytes(), " ".repeat(length - first.bytes().len()));
        assert!(Document::parse(&padded(DOCUMENT_BYTES_MAX)).is_ok());
        for length in [DOCUMENT_BYTES_MAX + 1, DOCUMENT_BYTES_MAX + 2] {
            assert_eq!(Document::parse(&padded(length)).err(), Some(DocumentError::TooLong(length)));
        }
        let second =
            |parent: Option<Hash>| Document::seal(Header { index: Index(1), parent, ..first.header().clone() });
        assert_eq!(Document::parse(second(None).bytes()), Err(DocumentError::NoParent(Index(1))));
        let child = second(Some(first.hash()));
        assert_eq!(Document::parse(child.bytes()), Ok(child));
    }
}
