//! Tracks blocks lost from this disk, found at startup, by a reader or by the background scrub.
//!
//! A block counts as damaged until it is rewritten: with its payload, or without if no gateway has that any more.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use crate::clock::Clock;
use crate::history::History;
use crate::history::folder::Folder;
use sensorctl_core::id::{Hash, Voter};
use sensorctl_core::time::{Mono, Wall};

/// Lists pruned payload files, one number per line, to distinguish them from lost ones.
const PRUNED: &str = "thinned";

/// A block that is lost here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    pub chain: Voter,
    pub number: u64,
    /// The time it covers. If its header is lost too, this comes from the neighbouring blocks.
    pub from: Wall,
    pub to: Wall,
    pub(super) id: Hash,
    pub(super) found: Mono,
    pub(super) is_reported: bool,
}

impl Damage {
    pub(super) fn new(chain: Voter, number: u64, id: Hash, (from, to): (Wall, Wall)) -> Self {
        Self { chain, number, from, to, id, found: Clock::default().now().mono, is_reported: false }
    }

    /// The time since it was found.
    pub fn age(&self) -> Duration {
        Clock::default().now().mono.since(self.found)
    }
}

impl History {
    /// The blocks that are lost here.
    #[doc(hidden)]
    pub fn damage(&self) -> Vec<Damage> {
        self.index().damage.values().cloned().collect()
    }

    /// The blocks found damaged since the last call, so that they can be fetched from other gateways.
    pub fn take_damaged(&self) -> Vec<(Voter, u64, Hash)> {
        let mut index = self.index();
        let mut unreported = Vec::new();
        for damage in index.damage.values_mut().filter(|damage| !damage.is_reported) {
            damage.is_reported = true;
            unreported.push((damage.chain.clone(), damage.number, damage.id));
        }
        unreported
    }

    /// Reads and verifies the block that follows `after`, or the first block. Returns its key and its payload size in
    /// bytes; `None` after the last block.
    pub(crate) fn check_next(&self, after: Option<(u32, u64)>) -> Option<((u32, u64), u64)> {
        let entry = self.index().next_after(after)?;
        Some((entry.key, self.load(entry).and_then(|block| block.payload).map_or(0, |payload| payload.len() as u64)))
    }
}

/// The pruned payload files; `None` if the version that wrote the history did not record them.
pub(super) fn thinned(folder: &Folder) -> Option<BTreeSet<u32>> {
    let text = folder.read(PRUNED).ok()?;
    Some(String::from_utf8_lossy(&text).lines().filter_map(|line| line.parse().ok()).collect())
}

/// Records these payload files as pruned.
pub(super) fn record_pruned(folder: &Folder, numbers: impl IntoIterator<Item = u32>) -> io::Result<()> {
    let lines: String = numbers.into_iter().map(|number| format!("{number}\n")).collect();
    let end = folder.read(PRUNED).map_or(0, |text| text.len());
    folder.write_at(PRUNED, end as u64, lines.as_bytes())
}
