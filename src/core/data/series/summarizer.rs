//! Aggregates samples and rows over a span of time.
//!
//! A good value holds until the next sample, and for its `ttl` at most, unless it is that of a switch. One with a
//! statistical mark counts as good, and the row says how many there are. Means are weighted by that time, so it does not
//! matter how often a sensor repeats itself. Rows say when their first and last sample came, so the time between two rows
//! is counted when they are put together.
//!
//! Invariant: a span's samples and its rows give the same result, except for the rounding of their means.

use smol_str::SmolStr;

use super::detail::Detail;
use super::{Row, Sample, Summary, Tally};
use crate::fusion::kind::Kind;
use crate::fusion::params::FusionParams;
use crate::fusion::units::{self, Conversion};
use crate::time::Wall;

/// A counter that drops below this fraction of its value was reset. Smaller drops are noise, as in Home Assistant.
const RESET_BELOW: f64 = 0.9;
/// A value below this fraction of the previous one counts as a drop.
const FALL_BELOW: f64 = 0.99;
/// A reset to more than this share of the value before is implausible.
const PLAUSIBLE_BELOW: f64 = 0.5;
/// Weights are multiplied by this, which is exact, so that sums of the largest numbers stay finite.
const WEIGHT: f64 = 1.0 / (1u64 << 44) as f64;

/// How the values of a channel are aggregated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Profile {
    pub ttl_ms: u64,
    /// What a rule or the channel's name says. An angle is a direction in any case.
    pub kind: Kind,
    /// True if it is a switch as long as its values are 0 and 1.
    pub may_be_switch: bool,
}

impl Default for Profile {
    fn default() -> Self {
        Self { ttl_ms: FusionParams::default().ttl_ms, kind: Kind::Amount, may_be_switch: false }
    }
}

impl Profile {
    /// A full turn, if values in this unit are directions.
    pub fn turn(&self, unit: Option<&str>) -> Option<f64> {
        unit.and_then(units::find).and_then(|unit| unit.turn()).or((self.kind == Kind::Direction).then_some(360.0))
    }
}

/// A weighted sum of numbers, or of directions as vectors.
#[derive(Clone, Copy, Debug, Default)]
struct Weighted {
    sum: [f64; 2],
    weight: u64,
}

impl Weighted {
    fn add(&mut self, value: f64, length: f64, weight: u64, turn: Option<f64>) {
        let angle = turn.map(|turn| (value / turn).fract() * core::f64::consts::TAU);
        let vector = angle.map_or([value, 0.0], |angle| [length * angle.cos(), length * angle.sin()]);
        self.sum = [0, 1].map(|axis| self.sum[axis] + vector[axis] * (weight as f64 * WEIGHT));
        self.weight = self.weight.saturating_add(weight);
    }

    /// The mean, and the length of the mean vector.
    fn mean(&self, turn: Option<f64>) -> (f64, f64) {
        let [x, y] = self.sum.map(|sum| sum / (self.weight as f64 * WEIGHT));
        // Rounded, so that the mean of 350° and 10° is 0°, and not next to 360°.
        let share = || ((y.atan2(x) / core::f64::consts::TAU * 3.6e11).round() / 3.6e11).rem_euclid(1.0).abs();
        turn.map_or((x, 1.0), |turn| (share() * turn, x.hypot(y)))
    }
}

/// The summary of one span, while it is made.
#[derive(Clone, Debug)]
pub struct Summarizer {
    profile: Profile,
    from: Wall,
    unit: Option<SmolStr>,
    turn: Option<f64>,
    /// The last good value, also of an earlier span.
    last: Option<f64>,
    /// When the last sample came, and whether it was good.
    newest: Option<(Wall, bool)>,
    /// The value from which a counter was last reset.
    reset_from: Option<f64>,
    span: Totals,
}

/// The totals of the current span.
#[derive(Clone, Debug, Default)]
struct Totals {
    first_at: Option<Wall>,
    missing: u64,
    count: u64,
    range: Option<(f64, f64)>,
    sigma: Option<f64>,
    by_time: Weighted,
    /// Weighted by count, for values with zero duration.
    by_count: Weighted,
    first: Option<f64>,
    resets: f64,
    is_approximate: bool,
    /// How long the values 0 and 1 remained the latest after their `ttl` expired. This time counts only for a switch.
    overdue_ms: [u64; 2],
    /// True if a value is neither 0 nor 1.
    has_amounts: bool,
    sum: f64,
    /// True if a row has not stored its sum.
    lacks_sum: bool,
    tally: Tally,
}

impl Summarizer {
    /// Begins a span.
    pub fn new(profile: Profile, from: Wall) -> Self {
        Self {
            profile,
            from,
            unit: None,
            turn: profile.turn(None),
            last: None,
            newest: None,
            reset_from: None,
            span: Totals::default(),
        }
    }

    /// When the span begins.
    pub fn from(&self) -> Wall {
        self.from
    }

    /// True if the span has neither samples nor rows.
    pub fn is_empty(&self) -> bool {
        self.span.first_at.is_none()
    }

    /// Starts a later span. The last value and the counter state carry over.
    pub fn restart(&mut self, from: Wall) {
        self.from = from;
        self.span = Totals { first: self.last, ..Totals::default() };
    }

    /// Until when the last value holds.
    pub fn valid_until(&self) -> Option<Wall> {
        let (at, _) = self.newest.filter(|(_, is_good)| *is_good)?;
        Some(Wall::from_millis(at.as_millis().saturating_add(self.profile.ttl_ms)))
    }

    /// Adds the next sample.
    pub(crate) fn add_sample(&mut self, sample: &Sample) {
        if !sample.is_struck() {
            self.add(&Row::from(sample));
        }
    }

    /// Adds the next row. One that overlaps earlier ones, as late readings do, adds no time between them.
    pub fn add(&mut self, row: &Row) {
        let detail = row.detail.unwrap_or_else(|| Detail::assumed(row, 1));
        let at = |ms| Wall::from_millis(row.from.as_millis().saturating_add(ms));
        let first_at = at(detail.first_ms);
        let last_at = at(detail.last_ms);
        let is_late = self.newest.is_some_and(|(newest, _)| last_at < newest);
        self.hold_last_value(first_at);
        self.span.first_at = Some(self.span.first_at.map_or(first_at, |known| known.min(first_at)));
        self.span.missing = self.span.missing.saturating_add(row.missing);
        self.span.is_approximate |= detail.is_approximate;
        let tally = detail.tally.unwrap_or_default();
        if let Some(values) = &row.values {
            self.convert(&values.unit);
            if self.profile.kind == Kind::Counter && !is_late {
                self.check_counter(values, &detail);
            }
            let span = &mut self.span;
            span.has_amounts |= Kind::by_values([values.min, values.max, values.last]) != Kind::State;
            span.lacks_sum |= tally.sum.is_none() && values.min != values.max;
            span.sum = (span.sum + tally.sum.unwrap_or(values.mean * values.count as f64)).clamp(f64::MIN, f64::MAX);
            span.count = span.count.saturating_add(values.count);
            span.widen(values.min, values.max);
            span.sigma = span.sigma.into_iter().chain(values.sigma).reduce(f64::max);
            span.by_time.add(values.mean, detail.resultant, detail.held_ms, self.turn);
            span.by_count.add(values.mean, detail.resultant, values.count, self.turn);
            let (first, resets) = detail.counter_state(values);
            span.first = span.first.or(Some(first));
            if !is_late || self.last.is_none() {
                let before = self.last.filter(|last| *last > 0.0 && (0.0..last * RESET_BELOW).contains(&first));
                span.resets = (span.resets + before.unwrap_or(0.0) + resets).min(f64::MAX);
                self.last = Some(values.last);
            }
        }
        self.span.tally.add(tally);
        if !is_late {
            self.newest = Some((last_at, detail.holds));
        }
    }

    /// Checks a counter for a drop before the next row, and for a jump back to its value from before a reset.
    fn check_counter(&mut self, values: &Summary, detail: &Detail) {
        let (first, resets) = detail.counter_state(values);
        let last = self.last.unwrap_or(first);
        let rise = (first - last).max(detail.tally.unwrap_or_default().rise_max).min(f64::MAX);
        let mut found = Tally { rise_max: rise, ..Tally::default() };
        if last > 0.0 && first < last * FALL_BELOW {
            found.falls = 1;
            found.implausible = (!(0.0..last * PLAUSIBLE_BELOW).contains(&first)).into();
            self.reset_from = Some(last);
        }
        if self.reset_from.take_if(|from| rise >= *from * RESET_BELOW).is_some() {
            found.implausible = 1;
        }
        if resets > 0.0 && values.last < values.max {
            self.reset_from = Some(values.max);
        }
        self.span.tally.add(found);
    }

    /// Accumulates the duration of the last value within this span, up to `until`.
    fn hold_last_value(&mut self, until: Wall) {
        let (Some((since, _)), Some(end), Some(value)) = (self.newest, self.valid_until(), self.last) else { return };
        let duration_ms = until.min(end).as_millis().saturating_sub(since.max(self.from).as_millis());
        if duration_ms > 0 {
            self.span.by_time.add(value, 1.0, duration_ms, self.turn);
            if self.profile.kind != Kind::Sum {
                self.span.widen(value, value);
            }
        }
        if self.profile.may_be_switch && (value == 0.0 || value == 1.0) {
            let overdue = &mut self.span.overdue_ms[value as usize];
            *overdue = overdue.saturating_add(until.as_millis().saturating_sub(end.max(self.from).as_millis()));
        }
    }

    /// Switches to this unit. Values that cannot be converted into it are left out.
    fn convert(&mut self, unit: &Option<SmolStr>) {
        if self.unit == *unit {
            return;
        }
        let both = self.unit.as_deref().zip(unit.as_deref());
        let conversion = both.and_then(|(from, to)| Conversion::between(Some(from), to).ok());
        self.unit = unit.clone();
        self.turn = self.profile.turn(unit.as_deref());
        let span = &mut self.span;
        let Some(by) = conversion else {
            let first_at = span.first_at;
            let missing = span.missing.saturating_add(span.count);
            *span = Totals { first_at, missing, ..Totals::default() };
            self.last = None;
            return;
        };
        let value = |value: f64| by.value(value).clamp(f64::MIN, f64::MAX);
        for sum in [&mut span.by_time, &mut span.by_count].into_iter().filter(|it| it.weight > 0 && self.turn.is_none())
        {
            sum.sum[0] = value(sum.mean(None).0) * (sum.weight as f64 * WEIGHT);
        }
        span.range = span.range.map(|(min, max)| (value(min), value(max)));
        span.first = span.first.map(value);
        self.last = self.last.map(value);
        let scaled = |size: f64| by.sigma(size).min(f64::MAX);
        span.sigma = span.sigma.map(scaled);
        span.resets = scaled(span.resets);
        span.sum = scaled(span.sum.abs()).copysign(span.sum);
        span.tally.rise_max = scaled(span.tally.rise_max);
        self.reset_from = self.reset_from.map(value);
    }

    /// The row of the span. With its `end`, the last value holds until then; without, the row can be part of a longer span.
    pub fn row(&self, end: Option<Wall>) -> Row {
        let mut whole = self.clone();
        end.into_iter().for_each(|end| whole.hold_last_value(end));
        let Self { from, unit, turn, last, newest, mut span, .. } = whole;
        for (value, overdue) in [0.0, 1.0].into_iter().zip(span.overdue_ms) {
            if overdue > 0 && !span.has_amounts {
                span.by_time.add(value, 1.0, overdue, turn);
                span.widen(value, value);
            }
        }
        let (mean, resultant) = if span.by_time.weight > 0 { span.by_time } else { span.by_count }.mean(turn);
        let values = span.range.zip(last).map(|((min, max), last)| {
            let mean = if turn.is_some() { mean } else { mean.max(min).min(max) };
            Summary { count: span.count, min, max, mean, last, sigma: span.sigma, unit }
        });
        let offset = |at: Option<Wall>| at.map_or(0, |at| at.as_millis().saturating_sub(from.as_millis()));
        let detail = Detail {
            first_ms: offset(span.first_at),
            last_ms: offset(newest.map(|(at, _)| at)),
            held_ms: span.by_time.weight,
            holds: newest.is_some_and(|(_, is_good)| is_good),
            is_approximate: span.is_approximate,
            counts: true,
            first: span.first.unwrap_or(0.0),
            resets: span.resets,
            resultant: if values.is_some() { resultant } else { 1.0 },
            tally: Some(Tally { sum: (values.is_some() && !span.lacks_sum).then_some(span.sum), ..span.tally }),
        };
        Row { from, missing: span.missing, values, detail: Some(detail) }
    }
}

impl Totals {
    fn widen(&mut self, least: f64, most: f64) {
        self.range = Some(self.range.map_or((least, most), |(min, max)| (min.min(least), max.max(most))));
    }
}

impl From<&Sample> for Row {
    fn from(sample: &Sample) -> Self {
        let good = sample.usable_value();
        let values = good.map(|value| Summary {
            count: 1,
            min: value,
            max: value,
            mean: value,
            last: value,
            sigma: sample.sigma,
            unit: sample.unit.clone(),
        });
        let detail = Detail { holds: good.is_some(), tally: Some(Tally::of(sample)), ..Detail::default() };
        Self { from: sample.time, missing: good.is_none().into(), values, detail: Some(detail) }
    }
}

#[cfg(test)]
mod tests;
