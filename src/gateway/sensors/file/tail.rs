//! Follows a growing file and its replacements, and records the read position.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;

use crate::sensors::feed::Feed;
use crate::sensors::file::positions::{FilePosition, Positions};
use crate::sensors::file::reader::FileReader;
use crate::sensors::file::recorder::Recorder;
use crate::sensors::file::rotated::{ExistingFile, files_since};
use sensorctl_config::sources::FileSource;
use sensorctl_runtime::task;

/// How far a source has read.
pub(super) struct Tail<'a> {
    path: PathBuf,
    name: &'a str,
    interval: Duration,
    feed: &'a Feed,
    positions: Positions,
    recorder: Recorder,
    /// Whether the first file is read from its start. Replacement files always are.
    from_start: bool,
    /// Files to read, oldest first. The last is the one at `path`. Empty before the first poll.
    files: VecDeque<FileReader>,
    /// The pending durability check.
    sync_request: Option<SyncRequest>,
    requested_at: Instant,
    /// Whether lines were read that no check covers yet.
    has_unchecked: bool,
    /// Whether the file was missing at the last poll.
    was_gone: bool,
}

/// A check that everything before an offset is durable.
struct SyncRequest {
    id: (u64, u64),
    /// Bytes that were read.
    position: u64,
    /// Bytes of whole lines.
    offset: u64,
    answer: oneshot::Receiver<bool>,
}

impl<'a> Tail<'a> {
    pub(super) fn new(config: &'a FileSource, feed: &'a Feed, positions: Positions) -> Self {
        Self {
            path: PathBuf::from(&config.path),
            name: &config.path,
            interval: config.interval.0,
            feed,
            recorder: Recorder::new(positions.clone()),
            positions,
            from_start: config.from_start,
            files: VecDeque::new(),
            sync_request: None,
            requested_at: Instant::now(),
            has_unchecked: false,
            was_gone: false,
        }
    }

    /// Sends new readings. Returns true if data older than the last poll remains.
    pub(super) async fn read(&mut self) -> io::Result<bool> {
        let found = match ExistingFile::inspect_path(&self.path).await {
            Ok(found) => found,
            Err(error) => {
                // A file that appears later is read from its start.
                self.from_start = true;
                self.was_gone = true;
                return Err(error);
            }
        };

        if self.files.is_empty() {
            self.begin(found.clone()).await;
        }
        if let [last] = self.files.make_contiguous() {
            // A new file may reuse the inode of a deleted one.
            let was_gone = std::mem::take(&mut self.was_gone);
            let is_replaced = last.is_replaced_by(&found) || (was_gone && !last.begins_like(&found).await);
            if is_replaced {
                self.follow().await;
            } else {
                last.file = found;
            }
        }

        let is_last = self.files.len() == 1;
        let Some(reader) = self.files.front_mut() else { return Ok(false) };
        let read = match reader.read(self.feed, &mut self.recorder, self.name, self.interval).await {
            // An old file that has just disappeared is not an error.
            Err(_) if !is_last => 0,
            read => read?,
        };
        let is_behind = reader.is_behind();
        self.poll_disk(read > 0).await;

        if read == 0
            && !is_last
            && let Some(done) = self.files.pop_front()
            && let Some(next) = self.files.front_mut()
        {
            next.continue_after(done.last_line_time);
        }
        Ok(!is_last || is_behind)
    }

    /// Resumes where the previous run ended. The first run starts as configured.
    async fn begin(&mut self, found: ExistingFile) {
        let positions = self.positions.of(self.name);
        if positions.is_empty() {
            let position = if self.from_start { 0 } else { found.length };
            self.files.push_back(FileReader::new(found, position).await);
        } else {
            let mut since = self.positions.last_read(&positions);
            for (found, saved_position) in self.files_since(positions, false).await {
                let mut reader =
                    FileReader::new(found, saved_position.as_ref().map_or(0, |saved_position| saved_position.offset))
                        .await;
                reader.to_reread =
                    saved_position.map(|saved_position| saved_position.chunks.into()).unwrap_or_default();
                since = reader.set_backlog(since, self.feed.now(), self.interval);
                self.files.push_back(reader);
            }
        }
        let positions = self.files.iter().map(FileReader::to_saved).collect();
        self.keep(positions).await;
    }

    /// Handles a replaced file. The rest of the old one is read first, if it still exists.
    async fn follow(&mut self) {
        self.sync_request = None;
        let Some(last) = self.files.pop_front() else { return };
        let mut positions = self.positions.of(self.name);
        let former = positions.pop();
        let resumed = FilePosition { offset: last.end_of_lines(), ..last.to_saved() };

        let written = last.last_line_time;
        let mut last = Some(last);
        for (found, position) in self.files_since(vec![resumed], true).await {
            let id = found.id;
            // Continue at the same offset under the new name.
            let reader = match last.take_if(|_| position.is_some()) {
                Some(mut last) => {
                    last.file = found;
                    last
                }
                None => FileReader::new(found, 0).await,
            };
            // Some readings of the previous file may not be durable yet.
            let former = if position.is_some() { former.clone() } else { None };
            positions.push(former.map_or_else(|| reader.to_saved(), |former| FilePosition { id, ..former }));
            self.files.push_back(reader);
        }

        if let Some(next) = self.files.front_mut() {
            next.continue_after(written);
        }
        self.keep(positions).await;
    }

    async fn files_since(
        &self,
        positions: Vec<FilePosition>,
        is_other: bool,
    ) -> Vec<(ExistingFile, Option<FilePosition>)> {
        let path = self.path.clone();
        // A task that is cancelled at shutdown returns nothing.
        task::spawn_blocking(move || files_since(&path, &positions, is_other)).await.unwrap_or_default()
    }

    /// Records which files are being read.
    async fn keep(&mut self, files: Vec<FilePosition>) {
        self.positions.set(self.name, files);
        self.recorder.write().await;
    }

    /// Periodically checks whether the readings are durable, so that the next run need not reread them. That would
    /// bring back a channel that was forgotten meanwhile.
    async fn poll_disk(&mut self, has_new_data: bool) {
        self.has_unchecked |= has_new_data;
        let Some(request) = &mut self.sync_request else {
            return self.request_sync_if_due().await;
        };

        let is_persisted = match request.answer.try_recv() {
            Err(TryRecvError::Empty) => return,
            answer => answer.unwrap_or(false),
        };
        let Some(SyncRequest { id, position, offset, .. }) = self.sync_request.take() else { return };
        let mut positions = self.positions.of(self.name);
        if !is_persisted {
            self.has_unchecked = true;
            return;
        }

        let Some(reached) = positions.iter().rposition(|saved_position| saved_position.id == id) else { return };
        positions.drain(..reached);
        positions[0].offset = offset;
        positions[0].chunks.retain(|chunk| chunk.end > position);
        if let Some(reader) = self.files.iter().find(|reader| reader.file.id == id) {
            positions[0].head = reader.head.clone();
        }
        self.positions.compact();
        self.keep(positions).await;
    }

    /// Asks whether the readings so far are durable, if there are new ones, and at most once per interval.
    async fn request_sync_if_due(&mut self) {
        if self.has_unchecked
            && let Some(reader) = self.files.front()
            && self.requested_at.elapsed() >= self.positions.interval()
        {
            let id = reader.file.id;
            let position = reader.position;
            let offset = reader.end_of_lines();
            self.requested_at = Instant::now();
            self.has_unchecked = false;
            self.sync_request = Some(SyncRequest { id, position, offset, answer: self.feed.request_sync().await });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::ops::Range;

    use tokio::sync::mpsc;

    use super::*;
    use sensorctl_runtime::clock::Clock;

    #[tokio::test]
    async fn only_lines_that_an_earlier_run_has_read_say_so() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let source: FileSource = toml::from_str(&format!("path = {path:?}\nfrom_start = true")).unwrap();
        let mut text = String::new();
        let mut runs = Vec::new();
        for time in ["", ",\"time\":\"2026-01-01T00:00:00Z\"", ""] {
            text += &format!("{{\"channel\":\"a\",\"value\":1{time}}}\n");
            fs::write(&path, &text).unwrap();
            let (out, mut sent) = mpsc::channel(8);
            let run = async {
                let feed = Feed::new("log", "file", Clock::default(), out);
                let mut tail = Tail::new(&source, &feed, Positions::open(dir.path(), Duration::MAX));
                while tail.read().await.unwrap() {}
            };
            let receive = async {
                let mut were_read = Vec::new();
                while let Some(some) = sent.recv().await {
                    were_read.extend(some.readings.iter().map(|(_, reading)| reading.first_read.is_some()));
                }
                were_read
            };
            runs.push(tokio::join!(run, receive).1);
        }
        assert_eq!(runs, [vec![false], vec![true, false], vec![true, true, false]]);
    }

    #[tokio::test]
    async fn lines_without_a_time_stay_in_order_when_their_file_is_rotated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let lines = |values: Range<u32>| -> String {
            values.map(|value| format!("{{\"channel\":\"a\",\"value\":{value}}}\n")).collect()
        };
        let source: FileSource = toml::from_str(&format!("path = {path:?}\nfrom_start = true")).unwrap();
        let (out, mut sent) = mpsc::channel(8);
        let feed = Feed::new("log", "file", Clock::default(), out);
        let mut tail = Tail::new(&source, &feed, Positions::default());
        fs::write(&path, lines(0..5)).unwrap();
        while tail.read().await.unwrap() {}
        fs::rename(&path, dir.path().join("log.1")).unwrap();
        fs::write(&path, lines(5..8)).unwrap();
        while tail.read().await.unwrap() {}

        let mut readings = Vec::new();
        while let Ok(some) = sent.try_recv() {
            readings.extend(some.readings.into_iter().map(|(_, reading)| (reading.time, reading.value)));
        }
        let came = readings.clone();
        readings.sort_by_key(|(time, _)| *time);
        readings.dedup_by_key(|(time, _)| *time);
        assert_eq!((readings.len(), &readings), (8, &came));
    }
}
