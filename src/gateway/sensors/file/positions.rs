//! How far files have been read, for the next start of the gateway: `positions` in its data folder.
//!
//! Each update appends a line without syncing. The operating system flushes once or twice a minute, and the lines
//! survive any exit of the process. At most once a minute the file is rewritten and synced.
//!
//! Invariant: everything before a file's position is durable in the gateway's history.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::file_times::{last_written, wall};
use crate::sensors::file::chunk::Chunk;
use crate::sensors::owners::Owners;
use sensorctl_core::time::Wall;
use sensorctl_runtime::file::replace;
use sensorctl_runtime::runner::NodeHandle;

const FILE: &str = "positions";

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

/// The file positions of one gateway. Cheap to clone. Its methods do blocking writes.
#[derive(Clone, Default)]
pub(crate) struct Positions(Option<Arc<PositionFile>>, Owners, Option<NodeHandle>);

struct PositionFile {
    file: PathBuf,
    interval: Duration,
    alive: Option<SystemTime>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    by_path: BTreeMap<String, Vec<FilePosition>>,
    /// Where lines are added, once something was written.
    journal: Option<File>,
    is_failing: bool,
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
            Some(Arc::new(PositionFile { file, interval, alive: last_written(dir), state: Mutex::new(current) })),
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
        let text = written(&line);
        current.learn(line);
        let added = match &mut current.journal {
            Some(journal) => journal.write_all(&text),
            None => saved.write_all(&mut current),
        };
        current.note(added, &saved.file);
    }

    /// Writes everything anew. It is on disk when this returns.
    pub(crate) fn save(&self) {
        let Some(position_file) = &self.0 else { return };
        let mut current = position_file.state();
        let saved = position_file.write_all(&mut current);
        current.note(saved, &position_file.file);
    }
}

impl PositionFile {
    fn state(&self) -> parking_lot::MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Writes the file anew.
    fn write_all(&self, current: &mut State) -> io::Result<()> {
        let lines = current
            .by_path
            .iter()
            .map(|(path, positions)| Line { path: path.clone(), update: Update::Files(positions.clone()) });
        replace(&self.file, &lines.flat_map(|line| written(&line)).collect::<Vec<u8>>())?;
        current.journal = Some(OpenOptions::new().append(true).open(&self.file)?);
        Ok(())
    }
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
        reopened.add_chunk("a", (1, 7), chunk(20));
        reopened.set("b", vec![saved_position(9, 5)]);
        reopened.add_chunk("a", (1, 8), chunk(30));
        let wanted = [
            FilePosition { chunks: vec![chunk(20)], ..saved_position(7, 10) },
            FilePosition { chunks: vec![chunk(30)], ..saved_position(8, 0) },
        ];
        assert_eq!((open().of("a"), open().of("b")), (wanted.to_vec(), vec![saved_position(9, 5)]));

        // The last line is torn.
        let file = dir.path().join(FILE);
        let text = fs::read(&file).unwrap();
        fs::write(&file, &text[..text.len() - 3]).unwrap();
        assert_eq!(open().of("a")[1], saved_position(8, 0));
        reopened.save();
        assert_eq!(open().of("a"), wanted);
        assert_eq!(fs::read_to_string(&file).unwrap().lines().count(), 2);
    }
}
