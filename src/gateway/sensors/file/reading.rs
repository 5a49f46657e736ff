//! One file that is being read.

use std::collections::VecDeque;
use std::io::{self, SeekFrom};
use std::path::Path;
use std::time::{Duration, SystemTime};

use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncSeekExt};

use crate::file_times::wall;
use crate::formats::json::is_whole;
use crate::formats::lines::{LINE_BYTES_MAX, Line, Lines};
use crate::sensors::feed::Feed;
use crate::sensors::file::chunk::Chunk;
use crate::sensors::file::positions::{FilePosition, Positions};
use crate::sensors::file::rotated;
use crate::sensors::file::rotated::ExistingFile;
use sensorctl_core::time::Wall;
use sensorctl_runtime::task;

/// Bytes that are read at a time, so that a long file is never in memory whole.
const CHUNK_BYTES: u64 = 4 * LINE_BYTES_MAX as u64;
/// The smaller chunk size for data written while the gateway was down, so that it delays nothing else.
const PAST_BYTES: u64 = LINE_BYTES_MAX as u64;
/// Bytes at the start of a file that tell it from others.
const HEAD_BYTES_MAX: u64 = 1024;
/// A file up to this size that changed without growing counts as rewritten, like files that hold only the latest
/// reading.
const LATEST_BYTES_MAX: u64 = LINE_BYTES_MAX as u64;
/// How long before the last poll a file with new data may have been modified.
const CHANGED_BEFORE: Duration = Duration::from_secs(1);

/// Lines are backdated by this much, to leave timestamps for lines that follow immediately.
const ROOM: Duration = Duration::from_millis(10);

/// A file, and how far it was read.
pub(super) struct Reading {
    pub found: ExistingFile,
    /// The length and SHA-256 of the file's first bytes.
    pub head: (u64, String),
    /// Bytes read.
    pub position: u64,
    /// Chunks that a previous run read, and may have lost.
    pub again: VecDeque<Chunk>,
    lines: Lines,
    /// Data written while the file was not being read.
    past: Option<Backlog>,
    /// The time assigned to the last line without a timestamp.
    pub last: Wall,
    /// The file's modification time, set once it was read to the end.
    changed: Option<SystemTime>,
}

/// A part of a file that was written while the gateway was offline.
#[derive(Clone, Copy)]
struct Backlog {
    start: u64,
    end: u64,
    from: Wall,
    to: Wall,
}

impl Reading {
    /// Starts at this offset.
    pub(super) async fn new(found: ExistingFile, position: u64) -> Self {
        let head = head(&found.path).await;
        let lines = Lines::default();
        let again = VecDeque::new();
        Self { found, head, position, again, lines, past: None, last: Wall::default(), changed: None }
    }

    /// Records that the file's lines were written after `last`.
    pub(super) fn follow(&mut self, last: Wall) {
        self.last = self.last.max(last);
    }

    /// The position to persist for a newly opened file.
    pub(super) fn position(&self) -> FilePosition {
        let chunks = self.again.iter().copied().collect();
        FilePosition { id: self.found.id, head: self.head.clone(), offset: self.position, chunks }
    }

    /// Bytes of whole lines.
    pub(super) fn whole(&self) -> u64 {
        self.position - (self.lines.rest().len() as u64).min(self.position)
    }

    /// Whether data written while the gateway was offline remains unread.
    pub(super) fn is_behind(&self) -> bool {
        self.past.is_some_and(|past| self.position < past.end)
    }

    /// Whether the file has been replaced or rewritten.
    pub(super) fn is_other(&self, found: &ExistingFile) -> bool {
        let is_latest = self.position == found.length && found.length <= LATEST_BYTES_MAX;
        let is_rewritten = is_latest && self.changed.is_some_and(|changed| changed != found.modified);
        self.found.id != found.id || self.position > found.length || is_rewritten
    }

    /// Whether another file begins as this one did.
    pub(crate) async fn begins_like(&self, found: &ExistingFile) -> bool {
        let path = found.path.clone();
        let length = self.head.0;
        let head = task::spawn_blocking(move || rotated::head(&path, length)).await;
        head.is_ok_and(|head| head.is_ok_and(|head| head == self.head))
    }

    /// Records that the file has been unread since `since`. Returns its modification time.
    pub(crate) fn was_alone(&mut self, since: Wall, now: Wall, interval: Duration) -> Wall {
        let to = wall(self.found.modified).min(now);
        let from = if since < to { since } else { to - interval };
        let start = self.again.back().map_or(self.position, |chunk| chunk.end);
        self.past = Some(Backlog { start, end: self.found.length, from, to });
        to
    }

    /// Sends the readings of the next chunk. Returns the chunk's size in bytes.
    pub(super) async fn read(
        &mut self,
        feed: &Feed,
        positions: &Positions,
        name: &str,
        interval: Duration,
    ) -> io::Result<usize> {
        let is_past = self.is_behind();
        let (room, reread) = self.room(is_past);
        let mut file = File::open(&self.found.path).await?;
        file.seek(SeekFrom::Start(self.position)).await?;
        let mut bytes = Vec::new();
        let read = (&mut file).take(room).read_to_end(&mut bytes).await?;

        let mut chunk = reread.unwrap_or_else(|| self.next_chunk(read as u64, feed.now(), interval));
        self.position += read as u64;
        let metadata = file.metadata().await?;
        self.changed = if metadata.len() == self.position { metadata.modified().ok() } else { None };
        if self.head.0 < HEAD_BYTES_MAX && read > 0 {
            self.head = head(&self.found.path).await;
        }

        self.lines.add(&bytes);
        let mut lines: Vec<Line> = self.lines.by_ref().collect();
        // Some programs do not terminate the last line. It is complete if it has not grown since the last poll.
        if read == 0 && is_whole(self.lines.rest()) {
            lines.extend(self.lines.end());
        }
        if lines.is_empty() {
            return Ok(read);
        }

        if reread.is_none() {
            chunk.make_room(lines.len());
        }
        let mut parsed = chunk.read(lines, feed);
        if parsed.is_timed_here {
            self.last = self.last.max(chunk.to);
        }

        if reread.is_some() {
            for (_, reading) in &mut parsed.readings {
                reading.first_read = Some(chunk.read);
            }
        } else if positions.are_kept() {
            // Record the chunk before sending its readings, so that a reread assigns the same times.
            let positions = positions.clone();
            let name = name.to_owned();
            let id = self.found.id;
            let _ = task::spawn_blocking(move || positions.add_chunk(&name, id, chunk)).await;
        }

        if is_past {
            feed.send_past(parsed.readings, parsed.refused).await
        } else {
            feed.send_partial(parsed.readings, parsed.refused).await
        }
        Ok(read)
    }

    /// How much to read, and the recorded chunk if a previous run has read it.
    fn room(&mut self, is_past: bool) -> (u64, Option<Chunk>) {
        let Some(chunk) = self.again.front() else {
            // Data written after the backlog is timestamped separately, in the next chunk.
            let past = if is_past { self.past.map(|past| past.end - self.position) } else { None };
            return (past.map_or(CHUNK_BYTES, |rest| rest.min(PAST_BYTES)), None);
        };
        let room = chunk.end.saturating_sub(self.position);
        match room.checked_sub(CHUNK_BYTES) {
            // Other chunks precede it: older versions record none whose lines all have timestamps.
            Some(before @ 1..) => (before.min(PAST_BYTES), None),
            _ => (room, self.again.pop_front()),
        }
    }

    /// The next chunk, with the period in which it was written: after all earlier chunks, regardless of file times.
    fn next_chunk(&self, length: u64, now: Wall, interval: Duration) -> Chunk {
        let end = self.position + length;
        if let Some(past) = self.past.filter(|past| past.start < past.end && end <= past.end) {
            let from = past.at(self.position).max(self.last);
            return Chunk { end, read: now, from, to: past.at(end).max(from) };
        }
        let changed = wall(self.found.modified);
        let is_recent = changed > self.last && changed <= now && changed + interval + CHANGED_BEFORE >= now;
        let to = if is_recent { changed } else { now }.min(now - ROOM).max(self.last);
        Chunk { end, read: now, from: self.last.max(to - interval), to }
    }
}

impl Backlog {
    /// When this offset was written, assuming that the file grew evenly.
    fn at(&self, offset: u64) -> Wall {
        let length = self.to.millis_after(self.from).max(0) as u128;
        let part = u128::from(offset.clamp(self.start, self.end) - self.start);
        self.from + Duration::from_millis((length * part / u128::from(self.end - self.start)) as u64)
    }
}

/// The fingerprint of a file's first bytes. Read errors are reported at the next poll.
async fn head(path: &Path) -> (u64, String) {
    let path = path.to_owned();
    let head = task::spawn_blocking(move || rotated::head(&path, HEAD_BYTES_MAX)).await;
    head.map(Result::unwrap_or_default).unwrap_or_default()
}
