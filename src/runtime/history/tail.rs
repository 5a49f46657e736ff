//! Unsealed segments on disk: this gateway's tail in one pair of files, and replicas of other tails in another.
//!
//! The tail is written often, so records are page-aligned: flash wears per page written, and most records fit
//! in one. Two files alternate. When a block has covered most of one, the next record overwrites the other in place
//! from its start, with all remaining segments. So one file is always complete, whenever the power fails.
//!
//! A file grows by many zero-filled pages at a time, since each extension doubles what the file system writes.
//!
//! ```text
//! checksum of all that follows    8 bytes
//! round                           8 bytes, incremented at each switch of files
//! length                          4 bytes
//! segments, packed                each: incarnation, number, length, samples; replicas start with gateway and store
//! ```

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use crate::history::folder::Folder;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::interface::keeping::{Segment, TailPosition};
use sensorctl_values::id::{ChainId, NodeId, StoreId};

/// The smallest write of a flash card.
pub(super) const PAGE_BYTES: usize = 4096;
const HEAD_BYTES: usize = 20;
/// Switch files beyond this length, even if no block has covered anything.
const FILE_BYTES_MAX: usize = 4 << 20;
/// The increment by which the files grow.
const GROWTH_BYTES: usize = 64 << 10;

/// The owner of the segments in a pair of files.
pub(super) trait Owner: Clone + Ord + Sized {
    const FILES: [&str; 2];
    /// Whether dropped segments may reappear after a restart.
    const READS_ALL_ROUNDS: bool;

    fn put(&self, bytes: &mut Vec<u8>);
    fn take(bytes: &[u8]) -> Option<(Self, &[u8])>;
}

/// The local store, as owner of its own tail.
impl Owner for () {
    const FILES: [&str; 2] = ["tail-0", "tail-1"];
    const READS_ALL_ROUNDS: bool = true;

    fn put(&self, _: &mut Vec<u8>) {}

    fn take(bytes: &[u8]) -> Option<(Self, &[u8])> {
        Some(((), bytes))
    }
}

impl Owner for ChainId {
    const FILES: [&str; 2] = ["copies-0", "copies-1"];
    const READS_ALL_ROUNDS: bool = false;

    fn put(&self, bytes: &mut Vec<u8>) {
        bytes.extend(self.store.0.to_le_bytes());
        bytes.extend(self.node.as_str().as_bytes());
        bytes.push(0);
    }

    fn take(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (store, rest) = bytes.split_first_chunk()?;
        let end = rest.iter().position(|byte| *byte == 0)?;
        let node = NodeId::new(std::str::from_utf8(&rest[..end]).ok()?).ok()?;
        Some((Self { node, store: StoreId(u128::from_le_bytes(*store)) }, &rest[end + 1..]))
    }
}

/// A pair of files, open for writing.
pub(super) struct Tail<O> {
    segments: BTreeMap<(O, TailPosition), Arc<Segment>>,
    round: u64,
    /// Where the next record goes; `None` if it begins the other file.
    end: Option<usize>,
    /// How long the files are.
    lengths: [usize; 2],
}

impl<O> Default for Tail<O> {
    fn default() -> Self {
        Self { segments: BTreeMap::new(), round: 0, end: None, lengths: [0; 2] }
    }
}

impl Tail<()> {
    /// A durable block covers all segments up to this one.
    pub(super) fn cover(&mut self, up_to: TailPosition) {
        let before = self.segments.len();
        self.segments.retain(|((), position), _| *position > up_to);
        if self.segments.len() < before {
            self.end = None;
        }
    }
}

impl<O: Owner> Tail<O> {
    /// Loads all readable segments. For the local tail this includes those already covered by a block.
    pub(super) fn open(folder: &Folder) -> Self {
        let mut tail = Self::default();
        // An unreadable file counts as empty: other gateways have replicas of its data.
        let files = O::FILES.map(|name| folder.read(name).unwrap_or_default());
        tail.lengths = files.each_ref().map(Vec::len);
        for name in O::FILES {
            folder.evict(name);
        }

        let mut records = Vec::new();
        for file in &files {
            let mut at = 0;
            while at < file.len() {
                // A valid record may follow a damaged or torn one.
                let found = record(&file[at..]);
                at += found.map_or(PAGE_BYTES, |(_, packed)| (HEAD_BYTES + packed.len()).next_multiple_of(PAGE_BYTES));
                records.extend(found);
            }
        }

        tail.round = records.iter().map(|(round, _)| *round).max().unwrap_or(0);
        for (_, packed) in records.into_iter().filter(|(round, _)| O::READS_ALL_ROUNDS || *round == tail.round) {
            tail.segments
                .extend(unpack(packed).into_iter().map(|(owner, segment)| ((owner, segment.position), segment)));
        }
        tail
    }

    /// The stored segments, with their owners.
    pub(super) fn segments(&self) -> impl Iterator<Item = (&O, &Arc<Segment>)> {
        self.segments.iter().map(|((owner, _), segment)| (owner, segment))
    }

    /// Omits a segment from later writes. Returns false if it is not stored.
    pub(super) fn remove(&mut self, owner: &O, position: TailPosition) -> bool {
        let was_held = self.segments.remove(&(owner.clone(), position)).is_some();
        if was_held {
            self.end = None;
        }
        was_held
    }

    /// Whether to switch files at this length.
    fn is_full(&self, length: usize) -> bool {
        length > FILE_BYTES_MAX && length / 4 > self.segments.values().map(|segment| segment.samples.len()).sum()
    }

    /// Adds segments, and returns the number of bytes written.
    ///
    /// # Errors
    /// Any I/O error. The segments may be found by the next start, or not.
    pub(super) fn write(&mut self, folder: &Folder, new: Vec<(O, Arc<Segment>)>) -> io::Result<usize> {
        self.segments
            .extend(new.iter().map(|(owner, segment)| ((owner.clone(), segment.position), Arc::clone(segment))));

        let (round, at, packed) = match self.end.filter(|end| !self.is_full(*end)) {
            Some(end) => (self.round, end, pack(new.iter().map(|(owner, segment)| (owner, segment)))),
            None => (self.round + 1, 0, pack(self.segments())),
        };
        let mut bytes = [&[0; 8][..], &round.to_le_bytes(), &(packed.len() as u32).to_le_bytes(), &packed].concat();
        let sum = xxh3_64(&bytes[8..]);
        bytes[..8].copy_from_slice(&sum.to_le_bytes());

        let file = (round % 2) as usize;
        let end = at + bytes.len().next_multiple_of(PAGE_BYTES);
        // Whole pages are written, since the kernel would have to read the rest of one.
        let written_end = if end > self.lengths[file] { end.next_multiple_of(GROWTH_BYTES) } else { end };
        bytes.resize(written_end - at, 0);

        if at == 0 && self.lengths[file] > 2 * (FILE_BYTES_MAX + bytes.len()) {
            // A large upload has grown the file, and the size limit does not count it.
            folder.replace(O::FILES[file], &bytes, None)?;
            self.lengths[file] = 0;
        } else {
            folder.write_at(O::FILES[file], at as u64, &bytes)?;
        }
        if bytes.len() > PAGE_BYTES {
            folder.evict(O::FILES[file]);
        }

        self.lengths[file] = self.lengths[file].max(at + bytes.len());
        self.round = round;
        self.end = Some(end);
        Ok(bytes.len())
    }
}

/// The round and segments of the record that begins here.
fn record(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (sum, rest) = bytes.split_first_chunk()?;
    let (round, packed) = rest.split_first_chunk()?;
    let (length, packed) = packed.split_first_chunk()?;
    let length = u32::from_le_bytes(*length) as usize;
    let packed = packed.get(..length)?;
    let is_sound = xxh3_64(&rest[..HEAD_BYTES - 8 + length]) == u64::from_le_bytes(*sum);
    is_sound.then_some((u64::from_le_bytes(*round), packed))
}

/// Each segment repeats the channel names, so packing them together halves the size.
fn pack<'a, O: Owner + 'a>(segments: impl Iterator<Item = (&'a O, &'a Arc<Segment>)>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (owner, Segment { position, samples }) in segments.map(|(owner, segment)| (owner, &**segment)) {
        owner.put(&mut bytes);
        bytes.extend(position.incarnation.bits().to_le_bytes());
        bytes.extend(position.number.to_le_bytes());
        bytes.extend((samples.len() as u32).to_le_bytes());
        bytes.extend(samples);
    }
    lz4_flex::block::compress_prepend_size(&bytes)
}

fn unpack<O: Owner>(packed: &[u8]) -> Vec<(O, Arc<Segment>)> {
    let bytes = lz4_flex::block::decompress_size_prepended(packed).unwrap_or_default();
    let mut rest = &bytes[..];
    std::iter::from_fn(|| take_segment(&mut rest)).collect()
}

/// Reads a segment from the start of `rest`, and advances `rest`.
fn take_segment<O: Owner>(rest: &mut &[u8]) -> Option<(O, Arc<Segment>)> {
    let (owner, after) = O::take(rest)?;
    let (incarnation, after) = after.split_first_chunk()?;
    let (number, after) = after.split_first_chunk()?;
    let (length, after) = after.split_first_chunk()?;
    let (samples, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *rest = after;

    let incarnation = Hlc::from_bits(u64::from_le_bytes(*incarnation));
    let position = TailPosition { incarnation, number: u64::from_le_bytes(*number) };
    Some((owner, Arc::new(Segment { position, samples: samples.to_vec() })))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Depth;

    #[test]
    fn a_file_shrinks_again_after_a_large_upload() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::Disk { dir: dir.path().to_owned(), depth: Depth::System };
        let mut tail = Tail::<()>::default();
        for (number, bytes) in [(1, 3 * FILE_BYTES_MAX), (2, 10), (3, 10)] {
            let position = TailPosition { number, ..TailPosition::default() };
            tail.cover(TailPosition { number: number - 1, ..position });
            tail.write(&folder, vec![((), Arc::new(Segment { position, samples: vec![7; bytes] }))]).unwrap();
        }
        let reopened = Tail::<()>::open(&folder);
        assert!(reopened.lengths.iter().all(|length| *length <= GROWTH_BYTES), "{:?}", reopened.lengths);
        assert_eq!(reopened.segments().last().unwrap().1.position.number, 3);
    }
}
