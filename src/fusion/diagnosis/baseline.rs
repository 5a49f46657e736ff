//! The baseline of a sensor, which is its usual offset from its peers, and the rule by which it drifts.
//!
//! A sensor drifts when its hourly distance from the peers stays beyond a limit around the offset.
//!
//! Invariant: a complete baseline never changes, so it cannot absorb a drift.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::diagnosis::Peers;
use crate::moments::Moments;
use sensorctl_values::time::Wall;

/// Number of averages per `drift_after`: hourly by default. A day is twice `drift_after`, and a baseline takes two
/// days.
pub(crate) const AVERAGES: u32 = 12;
/// Differences within this multiple of a sensor's uncertainty, or of its peers' scatter, are ignored.
pub(crate) const SIGMAS: f64 = 3.0;
/// The limit is at least this many times the scatter of the sensor's distance.
const SCATTERS: f64 = 4.0;
/// A sensor beyond the limit recovers once it is within this fraction of the limit.
const RECOVERY_RATIO: f64 = 0.7;
/// A change is a step if it varies by less than this fraction of its size.
const FLAT: f64 = 0.3;
/// A sensor tracks its peers if its distance varies by less than this fraction of the variation in their level.
const TRACKING_RATIO: f64 = 0.5;

/// What is known of a sensor before anything is learned from its readings.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tolerance {
    /// Its standard uncertainty; 0 if unknown.
    pub sigma: f64,
    /// The sensor's resolution; 0 if unknown.
    pub step: f64,
    /// The real variation due to the sensor's location, as a standard deviation.
    pub spread: f64,
    /// `drift_after`, in milliseconds.
    pub drift_after_ms: u64,
    /// False for a reference instrument, for a sensor with a single peer, and for quantities in which healthy sensors
    /// differ for days.
    pub can_drift: bool,
    /// A full turn, if the values are angles.
    pub turn: Option<f64>,
}

/// Learns the baseline of one sensor, and watches its distance from the peers.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Tracker {
    /// The averages of the peers' level and of the distance that make the baseline.
    learned: Moments,
    /// While the baseline is incomplete: the averages since the sensor deviated from it. They are added to the baseline
    /// if the sensor returns.
    pending: Moments,
    /// The average being accumulated. The next two fields are the sum of the peers' scatter and the start time.
    current: Moments,
    scatters: f64,
    began: Option<Wall>,
    /// The latest average of the distance, and the limit that applied to it.
    distance: f64,
    limit: f64,
    /// Number of averages beyond the limit minus those within; negative if below the baseline.
    beyond: f64,
    drifts_since: Option<Wall>,
}

/// A baseline, and where its sensor is now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Baseline {
    /// The usual distance from the peers.
    pub offset: f64,
    /// The latest average of the distance.
    pub distance: f64,
    /// Maximum deviation of `distance` from `offset`; for a drifting sensor, the recovery threshold.
    pub limit: f64,
    /// The range of the peers' level in which the offset was learned.
    pub levels: [f64; 2],
    /// Whether nothing more is learned.
    pub is_complete: bool,
    /// The scatter of the distance, if the sensor is known to follow its peers.
    pub(super) following: Option<f64>,
    /// Since when the sensor has been beyond the limit, if it counts as drifting.
    pub(super) drifts_since: Option<Wall>,
}

impl Tracker {
    /// Builds a tracker from the half-hourly values and distances that 0.1.0 stored.
    pub(crate) fn migrated(line: &Moments, drifts_since: Option<Wall>) -> Self {
        let beyond = if drifts_since.is_some() { f64::from(AVERAGES) / 2.0 } else { 0.0 };
        let learned = line.shifted(-line.means().1);
        Self { learned, beyond, drifts_since, ..Self::default() }
    }

    /// The usual distance from the peers.
    pub(super) fn offset(&self) -> f64 {
        if self.learned.count() > 0 { self.learned.means().1 } else { self.current.means().1 }
    }

    /// The standard deviation of the learned distances.
    pub(super) fn scatter(&self) -> f64 {
        self.learned.deviations().1
    }

    pub(super) fn drifts(&self) -> bool {
        self.drifts_since.is_some()
    }

    /// The learned baseline and the sensor's current state. For angles, `turn` is a full turn.
    pub(super) fn baseline(&self, turn: Option<f64>) -> Baseline {
        let Self { distance, limit, drifts_since, .. } = *self;
        let level_varies = turn.map_or(self.learned.deviations().0, |turn| turn / 8.0);
        let follows = self.learned.count() >= AVERAGES && self.scatter() < TRACKING_RATIO * level_varies;
        Baseline {
            offset: self.offset(),
            distance,
            limit: if self.drifts() { RECOVERY_RATIO * limit } else { limit },
            levels: self.levels(),
            is_complete: self.is_complete(),
            following: follows.then(|| self.scatter()),
            drifts_since,
        }
    }

    /// Records a distance from the peers.
    pub(super) fn next(&mut self, at: Wall, distance: f64, peers: Peers, tolerance: &Tolerance) {
        // For angles, ignore the level: the distance from the peers does not depend on the direction.
        self.current.add(if tolerance.turn.is_some() { 0.0 } else { peers.value }, distance);
        self.scatters += peers.sigma;

        // A clock that was set back must not stop the averages.
        let began = self.began.map_or(at, |began| began.min(at));
        let average_ms = (tolerance.drift_after_ms / u64::from(AVERAGES)).max(1);
        let passed = at.millis_after(began).unsigned_abs() / average_ms;
        self.began = Some(began + Duration::from_millis(passed * average_ms));
        if self.limit == 0.0 {
            self.distance = distance;
        }
        if passed == 0 {
            return;
        }

        // An average is complete.
        let average = std::mem::take(&mut self.current);
        let sigma = std::mem::take(&mut self.scatters) / f64::from(average.count());
        let (level, distance) = average.means();
        if self.learned.count() == 0 {
            return self.learned.add(level, distance);
        }

        self.distance = distance;
        self.limit = self.limit_at(Peers { value: level, sigma }, tolerance);
        // Cap the elapsed time, so that one reading after a long silence cannot establish a drift.
        self.count_beyond(passed.min(u64::from(AVERAGES) / 4) as f64, level, tolerance);
        if self.beyond == 0.0 && self.drifts_since.take().is_some() {
            self.pending = Moments::default();
        }

        if !self.is_complete() && !self.drifts() {
            self.learn(level, tolerance);
        }
        if !self.drifts() && self.beyond.abs() >= self.averages_needed(tolerance) {
            let lasted_ms = (self.beyond.abs() as u64 * average_ms).min(at.as_millis());
            self.drifts_since = Some(at - Duration::from_millis(lasted_ms));
        }
    }

    fn is_complete(&self) -> bool {
        self.learned.count() >= 4 * AVERAGES
    }

    /// The range of a uniform distribution with the mean and the standard deviation of the learned levels.
    fn levels(&self) -> [f64; 2] {
        [-1.0, 1.0].map(|side| self.learned.means().0 + side * 3f64.sqrt() * self.learned.deviations().0)
    }

    /// How far a level is outside the learned ones.
    fn outside(&self, level: f64) -> f64 {
        let [low, high] = self.levels();
        (low - level).max(level - high).max(0.0)
    }

    /// The drift limit at the peers' current level. Outside the learned levels the offset is unknown, so the limit
    /// widens with the distance from them. The slope is the distance's scatter divided by the level's, and at most 1.
    fn limit_at(&self, peers: Peers, tolerance: &Tolerance) -> f64 {
        let growth = (self.scatter() / self.learned.deviations().0).min(1.0);
        tolerance.least().max(SCATTERS * self.scatter()).max(SIGMAS * peers.sigma) + growth * self.outside(peers.value)
    }

    fn count_beyond(&mut self, passed: f64, level: f64, tolerance: &Tolerance) {
        let off = self.distance - self.offset();
        let limit = if off * self.beyond > 0.0 { RECOVERY_RATIO * self.limit } else { self.limit };
        // An offset caused by location or by a gain error may vanish in another season, which is not a drift.
        let may_vanish = tolerance.spread > 0.0 || self.outside(level) > self.learned.deviations().0;
        let has_passed_them = self.distance * self.offset().signum() < -limit;
        let is_nearer = may_vanish && self.distance.abs() < self.offset().abs() && !has_passed_them;
        let is_beyond = tolerance.can_drift && off.abs() > limit && !is_nearer;

        self.beyond = if is_beyond && self.drifts() {
            tolerance.averages_needed().copysign(off)
        } else if is_beyond {
            self.beyond + passed.copysign(off)
        } else {
            (self.beyond.abs() - passed).max(0.0).copysign(self.beyond)
        };
    }

    /// Adds the latest average to the baseline. Averages are held back while the sensor stays on one side of the
    /// baseline, so that an early fault does not become part of it.
    fn learn(&mut self, level: f64, tolerance: &Tolerance) {
        let off = self.distance - self.offset();
        let has_crossed = self.pending.count() > 0 && off * (self.pending.means().1 - self.offset()) < 0.0;
        let is_near = off.abs() <= tolerance.least().max(SIGMAS * self.scatter());
        // Without a sigma, the first averages set the tolerance.
        let is_first = tolerance.sigma == 0.0 && self.learned.count() < AVERAGES / 2;
        let is_harmless = self.beyond == 0.0 && self.pending.count() >= AVERAGES;

        self.pending.add(level, self.distance);
        if is_near || has_crossed || is_first || is_harmless {
            self.learned.merge(&std::mem::take(&mut self.pending));
            self.beyond = 0.0;
        }
    }

    /// Until the baseline is complete, a change may be a daily cycle: it must be a step, or last a whole day.
    fn averages_needed(&self, tolerance: &Tolerance) -> f64 {
        if self.is_complete() {
            return tolerance.averages_needed();
        }
        let is_step = self.pending.deviations().1 < FLAT * (self.pending.means().1 - self.offset()).abs();
        f64::from(if is_step { AVERAGES } else { 2 * AVERAGES })
    }
}

impl Baseline {
    /// This baseline in another unit. `convert` converts a value to that unit.
    pub(super) fn converted(self, convert: impl Fn(f64) -> f64) -> Self {
        let scale = convert(1.0) - convert(0.0);
        Self {
            offset: scale * self.offset,
            distance: scale * self.distance,
            limit: scale.abs() * self.limit,
            levels: self.levels.map(convert),
            following: self.following.map(|scatter| scale.abs() * scatter),
            ..self
        }
    }
}

impl Tolerance {
    /// The smallest change in distance that can be a fault.
    fn least(&self) -> f64 {
        let sigma = self.sigma.max(self.step / 2.0);
        SIGMAS * (sigma * sigma + self.spread * self.spread).sqrt()
    }

    /// Sensors in different locations need more averages: one may be in the sun for longer.
    fn averages_needed(&self) -> f64 {
        f64::from(if self.spread > 0.0 { AVERAGES } else { AVERAGES / 2 })
    }
}
