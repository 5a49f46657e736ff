//! Fault detection for one sensor, reading by reading, from its own values and its peers'.
//!
//! Reading order: [`faults`] fault kinds and scores; [`nature`] how a quantity behaves, [`impossible`] which values it
//! cannot have; then one file for each learned property: [`pace`] the reporting interval, [`jumps`], [`scatter`],
//! [`runs`] and [`baseline`]; [`peers`] what a sensor is compared with; [`words`] explanations.
//!
//! Invariant: distance from the peers is not a fault, nor is anything that a healthy sensor does daily. Only changes
//! from a sensor's own past behaviour count.

mod baseline;
mod faults;
mod impossible;
mod jumps;
mod nature;
mod pace;
mod peers;
mod runs;
mod scatter;
#[cfg(test)]
mod tests;
mod words;

use serde::{Deserialize, Serialize};

use crate::circle::shortest;
use crate::diagnosis::baseline::{AVERAGES, SIGMAS, Tolerance, Tracker};
use crate::diagnosis::faults::Scores;
use crate::diagnosis::impossible::Impossible;
use crate::diagnosis::jumps::{Jumps, Step};
use crate::diagnosis::nature::Nature;
use crate::diagnosis::pace::{Pace, Passed};
use crate::diagnosis::runs::{Runs, Steps};
use crate::diagnosis::scatter::Scatter;
use crate::diagnosis::words::{Reason, Words};
use crate::kind::Kind;
use crate::units::{self, Conversion};
use sensorctl_values::time::Wall;

pub use crate::diagnosis::baseline::Baseline;
pub use crate::diagnosis::peers::{Comparison, Levels};
use sensorctl_values::reading::fault::Fault;

/// What is known of a sensor beforehand, in its own unit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Limits {
    /// Its standard uncertainty, if stated or configured.
    pub sigma: Option<f64>,
    /// The real difference from its peers due to location, as a standard deviation.
    pub spread: f64,
    /// The smallest possible value.
    pub min: Option<f64>,
    /// The largest.
    pub max: Option<f64>,
    /// The window for drift detection, in milliseconds. A day is twice that.
    pub drift_after_ms: u64,
    /// The sensor counts as silent after this long without a reading, in milliseconds.
    pub silent_after_ms: u64,
}

/// A reading as input to the diagnosis.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Observation<'a> {
    /// Name of the channel. If the unit does not identify the quantity, the last part of the name is used.
    pub channel: &'a str,
    /// What kind of quantity it is.
    pub kind: Kind,
    /// Its unit.
    pub unit: Option<&'a str>,
    /// Its value.
    pub value: f64,
    /// When it was measured, by the sensor's clock.
    pub time: Wall,
    /// When it arrived, by the gateway's clock.
    pub arrived: Wall,
}

impl<'a> Observation<'a> {
    /// A unitless amount that arrived when it was measured.
    pub fn live(channel: &'a str, value: f64, at: Wall) -> Self {
        Self { channel, kind: Kind::Amount, unit: None, value, time: at, arrived: at }
    }
}

/// The peers' estimate and its standard uncertainty at the time of a reading, in the sensor's unit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Peers {
    /// The estimate.
    pub value: f64,
    /// Its standard uncertainty.
    pub sigma: f64,
}

/// A fault.
#[derive(Clone, Debug, PartialEq)]
pub struct Verdict {
    /// The kind of fault.
    pub fault: Fault,
    /// Confidence, from 0 to 1.
    pub score: f64,
    /// Since when it is active.
    pub since: Wall,
    /// Why, in words.
    pub why: String,
}

/// Number of warm-up readings.
const WARM_UP: u8 = 20;
/// Readings over which the present noise, and the share of jumps that are spikes, are averaged.
const RECENT: f32 = 4.0;
/// Readings over which the score of a fault, and the time between two readings, are averaged.
const MEMORY: f32 = 8.0;
/// Repetitions that rule out chance: of readings at a new level, of a difference, or of out-of-order readings.
const CONFIRMING_REPEATS: u8 = 3;
/// Minimum size of a jump, as a multiple of the baseline noise.
const JUMP_NOISE: f64 = 10.0;
/// Minimum size of a jump, as a multiple of the sensor's stated uncertainty.
const JUMP_SIGMAS_MIN: f64 = 5.0;
/// Each spike moves the spike score this fraction of the way to 1. The fault becomes active after three spikes in a
/// short time, or at a rate of one in seven readings.
const SPIKE_SCORE: f64 = 0.25;
/// The score decays by this fraction with each reading without a spike.
const SPIKE_SCORE_DECAY: f64 = 1.0 / 24.0;
/// Jumps that follow each other within this many readings are noise too.
const JUMPS_APART: u8 = 1;
/// The least that many CO₂ sensors report, in ppm: they take the cleanest air that they have seen to be outdoor air.
const CO2_FLOOR: f64 = 400.0;
/// A probe that turns cryogenic by a jump of this many times the smallest one is broken.
const CRYOGENIC_JUMPS: f64 = 10.0;

/// One sensor's learned behaviour, in at most 640 bytes.
#[derive(Clone, Debug)]
pub struct Diagnosis {
    unit: Option<Box<str>>,
    nature: Nature,
    /// Number of readings with a possible value.
    seen: u32,
    /// When the sensor last reported. The next field is when it was last checked for silence.
    last_seen: Wall,
    checked_at: Wall,
    last: f64,
    /// The least and the greatest value.
    least: f32,
    greatest: f32,
    /// Readings since the last jump.
    since_jump: u8,
    pace: Pace,
    steps: Steps,
    jumps: Jumps,
    scatter: Scatter,
    runs: Runs,
    /// The baseline as of the last comparison with the peers.
    baseline: Option<Baseline>,
    /// Learns the baseline from the `peers` of [`Diagnosis::observe`]. Gateways use [`Levels`] for that instead.
    tracker: Option<Box<Tracker>>,
    /// What the baseline was learned on: see [`Comparison::basis`].
    basis: u64,
    scores: Scores,
}

/// What a diagnosis has learned over days, for keeping it across a restart.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SensorModel {
    unit: Option<Box<str>>,
    last: f64,
    ends: [f32; 2],
    steps: Steps,
    scatter: Scatter,
    runs: Runs,
    baseline: Option<Baseline>,
    basis: u64,
    scores: Scores,
}

impl Diagnosis {
    /// Creates the state for a sensor's first reading, which [`Diagnosis::observe`] then evaluates.
    pub fn new(observation: &Observation<'_>) -> Self {
        let Observation { value, time, arrived, .. } = *observation;
        Self {
            unit: observation.unit.map(Box::from),
            nature: Nature::of(observation.kind, observation.channel, observation.unit),
            seen: 0,
            last_seen: arrived,
            checked_at: arrived,
            last: value,
            least: value as f32,
            greatest: value as f32,
            since_jump: u8::MAX,
            pace: Pace::new(time, arrived),
            steps: Steps::default(),
            jumps: Jumps::new(value),
            scatter: Scatter::new(value),
            runs: Runs::new(arrived),
            baseline: None,
            tracker: None,
            basis: 0,
            scores: Scores::default(),
        }
    }

    /// Restores the state for a sensor's first reading after a restart. Starts afresh if the unit has changed.
    pub fn resume(observation: &Observation<'_>, learned: SensorModel) -> Self {
        let SensorModel { unit, last, ends: [least, greatest], steps, scatter, runs, baseline, basis, mut scores } =
            learned;
        if observation.unit != unit.as_deref() && !is_same_unit(observation.unit, unit.as_deref()) {
            return Self::new(observation);
        }
        scores.set(Fault::Silent, 0.0, observation.arrived);
        Self { last, least, greatest, steps, scatter, runs, baseline, basis, scores, ..Self::new(observation) }
    }

    /// The learned state; `None` if a few readings would rebuild it.
    pub fn learned(&self) -> Option<SensorModel> {
        let Self { last, least, greatest, steps, scatter, runs, baseline, basis, scores, .. } = *self;
        let unit = self.unit.clone();
        let ends = [least, greatest];
        (basis != 0 || self.lasting_fault().is_some()).then_some(SensorModel {
            unit,
            last,
            ends,
            steps,
            scatter,
            runs,
            baseline,
            basis,
            scores,
        })
    }

    /// The active fault that could not be detected again without the learned state.
    pub fn lasting_fault(&self) -> Option<Fault> {
        [Fault::Stuck, Fault::Drift, Fault::Noise].into_iter().find(|fault| self.scores.is_active(*fault))
    }

    /// Evaluates the sensor against its peers' values at the same moment. Replaces the `peers` of
    /// [`Diagnosis::observe`], which predate the reading, by a whole interval for a slow sensor.
    pub fn compare(&mut self, comparison: &Comparison, limits: &Limits) {
        // The value may rightly be constant, like a set point or a full battery. A single peer that moves does not
        // prove that it is stuck.
        // Nor does it for a hygrometer that rests at 100 % in fog.
        let is_steady = self.nature == Nature::Steady && !self.steps.has_varied();
        let is_at_end = self.nature.scale().is_some_and(|scale| self.ends_reached(scale).next().is_some());
        let may_be_constant = comparison.group.1 == 2 && (is_steady || is_at_end);
        let has_new_basis = self.basis != comparison.basis;
        self.basis = comparison.basis;
        if has_new_basis || may_be_constant {
            self.runs.forget_peers();
        }
        self.compare_with_peers(comparison.value, comparison.peers, comparison.baseline, limits);
    }

    /// Its baseline, once it has been compared with peers.
    pub fn baseline(&self) -> Option<Baseline> {
        self.baseline
    }

    /// The size of the last reading's jump, if it is a suspected spike.
    pub fn suspect_jump(&self) -> Option<f64> {
        self.jumps.suspect_by()
    }

    /// Whether this is the last reading's value, and suspect.
    pub fn is_suspect(&self, value: Option<f64>) -> bool {
        value.is_some_and(|value| self.jumps.is_suspect(value))
    }

    /// Accepts the last reading, since the peers have jumped too. Returns the fault that remains active.
    pub fn share_jump(&mut self) -> Option<Verdict> {
        self.jumps.accept_level();
        self.scatter.jump(self.jumps.level());
        self.mark()
    }

    /// Evaluates a reading. Returns its own fault, or else the sensor's active fault. A change of unit resets the
    /// state.
    pub fn observe(&mut self, observation: &Observation<'_>, limits: &Limits, peers: Option<Peers>) -> Option<Verdict> {
        if observation.unit != self.unit.as_deref() {
            if is_same_unit(observation.unit, self.unit.as_deref()) {
                self.unit = observation.unit.map(Box::from);
            } else {
                *self = Self::new(observation);
            }
        }

        self.last_seen = observation.arrived;
        self.scores.weigh(Fault::Silent, false, observation.arrived);

        let own = match self.out_of_range(observation.value, limits) {
            Some(reason) => Some((Fault::Range, reason)),
            None => {
                // Without a jump, the cold may be true. So its mark is one that leaves the value usable.
                let cold = self.too_cold(observation.value, limits);
                self.learn(observation, limits, peers).or(cold).map(|reason| (Fault::Spike, reason))
            }
        };
        self.scores.weigh(Fault::Range, matches!(own, Some((Fault::Range, _))), observation.arrived);

        let mark = self.mark();
        let Some((fault, reason)) = own else { return mark };
        if fault.is_statistical() && mark.as_ref().is_some_and(|mark| !mark.fault.is_statistical()) {
            return mark;
        }
        let why = Words(reason, observation.unit).to_string();
        Some(Verdict { fault, score: self.scores.of(fault), since: observation.arrived, why })
    }

    /// The active fault that flags the readings: any but silence.
    fn mark(&self) -> Option<Verdict> {
        self.verdict(|fault| fault != Fault::Silent)
    }

    /// Checks whether the sensor has fallen silent.
    pub fn look(&mut self, now: Wall, limits: &Limits) {
        self.checked_at = now;
        if now.millis_after(self.last_seen) > limits.silent_after_ms as i64 {
            self.scores.set(Fault::Silent, 1.0, now);
        }
    }

    /// Records the sensor's battery.
    pub fn note_battery(&mut self, at: Wall, low: bool) {
        self.scores.weigh(Fault::Battery, low, at);
    }

    /// The active fault with the highest score, preferring those that invalidate readings.
    pub fn standing(&self) -> Option<Verdict> {
        self.verdict(|_| true)
    }

    fn verdict(&self, is_wanted: impl Fn(Fault) -> bool) -> Option<Verdict> {
        let (fault, score, since) = self.scores.active(is_wanted)?;
        Some(Verdict { fault, score, since, why: Words(self.reason(fault), self.unit.as_deref()).to_string() })
    }

    /// The sensor's unit.
    pub fn unit(&self) -> Option<&str> {
        self.unit.as_deref()
    }

    /// The smallest difference between values that the sensor has shown, once it is known, to three digits.
    pub fn step(&self) -> Option<f64> {
        self.steps.known().and_then(runs::three_digits)
    }

    fn out_of_range(&self, value: f64, limits: &Limits) -> Option<Reason> {
        if let Some(min) = limits.min.filter(|min| value < *min) {
            return Some(Reason::TooLow { value, min });
        }
        if let Some(max) = limits.max.filter(|max| value > *max) {
            return Some(Reason::TooHigh { value, max });
        }

        let last_accepted = (self.seen > 0).then(|| self.jumps.level());
        if let Some(why) = impossible::judge(value, self.nature, last_accepted) {
            return Some(Reason::Impossible { value, why });
        }

        let has_fallen = last_accepted.is_some_and(|last| {
            !impossible::is_cryogenic(last, self.nature)
                && last - value > CRYOGENIC_JUMPS * self.nature.smallest_jump(value)
        });
        if has_fallen { self.too_cold(value, limits) } else { None }
    }

    /// The reason to doubt a cryogenic temperature, unless a `min` allows it.
    fn too_cold(&self, value: f64, limits: &Limits) -> Option<Reason> {
        let is_too_cold = limits.min.is_none() && impossible::is_cryogenic(value, self.nature);
        is_too_cold.then_some(Reason::Impossible { value, why: Impossible::Cryogenic })
    }

    /// Learns from a possible reading, and returns why it is suspect, if so. Ignores out-of-order and duplicate
    /// readings.
    fn learn(&mut self, observation: &Observation<'_>, limits: &Limits, peers: Option<Peers>) -> Option<Reason> {
        if self.seen == 0 {
            self.begin(observation);
            return None;
        }
        let Some(passed) = self.pace.next(observation.time, observation.arrived, observation.value == self.last) else {
            let jumped = Reason::Jumped { from: self.jumps.level(), to: observation.value };
            return self.jumps.is_suspect(observation.value).then_some(jumped);
        };

        self.seen = self.seen.saturating_add(1);
        let at = observation.arrived;
        let value = observation.value;
        let last = std::mem::replace(&mut self.last, value);
        let from = self.jumps.level();
        let is_suspect = self.nature.is_smooth() && self.learn_jump(at, value, self.claimed(limits), &passed);
        self.learn_repeat(at, last, value);
        if is_suspect {
            return Some(Reason::Jumped { from, to: value });
        }

        self.least = self.least.min(value as f32);
        self.greatest = self.greatest.max(value as f32);

        // A delayed reading cannot be compared with the peers' current values.
        if passed.live
            && let Some(peers) = peers
        {
            let baseline = self.track(value, peers, limits);
            self.compare_with_peers(value, peers, baseline, limits);
        }
        None
    }

    /// Initializes the state from the first valid reading.
    fn begin(&mut self, observation: &Observation<'_>) {
        let Observation { value, time, arrived, .. } = *observation;
        self.seen = 1;
        self.pace = Pace::new(time, arrived);
        self.jumps = Jumps::new(value);
        self.scatter.jump(value);
        if self.last != value {
            self.runs.end(arrived);
        }
        self.last = value;
        if self.basis == 0 {
            self.least = value as f32;
            self.greatest = value as f32;
        }
    }

    /// The uncertainty that the sensor claims, or that an ordinary one has; 0 if nothing is known.
    fn claimed(&self, limits: &Limits) -> f64 {
        limits.sigma.or(self.nature.ordinary_sigma()).unwrap_or(0.0)
    }

    /// Updates the resolution and the runs of equal values.
    fn learn_repeat(&mut self, at: Wall, last: f64, value: f64) {
        if value == last {
            self.runs.extend_run();
        } else {
            self.steps.next(last, value);
            self.runs.end(at);
        }
        if !self.runs.is_stuck {
            self.scores.set(Fault::Stuck, self.scores.of(Fault::Stuck) / 2.0, at);
        }
    }

    /// Learns the baseline from peers that the caller has found.
    fn track(&mut self, value: f64, peers: Peers, limits: &Limits) -> Baseline {
        let turn = self.nature.turn();
        let tolerance = Tolerance {
            sigma: self.claimed(limits),
            step: self.steps.likely(self.last),
            spread: limits.spread,
            drift_after_ms: limits.drift_after_ms,
            can_drift: self.nature.is_smooth(),
            turn,
        };
        let tracker = self.tracker.get_or_insert_default();
        if !self.runs.is_stuck {
            tracker.next(self.last_seen, shortest(value - peers.value, turn), peers, &tolerance);
        }
        tracker.baseline(turn)
    }

    /// Detects the faults that need peers: stuck and drift.
    fn compare_with_peers(&mut self, value: f64, peers: Peers, baseline: Baseline, limits: &Limits) {
        if matches!(self.nature, Nature::Jumps { .. }) {
            return;
        }
        let turn = self.nature.turn();
        let step = self.steps.likely(self.last);
        self.baseline = Some(baseline);
        self.runs.beside(peers.value, turn);

        if let Some(scatter) = baseline.following {
            let off = shortest(value - peers.value - baseline.offset, turn).abs();
            let stated = limits.sigma.unwrap_or(0.0) + limits.spread;
            let enough = (SIGMAS * scatter.max(peers.sigma)).max(2.0 * stated) + 1.5 * step;
            self.runs.left_baseline |= off > enough && self.runs.moved().abs() > enough / 2.0;
        }

        self.runs.is_stuck |= self.is_stuck(peers, step, limits);
        if self.runs.is_stuck {
            self.scores.set(Fault::Stuck, 1.0, self.last_seen);
        }
        self.scores.set(Fault::Drift, f64::from(baseline.drifts_since.is_some()), self.last_seen);
    }

    /// Detects jumps and noise. Returns whether the value is suspect.
    fn learn_jump(&mut self, at: Wall, value: f64, claimed: f64, passed: &Passed) -> bool {
        let step = self.steps.likely(value);
        let smallest = self.nature.smallest_jump(value).max(JUMP_SIGMAS_MIN * claimed);
        let baseline = match (self.scatter.usual(), smallest > 0.0) {
            _ if self.seen <= u32::from(WARM_UP) => f64::INFINITY,
            (None, false) => f64::INFINITY,
            (noise, _) => (JUMP_NOISE * noise.unwrap_or(0.0)).max(smallest).max(SIGMAS * step),
        };

        let (jump, spikes) = self.jumps.next(value, baseline, passed);
        if jump != Step::Suspect {
            let score = self.scores.of(Fault::Spike);
            let score = match spikes {
                0 => score * (1.0 - SPIKE_SCORE_DECAY),
                _ => (0..spikes).fold(score, |score, _| score + (1.0 - score) * SPIKE_SCORE),
            };
            self.scores.set(Fault::Spike, score, at);
        }

        let is_isolated = self.since_jump > JUMPS_APART;
        self.since_jump = if jump == Step::Usual { self.since_jump.saturating_add(1) } else { 0 };
        match jump {
            Step::Suspect => {}
            Step::Switched if is_isolated => self.scatter.jump(value),
            _ => {
                let noisy = self.scatter.next(value, claimed.max(step));
                self.scores.weigh(Fault::Noise, noisy, at);
            }
        }
        jump == Step::Suspect
    }

    /// Whether an unchanging value is a fault. For a sensor that is known to track its peers, it is one soon after the
    /// sensor deviates from them. Otherwise the peers must have moved by more than the sensor's uncertainty and
    /// resolution explain.
    fn is_stuck(&self, peers: Peers, step: f64, limits: &Limits) -> bool {
        let at_end = [limits.min.zip(limits.max), self.nature.scale()]
            .into_iter()
            .flatten()
            .any(|(min, max)| self.ends_reached((min, max)).any(|end| (peers.value - end).abs() * 5.0 <= max - min));

        let averages =
            self.last_seen.millis_after(self.runs.since()) as f64 * f64::from(AVERAGES) / limits.drift_after_ms as f64;
        let has_left = self.runs.left_baseline && averages >= 2.0 && self.runs.is_longer(2.0, 1.5);

        let sigma = self.claimed(limits).min(4.0 * peers.sigma).max(peers.sigma);
        let mut enough = (SIGMAS * sigma).max(limits.spread) + 1.5 * step;
        if self.nature.ordinary_sigma().is_none() {
            // The quantity is unknown, so changes that are small relative to its range are ignored.
            enough = enough.max(f64::from(self.greatest - self.least) / 10.0);
        }
        // A sheltered sensor may see no wind or no light for a whole day.
        let is_long = averages >= if self.nature.is_smooth() { 1.0 } else { f64::from(2 * AVERAGES) };
        let is_left_behind = is_long && self.runs.is_longer(12.0, 3.0) && self.runs.moved().abs() > enough;

        (has_left || is_left_behind) && !at_end && !self.is_at_floor(limits)
    }

    /// The ends of a scale that the last value is at.
    fn ends_reached(&self, (min, max): (f64, f64)) -> impl Iterator<Item = f64> {
        [min, max].into_iter().filter(move |end| (self.last - end).abs() * 100.0 <= max - min)
    }

    /// Whether the last value is the least that the sensor can report, where a healthy one rests: dust in clean air.
    fn is_at_floor(&self, limits: &Limits) -> bool {
        if self.nature != Nature::Steady {
            return false;
        }

        let is_co2_floor = self.last == CO2_FLOOR
            && self.unit().is_none_or(|unit| units::find(unit).is_some_and(|unit| unit.name == "ppm"));
        self.last == 0.0 || limits.min == Some(self.last) || is_co2_floor
    }

    fn reason(&self, fault: Fault) -> Reason {
        let since = |from: Wall| self.last_seen.millis_after(from).max(0) as f64;
        match fault {
            Fault::Range => Reason::OftenOutOfRange,
            Fault::Stuck => {
                Reason::Held { value: self.last, for_ms: since(self.runs.since()), moved: self.runs.moved() }
            }
            Fault::Spike => Reason::OftenJumps,
            Fault::Noise => Reason::Scatters { now: self.scatter.now(), usual: self.scatter.usual().unwrap_or(0.0) },
            Fault::Drift => self.baseline.map_or(Reason::LeftBaseline, |baseline| {
                let Baseline { distance, offset, limit, drifts_since, .. } = baseline;
                Reason::Apart { distance, offset, limit, for_ms: drifts_since.map_or(0.0, since) }
            }),
            Fault::Silent => Reason::Silent { for_ms: self.checked_at.millis_after(self.last_seen).max(0) as f64 },
            Fault::Battery => Reason::BatteryLow,
        }
    }
}

/// Whether two spellings mean the same unit.
fn is_same_unit(a: Option<&str>, b: Option<&str>) -> bool {
    a.zip(b).is_some_and(|(a, b)| Conversion::between(Some(a), b).is_ok_and(|change| change == Conversion::IDENTITY))
}
