//! What happened in the cluster, as this gateway saw it: one event for each cause.
//!
//! [`watch()`] polls the node and logs conditions that begin and end; other modules log their events with
//! [`Events::note`]. Events are not replicated: the lists of several gateways are merged on request.

mod audit;
mod checkpoints;
mod conditions;
mod downtime;
mod elections;
mod liveness;
mod log;
mod log_file;
mod merge;
mod outages;
mod recovery;
mod sensors;
mod alarms;
pub mod alarm_record;
mod watch;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use sensorctl_api::events::Event;
use sensorctl_api::rfc3339;
use sensorctl_values::time::Wall;

use log::Log;
use parking_lot::Mutex;

pub(crate) use alarms::ringing;
pub(crate) use audit::{Audit, token_name, token_role};
pub use conditions::standing;
pub(crate) use downtime::LastRun;
pub use merge::Occurrences;
pub(crate) use merge::merge;
pub(crate) use outages::{Witness, attribute};
pub use watch::watch;

/// The events that a gateway has noted. Cheap to clone.
#[derive(Clone, Default)]
pub struct Events(Arc<Mutex<Log>>);

impl Events {
    /// Opens the event log of a data directory. Without one, events stay in memory.
    pub fn open(dir: Option<&Path>) -> Self {
        Self(Arc::new(Mutex::new(dir.map(Log::open).unwrap_or_default())))
    }

    /// Notes an event, and gives it its number and time. The end of an outage gets its duration. Writes a line to a
    /// file.
    pub fn note(&self, event: Event, now: Wall) -> u64 {
        tracing::debug!(kind = event.kind.as_str(), "{}", event.text);
        let mut event = Event { time: rfc3339(now), ..event };
        let mut log = self.0.lock();
        if let Some(start) = conditions::start_of_outage(&event, log.events()) {
            conditions::set_duration(&mut event, start);
        }
        log.add(event)
    }

    /// The data directory; `None` if the events stay in memory.
    fn dir(&self) -> Option<PathBuf> {
        self.0.lock().dir().map(Path::to_owned)
    }

    /// The events that match `wanted`, oldest first.
    pub fn list(&self, wanted: impl Fn(&Event) -> bool) -> Vec<Event> {
        let log = self.0.lock();
        log.events().filter(|event| wanted(event)).cloned().collect()
    }

    /// Whether events from this time on may have been dropped, to make room for newer ones.
    pub(crate) fn has_dropped_since(&self, from: Wall) -> bool {
        self.0.lock().oldest_after_dropped().and_then(|oldest| oldest.time.wall()).is_some_and(|time| from <= time)
    }

    /// All events, oldest first. One that was noted late takes its place by time.
    pub fn by_time(&self) -> Vec<Event> {
        let mut events = self.list(|_| true);
        events.sort_by(|a, b| a.time.cmp(&b.time));
        events
    }

    /// The latest matching events, newest first. Events that were noted late take their place by time, not by number.
    pub fn newest(&self, most: usize, wanted: impl Fn(&Event) -> bool) -> Vec<Event> {
        let log = self.0.lock();
        let mut events: Vec<&Event> = log.events().filter(|event| wanted(event)).collect();
        events.sort_by(|a, b| a.time.cmp(&b.time));
        events.into_iter().rev().take(most).cloned().collect()
    }
}
