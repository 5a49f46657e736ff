//! A history for the simulator: its files are in memory and outlast it, and its time is virtual.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::history::folder::{Files, Folder};
use crate::history::open::Contents;
use crate::history::{History, headers, payloads};
use sensorctl_core::interface::keeping::{Block, RecoveredHistory, Segment};
use sensorctl_values::id::ChainId;
use sensorctl_values::time::Wall;

/// The folder of a history on a simulated disk.
#[derive(Default)]
pub struct SimulatedFolder {
    files: Files,
    time: Arc<Mutex<Wall>>,
}

impl SimulatedFolder {
    /// Opens the history, as a gateway does at each start.
    pub fn open(&self, me: &ChainId, size_max: u64) -> (History, RecoveredHistory) {
        let folder = Folder::Memory { files: Arc::clone(&self.files), simulated_time: Some(Arc::clone(&self.time)) };
        let contents = Contents::read(&folder, size_max).expect("files in memory can be read");
        History::new(me, folder, size_max, contents)
    }

    /// Sets the time by which retention rules expire.
    pub fn set_time(&self, now: Wall) {
        *self.time.lock() = now;
    }

    /// A folder with the present content of this one.
    pub fn snapshot(&self) -> Self {
        let files = self.files.lock().clone();
        Self { files: Arc::new(Mutex::new(files)), time: Arc::default() }
    }
}

/// Where a simulated disk damages a block.
#[derive(Clone, Copy, Debug)]
pub enum BlockPart {
    Header,
    Payload,
}

impl History {
    /// Overwrites the first byte of a part of a block, and lets the history find that.
    pub fn damage_block(&self, chain: &ChainId, number: u64, part: BlockPart) {
        let Some(entry) = self.index().get(chain, number) else { return };
        let (file, extent) = match (part, entry.payload) {
            (BlockPart::Payload, Some((file, extent))) => (payloads(file), extent),
            _ => (headers::FILE.to_owned(), entry.line),
        };
        let byte = self.0.folder.read_at(&file, extent.at, 1).expect("files in memory can be read")[0];
        self.0.folder.write_at(&file, extent.at, &[!byte]).expect("files in memory can be written");
        self.load(entry);
    }

    /// The segments that are stored in the copies, each with its chain.
    pub fn stored_copies(&self) -> Vec<(ChainId, Arc<Segment>)> {
        let tails = self.0.tails.lock();
        tails.copies.segments().map(|(chain, segment)| (chain.clone(), Arc::clone(segment))).collect()
    }

    /// The blocks of all chains, each chain's in order.
    pub fn all_blocks(&self) -> impl Iterator<Item = Block> {
        let first = self.index().next_after(None);
        let entries = std::iter::successors(first, |entry| self.index().next_after(Some(entry.key)));
        entries.filter_map(|entry| self.load(entry))
    }

    /// The stored payloads of all blocks of samples.
    pub fn sample_payloads(&self) -> impl Iterator<Item = Vec<u8>> {
        let entries = self.index().raw_by_file().into_values().flatten();
        entries.filter_map(|entry| self.load(entry)?.payload)
    }

    /// The segments that are stored in the own tail, and those in the copies.
    pub fn stored_segments(&self) -> [Vec<Arc<Segment>>; 2] {
        let tails = self.0.tails.lock();
        let own = tails.own.segments().map(|(_, segment)| Arc::clone(segment)).collect();
        [own, tails.copies.segments().map(|(_, segment)| Arc::clone(segment)).collect()]
    }
}
