//! Aggregates samples and rows over a span of time.
//!
//! A good value holds until the next sample, and for its `ttl` at most, unless it is that of a switch. One with a
//! statistical mark counts as good, and the row says how many there are. Means are weighted by that time, so it does not
//! matter how often a sensor repeats itself. Rows say when their first and last sample came, so the time between two rows
//! is counted when they are put together. A value of an earlier span counts in the mean, but not in the extremes.
//!
//! Invariant: a span's samples and its rows give the same result, except for the rounding of their means.

mod outlier;

use smol_str::SmolStr;

use super::rows::detail::Detail;
use super::{Declared, Profile, Row, Sample, Summary, Tally};
use sensorctl_fusion::kind::Kind;
use sensorctl_fusion::units::Conversion;
use sensorctl_values::time::Wall;

pub use outlier::is_jump;

/// A counter that drops below this fraction of its value was reset. Smaller drops are noise, as in Home Assistant.
const RESET_BELOW: f64 = 0.9;
/// A drop by more than this fraction of a value counts as a fall.
const FALL_ABOVE: f64 = 0.01;
/// Weights are multiplied by this, which is exact, so that sums of the largest numbers stay finite.
const WEIGHT: f64 = 1.0 / (1u64 << 44) as f64;

/// True if a counter cannot go from one value to the next without a reset.
pub fn is_fall(before: f64, after: f64) -> bool {
    after < before - before.abs() * FALL_ABOVE
}

/// The value from which a counter was reset in this step, or 0.
fn lost_by_reset(before: f64, after: f64) -> f64 {
    if (0.0..before * RESET_BELOW).contains(&after) { before } else { 0.0 }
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
        let Some(turn) = turn else { return (x, 1.0) };

        // Rounded, so that the mean of 350° and 10° is 0°, and not next to 360°.
        let share = ((y.atan2(x) / core::f64::consts::TAU * 3.6e11).round() / 3.6e11).rem_euclid(1.0).abs();
        (share * turn, x.hypot(y))
    }
}

/// The summary of one span, while it is made.
#[derive(Clone, Debug)]
pub struct Summarizer {
    /// The channel's profile, and the same with what the last value's source has declared.
    base: Profile,
    profile: Profile,
    declared: Declared,
    from: Wall,
    unit: Option<SmolStr>,
    turn: Option<f64>,
    /// The last good value, also of an earlier span.
    last: Option<f64>,
    last_value_at: Wall,
    /// A counter's value before `last`, while the next one may show that `last` is wrong.
    before_jump: Option<f64>,
    /// When the last sample came, and whether it was good.
    newest: Option<(Wall, bool)>,
    span: Totals,
}

/// The totals of the current span.
#[derive(Clone, Debug, Default)]
struct Totals {
    first_at: Option<Wall>,
    missing: u64,
    count: u64,
    /// The extremes of the span's own values, and of all that held in it.
    range: Option<(f64, f64)>,
    held_range: Option<(f64, f64)>,
    /// See [`Summarizer::first_step`].
    first_step: Option<(Wall, Wall)>,
    gap_minutes: u64,
    has_other_ttl: bool,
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

impl Totals {
    /// Adds the good values of a row. `sum` is theirs, if the row has stored it.
    #[inline]
    fn add_values(&mut self, values: &Summary, detail: &Detail, sum: Option<f64>, turn: Option<f64>) {
        self.gap_minutes = self.gap_minutes.max(detail.gap_minutes);
        self.has_amounts |= Kind::by_values([values.min, values.max, values.last]) != Kind::State;

        self.lacks_sum |= sum.is_none() && values.min != values.max;
        self.sum = (self.sum + sum.unwrap_or(values.mean * values.count as f64)).clamp(f64::MIN, f64::MAX);
        self.count = self.count.saturating_add(values.count);

        widen(&mut self.range, values.min, values.max);
        widen(&mut self.held_range, values.min, values.max);
        self.sigma = self.sigma.into_iter().chain(values.sigma).reduce(f64::max);

        self.by_time.add(values.mean, detail.resultant, detail.held_ms, turn);
        self.by_count.add(values.mean, detail.resultant, values.count, turn);
    }
}

impl Summarizer {
    /// Begins a span.
    pub fn new(profile: Profile, from: Wall) -> Self {
        Self {
            base: profile,
            profile,
            declared: Declared::default(),
            last_value_at: from,
            from,
            unit: None,
            turn: profile.turn(None),
            last: None,
            before_jump: None,
            newest: None,
            span: Totals::default(),
        }
    }

    /// When the span begins.
    pub fn from(&self) -> Wall {
        self.from
    }

    /// The profile of the last value.
    pub fn profile(&self) -> Profile {
        self.profile
    }

    /// Replaces the channel's profile, which depends on its unit.
    pub fn set_profile(&mut self, profile: Profile) {
        self.base = profile;
        self.profile = profile.with(self.declared);
    }

    /// True if a good value was added, in this span or an earlier one.
    pub fn has_value(&self) -> bool {
        self.last.is_some()
    }

    /// The time of the last sample, if its value still holds when the span begins.
    pub fn held_since(&self) -> Option<Wall> {
        let (at, _) = self.newest?;
        (self.valid_until()? > self.from || self.is_switch()).then_some(at)
    }

    /// If a counter's first value in this span differs from the one before: the times of both.
    pub fn first_step(&self) -> Option<(Wall, Wall)> {
        self.span.first_step
    }

    /// True if a row of this span would have another mean with the present `ttl`.
    pub fn has_other_ttl(&self) -> bool {
        self.span.has_other_ttl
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

    /// Adds the next row. One that overlaps earlier ones, as late readings do, adds no time between them.
    pub fn add(&mut self, row: &Row) {
        let detail = row.detail.unwrap_or_else(|| Detail::assumed(row, 1));
        let mut tally = detail.tally.unwrap_or_default();
        if row.samples() == 0 {
            // Struck samples are counted, and otherwise treated as if they had never been there.
            return self.span.tally.add(tally);
        }

        let at = |ms| Wall::from_millis(row.from.as_millis().saturating_add(ms));
        let first_at = at(detail.first_ms);
        let last_at = at(detail.last_ms);
        let is_late = self.newest.is_some_and(|(newest, _)| last_at < newest);

        self.hold_last_value(first_at);
        self.span.first_at = Some(self.span.first_at.map_or(first_at, |known| known.min(first_at)));
        self.span.missing = self.span.missing.saturating_add(row.missing);
        self.span.is_approximate |= detail.is_approximate;

        // A sensor that has failed still says what it measures.
        if row.values.is_none() && self.declared.quantity.is_none() {
            self.declared.quantity = detail.declared.quantity;
        }
        if let Some(values) = &row.values {
            if !is_late && detail.declared != self.declared {
                self.declared = detail.declared;
                self.profile = self.base.with(detail.declared);
            }
            self.convert(&values.unit);

            let (mut first, mut resets) = detail.counter_state(values);
            if self.profile.kind == Kind::Counter && !is_late {
                self.look_ahead(row);
                if let Some(last) = self.last.filter(|last| outlier::begins_wrong(row, *last, first)) {
                    resets = (resets - lost_by_reset(first, last)).max(0.0);
                    tally.falls = tally.falls.saturating_sub(is_fall(first, last).into());
                    first = last;
                }
                self.check_counter(first, first_at);
                self.before_jump = outlier::before_last_jump(row, self.last);
            }

            let span = &mut self.span;
            span.add_values(values, &detail, tally.sum, self.turn);
            span.has_other_ttl |= detail.ttl_ms != 0 && detail.differs_with_ttl(self.profile.ttl_ms);
            span.first = span.first.or(Some(first));
            if !is_late || self.last.is_none() {
                let before = self.last.map_or(0.0, |last| lost_by_reset(last, first));
                span.resets = (span.resets + before + resets).min(f64::MAX);
                self.last = Some(values.last);
                self.last_value_at = last_at;
            }
        }

        self.span.tally.add(tally);
        if !is_late {
            self.newest = Some((last_at, detail.holds));
        }
    }

    /// True if the next value may show that a counter's last one is wrong.
    pub fn ends_in_jump(&self) -> bool {
        self.before_jump.is_some()
    }

    /// Takes back a counter's last value if the next row shows that it is wrong. The row itself is not added.
    pub fn look_ahead(&mut self, next: &Row) {
        let Some((before, wrong)) = self.before_jump.take().zip(self.last) else { return };
        let Some(values) = next.values.as_ref().filter(|values| values.unit == self.unit) else { return };
        let (first, _) = next.detail.unwrap_or_default().counter_state(values);
        if !outlier::continues(before, first) {
            return;
        }

        self.last = Some(before.min(first));
        let span = &mut self.span;
        if span.count == 0 {
            span.first = self.last;
        } else {
            span.resets = (span.resets - lost_by_reset(before, wrong)).max(0.0);
            span.tally.falls = span.tally.falls.saturating_sub(is_fall(before, wrong).into());
        }
    }

    /// Checks the step of a counter from its last value to the first one of the next row.
    fn check_counter(&mut self, first: f64, at: Wall) {
        let Some(last) = self.last else { return };
        self.span.tally.falls = self.span.tally.falls.saturating_add(is_fall(last, first).into());
        if self.span.count == 0 && first != last {
            self.span.first_step = Some((self.last_value_at, at));
        }
    }

    /// Accumulates the duration of the last value within this span, up to `until`.
    fn hold_last_value(&mut self, until: Wall) {
        let (Some((since, _)), Some(end), Some(value)) = (self.newest, self.valid_until(), self.last) else { return };
        let since = since.max(self.from).as_millis();
        let gap_minutes = until.as_millis().saturating_sub(since).div_ceil(60_000);
        self.span.gap_minutes = self.span.gap_minutes.max(gap_minutes);

        let duration_ms = until.min(end).as_millis().saturating_sub(since);
        if duration_ms > 0 {
            self.span.by_time.add(value, 1.0, duration_ms, self.turn);
            self.span.has_amounts |= Kind::by_values([value]) != Kind::State;
            if self.profile.kind != Kind::Sum {
                widen(&mut self.span.held_range, value, value);
            }
        }

        if self.is_switch() {
            let overdue = &mut self.span.overdue_ms[value as usize];
            *overdue = overdue.saturating_add(until.as_millis().saturating_sub(end.max(self.from).as_millis()));
        }
    }

    fn is_switch(&self) -> bool {
        self.profile.may_be_switch && self.last.is_some_and(|value| value == 0.0 || value == 1.0)
    }

    /// Switches to this unit. Values that cannot be converted into it are left out.
    fn convert(&mut self, unit: &Option<SmolStr>) {
        if self.unit == *unit {
            return;
        }

        let both = self.unit.as_deref().zip(unit.as_deref());
        let conversion = both.and_then(|(from, to)| Conversion::between(Some(from), to).ok());
        self.unit = unit.clone();
        self.before_jump = None;
        self.turn = self.profile.turn(unit.as_deref());

        let span = &mut self.span;
        let Some(by) = conversion else {
            let first_at = span.first_at;
            let missing = span.missing.saturating_add(span.count);
            let tally = Tally { struck: span.tally.struck, ..Tally::default() };
            *span = Totals { first_at, missing, tally, ..Totals::default() };
            self.last = None;
            return;
        };

        let value = |value: f64| by.value(value).clamp(f64::MIN, f64::MAX);
        for mean in [&mut span.by_time, &mut span.by_count] {
            if mean.weight > 0 && self.turn.is_none() {
                mean.sum[0] = value(mean.mean(None).0) * (mean.weight as f64 * WEIGHT);
            }
        }
        for range in [&mut span.range, &mut span.held_range] {
            *range = range.map(|(min, max)| (value(min), value(max)));
        }
        span.first = span.first.map(value);
        self.last = self.last.map(value);

        let scaled = |size: f64| by.sigma(size).min(f64::MAX);
        span.sigma = span.sigma.map(scaled);
        span.resets = scaled(span.resets);
        span.sum = scaled(span.sum.abs()).copysign(span.sum);
    }

    /// The row of the span. With its `end`, the last value holds until then; without, the row can be part of a longer span.
    pub fn row(&self, end: Option<Wall>) -> Row {
        let mut whole = self.clone();
        if let Some(end) = end {
            whole.hold_last_value(end);
        }
        let Self { from, unit, turn, last, newest, mut span, .. } = whole;

        // The value of a switch holds beyond its `ttl`.
        for (value, overdue) in [0.0, 1.0].into_iter().zip(span.overdue_ms) {
            if overdue > 0 && !span.has_amounts {
                span.by_time.add(value, 1.0, overdue, turn);
                widen(&mut span.held_range, value, value);
            }
        }

        let (mean, resultant) = if span.by_time.weight > 0 { span.by_time } else { span.by_count }.mean(turn);
        let values = span.held_range.zip(last).map(|((least, most), last)| {
            let mean = if turn.is_some() { mean } else { lesser(greater(mean, least), most) };
            let (min, max) = span.range.unwrap_or((least, most));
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
            declared: self.declared,
            ttl_ms: self.profile.ttl_ms,
            gap_minutes: span.gap_minutes,
        };
        Row { from, missing: span.missing, values, detail: Some(detail) }
    }
}

fn widen(range: &mut Option<(f64, f64)>, least: f64, most: f64) {
    *range = Some(range.map_or((least, most), |(min, max)| (lesser(min, least), greater(max, most))));
}

/// Like `f64::min`, but of 0.0 and -0.0 it is the first. There `f64::min` differs between x86 and ARM.
fn lesser(first: f64, second: f64) -> f64 {
    if first == second { first } else { first.min(second) }
}

/// The same for `f64::max`.
fn greater(first: f64, second: f64) -> f64 {
    if first == second { first } else { first.max(second) }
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
        let tally = Some(Tally::of(sample));
        let detail = Detail { holds: good.is_some(), tally, declared: sample.declared, ..Detail::default() };
        Self {
            from: sample.time,
            missing: (good.is_none() && !sample.is_struck()).into(),
            values,
            detail: Some(detail),
        }
    }
}

#[cfg(test)]
mod tests;
