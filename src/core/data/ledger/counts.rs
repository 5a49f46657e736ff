//! The size of a checkpoint, which its body determines and its document states.

use serde::{Deserialize, Serialize};

/// Number of nodes and readings in a document.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Nodes with at least one reading.
    pub nodes: u64,
    /// Readings in the snapshot body.
    pub readings: u64,
}
