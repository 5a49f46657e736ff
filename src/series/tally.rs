//! What a row counts besides its values: marks, corrections, and the falls of a counter.

use super::bits::{Reader, Writer};
use super::window::Window;
use super::{Sample, SeriesError, column, numbers};
use sensorctl_values::reading::Quality;
use sensorctl_values::reading::fault::Fault;
use sensorctl_values::reading::note::Note;

/// The statistical marks, in the order in which they are stored.
const MARKS: [Fault; 3] = [Fault::Drift, Fault::Spike, Fault::Noise];

/// Part of the [`Detail`](super::Detail) of a row.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Tally {
    /// Values with each of the statistical marks.
    pub(super) marks: [u64; 3],
    /// Samples that have replaced others.
    pub replaced: u64,
    /// Samples that were struck out. Stored behind the tallies: see [`Detail`](super::Detail).
    pub struck: u64,
    /// The least and the greatest uncertain value that is left out, each in its own unit.
    pub uncertain_range: Option<(f64, f64)>,
    /// Number of drops by more than 1%.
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

    /// Adds all but the sum.
    pub(super) fn add(&mut self, mut other: Self) {
        for (own, more) in self.counts().into_iter().zip(other.counts()) {
            *own = own.saturating_add(*more);
        }
        self.uncertain_range =
            self.uncertain_range.into_iter().chain(other.uncertain_range).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
        self.struck = self.struck.saturating_add(other.struck);
    }

    fn counts(&mut self) -> [&mut u64; 5] {
        let [drift, spike, noise] = &mut self.marks;
        [drift, spike, noise, &mut self.replaced, &mut self.falls]
    }

    /// Writes a column of flags, and then the columns of the few tallies that are not empty. Two columns are zeros,
    /// and only there because the stored format has had them since 0.1.1.
    pub(super) fn put<'a>(all: impl Iterator<Item = &'a Self> + Clone, bits: &mut Writer) {
        let flags = all.clone().map(|tally| {
            i64::from(*tally != Self::default())
                | i64::from(tally.uncertain_range.is_some()) << 1
                | i64::from(tally.sum.is_some()) << 2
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

    /// Reads into the `wanted` tallies, which are those of the window.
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
            tally.uncertain_range = (flags & 2 != 0).then_some((least[at], greatest[at]));
            tally.sum = (flags & 4 != 0).then_some(sum[at]);
        }
        Ok(())
    }
}
