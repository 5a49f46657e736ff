//! The history of a simulated gateway: the store of real gateways, with its files in memory.

use sensorctl_core::interface::keeping::{Block, RecoveredHistory};
use sensorctl_core::services::delivery::{BlockStore, Unavailable};
use sensorctl_runtime::history::{History, SimulatedFolder};
use sensorctl_values::id::ChainId;

/// A history and the folder that outlasts it.
pub(crate) struct HistoryStore {
    pub folder: SimulatedFolder,
    /// The history as the newest process has opened it.
    pub history: History,
    pub size_max: u64,
}

impl HistoryStore {
    /// An empty history of the store `me`.
    pub(crate) fn new(me: &ChainId, size_max: u64) -> Self {
        let folder = SimulatedFolder::default();
        Self { history: folder.open(me, size_max).0, folder, size_max }
    }

    /// Reads the folder anew, as a process does at its start.
    pub(crate) fn reopen(&mut self, me: &ChainId) -> RecoveredHistory {
        let (history, found) = self.folder.open(me, self.size_max);
        history.await_rollups();
        self.history = history;
        found
    }
}

impl BlockStore for HistoryStore {
    fn header(&self, chain: &ChainId, number: u64) -> Result<Block, Unavailable> {
        let block = self.history.block(chain, number).ok_or(Unavailable::Gone)?;
        Ok(Block { payload: None, ..block })
    }

    fn payload(&self, chain: &ChainId, number: u64) -> Result<Vec<u8>, Unavailable> {
        self.history.payload(chain, number).ok_or(Unavailable::Gone)
    }
}
