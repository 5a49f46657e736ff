//! Spikes: a sensor's value jumps and returns immediately.
//!
//! A steady rise is predicted from its slope. A switched load returns to known levels and stays there. Neither is a
//! fault: only jumps that last one or two readings are.

use crate::diagnosis::pace::Passed;
use crate::diagnosis::{CONFIRMING_REPEATS, RECENT};

/// After a gap of this many typical reading intervals, any value is accepted.
const LONG_SILENCE: f64 = 20.0;

/// A sensor's recent levels, and how its jumps ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Jumps {
    /// The last accepted value.
    level: f64,
    /// The difference between the last two accepted values.
    slope: f64,
    /// The level before the last accepted jump.
    other: f64,
    /// The last suspect value.
    suspect_value: f64,
    /// Number of consecutive suspect readings.
    suspect_count: u8,
    /// Readings since the last accepted jump.
    since_jump: u8,
    /// Fraction of jumps that returned immediately.
    spikes: f32,
}

/// How a reading relates to the previous ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Within the predicted range.
    Usual,
    /// A plausible jump: to a known level, or to the level of the previous reading.
    Switched,
    /// An unexplained jump.
    Suspect,
}

impl Jumps {
    /// Starts from a sensor's first reading.
    pub(super) fn new(value: f64) -> Self {
        Self {
            level: value,
            slope: 0.0,
            other: value,
            suspect_value: value,
            suspect_count: 0,
            since_jump: CONFIRMING_REPEATS,
            spikes: 0.6,
        }
    }

    /// The last accepted value.
    pub(super) fn level(&self) -> f64 {
        self.level
    }

    /// Whether this value was just flagged as suspect.
    pub(super) fn is_suspect(&self, value: f64) -> bool {
        self.suspect_count > 0 && value == self.suspect_value
    }

    /// The size of the last jump, if it is suspect.
    pub(crate) fn suspect_by(&self) -> Option<f64> {
        (self.suspect_count > 0).then_some(self.suspect_value - self.level)
    }

    /// Accepts the suspect value as the new level.
    pub(crate) fn accept_level(&mut self) {
        if self.suspect_count > 0 {
            *self = Self {
                level: self.suspect_value,
                other: self.level,
                slope: 0.0,
                suspect_count: 0,
                since_jump: CONFIRMING_REPEATS,
                ..*self
            };
        }
    }

    /// Classifies a value; `typical` is its allowed distance from the prediction. Also returns how many readings were
    /// spikes, which is known once the sensor has returned.
    pub(super) fn next(&mut self, value: f64, typical: f64, passed: &Passed) -> (Step, u8) {
        let typical = typical * passed.turns.sqrt();
        // The prediction covers no change, the same slope, and up to twice that slope.
        let is_predicted = |from: f64, slope: f64| {
            let ahead = 2.0 * slope * passed.turns;
            value >= from + ahead.min(0.0) - typical && value <= from + ahead.max(0.0) + typical
        };

        if is_predicted(self.level, self.slope) || passed.turns > LONG_SILENCE {
            let spikes = std::mem::take(&mut self.suspect_count);
            if spikes > 0 {
                self.learn(true);
            }
            self.count_steady();
            self.slope = if spikes > 0 { 0.0 } else { (value - self.level) / passed.turns };
            self.level = value;
            return (Step::Usual, spikes);
        }

        let is_known_level = (value - self.other).abs() <= typical && self.other != self.level;
        let confirms_suspect =
            self.suspect_count > 0 && is_predicted(self.suspect_value, self.suspect_value - self.level);
        // If a sensor's jumps are mostly spikes, a new jump is suspect even if it goes to a known level.
        let is_trusted_level = is_known_level && (self.spikes < 0.5 || self.since_jump < CONFIRMING_REPEATS);
        let is_accepted = confirms_suspect || is_trusted_level || self.suspect_count + 1 >= CONFIRMING_REPEATS;
        if !is_accepted {
            self.suspect_count += 1;
            self.suspect_value = value;
            return (Step::Suspect, 0);
        }

        // Detect a return from a level that lasted only one or two readings.
        let spikes = if is_known_level && self.since_jump < CONFIRMING_REPEATS { self.since_jump } else { 0 };
        if spikes > 0 {
            self.learn(true);
        }

        self.other = self.level;
        self.slope = if confirms_suspect { value - self.suspect_value } else { 0.0 };
        self.level = value;
        self.since_jump = if spikes > 0 { CONFIRMING_REPEATS } else { 1 + self.suspect_count };
        self.suspect_count = 0;
        (Step::Switched, spikes)
    }

    /// Counts another reading at the same level.
    fn count_steady(&mut self) {
        if self.since_jump < CONFIRMING_REPEATS {
            self.since_jump += 1;
            if self.since_jump == CONFIRMING_REPEATS {
                self.learn(false);
            }
        }
    }

    fn learn(&mut self, spike: bool) {
        self.spikes += (if spike { 1.0 } else { 0.0 } - self.spikes) / RECENT;
    }
}
