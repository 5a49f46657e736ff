//! Runs of equal values, and the step: the smallest difference that a sensor shows.

use crate::fusion::diagnosis::Peers;
use crate::time::Wall;

/// A difference must have been seen so often before it is taken for the sensor's step.
const STEP_SEEN: u8 = 3;
/// After so many changes, a sensor without a step has shown that it has none.
const CHANGES: u8 = 8;
/// A shorter run is never suspicious.
const RUN_MIN: f32 = 12.0;
/// Nor is one that is less than this many times as long as the longest lately.
const RUN_LONGER: f32 = 3.0;
/// Runs over which it is forgotten how long they can get.
const MEMORY: f32 = 64.0;

/// The smallest difference between values that follow each other.
#[derive(Clone, Copy, Debug, Default)]
pub struct Steps {
    smallest: f64,
    /// How often about this difference was seen.
    seen: u8,
    /// How often the value changed.
    changes: u8,
}

impl Steps {
    /// Takes two values that follow each other.
    pub fn next(&mut self, from: f64, to: f64) {
        let difference = (to - from).abs();
        // Less than this is how a number of 32 bits is written, and no step.
        if difference <= 1e-6 * from.abs().max(to.abs()) {
            return;
        }
        self.changes = self.changes.saturating_add(1);
        if self.seen == 0 || difference < 0.8 * self.smallest {
            (self.smallest, self.seen) = (difference, 1);
        } else if difference < 1.25 * self.smallest {
            // Steps of 1/16 are written as 0.06 and 0.07.
            (self.smallest, self.seen) = (self.smallest.min(difference), self.seen.saturating_add(1));
        }
    }

    /// The step, once it is known.
    pub fn known(&self) -> Option<f64> {
        (self.seen >= STEP_SEEN).then_some(self.smallest)
    }

    /// At most so much the step is, as far as is known. While nothing is, the coarsest that fits `value`: 21.5 may come
    /// from a sensor of half degrees.
    pub fn likely(&self, value: f64) -> f64 {
        if self.seen >= STEP_SEEN || self.changes >= CHANGES {
            return self.smallest;
        }
        let fits = |step: &&f64| value != 0.0 && (value / **step - (value / **step).round()).abs() < 1e-6;
        [1.0, 0.5, 0.1].iter().find(fits).copied().unwrap_or(0.0)
    }
}

/// Equal values in a row, and what the peers did meanwhile.
#[derive(Clone, Copy, Debug)]
pub struct Runs {
    length: u32,
    since: Wall,
    /// As long as runs of this sensor get.
    longest: f32,
    /// What the peers said when the run began.
    peers: Option<f64>,
}

impl Runs {
    /// Of a sensor that has just spoken for the first time.
    pub fn new(at: Wall) -> Self {
        Self { length: 1, since: at, longest: 1.0, peers: None }
    }

    /// Since when the sensor says the same.
    pub fn since(&self) -> Wall {
        self.since
    }

    /// By how much the peers have moved since.
    pub fn moved(&self, peers: Peers) -> f64 {
        self.peers.map_or(0.0, |start| peers.value - start)
    }

    /// The same value again.
    pub fn go_on(&mut self) {
        self.length = self.length.saturating_add(1);
    }

    /// Another value. What the sensor has left by itself teaches how long runs can get.
    pub fn end(&mut self, at: Wall) {
        let length = self.length as f32;
        self.longest = length.max(self.longest + (length - self.longest) / MEMORY);
        (self.length, self.since, self.peers) = (1, at, None);
    }

    /// Whether the run is far longer than usual while the peers have moved by more than `enough`.
    pub fn is_stuck(&mut self, peers: Peers, enough: f64) -> bool {
        self.peers.get_or_insert(peers.value);
        self.length as f32 > RUN_MIN + RUN_LONGER * self.longest && self.moved(peers).abs() > enough
    }
}

/// Rounds a step to three digits. Printing and parsing is exact but slow, so it is used only near a tie and for extreme steps.
pub fn three_digits(step: f64) -> Option<f64> {
    // Powers of ten are exact this far.
    let mut scale = 1.0;
    while step * scale < 100.0 && scale < 1e22 {
        scale *= 10.0;
    }
    let (scaled, rounded) = (step * scale, f64::from((step * scale + 0.5) as u32));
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
