//! Unsealed segments on disk: this gateway's tail in one pair of files, and replicas of other tails in another.
//!
//! The tail is written often, so records are page-aligned: flash wears per page written, and most records fit
//! in one. Two files alternate. When a block has covered most of one, the next record overwrites the other in place
//! from its start, with all remaining segments. So one file is always complete, whenever the power fails.
//!
//! A file grows by many zero-filled pages at a time, since each extension doubles what the file system writes. If it
//! cannot grow, the other file takes all segments at once, which packs them into far fewer pages.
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

use crate::history::folder::{Folder, PAGE_BYTES, Pages};
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::interface::keeping::{Segment, TailPosition};
use sensorctl_values::id::{ChainId, NodeId, StoreId};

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
    /// Whether both files get their first pages together, so that a switch needs no free space.
    const RESERVES_BOTH_FILES: bool;

    fn put(&self, bytes: &mut Vec<u8>);
    fn take(bytes: &[u8]) -> Option<(Self, &[u8])>;
}

/// The local store, as owner of its own tail.
impl Owner for () {
    const FILES: [&str; 2] = ["tail-0", "tail-1"];
    const READS_ALL_ROUNDS: bool = true;
    const RESERVES_BOTH_FILES: bool = true;

    fn put(&self, _: &mut Vec<u8>) {}

    fn take(bytes: &[u8]) -> Option<(Self, &[u8])> {
        Some(((), bytes))
    }
}

impl Owner for ChainId {
    const FILES: [&str; 2] = ["copies-0", "copies-1"];
    const READS_ALL_ROUNDS: bool = false;
    const RESERVES_BOTH_FILES: bool = false;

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
    /// The first segment after a start, if the last record has it and it has no samples. The next record repeats it:
    /// replicas return no such segment, so its loss with a bad page would be a gap that they cannot close.
    repeated: Vec<(O, Arc<Segment>)>,
    /// How the files ended when they were opened.
    found_end: FoundEnd,
}

/// Whether unreadable pages may hide a record that follows the newest readable one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum FoundEnd {
    #[default]
    Readable,
    Unreadable,
    /// The other file's first page is unreadable. A record has begun there only if a block covers this segment, the
    /// oldest of the newest round.
    UnreadableIfCovered(TailPosition),
}

impl<O> Default for Tail<O> {
    fn default() -> Self {
        Self {
            segments: BTreeMap::new(),
            round: 0,
            end: None,
            lengths: [0; 2],
            repeated: Vec::new(),
            found_end: FoundEnd::Readable,
        }
    }
}

impl Tail<()> {
    /// Whether the newest segments may have been on pages that could not be read at the start. Blocks cover the
    /// segments up to `covered`.
    pub(super) fn is_end_unreadable(&self, covered: TailPosition) -> bool {
        match self.found_end {
            FoundEnd::Readable => false,
            FoundEnd::Unreadable => true,
            FoundEnd::UnreadableIfCovered(oldest) => oldest <= covered,
        }
    }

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
    ///
    /// # Errors
    /// If the folder cannot be read.
    pub(super) fn open(folder: &Folder) -> io::Result<Self> {
        let files = [folder.read_pages(O::FILES[0])?, folder.read_pages(O::FILES[1])?];
        for name in O::FILES {
            folder.evict(name);
        }
        Ok(Self::of_files(&files))
    }

    fn of_files(files: &[Pages; 2]) -> Self {
        let records: Vec<Record<'_>> = files.iter().flat_map(|file| records(&file.bytes)).collect();
        let (round, end) = records.iter().map(|record| (record.round, record.end)).max().unwrap_or_default();
        let mut tail = Self { round, lengths: files.each_ref().map(|file| file.bytes.len()), ..Self::default() };

        let mut oldest_of_round = None;
        for record in records.iter().filter(|record| O::READS_ALL_ROUNDS || record.round == round) {
            for (owner, segment) in unpack(record.packed) {
                if record.round == round {
                    oldest_of_round.get_or_insert(segment.position);
                }
                tail.segments.insert((owner, segment.position), segment);
            }
        }

        let [current, other] = [round, round + 1].map(|round| &files[(round % 2) as usize]);
        let hides_append = end > 0 && (current.unreadable.contains(&end) || has_unreadable_part(current, end, round));
        tail.found_end = if hides_append || has_unreadable_part(other, 0, round + 1) {
            FoundEnd::Unreadable
        } else if !other.unreadable.contains(&0) {
            FoundEnd::Readable
        } else if other.unreadable.contains(&PAGE_BYTES) || tail.is_full(end) || end >= current.bytes.len() {
            // A file that cannot grow is left too. So is any at a start, whose second record may have confirmed readings.
            FoundEnd::Unreadable
        } else {
            oldest_of_round.map_or(FoundEnd::Unreadable, FoundEnd::UnreadableIfCovered)
        };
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

        let mut written = self.write_record(folder, &new);
        if written.is_err() && self.end.take().is_some() {
            written = self.write_record(folder, &new);
        }
        let bytes = written?;

        self.repeated = new;
        self.repeated
            .retain(|(_, segment)| segment.position.number == 1 && sensorctl_series::count(&segment.samples) == 0);
        Ok(bytes + self.reserve_other_file(folder))
    }

    /// Gives the file that is not in use its first pages. Returns the number of bytes written.
    fn reserve_other_file(&mut self, folder: &Folder) -> usize {
        let other = ((self.round + 1) % 2) as usize;
        let at = self.lengths[other];
        if !O::RESERVES_BOTH_FILES || at >= GROWTH_BYTES {
            return 0;
        }

        // After a failure, the next write tries again.
        let Ok(()) = folder.write_at(O::FILES[other], at as u64, &vec![0; GROWTH_BYTES - at]) else { return 0 };
        folder.evict(O::FILES[other]);
        self.lengths[other] = GROWTH_BYTES;
        GROWTH_BYTES - at
    }

    /// Appends a record with the `new` segments, or begins the other file with all.
    fn write_record(&mut self, folder: &Folder, new: &[(O, Arc<Segment>)]) -> io::Result<usize> {
        let (round, at, packed) = match self.end.filter(|end| !self.is_full(*end)) {
            Some(end) => (self.round, end, pack(self.repeated.iter().chain(new).map(|(owner, it)| (owner, it)))),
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

        // A large upload may have grown the file, and the size limit does not count it.
        let is_oversized = at == 0 && self.lengths[file] > 2 * (FILE_BYTES_MAX + bytes.len());
        if is_oversized && folder.replace(O::FILES[file], &bytes, None).is_ok() {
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

/// A record with a valid checksum.
struct Record<'a> {
    round: u64,
    packed: &'a [u8],
    /// Where the next record begins.
    end: usize,
}

/// The valid records of a file. They may follow a damaged or torn one.
fn records(file: &[u8]) -> Vec<Record<'_>> {
    let mut records = Vec::new();
    let mut at = 0;
    while at < file.len() {
        let found = record(file, at);
        at = found.as_ref().map_or(at + PAGE_BYTES, |record| record.end);
        records.extend(found);
    }
    records
}

fn record(file: &[u8], at: usize) -> Option<Record<'_>> {
    let (sum, round, end) = head(file, at)?;
    let is_sound = xxh3_64(file.get(at + 8..end)?) == sum;
    is_sound.then(|| Record { round, packed: &file[at + HEAD_BYTES..end], end: end.next_multiple_of(PAGE_BYTES) })
}

/// The checksum, the round and the end of the record that would begin here.
fn head(file: &[u8], at: usize) -> Option<(u64, u64, usize)> {
    let (sum, rest) = file.get(at..)?.split_first_chunk()?;
    let (round, rest) = rest.split_first_chunk()?;
    let end = (at + HEAD_BYTES).checked_add(u32::from_le_bytes(*rest.first_chunk()?) as usize)?;
    Some((u64::from_le_bytes(*sum), u64::from_le_bytes(*round), end))
}

/// Whether a record of this round begins here, and has an unreadable page.
fn has_unreadable_part(file: &Pages, at: usize, round: u64) -> bool {
    head(&file.bytes, at)
        .is_some_and(|(_, found, end)| found == round && file.unreadable.range(at..end).next().is_some())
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
mod tests;
