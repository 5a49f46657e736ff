//! The journal beside a store: small batches go there first, since a flash card wears out by pages written.
//!
//! One commit of the store writes six pages or more of 4 kB, however little changes. A batch in the journal mostly
//! takes one. The store's own file gets all of them at once when the journal is full, and when the store is opened.
//!
//! Each batch is prefixed with its length and checksum. The first checksum is seeded with a number in the store's main
//! file, and each later one with its predecessor. So leftovers of earlier rounds are never replayed, and the journal
//! can be overwritten from its start.
//!
//! A last batch torn by a crash counts as never written, since it was not acknowledged. A damaged batch followed by a
//! valid one of the same round was durable, so the store is corrupt.
//!
//! Invariant: the store's main file plus its journal contain everything acknowledged as durable.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Longest journal, in bytes.
pub(super) const JOURNAL_BYTES: usize = 512 * 1024;
/// A larger batch goes straight to the store's main file, to avoid writing it twice.
const BATCH_BYTES_MAX: usize = 32 * 1024;
/// Round, length, length again, and checksum.
const HEAD_BYTES: usize = 20;
const PAGE_BYTES: usize = 4096;

/// The journal, open for writing.
#[derive(Debug)]
pub(super) struct Journal {
    file: File,
    /// Where the next batch goes.
    end: usize,
    /// Identifies the batches since the journal's last restart.
    round: u32,
    /// Seed of the next batch's checksum.
    chain: u64,
    /// Whether batches are synced.
    syncs: bool,
}

impl Journal {
    /// The journal that belongs to the store in this file.
    pub(crate) fn path_of(store: &Path) -> PathBuf {
        let mut path = store.as_os_str().to_owned();
        path.push(".journal");
        path.into()
    }

    /// Opens a journal with this checksum seed and reads its batches. With `is_new`, creates a missing file.
    ///
    /// # Errors
    /// If the file cannot be read or, unless `is_new`, is gone. [`io::ErrorKind::InvalidData`] if a batch is damaged that
    /// was durable.
    pub(super) fn open(path: &Path, chain: u64, is_new: bool, syncs: bool) -> io::Result<(Self, Vec<Vec<u8>>)> {
        let mut file = OpenOptions::new().read(true).write(true).create(is_new).truncate(false).open(path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let mut journal = Self { file, end: 0, round: chain as u32, chain, syncs };
        let mut batches = Vec::new();
        while let Some(batch) = journal.next_in(&bytes) {
            batches.push(batch);
        }
        if journal.has_batch_after_damage(&bytes) {
            Err(io::ErrorKind::InvalidData.into())
        } else {
            Ok((journal, batches))
        }
    }

    /// Whether a valid batch follows the unreadable one. Either length may be correct, as may either the stored or the
    /// computed checksum.
    fn has_batch_after_damage(&self, bytes: &[u8]) -> bool {
        let Some((_, lengths, sum, rest)) = head(bytes.get(self.end..).unwrap_or_default()) else { return false };
        lengths.iter().filter_map(|length| rest.get(..*length)).any(|batch| {
            let behind = self.end + HEAD_BYTES + batch.len();
            [sum, xxh3_64_with_seed(batch, self.chain)]
                .into_iter()
                .any(|chain| valid_batch(bytes, behind, self.round, chain).is_some())
        })
    }

    fn next_in(&mut self, bytes: &[u8]) -> Option<Vec<u8>> {
        let (batch, sum) = valid_batch(bytes, self.end, self.round, self.chain)?;
        self.end = self.end + HEAD_BYTES + batch.len();
        self.chain = sum;
        Some(batch.to_vec())
    }

    /// Fills the file with zeros to its full length. Syncing a file that grows also writes the file system's own journal.
    pub(crate) fn preallocate(&self) {
        let Ok(metadata) = self.file.metadata() else { return };
        // Page by page, or the kernel would cache and account for it in larger units. On a full disk it stays shorter.
        let mut offsets = (metadata.len()..JOURNAL_BYTES as u64).step_by(PAGE_BYTES);
        let _ = offsets.try_for_each(|offset| self.file.write_all_at(&[0; PAGE_BYTES], offset));
    }

    /// Whether a batch of this length fits.
    pub(super) fn takes(&self, length: usize) -> bool {
        length <= BATCH_BYTES_MAX && self.end + HEAD_BYTES + length <= JOURNAL_BYTES
    }

    /// Writes a batch after all earlier ones, and returns once all of them are on the disk.
    ///
    /// # Errors
    /// If the write fails. The batch may be found by the next start, or not.
    pub(super) fn append(&mut self, batch: &[u8]) -> io::Result<()> {
        if !batch.is_empty() {
            let sum = xxh3_64_with_seed(batch, self.chain);
            let length = (batch.len() as u32).to_le_bytes();
            let bytes = [&self.round.to_le_bytes()[..], &length, &length, &sum.to_le_bytes(), batch].concat();
            self.file.write_all_at(&bytes, self.end as u64)?;
            self.end += bytes.len();
            self.chain = sum;
        }
        if self.syncs { self.file.sync_data() } else { Ok(()) }
    }

    /// Restarts the journal, once the store's main file has all batches and this seed.
    pub(super) fn restart(&mut self, chain: u64) {
        self.end = 0;
        self.round = chain as u32;
        self.chain = chain;
    }
}

/// The round, both lengths, the checksum, and what follows them.
fn head(bytes: &[u8]) -> Option<(u32, [usize; 2], u64, &[u8])> {
    let (round, bytes) = bytes.split_first_chunk()?;
    let (first, rest) = bytes.split_first_chunk()?;
    let (second, rest) = rest.split_first_chunk()?;
    let (sum, rest) = rest.split_first_chunk()?;
    let lengths = [first, second].map(|length| u32::from_le_bytes(*length) as usize);
    Some((u32::from_le_bytes(*round), lengths, u64::from_le_bytes(*sum), rest))
}

/// The batch at this offset and its checksum, if it is intact, of this round, and continues this chain.
fn valid_batch(bytes: &[u8], at: usize, round: u32, chain: u64) -> Option<(&[u8], u64)> {
    let (found, lengths, sum, rest) = head(bytes.get(at..)?)?;
    let is_complete = |batch: &&[u8]| !batch.is_empty() && lengths[0] == lengths[1] && found == round;
    let batch = rest.get(..lengths[0]).filter(is_complete)?;
    (xxh3_64_with_seed(batch, chain) == sum).then_some((batch, sum))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(path: &Path, chain: u64) -> Vec<Vec<u8>> {
        Journal::open(path, chain, false, true).unwrap().1
    }

    #[test]
    fn batches_are_found_again_and_those_of_earlier_rounds_are_not() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        assert!(Journal::open(&path, 1, false, true).is_err());
        let (mut journal, found) = Journal::open(&path, 1, true, true).unwrap();
        assert!(found.is_empty());
        for batch in [&b"one"[..], b"", b"two", b"three"] {
            journal.append(batch).unwrap();
        }
        assert_eq!(read(&path, 1), [&b"one"[..], b"two", b"three"]);
        assert!(read(&path, 2).is_empty());
        journal.restart(2);
        // The new record is as long as the first one, so the second one still follows it in the file.
        journal.append(b"new").unwrap();
        assert_eq!(read(&path, 2), [b"new"]);
        assert!(read(&path, 1).is_empty());
    }

    #[test]
    fn a_batch_that_was_cut_short_ends_the_journal_and_the_next_takes_its_place() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let (mut journal, _) = Journal::open(&path, 1, true, true).unwrap();
        journal.append(b"whole").unwrap();
        journal.append(b"torn").unwrap();
        let length = std::fs::metadata(&path).unwrap().len();
        OpenOptions::new().write(true).open(&path).unwrap().set_len(length - 1).unwrap();
        let (mut journal, found) = Journal::open(&path, 1, false, true).unwrap();
        assert_eq!(found, [b"whole"]);
        journal.append(b"next").unwrap();
        assert_eq!(read(&path, 1), [&b"whole"[..], b"next"]);
    }

    #[test]
    fn a_preallocated_journal_keeps_its_batches_and_its_length() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let (mut journal, _) = Journal::open(&path, 1, true, true).unwrap();
        journal.append(b"before").unwrap();
        journal.preallocate();
        let length = path.metadata().unwrap().len();
        journal.append(b"after").unwrap();
        assert_eq!(read(&path, 1), [&b"before"[..], b"after"]);
        assert_eq!(path.metadata().unwrap().len(), length);
    }

    #[test]
    fn a_journal_accepts_small_batches_until_it_is_full() {
        let dir = tempfile::tempdir().unwrap();
        let (mut journal, _) = Journal::open(&dir.path().join("journal"), 1, true, false).unwrap();
        assert!(journal.takes(BATCH_BYTES_MAX) && !journal.takes(BATCH_BYTES_MAX + 1));
        while journal.takes(1000) {
            journal.append(&[7; 1000]).unwrap();
        }
        assert!(journal.end <= JOURNAL_BYTES && journal.end + HEAD_BYTES + 1000 > JOURNAL_BYTES);
    }

    #[test]
    fn a_damaged_durable_batch_is_not_mistaken_for_the_end() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let (mut journal, _) = Journal::open(&path, 1, true, true).unwrap();
        for batch in [&b"first"[..], b"second", b"last"] {
            journal.append(batch).unwrap();
        }
        let intact = std::fs::read(&path).unwrap();
        let (last, end) = (journal.end - HEAD_BYTES - 4, journal.end);
        for at in 0..end {
            let mut damaged = intact.clone();
            damaged[at] ^= 1;
            std::fs::write(&path, &damaged).unwrap();
            match Journal::open(&path, 1, false, true) {
                Ok((_, found)) => assert!(at >= last && found.len() == 2, "byte {at}: {} batches", found.len()),
                Err(error) => assert!(at < last && error.kind() == io::ErrorKind::InvalidData, "byte {at}: {error}"),
            }
        }
    }
}
