//! Noise: how much a sensor scatters from one reading to the next, now and usually.

use serde::{Deserialize, Serialize};

use crate::diagnosis::baseline::SIGMAS;
use crate::diagnosis::{RECENT, WARM_UP};

/// Mean of |x''| of white noise of standard deviation 1: the root of 6 times the root of 2 over pi.
pub(crate) const SECOND_DIFFERENCE: f64 = 1.954_410_047_6;
/// Readings over which the usual noise is learned.
const BASELINE_MEMORY: f64 = 200.0;
/// This multiple of the baseline noise is a fault, if it also exceeds the sensor's stated uncertainty.
const NOISY: f64 = 6.0;
/// One reading's contribution is capped at this multiple of the noise limit.
const CAP: f64 = 2.0;

/// Estimates noise from second differences, which are zero for any linear ramp.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Scatter {
    recent: [f64; 2],
    now: f64,
    usual: f64,
    #[serde(rename = "taught")]
    sample_count: u8,
}

impl Scatter {
    /// Starts from a sensor's first reading.
    pub(super) fn new(value: f64) -> Self {
        Self { recent: [value; 2], now: 0.0, usual: 0.0, sample_count: 0 }
    }

    /// The noise of the last readings, as a standard deviation.
    pub(super) fn now(&self) -> f64 {
        self.now
    }

    /// The usual noise, once it is known.
    pub(super) fn usual(&self) -> Option<f64> {
        (self.sample_count >= WARM_UP).then_some(self.usual)
    }

    /// Continues from a new level, so that a jump does not count as noise.
    pub(super) fn jump(&mut self, value: f64) {
        self.recent = [value; 2];
    }

    /// Records a value. Returns whether the noise exceeds both the baseline and the stated uncertainty.
    pub(super) fn next(&mut self, value: f64, claimed: f64) -> bool {
        let rough = (value - 2.0 * self.recent[1] + self.recent[0]).abs() / SECOND_DIFFERENCE;
        self.recent = [self.recent[1], value];
        let limit = self.usual().map(|baseline| (NOISY * baseline).max(SIGMAS * claimed));
        let rough = limit.map_or(rough, |limit| rough.min(CAP * limit));
        self.now += (rough - self.now) / f64::from(RECENT);
        let noisy = limit.is_some_and(|limit| self.now > limit);
        // Do not learn from constant values, as of a load that is off or a dark room: they show no noise.
        if !noisy && rough > 0.0 {
            self.sample_count = self.sample_count.saturating_add(1);
            self.usual +=
                (rough - self.usual) / if self.sample_count > WARM_UP { BASELINE_MEMORY } else { f64::from(RECENT) };
        }
        noisy
    }
}
