//! Opening a history. Nothing in it keeps a gateway from starting: what is damaged is set aside, and the rest is used.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use tracing::warn;

use crate::history::folder::Folder;
use crate::history::headers::Extent;
use crate::history::index::{Entry, Index};
use crate::history::tail::Tail;
use crate::history::{FILLING, History, INVENTORY, Inner, Tails, WATERMARKS, append, deleted, headers, pruned};
use crate::storage::Depth;
use sensorctl_core::interface::keeping::{Block, RecoveredHistory};
use sensorctl_values::id::{ChainId, NodeId, StoreId};

/// The folder of a history in the data directory.
const FOLDER: &str = "history";
/// Maximum size of an in-memory history.
const MEMORY_BYTES_MAX: u64 = 64 << 20;

impl History {
    /// Opens or creates the history of the store `me` in this data directory, or in memory without one. It uses at most
    /// `size_max` bytes, with the same durability as the store.
    pub fn open(dir: Option<&Path>, me: &ChainId, size_max: u64, depth: Depth) -> (Self, RecoveredHistory) {
        let Some(data_dir) = dir else {
            let folder = Folder::Memory { files: Arc::default(), simulated_time: None };
            let size_max = size_max.min(MEMORY_BYTES_MAX);
            return Self::new(me, folder, size_max, Contents::default());
        };

        let dir = data_dir.join(FOLDER);
        let folder = Folder::Disk { dir: dir.clone(), depth };
        let contents = Contents::read(&folder, size_max).unwrap_or_else(|error| {
            match set_aside(&dir) {
                Ok(aside) => warn!(path = %aside.display(), err = %error,
                    "the history cannot be read and has been set aside; a new one begins"),
                // Each write will fail, and `status` says so.
                Err(_) => warn!(path = %dir.display(), err = %error, "the history cannot be read, and none is kept"),
            }
            Contents::default()
        });

        let (history, found) = Self::new(me, folder, size_max, contents);
        let own: Vec<_> = found.heads.iter().filter(|(chain, _)| chain.node == me.node).collect();
        history.find_gaps(data_dir, &own, &found.tail);
        (history, found)
    }

    /// An in-memory history, for a gateway that stores none.
    pub fn none(node: &NodeId) -> Self {
        let me = ChainId { node: node.clone(), store: StoreId(0) };
        Self::open(None, &me, 0, Depth::System).0
    }

    pub(super) fn new(me: &ChainId, folder: Folder, size_max: u64, contents: Contents) -> (Self, RecoveredHistory) {
        let Contents { index, newest, mut tails } = contents;
        // The store may be new, while the tail belongs to the previous store.
        for block in newest.values().filter(|block| block.header.node == me.node) {
            tails.own.cover(block.covers);
        }

        let is_empty = newest.is_empty() && tails.own.segments().next().is_none();

        let heads = newest.into_iter().map(|(chain, block)| (chain, block.head())).collect();
        let tail = tails.own.segments().map(|((), segment)| Arc::clone(segment)).collect();
        let inventory = folder.read(INVENTORY).ok().and_then(|json| serde_json::from_slice(&json).ok());
        let watermarks = folder.read(WATERMARKS).ok().and_then(|json| serde_json::from_slice(&json).ok());
        let mut found = RecoveredHistory {
            heads,
            tail,
            copies: BTreeMap::new(),
            inventory: inventory.unwrap_or_default(),
            watermarks: watermarks.unwrap_or_default(),
            is_filling: is_empty || folder.read(FILLING).is_ok(),
        };
        for (chain, segment) in tails.copies.segments() {
            found.copies.entry(chain.clone()).or_default().push(Arc::clone(segment));
        }

        let after_holes = index.after_holes();
        let index = Mutex::new(index);
        let tails = Mutex::new(tails);
        let history = Self(Arc::new(Inner {
            me: me.clone(),
            folder,
            size_max,
            index,
            tails,
            is_empty: AtomicBool::new(is_empty),
            due: Mutex::default(),
            gaps: Mutex::default(),
            profiles: RwLock::default(),
            guests: OnceLock::new(),
        }));

        for block in after_holes.into_iter().filter_map(|entry| history.load(entry)) {
            history.index().find_hole_before(&block.header);
        }
        (history, found)
    }
}

/// The contents of a history folder.
#[derive(Default)]
pub(super) struct Contents {
    index: Index,
    /// The newest block of each chain.
    newest: BTreeMap<ChainId, Block>,
    tails: Tails,
}

impl Contents {
    pub(super) fn read(folder: &Folder, size_max: u64) -> io::Result<Self> {
        let mut contents = Self::default();
        for (name, bytes) in folder.list()? {
            if let Some(number) = name.strip_prefix("payloads-").and_then(|number| number.parse().ok()) {
                contents.index.set_file(number, bytes, None);
            }
        }

        let file = append::recover_headers(folder)?;
        let Self { index, newest, .. } = &mut contents;
        let mut missing = Vec::new();
        let state = headers::read(&file, |extent, line| {
            let payload = line.extent();
            let chain = line.block.chain();
            index.insert(&line, extent);
            let without = index.get(&chain, line.block.header.number).filter(|entry| entry.payload.is_none());
            missing.extend(without.zip(payload));
            if newest.get(&chain).is_none_or(|stored| stored.header.number <= line.block.header.number) {
                newest.insert(chain, line.block);
            }
        });

        if state.valid_bytes < file.len() as u64 {
            let aside = (state.damaged > 0).then(|| free_name(|name| folder.read_at(name, 0, 0).is_err()));
            folder.replace(headers::FILE, &headers::valid_lines(&file), aside.as_deref())?;
            if let Some(aside) = aside {
                warn!(file = aside, blocks = state.damaged, "the history has lost blocks; the damaged file is kept");
            }
        }

        contents.index.headers = state.valid_bytes;
        contents.index.retained_deleted_at = deleted::retained_deleted_at(folder);
        contents.tails = Tails { own: Tail::open(folder)?, copies: Tail::open(folder)?, ..Tails::default() };
        contents.verify(folder, size_max, &missing);
        Ok(contents)
    }

    /// Marks blocks as damaged if their payload is missing and was not pruned.
    fn verify(&mut self, folder: &Folder, size_max: u64, missing: &[(Entry, (u32, Extent))]) {
        let index = &mut self.index;
        let pruned = pruned::read(folder).unwrap_or_else(|| {
            // An early build of 0.1.0 wrote this history, and deleted files only when the history was full.
            let bytes = index.bytes() + missing.iter().map(|(_, (_, extent))| u64::from(extent.length)).sum::<u64>();
            let gone = missing.iter().map(|(_, (file, _))| *file).filter(|file| !index.has_file(*file));
            let gone: BTreeSet<u32> = if bytes > size_max { gone.collect() } else { BTreeSet::new() };
            if !gone.is_empty() {
                // If this fails, the next start reaches the same result.
                let _ = pruned::record(folder, gone.iter().copied());
            }
            gone
        });

        let lost = missing.iter().filter(|(_, (file, _))| !pruned.contains(file));
        let blocks = lost.filter(|(entry, _)| index.mark_damaged(entry)).count();
        if blocks > 0 {
            warn!(
                blocks,
                "files of the history are missing or cut short; their blocks are fetched from other gateways"
            );
        }
    }
}

fn free_name(is_free: impl Fn(&str) -> bool) -> String {
    let mut names = (1..).map(|n| format!("{}.damaged-{n}", headers::FILE));
    names.find(|name| is_free(name)).expect("an unused suffix exists")
}

/// Renames a folder: nothing that is damaged is ever deleted.
fn set_aside(dir: &Path) -> io::Result<PathBuf> {
    let free = (1..).map(|n| dir.with_extension(format!("damaged-{n}"))).find(|path| !path.exists());
    let aside = free.expect("an unused suffix exists");
    std::fs::rename(dir, &aside)?;
    Ok(aside)
}
