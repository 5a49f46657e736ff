//! The layout of a store, and its migration.
//!
//! Layout 2 has a journal, prunes old checkpoints and writes clock watermarks rarely. Layout 3 compresses checkpoints
//! and own entries. Opening a store gives it the newest layout, in one commit. Its values stay as they are, since that
//! layout reads those of all others.

use std::fs;
use std::io;
use std::path::Path;

use redb::ReadableDatabase;
use serde::de::DeserializeOwned;

use crate::storage::change::{Change, TableId, decode};
use crate::storage::error::{OpenError, OpenFailure, io_error, open_failure};
use crate::storage::journal::{Journal, JournalError};
use crate::storage::tables::{seal, unseal};
use crate::storage::{Depth, STORE_FILE, Storage, tables};
use crate::{entropy, file};

/// File with the store's layout, readable while another process uses the store.
pub(super) const LAYOUT_FILE: &str = "layout";
/// The newest layout without a journal.
const PLAIN: u32 = 1;

impl Storage {
    /// Whether this version can open the store in `dir`, also while another process uses it.
    ///
    /// # Errors
    /// [`OpenError::Newer`] if it cannot.
    pub fn check_layout(dir: &Path) -> Result<(), OpenError> {
        match read_layout(dir).filter(|found| *found > tables::FORMAT_VERSION) {
            Some(found) => Err(OpenError::Newer { dir: dir.to_owned(), found, known: tables::FORMAT_VERSION }),
            None => Ok(()),
        }
    }

    /// Replays the journal, or creates one, and migrates the store to the newest layout.
    pub(super) fn load_layout(&self, dir: &Path, depth: Depth) -> Result<(), OpenFailure> {
        let (mut journal, batches) = match self.meta(dir, tables::JOURNAL)? {
            Some(round) => {
                // Versions up to 0.1.2 leave this value as it is when they begin a round.
                let recorded: Option<(u64, u64)> = self.meta(dir, tables::JOURNAL_LEN)?;
                let expected_len = recorded.filter(|(of_round, _)| *of_round == round).map(|(_, len)| len);
                open_journal(dir, round, expected_len, depth)?
            }
            // The layout file is written only after the commit that begins the journal, so redb has lost that commit.
            None if read_layout(dir).is_some_and(|recorded| recorded > PLAIN) => {
                return Err(OpenFailure::Corrupt(JournalError::StoreIsOlder.to_string()));
            }
            None => (open_journal(dir, entropy::seed(), Some(0), depth)?.0, Vec::new()),
        };

        let mut changes = Vec::new();
        for batch in &batches {
            changes.extend(decode(batch).ok_or_else(|| OpenFailure::Corrupt("its journal cannot be read".into()))?);
        }
        changes.push(Change::put(TableId::Meta, tables::FORMAT.as_bytes(), seal(&tables::FORMAT_VERSION)));
        self.apply_and_restart(&mut journal, changes).map_err(|error| open_failure(dir, error))?;

        let writing = &mut *self.writing.lock();
        writing.depth = depth;
        writing.journal = Some(journal);
        write_layout(dir, tables::FORMAT_VERSION).map_err(|error| OpenFailure::Fatal(io_error(dir, error)))
    }

    /// Reads a value of the metadata table.
    fn meta<T: DeserializeOwned>(&self, dir: &Path, name: &str) -> Result<Option<T>, OpenFailure> {
        let read = || Ok::<_, redb::Error>(self.db().begin_read()?.open_table(tables::META)?.get_owned(name)?);
        let stored = read().map_err(|error| open_failure(dir, error))?;
        Ok(stored.map(|stored| unseal(name, stored.value())).transpose()?)
    }
}

fn open_journal(
    dir: &Path,
    round: u64,
    expected_len: Option<u64>,
    depth: Depth,
) -> Result<(Journal, Vec<Vec<u8>>), OpenFailure> {
    let syncs = depth == Depth::Disk;
    let open = || {
        let opened = Journal::open(&Journal::path_of(&dir.join(STORE_FILE)), round, expected_len, syncs)?;
        if syncs {
            file::sync_dir(dir)?;
        }
        Ok(opened)
    };
    open().map_err(|error| match error {
        JournalError::Io(error) => OpenFailure::Fatal(io_error(dir, error)),
        damage => OpenFailure::Corrupt(damage.to_string()),
    })
}

/// `None` for a store that predates the layout file, or whose creation was interrupted.
fn read_layout(dir: &Path) -> Option<u32> {
    fs::read_to_string(dir.join(LAYOUT_FILE)).ok()?.trim().parse().ok()
}

fn write_layout(dir: &Path, layout: u32) -> io::Result<()> {
    let path = dir.join(LAYOUT_FILE);
    let content = format!("{layout}\n");
    if fs::read_to_string(&path).ok().as_ref() == Some(&content) { Ok(()) } else { fs::write(path, content) }
}
