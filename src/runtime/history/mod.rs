//! A gateway's stored history: its own tail, and its blocks of all chains.
//!
//! ```text
//! tail-0, tail-1      unsealed segments: see `tail`
//! copies-0, copies-1  replicas of the tails of other gateways
//! unwritten           the own segments whose write has failed: see `unwritten`
//! inventory           the segments in the own blocks, so that none is sealed twice
//! watermarks          how far the copies reach
//! filling             exists from an empty start until the history of the other gateways has arrived
//! thinned             the numbers of the payload files that were pruned: see `pruned`
//! retained-deleted    when readings were last deleted that a rule retained
//! headers             a line for each block, for ever: see `headers`
//! appending           the range of `headers` that is being written: see `append`
//! payloads-000001 …   concatenated payloads: samples, minute rollups or hour rollups
//! ```
//!
//! When the history exceeds its size limit, the payload file with the oldest data is deleted. Samples get 60% of the
//! space, minute rollups 30% and hour rollups 10%. Data that a rule retains goes last: see `retention`. Headers count
//! for a quarter of the limit at most, and the rest of them comes on top.
//!
//! Unlike the store, it never stops a gateway: damaged data is set aside, and write failures are reported.
//!
//! Invariant: what [`History::keep`] accepted is found again, and nothing else is ever handed out as history.

mod append;
mod check;
mod damage;
mod deleted;
mod folder;
mod gaps;
mod guests;
mod headers;
mod index;
pub mod lost;
mod open;
mod overlap;
mod pruned;
mod read;
mod retention;
mod sealed;
mod search;
mod simulated;
mod sums;
mod tail;
mod unsealed;
mod unwritten;
mod write;
mod written;
#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use crate::clock::Clock;
use crate::live_rules::LiveRules;
use crate::storage::disk_bytes;
use sensorctl_core::interface::keeping::{Block, Keep};
use sensorctl_series::{Due, Kind};
use sensorctl_values::id::{ChainId, Channel, NodeId, RegionId};
use sensorctl_values::time::Wall;

pub use damage::Damage;
use folder::Folder;
pub use index::HEADERS_DIVISOR;
use index::Index;
use parking_lot::{Mutex, MutexGuard, RwLock};
pub use search::ChannelSearch;
pub use simulated::{BlockPart, SimulatedFolder};
pub use sums::{SummaryQuery, part_records};
use tail::Tail;
pub use unsealed::Unsealed;
use unwritten::Unwritten;

/// Default size limit of a history.
pub const SIZE_MAX: u64 = 1 << 30;
const INVENTORY: &str = "inventory";
const FILLING: &str = "filling";
const WATERMARKS: &str = "watermarks";

/// Selects the requested series.
pub type SeriesFilter<'a> = &'a dyn Fn(&NodeId, &Channel) -> bool;

/// A gateway's history. Cheap to clone; all clones are the same.
///
/// Its methods read and write files, and block meanwhile.
#[derive(Clone)]
pub struct History(Arc<Inner>);

struct Inner {
    me: ChainId,
    folder: Folder,
    size_max: u64,
    /// Locked only briefly, so that readers never wait for the disk.
    index: Mutex<Index>,
    /// Locked during a write.
    tails: Mutex<Tails>,
    /// True from an empty start until the first write.
    is_empty: AtomicBool,
    /// The rollups known to be due, the next one last. Finding them takes a pass over all blocks.
    due: Mutex<Vec<Due>>,
    /// `None` for a history in memory.
    gaps: Mutex<Option<gaps::GapTracker>>,
    /// The rules for each channel's rollups, and the region they are applied to.
    profiles: RwLock<Option<(LiveRules, RegionId)>>,
    /// Tells which gateways belong to other regions.
    guests: OnceLock<guests::GuestFilter>,
}

#[derive(Default)]
struct Tails {
    own: Tail<()>,
    copies: Tail<ChainId>,
    unwritten: Unwritten,
}

/// A history's disk usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// Bytes of its blocks. The tail takes less than a megabyte more.
    pub bytes: u64,
    /// The size limit, in bytes.
    pub size_max: u64,
    /// The time since which all readings are stored, if any block has some.
    pub earliest: Option<Wall>,
    /// The same for minute and hour rollups.
    pub summed_up: [Option<Wall>; 2],
    /// Bytes written within the last 24 hours, or since the start: whole pages, as a flash card counts them.
    pub written: u64,
}

impl History {
    /// Appends these items. They are durable when this returns.
    ///
    /// # Errors
    /// The cause and a hint. Some items may have been stored; storing them again does no harm.
    pub fn keep(&self, items: &[Keep]) -> Result<(), String> {
        let mut tails = self.0.tails.lock();
        self.persist(&mut tails, items).map_err(|error| {
            let own = items.iter().filter_map(|item| if let Keep::Tail(new) = item { Some(new) } else { None });
            tails.unwritten.on_failed(&self.0.folder, own.flatten());
            self.hint(&error)
        })
    }

    fn persist(&self, tails: &mut Tails, items: &[Keep]) -> io::Result<()> {
        if self.0.is_empty.load(Ordering::Relaxed) {
            // The first block or segment makes a file, and that flushes the folder.
            self.0.folder.write_unflushed(FILLING, &[])?;
            self.0.is_empty.store(false, Ordering::Relaxed);
        }

        let blocks = items.iter().filter_map(|item| if let Keep::Block(block) = item { Some(&**block) } else { None });
        let blocks: Vec<&Block> = blocks.collect();
        self.write_blocks(&blocks, &|block| is_damaged(items, block))?;
        // The blocks are durable even if this fails, and the next write retries.
        if (!blocks.is_empty() || self.needs_rollup())
            && let Err(error) = self.make_room()
        {
            tracing::warn!(err = %error, "the history cannot move retained readings to make room");
        }

        let mut own = Vec::new();
        let mut copies = Vec::new();
        let mut has_released = false;
        let mut covered = None;
        let mut watermarks = None;
        for item in items {
            match item {
                Keep::Tail(new) => own.extend(new.iter().map(|segment| ((), Arc::clone(segment)))),
                Keep::Block(block) => {
                    if block.chain() == self.0.me && covered.replace(block.covers) != Some(block.covers) {
                        tails.own.cover(block.covers);
                        own.retain(|((), segment)| segment.position > block.covers);
                    }
                }
                Keep::Copy { chain, segments } => {
                    copies.extend(segments.iter().map(|segment| (chain.clone(), Arc::clone(segment))))
                }
                Keep::Inventory(inventory) => {
                    // The blocks are durable, and must not be sealed again. An outdated inventory costs only duplicates.
                    let _ = self.0.folder.replace(INVENTORY, &serde_json::to_vec(inventory)?, None);
                }
                Keep::Damaged { .. } => {}
                Keep::Watermarks(newest) => watermarks = Some(newest),
                Keep::Filled => {
                    // If the file stays, the next start compares the history with the others once more.
                    let _ = self.0.folder.remove(FILLING);
                }
                Keep::Release { chain, positions } => {
                    for position in positions {
                        has_released |= tails.copies.remove(chain, *position);
                    }
                }
            }
        }

        // The node already has the segments in memory, and an in-memory history does not outlive it.
        if self.is_in_memory() {
            return Ok(());
        }

        let segments: Vec<_> = own.iter().map(|((), segment)| Arc::clone(segment)).collect();
        if let Some(newest) = segments.iter().map(|segment| segment.position).max() {
            let bytes = tails.own.write(&self.0.folder, own)?;
            tails.unwritten.on_written(&self.0.folder, newest);
            self.index().written.add(bytes as u64);
        }
        self.update_gaps(&blocks, &segments);

        if !copies.is_empty() || has_released {
            let bytes = tails.copies.write(&self.0.folder, copies)?;
            self.index().written.add(bytes as u64);
        }
        if let Some(watermarks) = watermarks {
            let json = serde_json::to_vec(watermarks)?;
            self.0.folder.replace(WATERMARKS, &json, None)?;
            self.index().written.add(json.len() as u64);
        }
        Ok(())
    }

    /// Disk usage and time coverage.
    pub fn usage(&self) -> Usage {
        let mut index = self.index();
        Usage {
            bytes: index.bytes(),
            size_max: self.0.size_max,
            earliest: index.earliest(Kind::Raw),
            summed_up: [Kind::Minute, Kind::Hour].map(|kind| index.earliest(kind)),
            written: index.written.within_a_day(),
        }
    }

    /// Bytes of the headers, which are never deleted.
    pub fn header_bytes(&self) -> u64 {
        self.index().headers
    }

    /// Whether the history is lost when the process exits.
    pub(crate) fn is_in_memory(&self) -> bool {
        matches!(self.0.folder, Folder::Memory { simulated_time: None, .. })
    }

    fn now(&self) -> Wall {
        match &self.0.folder {
            Folder::Memory { simulated_time: Some(time), .. } => *time.lock(),
            Folder::Memory { .. } | Folder::Disk { .. } => Clock::default().now().wall,
        }
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        self.0.index.lock()
    }

    /// A hint for an I/O error.
    fn hint(&self, error: &io::Error) -> String {
        let Folder::Disk { dir, .. } = &self.0.folder else { return error.to_string() };
        let dir = dir.display();
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                format!("the disk of {dir} is full; make room there, or set a smaller history.size_max")
            }
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
                format!("{dir} cannot be written ({error}); make it writable for the user who runs the gateway")
            }
            _ => format!("{dir} cannot be written: {error}"),
        }
    }
}

/// The size limit for this data directory: the configured one, or by default at most a tenth of the disk.
pub fn room(dir: Option<&Path>, size_max: u64) -> u64 {
    match dir.and_then(disk_bytes) {
        Some(disk) if size_max == SIZE_MAX => size_max.min(disk / 10),
        _ => size_max,
    }
}

/// Whether a block of this write lacks its payload because of damage.
fn is_damaged(items: &[Keep], block: &Block) -> bool {
    items.iter().any(|item| {
        matches!(item, Keep::Damaged { chain, numbers } if *chain == block.chain() && numbers.contains(&block.header.number))
    })
}

fn payloads(file: u32) -> String {
    format!("payloads-{file:06}")
}
