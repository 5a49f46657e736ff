//! Values that have waited at a broker. A sensor's newest one is its state, and only its time is unknown.
//!
//! Such a reading has the time of its arrival. It was measured at most `queued_s` before that.

use std::time::Duration;

use crate::alarm::evaluation::{Finding, Scene, Verdict};
use crate::reading::note::Note;
use crate::reading::{Quality, Reading};
use crate::state::entry::Key;
use crate::time::Wall;

/// A queued value counts after this time. Until then a newer one may follow, or the news that its device is offline.
pub(super) const SETTLED_AFTER: Duration = Duration::from_secs(5);

/// A reading as alarms take it: without the mark that its time is uncertain. A mark of the diagnosis stays.
pub(crate) fn as_state(reading: Reading) -> Reading {
    let is_marked = reading.queued_s.is_some() && reading.quality == Quality::Uncertain;
    if is_marked && reading.note.as_deref().map(Note::parse).and_then(Note::fault).is_none() {
        Reading { quality: Quality::Good, note: None, ..reading }
    } else {
        reading
    }
}

/// The earliest time at which a queued value can have been measured. `None` for other readings.
pub(crate) fn earliest(reading: &Reading) -> Option<Wall> {
    Some(reading.time - Duration::from_secs(reading.queued_s?.into()))
}

/// Limits what follows from a finding about these current readings, if some were queued. With `needs_all`, none of
/// them can outvote another.
pub(super) fn qualify<'a>(
    finding: &mut Finding,
    readings: impl Iterator<Item = (&'a Key, &'a Reading)>,
    needs_all: bool,
    scene: &Scene<'_>,
) {
    let mut outdated = 0;
    let mut recent = 0;
    for (key, reading) in readings {
        let age = Duration::from_millis(scene.at.millis_after(reading.time).unsigned_abs());
        if reading.queued_s.is_some() && age < SETTLED_AFTER {
            finding.verdict = Verdict::Unknown;
        }

        let waited_ms = u64::from(reading.queued_s.unwrap_or_default()) * 1000;
        if waited_ms > 0 && waited_ms > scene.rules.ttl_of(scene.region, &key.origin, &key.channel, reading.interval_s)
        {
            outdated += 1;
        } else if reading.usable_value().is_some() {
            recent += 1;
        }
    }

    finding.may_be_outdated = outdated > 0 && (needs_all || outdated >= recent);
}
