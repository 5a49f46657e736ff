//! The tail on disk: pieces that are in no block yet.
//!
//! It is written once a minute, so each record begins a page: a flash card wears out by pages written, and most records
//! take one. Two files take turns. When a block has covered most of one, the next record begins the other with all
//! pieces that are left, and what stood there is written over in place. So one of them always has everything, whenever
//! the power fails.
//!
//! A file grows by many pages at a time, filled with zeros: each time it grows, the file system writes as much again.
//!
//! ```text
//! checksum of all that follows    8 bytes
//! round                           8 bytes, one more each time the files take turns
//! length                          4 bytes
//! pieces, packed                  each: life, number, length, samples
//! ```

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use crate::history::folder::Folder;
use sensorctl_core::hlc::Hlc;
use sensorctl_core::keeping::{Piece, TailPosition};

/// What a flash card writes at least.
pub(super) const PAGE_BYTES: usize = 4096;
const HEAD_BYTES: usize = 20;
const FILES: [&str; 2] = ["tail-0", "tail-1"];
/// The files take turns when one is longer, also if no block has covered anything.
const FILE_BYTES_MAX: usize = 4 << 20;
/// The files grow by this.
const GROWTH_BYTES: usize = 64 << 10;

/// The tail, open for writing.
#[derive(Default)]
pub(super) struct Tail {
    pieces: BTreeMap<TailPosition, Arc<Piece>>,
    round: u64,
    /// Where the next record goes; `None` if it begins the other file.
    end: Option<usize>,
    /// How long the files are.
    lengths: [usize; 2],
}

impl Tail {
    /// Reads all pieces that can be read, also those that a block covers already.
    pub fn open(folder: &Folder) -> Self {
        let (mut pieces, mut newest, mut lengths) = (BTreeMap::new(), 0, [0; 2]);
        for (name, length) in FILES.into_iter().zip(&mut lengths) {
            // A tail that cannot be read is with the keepers of this gateway.
            let file = folder.read(name).unwrap_or_default();
            *length = file.len();
            let mut at = 0;
            while at < file.len() {
                // Behind a record that is damaged or cut short stands the next one, if there is any.
                let Some((round, packed)) = record(&file[at..]) else {
                    at += PAGE_BYTES;
                    continue;
                };
                newest = newest.max(round);
                pieces.extend(unpack(packed).into_iter().map(|piece| (piece.place, Arc::new(piece))));
                at += (HEAD_BYTES + packed.len()).next_multiple_of(PAGE_BYTES);
            }
        }
        Self { pieces, round: newest, end: None, lengths }
    }

    /// Pieces that no block covers.
    pub fn pieces(&self) -> impl Iterator<Item = &Arc<Piece>> {
        self.pieces.values()
    }

    /// A durable block covers all pieces up to this one.
    pub fn cover(&mut self, up_to: TailPosition) {
        let before = self.pieces.len();
        self.pieces.retain(|place, _| *place > up_to);
        if self.pieces.len() < before {
            self.end = None;
        }
    }

    /// Whether a file of this length is better begun anew.
    fn is_full(&self, length: usize) -> bool {
        length > FILE_BYTES_MAX && length / 4 > self.pieces.values().map(|piece| piece.samples.len()).sum()
    }

    /// Adds pieces, and returns how many bytes were written.
    ///
    /// # Errors
    /// What the operating system says. The pieces may be found by the next start, or not.
    pub fn write(&mut self, folder: &Folder, new: Vec<Arc<Piece>>) -> io::Result<usize> {
        self.pieces.extend(new.iter().map(|piece| (piece.place, Arc::clone(piece))));
        let (round, at, packed) = match self.end.filter(|end| !self.is_full(*end)) {
            Some(end) => (self.round, end, pack(new.iter())),
            None => (self.round + 1, 0, pack(self.pieces.values())),
        };
        let mut bytes = [&[0; 8][..], &round.to_le_bytes(), &(packed.len() as u32).to_le_bytes(), &packed].concat();
        let sum = xxh3_64(&bytes[8..]);
        bytes[..8].copy_from_slice(&sum.to_le_bytes());
        let (file, end) = ((round % 2) as usize, at + bytes.len().next_multiple_of(PAGE_BYTES));
        if end > self.lengths[file] {
            bytes.resize(end.next_multiple_of(GROWTH_BYTES) - at, 0);
        }
        folder.write_at(FILES[file], at as u64, &bytes)?;
        self.lengths[file] = self.lengths[file].max(at + bytes.len());
        (self.round, self.end) = (round, Some(end));
        Ok(bytes.len())
    }
}

/// The round of the record that begins here, and its pieces.
fn record(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (sum, rest) = bytes.split_first_chunk()?;
    let (round, packed) = rest.split_first_chunk()?;
    let (length, packed) = packed.split_first_chunk()?;
    let length = u32::from_le_bytes(*length) as usize;
    let packed = packed.get(..length)?;
    let is_sound = xxh3_64(&rest[..HEAD_BYTES - 8 + length]) == u64::from_le_bytes(*sum);
    is_sound.then_some((u64::from_le_bytes(*round), packed))
}

/// The names of channels stand in each piece: together they take half the room.
fn pack<'a>(pieces: impl Iterator<Item = &'a Arc<Piece>>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for Piece { place, samples } in pieces.map(|piece| &**piece) {
        bytes.extend(place.life.bits().to_le_bytes());
        bytes.extend(place.number.to_le_bytes());
        bytes.extend((samples.len() as u32).to_le_bytes());
        bytes.extend(samples);
    }
    lz4_flex::block::compress_prepend_size(&bytes)
}

fn unpack(packed: &[u8]) -> Vec<Piece> {
    let bytes = lz4_flex::block::decompress_size_prepended(packed).unwrap_or_default();
    let mut rest = &bytes[..];
    let mut next = || {
        let (life, after) = rest.split_first_chunk()?;
        let (number, after) = after.split_first_chunk()?;
        let (length, after) = after.split_first_chunk()?;
        let (samples, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        rest = after;
        let life = Hlc::from_bits(u64::from_le_bytes(*life));
        let place = TailPosition { life, number: u64::from_le_bytes(*number) };
        Some(Piece { place, samples: samples.to_vec() })
    };
    std::iter::from_fn(&mut next).collect()
}
