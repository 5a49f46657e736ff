//! Values that have waited at a broker. A sensor's newest one is its state, and only its time is unknown.
//!
//! Such a reading has the time of its arrival. It was measured at most `queued_s` before that. A value from a bridge's
//! cache can raise an alarm, and ends none that began before it came.

use std::time::Duration;

use crate::data::alarm::finding::{CachedValues, Finding, Verdict};
use crate::data::alarm::scene::Scene;
use crate::data::state::entry::Key;
use sensorctl_values::reading::fault::Fault;
use sensorctl_values::reading::note::Note;
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::time::Wall;

/// A queued value counts after this time. Until then a newer one may follow, or the news that its device is offline.
pub(super) const SETTLED_AFTER: Duration = Duration::from_secs(5);

/// Prepares a reading for alarm evaluation. A reading that is uncertain only because it was queued or cached becomes
/// good. A fault that the diagnosis has noted stays, and a probe's error code becomes a failed reading.
pub(crate) fn as_state(reading: Reading) -> Reading {
    if reading.quality != Quality::Uncertain {
        return reading;
    }

    match reading.note.as_deref().map(Note::parse).and_then(Note::fault) {
        Some(Fault::Range) if reading.may_be_error_code() => Reading { value: None, quality: Quality::Bad, ..reading },
        None if reading.may_be_cached() => Reading { quality: Quality::Good, ..reading },
        None if reading.queued_s.is_some() => Reading { quality: Quality::Good, note: None, ..reading },
        _ => reading,
    }
}

/// Whether a reading has a value that was measured at its time.
pub(crate) fn is_live(reading: &Reading) -> bool {
    reading.usable_value().is_some() && reading.queued_s.is_none() && !reading.may_be_cached()
}

/// The earliest time at which a queued value can have been measured. `None` for other readings.
pub(crate) fn earliest(reading: &Reading) -> Option<Wall> {
    Some(reading.time - Duration::from_secs(reading.queued_s?.into()))
}

/// Limits what follows from a finding about these current readings, if some were queued or cached. With `needs_all`, no
/// reading can outvote another.
pub(super) fn qualify<'a>(
    finding: &mut Finding,
    readings: impl Iterator<Item = (&'a Key, &'a Reading)>,
    needs_all: bool,
    scene: &Scene<'_>,
) {
    let mut outdated = 0;
    let mut recent = 0;
    let mut cached_since = Vec::new();
    for (key, reading) in readings {
        let age = Duration::from_millis(scene.at.millis_after(reading.time).unsigned_abs());
        if reading.queued_s.is_some() && age < SETTLED_AFTER {
            finding.verdict = Verdict::Unknown;
        }

        let waited_ms = u64::from(reading.queued_s.unwrap_or_default()) * 1000;
        let ttl_ms = || scene.rules.ttl_of(scene.region, &key.origin, &key.channel, reading.interval_s);
        if waited_ms > 0 && waited_ms > ttl_ms() {
            outdated += 1;
        } else if reading.may_be_cached() {
            cached_since.push(reading.cached_since.unwrap_or(reading.time));
        } else if reading.usable_value().is_some() {
            recent += 1;
        }
    }

    // This many doubtful values keep an alarm from ending. Of the cached ones, the newest count for the most alarms.
    let decisive = if needs_all { 1 } else { (outdated + cached_since.len() + recent).div_ceil(2).max(1) };
    cached_since.sort_by(|a, b| b.cmp(a));
    finding.may_be_outdated = outdated >= decisive;
    let since = decisive.checked_sub(outdated + 1).and_then(|index| cached_since.get(index));
    finding.cached = since.map(|since| CachedValues { since: *since });
}
