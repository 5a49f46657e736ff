//! The counts of a summary row, and how they are stored.
//!
//! A row summarizes a sensor's samples of a minute or longer. Besides its minimum, mean and maximum, it counts the samples
//! that a reader should know about: those that looked faulty, were corrected, or show the reset of a counter.

use super::bits::{Reader, Writer};
use super::window::Window;
use super::{Sample, SeriesError, column, numbers};
use sensorctl_values::reading::Quality;
use sensorctl_values::reading::fault::Fault;
use sensorctl_values::reading::note::Note;

/// The faults that statistics suspect, in the order in which they are stored. A value with such a *mark* still counts.
const MARKS: [Fault; 3] = [Fault::Drift, Fault::Spike, Fault::Noise];

/// The bits of a row's stored flags.
const NOT_EMPTY: i64 = 1;
const HAS_RANGE: i64 = 2;
const HAS_SUM: i64 = 4;

/// The counts of one row, which are part of its [`Detail`](super::Detail).
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Tally {
    /// The number of values with each of the [`MARKS`].
    pub(super) marks: [u64; 3],
    /// The number of samples that have replaced an earlier write for the same time.
    pub replaced: u64,
    /// The number of samples that `history strike` has struck out, so that they count nowhere else. It is stored by
    /// [`Detail`](super::Detail), and not by [`Tally::put`].
    pub struck: u64,
    /// The least and the greatest value that the summary leaves out because its quality is uncertain, each in its own unit.
    pub uncertain_range: Option<(f64, f64)>,
    /// How often the value has dropped by more than 1%. For a counter, those are its resets.
    pub falls: u64,
    /// The sum of the values. Stored only where several values of a counter or a sum are in a row.
    pub sum: Option<f64>,
}

impl Tally {
    /// The number of values with a statistical mark, and the most frequent mark.
    pub fn marked(&self) -> Option<(u64, Fault)> {
        let counted = self.marks.into_iter().zip(MARKS).filter(|(count, _)| *count > 0);
        let (_, mark) = counted.max_by_key(|(count, mark)| (*count, mark.as_str()))?;
        Some((self.marks.into_iter().fold(0, u64::saturating_add), mark))
    }

    /// The counts of a single sample.
    pub(super) fn of(sample: &Sample) -> Self {
        let replaced = sample.replaced().is_some().into();
        let mut tally = Self { replaced, struck: sample.is_struck().into(), ..Self::default() };
        if sample.quality == Quality::Uncertain {
            if sample.usable_value().is_some() {
                let fault = sample.note.as_deref().map(Note::parse).and_then(Note::fault);
                tally.marks = MARKS.map(|mark| (fault == Some(mark)).into());
            } else {
                tally.uncertain_range = sample.value.map(|value| (value, value));
            }
        }
        tally
    }

    /// Adds the counts of other samples. The caller keeps `sum`.
    pub(super) fn add(&mut self, mut other: Self) {
        for (own, more) in self.counts().into_iter().zip(other.counts()) {
            *own = own.saturating_add(*more);
        }
        self.uncertain_range =
            self.uncertain_range.into_iter().chain(other.uncertain_range).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
        self.struck = self.struck.saturating_add(other.struck);
    }

    /// The counts that have a column each, in the stored order.
    fn counts(&mut self) -> [&mut u64; 5] {
        let [drift, spike, noise] = &mut self.marks;
        [drift, spike, noise, &mut self.replaced, &mut self.falls]
    }

    /// Writes the tallies of a table's rows column by column. First come the flags of all rows. The other columns have only
    /// the few rows whose tally is not empty: the [`counts`](Self::counts), zeros, both ends of `uncertain_range`, zeros,
    /// and `sum`. The zeros mean nothing, but are part of the stored format.
    pub(super) fn put<'a>(all: impl Iterator<Item = &'a Self> + Clone, bits: &mut Writer) {
        let flags = all.clone().map(|tally| {
            i64::from(*tally != Self::default()) * NOT_EMPTY
                + i64::from(tally.uncertain_range.is_some()) * HAS_RANGE
                + i64::from(tally.sum.is_some()) * HAS_SUM
        });
        column::put(&flags.collect::<Vec<_>>(), bits);

        let mut all: Vec<Self> = all.filter(|tally| **tally != Self::default()).copied().collect();
        if all.is_empty() {
            return;
        }

        for count in 0..5 {
            column::put(&all.iter_mut().map(|tally| *tally.counts()[count] as i64).collect::<Vec<_>>(), bits);
        }
        column::put(&vec![0; all.len()], bits);

        let values: [fn(&Self) -> f64; 4] = [
            |tally| tally.uncertain_range.unwrap_or_default().0,
            |tally| tally.uncertain_range.unwrap_or_default().1,
            |_| 0.0,
            |tally| tally.sum.unwrap_or_default(),
        ];
        for value in values {
            numbers::put(&[all.iter().map(value).collect()], bits);
        }
    }

    /// Reads what [`Tally::put`] has written. `window` selects the rows to decode, and `wanted` has a tally for each of them.
    pub(super) fn take<'a>(
        wanted: impl Iterator<Item = &'a mut Self>,
        window: Window,
        bits: &mut Reader,
    ) -> Result<(), SeriesError> {
        let flags = column::take_runs(bits, window)?;
        let filled = flags.window_of(|flags| *flags != 0);
        if filled.count == 0 {
            return Ok(());
        }
        let mut all: Vec<_> = wanted.zip(flags.wanted().copied()).filter(|(_, flags)| *flags != 0).collect();

        for count in 0..5 {
            for (number, (tally, _)) in column::take_window(bits, &filled)?.into_iter().zip(&mut all) {
                *tally.counts()[count] = number as u64;
            }
        }
        column::take_window(bits, &filled)?;

        let mut value = || numbers::take::<1>(bits, &filled);
        let [[least], [greatest], _, [sum]] = [value()?, value()?, value()?, value()?];
        for (at, (tally, flags)) in all.into_iter().enumerate() {
            tally.uncertain_range = (flags & HAS_RANGE != 0).then_some((least[at], greatest[at]));
            tally.sum = (flags & HAS_SUM != 0).then_some(sum[at]);
        }
        Ok(())
    }
}
