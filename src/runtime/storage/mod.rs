//! Storage: a node's data directory, one embedded ACID store (redb) behind one writer.
//!
//! Every value carries a checksum of its own besides the store's. What fails it was changed outside this
//! program: a store whose hard state cannot be trusted is set aside, never read as if it were empty, and the
//! node comes back under a new `StoreId` as an observer (rule C11).
//!
//! A small batch goes to a [`journal`] first and to the store's own file later: flash cards wear out by pages written.
//!
//! Invariant: a batch is acknowledged only once it is as durable as the store's [`Depth`] requires. A failed write is
//! never retried; it stops the node.

pub mod hash_prefix;

mod change;
mod compression;
mod error;
mod journal;
mod layout;
mod loss;
mod marks;
mod memory;
mod open;
mod own;
mod prune;
mod read;
mod recover;
mod space;
mod tables;
mod unsynced;
mod write;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use redb::Database;

use journal::Journal;
use marks::Watermarks;
use memory::Memory;

pub use error::OpenError;
pub use open::{Opened, is_in_use};
pub use read::ReadError;
pub use recover::Succession;
pub use recover::{RecoverError, Recovery};
pub use space::{disk_bytes, free_bytes};
pub use write::{WriteError, Writer};

const STORE_FILE: &str = "store.redb";

/// A node's store. Cheap to clone; all clones are the same store.
#[derive(Clone)]
pub struct Storage {
    medium: Arc<Medium>,
    writing: Arc<Mutex<Writing>>,
    /// Holds the directory's lock while any clone lives. `None` in memory.
    lock: Option<Arc<std::fs::File>>,
    dir: Option<PathBuf>,
}

/// How far a write goes before it counts as durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// Synced to disk: survives a power failure.
    Disk,
    /// Handed to the operating system: survives a process crash. For hundreds of nodes on one machine, which would
    /// contend for one disk and lose power together.
    System,
}

/// Where a store keeps its records.
enum Medium {
    Disk(Database),
    Memory(Mutex<Memory>),
}

/// What a write needs besides the database.
struct Writing {
    /// `None` in memory.
    journal: Option<Journal>,
    depth: Depth,
    marks: Watermarks,
    /// For how long all documents are kept; `None` is for ever.
    documents_kept: Option<Duration>,
}

impl Storage {
    fn new(medium: Medium, lock: Option<Arc<std::fs::File>>, dir: Option<PathBuf>) -> Self {
        let writing = Writing { journal: None, depth: Depth::Disk, marks: Watermarks::default(), documents_kept: None };
        Self { medium: Arc::new(medium), writing: Arc::new(Mutex::new(writing)), lock, dir }
    }

    /// Closes the store and frees its directory, if this is the last clone.
    ///
    /// # Errors
    /// The store itself, if other clones live.
    pub fn close(self) -> Result<(), Self> {
        if Arc::strong_count(&self.medium) > 1 {
            return Err(self);
        }
        let lock = self.lock.clone();
        drop(self);
        // Closing the file would not free the lock while a child process that has just been forked shares it.
        let _ = lock.map(|lock| lock.unlock());
        Ok(())
    }

    /// The records, if the store is in memory.
    fn memory(&self) -> Option<MutexGuard<'_, Memory>> {
        let Medium::Memory(memory) = &*self.medium else { return None };
        Some(memory.lock())
    }

    /// The database of a store that is not in memory.
    fn db(&self) -> &Database {
        let Medium::Disk(db) = &*self.medium else {
            unreachable!("only stores on disk are opened, pruned or recovered")
        };
        db
    }

    /// Enables pruning of documents older than this.
    pub fn prune_after(&self, retention: Duration) {
        self.writing.lock().documents_kept = Some(retention);
    }

    /// The data directory; `None` in memory.
    pub fn dir(&self) -> Option<&std::path::Path> {
        self.dir.as_deref()
    }
}

#[cfg(test)]
mod tests;
