//! Names and layout of the tables, and the checksum around each value.

use redb::TableDefinition;
use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64;

use sensorctl_core::interface::hard_state::LAYOUT;

/// Single values by name: see the constants below.
pub(crate) const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");
/// Hard states by group.
pub(crate) const HARD: TableDefinition<&str, &[u8]> = TableDefinition::new("hard");
/// Documents by hash. They and the bodies may be compressed.
pub(super) const DOCUMENTS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("documents");
/// Packed bodies by hash.
pub(super) const BODIES: TableDefinition<&[u8], &[u8]> = TableDefinition::new("bodies");
/// Committed document hashes by group and index.
pub(crate) const LEDGER: TableDefinition<(&str, u64), &[u8]> = TableDefinition::new("ledger");
/// `HeldBody` by body hash.
pub(super) const HELD: TableDefinition<&[u8], &[u8]> = TableDefinition::new("held");
/// Own entries by channel: see `own`.
pub(crate) const OWN: TableDefinition<&str, &[u8]> = TableDefinition::new("own");
/// The key of the snapshot in `OWN`. It is not a valid channel name.
pub(crate) const OWN_SNAPSHOT: &str = "";

/// Layout of the store; a newer one is refused.
pub(super) const FORMAT: &str = "format";
/// The data directory's 128-bit id.
pub(crate) const STORE_ID: &str = "store_id";
/// The cluster it belongs to.
pub(super) const CLUSTER: &str = "cluster";
/// The hybrid clock's high-water mark, far ahead: see `marks`.
pub(crate) const CLOCK_MARK: &str = "clock_mark";
/// The exact high-water mark, and when it was written.
pub(crate) const CLOCK_NEAR: &str = "clock_near";
/// The journal's round: see `journal`.
pub(crate) const JOURNAL: &str = "journal";
/// A round, and the length that the journal's file had at its start; 0 if the journal is sealed.
pub(crate) const JOURNAL_LEN: &str = "journal_len";
/// The number of entries in the snapshot of own entries.
pub(crate) const OWN_SNAPSHOT_LEN: &str = "own_snapshot_len";
/// Where members were last seen.
pub(crate) const LAST_SEEN: &str = "last_seen";
/// Key prefix of roster entries; the entry's subject follows.
pub(super) const ROSTER: &str = "roster/";
/// How far each ledger has been pruned: see `prune`.
pub(crate) const PRUNED_UP_TO: &str = "thinned";

/// The newest layout: see `layout`.
pub(crate) const FORMAT_VERSION: u32 = LAYOUT;

/// A value that fails its checksum or does not parse: changed outside this program.
#[derive(Debug, thiserror::Error)]
#[error("{what} is corrupt: {why}")]
pub(super) struct Corrupt {
    pub what: String,
    pub why: String,
}

/// The checksum, followed by the JSON of `value`.
pub(super) fn seal<T: Serialize>(value: &T) -> Vec<u8> {
    let json = serde_json::to_vec(value).expect("the type serializes to JSON");
    let mut sealed = xxh3_64(&json).to_le_bytes().to_vec();
    sealed.extend_from_slice(&json);
    sealed
}

/// Verifies and parses a value produced by [`seal`].
///
/// # Errors
/// [`Corrupt`] if the checksum does not fit or the JSON is another type's.
pub(crate) fn unseal<T: DeserializeOwned>(what: &str, sealed: &[u8]) -> Result<T, Corrupt> {
    let corrupt = |why: String| Corrupt { what: what.to_owned(), why };
    let Some((sum, json)) = sealed.split_first_chunk::<8>() else {
        return Err(corrupt("shorter than its checksum".into()));
    };
    if xxh3_64(json) != u64::from_le_bytes(*sum) {
        return Err(corrupt("its checksum does not match".into()));
    }
    serde_json::from_slice(json).map_err(|error| corrupt(error.to_string()))
}
