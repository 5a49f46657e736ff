//! The gateways of one worker, and what each of them has received.

use std::sync::{Arc, Mutex};

use tokio::runtime::Handle;

use crate::bench::pool::orders::HotKeyState;
use crate::bench::pool::plan::{CHANNEL, Traffic, index_of};
use crate::pace;
use sensorctl_cli::error::CliError;
use sensorctl_core::data::state::entry::{Entry, Key};
use sensorctl_core::data::system;
use sensorctl_core::interface::message::Message;
use sensorctl_core::interface::view::Activity;
use sensorctl_runtime::clock::machine_micros;
use sensorctl_runtime::runner::{AskError, NodeHandle};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::reading::{NOTE_BYTES_MAX, Reading};
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::{VecMap, VecSet};

/// Prefix of the channels that a flood writes.
const FLOODED: &str = "flood/";
/// The hot key: a channel that is written again and again.
pub(crate) const HOT: &str = "hot";

/// The gateways of one worker.
#[derive(Default)]
pub(crate) struct Nodes {
    /// Numbers and handles of the gateways.
    pub nodes: Vec<(usize, NodeHandle)>,
    /// What each gateway has received, in the same order.
    pub received: Vec<SharedReceived>,
    /// The gateways' traffic and the process's processor time at the end of the last flood.
    pub traffic_after_flood: Traffic,
    pub cpu_us_after_flood: u64,
}

impl Nodes {
    /// Traffic that the gateways have received so far.
    pub(crate) fn traffic(&self) -> Traffic {
        let mut traffic = Traffic::default();
        for (_, node) in &self.nodes {
            let by_type = Message::TYPES.iter().map(|kind| ((*kind).to_owned(), node.metrics().frames("in", kind)));
            traffic.add(&Traffic(by_type.collect()));
        }
        traffic
    }

    /// Whether any of the gateways uses its region's shared tree.
    pub(crate) async fn uses_shared_tree(&self) -> bool {
        let answers = self.nodes.iter().map(|(_, node)| node.inspect(|node, now| node.uses_shared_tree(now)));
        futures_util::future::join_all(answers).await.into_iter().any(|answer| answer.unwrap_or(false))
    }

    /// The number and the handle of the worker's first gateway.
    pub(crate) fn first(&self) -> Result<(usize, NodeHandle), CliError> {
        self.nodes.first().cloned().ok_or_else(|| CliError::failed("a worker has no node"))
    }
}

/// Runs `write` on its own thread, where it can wait for exact moments. It calls gateways through the runtime's handle.
pub(super) async fn write_paced<T: Send + 'static>(
    write: impl FnOnce(Handle) -> Result<T, AskError> + Send + 'static,
) -> Result<T, CliError> {
    let tasks = Handle::current();
    pace::on_own_thread(move || write(tasks)).await.map_err(stopped)
}

pub(super) fn stopped(error: AskError) -> CliError {
    CliError::because("a node has stopped", &error)
}

/// What a gateway has received. Recorded on the task of the gateway.
#[derive(Default)]
pub(crate) struct Received {
    /// The flood and hot-key updates that the gateway has received.
    pub flooded: Flooded,
    /// For each update: its number, the number of the gateway that wrote it, and the time of arrival.
    pub notes: Vec<(u64, usize, u64)>,
    /// For each gateway that writes, one above the number of its newest update.
    newest: Vec<u64>,
}

impl Received {
    fn note(&mut self, update: u64, writer: usize, at_us: u64) {
        self.notes.push((update, writer, at_us));
        if self.newest.len() <= writer {
            self.newest.resize(writer + 1, 0);
        }
        self.newest[writer] = self.newest[writer].max(update + 1);
    }

    /// True if for every writer this update, or a newer one, has arrived.
    pub(crate) fn has(&self, last: &VecMap<usize, u64>) -> bool {
        last.iter().all(|(writer, update)| self.newest.get(*writer).is_some_and(|newest| newest > update))
    }
}

/// The record, shared with the observer of the gateway.
pub(crate) type SharedReceived = Arc<Mutex<Received>>;

/// Counts the flood and hot-key updates that a gateway has received. Recorded on the gateway's task.
#[derive(Default)]
pub(crate) struct Flooded {
    /// Number of changes to flood channels, and the time of the last one.
    pub keys: u64,
    pub keys_us: u64,
    /// Gateways that had introduced themselves before the first of these changes.
    pub members: VecSet<NodeId>,
    /// Changes of the hot key.
    pub hot: HotKeyState,
}

impl Flooded {
    /// Records that a gateway has introduced itself.
    pub(crate) fn note_member(&mut self, node: &NodeId) {
        if self.keys == 0 {
            self.members.insert(node.clone());
        }
    }

    /// Records a change, if it belongs to a flood or to the hot key.
    pub(crate) fn note(&mut self, key: &Key, entry: &Entry, at_us: u64) {
        let channel = key.channel.as_str();
        if channel.starts_with(FLOODED) {
            self.keys += 1;
            self.keys_us = at_us;
        } else if channel == HOT
            && let Some(newest) = entry.value.reading().and_then(|reading| reading.value)
        {
            self.hot = HotKeyState { changes: self.hot.changes + 1, newest: newest as u64, at_us };
        }
    }
}

/// Records what a gateway receives.
pub(crate) fn note(seen: Activity<'_>, arrivals: &SharedReceived) {
    let Activity::Changed(key, entry) = seen else { return };
    let at_us = machine_micros();
    let arrivals = || arrivals.lock().expect("the lock is not poisoned");
    match key.channel.as_str() {
        CHANNEL => {
            let update = entry.value.reading().and_then(|reading| reading.value);
            if let Some((update, writer)) = update.zip(index_of(key.origin.as_str())) {
                arrivals().note(update as u64, writer, at_us);
            }
        }
        system::NODE => arrivals().flooded.note_member(&key.origin),
        _ if key.channel.is_system() => {}
        _ => arrivals().flooded.note(key, entry, at_us),
    }
}

/// The reading for an update. Its value is the number of the update, and a note fills it up to the size `payload`.
pub(crate) fn update_of(update: u64, payload: usize, time: Wall) -> Reading {
    let reading = Reading::new(update as f64, time);
    let natural = serde_json::to_vec(&reading).expect("a reading serializes to JSON").len();
    // `,"note":""` takes ten bytes of its own.
    let padding = payload.saturating_sub(natural + 10).min(NOTE_BYTES_MAX);
    let note = (padding > 0).then(|| "x".repeat(padding));
    Reading { note, ..reading }
}

/// The channel for the flood key with this number.
pub(crate) fn flooded(key: u64) -> Channel {
    Channel::new(&format!("{FLOODED}{key}")).expect("a good name")
}

/// Processor time that this process has used, in µs.
pub(crate) fn cpu_us() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_has_the_asked_size() {
        let size =
            |payload| serde_json::to_vec(&update_of(7, payload, Wall::from_millis(1_700_000_000_000))).unwrap().len();
        assert_eq!((size(100), size(200)), (100, 200));
        assert!(size(0) < 50);
    }

    #[test]
    fn a_newer_update_of_the_same_writer_is_as_good() {
        let mut received = Received::default();
        received.note(8, 1, 100);
        assert!(received.has(&VecMap::from_iter([(1, 7)])) && received.has(&VecMap::from_iter([(1, 8)])));
        assert!(!received.has(&VecMap::from_iter([(1, 9)])) && !received.has(&VecMap::from_iter([(0, 7)])));
    }
}
