//! Runs a node's history I/O in order and in the background. The node never waits for it.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::warn;

use crate::history::History;
use crate::runner::Input;
use crate::storage::Storage;
use crate::task;
use sensorctl_core::interface::event::Event;
use sensorctl_core::interface::keeping::Keep;
use sensorctl_values::id::ChainId;
use sensorctl_values::time::Wall;

/// Maximum jobs per batch. All their items are persisted in one write.
const JOBS_MAX: usize = 64;

/// The scrub's time per block, and additional time per MiB. It reads all blocks once a day.
const CHECK_PAUSE: Duration = Duration::from_millis(200);
const CHECK_PAUSE_PER_MIB: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// Damage that a reader has found is passed on to the node within this time.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

enum Job {
    Keep { seq: u64, items: Vec<Keep> },
    Read { chain: ChainId, number: u64 },
}

/// Queues the node's history requests.
pub(super) struct HistoryWorker {
    jobs: mpsc::UnboundedSender<Job>,
    history: Option<History>,
    inputs: mpsc::Sender<Input>,
}

impl HistoryWorker {
    /// Starts the history task. It ends when this handle is dropped and all jobs are done.
    ///
    /// It holds on to the store, and so to the lock of the data directory, in which it writes.
    pub(super) fn start(
        history: Option<History>,
        storage: Storage,
        inputs: mpsc::Sender<Input>,
    ) -> (Self, JoinHandle<()>) {
        let (jobs, mut waiting) = mpsc::unbounded_channel();
        let history_worker = Self { jobs, history: history.clone(), inputs: inputs.clone() };

        if let Some(history) = history.clone().filter(|history| !history.is_in_memory()) {
            let inputs = inputs.clone();
            task::spawn(async move {
                tokio::select! {
                    _ = check(&history, &inputs) => {}
                    () = inputs.closed() => {}
                }
            });
        }

        let task = async move {
            // A node without a history sends no jobs.
            let Some(history) = history else { return };
            let _storage = storage;
            history.await_rollups();

            let mut jobs = Vec::new();
            while waiting.recv_many(&mut jobs, JOBS_MAX).await > 0 {
                let jobs = std::mem::take(&mut jobs);
                let events = if history.is_in_memory() {
                    work(&history, jobs)
                } else {
                    let history = history.clone();
                    // The thread was cancelled because the process is exiting.
                    let Ok(events) = task::spawn_blocking(move || work(&history, jobs)).await else {
                        return;
                    };
                    events
                };

                for event in events {
                    // The node may have stopped.
                    let _ = inputs.send(event).await;
                }
            }
        };

        (history_worker, task::spawn(task))
    }

    /// Persists these items after all earlier ones.
    pub(super) fn keep(&self, seq: u64, items: Vec<Keep>) {
        let _ = self.jobs.send(Job::Keep { seq, items });
    }

    /// Reads a block.
    pub(super) fn read(&self, chain: ChainId, number: u64) {
        let _ = self.jobs.send(Job::Read { chain, number });
    }

    /// Computes the due rollups. That may take seconds, during which writes continue.
    pub(super) fn sum_up(&self, now: Wall) {
        let Some(history) = self.history.clone() else { return };
        let inputs = self.inputs.clone();
        task::spawn_blocking(move || {
            let _ = inputs.blocking_send(Input::Event(Event::SummedUp { sums: history.sum_up(now) }));
        });
    }
}

/// Reads all blocks again and again, slowly, and reports the damaged ones to the node, which fetches them anew.
async fn check(history: &History, inputs: &mpsc::Sender<Input>) -> Option<()> {
    let mut after = None;
    let mut due = Instant::now() + REPORT_INTERVAL;
    loop {
        for event in damaged(history) {
            inputs.send(Input::Event(event)).await.ok()?;
        }
        tokio::time::sleep_until(due.min(Instant::now() + REPORT_INTERVAL)).await;
        if Instant::now() >= due {
            let history = history.clone();
            let checked = task::spawn_blocking(move || history.check_next(after)).await.ok()?;
            after = checked.map(|block| block.key);
            let pause = checked.map_or(CHECK_INTERVAL, |block| {
                CHECK_PAUSE + CHECK_PAUSE_PER_MIB.mul_f64(block.payload_bytes as f64 / f64::from(1 << 20))
            });
            due = Instant::now() + pause;
        }
    }
}

fn damaged(history: &History) -> impl Iterator<Item = Event> + use<> {
    history.take_damaged().into_iter().map(|(chain, number, id)| Event::BlockDamaged { chain, number, id })
}

/// Runs the jobs and returns the resulting events for the node.
fn work(history: &History, jobs: Vec<Job>) -> Vec<Input> {
    let mut stored = Vec::new();
    let mut all = Vec::new();
    let mut requests = Vec::new();
    for job in jobs {
        match job {
            Job::Keep { seq, items } => {
                stored.push(seq);
                all.extend(items);
            }
            Job::Read { chain, number } => requests.push((chain, number)),
        }
    }

    let outcome = if all.is_empty() { Ok(()) } else { history.keep(&all) };
    if let Err(why) = &outcome {
        warn!(err = why, "cannot write the history; retrying");
    }

    let stored = stored.into_iter().map(|seq| Event::Kept { seq, outcome: outcome.clone() });
    let read = requests.into_iter().map(|(chain, number)| {
        let block = history.block(&chain, number).map(Into::into);
        Event::BlockRead { chain, number, block }
    });
    // This comes first, since the node starts its next seal as soon as a block is stored.
    let needed = (!all.is_empty() && outcome.is_ok() && history.needs_rollup()).then_some(Input::RollupNeeded);
    let read: Vec<Event> = read.collect();

    // The node learns of damage before it tells the requester why a payload is missing.
    let events = stored.chain(damaged(history)).chain(read);
    needed.into_iter().chain(events.map(Input::Event)).collect()
}
