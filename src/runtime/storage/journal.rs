//! The journal beside a store: small batches go there first, since a flash card wears out by pages written.
//!
//! One commit of the store writes six pages or more of 4 kB, however little changes. A batch in the journal mostly
//! takes one. The store's own file gets all of them at once when the journal is full, and when the store is opened.
//!
//! The batches between two such commits are a *round*, whose number is in the store's main file. Each batch is prefixed with
//! its round, length and checksum. The first checksum is seeded with the round's number, and each later one with its
//! predecessor. So leftovers of earlier rounds are never replayed, and the journal can be overwritten from its start.
//!
//! A last batch torn by a crash counts as never written, since it was not acknowledged. [`JournalError`] lists what no
//! crash leaves behind. Versions up to 0.1.2 write the same format, but draw each round's number at random.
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
/// The first batch of each round. It changes nothing: it deletes the empty key, which the table `meta` never has.
const ROUND_START: [u8; 9] = [0, 0, 0, 0, 0, 0xFF, 0xFF, 0xFF, 0xFF];

/// Why a journal cannot be replayed. In all cases but `Io`, acknowledged writes may be lost.
#[derive(Debug, thiserror::Error)]
pub(super) enum JournalError {
    #[error("its journal is gone")]
    Missing,
    #[error("its journal is cut short")]
    Truncated,
    /// The beginning is erased, or a batch of this round follows one that cannot be read.
    #[error("its journal is damaged")]
    Damaged,
    /// The journal is of a later round. redb takes a damaged last commit for a torn one, and falls back to the one before.
    #[error("its file is older than its journal")]
    StoreIsOlder,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The journal, open for writing.
#[derive(Debug)]
pub(super) struct Journal {
    file: File,
    /// Where the next batch goes.
    end: usize,
    /// The number of the present round. Batches have its low 32 bits.
    round: u64,
    /// Seed of the next batch's checksum.
    chain: u64,
    /// Whether batches are synced.
    syncs: bool,
    /// The length that the file has on the disk for certain. 0 if the journal is sealed, and takes no batches.
    durable_len: u64,
}

impl Journal {
    /// The journal that belongs to the store in this file.
    pub(crate) fn path_of(store: &Path) -> PathBuf {
        let mut path = store.as_os_str().to_owned();
        path.push(".journal");
        path.into()
    }

    /// Opens the journal of this round and reads its batches.
    ///
    /// `expected_len` is the [`Journal::durable_len`] at the round's start; `None` if 0.1.2 or older began the round.
    /// With `Some(0)`, a missing file is created.
    pub(super) fn open(
        path: &Path,
        round: u64,
        expected_len: Option<u64>,
        syncs: bool,
    ) -> Result<(Self, Vec<Vec<u8>>), JournalError> {
        let opened =
            OpenOptions::new().read(true).write(true).create(expected_len == Some(0)).truncate(false).open(path);
        let mut file = match opened {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(JournalError::Missing),
            opened => opened?,
        };
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;

        let mut journal = Self { file, end: 0, round, chain: round, syncs, durable_len: 0 };
        let mut batches: Vec<Vec<u8>> = std::iter::from_fn(|| journal.next_in(&bytes)).collect();
        batches.retain(|batch| *batch != ROUND_START);
        journal.check_rest(&bytes, expected_len.unwrap_or(0) as usize)?;

        if syncs {
            journal.preallocate();
        }
        journal.append(if journal.end == 0 { &ROUND_START } else { &[] })?;
        journal.durable_len = journal.file.metadata()?.len();
        Ok((journal, batches))
    }

    /// Fails unless a crash can explain why no more batches can be read.
    fn check_rest(&self, bytes: &[u8], expected_len: usize) -> Result<(), JournalError> {
        if bytes.len() < expected_len.min(self.end + HEAD_BYTES + BATCH_BYTES_MAX) {
            return Err(JournalError::Truncated);
        }

        if let Some((round, lengths, ..)) = head(bytes) {
            let later = self.round.wrapping_add(round.wrapping_sub(self.round as u32).into());
            if later != self.round && valid_batch(bytes, 0, round, later).is_some() {
                return Err(JournalError::StoreIsOlder);
            }
            if expected_len > 0 && !lengths.into_iter().any(is_batch_length) {
                return Err(JournalError::Damaged);
            }
        }

        // A batch is written only when its predecessor is durable, so its head alone is proof.
        let rest = bytes.get(self.end + HEAD_BYTES..).unwrap_or_default();
        let round = (self.round as u32).to_le_bytes();
        let candidates = rest.windows(HEAD_BYTES).filter(|window| window[0] == round[0] && window.starts_with(&round));
        if candidates.filter_map(head).any(|(_, [length, again], ..)| length == again && is_batch_length(length)) {
            return Err(JournalError::Damaged);
        }
        Ok(())
    }

    fn next_in(&mut self, bytes: &[u8]) -> Option<Vec<u8>> {
        let (batch, sum) = valid_batch(bytes, self.end, self.round as u32, self.chain)?;
        self.end = self.end + HEAD_BYTES + batch.len();
        self.chain = sum;
        Some(batch.to_vec())
    }

    /// Fills the file with zeros to its full length. Syncing a file that grows also writes the file system's own journal.
    fn preallocate(&self) {
        let Ok(metadata) = self.file.metadata() else { return };
        // Page by page, or the kernel would cache and account for it in larger units. On a full disk it stays shorter.
        let mut offsets = (metadata.len()..JOURNAL_BYTES as u64).step_by(PAGE_BYTES);
        let _ = offsets.try_for_each(|offset| self.file.write_all_at(&[0; PAGE_BYTES], offset));
    }

    /// Whether a batch of this length fits.
    pub(super) fn takes(&self, length: usize) -> bool {
        self.durable_len > 0 && length <= BATCH_BYTES_MAX && self.end + HEAD_BYTES + length <= JOURNAL_BYTES
    }

    /// Writes a batch after all earlier ones, and returns once all of them are on the disk.
    ///
    /// # Errors
    /// If the write fails. The batch may be found by the next start, or not.
    pub(super) fn append(&mut self, batch: &[u8]) -> io::Result<()> {
        if !batch.is_empty() {
            self.write(batch)?;
        }
        if self.syncs { self.file.sync_data() } else { Ok(()) }
    }

    fn write(&mut self, batch: &[u8]) -> io::Result<()> {
        let sum = xxh3_64_with_seed(batch, self.chain);
        let length = (batch.len() as u32).to_le_bytes();
        let bytes = [&(self.round as u32).to_le_bytes()[..], &length, &length, &sum.to_le_bytes(), batch].concat();
        self.file.write_all_at(&bytes, self.end as u64)?;
        self.end += bytes.len();
        self.chain = sum;
        Ok(())
    }

    /// What the next start may expect of the file's length.
    pub(super) fn durable_len(&self) -> u64 {
        self.durable_len
    }

    /// Takes no more batches, so that the next start needs nothing of later rounds.
    pub(super) fn seal(&mut self) {
        self.durable_len = 0;
    }

    pub(super) fn next_round(&self) -> u64 {
        self.round.wrapping_add(1)
    }

    /// Begins the next round, once the store's main file has all batches and that round's number.
    pub(super) fn restart(&mut self) -> io::Result<()> {
        self.end = 0;
        self.round = self.next_round();
        self.chain = self.round;
        // This needs no sync of its own: it shares a sector with the head of the next batch.
        self.write(&ROUND_START)
    }
}

fn is_batch_length(length: usize) -> bool {
    (1..=BATCH_BYTES_MAX).contains(&length)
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
    let batch = rest.get(..lengths[0])?;
    let has_valid_head = !batch.is_empty() && lengths[0] == lengths[1] && found == round;
    (has_valid_head && xxh3_64_with_seed(batch, chain) == sum).then_some((batch, sum))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(path: &Path, chain: u64) -> Vec<Vec<u8>> {
        Journal::open(path, chain, None, true).unwrap().1
    }

    #[test]
    fn batches_are_found_again_and_those_of_earlier_rounds_are_not() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        assert!(Journal::open(&path, 1, None, true).is_err());
        let (mut journal, found) = Journal::open(&path, 1, Some(0), true).unwrap();
        assert!(found.is_empty());
        for batch in [&b"one"[..], b"", b"two", b"three"] {
            journal.append(batch).unwrap();
        }
        assert_eq!(read(&path, 1), [&b"one"[..], b"two", b"three"]);
        assert!(read(&path, 2).is_empty());
        journal.restart().unwrap();
        // The new record is as long as the first one, so the second one still follows it in the file.
        journal.append(b"new").unwrap();
        assert_eq!(read(&path, 2), [b"new"]);
        assert!(matches!(Journal::open(&path, 1, None, true), Err(JournalError::StoreIsOlder)));
    }

    #[test]
    fn a_batch_that_was_cut_short_ends_the_journal_and_the_next_takes_its_place() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let (mut journal, _) = Journal::open(&path, 1, Some(0), true).unwrap();
        journal.append(b"whole").unwrap();
        journal.append(b"torn").unwrap();
        let length = journal.end as u64;
        OpenOptions::new().write(true).open(&path).unwrap().set_len(length - 1).unwrap();
        let (mut journal, found) = Journal::open(&path, 1, None, true).unwrap();
        assert_eq!(found, [b"whole"]);
        journal.append(b"next").unwrap();
        assert_eq!(read(&path, 1), [&b"whole"[..], b"next"]);
    }

    #[test]
    fn a_preallocated_journal_keeps_its_batches_and_its_length() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let (mut journal, _) = Journal::open(&path, 1, Some(0), true).unwrap();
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
        let (mut journal, _) = Journal::open(&dir.path().join("journal"), 1, Some(0), false).unwrap();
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
        let (mut journal, _) = Journal::open(&path, 1, Some(0), true).unwrap();
        for batch in [&b"first"[..], b"second", b"last"] {
            journal.append(batch).unwrap();
        }
        let intact = std::fs::read(&path).unwrap();
        let (last, end) = (journal.end - HEAD_BYTES - 4, journal.end);
        for at in 0..end {
            let mut damaged = intact.clone();
            damaged[at] ^= 1;
            std::fs::write(&path, &damaged).unwrap();
            match Journal::open(&path, 1, None, true) {
                Ok((_, found)) => assert!(at >= last && found.len() == 2, "byte {at}: {} batches", found.len()),
                Err(error) => assert!(at < last && matches!(error, JournalError::Damaged), "byte {at}: {error}"),
            }
        }
    }
}
