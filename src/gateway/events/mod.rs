//! What happened in the cluster, as this gateway saw it: one event for each cause.
//!
//! [`watch()`] polls the node and logs conditions that begin and end; other modules log their events with
//! [`Events::note`]. Events are not replicated: the lists of several gateways are merged on request.

mod audit;
mod conditions;
mod elections;
mod log;
mod merge;
mod recovery;
mod alarms;
mod watch;

use std::path::Path;
use std::sync::{Arc, Mutex};

use crate::api::events::Event;
use crate::api::rfc3339;
use sensorctl_core::id::{NodeId, RegionId};
use sensorctl_core::time::Wall;

use log::Log;

pub(crate) use alarms::ringing;
pub(crate) use audit::{Audit, token_name, token_role};
pub use conditions::standing;
#[doc(hidden)]
pub use merge::Occurrences;
pub(crate) use merge::merge;
pub use watch::watch;

/// The events that a gateway has noted. Cheap to clone.
#[derive(Clone, Default)]
pub struct Events(Arc<Mutex<Log>>);

impl Events {
    /// Opens the event log of a data directory. Without one, events stay in memory.
    pub fn open(dir: Option<&Path>) -> Self {
        Self(Arc::new(Mutex::new(dir.map(Log::open).unwrap_or_default())))
    }

    /// Notes an event, and gives it its number and time. Writes a line to a file.
    pub fn note(&self, event: Event, now: Wall) -> u64 {
        tracing::debug!(kind = event.kind, "{}", event.text);
        self.0.lock().expect("the lock is not poisoned").add(Event { time: rfc3339(now), ..event })
    }

    /// Notes that this gateway stops in good order.
    pub(crate) fn note_stop(&self, node: &NodeId, region: &RegionId, now: Wall) {
        self.note(conditions::stopped(node, region), now);
    }

    /// Notes that this gateway was off. It has not run after `last_run`, its stored clock watermark, which is up to a
    /// minute late.
    pub(crate) fn note_downtime(&self, node: &NodeId, region: &RegionId, last_run: Wall, now: Wall) {
        let stop = conditions::stopped(node, region);
        let own = self.list(|event| event.gateway == stop.gateway);
        let was_stopped = standing(own.iter()).iter().any(|event| event.kind == stop.kind);
        if last_run == Wall::default() && !was_stopped {
            return;
        }

        if !was_stopped && last_run < now {
            let text = format!("{node} is not running, and records no events");
            self.note(Event { kind: "gateway_off".into(), text, ..stop.clone() }, last_run);
        }
        self.note(Event { kind: "gateway_started".into(), text: format!("{node} has started"), ..stop }, now);
    }

    /// The events that match `wanted`, oldest first.
    pub fn list(&self, wanted: impl Fn(&Event) -> bool) -> Vec<Event> {
        let log = self.0.lock().expect("the lock is not poisoned");
        log.events().filter(|event| wanted(event)).cloned().collect()
    }

    /// The latest matching events, newest first. Events that were noted late take their place by time, not by number.
    pub fn newest(&self, most: usize, wanted: impl Fn(&Event) -> bool) -> Vec<Event> {
        let log = self.0.lock().expect("the lock is not poisoned");
        let mut events: Vec<&Event> = log.events().filter(|event| wanted(event)).collect();
        events.sort_by(|a, b| a.time.cmp(&b.time));
        events.into_iter().rev().take(most).cloned().collect()
    }
}
