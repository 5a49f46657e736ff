//! The backup file: a checkpoint's document, its readings and the history, as JSON lines.
//!
//! The SHA-256 of the first line is the checkpoint's hash, and its `body` field is the SHA-256 of the readings. History
//! lines begin with `{"history":`, and the last one has the hash of all the others. They include the roster, and a
//! marker line before the history of each additional region.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};

use sensorctl_core::id::{Hash, RegionId};
use sensorctl_core::keeping::{Block, Keep, TailPosition};
use sensorctl_core::ledger::body::Body;
use sensorctl_core::ledger::document::{DOCUMENT_BYTES_MAX, Document, DocumentError};
use sensorctl_core::message::history::HistoryReturn;
use sensorctl_core::series::Header;
use sensorctl_shell::api::fleet::RosterBackup;

/// Why a backup cannot be read or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("it cannot be read: {0}")]
    Io(io::Error),
    #[error("{0}")]
    Document(DocumentError),
    #[error("its readings hash to {}, not to {}", found.short(), expected.short())]
    BodyMismatch { found: Hash, expected: Hash },
    #[error("line {0} is too long")]
    LineTooLong(u64),
    #[error("line {number} is damaged: {why}")]
    DamagedLine { number: u64, why: String },
    #[error("its checkpoint references no readings")]
    NoBody,
    #[error("it does not begin with a checkpoint")]
    NoCheckpoint,
    #[error("lines of its history are missing or changed")]
    HistoryAltered,
    #[error("its history is cut short")]
    Truncated,
    #[error("{0}")]
    Restore(String),
}

/// Parses a checkpoint's document, and its readings if they follow it.
///
/// # Errors
/// What is damaged.
pub fn read(text: &str) -> Result<(Document, Option<Body>), BackupError> {
    let (first, readings) = text.split_once('\n').unwrap_or((text, ""));
    if text.ends_with('\n')
        && readings.is_empty()
        && let Ok(document) = Document::parse(first)
        && document.header().body == Some(Hash::of(&[]))
    {
        return Ok((document, Some(Body::of_text(&[]))));
    }
    // An exported document may have been laid out by hand or by another program.
    if readings.trim().is_empty() || first.trim() == "{" {
        return Document::parse(text).map(|document| (document, None)).map_err(BackupError::Document);
    }
    let document = Document::parse(first).map_err(BackupError::Document)?;
    let found = Hash::of(readings.as_bytes());
    match document.header().body {
        Some(body) if body == found => Ok((document, Some(Body::of_text(readings.as_bytes())))),
        Some(body) => Err(BackupError::BodyMismatch { found, expected: body }),
        None => Err(BackupError::NoBody),
    }
}

/// Prefix of every history line.
const HISTORY: &str = "{\"history\":";

#[derive(Serialize, Deserialize)]
#[serde(tag = "history", rename_all = "lowercase")]
enum Line {
    /// A sealed block. Its payload is in base64, unless it was pruned.
    Block { header: Header, payload: Option<String> },
    /// Readings that were not yet sealed into a block.
    Tail(HistoryReturn),
    /// Who belongs to the cluster.
    Roster(RosterBackup),
    /// The history that follows is that of this region.
    Region { name: RegionId },
    /// The last line, with the hash of all earlier history lines.
    End { sum: Hash },
}

/// Adds a line to the running hash.
fn chained(sum: Hash, line: &str) -> Hash {
    Hash::of(format!("{sum}{line}").as_bytes())
}

/// Writes the lines of the history.
pub struct HistoryWriter<W> {
    file: W,
    sum: Hash,
}

impl<W: Write> HistoryWriter<W> {
    /// Continues the file after the readings.
    pub fn new(file: W) -> Self {
        Self { file, sum: Hash::of(&[]) }
    }

    /// # Errors
    /// If the file cannot be written.
    pub fn block(&mut self, header: Header, payload: Option<&[u8]>) -> io::Result<()> {
        self.write(&Line::Block { header, payload: payload.map(|payload| BASE64.encode(payload)) })
    }

    /// # Errors
    /// If the file cannot be written.
    pub fn tail(&mut self, tail: HistoryReturn) -> io::Result<()> {
        self.write(&Line::Tail(tail))
    }

    pub(crate) fn roster(&mut self, roster: RosterBackup) -> io::Result<()> {
        self.write(&Line::Roster(roster))
    }

    pub(crate) fn region(&mut self, name: RegionId) -> io::Result<()> {
        self.write(&Line::Region { name })
    }

    /// # Errors
    /// If the file cannot be written.
    pub fn finish(mut self) -> io::Result<()> {
        self.write(&Line::End { sum: self.sum })
    }

    fn write(&mut self, line: &Line) -> io::Result<()> {
        let text = serde_json::to_string(line)?;
        self.sum = chained(self.sum, &text);
        writeln!(self.file, "{text}")
    }
}

/// Longest line: a block, a tail or the roster.
const LINE_BYTES_MAX: u64 = 128 << 20;

/// The contents of a backup other than its history.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    /// The text for [`read`].
    pub checkpoint: String,
    pub has_history: bool,
    pub roster: Option<RosterBackup>,
    /// The regions whose history follows that of the checkpoint's region.
    pub regions: Vec<RegionId>,
}

/// Reads a file line by line and passes each history part to `keep`, with its region if that is an additional one.
///
/// # Errors
/// What is damaged, or the error of `keep`. Earlier parts were given to `keep` by then.
pub(crate) fn read_file(
    path: &Path,
    mut keep: impl FnMut(Option<&RegionId>, Keep) -> Result<(), String>,
) -> Result<Contents, BackupError> {
    let mut file = BufReader::new(File::open(path).map_err(BackupError::Io)?);
    let mut contents = Contents::default();
    let mut line = String::new();
    // Until a complete document is parsed, the file may not be a backup.
    let mut is_backup = false;
    let mut sum = Hash::of(&[]);
    let mut is_complete = true;
    for number in 1.. {
        line.clear();
        let limit = if is_backup { LINE_BYTES_MAX } else { DOCUMENT_BYTES_MAX as u64 + 2 };
        match file.by_ref().take(limit).read_line(&mut line).map_err(BackupError::Io)? as u64 {
            0 => break,
            read if read == limit => return Err(BackupError::LineTooLong(number)),
            _ => {}
        }
        is_backup |= number == 1 && Document::parse(line.trim_end()).is_ok();
        if !line.starts_with(HISTORY) {
            contents.checkpoint.push_str(&line);
            if !is_backup && contents.checkpoint.len() > DOCUMENT_BYTES_MAX {
                return Err(BackupError::NoCheckpoint);
            }
            continue;
        }
        let damaged = |why: &dyn std::fmt::Display| BackupError::DamagedLine { number, why: why.to_string() };
        is_complete = false;
        contents.has_history = true;
        match serde_json::from_str(&line).map_err(|error| damaged(&error))? {
            Line::Block { header, payload } => {
                let payload = payload.map(|text| BASE64.decode(text.as_bytes())).transpose();
                let payload = payload.map_err(|error| damaged(&error))?;
                if payload.as_ref().is_some_and(|payload| !header.holds(payload)) {
                    return Err(damaged(&"its readings do not match the hash in its header"));
                }
                keep(
                    contents.regions.last(),
                    Keep::Block(Block { header, covers: TailPosition::default(), payload }.into()),
                )
                .map_err(BackupError::Restore)?;
            }
            Line::Tail(HistoryReturn { chain, pieces }) => {
                keep(contents.regions.last(), Keep::Copy { chain, pieces }).map_err(BackupError::Restore)?
            }
            Line::Roster(roster) => contents.roster = Some(roster),
            Line::Region { name } => contents.regions.push(name),
            Line::End { sum: written } if written == sum => is_complete = true,
            Line::End { .. } => return Err(BackupError::HistoryAltered),
        }
        sum = chained(sum, line.trim_end());
    }
    if is_complete { Ok(contents) } else { Err(BackupError::Truncated) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::id::{StoreId, Voter};
    use sensorctl_core::keeping::Segment;

    #[test]
    fn an_endless_file_is_refused() {
        assert_eq!(read_file(Path::new("/dev/zero"), |_, _| Ok(())).unwrap_err().to_string(), "line 1 is too long");
    }

    #[test]
    fn a_history_round_trips_and_damage_is_refused() {
        let chain = Voter { node: "gw-1".parse().unwrap(), store: StoreId(1) };
        let pieces = vec![Segment { place: TailPosition::default(), samples: vec![1, 2, 3] }.into()];
        let mut bytes = b"{}\n".to_vec();
        let mut writer = HistoryWriter::new(&mut bytes);
        writer.tail(HistoryReturn { chain: chain.clone(), pieces: pieces.clone() }).unwrap();
        writer.finish().unwrap();
        let (text, dir) = (String::from_utf8(bytes).unwrap(), tempfile::tempdir().unwrap());
        let read = |text: &str| {
            let (path, mut items) = (dir.path().join("backup"), Vec::new());
            std::fs::write(&path, text).unwrap();
            let keep = |_: Option<&RegionId>, item| {
                items.push(item);
                Ok(())
            };
            read_file(&path, keep).map(|contents| (contents.checkpoint, items)).map_err(|error| error.to_string())
        };
        assert_eq!(read(&text), Ok(("{}\n".to_owned(), vec![Keep::Copy { chain, pieces }])));
        assert!(read(&text.replace("AQID", "AQIE")).unwrap_err().contains("changed"));
        assert!(read(&text[..text.rfind(HISTORY).unwrap()]).unwrap_err().contains("cut short"));
    }
}
