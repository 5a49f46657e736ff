//! Remembers that a gateway has acknowledged all readings of a table.
//!
//! The history also shows readings that are not yet on a disk, such as the last ones of an import that failed. So
//! finding a table there is no reason to skip its import, unless there is also a receipt.

use std::fs;
use std::path::{Path, PathBuf};

/// An empty file beside the record of an import.
pub(super) struct Receipt(PathBuf);

impl Receipt {
    pub(super) fn beside(record: &Path) -> Self {
        Self(record.with_extension("acknowledged"))
    }

    /// Withdraws the receipt, before anything is written. Returns whether there was one.
    pub(super) fn take(&self) -> bool {
        fs::remove_file(&self.0).is_ok()
    }

    /// A failure only means that the next import of the table writes it again.
    pub(super) fn give(&self) {
        let _ = fs::write(&self.0, "");
    }
}
