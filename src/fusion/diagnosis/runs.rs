//! Runs of equal values, and the step: the smallest difference that a sensor shows.

use serde::{Deserialize, Serialize};

use crate::circle::shortest;
use crate::diagnosis::CONFIRMING_REPEATS;
use sensorctl_values::time::Wall;

/// After this many changes without a step, a sensor is assumed to have none.
const CHANGES: u8 = 8;
/// Decay time of the longest run length, in runs.
const MEMORY: f32 = 64.0;

/// The smallest difference between consecutive values.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Steps {
    smallest: f64,
    /// How often about this difference was seen.
    seen: u8,
    /// How often the value changed.
    changes: u8,
}

impl Steps {
    /// Records two consecutive values.
    pub(super) fn next(&mut self, from: f64, to: f64) {
        let difference = (to - from).abs();
        // A smaller difference is `f32` rounding, not a step.
        if difference <= 1e-6 * from.abs().max(to.abs()) {
            return;
        }
        self.changes = self.changes.saturating_add(1);
        if self.seen == 0 || difference < 0.8 * self.smallest {
            self.smallest = difference;
            self.seen = 1;
        } else if difference < 1.25 * self.smallest {
            // Steps of 1/16 are written as 0.06 and 0.07.
            self.smallest = self.smallest.min(difference);
            self.seen = self.seen.saturating_add(1);
        }
    }

    /// The step, once it is known.
    pub(super) fn known(&self) -> Option<f64> {
        (self.seen >= CONFIRMING_REPEATS).then_some(self.smallest)
    }

    /// Whether the value has changed often enough to tell how the sensor moves.
    pub(crate) fn has_varied(&self) -> bool {
        self.seen >= CONFIRMING_REPEATS || self.changes >= CHANGES
    }

    /// The known upper bound of the step. If unknown, the coarsest that fits `value`: 21.5 may come from a sensor with
    /// half-degree steps.
    pub(super) fn likely(&self, value: f64) -> f64 {
        if self.has_varied() {
            return self.smallest;
        }
        let fitting = [1.0, 0.5, 0.1]
            .into_iter()
            .find(|step| value != 0.0 && (value / step - (value / step).round()).abs() < 1e-6);
        fitting.unwrap_or(0.0)
    }
}

/// Equal values in a row, and what the peers did meanwhile.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Runs {
    length: u32,
    since: Wall,
    /// The longest recent run of this sensor.
    longest: f32,
    /// The peers' level when the run began.
    peers: Option<f32>,
    /// The farthest that the peers' level has moved since the run began.
    moved: f32,
    /// Whether the sensor has been away from its baseline during the run.
    #[serde(rename = "was_away")]
    pub left_baseline: bool,
    /// Whether the run is a fault. It stays one for as long as it lasts: the peers may come back to the value.
    pub is_stuck: bool,
}

impl Runs {
    /// Starts from a sensor's first reading.
    pub(super) fn new(at: Wall) -> Self {
        Self { length: 1, since: at, longest: 1.0, peers: None, moved: 0.0, left_baseline: false, is_stuck: false }
    }

    /// Since when the value is unchanged.
    pub(super) fn since(&self) -> Wall {
        self.since
    }

    /// The farthest that the peers' level has moved since the run began.
    pub(super) fn moved(&self) -> f64 {
        f64::from(self.moved)
    }

    /// The same value again.
    pub(crate) fn extend_run(&mut self) {
        self.length = self.length.saturating_add(1);
    }

    /// Ends the run because the value has changed, and updates the longest run length. A stuck run can at most double
    /// it.
    pub(super) fn end(&mut self, at: Wall) {
        let length = if self.is_stuck { (self.length as f32).min(2.0 * self.longest) } else { self.length as f32 };
        *self = Self { longest: length.max(self.longest + (length - self.longest) / MEMORY), ..Self::new(at) };
    }

    /// Records the peers' level. For angles, `turn` is a full turn.
    pub(super) fn beside(&mut self, peers: f64, turn: Option<f64>) {
        let moved = shortest(f64::from(peers as f32 - *self.peers.get_or_insert(peers as f32)), turn) as f32;
        if moved.abs() > self.moved.abs() {
            self.moved = moved;
        }
    }

    /// Forgets the peers' level, since its basis has changed.
    pub(crate) fn forget_peers(&mut self) {
        self.peers = None;
    }

    /// Whether the run is longer than both `readings` and `times` the longest recent run.
    pub(crate) fn is_longer(&self, readings: f32, times: f32) -> bool {
        self.length as f32 > readings + times * self.longest
    }
}

/// Rounds a step to three digits. Printing and parsing is exact but slow, so it is used only near a tie and for extreme steps.
pub(crate) fn three_digits(step: f64) -> Option<f64> {
    // Within this range, powers of ten are exact in floating point.
    let mut scale = 1.0;
    while step * scale < 100.0 && scale < 1e22 {
        scale *= 10.0;
    }
    let scaled = step * scale;
    let rounded = f64::from((step * scale + 0.5) as u32);
    if (100.0..1000.0).contains(&scaled) && (scaled - rounded).abs() < 0.499 {
        return Some(rounded / scale);
    }
    format!("{step:.2e}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_rounded_as_their_text_is() {
        for digits in 1..12_000 {
            for unit in [1e-30, 1e-9, 1e-4, 1e-3, 1.0 / 32.0, 0.1, 1.0, 1e20] {
                let step = f64::from(digits) * unit;
                assert_eq!(three_digits(step), format!("{step:.2e}").parse().ok(), "{step}");
            }
        }
    }
}
