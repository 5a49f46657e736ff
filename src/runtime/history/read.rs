//! Reading blocks and what is in them.

use rustix::io::Errno;
use tracing::warn;
use xxhash_rust::xxh3::xxh3_64;

use crate::history::headers::Line;
use crate::history::index::{Entry, Spot};
use crate::history::{History, headers, payloads};
use sensorctl_core::id::{Channel, NodeId, Voter};
use sensorctl_core::keeping::{Block, TailPosition};
use sensorctl_core::series;
use sensorctl_core::series::{Kind, Series};
use sensorctl_core::time::Wall;

/// Says which readings are asked for.
pub type SeriesFilter<'a> = &'a dyn Fn(&NodeId, &Channel) -> bool;

/// Samples in the blocks of a part, if there are several.
const PART_SAMPLES: u64 = 200_000;

impl History {
    /// A block, without its payload if that is gone or damaged.
    pub fn block(&self, chain: &Voter, number: u64) -> Option<Block> {
        let entry = self.index().get(chain, number)?;
        self.load(entry)
    }

    /// What a block holds, and the last piece of the tail that is in it or in an earlier one.
    pub fn covers(&self, chain: &Voter, number: u64) -> Option<(Kind, TailPosition)> {
        let mut entry = self.index().get(chain, number)?;
        entry.payload = None;
        let block = self.load(entry)?;
        Some((block.header.kind, block.covers))
    }

    /// The first block of a chain whose samples are still held.
    pub fn first(&self, chain: &Voter) -> Option<u64> {
        let marks = self.index().marks(chain);
        marks.into_iter().filter(|mark| mark.kind == Kind::Raw).map(|mark| mark.number).min()
    }

    /// Where a part of this time ends that can be read at once: it takes some ten megabytes at most.
    pub fn part(&self, from: Wall, to: Wall) -> Wall {
        self.index().part(from, to, PART_SAMPLES)
    }

    /// The samples of the wanted channels from one time until before another, in all blocks that are held. Of several at
    /// one time, that in the chain of the sensor's own gateway counts, and then that with the higher number.
    ///
    /// Takes memory for all of them, a hundred bytes each: ask for long times [part](Self::part) by part.
    pub fn read(&self, from: Wall, to: Wall, wanted: SeriesFilter<'_>) -> Series {
        self.read_of(from, to, None, wanted)
    }

    /// The same, from one chain alone if there is one.
    pub(super) fn read_of(&self, from: Wall, to: Wall, chain: Option<&Voter>, wanted: SeriesFilter<'_>) -> Series {
        let entries = self.index().between(from, to, chain);
        self.samples_in(entries, from, to, wanted)
    }

    pub(super) fn samples_in(&self, blocks: Vec<Entry>, from: Wall, to: Wall, wanted: SeriesFilter<'_>) -> Series {
        let (mut own, mut others) = (Series::new(), Series::new());
        for Block { header, payload, .. } in blocks.into_iter().filter_map(|entry| self.load(entry)) {
            // It may have been deleted just now.
            let Some(payload) = payload else { continue };
            let samples = series::unpack(&payload, wanted).unwrap_or_else(|error| {
                warn!(chain = %header.node, block = header.number, err = %error, "a block of the history cannot be read");
                Series::new()
            });
            for (source, mut samples) in samples {
                samples.retain(|sample| (from..to).contains(&sample.time));
                if !samples.is_empty() {
                    let all = if source.0 == header.node { &mut own } else { &mut others };
                    all.entry(source).or_default().append(&mut samples);
                }
            }
        }
        for (source, mut samples) in own {
            others.entry(source).or_default().append(&mut samples);
        }
        // What was added last counts.
        others.values_mut().for_each(series::arrange);
        others
    }

    /// Reads a block. What is damaged counts as gone, and is asked for.
    pub(super) fn load(&self, entry: Entry) -> Option<Block> {
        let folder = &self.0.folder;
        let read = |file: &str, spot: Spot| match folder.read_at(file, spot.at, spot.length as usize) {
            // A lack of file descriptors or memory says nothing about the block.
            Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM)) => {
                None
            }
            read => Some(read.ok()),
        };
        let line = read(headers::FILE, entry.line)?;
        let Some(mut block) = line.and_then(|line| Line::read(&line)).map(|line| line.block) else {
            self.on_damaged(&entry, headers::FILE);
            return None;
        };
        if let Some((segment, spot)) = entry.payload {
            block.payload = read(&payloads(segment), spot)?.filter(|payload| {
                let sum = xxh3_64(payload);
                let is_sound = entry.sum.map_or_else(|| block.header.holds(payload), |right| right == sum);
                if is_sound && entry.sum.is_none() {
                    self.index().set_sum(&block.chain(), block.header.number, sum);
                }
                is_sound
            });
            if block.payload.is_none() {
                self.on_damaged(&entry, &payloads(segment));
            }
        }
        Some(block)
    }

    fn on_damaged(&self, entry: &Entry, file: &str) {
        if self.index().mark_damaged(entry) {
            warn!(block = entry.key.1, file, "a block of the history is damaged on disk and not used");
        }
    }
}
