//! Writes batches in order. All waiting batches share one commit.

use std::io;
use std::time::Duration;

use redb::Durability;
use tokio::sync::mpsc;
use tracing::warn;

use crate::clock::Clock;
use crate::storage::change::{Change, TableId, apply, encode};
use crate::storage::error::io_hint;
use crate::storage::journal::Journal;
use crate::storage::tables::seal;
use crate::storage::{Depth, Storage, Writing, tables};
use crate::task;
use sensorctl_core::interface::hard_state::Record;
use sensorctl_values::id::PersistSeq;

/// Why a write failed. The node must stop: what it holds in memory may not be on disk.
#[derive(Debug, thiserror::Error)]
#[error("writing to {dir} failed: {hint}; the node stops, and resumes when it is restarted")]
pub struct WriteError {
    pub dir: String,
    pub hint: String,
}

/// Accepts batches and reports when they are durable.
pub struct Writer {
    jobs: mpsc::UnboundedSender<(PersistSeq, Vec<Record>)>,
}

/// Maximum batches per commit.
const COMMIT_BATCHES_MAX: usize = 256;

impl Writer {
    /// Starts the writer of a store. `done` is called with the newest durable sequence number and the time
    /// its commit took, or once with the error after which nothing more is written.
    pub fn start(storage: Storage, done: impl Fn(Result<(PersistSeq, Duration), WriteError>) + Send + 'static) -> Self {
        let (jobs, mut waiting) = mpsc::unbounded_channel::<(PersistSeq, Vec<Record>)>();
        task::spawn(async move {
            let mut batch = Vec::new();
            while waiting.recv_many(&mut batch, COMMIT_BATCHES_MAX).await > 0 {
                let jobs = std::mem::take(&mut batch);
                let newest = jobs.last().expect("at least one was received").0;

                let begun = Clock::default().now().mono;
                let written = match storage.dir {
                    // In-memory commits do not block, so they need no other thread.
                    None => storage.commit(jobs),
                    Some(_) => {
                        let storage = storage.clone();
                        task::spawn_blocking(move || storage.commit(jobs)).await.unwrap_or_else(|panic| {
                            Err(WriteError { dir: String::new(), hint: format!("the writer died: {panic}") })
                        })
                    }
                };
                let took = Clock::default().now().mono.since(begun);

                let failed = written.is_err();
                done(written.map(|()| (newest, took)));
                if failed {
                    return;
                }
            }
        });
        Self { jobs }
    }

    /// Writes these records after all earlier ones.
    pub fn write(&self, seq: PersistSeq, records: Vec<Record>) {
        // A failed writer has already reported its error; the node is stopping.
        let _ = self.jobs.send((seq, records));
    }
}

impl Storage {
    /// Writes batches in order, atomically, and makes them durable.
    ///
    /// # Errors
    /// [`WriteError`] if the write fails. Whether the batches took effect shows at the next start.
    pub fn commit(&self, batches: Vec<(PersistSeq, Vec<Record>)>) -> Result<(), WriteError> {
        if let Some(mut memory) = self.memory() {
            for record in batches.into_iter().flat_map(|(_, records)| records) {
                memory.write(record);
            }
            return Ok(());
        }
        self.persist(&batches).map_err(|error| self.write_error(&error))?;

        let mut records = batches.iter().flat_map(|(_, records)| records);
        let changes_roster = records.any(|record| matches!(record, Record::Roster(..)));
        // Hundreds of gateways in one process would each rewrite the file for every newcomer.
        if changes_roster && self.writing.lock().depth == Depth::Disk {
            self.update_seed();
        }
        Ok(())
    }

    /// Moves the journal's batches into the main file, where damage cannot be taken for a torn write. For a clean stop.
    pub(crate) fn seal_journal(&self) -> Result<(), WriteError> {
        let Some(journal) = &mut self.writing.lock().journal else { return Ok(()) };
        journal.seal();
        self.apply_and_restart(journal, Vec::new()).map_err(|error| self.write_error(&error))
    }

    pub(super) fn write_error(&self, error: &redb::Error) -> WriteError {
        WriteError {
            dir: self.dir.as_ref().map_or_else(String::new, |dir| dir.display().to_string()),
            hint: hint(error),
        }
    }

    fn persist(&self, batches: &[(PersistSeq, Vec<Record>)]) -> Result<(), redb::Error> {
        let Writing { journal, marks, documents_kept, .. } = &mut *self.writing.lock();
        let mut own = Vec::new();
        let mut changes = Vec::new();
        for record in batches.iter().flat_map(|(_, records)| records) {
            match record {
                Record::ClockMark(mark) => marks.take(*mark, &mut changes),
                Record::Own(_) | Record::DropOwn(_) => own.push(record),
                _ => Change::of(record, &mut changes),
            }
        }

        changes.iter_mut().for_each(Change::compress);
        self.change_own(&own, &mut changes)?;
        if changes.is_empty() {
            return Ok(());
        }

        marks.piggyback(&mut changes);
        let journal = journal.as_mut().expect("a store on disk has a journal");
        if journal.takes(changes.iter().map(Change::encoded_len).sum()) {
            journal.append(&encode(&changes))?;
            return self.apply(&changes, Durability::None);
        }

        // Prune now, since the store's main file has to be written anyway.
        let pruning = documents_kept.map_or(Ok(Vec::new()), |retention| self.pruning_changes(retention));
        changes.extend(pruning.unwrap_or_else(|error| {
            warn!(err = %error, "cannot prune old checkpoints");
            Vec::new()
        }));
        self.apply_and_restart(journal, changes)
    }

    /// Makes these changes and all journaled ones durable in the store's main file, then restarts the journal.
    pub(super) fn apply_and_restart(
        &self,
        journal: &mut Journal,
        mut changes: Vec<Change<'_>>,
    ) -> Result<(), redb::Error> {
        let round = journal.next_round();
        changes.push(Change::put(TableId::Meta, tables::JOURNAL.as_bytes(), seal(&round)));
        changes.push(Change::put(TableId::Meta, tables::JOURNAL_LEN.as_bytes(), seal(&(round, journal.durable_len()))));
        self.apply(&changes, Durability::Immediate)?;
        Ok(journal.restart()?)
    }

    /// Applies changes to the main file. A non-durable change is visible at once, and is persisted by the next durable
    /// one.
    fn apply(&self, changes: &[Change<'_>], durability: Durability) -> Result<(), redb::Error> {
        let mut write = self.db().begin_write()?;
        write.set_durability(durability)?;
        apply(&write, changes)?;
        Ok(write.commit()?)
    }
}

fn hint(error: &redb::Error) -> String {
    match error {
        redb::Error::Io(error) => io_hint(error),
        redb::Error::Backend(error) => error.downcast_ref::<io::Error>().map_or_else(|| error.to_string(), io_hint),
        error => error.to_string(),
    }
}
