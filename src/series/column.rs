//! A column of integers, encoded as residuals of a prediction from the preceding ones.
//!
//! The numbers become multiples of the largest step that divides all their distances from the first. Of three
//! predictors, the one with the smallest residuals is used. Residuals are Golomb-Rice coded (Rice and Plaunt, 1971),
//! with a new parameter every [`CHUNK`] numbers. A constant column ends after its first number, so it costs almost
//! nothing that every channel has some.
//!
//! All arithmetic wraps: any numbers round-trip, and corrupt bytes give wrong numbers, never a panic.

use super::SeriesError;
use super::bits::{PEEKED_BITS, Reader, Writer, number_width};
use super::window::{Runs, Window};

/// Numbers that share one parameter.
const CHUNK: usize = 64;
/// The parameter of a chunk whose residuals are all zero.
const ALL_ZERO: u32 = 63;
/// This many one bits are an escape code: an outlier follows, written in full.
const ESCAPE: u32 = 16;

/// How a number is predicted.
#[derive(Clone, Copy)]
enum Predictor {
    /// A constant delta: regular times, slow changes.
    Step(i64),
    /// The previous delta again: steady rises.
    Trend,
    /// Always the same: noise about a level.
    Level(i64),
}

/// A column, ready to be written. The reader must know its length.
pub(super) struct Column {
    first: i64,
    /// The greatest common divisor of the differences from the first number; 0 if all are equal.
    step: u64,
    predictor: Predictor,
    residuals: Vec<u64>,
    parameters: Vec<u32>,
    width: u64,
}

impl Column {
    /// Finds the shortest form. Takes linear time.
    ///
    /// # Panics
    /// If `numbers` is empty.
    pub(super) fn of(numbers: &[i64]) -> Self {
        let first = numbers[0];
        let step = common_step(numbers);
        let fixed = 2 + number_width(zigzag(first)) + number_width(step);
        let mut best =
            Self { first, step, predictor: Predictor::Trend, residuals: vec![], parameters: vec![], width: fixed };
        if step == 0 {
            return best;
        }

        let multiples: Vec<i64> = numbers.iter().map(|n| multiple(n.wrapping_sub(first), step)).collect();
        let mut steps: Vec<i64> = multiples.windows(2).map(|pair| pair[1].wrapping_sub(pair[0])).collect();
        let guesses = [
            Predictor::Step(median(&mut steps)),
            Predictor::Level(median(&mut multiples[1..].to_vec())),
            Predictor::Trend,
        ];

        best.width = u64::MAX;
        for predictor in guesses {
            let residuals = residuals(&multiples, predictor);
            let (parameters, widths): (Vec<_>, Vec<_>) = residuals.chunks(CHUNK).map(parameter).unzip();
            let width = fixed + predictor.width() + widths.iter().sum::<u64>();
            if width < best.width {
                best = Self { first, step, predictor, residuals, parameters, width };
            }
        }
        best
    }

    /// Encoded size in bits.
    pub(super) fn width(&self) -> u64 {
        self.width
    }

    pub(super) fn put(&self, bits: &mut Writer) {
        bits.put_number(zigzag(self.first));
        bits.put_number(self.step);
        if self.step == 0 {
            return;
        }

        match self.predictor {
            Predictor::Trend => bits.put(0, 2),
            Predictor::Step(typical) => {
                bits.put(1, 2);
                bits.put_number(zigzag(typical));
            }
            Predictor::Level(level) => {
                bits.put(2, 2);
                bits.put_number(zigzag(level));
            }
        }

        for (chunk, parameter) in self.residuals.chunks(CHUNK).zip(&self.parameters) {
            bits.put(u64::from(*parameter), 6);
            if *parameter != ALL_ZERO {
                for residual in chunk {
                    put_residual(bits, *residual, *parameter);
                }
            }
        }
    }
}

/// Writes a column in its shortest form; nothing if it is empty.
pub(super) fn put(numbers: &[i64], bits: &mut Writer) {
    if !numbers.is_empty() {
        Column::of(numbers).put(bits);
    }
}

/// Reads a column of `count` numbers. Allocates for them, so the caller must bound `count`.
///
/// # Errors
/// [`SeriesError`] if there are fewer, or if the bytes are not a valid column.
pub(super) fn take(bits: &mut Reader, count: usize) -> Result<Vec<i64>, SeriesError> {
    take_window(bits, &Window::all(count))
}

/// Like [`take`], but returns only the wanted numbers.
pub(super) fn take_window(bits: &mut Reader, window: &Window) -> Result<Vec<i64>, SeriesError> {
    if window.count == 0 {
        return Ok(Vec::new());
    }
    let (first, step) = take_start(bits)?;
    if step == 0 {
        return Ok(vec![first; window.wanted.len()]);
    }
    take_varying(bits, first, step, window)
}

/// Like [`take_window`], for a column whose other numbers are needed too, and rarely change.
pub(super) fn take_runs(bits: &mut Reader, window: Window) -> Result<Runs<i64>, SeriesError> {
    if window.count == 0 {
        return Ok(Runs { runs: Vec::new(), window });
    }
    let (first, step) = take_start(bits)?;
    if step == 0 {
        return Ok(Runs { runs: vec![(first, window.count)], window });
    }

    let numbers = take_varying(bits, first, step, &Window::all(window.count))?;
    let runs = numbers.chunk_by(|a, b| a == b).map(|run| (run[0], run.len())).collect();
    Ok(Runs { runs, window })
}

/// Reads the first number of a column, and its step.
fn take_start(bits: &mut Reader) -> Result<(i64, i64), SeriesError> {
    let first = unzigzag(bits.take_number());
    let step = bits.take_number() as i64;
    bits.check()?;
    Ok((first, step))
}

/// Reads the rest of a column that is not constant.
fn take_varying(bits: &mut Reader, first: i64, step: i64, window: &Window) -> Result<Vec<i64>, SeriesError> {
    let predictor = match bits.take(2) {
        0 => Predictor::Trend,
        1 => Predictor::Step(unzigzag(bits.take_number())),
        2 => Predictor::Level(unzigzag(bits.take_number())),
        _ => return Err(SeriesError::Malformed("a guess")),
    };
    let Window { count, wanted } = window;
    let depends_on_earlier = !matches!(predictor, Predictor::Level(_));

    let mut numbers = Vec::with_capacity(wanted.len());
    if wanted.contains(&0) {
        numbers.push(first);
    }

    let mut multiple = 0i64;
    let mut last_step = 0i64;
    for start in (1..*count).step_by(CHUNK) {
        let end = (start + CHUNK).min(*count);
        let parameter = bits.take(6) as u32;

        let is_needed = start < wanted.end && (depends_on_earlier || wanted.start < end);
        if is_needed {
            for position in start..end {
                let residual = if parameter == ALL_ZERO { 0 } else { unzigzag(take_residual(bits, parameter)) };
                let next = match predictor {
                    Predictor::Step(typical) => multiple.wrapping_add(typical).wrapping_add(residual),
                    Predictor::Trend => multiple.wrapping_add(last_step).wrapping_add(residual),
                    Predictor::Level(level) => level.wrapping_add(residual),
                };
                last_step = next.wrapping_sub(multiple);
                multiple = next;
                if wanted.start <= position && position < wanted.end {
                    numbers.push(first.wrapping_add(multiple.wrapping_mul(step)));
                }
            }
        } else if parameter != ALL_ZERO {
            skip_residuals(bits, end - start, parameter);
        }
        bits.check()?;
    }
    Ok(numbers)
}

impl Predictor {
    fn width(self) -> u64 {
        match self {
            Self::Trend => 0,
            Self::Step(typical) => number_width(zigzag(typical)),
            Self::Level(level) => number_width(zigzag(level)),
        }
    }
}

/// The residual of each number but the first.
fn residuals(multiples: &[i64], predictor: Predictor) -> Vec<u64> {
    let mut last_step = 0i64;
    let residuals = multiples.windows(2).map(|pair| {
        let step = pair[1].wrapping_sub(pair[0]);
        let residual = match predictor {
            Predictor::Step(typical) => step.wrapping_sub(typical),
            Predictor::Trend => step.wrapping_sub(last_step),
            Predictor::Level(level) => pair[1].wrapping_sub(level),
        };
        last_step = step;
        zigzag(residual)
    });
    residuals.collect()
}

/// The parameter that makes a chunk shortest, and the bits it takes then.
fn parameter(chunk: &[u64]) -> (u32, u64) {
    let highest = chunk.iter().fold(0, |all, residual| all | residual);
    if highest == 0 {
        return (ALL_ZERO, 6);
    }

    // The optimum is not above the mean. Outliers raise the mean, so search downwards while the size shrinks.
    let mean = chunk.iter().map(|residual| u128::from(*residual)).sum::<u128>() / chunk.len() as u128;
    let mut parameter = (64 - (mean as u64).leading_zeros()).min(ALL_ZERO - 1);
    let mut width = width(chunk, parameter);
    while let Some(lower) = parameter.checked_sub(1) {
        let narrower = self::width(chunk, lower);
        if narrower > width {
            break;
        }
        parameter = lower;
        width = narrower;
    }
    (parameter, width + 6)
}

fn width(chunk: &[u64], parameter: u32) -> u64 {
    let widths = chunk.iter().map(|residual| match residual >> parameter {
        ones if ones < u64::from(ESCAPE) => ones + 1 + u64::from(parameter),
        _ => u64::from(ESCAPE) + number_width(*residual),
    });
    widths.sum()
}

fn put_residual(bits: &mut Writer, residual: u64, parameter: u32) {
    let ones = residual >> parameter;
    if ones < u64::from(ESCAPE) {
        bits.put((1 << (ones + 1)) - 2, ones as u32 + 1);
        bits.put(residual & ((1 << parameter) - 1), parameter);
    } else {
        bits.put((1 << ESCAPE) - 1, ESCAPE);
        bits.put_number(residual);
    }
}

fn take_residual(bits: &mut Reader, parameter: u32) -> u64 {
    match bits.take_ones(ESCAPE) {
        ESCAPE => bits.take_number(),
        ones => u64::from(ones) << parameter | bits.take(parameter),
    }
}

fn skip_residuals(bits: &mut Reader, mut count: usize, parameter: u32) {
    // Residuals take a few bits each, so many are found in one word.
    while count > 0 {
        let word = bits.peek();
        let mut used = 0;
        while count > 0 && used + ESCAPE <= PEEKED_BITS {
            let ones = (word << used).leading_ones();
            if ones >= ESCAPE {
                break;
            }
            used += ones + 1 + parameter;
            count -= 1;
        }

        bits.skip(used);
        if used == 0 {
            // An outlier.
            take_residual(bits, parameter);
            count -= 1;
        }
    }
}

/// The greatest common divisor of the differences from the first number; 0 if there are none.
fn common_step(numbers: &[i64]) -> u64 {
    let mut common = 0;
    // Most columns are constant.
    for number in numbers.iter().skip_while(|number| **number == numbers[0]) {
        let distance = number.wrapping_sub(numbers[0]).unsigned_abs();
        if common == 0 || distance % common != 0 {
            common = greatest_common_divisor(common, distance);
        }
        if common == 1 {
            break;
        }
    }
    common
}

fn greatest_common_divisor(mut a: u64, mut b: u64) -> u64 {
    while b != 0 {
        (a, b) = (b, a % b);
    }
    a
}

/// Divides `distance` by `step`. A step of 2^63 wraps to `i64::MIN`, which is its own negation.
fn multiple(distance: i64, step: u64) -> i64 {
    if step == 1 { distance } else { distance.wrapping_div(step as i64) }
}

fn median(numbers: &mut [i64]) -> i64 {
    let middle = numbers.len() / 2;
    *numbers.select_nth_unstable(middle).1
}

fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Steady, noisy, sparse and arbitrary columns.
    fn numbers() -> impl Strategy<Value = Vec<i64>> {
        let noise = prop::collection::vec(-20i64..20, 1..200);
        let odd = prop_oneof![8 => Just(0i64), 1 => any::<i64>(), 1 => Just(i64::MIN)];
        (noise, any::<i64>(), prop_oneof![Just(0i64), Just(1000), any::<i64>()], 1i64..99, odd).prop_map(
            |(noise, first, rise, step, odd)| {
                let number = |(i, n): (usize, &i64)| {
                    let odd = if i % 50 == 7 { odd } else { 0 };
                    first.wrapping_add(rise.wrapping_mul(i as i64)).wrapping_add(n * step).wrapping_add(odd)
                };
                noise.iter().enumerate().map(number).collect()
            },
        )
    }

    proptest! {
        #[test]
        fn a_column_comes_back_and_has_its_predicted_length(numbers in numbers()) {
            let column = Column::of(&numbers);
            let mut bits = Writer::default();
            column.put(&mut bits);
            let bytes = bits.finish();
            prop_assert!((bytes.len() as u64) <= column.width().div_ceil(8));
            prop_assert_eq!(take(&mut Reader::new(&bytes), numbers.len()), Ok(numbers));
        }

        #[test]
        fn a_window_has_its_numbers_and_ends_where_the_column_does(numbers in numbers(), a in 0usize..200, b in 0usize..200) {
            let mut bits = Writer::default();
            put(&numbers, &mut bits);
            bits.put_number(12_345);
            let bytes = bits.finish();
            let count = numbers.len();
            let wanted = a.min(b).min(count)..a.max(b).min(count);

            let mut bits = Reader::new(&bytes);
            let found = take_window(&mut bits, &Window { count, wanted: wanted.clone() });

            prop_assert_eq!(found, Ok(numbers[wanted].to_vec()));
            prop_assert_eq!(bits.take_number(), 12_345);
        }
    }

    #[test]
    fn a_column_that_does_not_change_is_a_byte_and_a_regular_one_little_more() {
        let width = |numbers: Vec<i64>| Column::of(&numbers).width();
        assert!(width(vec![3; 100_000]) <= 10);
        assert!(width((0..640).map(|i| 1_700_000_000_000 + i * 1000).collect()) < 150);
    }

    #[test]
    fn deltas_of_half_the_integer_range_round_trip() {
        for numbers in [vec![0, i64::MIN], vec![i64::MAX, -1, i64::MAX], vec![i64::MIN, i64::MAX, 0]] {
            let mut bits = Writer::default();
            Column::of(&numbers).put(&mut bits);
            assert_eq!(take(&mut Reader::new(&bits.finish()), numbers.len()), Ok(numbers));
        }
    }
}
