//! Distinguishes a lasting contradiction between sensors from a single wrong reading.
//!
//! One spike makes a pair inconsistent until that sensor reports again, which may take an hour. So an alarm waits for
//! the next reading, and not for a fixed time.

use std::ops::RangeInclusive;
use std::time::Duration;

use sensorctl_values::reading::fault::Fault;
use sensorctl_values::reading::note::Note;
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::time::Wall;

/// The most by which the time of a reading differs from that of the evaluation that first sees it.
pub const SEEN_WITHIN: Duration = Duration::from_secs(3);

/// A contradiction within a group, at one instant.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Contradiction {
    /// For each current reading that may be a spike: the period in which a contradiction must have begun for that
    /// reading to explain it.
    suspects: Vec<RangeInclusive<Wall>>,
}

impl Contradiction {
    /// Creates the contradiction among the current readings of a group.
    pub(super) fn among<'a>(readings: impl Iterator<Item = &'a Reading>) -> Self {
        Self { suspects: readings.filter_map(explained_starts).collect() }
    }

    /// Whether a current reading could explain a contradiction that begins now.
    pub(super) fn has_suspect_at(&self, now: Wall) -> bool {
        self.suspects.iter().any(|starts| starts.contains(&now))
    }

    /// Whether the contradiction, first seen at `since`, may still rest on a single reading.
    pub(super) fn may_be_spike(&self, since: Wall, now: Wall) -> bool {
        now < since + SEEN_WITHIN || self.has_suspect_at(since)
    }
}

/// If a reading may be a spike: the period in which a contradiction must have begun for the reading to explain it.
fn explained_starts(reading: &Reading) -> Option<RangeInclusive<Wall>> {
    let is_spike = reading.note.as_deref().map(Note::parse).and_then(Note::fault) == Some(Fault::Spike);
    if is_spike && reading.quality == Quality::Uncertain {
        return Some(reading.time - SEEN_WITHIN..=Wall::from_millis(u64::MAX));
    }

    // A gateway marks no spikes in the first readings after its start. The next reading of a sensor that states its
    // interval is sure to come.
    reading.interval_s.map(|_| reading.time - SEEN_WITHIN..=reading.time + SEEN_WITHIN)
}
