//! The header of a sealed block. It has the hashes of the previous block and of the payload, so the payload can be
//! pruned without breaking the proof.

use serde::{Deserialize, Serialize};

use sensorctl_values::id::{Hash, NodeId, StoreId};
use sensorctl_values::time::Wall;

/// What the payload of a block holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// Samples as they were taken: see [`unpack`](super::unpack).
    Raw,
    /// A row for each minute: see [`unpack_rows`](super::unpack_rows).
    Minute,
    /// A row for each hour.
    Hour,
}

/// A block's metadata. Fields are serialized in this order, and the id is computed from those bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The gateway that sealed it.
    pub node: NodeId,
    /// The store it was sealed in, which has one chain of blocks.
    pub store: StoreId,
    /// Its number in that chain; the first is 1.
    pub number: u64,
    /// Id of the block before; of the first, [`Header::no_parent`].
    pub parent: Hash,
    /// What the payload holds.
    pub kind: Kind,
    /// The earliest time in the block; for rows, the start of their period. Late readings predate the previous block's
    /// end.
    pub from: Wall,
    /// The latest time in the block; for rows, the last instant of their period.
    pub to: Wall,
    /// Samples or rows in it.
    pub count: u64,
    /// Length of the payload, in bytes.
    pub len: u64,
    /// SHA-256 of the payload.
    pub payload: Hash,
}

/// The contents of a new block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sealed {
    /// Samples or rows.
    pub kind: Kind,
    /// See [`Header::payload`].
    pub payload: Vec<u8>,
    /// See [`Header::from`].
    pub from: Wall,
    /// See [`Header::to`].
    pub to: Wall,
    /// Number of samples or rows.
    pub count: u64,
}

impl Header {
    /// The parent of a chain's first block: the hash of empty input.
    pub fn no_parent() -> Hash {
        Hash::of(&[])
    }

    /// The block's identity: SHA-256 of the header as compact JSON.
    ///
    /// # Panics
    /// If the header cannot be written as JSON, which no value of it can cause.
    pub fn id(&self) -> Hash {
        Hash::of(&serde_json::to_vec(self).expect("a header is JSON"))
    }

    /// True if these bytes are the payload that was sealed.
    pub fn holds(&self, payload: &[u8]) -> bool {
        self.len == payload.len() as u64 && self.payload == Hash::of(payload)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> Header {
        Header {
            node: NodeId::new("gw-1").unwrap(),
            store: StoreId(7),
            number: 1,
            parent: Header::no_parent(),
            kind: Kind::Raw,
            from: Wall::from_millis(1_700_000_000_000),
            to: Wall::from_millis(1_700_003_599_000),
            count: 3600,
            len: 3,
            payload: Hash::of(b"abc"),
        }
    }

    #[test]
    fn the_bytes_of_a_header_and_so_its_id_never_change() {
        let json = serde_json::to_string(&header()).unwrap();
        assert_eq!(
            json,
            concat!(
                r#"{"node":"gw-1","store":"00000000000000000000000000000007","number":1,"#,
                r#""parent":"e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855","kind":"raw","#,
                r#""from":1700000000000,"to":1700003599000,"count":3600,"len":3,"#,
                r#""payload":"ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"}"#
            )
        );
        assert_eq!(header().id(), Hash::of(json.as_bytes()));
        assert_eq!(serde_json::from_str::<Header>(&json).unwrap(), header());
    }

    #[test]
    fn a_header_knows_its_payload_by_length_and_hash() {
        assert!(header().holds(b"abc"));
        assert!(!header().holds(b"abd"));
        assert!(!Header { len: 4, ..header() }.holds(b"abc"));
    }
}
