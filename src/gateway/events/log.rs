//! The file of events: one JSON object a line, the oldest first.
//!
//! It is no part of the store: a file that cannot be written costs events and nothing else. It is not synced, so a power cut
//! may take the newest lines.

use std::collections::VecDeque;
use std::fs;
use std::io;
use std::path::Path;

use tracing::warn;

use crate::events::log_file::LogFile;
use sensorctl_api::events::Event;
use sensorctl_runtime::file;

pub(super) const FILE: &str = "events.jsonl";
/// Events that are kept.
pub(super) const EVENTS_MAX: usize = 5000;
/// The file is compacted once it has this many excess lines.
const SPARE_LINES: usize = 1000;

/// The events of a gateway, in memory and in its file.
#[derive(Default)]
pub(super) struct Log {
    events: VecDeque<Event>,
    next: u64,
    file: Option<LogFile>,
    lines: usize,
}

impl Log {
    pub(super) fn open(dir: &Path) -> Self {
        let path = dir.join(FILE);
        let bytes = fs::read(&path).unwrap_or_default();
        let lines = bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        // A truncated line loses only its own event.
        let events: VecDeque<Event> = lines.clone().filter_map(|line| serde_json::from_slice(line).ok()).collect();
        let next = events.iter().map(|event| event.id + 1).max().unwrap_or_default();
        let mut log = Self { events, next, file: None, lines: lines.count() };
        log.forget_oldest();
        let is_terminated = bytes.last().is_none_or(|last| *last == b'\n');
        let completed = if is_terminated { Ok(()) } else { log.rewrite(&path) };
        match completed.and_then(|()| LogFile::open(path.clone())) {
            Ok(file) => log.file = Some(file),
            Err(error) => warn!(path = %path.display(), err = %error, "events are not persisted"),
        }
        log
    }

    pub(super) fn dir(&self) -> Option<&Path> {
        self.file.as_ref().and_then(|file| file.path().parent())
    }

    pub(super) fn events(&self) -> impl DoubleEndedIterator<Item = &Event> {
        self.events.iter()
    }

    /// The oldest event that is kept, if older ones were dropped.
    pub(super) fn oldest_after_dropped(&self) -> Option<&Event> {
        let has_dropped = self.events.len() == EVENTS_MAX && self.next > EVENTS_MAX as u64;
        if has_dropped { self.events.front() } else { None }
    }

    pub(super) fn add(&mut self, event: Event) -> u64 {
        let id = self.next;
        self.next += 1;
        let event = Event { id, ..event };
        let line = line(&event);
        self.events.push_back(event);
        self.forget_oldest();
        self.write(&line);
        id
    }

    /// Puts earlier events in their places by time, with new numbers, and syncs the file.
    pub(super) fn insert(&mut self, dir: &Path, earlier: Vec<Event>) -> io::Result<()> {
        for event in earlier {
            let position = self.events.iter().rposition(|logged| logged.time <= event.time).map_or(0, |last| last + 1);
            self.events.insert(position, Event { id: self.next, ..event });
            self.next += 1;
        }
        self.forget_oldest();

        self.finish_writes();
        self.rewrite(&dir.join(FILE))
    }

    /// Blocks until all events are in the file.
    pub(super) fn finish_writes(&mut self) {
        if let Some(file) = &mut self.file {
            file.finish_writes();
        }
    }

    fn forget_oldest(&mut self) {
        let excess = self.events.len().saturating_sub(EVENTS_MAX);
        self.events.drain(..excess);
    }

    fn write(&mut self, new_line: &str) {
        let Some(file) = &mut self.file else { return };
        if self.lines < EVENTS_MAX + SPARE_LINES && !file.is_outdated() {
            self.lines += 1;
            file.append(new_line);
        } else {
            self.lines = self.events.len();
            file.replace(self.events.iter().map(line).collect());
        }
    }

    /// Writes all events into a new file, which then takes the place of the old one. Blocks meanwhile.
    fn rewrite(&mut self, path: &Path) -> io::Result<()> {
        file::replace(path, self.events.iter().map(line).collect::<String>().as_bytes())?;
        self.lines = self.events.len();
        Ok(())
    }
}

fn line(event: &Event) -> String {
    serde_json::to_string(event).expect("an event is JSON") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(text: &str) -> Event {
        Event { level: "info".into(), kind: "leader".into(), text: text.into(), ..Event::default() }
    }

    #[test]
    fn events_outlive_a_restart_and_a_line_that_was_cut_off() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::open(dir.path());
        assert_eq!((log.add(event("one\n<b>")), log.add(event("two"))), (0, 1));
        drop(log);
        let path = dir.path().join(FILE);
        let text = fs::read_to_string(&path).unwrap();
        fs::write(&path, &text[..text.len() - 5]).unwrap();
        let mut log = Log::open(dir.path());
        assert_eq!(log.add(event("three")), 1);
        log.finish_writes();
        let texts: Vec<String> = Log::open(dir.path()).events().map(|event| event.text.clone()).collect();
        assert_eq!(texts, ["one\n<b>", "three"]);
    }

    #[test]
    fn the_file_keeps_its_size() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::open(dir.path());
        for n in 0..EVENTS_MAX + 2 * SPARE_LINES {
            log.add(event(&n.to_string()));
        }
        log.finish_writes();
        let lines = fs::read_to_string(dir.path().join(FILE)).unwrap().lines().count();
        assert!((EVENTS_MAX..=EVENTS_MAX + SPARE_LINES).contains(&lines), "{lines}");
        let log = Log::open(dir.path());
        assert_eq!((log.events.len(), log.next as usize), (EVENTS_MAX, EVENTS_MAX + 2 * SPARE_LINES));
        assert_eq!(log.events[0].text, (2 * SPARE_LINES).to_string());
    }
}
