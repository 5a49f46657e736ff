//! The events of a gateway's own stop and start, and whether its last run has ended in good order.
//!
//! Invariant: an end is called unclean only on evidence. A stop that was not recorded is none: the log may be missing,
//! or be from 0.1.4 or older, which recorded no stops.

use std::fs::{self, File};
use std::path::Path;

use tracing::warn;

use crate::events::conditions::{standing, stopped};
use crate::events::{Events, log};
use crate::file_times::{last_written, wall};
use sensorctl_api::events::Event;
use sensorctl_api::kinds::{EventKind, EventLevel};
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::Wall;

/// An empty file in the data directory, from a gateway's start until its orderly stop.
const MARKER: &str = "running";

/// What a data directory shows of the gateway's last run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LastRun {
    /// When it last wrote to its disk, which it does at least once a minute. `None` before the first start.
    pub last_write: Option<Wall>,
    /// True if it has left its marker beside its events.
    pub is_unfinished: bool,
}

impl LastRun {
    /// Reads a data directory, before its store is opened.
    pub(crate) fn read(dir: &Path) -> Self {
        // A copy of a running gateway's disk has the marker too, and is known by the events that it leaves out.
        let is_unfinished = dir.join(MARKER).exists() && dir.join(log::FILE).exists();
        Self { last_write: last_written(dir).map(wall), is_unfinished }
    }
}

impl Events {
    /// Notes the start of this gateway, and how its last run has ended.
    pub(crate) fn note_start(&self, node: &NodeId, region: &RegionId, last_run: LastRun, now: Wall) {
        if let Some(dir) = self.dir()
            && let Err(error) = File::create(dir.join(MARKER))
        {
            warn!(err = %error, "a crash will not be listed among the events");
        }

        let stop = stopped(node, region);
        let own = self.list(|event| event.gateway == stop.gateway);
        let was_stopped = standing(own.iter()).iter().any(|event| event.kind == stop.kind);
        if !was_stopped {
            let Some(last_write) = last_run.last_write else { return };
            // Peers date a loss when they notice it. The last sign of life comes before all that the end has caused.
            let last_event = self.newest(1, |_| true).first().and_then(|event| event.time.wall());
            let ended = last_write.max(last_event.unwrap_or_default()).min(now);

            let (level, text) = if last_run.is_unfinished {
                (
                    EventLevel::Bad,
                    format!("{node} has crashed, was killed or lost power after this time, its last sign of life"),
                )
            } else {
                (EventLevel::Info, format!("{node} is not running, and records no events"))
            };
            self.note(Event { level, kind: EventKind::GatewayOff, text, ..stop.clone() }, ended);
        }
        self.note(Event { kind: EventKind::GatewayStarted, text: format!("{node} has started"), ..stop }, now);
    }

    /// Notes that this gateway stops in good order.
    pub(crate) fn note_stop(&self, node: &NodeId, region: &RegionId, now: Wall) {
        self.note(stopped(node, region), now);
        self.0.lock().finish_writes();

        // The machine may be switched off next.
        if let Some(dir) = self.dir()
            && let Err(error) = fs::remove_file(dir.join(MARKER)).and_then(|()| File::open(&dir)?.sync_all())
        {
            warn!(err = %error, "the orderly stop may not be recorded");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts a gateway in this directory, lets `end` end it, and returns level and kind of the events of the start.
    fn run(dir: &Path, end: impl FnOnce(&Events, &NodeId, &RegionId)) -> Vec<String> {
        let (node, region) = ("gw-1".parse().unwrap(), "main".parse().unwrap());
        let last_run = LastRun::read(dir);
        let events = Events::open(Some(dir));
        let before = events.list(|_| true).len();
        events.note_start(&node, &region, last_run, Wall::from_millis(1000));
        fs::write(dir.join("store"), "").unwrap();

        let noted = events.list(|_| true).split_off(before);
        end(&events, &node, &region);
        noted.iter().map(|event| format!("{} {}", event.level, event.kind)).collect()
    }

    fn crash(_: &Events, _: &NodeId, _: &RegionId) {}

    fn stop(events: &Events, node: &NodeId, region: &RegionId) {
        events.note_stop(node, region, Wall::from_millis(1000));
    }

    #[test]
    fn each_unclean_end_is_bad_and_a_first_start_or_an_orderly_restart_is_not() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(run(dir.path(), crash), [""; 0]);
        assert_eq!(run(dir.path(), crash), ["bad gateway_off", "info gateway_started"]);
        assert_eq!(run(dir.path(), stop), ["bad gateway_off", "info gateway_started"]);
        assert_eq!(run(dir.path(), stop), ["info gateway_started"]);
    }

    #[test]
    fn a_crash_is_said_to_have_come_after_its_time() {
        let dir = tempfile::tempdir().unwrap();
        run(dir.path(), crash);
        run(dir.path(), stop);

        let crashes = Events::open(Some(dir.path())).list(|event| event.kind == EventKind::GatewayOff);
        assert!(crashes[0].text.contains("after this time"), "{}", crashes[0].text);
    }

    #[test]
    fn a_restored_disk_without_events_and_a_stop_of_an_earlier_version_are_no_crash() {
        for lacking in [log::FILE, MARKER] {
            let dir = tempfile::tempdir().unwrap();
            run(dir.path(), crash);
            fs::remove_file(dir.path().join(lacking)).unwrap();

            assert_eq!(run(dir.path(), stop), ["info gateway_off", "info gateway_started"]);
        }
    }
}
