//! Opening a history. Nothing in it keeps a gateway from starting: what is damaged is set aside, and the rest is used.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use tracing::warn;

use crate::history::folder::Folder;
use crate::history::index::{Entry, Index};
use crate::history::tail::Tail;
use crate::history::{History, Inner, headers};
use crate::storage::Depth;
use sensorctl_core::id::{NodeId, StoreId, Voter};
use sensorctl_core::keeping::{Block, RecoveredHistory};

/// The folder of a history in the data directory.
const FOLDER: &str = "history";
/// A history in memory is no longer than this.
const MEMORY_BYTES_MAX: u64 = 64 << 20;

impl History {
    /// Takes up the history of the store `me` in this data directory, or begins one there; without any, one in memory.
    /// It takes `size_max` bytes at most, and writes as far as the store beside it.
    pub fn open(dir: Option<&Path>, me: &Voter, size_max: u64, depth: Depth) -> (Self, RecoveredHistory) {
        let Some(dir) = dir.map(|dir| dir.join(FOLDER)) else {
            let (folder, size_max) = (Folder::Memory(Mutex::default()), size_max.min(MEMORY_BYTES_MAX));
            return Self::new(me, folder, size_max, Contents::default());
        };
        let folder = Folder::Disk { dir: dir.clone(), depth };
        let contents = Contents::read(&folder).unwrap_or_else(|error| {
            match set_aside(&dir) {
                Ok(aside) => warn!(path = %aside.display(), err = %error,
                    "the history cannot be read and has been set aside; a new one begins"),
                // Each write will fail, and `status` says so.
                Err(_) => warn!(path = %dir.display(), err = %error, "the history cannot be read, and none is kept"),
            }
            Contents::default()
        });
        Self::new(me, folder, size_max, contents)
    }

    /// One in memory, for a gateway that keeps no history.
    pub fn none(node: &NodeId) -> Self {
        let me = Voter { node: node.clone(), store: StoreId(0) };
        Self::open(None, &me, 0, Depth::System).0
    }

    fn new(me: &Voter, folder: Folder, size_max: u64, contents: Contents) -> (Self, RecoveredHistory) {
        let Contents { index, newest, mut tail } = contents;
        // The store may be new, and the tail that of the one before.
        newest.values().filter(|block| block.header.node == me.node).for_each(|block| tail.cover(block.covers));
        let heads = newest.into_iter().map(|(chain, block)| (chain, block.head())).collect();
        let found = RecoveredHistory { heads, tail: tail.pieces().map(Arc::clone).collect() };
        let (index, tail) = (Mutex::new(index), Mutex::new(tail));
        (Self(Arc::new(Inner { me: me.clone(), folder, size_max, index, tail, damaged: Mutex::default() })), found)
    }
}

/// What stands in a folder.
#[derive(Default)]
struct Contents {
    index: Index,
    /// The newest block of each chain.
    newest: BTreeMap<Voter, Block>,
    tail: Tail,
}

impl Contents {
    fn read(folder: &Folder) -> io::Result<Self> {
        let mut contents = Self::default();
        for (name, bytes) in folder.list()? {
            if let Some(number) = name.strip_prefix("payloads-").and_then(|number| number.parse().ok()) {
                contents.index.set_segment(number, bytes);
            }
        }
        let file = match folder.read(headers::FILE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            file => file?,
        };
        let Self { index, newest, .. } = &mut contents;
        let state = headers::read(&file, |spot, line| {
            let payload = line.spot();
            index.insert(&line.block.header, Entry::new(&line.block.header, spot, payload));
            let chain = line.block.chain();
            if newest.get(&chain).is_none_or(|held| held.header.number <= line.block.header.number) {
                newest.insert(chain, line.block);
            }
        });
        if state.sound < file.len() as u64 {
            let aside = (state.damaged > 0).then(|| free_name(|name| folder.read_at(name, 0, 0).is_err()));
            folder.replace(headers::FILE, &headers::sound(&file), aside.as_deref())?;
            if let Some(aside) = aside {
                warn!(file = aside, blocks = state.damaged, "the history has lost blocks; the damaged file is kept");
            }
        }
        contents.index.headers = state.sound;
        contents.tail = Tail::open(folder);
        Ok(contents)
    }
}

fn free_name(is_free: impl Fn(&str) -> bool) -> String {
    let mut names = (1..).map(|n| format!("{}.damaged-{n}", headers::FILE));
    names.find(|name| is_free(name)).expect("some number is free")
}

/// Renames a folder: nothing that is damaged is ever deleted.
fn set_aside(dir: &Path) -> io::Result<PathBuf> {
    let free = (1..).map(|n| dir.with_extension(format!("damaged-{n}"))).find(|path| !path.exists());
    let aside = free.expect("some number is free");
    std::fs::rename(dir, &aside)?;
    Ok(aside)
}
