//! Spikes: a sensor leaps away from where it was, and comes back at once.
//!
//! A steady rise is foretold by its slope. A load that is switched has levels to which it returns and at which it
//! stays. Neither is a fault: only leaps that last for a reading or two are.

use crate::fusion::diagnosis::pace::Passed;
use crate::fusion::diagnosis::{CONFIRMED, RECENT};

/// After a silence of so many usual times between readings, any value may follow.
const LONG_SILENCE: f64 = 20.0;

/// Where a sensor was, and how its leaps ended.
#[derive(Clone, Copy, Debug)]
pub struct Jumps {
    /// The last value that was believed.
    level: f64,
    /// By how much it had changed from the one before.
    slope: f64,
    /// The level before the last leap that was believed.
    other: f64,
    /// The last value that was doubted.
    doubted: f64,
    /// Readings in a row that were doubted.
    doubts: u8,
    /// Readings since the last leap that was believed.
    stayed: u8,
    /// Share of the leaps that were back at once.
    spikes: f32,
}

/// What a reading is, beside those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// As was to be expected.
    Usual,
    /// A leap that may be true: to a known level, or to where the sensor was the last time as well.
    Switched,
    /// A leap from nowhere.
    Suspect,
}

impl Jumps {
    /// Of a sensor that has just spoken for the first time.
    pub fn new(value: f64) -> Self {
        Self { level: value, slope: 0.0, other: value, doubted: value, doubts: 0, stayed: CONFIRMED, spikes: 0.6 }
    }

    /// The last value that was believed.
    pub fn level(&self) -> f64 {
        self.level
    }

    /// Whether this value was doubted just before.
    pub fn doubts(&self, value: f64) -> bool {
        self.doubts > 0 && value == self.doubted
    }

    /// By how much the last value leapt, if it is doubted.
    pub fn suspect_by(&self) -> Option<f64> {
        (self.doubts > 0).then_some(self.doubted - self.level)
    }

    /// Takes the value that is doubted for a new level.
    pub fn believe(&mut self) {
        if self.doubts > 0 {
            *self = Self { level: self.doubted, other: self.level, slope: 0.0, doubts: 0, stayed: CONFIRMED, ..*self };
        }
    }

    /// Judges a value; `typical` is how far it may be from what is foretold. Also how many readings were spikes, which
    /// is known once the sensor has come back.
    pub fn next(&mut self, value: f64, typical: f64, passed: &Passed) -> (Step, u8) {
        let typical = typical * passed.turns.sqrt();
        let near = |a: f64, b: f64| (a - b).abs() <= typical;
        // Where it was, on at the same slope, or up to twice as steep.
        let foretold = |from: f64, slope: f64| {
            let ahead = 2.0 * slope * passed.turns;
            value >= from + ahead.min(0.0) - typical && value <= from + ahead.max(0.0) + typical
        };
        if foretold(self.level, self.slope) || passed.turns > LONG_SILENCE {
            let back = std::mem::take(&mut self.doubts);
            if back > 0 {
                self.learn(true);
            }
            self.stay();
            self.slope = if back > 0 { 0.0 } else { (value - self.level) / passed.turns };
            self.level = value;
            return (Step::Usual, back);
        }
        let known = near(value, self.other) && self.other != self.level;
        let again = self.doubts > 0 && foretold(self.doubted, self.doubted - self.level);
        // A sensor whose leaps are mostly over at once is not believed when it leaps again, even to a known place.
        let known_well = known && (self.spikes < 0.5 || self.stayed < CONFIRMED);
        let believed = again || known_well || self.doubts + 1 >= CONFIRMED;
        if !believed {
            self.doubts += 1;
            self.doubted = value;
            return (Step::Suspect, 0);
        }
        // Back from a place where it was for a reading or two only.
        let back = if known && self.stayed < CONFIRMED { self.stayed } else { 0 };
        if back > 0 {
            self.learn(true);
        }
        self.other = self.level;
        self.slope = if again { value - self.doubted } else { 0.0 };
        self.level = value;
        self.stayed = if back > 0 { CONFIRMED } else { 1 + self.doubts };
        self.doubts = 0;
        (Step::Switched, back)
    }

    /// A reading more at the same level.
    fn stay(&mut self) {
        if self.stayed < CONFIRMED {
            self.stayed += 1;
            if self.stayed == CONFIRMED {
                self.learn(false);
            }
        }
    }

    fn learn(&mut self, spike: bool) {
        self.spikes += (if spike { 1.0 } else { 0.0 } - self.spikes) / RECENT;
    }
}
