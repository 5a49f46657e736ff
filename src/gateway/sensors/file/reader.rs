//! Reads one file chunk by chunk, and dates the lines that have no timestamp.
//!
//! Invariant: such lines get rising times, and the same ones if a later run reads them again. The history keeps one
//! reading per channel and time, so it then neither loses nor repeats any.

use std::collections::VecDeque;
use std::io::{self, SeekFrom};
use std::path::Path;
use std::time::{Duration, SystemTime};

use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncSeekExt};

use crate::file_times::wall;
use crate::sensors::feed::Feed;
use crate::sensors::file::chunk::Chunk;
use crate::sensors::file::positions::FilePosition;
use crate::sensors::file::recorder::Recorder;
use crate::sensors::file::rotated;
use crate::sensors::file::rotated::ExistingFile;
use sensorctl_formats::json::is_whole;
use sensorctl_formats::lines::{LINE_BYTES_MAX, Line, Lines};
use sensorctl_runtime::task;
use sensorctl_values::time::Wall;

/// Bytes that are read at a time, so that a long file is never in memory whole.
const CHUNK_BYTES: u64 = 4 * LINE_BYTES_MAX as u64;
/// The smaller chunk size for data written while the gateway was down, so that it delays nothing else.
const BACKLOG_CHUNK_BYTES: u64 = LINE_BYTES_MAX as u64;
/// Bytes at the start of a file that tell it from others.
const HEAD_BYTES_MAX: u64 = 1024;
/// A file up to this size that changed without growing counts as rewritten, like files that hold only the latest
/// reading.
const REWRITTEN_BYTES_MAX: u64 = LINE_BYTES_MAX as u64;
/// How long before the last poll a file with new data may have been modified.
const MODIFIED_SLACK: Duration = Duration::from_secs(1);

/// Lines are backdated by this much, to leave timestamps for lines that follow immediately.
const BACKDATING: Duration = Duration::from_millis(10);

/// A file, and how far it was read.
pub(super) struct FileReader {
    pub file: ExistingFile,
    /// The length and SHA-256 of the file's first bytes.
    pub head: (u64, String),
    /// Bytes read.
    pub position: u64,
    /// Chunks that a previous run has read, and whose readings may not have reached the disk.
    pub to_reread: VecDeque<Chunk>,
    lines: Lines,
    /// Data written while the file was not being read.
    backlog: Option<Backlog>,
    /// The time assigned to the last line without a timestamp.
    pub last_line_time: Wall,
    /// The file's modification time, set once it was read to the end.
    modified_at_end: Option<SystemTime>,
}

/// A part of a file that was written while the gateway was offline.
#[derive(Clone, Copy)]
struct Backlog {
    start: u64,
    end: u64,
    from: Wall,
    to: Wall,
}

impl FileReader {
    /// Starts at this offset.
    pub(super) async fn new(file: ExistingFile, position: u64) -> Self {
        let head = head(&file.path).await;
        let lines = Lines::default();
        let to_reread = VecDeque::new();
        Self {
            file,
            head,
            position,
            to_reread,
            lines,
            backlog: None,
            last_line_time: Wall::default(),
            modified_at_end: None,
        }
    }

    /// Records that the file's lines were written after `last_line_time`.
    pub(super) fn continue_after(&mut self, last_line_time: Wall) {
        self.last_line_time = self.last_line_time.max(last_line_time);
    }

    /// The position to persist for a newly opened file.
    pub(super) fn to_saved(&self) -> FilePosition {
        let chunks = self.to_reread.iter().copied().collect();
        FilePosition { id: self.file.id, head: self.head.clone(), offset: self.position, chunks }
    }

    /// The offset after the last complete line.
    pub(super) fn end_of_lines(&self) -> u64 {
        self.position - (self.lines.rest().len() as u64).min(self.position)
    }

    /// Whether data written while the gateway was offline remains unread.
    pub(super) fn is_behind(&self) -> bool {
        self.backlog.is_some_and(|backlog| self.position < backlog.end)
    }

    /// Whether the file has been replaced or rewritten.
    pub(super) fn is_replaced_by(&self, file: &ExistingFile) -> bool {
        let is_small_and_as_long = self.position == file.length && file.length <= REWRITTEN_BYTES_MAX;
        let is_rewritten =
            is_small_and_as_long && self.modified_at_end.is_some_and(|modified| modified != file.modified);
        self.file.id != file.id || self.position > file.length || is_rewritten
    }

    /// Whether another file begins as this one did.
    pub(crate) async fn begins_like(&self, file: &ExistingFile) -> bool {
        let path = file.path.clone();
        let length = self.head.0;
        let head = task::spawn_blocking(move || rotated::head(&path, length)).await;
        head.is_ok_and(|head| head.is_ok_and(|head| head == self.head))
    }

    /// Takes the unread rest of the file as written since `since`, while the gateway was down. Returns when that
    /// period ends, which is when that of the next file begins.
    pub(crate) fn set_backlog(&mut self, since: Wall, now: Wall, interval: Duration) -> Wall {
        let to = wall(self.file.modified).min(now);
        // Clocks and file times may disagree, and the lines still need a period to be spread over.
        let from = if since < to { since } else { to - interval };
        let start = self.to_reread.back().map_or(self.position, |chunk| chunk.end);
        self.backlog = Some(Backlog { start, end: self.file.length, from, to });
        to
    }

    /// Sends the readings of the next chunk. Returns the chunk's size in bytes.
    pub(super) async fn read(
        &mut self,
        feed: &Feed,
        recorder: &mut Recorder,
        name: &str,
        interval: Duration,
    ) -> io::Result<usize> {
        let is_backlog = self.is_behind();
        let (length, reread) = self.plan_read(is_backlog);
        let mut opened = File::open(&self.file.path).await?;
        opened.seek(SeekFrom::Start(self.position)).await?;
        let mut bytes = Vec::new();
        let read = (&mut opened).take(length).read_to_end(&mut bytes).await?;

        let mut chunk = reread.unwrap_or_else(|| self.next_chunk(read as u64, feed.now(), interval));
        self.position += read as u64;
        let metadata = opened.metadata().await?;
        self.modified_at_end = if metadata.len() == self.position { metadata.modified().ok() } else { None };
        if self.head.0 < HEAD_BYTES_MAX && read > 0 {
            self.head = head(&self.file.path).await;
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
            self.last_line_time = self.last_line_time.max(chunk.to);
        }

        if reread.is_some() {
            for (_, reading) in &mut parsed.readings {
                reading.first_read = Some(chunk.read);
            }
        } else {
            // Record the chunk before sending its readings, so that a reread assigns the same times.
            recorder.positions().add_chunk(name, self.file.id, chunk);
            if parsed.is_timed_here { recorder.flush().await } else { recorder.write().await }
        }

        if is_backlog {
            feed.send_past(parsed.readings, parsed.refused).await
        } else {
            feed.send_partial(parsed.readings, parsed.refused).await
        }
        Ok(read)
    }

    /// How many bytes to read, and the recorded chunk if a previous run has read it.
    fn plan_read(&mut self, is_backlog: bool) -> (u64, Option<Chunk>) {
        let Some(chunk) = self.to_reread.front() else {
            // Data written after the backlog is timestamped separately, in the next chunk.
            let rest = if is_backlog { self.backlog.map(|backlog| backlog.end - self.position) } else { None };
            return (rest.map_or(CHUNK_BYTES, |rest| rest.min(BACKLOG_CHUNK_BYTES)), None);
        };
        let length = chunk.end.saturating_sub(self.position);
        match length.checked_sub(CHUNK_BYTES) {
            // Other chunks precede it: versions up to 0.1.2 recorded none whose lines all have timestamps.
            Some(before @ 1..) => (before.min(BACKLOG_CHUNK_BYTES), None),
            _ => (length, self.to_reread.pop_front()),
        }
    }

    /// The next chunk, with the period in which it was written: after all earlier chunks, regardless of file times.
    fn next_chunk(&self, length: u64, now: Wall, interval: Duration) -> Chunk {
        let end = self.position + length;
        if let Some(backlog) = self.backlog.filter(|backlog| backlog.start < backlog.end && end <= backlog.end) {
            let from = backlog.at(self.position).max(self.last_line_time);
            return Chunk { end, read: now, from, to: backlog.at(end).max(from) };
        }

        // The modification time is closer to when the lines were written, if it lies within the last poll interval.
        let modified = wall(self.file.modified);
        let is_recent =
            modified > self.last_line_time && modified <= now && modified + interval + MODIFIED_SLACK >= now;
        let to = if is_recent { modified } else { now }.min(now - BACKDATING).max(self.last_line_time);
        Chunk { end, read: now, from: self.last_line_time.max(to - interval), to }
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
