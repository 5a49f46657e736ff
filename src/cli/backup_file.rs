//! The backup file: a checkpoint's document, its readings and the history, as JSON lines.
//!
//! The SHA-256 of the first line is the checkpoint's hash, and its `body` field is the SHA-256 of the readings. History
//! lines begin with `{"history":`, and the last one has the hash of all the others. They include the roster with the
//! record of alarms, and a marker line before the history of each additional region, with its record of alarms. Rules
//! that the checkpoint names by hash are such a line too.
//!
//! Version 0.3.0 refuses a new kind of line and ignores a new field, so the format grows only by fields.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};

use sensorctl_api::Time;
use sensorctl_api::events::Event;
use sensorctl_api::fleet::RosterBackup;
use sensorctl_core::data::ledger::body::Body;
use sensorctl_core::data::ledger::document::{DOCUMENT_BYTES_MAX, Document, DocumentError};
use sensorctl_core::data::roster::Roster;
use sensorctl_core::interface::keeping::{Block, Keep, Segment, TailPosition};
use sensorctl_core::interface::message::history::HistoryReturn;
use sensorctl_series::Header;
use sensorctl_values::id::{ChainId, GroupId, Hash, NodeId, RegionId, StoreId};
use sensorctl_values::time::Wall;

/// Why a backup cannot be read or restored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackupError {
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
    #[error("the rules that its checkpoint names are missing or changed")]
    RulesMismatch,
    #[error("lines of its history are missing or changed")]
    HistoryAltered,
    #[error("its history is cut short")]
    Truncated,
    #[error("{0}")]
    Restore(String),
}

/// Parses a checkpoint's document, and its readings if they follow it.
pub(crate) fn read(text: &str) -> Result<(Document, Option<Body>), BackupError> {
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
    /// A sealed block. Its payload is in base64, unless it was pruned or is lost.
    Block {
        header: Header,
        payload: Option<String>,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        lost: bool,
    },
    /// Readings that were not yet sealed into a block. A line with `until` has none, and stands for a [`BackupTime`].
    Tail {
        chain: ChainId,
        #[serde(rename = "pieces")]
        segments: Vec<Arc<Segment>>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until: Option<Wall>,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        former: bool,
    },
    /// The rules that the checkpoint names by hash.
    Rules { text: String },
    /// Who belongs to the cluster, and the events of the alarms of the checkpoint's region.
    Roster {
        #[serde(flatten)]
        roster: RosterBackup,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        events: Vec<Event>,
    },
    /// The history that follows is that of this region.
    Region {
        name: RegionId,
        #[serde(flatten)]
        record: AlarmRecord,
    },
    /// The last line, with the hash of all earlier history lines.
    End { sum: Hash },
}

/// The events of the alarms of an additional region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct AlarmRecord {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<Event>,
    /// For each gateway, the last event of its list that was fetched. The next backup continues there.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fetched: BTreeMap<String, EventMark>,
}

/// An event in one gateway's list. Its time tells it from one with the same number on another disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct EventMark {
    pub id: u64,
    pub time: Time,
}

/// The time until which a file has the readings of one disk of a gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BackupTime {
    pub node: NodeId,
    pub until: Wall,
    /// True if the gateway has another disk since.
    pub is_former: bool,
}

/// Adds a line to the running hash.
fn chained(sum: Hash, line: &str) -> Hash {
    Hash::of(format!("{sum}{line}").as_bytes())
}

/// Writes the lines of the history.
pub(crate) struct HistoryWriter<W> {
    file: W,
    sum: Hash,
}

impl<W: Write> HistoryWriter<W> {
    /// Continues the file after the readings.
    pub(crate) fn new(file: W) -> Self {
        Self { file, sum: Hash::of(&[]) }
    }

    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn block(&mut self, header: Header, payload: Option<&[u8]>) -> io::Result<()> {
        self.write(&Line::Block { header, payload: payload.map(|payload| BASE64.encode(payload)), lost: false })
    }

    /// Writes a block whose payload is damaged everywhere.
    pub(crate) fn lost_block(&mut self, header: Header) -> io::Result<()> {
        self.write(&Line::Block { header, payload: None, lost: true })
    }

    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn tail(&mut self, tail: HistoryReturn) -> io::Result<()> {
        self.write(&Line::Tail { chain: tail.chain, segments: tail.segments, until: None, former: false })
    }

    pub(crate) fn time(&mut self, time: &BackupTime) -> io::Result<()> {
        let chain = ChainId { node: time.node.clone(), store: StoreId(0) };
        self.write(&Line::Tail { chain, segments: Vec::new(), until: Some(time.until), former: time.is_former })
    }

    pub(crate) fn roster(&mut self, roster: RosterBackup, events: Vec<Event>) -> io::Result<()> {
        self.write(&Line::Roster { roster, events })
    }

    pub(crate) fn rules(&mut self, body: &Body) -> io::Result<()> {
        let text = String::from_utf8(body.text().map_err(io::Error::other)?).map_err(io::Error::other)?;
        self.write(&Line::Rules { text })
    }

    pub(crate) fn region(&mut self, name: RegionId, record: AlarmRecord) -> io::Result<()> {
        self.write(&Line::Region { name, record })
    }

    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn finish(mut self) -> io::Result<()> {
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
    rules: Option<Body>,
    pub roster: Option<RosterBackup>,
    /// The record of the alarms of the checkpoint's region.
    pub events: Vec<Event>,
    /// The regions whose history follows that of the checkpoint's region.
    pub regions: Vec<RegionId>,
    /// The records of their alarms.
    pub records: BTreeMap<RegionId, AlarmRecord>,
    /// The blocks whose payload is missing although retention has not deleted it, with their additional region.
    pub lost_blocks: Vec<(Option<RegionId>, Header)>,
    times: Vec<(Option<RegionId>, BackupTime)>,
}

impl Contents {
    /// The body of the rules, if the file's `checkpoint` names them by hash.
    pub(crate) fn rules(&self, checkpoint: &Document) -> Result<Option<&Body>, BackupError> {
        let is_named = self.rules.as_ref().map(Body::hash) == checkpoint.rules_body();
        if is_named { Ok(self.rules.as_ref()) } else { Err(BackupError::RulesMismatch) }
    }

    /// The record of the alarms of an additional region, or with `None` of the region of the checkpoint.
    pub(crate) fn events_of(&self, region: Option<&RegionId>) -> &[Event] {
        match region {
            Some(region) => self.records.get(region).map_or(&[], |record| &record.events),
            None => &self.events,
        }
    }

    pub(crate) fn roster_lines(&self) -> Roster {
        self.roster.iter().flat_map(|roster| roster.lines.clone()).collect()
    }

    /// The backup times of the gateways of an additional region, or with `None` of the region of the `checkpoint`.
    pub(crate) fn times(&self, region: Option<&RegionId>, checkpoint: &Document) -> Vec<BackupTime> {
        if !self.times.is_empty() || !self.has_history {
            return self.times.iter().filter(|(of, _)| of.as_ref() == region).map(|(_, time)| time.clone()).collect();
        }

        // In a backup of 0.1.1 or older, all parts have the time of the checkpoint.
        let header = checkpoint.header();
        let roster = self.roster_lines();
        let mut nodes = BTreeSet::new();
        let name = match (region, &header.group) {
            (None, GroupId::Region(first)) => {
                nodes.extend(header.voters.iter().map(|voter| &voter.node));
                Some(first)
            }
            _ => region,
        };
        nodes.extend(roster.members().into_iter().filter(|(_, bound)| *bound == name).map(|(node, _)| node));
        let until = header.taken_at.time.wall();
        nodes.into_iter().map(|node| BackupTime { node: node.clone(), until, is_former: false }).collect()
    }
}

/// Reads a file line by line and passes each history part to `keep`, with its region if that is an additional one.
///
/// # Errors
/// What is damaged, or the error of `keep`. Earlier parts were given to `keep` by then.
pub(crate) fn read_file(
    path: &Path,
    mut keep: impl FnMut(Option<&RegionId>, Keep) -> Result<(), String>,
) -> Result<Contents, BackupError> {
    read_with_offsets(path, |region, item, _| keep(region, item))
}

/// Like [`read_file`], and also passes the offset at which [`read_at`] finds each part.
pub(crate) fn read_with_offsets(
    path: &Path,
    mut keep: impl FnMut(Option<&RegionId>, Keep, u64) -> Result<(), String>,
) -> Result<Contents, BackupError> {
    let mut file = BufReader::new(File::open(path).map_err(BackupError::Io)?);
    let mut contents = Contents::default();
    let mut line = String::new();
    // Until a complete document is parsed, the file may not be a backup.
    let mut is_backup = false;
    let mut sum = Hash::of(&[]);
    let mut is_complete = true;
    let mut offset = 0;

    for number in 1.. {
        offset += line.len() as u64;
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
        let parsed = serde_json::from_str(&line).map_err(|error| damaged(&error))?;

        contents.has_history |= !matches!(parsed, Line::Rules { .. } | Line::End { .. });
        match parsed {
            Line::Rules { text } => contents.rules = Some(Body::of_text(text.as_bytes())),
            Line::Block { header, payload, lost } => {
                if lost {
                    contents.lost_blocks.push((contents.regions.last().cloned(), header.clone()));
                }
                let block = decode_block(header, payload).map_err(|why| damaged(&why))?;
                keep(contents.regions.last(), block, offset).map_err(BackupError::Restore)?;
            }
            Line::Tail { chain, until: Some(until), former, .. } => {
                let time = BackupTime { node: chain.node, until, is_former: former };
                contents.times.push((contents.regions.last().cloned(), time));
            }
            Line::Tail { chain, segments, .. } => {
                keep(contents.regions.last(), Keep::Copy { chain, segments }, offset).map_err(BackupError::Restore)?
            }
            Line::Roster { roster, events } => {
                contents.roster = Some(roster);
                contents.events = events;
            }
            Line::Region { name, record } => {
                contents.records.insert(name.clone(), record);
                contents.regions.push(name);
            }
            Line::End { sum: written } if written == sum => is_complete = true,
            Line::End { .. } => return Err(BackupError::HistoryAltered),
        }
        sum = chained(sum, line.trim_end());
    }
    if is_complete { Ok(contents) } else { Err(BackupError::Truncated) }
}

/// Reads again the part that [`read_with_offsets`] has found at this offset.
pub(crate) fn read_at(file: &mut BufReader<File>, offset: u64) -> io::Result<Keep> {
    let mut line = String::new();
    file.seek(SeekFrom::Start(offset))?;
    file.take(LINE_BYTES_MAX).read_line(&mut line)?;
    match serde_json::from_str(&line)? {
        Line::Block { header, payload, .. } => decode_block(header, payload).map_err(io::Error::other),
        Line::Tail { chain, segments, .. } => Ok(Keep::Copy { chain, segments }),
        _ => Err(io::Error::other("the file has changed")),
    }
}

fn decode_block(header: Header, payload: Option<String>) -> Result<Keep, String> {
    let payload = payload.map(|text| BASE64.decode(text.as_bytes())).transpose().map_err(|error| error.to_string())?;
    if payload.as_ref().is_some_and(|payload| !header.holds(payload)) {
        return Err("its readings do not match the hash in its header".to_owned());
    }
    Ok(Keep::Block(Block { header, covers: TailPosition::default(), payload }.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_file_is_refused() {
        assert_eq!(read_file(Path::new("/dev/zero"), |_, _| Ok(())).unwrap_err().to_string(), "line 1 is too long");
    }

    #[test]
    fn a_history_round_trips_and_damage_is_refused() {
        let chain = ChainId { node: "gw-1".parse().unwrap(), store: StoreId(1) };
        let segments = vec![Segment { position: TailPosition::default(), samples: vec![1, 2, 3] }.into()];
        let mut bytes = b"{}\n".to_vec();
        let mut writer = HistoryWriter::new(&mut bytes);
        writer.tail(HistoryReturn { chain: chain.clone(), segments: segments.clone() }).unwrap();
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

        assert_eq!(read(&text), Ok(("{}\n".to_owned(), vec![Keep::Copy { chain, segments }])));
        assert!(read(&text.replace("AQID", "AQIE")).unwrap_err().contains("changed"));
        assert!(read(&text[..text.rfind(HISTORY).unwrap()]).unwrap_err().contains("cut short"));
    }

    #[test]
    fn the_record_of_alarms_and_the_own_address_are_only_further_fields_of_the_roster() {
        let released = r#"{"history":"roster","cluster":"c","node":"gw-1","addr":"10.0.0.1:7401","lines":{}}"#;
        let Ok(Line::Roster { roster, events }) = serde_json::from_str(released) else { panic!("no roster") };
        assert_eq!((roster.is_own_addr, events), (false, Vec::new()));

        let events = vec![Event { text: "Kühlraum".into(), ..Event::default() }];
        let line = Line::Roster { roster: RosterBackup { is_own_addr: true, ..roster }, events };
        let written = serde_json::to_string(&line).unwrap();
        let further = written.strip_prefix(released.strip_suffix('}').unwrap()).unwrap();
        assert!(further.starts_with(r#","is_own_addr":true,"events":[{"#) && further.contains("Kühlraum"), "{written}");
    }

    #[test]
    fn the_record_of_a_further_region_is_only_further_fields_of_its_line() {
        let released = r#"{"history":"region","name":"shop"}"#;
        let Ok(Line::Region { name, mut record }) = serde_json::from_str(released) else { panic!("no region") };
        assert_eq!(record, AlarmRecord::default());

        record.events.push(Event { text: "Kühlraum".into(), ..Event::default() });
        record.fetched.insert("shop-1".into(), EventMark { id: 7, time: Time::default() });
        let written = serde_json::to_string(&Line::Region { name, record: record.clone() }).unwrap();
        assert!(written.starts_with(&released.replace('}', r#","events":[{"#)), "{written}");
        assert!(matches!(serde_json::from_str(&written), Ok(Line::Region { record: read, .. }) if read == record));
    }
}
