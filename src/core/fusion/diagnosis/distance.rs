//! Drift: a sensor has left its [`Baseline`] and stays away, or its distance from its peers grows for hours.
//!
//! Places differ: a cellar is always cooler, an attic is warmer by day. So a distance counts against what is usual for
//! this sensor. That is learned in its first two days, in which only a lasting change is a fault.
//!
//! Invariant: a complete baseline never changes, so no drift becomes usual.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::fusion::diagnosis::Peers;
use crate::fusion::diagnosis::baseline::Baseline;
use crate::fusion::moments::Moments;
use crate::time::Wall;

/// Averages in `drift_after`: one an hour by default.
pub const AVERAGES: f64 = 12.0;
/// Averages after which a day is known.
const DAY: usize = 24;
/// Averages that are kept: a day, and some time to be late in.
const KEPT: usize = 26;
/// A distance that has grown steadily over at least so many averages is a drift. Sun lasts for less.
const GROWS_MIN: usize = 6;
/// The same until two nights are known: the first one may be the first of its kind.
const GROWS_MIN_AT_FIRST: usize = 10;
/// It is looked for over up to so many averages.
const GROWS_MAX: usize = 12;
/// A growth is steady if at least this part of it belongs to each third of the time.
const THIRD: f64 = 0.15;
/// A distance that is always changing must grow by more than so many of its usual changes between two averages.
const RESTLESS: f64 = 8.0;
/// Averages over which the usual change is learned.
const CHANGE_MEMORY: f32 = 48.0;
/// A sensor that is away is back within this part of the limit.
const BACK: f64 = 0.7;
/// An average after a silence counts for at most so many.
const SILENCE_MAX: f64 = 3.0;
/// A distance has stepped if it changes at once by so many least limits, sigmas, and usual changes.
const STEP_LIMITS: f64 = 1.5;
const STEP_SIGMAS: f64 = 15.0;
const STEP_CHANGES: f64 = 3.0;
/// A distance is a step if it varies by less than this part of its size.
const FLAT: f64 = 0.3;

/// How far a sensor has been from its peers.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Distance {
    /// The average that is being made: sums of the distance, the peers' level and its sigma, their number, since when.
    sums: [f64; 2],
    sigmas: f32,
    count: u32,
    since: Wall,
    /// The last averages of the distance, the latest last, and how many there have been.
    kept: [f32; KEPT],
    known: u8,
    /// The last averages of the peers' level.
    peers: [f32; GROWS_MAX + 1],
    /// By how much the distance usually changes from one average to the next.
    change: f32,
    baseline: Baseline,
    /// While the baseline is incomplete: the averages since the sensor left it. They are learned if it comes back.
    pending: Moments,
    /// For how many averages it has been beyond its limit, less those within; negative below.
    beyond: f32,
    state: Apart,
    /// Since when that is so.
    state_since: Wall,
}

/// What is known of the distance.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Apart {
    /// As usual, or not away for long enough.
    Usual,
    /// Away from the baseline.
    Away,
    /// Growing steadily.
    Grows,
}

/// What a distance is measured with, in the sensor's unit.
#[derive(Clone, Copy, Debug)]
pub struct Gauge {
    /// The sensor's own uncertainty.
    pub sigma: f64,
    /// Whether that is stated or known of the quantity, and not only taken from its noise.
    pub is_claimed: bool,
    /// How far its place may differ, as a standard deviation.
    pub spread: f64,
    /// `drift_after`, in milliseconds.
    pub drift_after_ms: u64,
}

impl Gauge {
    fn average_ms(&self) -> f64 {
        (self.drift_after_ms as f64 / AVERAGES).max(1.0)
    }

    /// No smaller change of a distance is a fault.
    pub fn least(&self) -> f64 {
        3.0 * (self.sigma * self.sigma + self.spread * self.spread).sqrt()
    }

    fn before(&self, at: Wall, averages: f64) -> Wall {
        at - Duration::from_millis(((averages * self.average_ms()) as u64).min(at.as_millis()))
    }
}

impl Distance {
    /// Of a sensor that is compared from `at` on.
    pub fn new(at: Wall) -> Self {
        Self {
            sums: [0.0; 2],
            sigmas: 0.0,
            count: 0,
            since: at,
            kept: [0.0; KEPT],
            known: 0,
            peers: [0.0; GROWS_MAX + 1],
            change: 0.0,
            baseline: Baseline::default(),
            pending: Moments::default(),
            beyond: 0.0,
            state: Apart::Usual,
            state_since: at,
        }
    }

    /// The latest average.
    pub fn last(&self) -> f64 {
        f64::from(self.kept[KEPT - 1])
    }

    /// The distances that are usual at the peers' latest level, from the least to the greatest.
    pub fn usual(&self) -> [f64; 2] {
        self.baseline.usual(f64::from(self.peers[GROWS_MAX]))
    }

    pub fn baseline(&self) -> &Baseline {
        &self.baseline
    }

    /// What is known of the distance, and since when it is not usual.
    pub fn state(&self) -> (Apart, Wall) {
        (self.state, self.state_since)
    }

    /// Takes a distance from the peers.
    pub fn next(&mut self, at: Wall, distance: f64, peers: Peers, gauge: &Gauge) {
        self.sums.iter_mut().zip([distance, peers.value]).for_each(|(sum, more)| *sum += more);
        self.sigmas += peers.sigma as f32;
        self.count += 1;
        // A clock that was set back must not stop the averages.
        self.since = self.since.min(at);
        let passed = (at.millis_after(self.since) as f64 / gauge.average_ms()).floor();
        if passed < 1.0 {
            return;
        }
        let [distance, value] = self.sums.map(|sum| sum / f64::from(self.count));
        let sigma = f64::from(self.sigmas) / f64::from(self.count);
        let since = self.since + Duration::from_millis((passed * gauge.average_ms()) as u64);
        (self.sums, self.sigmas, self.count, self.since) = ([0.0; 2], 0.0, 0, since);
        self.keep(distance, value);
        self.judge(at, distance, Peers { value, sigma }, passed.min(SILENCE_MAX), gauge);
    }

    fn keep(&mut self, distance: f64, peers: f64) {
        let change = (distance - self.last()).abs() as f32;
        self.kept.rotate_left(1);
        self.kept[KEPT - 1] = distance as f32;
        self.peers.rotate_left(1);
        self.peers[GROWS_MAX] = peers as f32;
        self.known = self.known.saturating_add(1);
        if self.known > 1 {
            self.change += (change - self.change) / CHANGE_MEMORY.min(f32::from(self.known));
        }
    }

    fn judge(&mut self, at: Wall, distance: f64, peers: Peers, passed: f64, gauge: &Gauge) {
        // Where places differ, the sun may shine on one of them for longer.
        let enough = if gauge.spread > 0.0 { AVERAGES } else { AVERAGES / 2.0 };
        let (off, before) = (self.baseline.off(distance, peers.value, gauge), f64::from(self.beyond));
        let off = self.off_by_step(distance, gauge).unwrap_or(off);
        let is_away = off.abs() > if off * before > 0.0 { BACK } else { 1.0 };
        let is_learning = self.state == Apart::Usual && !self.baseline.is_complete();
        let beyond = match is_away {
            true if self.state == Apart::Usual => before + passed * off.signum(),
            true => enough * off.signum(),
            false if is_learning => 0.0,
            false => (before.abs() - passed).max(0.0) * before.signum(),
        };
        self.beyond = beyond as f32;
        if is_learning && is_away {
            self.pending.add(peers.value, distance);
        } else if is_learning {
            self.baseline.learn(distance, peers, &std::mem::take(&mut self.pending));
        }
        if self.state != Apart::Usual {
            if beyond == 0.0 {
                (self.state, self.pending) = (Apart::Usual, Moments::default());
            }
            return;
        }
        let has_stayed = if is_learning { self.has_stayed(beyond.abs()) } else { beyond.abs() >= enough };
        if let Some(over) = self.has_grown(gauge) {
            (self.state, self.state_since) = (Apart::Grows, gauge.before(at, over as f64));
            self.beyond = (enough * (distance - f64::from(self.kept[KEPT - 1 - over])).signum()) as f32;
        } else if has_stayed {
            (self.state, self.state_since) = (Apart::Away, gauge.before(at, beyond.abs()));
            self.beyond = (enough * beyond.signum()) as f32;
        }
    }

    /// Beyond any limit, if the distance has just stepped away from an incomplete baseline, or is still nearer to the pending
    /// averages than to that. Its limit is wide, and widens as the day goes on.
    fn off_by_step(&self, distance: f64, gauge: &Gauge) -> Option<f64> {
        let (usual, pending) = (self.baseline.mean(), self.pending.means().1);
        let is_step = if self.pending.count() > 0 {
            (distance - pending).abs() < (distance - usual).abs()
        } else {
            // A step within an average is complete in the next one.
            let jump = (distance - f64::from(self.kept[KEPT - 3])).abs().min((distance - usual).abs());
            let least =
                (STEP_LIMITS * gauge.least()).max(STEP_SIGMAS * gauge.sigma).max(STEP_CHANGES * f64::from(self.change));
            gauge.is_claimed && !self.baseline.is_complete() && self.known > 2 && jump > least
        };
        is_step.then(|| f64::INFINITY.copysign(distance - usual))
    }

    /// Whether so many averages away from an incomplete baseline are no part of the sensor's day: they are a step, or have
    /// lasted for all of it.
    fn has_stayed(&self, averages: f64) -> bool {
        let ((level, distance), (_, varies)) = (self.pending.means(), self.pending.deviations());
        let is_step = varies < FLAT * (distance - self.baseline.expected(level)).abs();
        averages >= if is_step { AVERAGES } else { DAY as f64 }
    }

    /// Over how many averages the distance has grown steadily, by the sensor's own movement, to more than it was before.
    fn has_grown(&self, gauge: &Gauge) -> Option<usize> {
        let limit = gauge.least().max(RESTLESS * f64::from(self.change)).max(self.baseline.least_growth());
        let at = |i: usize| f64::from(self.kept[i]);
        let last = self.last();
        let least = if self.known < (DAY + GROWS_MAX) as u8 { GROWS_MIN_AT_FIRST } else { GROWS_MIN };
        let is_away = self.beyond != 0.0 || !self.baseline.is_complete();
        (least..=GROWS_MAX).filter(|_| is_away && self.known >= DAY as u8).find(|over| {
            let start = KEPT - 1 - over;
            let grown = last - at(start);
            let [least, greatest] = range(&self.kept[KEPT.saturating_sub(usize::from(self.known))..=start]);
            // A sensor whose distance varies may go farther.
            if grown.abs() <= limit || (last - greatest).max(least - last) <= limit.max((greatest - least) / 2.0) {
                return false;
            }
            // A step grows at once, and a sunny hour is over soon: neither has grown in each third of the time.
            let thirds = [0, over / 3, 2 * over / 3, *over].map(|i| at(start + i));
            let steadily = thirds.windows(2).all(|third| (third[1] - third[0]) / grown > THIRD);
            // A cellar is not wrong when the rooms are heated: the sensor itself must have moved.
            let peers = f64::from(self.peers[GROWS_MAX] - self.peers[GROWS_MAX - over]);
            steadily && (grown + peers) / grown > 0.5
        })
    }
}

/// The least and the greatest.
fn range(distances: &[f32]) -> [f64; 2] {
    let all = distances.iter().map(|distance| f64::from(*distance));
    all.fold([f64::INFINITY, f64::NEG_INFINITY], |[least, greatest], d| [least.min(d), greatest.max(d)])
}
