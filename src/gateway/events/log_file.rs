//! Writes the file of events on a thread of its own, so that a disk that hangs holds up no request and no alarm.
//!
//! The thread exists only while there is something to write.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use parking_lot::Mutex;
use tracing::warn;

use sensorctl_runtime::file;

pub(super) struct LogFile {
    path: PathBuf,
    pending: Arc<Mutex<Pending>>,
    writer: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Pending {
    text: String,
    /// Whether `text` replaces the file's content.
    is_whole: bool,
    is_writer_running: bool,
    has_replacement_failed: bool,
}

impl LogFile {
    /// Creates the file if there is none.
    pub(super) fn open(path: PathBuf) -> io::Result<Self> {
        append(&path, "")?;
        Ok(Self { path, pending: Arc::default(), writer: None })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn append(&mut self, line: &str) {
        self.pending.lock().text.push_str(line);
        self.start_writer();
    }

    pub(super) fn replace(&mut self, text: String) {
        let mut pending = self.pending.lock();
        pending.text = text;
        pending.is_whole = true;
        pending.has_replacement_failed = false;
        drop(pending);
        self.start_writer();
    }

    /// True if the file lacks events, since its last replacement has failed.
    pub(super) fn is_outdated(&self) -> bool {
        self.pending.lock().has_replacement_failed
    }

    /// Blocks until everything is written.
    pub(super) fn finish_writes(&mut self) {
        if let Some(writer) = self.writer.take() {
            // A panic has aborted the process.
            let _ = writer.join();
        }
    }

    fn start_writer(&mut self) {
        if std::mem::replace(&mut self.pending.lock().is_writer_running, true) {
            return;
        }

        let (path, pending) = (self.path.clone(), self.pending.clone());
        match std::thread::Builder::new().name("events".into()).spawn(move || write_pending(&path, &pending)) {
            Ok(writer) => self.writer = Some(writer),
            Err(error) => {
                self.pending.lock().is_writer_running = false;
                warn!(err = %error, "an event is persisted only with the next one");
            }
        }
    }
}

impl Drop for LogFile {
    fn drop(&mut self) {
        self.finish_writes();
    }
}

fn write_pending(path: &Path, shared: &Mutex<Pending>) {
    loop {
        let mut pending = shared.lock();
        if pending.text.is_empty() {
            pending.is_writer_running = false;
            return;
        }
        let text = std::mem::take(&mut pending.text);
        let is_whole = std::mem::take(&mut pending.is_whole);
        drop(pending);

        let written = if is_whole { file::replace(path, text.as_bytes()) } else { append(path, &text) };
        if let Err(error) = written {
            shared.lock().has_replacement_failed |= is_whole;
            warn!(err = %error, "an event is not persisted");
        }
    }
}

fn append(path: &Path, text: &str) -> io::Result<()> {
    OpenOptions::new().create(true).append(true).open(path)?.write_all(text.as_bytes())
}
