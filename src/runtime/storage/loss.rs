//! What outlasts a damaged store: the fact that it was lost, and a copy of its roster.
//!
//! Invariant: a loss is on disk before the store is replaced, so that no later start takes itself for the first (C11).

use std::path::Path;
use std::{fs, io};

use tracing::warn;

use crate::access::seed;
use crate::file::{self, if_exists};
use crate::storage::journal::Journal;
use crate::storage::layout::LAYOUT_FILE;
use crate::storage::{STORE_FILE, Storage};

/// Holds the reason, and exists until the gateway has a ledger again.
const LOSS_FILE: &str = "store-lost";

impl Storage {
    /// What was wrong with the former store in `dir`, unless the gateway has recovered from that.
    pub fn loss_in(dir: &Path) -> Option<String> {
        let path = dir.join(LOSS_FILE);
        path.exists().then(|| fs::read_to_string(path).unwrap_or_else(|_| "the reason is not known".to_owned()))
    }

    /// Like [`Storage::loss_in`], for this store's directory.
    pub fn loss(&self) -> Option<String> {
        self.dir().and_then(Self::loss_in)
    }

    /// Records that the gateway has a ledger again.
    pub fn end_loss(&self) -> io::Result<()> {
        self.dir().map_or(Ok(()), |dir| if_exists(fs::remove_file(dir.join(LOSS_FILE))))
    }

    /// Adds the stored roster to the [`seed`]. A failure is only logged: the store has the roster, and the next start
    /// tries again.
    pub fn update_seed(&self) {
        let Some(dir) = self.dir() else { return };
        let Ok(stored) = self.roster(dir) else { return warn!("cannot read the stored roster") };

        let mut roster = seed::read(dir).unwrap_or_default();
        let has_changed = !roster.merge(stored.into_lines()).is_empty();
        if has_changed
            && (roster.is_closed() || seed::exists(dir))
            && let Err(error) = seed::write(dir, &roster)
        {
            warn!(err = %error, "cannot update roster.json");
        }
    }
}

/// Whether a store was completely created in `dir`, and was not set aside since.
pub(super) fn had_store(dir: &Path) -> bool {
    dir.join(LAYOUT_FILE).exists() || Journal::path_of(&dir.join(STORE_FILE)).exists()
}

/// Records that the store in `dir` is damaged. One whose creation was interrupted is no loss.
pub(super) fn record(dir: &Path, why: &str) -> io::Result<()> {
    if had_store(dir) { file::replace(&dir.join(LOSS_FILE), why.as_bytes()) } else { Ok(()) }
}
