//! How far files have been read, for the next start of the gateway: `positions` in its data folder.
//!
//! Each update adds a line, and `recorder` decides when the lines are written and flushed. The file ends with empty lines
//! up to a full page, so that most flushes need not change its length. At most once a minute it is rewritten.
//!
//! Invariant: everything before a file's position is durable in the gateway's history.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::file_times::{last_written, wall};
use crate::sensors::file::chunk::Chunk;
use crate::sensors::owners::Owners;
use sensorctl_runtime::file::replace;
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_values::time::Wall;

const FILE: &str = "positions";
const PAGE_BYTES: usize = 4096;
/// If more than this waits for a disk that hangs, the file is rewritten instead.
const UNWRITTEN_BYTES_MAX: usize = 1 << 20;

/// A file that is being read, or whose readings are not all durable yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FilePosition {
    /// Device and inode.
    pub id: (u64, u64),
    /// The length and SHA-256 of the file's first bytes, by which it is recognized.
    pub head: (u64, String),
    /// All readings before this offset are durable.
    pub offset: u64,
    /// The chunks read since then.
    #[serde(default, rename = "pieces")]
    pub chunks: Vec<Chunk>,
}

/// A change to a source's files.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Update {
    /// All its files, the oldest first.
    Files(Vec<FilePosition>),
    /// Another chunk of the file with this id.
    #[serde(rename = "piece")]
    Chunk((u64, u64), Chunk),
}

#[derive(Serialize, Deserialize)]
struct Line {
    path: String,
    #[serde(flatten)]
    update: Update,
}

/// The file positions of one gateway. Cheap to clone. Only `write` and `flush` wait for the disk.
#[derive(Clone, Default)]
pub(crate) struct Positions(Option<Arc<PositionFile>>, Owners, Option<NodeHandle>);

struct PositionFile {
    file: PathBuf,
    interval: Duration,
    alive: Option<SystemTime>,
    state: Mutex<State>,
    /// Locked during a write.
    disk: Mutex<Disk>,
}

#[derive(Default)]
struct State {
    by_path: BTreeMap<String, Vec<FilePosition>>,
    /// The lines that the file lacks.
    unwritten: Vec<u8>,
    /// Whether the next write replaces the file.
    is_rewrite_due: bool,
}

#[derive(Default)]
struct Disk {
    /// Where lines are added, once something was written.
    journal: Option<Journal>,
    is_failing: bool,
}

struct Journal {
    file: Arc<File>,
    /// The length without the empty lines.
    end: usize,
}

impl Positions {
    /// Loads the positions of the previous run from this data directory. Durability of new readings is checked once per
    /// `interval`.
    pub(crate) fn open(dir: &Path, interval: Duration) -> Self {
        let file = dir.join(FILE);
        let mut current = State::default();
        // The end may be torn.
        let text = fs::read(&file).unwrap_or_default();
        let lines = text.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice::<Line>(line).ok());
        for line in lines {
            current.learn(line);
        }

        Self(
            Some(Arc::new(PositionFile {
                file,
                interval,
                alive: last_written(dir),
                state: Mutex::new(current),
                disk: Mutex::default(),
            })),
            Owners::default(),
            None,
        )
    }

    /// The same positions, with the node that has the last readings of the previous run.
    pub(crate) fn with_node(&self, node: &NodeHandle) -> Self {
        Self(self.0.clone(), self.1.clone(), Some(node.clone()))
    }

    pub(in crate::sensors) fn node(&self) -> Option<&NodeHandle> {
        self.2.as_ref()
    }

    /// Which of the gateway's sources has which channel.
    pub(in crate::sensors) fn owners(&self) -> Owners {
        self.1.clone()
    }

    /// Whether positions are stored on disk.
    pub(crate) fn are_kept(&self) -> bool {
        self.0.is_some()
    }

    /// The data folder.
    pub(crate) fn dir(&self) -> Option<&Path> {
        self.0.as_ref()?.file.parent()
    }

    /// Interval between durability checks.
    pub(crate) fn interval(&self) -> Duration {
        self.0.as_ref().map_or(Duration::MAX, |saved| saved.interval)
    }

    /// When the previous run last read these files, as far as is known.
    pub(crate) fn last_read(&self, positions: &[FilePosition]) -> Wall {
        let alive = self.0.as_ref().and_then(|saved| saved.alive).map(wall);
        let lines = positions.iter().flat_map(|position| &position.chunks).map(|chunk| chunk.to);
        lines.chain(alive).max().unwrap_or_default()
    }

    /// The files of the source that reads `path`, the oldest first.
    pub(crate) fn of(&self, path: &str) -> Vec<FilePosition> {
        let positions = self.0.as_ref().and_then(|saved| saved.state().by_path.get(path).cloned());
        positions.unwrap_or_default()
    }

    /// Records a chunk read from the file with this id.
    pub(crate) fn add_chunk(&self, path: &str, id: (u64, u64), chunk: Chunk) {
        self.add(path, Update::Chunk(id, chunk));
    }

    /// Replaces the positions of the source that reads `path`.
    pub(crate) fn set(&self, path: &str, positions: Vec<FilePosition>) {
        self.add(path, Update::Files(positions));
    }

    fn add(&self, path: &str, update: Update) {
        let Some(saved) = &self.0 else { return };
        let mut current = saved.state();
        let line = Line { path: path.to_owned(), update };
        current.unwritten.extend(written(&line));
        current.learn(line);
        if current.unwritten.len() > UNWRITTEN_BYTES_MAX {
            current.unwritten.clear();
            current.is_rewrite_due = true;
        }
    }

    /// Has the next write replace the file by one without outdated lines.
    pub(super) fn compact(&self) {
        if let Some(saved) = &self.0 {
            saved.state().is_rewrite_due = true;
        }
    }

    /// Writes what has changed. A power cut may undo that.
    pub(super) fn write(&self) {
        let Some(saved) = &self.0 else { return };
        let mut disk = saved.disk.lock();
        let outcome = saved.write(&mut disk);
        disk.note(outcome, &saved.file);
    }

    /// Writes what has changed, and returns whether all is on disk.
    pub(super) fn flush(&self) -> bool {
        let Some(saved) = &self.0 else { return true };
        self.write();
        let Some(file) = saved.disk.lock().journal.as_ref().map(|journal| journal.file.clone()) else { return false };

        // Without the lock, so that further lines can be written meanwhile.
        let Err(error) = file.sync_data() else { return true };
        saved.disk.lock().note(Err(error), &saved.file);
        false
    }
}

impl PositionFile {
    fn state(&self) -> parking_lot::MutexGuard<'_, State> {
        self.state.lock()
    }

    fn write(&self, disk: &mut Disk) -> io::Result<()> {
        let mut state = self.state();
        let unwritten = std::mem::take(&mut state.unwritten);
        let is_rewrite_due = std::mem::take(&mut state.is_rewrite_due);
        if !is_rewrite_due && let Some(journal) = &mut disk.journal {
            drop(state);
            return journal.add(unwritten);
        }

        let lines = state
            .by_path
            .iter()
            .map(|(path, positions)| Line { path: path.clone(), update: Update::Files(positions.clone()) });
        let text: Vec<u8> = lines.flat_map(|line| written(&line)).collect();
        drop(state);

        let end = text.len();
        replace(&self.file, &padded(text, 0))?;
        disk.journal = Some(Journal { file: Arc::new(OpenOptions::new().write(true).open(&self.file)?), end });
        Ok(())
    }
}

impl Journal {
    fn add(&mut self, lines: Vec<u8>) -> io::Result<()> {
        if lines.is_empty() {
            return Ok(());
        }
        let start = self.end;
        self.end += lines.len();
        self.file.write_all_at(&padded(lines, start), start as u64)
    }
}

/// Lines that begin at the offset `start`, and empty ones up to the end of their last page.
fn padded(mut lines: Vec<u8>, start: usize) -> Vec<u8> {
    lines.resize((start + lines.len()).next_multiple_of(PAGE_BYTES) - start, b'\n');
    lines
}

impl State {
    fn learn(&mut self, line: Line) {
        let positions = self.by_path.entry(line.path).or_default();
        match line.update {
            Update::Files(all) => *positions = all,
            Update::Chunk(id, chunk) => {
                if let Some(position) = positions.iter_mut().rfind(|position| position.id == id) {
                    position.chunks.push(chunk);
                }
            }
        }
    }
}

impl Disk {
    fn note(&mut self, outcome: io::Result<()>, file: &Path) {
        let was_failing = std::mem::replace(&mut self.is_failing, outcome.is_err());
        if let Err(error) = outcome {
            self.journal = None;
            if !was_failing {
                warn!(
                    file = %file.display(), err = %error,
                    "cannot be written: after a restart, lines of files may be missing or be read again"
                );
            }
        }
    }
}

fn written(line: &Line) -> Vec<u8> {
    let mut text = serde_json::to_vec(line).expect("a position serializes to JSON");
    text.push(b'\n');
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_survive_a_crash_at_any_point() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Positions::open(dir.path(), Duration::ZERO);
        let saved_position = |number: u64, offset| FilePosition {
            id: (1, number),
            head: (1, "a".to_owned()),
            offset,
            chunks: Vec::new(),
        };
        let chunk = |end| Chunk::from((end, 3, 1, 2));
        let reopened = open();
        assert!(reopened.of("a").is_empty());
        reopened.set("a", vec![saved_position(7, 10), saved_position(8, 0)]);
        reopened.write();
        reopened.add_chunk("a", (1, 7), chunk(20));
        reopened.set("b", vec![saved_position(9, 5)]);
        reopened.add_chunk("a", (1, 8), chunk(30));
        assert!(reopened.flush());
        let wanted = [
            FilePosition { chunks: vec![chunk(20)], ..saved_position(7, 10) },
            FilePosition { chunks: vec![chunk(30)], ..saved_position(8, 0) },
        ];
        assert_eq!((open().of("a"), open().of("b")), (wanted.to_vec(), vec![saved_position(9, 5)]));

        // The last line is torn.
        let file = dir.path().join(FILE);
        let text = fs::read(&file).unwrap();
        assert_eq!(text.len(), PAGE_BYTES, "lines are added in place");
        fs::write(&file, &text[..text.trim_ascii_end().len() - 3]).unwrap();
        assert_eq!(open().of("a")[1], saved_position(8, 0));
        reopened.compact();
        reopened.write();
        assert_eq!(open().of("a"), wanted);
        assert_eq!(fs::read_to_string(&file).unwrap().trim_end().lines().count(), 2);
    }
}
