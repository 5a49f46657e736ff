//! Drift: the distance between a sensor and its peers grows for hours, or has changed and stays changed.
//!
//! Places differ: a cellar is always cooler, an attic is warmer by day. So a distance counts against what is usual for
//! this sensor, and not against nothing. Sun on a sensor is a bump of some hours: it neither grows steadily nor stays.

use std::time::Duration;

use crate::fusion::diagnosis::Peers;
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
/// A distance that is always changing must change by more than so many of its usual changes between two averages.
const RESTLESS: f64 = 8.0;
/// Averages over which the usual change is learned.
const CHANGE_MEMORY: f64 = 48.0;
/// Averages over which the usual distances widen: two weeks by default.
const WIDENS: f64 = 336.0;
/// Averages over which they narrow.
const NARROWS: f64 = 672.0;
/// A distance that has stayed for so many times `drift_after` is that of a new place.
const SETTLED: f64 = 14.0;
/// Readings over which the peers' usual uncertainty is learned.
const SIGMA_MEMORY: f64 = 256.0;

/// How far a sensor has been from its peers.
#[derive(Clone, Copy, Debug)]
pub struct Distance {
    /// The average that is being made: sums of the distance and of the peers' estimates, their number, since when.
    sums: [f64; 2],
    count: u32,
    since: Wall,
    /// The last averages of the distance, the latest last, and how many there have been.
    kept: [f32; KEPT],
    known: u32,
    /// The last averages of the peers' estimates.
    peers: [f32; GROWS_MAX + 1],
    /// By how much the distance usually changes from one average to the next.
    change: f64,
    /// The peers' usual uncertainty; negative before it is known.
    peers_sigma: f64,
    /// The usual distances, from the least to the greatest.
    usual: [f64; 2],
    /// Since when the distance is not a usual one.
    away: Option<Wall>,
    /// Since when it grows, once that is a drift.
    grows: Option<Wall>,
}

/// What is known of the distance.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Apart {
    /// As usual, or nobody knows yet what is usual.
    Usual,
    /// Away from the usual distance for this part of `drift_after`.
    Away(f64),
    /// It has grown for hours.
    Grows,
}

/// What a distance is measured with, in the sensor's unit.
#[derive(Clone, Copy, Debug)]
pub struct Gauge {
    /// The sensor's own uncertainty.
    pub sigma: f64,
    /// How far its place may differ, as a standard deviation.
    pub spread: f64,
    /// A distance that has changed and stays so for this long is a drift, in milliseconds.
    pub drift_after_ms: u64,
}

impl Distance {
    /// Of a sensor that speaks since `at`.
    pub fn new(at: Wall) -> Self {
        Self {
            sums: [0.0; 2],
            count: 0,
            since: at,
            kept: [0.0; KEPT],
            known: 0,
            peers: [0.0; GROWS_MAX + 1],
            change: 0.0,
            peers_sigma: -1.0,
            usual: [0.0; 2],
            away: None,
            grows: None,
        }
    }

    /// The latest average.
    pub fn last(&self) -> f64 {
        f64::from(self.kept[KEPT - 1])
    }

    /// The usual distances, from the least to the greatest.
    pub fn usual(&self) -> [f64; 2] {
        self.usual
    }

    /// Since when the distance is not a usual one.
    pub fn away(&self) -> Option<Wall> {
        self.away
    }

    /// Since when it grows, once that is a drift.
    pub fn grows(&self) -> Option<Wall> {
        self.grows
    }

    /// Takes a value; what is known of the distance, each time an average is complete.
    pub fn next(&mut self, at: Wall, value: f64, peers: Peers, gauge: &Gauge) -> Option<Apart> {
        self.sums[0] += value - peers.value;
        self.sums[1] += peers.value;
        self.count += 1;
        // Sun makes the peers unsure for hours. That may not hide a drift.
        let believed = peers.sigma.min(gauge.sigma.max(2.0 * self.peers_sigma));
        self.peers_sigma += (believed - self.peers_sigma) / if self.peers_sigma < 0.0 { 1.0 } else { SIGMA_MEMORY };
        if (at.millis_after(self.since) as f64) < gauge.drift_after_ms as f64 / AVERAGES {
            return None;
        }
        let [distance, peers] = self.sums.map(|sum| sum / f64::from(self.count));
        (self.sums, self.count, self.since) = ([0.0; 2], 0, at);
        self.keep(distance, peers);
        Some(self.judge(at, distance, gauge))
    }

    fn keep(&mut self, distance: f64, peers: f64) {
        let change = (distance - self.last()).abs();
        self.kept.rotate_left(1);
        self.kept[KEPT - 1] = distance as f32;
        self.peers.rotate_left(1);
        self.peers[GROWS_MAX] = peers as f32;
        self.known = self.known.saturating_add(1);
        if self.known > 1 {
            self.change += (change - self.change) / CHANGE_MEMORY.min(f64::from(self.known));
        }
    }

    fn judge(&mut self, at: Wall, distance: f64, gauge: &Gauge) -> Apart {
        if self.known < DAY as u32 {
            return Apart::Usual;
        }
        if self.known == DAY as u32 {
            self.usual = range(&self.kept[KEPT - DAY..]);
        }
        let squares = [gauge.sigma, gauge.spread, self.peers_sigma].map(|sigma| sigma * sigma);
        let limit = (3.0 * squares.iter().sum::<f64>().sqrt()).max(RESTLESS * self.change);
        if self.grows.is_none()
            && let Some(over) = self.has_grown(limit)
        {
            let length_ms = gauge.drift_after_ms as f64 / AVERAGES;
            self.grows = Some(at - Duration::from_millis((over as f64 * length_ms) as u64));
            self.usual = self.usual_before(over);
        }
        // What has been called a drift is one until the sensor is well back.
        let back = if self.grows.is_some() { 0.5 } else { 1.0 };
        if beyond(distance, self.usual) <= back * allowed(limit, self.usual) {
            (self.away, self.grows) = (None, None);
            let [least, greatest] = &mut self.usual;
            *least += (distance - *least) / if distance < *least { WIDENS } else { NARROWS };
            *greatest += (distance - *greatest) / if distance > *greatest { WIDENS } else { NARROWS };
            return Apart::Usual;
        }
        let since = *self.away.get_or_insert(at);
        let stayed = at.millis_after(since) as f64 / gauge.drift_after_ms.max(1) as f64;
        match () {
            () if stayed > SETTLED => {
                *self = Self { peers_sigma: self.peers_sigma, ..Self::new(at) };
                Apart::Usual
            }
            () if self.grows.is_some() => Apart::Grows,
            () => Apart::Away(stayed),
        }
    }

    /// Over how many averages the distance has grown steadily, by the sensor's own movement, to more than it was before.
    fn has_grown(&self, limit: f64) -> Option<usize> {
        let at = |i: usize| f64::from(self.kept[i]);
        let last = self.last();
        let least = if self.known < (DAY + GROWS_MAX) as u32 { GROWS_MIN_AT_FIRST } else { GROWS_MIN };
        (least..=GROWS_MAX).find(|over| {
            let start = KEPT - 1 - over;
            let grown = last - at(start);
            let usual = self.usual_before(*over);
            if grown.abs() <= limit || beyond(last, usual) <= allowed(limit, usual) {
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

    /// The usual distances, without the last `over`.
    fn usual_before(&self, over: usize) -> [f64; 2] {
        let kept = range(&self.kept[KEPT.saturating_sub(self.known as usize)..KEPT - over]);
        // The first day may have ended with the growth in question.
        match self.known < (DAY + GROWS_MAX) as u32 {
            true => kept,
            false => [kept[0].min(self.usual[0]), kept[1].max(self.usual[1])],
        }
    }
}

/// By how much a distance is less than the least or more than the greatest; negative for one between them.
fn beyond(distance: f64, [least, greatest]: [f64; 2]) -> f64 {
    (distance - greatest).max(least - distance)
}

/// By how much it may be: a sensor whose distance varies may go farther.
fn allowed(limit: f64, [least, greatest]: [f64; 2]) -> f64 {
    limit.max((greatest - least) / 2.0)
}

/// The least and the greatest.
fn range(distances: &[f32]) -> [f64; 2] {
    let all = distances.iter().map(|distance| f64::from(*distance));
    all.fold([f64::INFINITY, f64::NEG_INFINITY], |[least, greatest], d| [least.min(d), greatest.max(d)])
}
