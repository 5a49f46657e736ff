//! Losses of this gateway's own history that no remaining block refers to: the end of its chain, or segments of its
//! tail. They are found at startup, and recorded until the data is stored again.
//!
//! Both files are in the data directory, so they outlast the history's folder.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::clock::Clock;
use crate::file;
use crate::history::History;
use crate::history::unwritten::Unwritten;
use sensorctl_core::interface::keeping::{Block, Head, Segment, TailPosition, missing_segments};
use sensorctl_values::id::ChainId;
use sensorctl_values::time::{Mono, Wall};

/// The newest durable block of the own chain.
const HEAD: &str = "history-head.json";
const GAPS: &str = "history-gaps.json";
/// Maximum number of missing segments that one start records. An hour has about 3,600.
const SEGMENTS_MAX: usize = 100_000;

/// What the disk has lost.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Gaps {
    /// The former heads of chains that were cut short.
    heads: Vec<(ChainId, Head)>,
    segments: BTreeSet<TailPosition>,
    /// The last readable segments of tails whose end could not be read. Nothing tells what has followed them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    ends: BTreeSet<TailPosition>,
    /// When the last loss was found. Readings can be backdated, so any earlier one may be missing.
    until: Wall,
    /// True if an earlier record could not be read.
    is_unknown: bool,
}

impl Gaps {
    fn is_empty(&self) -> bool {
        self.heads.is_empty() && self.segments.is_empty() && self.ends.is_empty() && !self.is_unknown
    }
}

/// The gaps of a history on disk.
#[derive(Clone)]
pub(super) struct GapTracker {
    dir: PathBuf,
    gaps: Arc<Gaps>,
    /// The number of the newest own block.
    head: u64,
    opened: Mono,
    /// False while the files may be outdated, as on a full disk.
    is_stored: bool,
}

impl GapTracker {
    fn store_gaps(&self) -> io::Result<()> {
        let path = self.dir.join(GAPS);
        if self.gaps.is_empty() { remove(&path) } else { file::replace(&path, &serde_json::to_vec(&*self.gaps)?) }
    }

    fn store_head(&self, me: &ChainId, head: Option<Head>) -> io::Result<()> {
        let path = self.dir.join(HEAD);
        let Some(head) = head else { return remove(&path) };
        // Not synced: the next start replaces an outdated or empty file.
        let options = file::Options { sync: false, ..Default::default() };
        file::replace_with(&path, &serde_json::to_vec(&(me, head))?, &options)
    }
}

impl History {
    /// If own readings are lost: the time before which they were measured, and how long ago this history was opened.
    pub fn gap(&self) -> Option<(Wall, Duration)> {
        let tracker = self.gap_tracker().filter(|tracker| !tracker.gaps.is_empty())?;
        Some((tracker.gaps.until, Clock::default().now().mono.since(tracker.opened)))
    }

    /// Forgets the recorded losses. Returns true if there were any.
    ///
    /// # Errors
    /// If their record cannot be deleted.
    pub fn accept_gaps(&self) -> io::Result<bool> {
        // A write would put its own copy of the tracker back.
        let _writing = self.0.tails.lock();
        let Some(mut tracker) = self.gap_tracker().filter(|tracker| !tracker.gaps.is_empty()) else { return Ok(false) };
        tracker.gaps = Arc::default();
        tracker.store_gaps()?;
        self.set_gap_tracker(tracker, Ok(()));
        Ok(true)
    }

    /// Compares what was recovered with what was stored. `heads` are those of this gateway's present and former stores.
    pub(super) fn find_gaps(&self, dir: &Path, heads: &[(&ChainId, &Head)], tail: &[Arc<Segment>]) {
        let me = &self.0.me;
        let now = Clock::default().now();

        // Losses that earlier starts have found.
        let recorded = match fs::read(dir.join(GAPS)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Some(Gaps::default()),
            json => json.ok().and_then(|json| serde_json::from_slice(&json).ok()),
        };
        let mut gaps = recorded.clone().unwrap_or(Gaps { is_unknown: true, until: now.wall, ..Gaps::default() });
        self.remove_repaired(&mut gaps, tail);
        let known = gaps.clone();

        // Blocks lost from the end of the own chain.
        let former: Option<(ChainId, Head)> =
            fs::read(dir.join(HEAD)).ok().and_then(|json| serde_json::from_slice(&json).ok());
        let head = heads.iter().find(|(chain, _)| *chain == me).map(|(_, head)| **head);
        let number = head.map_or(0, |head| head.number);
        if let Some(former) = &former
            && former.0 == *me
            && former.1.number > number
        {
            gaps.heads.push(former.clone());
        }

        // Segments lost from the tail.
        let all_heads = heads.iter().map(|(_, head)| *head).chain(gaps.heads.iter().map(|(_, head)| head));
        let covered = all_heads.map(|head| head.covers).max().unwrap_or_default();
        gaps.segments.extend(missing_segments(covered, tail).take(SEGMENTS_MAX));
        let recovered = tail.last().map_or(covered, |newest| newest.position.max(covered));
        gaps.segments.extend(Unwritten::lost_after(&self.0.folder, recovered).take(SEGMENTS_MAX));
        if self.0.tails.lock().own.is_end_unreadable(covered) {
            gaps.ends.insert(recovered);
        }
        self.remove_repaired(&mut gaps, tail);

        if gaps != known {
            gaps.until = gaps.until.max(now.wall);
        }
        if !gaps.is_empty() {
            warn!(
                up_to_block = gaps.heads.last().map(|(_, head)| head.number),
                tail_segments = gaps.segments.len(),
                "the disk has lost readings of this gateway; they are fetched again if another gateway has a copy"
            );
        }

        let has_changed = recorded.as_ref() != Some(&gaps);
        let tracker =
            GapTracker { dir: dir.to_owned(), gaps: Arc::new(gaps), head: number, opened: now.mono, is_stored: true };
        let mut stored = if has_changed { tracker.store_gaps() } else { Ok(()) };
        // The former head is the only evidence of a loss until that is recorded.
        if stored.is_ok() && former.map(|(_, head)| head) != head {
            stored = tracker.store_head(me, head);
        }
        self.set_gap_tracker(tracker, stored);
    }

    /// These blocks and these segments of the own tail are durable.
    pub(super) fn update_gaps(&self, blocks: &[&Block], segments: &[Arc<Segment>]) {
        let Some(mut tracker) = self.gap_tracker() else { return };
        let me = &self.0.me;

        let mut stored = Ok(());
        if let Some(block) = blocks.iter().rfind(|block| block.header.number > tracker.head && block.chain() == *me) {
            tracker.head = block.header.number;
            stored = tracker.store_head(me, Some(block.head()));
        }

        let mut gaps = Gaps::clone(&tracker.gaps);
        self.remove_repaired(&mut gaps, segments);
        if gaps != *tracker.gaps || !tracker.is_stored {
            tracker.gaps = Arc::new(gaps);
            stored = stored.and(tracker.store_gaps());
        }
        self.set_gap_tracker(tracker, stored);
    }

    fn remove_repaired(&self, gaps: &mut Gaps, segments: &[Arc<Segment>]) {
        gaps.heads.retain(|(chain, head)| self.index().get(chain, head.number).is_none_or(|entry| entry.id != head.id));
        for segment in segments {
            let (store, original) = segment.id(self.0.me.store);
            gaps.segments.remove(&original);

            // A replica that returns one segment from before the loss was found returns all.
            if store == self.0.me.store && original != segment.position {
                let is_before_loss = original.incarnation.wall() <= gaps.until;
                gaps.ends
                    .retain(|end| original <= *end || !(is_before_loss || original.incarnation == end.incarnation));
            }
        }
    }

    fn gap_tracker(&self) -> Option<GapTracker> {
        self.0.gaps.lock().clone()
    }

    fn set_gap_tracker(&self, mut tracker: GapTracker, stored: io::Result<()>) {
        let was_stored = std::mem::replace(&mut tracker.is_stored, stored.is_ok());
        if was_stored && let Err(error) = stored {
            warn!(path = %tracker.dir.display(), err = %error, "cannot record the head or the gaps of the history");
        }
        *self.0.gaps.lock() = Some(tracker);
    }
}

fn remove(path: &Path) -> io::Result<()> {
    file::if_exists(fs::remove_file(path))
}
