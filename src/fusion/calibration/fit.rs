//! Fits calibration records to a table of simultaneous values, against a reference or against the peers.
//!
//! The error of a fit is cross-validated: each half of the time is corrected with the fit of the other half.
//!
//! Invariant: no record has a larger cross-validated error than the raw values.

use std::vec::IntoIter;

use crate::calibration::Record;
use crate::calibration::regression::{
    Pair, changed_for, has_range, is_correlated, is_unrelated, moments, without_outliers,
};
use crate::circle::shortest;
use crate::robust::median_of;
use crate::units;

/// Minimum number of a sensor's values that coincide with those of the reference or the peers.
pub(crate) const ROWS_MIN: usize = 12;
/// A sensor is erratic if its scatter is this many times that of the others.
const ERRATIC: f64 = 4.0;
/// Relative differences below this are floating-point error.
const ROUNDING: f64 = 1e-9;
/// The coarsest step in which sensors measure.
const STEP_MAX: f64 = 1.0;
/// Over a range below this many kelvins, draughts and lag look like a thermometer's gain error.
const KELVINS_MIN: f64 = 3.0;
/// A thermometer is assumed to be elsewhere if its gain is outside this range, or if it is uncorrelated and off by more
/// than `KELVINS_OFF_MAX`.
const THERMOMETER_GAINS: std::ops::RangeInclusive<f64> = 0.5..=2.0;
const KELVINS_OFF_MAX: f64 = 10.0;
/// A gain must reduce the residuals to this fraction of those of an offset-only fit.
const GAIN_RESIDUAL_RATIO: f64 = 0.9;
/// Factor on the fitted scatter, for errors that do not show during the fit period.
const SCATTER_INFLATION: f64 = 2.0;

/// Values of some sensors at the same times, in order of time and all in one unit.
#[derive(Clone, Copy, Debug)]
pub struct Table<'a> {
    /// A column for each sensor, all of one length.
    pub sensors: &'a [Vec<Option<f64>>],
    /// Each sensor's existing record, if any. A fit against the peers preserves the level that these give.
    pub records: &'a [Option<Record>],
    /// The column of the reference; without it the sensors are fitted to their mean.
    pub reference: Option<&'a [Option<f64>]>,
    /// A full turn, if the values are angles. These get an offset and no gain.
    pub turn: Option<f64>,
    /// The unit of all values.
    pub unit: Option<&'a str>,
}

/// The records for a table.
#[derive(Clone, Debug, PartialEq)]
pub struct Fit {
    /// For each column.
    pub sensors: Vec<Result<Fitted, Unfit>>,
    /// Error of the sensors' mean against the reference, if there is one.
    pub mean: Option<Errors>,
}

/// The record of one sensor.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Fitted {
    /// The record.
    pub record: Record,
    /// Number of values that the record was fitted to.
    pub rows: usize,
    /// Number of values that were left out as outliers.
    pub outliers: usize,
    /// What the record corrects.
    pub model: Model,
    /// Its error against the reference or the peers.
    pub errors: Errors,
}

/// What a record corrects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Model {
    /// Nothing, since no correction beat the raw values. The record only has their uncertainties.
    Unchanged,
    /// An offset.
    Offset,
    /// An offset and a gain.
    Gain,
}

/// Root mean square errors.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Errors {
    /// Of the raw values.
    pub raw: f64,
    /// Of the corrected values, cross-validated.
    pub corrected: f64,
}

/// Why a sensor gets no record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// It has too few values at the times of the reference or of its peers.
    #[error("too few values to compare: {0} of the {ROWS_MIN} that are needed")]
    TooFew(usize),
    /// It is stuck, or measures something else.
    #[error("it does not follow the values that it is compared with")]
    Unrelated,
    /// It was moved, repaired or has gone wrong in the period, so a record would not hold now.
    #[error("its last {0} values contradict the earlier ones; choose a period without that change")]
    Changed(usize),
}

type Column = Vec<Option<f64>>;

/// Fits a record for each sensor.
pub fn fit(table: &Table<'_>) -> Fit {
    let target = table.reference.map_or_else(|| table.mean_of_peers(), <[_]>::to_vec);
    let lines: Vec<Result<Line, Unfit>> = table.sensors.iter().map(|raw| table.line(raw, &target)).collect();
    let fitted = lines.iter().flatten();

    // Exclude sensors with a large error from the mean, since estimates give them little weight too.
    let typical = median_of(fitted.clone().map(|line| line.errors.corrected)).unwrap_or(0.0);
    let rounding = ROUNDING * rms(&target).unwrap_or(0.0);
    let sound: Vec<&Line> = fitted.filter(|line| line.errors.corrected <= ERRATIC * typical + rounding).collect();

    let raw = mean_of(&sound, |line| &line.raw);
    let validated = mean_of(&sound, |line| &line.validated);
    let residual = mean_of(&sound, |line| &line.residual);
    let (mean, shared_sigma) = if table.reference.is_some() {
        let mean = rms(&raw).zip(rms(&validated)).map(|(raw, corrected)| Errors { raw, corrected });
        (mean, mean.map(|errors| errors.corrected))
    } else {
        (None, median_of(table.records.iter().flatten().filter_map(|record| record.shared_sigma)))
    };

    // The mean of n sensors includes the sensor itself, which shrinks its distance by `sqrt((n - 1) / n)`. Undo that.
    let unbiased = (sound.len() as f64 / (sound.len() as f64 - 1.0).max(1.0)).sqrt();
    let scatter = |line: &Line| {
        let apart: Column = line.residual.iter().zip(&residual).map(|(own, all)| Some((*own)? - (*all)?)).collect();
        unbiased * rms(&apart).unwrap_or(line.errors.corrected)
    };
    // So short a period gives no useful weights, so no sensor gets less than the median scatter.
    let least = median_of(sound.iter().map(|line| scatter(line))).unwrap_or(0.0);

    // The scatter is zero for a single sensor, and for coarse sensors that always agreed. These keep their own sigma.
    let complete = |line: &Line| Fitted {
        record: Record {
            scatter: Some(SCATTER_INFLATION * scatter(line).max(least)).filter(|scatter| *scatter > rounding),
            shared_sigma,
            ..line.record
        },
        rows: line.raw.iter().flatten().count(),
        outliers: line.outliers,
        model: line.model,
        errors: line.errors,
    };
    Fit { sensors: lines.iter().map(|line| line.as_ref().map(complete).map_err(|why| *why)).collect(), mean }
}

/// The fit of one sensor, with its errors at each time.
struct Line {
    record: Record,
    model: Model,
    outliers: usize,
    errors: Errors,
    /// Errors of the raw values.
    raw: Column,
    /// Errors after correction with the fit of all values.
    residual: Column,
    /// Errors after correcting each half of the period with the fit of the other half.
    validated: Column,
}

impl Line {
    fn beats_raw_values(&self) -> bool {
        self.errors.corrected < self.errors.raw
    }
}

impl Table<'_> {
    fn line(&self, raw: &[Option<f64>], target: &[Option<f64>]) -> Result<Line, Unfit> {
        let all = self.pairs(raw, target);
        if all.len() < ROWS_MIN {
            return Err(Unfit::TooFew(all.len()));
        }
        let pairs = without_outliers(&all, self.turn.is_some());
        if pairs.len() < ROWS_MIN {
            return Err(Unfit::TooFew(pairs.len()));
        }
        // A low-resolution sensor may report a constant value while the reference is steady. It is then at most one
        // step off.
        if is_unrelated(&pairs, STEP_MAX) {
            return Err(Unfit::Unrelated);
        }

        let kelvin = self.unit.and_then(units::find).and_then(|unit| unit.kelvin());
        let best = Line { outliers: all.len() - pairs.len(), ..self.best_model(&pairs, raw.len(), kelvin) };

        let is_computable = best.record.gain > 0.0 && (best.errors.raw + best.errors.corrected).is_finite();
        let is_elsewhere = kelvin.is_some_and(|kelvin| {
            let is_far_and_uncorrelated = best.errors.raw > KELVINS_OFF_MAX * kelvin && !is_correlated(&pairs);
            !THERMOMETER_GAINS.contains(&best.record.gain) || is_far_and_uncorrelated
        });
        if !is_computable || is_elsewhere {
            return Err(Unfit::Unrelated);
        }

        changed_for(&all, &pairs, &best.record).map_or(Ok(best), |count| Err(Unfit::Changed(count)))
    }

    /// Chooses between a gain, an offset and no correction. `kelvin` is one kelvin in the unit of a thermometer.
    fn best_model(&self, pairs: &[Pair], rows: usize, kelvin: Option<f64>) -> Line {
        let with_offset = self.validated(pairs, rows, Model::Offset);

        if self.turn.is_none() && has_range(pairs, KELVINS_MIN * kelvin.unwrap_or(0.0)) {
            let with_gain = self.validated(pairs, rows, Model::Gain);
            let residuals = rms(&with_gain.residual).zip(rms(&with_offset.residual));
            let gain_pays = residuals.is_some_and(|(of_gain, of_offset)| of_gain < GAIN_RESIDUAL_RATIO * of_offset);
            if gain_pays && with_gain.beats_raw_values() {
                return with_gain;
            }
        }

        if with_offset.beats_raw_values() { with_offset } else { self.validated(pairs, rows, Model::Unchanged) }
    }

    fn pairs(&self, raw: &[Option<f64>], target: &[Option<f64>]) -> Vec<Pair> {
        let mut pairs: Vec<Pair> = Vec::new();
        for (row, (raw, target)) in raw.iter().zip(target).enumerate() {
            let Some((raw, target)) = raw.zip(*target) else { continue };
            // Offsets near half a turn would cancel out in a plain mean.
            let first = pairs.first().map_or(0.0, |first| first.correction);
            pairs.push(Pair { row, raw, correction: first + shortest(target - raw - first, self.turn) });
        }
        pairs
    }

    /// Fits one model, and finds its errors in a table of this many rows.
    fn validated(&self, pairs: &[Pair], rows: usize, model: Model) -> Line {
        let (early, late) = pairs.split_at(pairs.len() / 2);
        let [record, of_early, of_late] = [pairs, early, late].map(|pairs| self.record(pairs, model));

        let errors = |correct: &dyn Fn(&Pair) -> f64| {
            let mut errors = vec![None; rows];
            for pair in pairs {
                errors[pair.row] = Some(shortest(correct(pair) - pair.raw - pair.correction, self.turn));
            }
            errors
        };
        let validated = errors(&|pair| if pair.row < late[0].row { of_late } else { of_early }.correct(pair.raw));
        let raw = errors(&|pair| pair.raw);
        let residual = errors(&|pair| record.correct(pair.raw));
        let errors = Errors { raw: rms(&raw).unwrap_or(0.0), corrected: rms(&validated).unwrap_or(0.0) };
        Line { record, model, outliers: 0, errors, raw, residual, validated }
    }

    fn record(&self, pairs: &[Pair], model: Model) -> Record {
        let line = moments(pairs.iter().map(|pair| (pair.raw, pair.correction)));
        let (offset, gain) = match model {
            Model::Unchanged => (0.0, 1.0),
            Model::Offset => (line.means().1, 1.0),
            Model::Gain => (line.at(0.0), 1.0 + line.slope()),
        };
        let range = self.turn.is_none().then(|| min_max(pairs.iter().map(|pair| pair.raw)));
        Record { offset, gain, scatter: None, shared_sigma: None, range }
    }

    /// The mean of the sensors that track each other, at each time at which at least two have a value. It does not jump
    /// when a sensor is missing. Its absolute level is that of the calibrated sensors, or of all if none is calibrated.
    fn mean_of_peers(&self) -> Column {
        let record = |sensor: usize| self.records.get(sensor).copied().flatten();
        let corrected = self.sensors.iter().enumerate().map(|(sensor, raw)| {
            raw.iter().map(|value| value.map(|x| record(sensor).map_or(x, |record| record.correct(x)))).collect()
        });
        let sensors: Vec<Column> = corrected.collect();

        // Each sensor's offset from the median, and its scatter once the offsets are removed.
        let level = self.combine(&sensors, &vec![Some(0.0); sensors.len()], median_of);
        let offsets: Column = sensors.iter().map(|values| median_of(self.distances(values, &level))).collect();
        let level = self.combine(&sensors, &offsets, median_of);
        let scatters: Column = sensors.iter().map(|values| deviation(self.distances(values, &level))).collect();

        // Use the upper median of the scatters: a sensor that is itself the median has zero deviation.
        let mut sorted: Vec<f64> = scatters.iter().flatten().copied().collect();
        sorted.sort_unstable_by(f64::total_cmp);
        let typical = sorted.get(sorted.len() / 2).copied().unwrap_or(0.0);
        let of_tracking = offsets.iter().zip(&scatters).map(|(offset, scatter)| {
            let tracks_peers = scatter.is_none_or(|scatter| scatter <= ERRATIC * typical);
            if tracks_peers { *offset } else { None }
        });
        let offsets: Column = of_tracking.collect();

        let of_calibrated = offsets.iter().enumerate().filter_map(|(sensor, offset)| record(sensor).and(*offset));
        let level = level_of(of_calibrated).or_else(|| level_of(offsets.iter().flatten().copied())).unwrap_or(0.0);
        self.combine(&sensors, &offsets, average).into_iter().map(|value| Some(value? + level)).collect()
    }

    /// For each time with at least two values, the `centre` of the values less their sensors' offsets.
    fn combine(&self, sensors: &[Column], offsets: &[Option<f64>], centre: fn(IntoIter<f64>) -> Option<f64>) -> Column {
        let rows = 0..sensors.first().map_or(0, Vec::len);
        let combined = rows.map(|row| {
            let values = sensors.iter().zip(offsets).filter_map(|(raw, offset)| Some(raw[row]? - (*offset)?));
            let values: Vec<f64> = values.collect();
            let [first, _, ..] = values[..] else { return None };
            let apart: Vec<f64> = values.iter().map(|value| shortest(value - first, self.turn)).collect();
            Some(first + centre(apart.into_iter())?)
        });
        combined.collect()
    }

    /// A sensor's distances from a level, at the times at which both have a value.
    fn distances(&self, values: &[Option<f64>], level: &[Option<f64>]) -> impl Iterator<Item = f64> + Clone {
        values.iter().zip(level).filter_map(|(value, level)| Some(shortest((*value)? - (*level)?, self.turn)))
    }
}

/// The standard deviation of a population.
fn deviation(values: impl Iterator<Item = f64> + Clone) -> Option<f64> {
    let centre = average(values.clone())?;
    average(values.map(|value| (value - centre) * (value - centre))).map(f64::sqrt)
}

/// The mean of some offsets, without those that are far from the others.
fn level_of(offsets: impl Iterator<Item = f64> + Clone) -> Option<f64> {
    let middle = median_of(offsets.clone())?;
    let typical = median_of(offsets.clone().map(|offset| (offset - middle).abs()))?;
    average(offsets.filter(|offset| (offset - middle).abs() <= 2.0 * ERRATIC * typical))
}

/// The mean of one column of these lines, at each time.
fn mean_of(lines: &[&Line], column: fn(&Line) -> &Column) -> Column {
    let rows = lines.first().map_or(0, |line| column(line).len());
    (0..rows).map(|row| average(lines.iter().filter_map(|line| column(line)[row]))).collect()
}

fn rms(column: &[Option<f64>]) -> Option<f64> {
    average(column.iter().flatten().map(|error| error * error)).map(f64::sqrt)
}

fn average(values: impl Iterator<Item = f64>) -> Option<f64> {
    let (sum, count) = values.fold((0.0, 0u32), |(sum, count), value| (sum + value, count + 1));
    (count > 0).then(|| sum / f64::from(count))
}

fn min_max(values: impl Iterator<Item = f64>) -> [f64; 2] {
    values.fold([f64::INFINITY, f64::NEG_INFINITY], |[low, high], value| [low.min(value), high.max(value)])
}
