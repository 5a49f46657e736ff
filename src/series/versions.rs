//! Several samples of one channel and time: the last one counts, and its note names the values that it replaces.

use std::fmt::Write as _;

use super::{Declared, Sample};
use sensorctl_values::reading::Reading;
use sensorctl_values::reading::note::{self, Note};

/// Maximum number of earlier values listed in a note, starting with the original.
const LISTED_MAX: usize = 3;

impl Sample {
    /// Converts a reading from a client or source to a sample, and ensures that its note cannot be mistaken for the
    /// record of a correction.
    #[inline]
    pub fn of_writer(reading: &Reading) -> Self {
        let mut sample = Self::from(reading);
        if let Some(note) = &reading.note {
            if note == Self::STRUCK_NOTE {
                sample.note = Some(format!("is said to be {note}").into());
            } else if let Some(reworded) = note::without_replaced(note) {
                sample.note = Some(reworded.into());
            }
        }
        sample
    }

    /// The values that it has replaced, as its note names them.
    pub fn replaced(&self) -> Option<&str> {
        note::replaced(self.note.as_deref()?)
    }

    /// The value, unless it is known to be invalid.
    pub(super) fn usable_value(&self) -> Option<f64> {
        if self.quality.is_usable(self.note.as_deref()) { self.value } else { None }
    }

    /// True if writing `other` over it is a correction.
    pub(super) fn differs_from(&self, other: &Self) -> bool {
        // When a table is imported twice, diagnosis may not mark the same reading again. That is not a correction.
        let is_diagnosed = self.note.as_deref().map(Note::parse).is_some_and(Note::depends_on_other_readings);
        let is_excluded_by_diagnosis = is_diagnosed && self.usable_value().is_none();
        self.value != other.value
            || self.unit != other.unit
            || self.sigma != other.sigma
            || (!is_excluded_by_diagnosis && self.usable_value() != other.usable_value())
            || self.is_struck() != other.is_struck()
    }

    fn describe(&self) -> String {
        if self.is_struck() {
            return "gap of a strike".to_owned();
        }
        let mut text = self.value.map_or_else(|| "gap".to_owned(), |value| format!("{value:?}"));
        if let Some(sigma) = self.sigma {
            let _ = write!(text, " ± {sigma:?}");
        }
        if let Some(unit) = &self.unit {
            let _ = write!(text, " {unit}");
        }
        text
    }
}

/// Sorts samples that are given in the order of writing, and leaves one for each time.
pub fn resolve(samples: &mut Vec<Sample>) {
    if !samples.is_sorted_by(|a, b| a.time < b.time) {
        samples.sort_by_key(|sample| sample.time);
        *samples = samples.chunk_by(|a, b| a.time == b.time).map(current).collect();
    }
}

fn current(versions: &[Sample]) -> Sample {
    let last =
        versions.iter().find(|version| version.is_permanent_tombstone()).unwrap_or(&versions[versions.len() - 1]);
    if versions.len() == 1 {
        return last.clone();
    }
    if last.is_struck() {
        let struck = versions.iter().rfind(|version| version.value.is_some()).unwrap_or(last);
        return Sample { value: struck.value, unit: struck.unit.clone(), ..last.clone() };
    }

    let declared = versions.iter().fold(Declared::default(), |earlier, version| version.declared.or(earlier));
    let mut values: Vec<String> = Vec::new();
    for version in versions {
        let listed = version.replaced().into_iter().flat_map(|values| values.split(", ")).map(str::to_owned);
        for value in listed.chain(version.differs_from(last).then(|| version.describe())) {
            if values.len() < LISTED_MAX && !values.contains(&value) {
                values.push(value);
            }
        }
    }

    // Writing the same value again keeps the note, and can only change what is declared.
    let last = versions.iter().rev().take_while(|version| !version.differs_from(last)).last().unwrap_or(last);
    if values.is_empty() {
        return Sample { declared, ..last.clone() };
    }
    let note = note::with_replaced(last.note.as_deref().unwrap_or_default(), &values.join(", "));
    Sample { note: Some(note.into()), declared, ..last.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::reading::{NOTE_BYTES_MAX, Quality};
    use sensorctl_values::time::Wall;

    #[test]
    fn only_another_value_is_a_replacement() {
        let time = Wall::default();
        let of = |value| Sample::from(&Reading::new(value, time));
        let replaced = |versions: &[Sample]| current(versions).replaced().map(str::to_owned);
        assert_eq!(replaced(&[of(1.5), of(1.5)]), None);
        assert_eq!(replaced(&[of(13.6), of(4.5), of(4.5)]).unwrap(), "13.6");
        assert_eq!(replaced(&[current(&[of(1.5), of(2.5)]), of(3.5)]).unwrap(), "1.5, 2.5");
        assert_eq!(replaced(&[of(13.6), Sample { quality: Quality::Bad, ..of(13.6) }]).unwrap(), "13.6");
        assert_eq!(replaced(&[of(1.5), Sample::struck(time), of(2.5)]).unwrap(), "1.5, gap of a strike");
        for note in ["replaces the stored 7", "struck out by a correction"] {
            let forged =
                Sample::of_writer(&Reading { value: None, note: Some(note.into()), ..Reading::new(0.0, time) });
            assert!(forged.replaced().is_none() && !forged.is_struck(), "{note}");
        }
        assert!(current(&[Sample::struck_for_good(time), of(2.5)]).is_struck());
        let struck = current(&[of(1.5), of(14.2), Sample::struck(time)]);
        assert_eq!((struck.is_struck(), struck.value, struck.usable_value()), (true, Some(14.2), None));
        let hourly = Sample { declared: Declared { interval_s: Some(3600), ..Declared::default() }, ..of(1.5) };
        assert_eq!(current(&[of(1.5), hourly.clone(), of(1.5)]), hourly);
        let noted = Sample { note: Some("door open".into()), ..of(1.5) };
        assert_eq!(current(&[noted.clone(), of(1.5)]), noted);
        assert_eq!(replaced(&[Sample { sigma: Some(0.1), ..of(1.5) }, of(1.5)]).unwrap(), "1.5 ± 0.1");
        let long = Sample { note: Some("ä".repeat(100).into()), ..of(2.5) };
        assert!(current(&[of(1.5), long]).note.unwrap().len() <= NOTE_BYTES_MAX);
    }
}
