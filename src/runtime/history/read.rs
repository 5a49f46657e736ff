//! Reading blocks and what is in them.

use rustix::io::Errno;
use tracing::warn;
use xxhash_rust::xxh3::xxh3_64;

use crate::history::headers::{Extent, Line};
use crate::history::index::Entry;
use crate::history::unsealed::Unsealed;
use crate::history::{History, SeriesFilter, headers, payloads};
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::interface::keeping::{Block, TailPosition};
use sensorctl_series::{Kind, Sample, Series, Source, Span};
use sensorctl_values::id::{ChainId, NodeId};
use sensorctl_values::time::Wall;

/// Maximum samples in a part that spans several blocks.
const PART_SAMPLES: u64 = 200_000;

/// The location of samples, ordered as written.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Position {
    /// In a block: the latest incarnation of the block's chain, and the block number.
    Block(Hlc, u64),
    Segment(usize),
}

/// The earliest samples that were found so far.
struct EarliestSamples {
    /// The flag is true for the chain of the sensor's own gateway, which takes precedence.
    parts: Vec<((bool, Position), Source, Vec<Sample>)>,
    len: usize,
    count: usize,
    /// Exclusive end of the collected samples.
    to: Wall,
    /// No collected sample is later than this.
    latest: Wall,
}

impl EarliestSamples {
    fn add(&mut self, chain: &NodeId, position: Position, source: Source, mut samples: Vec<Sample>) {
        samples.truncate(samples.partition_point(|sample| sample.time < self.to));
        if let Some(last) = samples.last() {
            self.latest = self.latest.max(last.time);
            self.len += samples.len();
            self.parts.push(((source.0 == *chain, position), source, samples));
        }
        if self.len / 2 > self.count {
            self.cut();
        }
    }

    /// Ends the search at this time if enough samples were found, and all of them are earlier.
    fn end_if_enough_before(&mut self, time: Wall) {
        if self.len > self.count && self.latest < time {
            self.to = self.to.min(time);
        }
    }

    /// Keeps the earliest `count` samples and drops later ones.
    fn cut(&mut self) {
        let mut times: Vec<Wall> = self.parts.iter().flat_map(|(.., all)| all).map(|sample| sample.time).collect();
        self.to = Wall::from_millis(times.select_nth_unstable(self.count).1.as_millis().saturating_add(1));
        for (.., samples) in &mut self.parts {
            samples.truncate(samples.partition_point(|sample| sample.time < self.to));
            samples.shrink_to_fit();
        }
        self.parts.retain(|(.., samples)| !samples.is_empty());
        self.len = self.parts.iter().map(|(.., samples)| samples.len()).sum();
        // Many samples may share one timestamp.
        self.count = self.count.max(self.len / 2);
    }

    fn finish(mut self) -> (Series, Wall) {
        self.parts.sort_by_key(|(rank, ..)| *rank);
        let mut all = Series::new();
        for (_, source, mut samples) in self.parts {
            let existing = all.entry(source).or_default();
            if existing.is_empty() { *existing = samples } else { existing.append(&mut samples) }
        }

        for samples in all.values_mut() {
            sensorctl_series::resolve(samples);
        }
        (all, self.to)
    }
}

impl History {
    /// A block, without its payload if that is gone or damaged.
    pub fn block(&self, chain: &ChainId, number: u64) -> Option<Block> {
        let entry = self.index().get(chain, number)?;
        self.load(entry)
    }

    /// A block's kind, and the last tail segment covered by it or an earlier block.
    pub fn covers(&self, chain: &ChainId, number: u64) -> Option<(Kind, TailPosition)> {
        let mut entry = self.index().get(chain, number)?;
        entry.payload = None;
        let block = self.load(entry)?;
        Some((block.header.kind, block.covers))
    }

    /// The first block of a chain whose samples are still stored.
    pub fn first(&self, chain: &ChainId) -> Option<u64> {
        let marks = self.index().marks(chain);
        marks.into_iter().filter(|mark| mark.kind == Kind::Raw).map(|mark| mark.number).min()
    }

    /// The end of a prefix of `from..to` that can be read at once, in about ten megabytes at most.
    pub fn part(&self, from: Wall, to: Wall) -> Wall {
        self.index().part(from, to, PART_SAMPLES)
    }

    /// The samples of the wanted channels in `from..to`, from all stored blocks. At equal timestamps the chain of the
    /// sensor's own gateway wins, then the higher number.
    ///
    /// Takes memory for all of them, a hundred bytes each: ask for long times [part](Self::part) by part.
    pub fn read(&self, from: Wall, to: Wall, wanted: SeriesFilter<'_>) -> Series {
        let blocks = self.index().between(from, to, None);
        self.collect(blocks, &Unsealed::default(), (from, to), wanted, usize::MAX).0
    }

    /// At least the first `count` samples of a time range, including unsealed ones. Returns the time before which they
    /// are complete. Needs memory for twice that count, and for one channel of one block.
    pub fn read_some(
        &self,
        from: Wall,
        to: Wall,
        wanted: SeriesFilter<'_>,
        unsealed: &Unsealed,
        count: usize,
    ) -> (Series, Wall) {
        let blocks = self.index().between(from, to, None);
        self.collect(blocks, unsealed, (from, to), wanted, count)
    }

    /// Like `read_some`, for unsealed samples only.
    pub fn read_unsealed(
        &self,
        from: Wall,
        to: Wall,
        wanted: SeriesFilter<'_>,
        unsealed: &Unsealed,
        count: usize,
    ) -> (Series, Wall) {
        self.collect(Vec::new(), unsealed, (from, to), wanted, count)
    }

    /// The first time at or after `from` that may have data.
    pub fn next_time(&self, from: Wall, unsealed: &Unsealed) -> Option<Wall> {
        let sealed = self.index().next_time(from);
        sealed.into_iter().chain(unsealed.next_time(from)).min()
    }

    /// The hours covered by the earliest block in this range whose samples are gone.
    pub fn first_pruned(&self, from: Wall, to: Wall) -> Option<(Wall, Wall)> {
        let after = |time: Wall| Wall::from_millis(Span::Hour.start(time).as_millis() + 3_600_000);
        let gone = self.index().first_gone(Kind::Raw, Span::Hour.start(from), after(to));
        gone.map(|entry| (Span::Hour.start(entry.from), after(entry.to))).filter(|(begin, _)| *begin < to)
    }

    /// True if minute rollups in this range are gone.
    pub fn lacks_minutes(&self, from: Wall, to: Wall) -> bool {
        self.index().first_gone(Kind::Minute, from, to).is_some()
    }

    pub(super) fn collect(
        &self,
        mut blocks: Vec<Entry>,
        unsealed: &Unsealed,
        (from, to): (Wall, Wall),
        wanted: SeriesFilter<'_>,
        count: usize,
    ) -> (Series, Wall) {
        let mut found = EarliestSamples { parts: Vec::new(), len: 0, count, to, latest: from };

        blocks.sort_by_key(|entry| entry.from);
        for entry in blocks {
            found.end_if_enough_before(entry.from);
            if entry.from >= found.to {
                break;
            }

            // The block may have just been deleted.
            let Some(Block { header, payload: Some(payload), .. }) = self.load(entry) else { continue };
            let position = Position::Block(self.index().incarnation_of(&entry), header.number);
            let within = from..found.to;
            let add = |source, samples| found.add(&header.node, position, source, samples);
            if let Err(error) = sensorctl_series::each_samples(&payload, wanted, within, add) {
                warn!(chain = %header.node, block = header.number, err = %error, "a block of the history cannot be read");
            }
        }

        for part in 0..unsealed.len() {
            let within = (from, found.to);
            unsealed.each(part, within, wanted, |of, source, samples| {
                found.add(of, Position::Segment(part), source, samples)
            });
        }
        found.finish()
    }

    /// Reads a block. A damaged one is treated as missing and requested from peers.
    pub(super) fn load(&self, entry: Entry) -> Option<Block> {
        let folder = &self.0.folder;
        let read = |file: &str, extent: Extent| match folder.read_at(file, extent.at, extent.length as usize) {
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

        if let Some((file, extent)) = entry.payload {
            block.payload = read(&payloads(file), extent)?.filter(|payload| self.verify(&entry, &block, payload));
            if block.payload.is_none() {
                self.on_damaged(&entry, &payloads(file));
            }
        }
        Some(block)
    }

    /// True if the payload is the block's. The first check is by hash, and later ones by the cached checksum.
    fn verify(&self, entry: &Entry, block: &Block, payload: &[u8]) -> bool {
        let sum = xxh3_64(payload);
        if let Some(expected) = entry.sum {
            return expected == sum;
        }

        let is_valid = block.header.holds(payload);
        if is_valid {
            self.index().set_sum(&block.chain(), block.header.number, sum);
        }
        is_valid
    }

    fn on_damaged(&self, entry: &Entry, file: &str) {
        if self.index().mark_damaged(entry) {
            warn!(block = entry.key.1, file, "a block of the history is damaged on disk and not used");
        }
    }
}
