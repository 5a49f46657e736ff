//! Columns of floating-point numbers, each of which comes back bit for bit.
//!
//! Sensors report decimals, so numbers are scaled by the smallest power of ten that makes all of them integers. If
//! there is none, their bits are used. If there are few distinct values, far apart, each is written once and the column
//! holds their ranks. That suits a low-resolution converter followed by a formula.

use super::SeriesError;
use super::bits::{Reader, Writer};
use super::column::{self, Column};
use super::window::Window;

/// Powers of ten that are tried.
const POWERS_OF_TEN: [f64; 13] = [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12];
/// Exponent sentinel: the integers are the floats' raw bits.
const BITS: u64 = 15;
/// Up to this value, `f64` represents all integers and halves exactly.
const INTEGER_MAX: f64 = (1u64 << 52) as f64;

/// Writes related columns of equal length, all but the first as differences from the first. The reader must know their
/// number.
pub(super) fn put<const N: usize>(columns: &[Vec<f64>; N], bits: &mut Writer) {
    if columns[0].is_empty() {
        return;
    }

    // Nothing is written for a constant column but its first number.
    let are_constant = columns.iter().all(|column| column.iter().all(|number| number.to_bits() == column[0].to_bits()));
    let count = if are_constant { 1 } else { columns[0].len() };
    let numbers = columns.each_ref().map(|column| &column[..count]).concat();
    let (form, mut integers) = scaled(&numbers)
        .unwrap_or_else(|| (BITS, numbers.iter().map(|number| ordered(number.to_bits() as i64)).collect()));

    bits.put(form, 4);
    let (first, others) = integers.split_at_mut(count);
    put_integers(first, bits);
    for distances in others.chunks_mut(count) {
        for (number, first) in distances.iter_mut().zip(&*first) {
            *number = number.wrapping_sub(*first);
        }
        put_integers(distances, bits);
    }
}

/// Reads the wanted numbers of columns. Allocates for all of them, so the caller must bound their count.
///
/// # Errors
/// [`SeriesError`] if there are fewer, or if the bytes are not valid numbers.
pub(super) fn take<const N: usize>(bits: &mut Reader, window: &Window) -> Result<[Vec<f64>; N], SeriesError> {
    let mut columns = [const { Vec::new() }; N];
    if window.count == 0 {
        return Ok(columns);
    }

    let form = bits.take(4);
    let ten = POWERS_OF_TEN.get(form as usize);
    if ten.is_none() && form != BITS {
        return Err(SeriesError::Malformed("a power of ten"));
    }
    let number = |integer: i64| match ten {
        Some(ten) => integer as f64 / ten,
        None => f64::from_bits(ordered(integer) as u64),
    };

    let first = take_integers(bits, window)?;
    for column in &mut columns[1..] {
        let distances = take_integers(bits, window)?;
        *column = distances.iter().zip(&first).map(|(distance, first)| number(distance.wrapping_add(*first))).collect();
    }
    columns[0] = first.into_iter().map(number).collect();
    Ok(columns)
}

fn put_integers(integers: &[i64], bits: &mut Writer) {
    let plain = Column::of(integers);
    match ranked(integers).filter(|(different, ranks, _)| different.width() + ranks.width() + 16 < plain.width()) {
        Some((different, ranks, count)) => {
            bits.put(1, 1);
            bits.put_number(count as u64);
            different.put(bits);
            ranks.put(bits);
        }
        None => {
            bits.put(0, 1);
            plain.put(bits);
        }
    }
}

fn take_integers(bits: &mut Reader, window: &Window) -> Result<Vec<i64>, SeriesError> {
    if bits.take(1) == 0 {
        return column::take_window(bits, window);
    }
    let different = usize::try_from(bits.take_number()).ok().filter(|different| *different <= window.count);
    let different = column::take(bits, different.ok_or(SeriesError::Malformed("a number of ranks"))?)?;

    let ranks = column::take_window(bits, window)?.into_iter();
    let integers = ranks.map(|rank| different.get(usize::try_from(rank).ok()?).copied());
    integers.collect::<Option<_>>().ok_or(SeriesError::Malformed("a rank"))
}

/// The [`places`] of these numbers, and the numbers as integers of that scale.
fn scaled(numbers: &[f64]) -> Option<(u64, Vec<i64>)> {
    let mut integers = Vec::with_capacity(numbers.len());
    // Too few places show at one of the first numbers, so the attempts before the last are short.
    let decimals = (0..POWERS_OF_TEN.len()).find(|decimals| {
        integers.clear();
        integers.extend(numbers.iter().map_while(|number| scaled_integer(*number, *decimals)));
        integers.len() == numbers.len()
    })?;
    Some((decimals as u64, integers))
}

/// The fewest decimal places with which all numbers can be written, if they can.
pub(super) fn places<'a>(numbers: impl Iterator<Item = &'a f64> + Clone) -> Option<usize> {
    // Extra decimal places are lossless while the scaled number stays below `INTEGER_MAX`.
    let decimals = numbers.clone().try_fold(0, |decimals, number| {
        (decimals..POWERS_OF_TEN.len()).find(|decimals| scaled_integer(*number, *decimals).is_some())
    })?;
    numbers.clone().all(|number| scaled_integer(*number, decimals).is_some()).then_some(decimals)
}

/// The number times 10^`decimals`, if that is an integer and round-trips exactly.
#[inline]
fn scaled_integer(number: f64, decimals: usize) -> Option<i64> {
    let moved = number * POWERS_OF_TEN[decimals];
    let integer = (moved + 0.5f64.copysign(moved)) as i64;
    let same = (integer as f64 / POWERS_OF_TEN[decimals]).to_bits() == number.to_bits();
    (same && moved.abs() < INTEGER_MAX).then_some(integer)
}

/// The number with this many decimal places, if it can be written so.
pub(super) fn rounded(number: f64, decimals: usize) -> Option<f64> {
    let ten = POWERS_OF_TEN.get(decimals)?;
    let moved = number * ten;
    (moved.abs() < INTEGER_MAX).then(|| moved.round() / ten)
}

/// The distinct integers in order, each input's rank among them, and their count; `None` if that cannot be shorter.
fn ranked(integers: &[i64]) -> Option<(Column, Column, usize)> {
    if integers.len() < 4 || integers.iter().all(|integer| *integer == integers[0]) {
        return None;
    }

    let mut different = integers.to_vec();
    different.sort_unstable();
    different.dedup();
    if different.len() < 2 || different.len() * 2 > integers.len() {
        return None;
    }

    let ranks: Vec<i64> =
        integers.iter().map(|integer| different.partition_point(|other| other < integer) as i64).collect();
    Some((Column::of(&different), Column::of(&ranks), different.len()))
}

/// Bits of a floating-point number as an integer that has the same order, and back.
fn ordered(bits: i64) -> i64 {
    bits ^ ((bits >> 63) as u64 >> 1) as i64
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn packed(numbers: &[f64]) -> Vec<u8> {
        let mut bits = Writer::default();
        put(&[numbers.to_vec()], &mut bits);
        bits.finish()
    }

    fn check(numbers: &[f64]) {
        let bytes = packed(numbers);
        let [back] = take(&mut Reader::new(&bytes), &Window::all(numbers.len())).unwrap();
        let bits = |numbers: &[f64]| numbers.iter().map(|n| n.to_bits()).collect::<Vec<_>>();
        assert_eq!(bits(&back), bits(numbers), "{numbers:?}");
    }

    proptest! {
        #[test]
        fn any_numbers_come_back(numbers in prop::collection::vec(any::<f64>(), 0..100)) {
            check(&numbers);
        }

        #[test]
        fn decimals_come_back(places in 0usize..14, numbers in prop::collection::vec(-99_999i64..99_999, 1..200)) {
            let ten = 10f64.powi(places as i32);
            check(&numbers.iter().map(|n| *n as f64 / ten).collect::<Vec<_>>());
        }
    }

    #[test]
    fn extremes_come_back_alone_and_beside_others() {
        let extremes = [-0.0, 0.0, 1e308, -1e308, f64::MIN_POSITIVE, 5e-324, 4503599627370497.5, 0.1 + 0.2, 1e15];
        for extreme in extremes {
            check(&[extreme]);
            check(&[21.5, extreme, 21.25]);
        }
        check(&extremes);
    }

    #[test]
    fn few_different_numbers_take_few_bits_wherever_they_lie() {
        let levels = [2.62796, 2.63964, 2.6514, 2.66332];
        let numbers: Vec<f64> = (0..1000usize).map(|i| levels[(i / 7) % 4]).collect();
        assert!(packed(&numbers).len() < 250, "{}", packed(&numbers).len());
    }
}
