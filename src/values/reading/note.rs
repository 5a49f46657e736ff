//! The notes that the program writes on readings and rows of the history, and reads again.
//!
//! A note is text on the wire and in stores, so all wordings here are released and must stay. No other module searches
//! a note.

use std::fmt;

use crate::reading::NOTE_BYTES_MAX;
use crate::reading::fault::Fault;

/// Separates the parts of a note.
const SEPARATOR: &str = "; ";
/// The text of a [`Note::Mean`] before, between and after its two values.
const MEAN: [&str; 3] = ["no reading: the mean of ", " in this ", ", which are no longer kept"];
/// Prefix of the last part of a replacement's note.
const REPLACES: &str = "replaces the stored ";
/// Substituted for `REPLACES` in notes from writers, as in an imported export. Must not make the note longer.
const CLAIMED: &str = "is said to replace ";

/// The note of a value that a bridge may have repeated from its cache, and whose age is unknown.
pub const CACHED: &str = "its bridge may have it from its cache";

/// What the beginning of a note says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Note<'a> {
    /// A fault with its evidence, as diagnosis writes it: `stuck: the same value for 2 h`.
    Diagnosed(Fault, &'a str),
    /// Only the name of a fault.
    Named(Fault),
    /// The row is the mean of an hour or else a minute, whose readings are deleted.
    Mean { count: u64, is_hour: bool },
    /// Any other text, which is only for people.
    Text(&'a str),
}

impl<'a> Note<'a> {
    pub fn parse(text: &'a str) -> Self {
        let (word, why) = text.split_once(':').map_or((text, None), |(word, why)| (word, Some(why)));
        match (Fault::ALL.into_iter().find(|fault| fault.as_str() == word), why) {
            (Some(fault), Some(why)) => Self::Diagnosed(fault, why.trim_prefix(' ')),
            (Some(fault), None) => Self::Named(fault),
            (None, _) => Self::parse_mean(text).unwrap_or(Self::Text(text)),
        }
    }

    /// Each part of a note that has several, such as that of a summary.
    pub fn parts(text: &'a str) -> impl Iterator<Item = Self> {
        text.split(SEPARATOR).map(Self::parse)
    }

    /// The fault that it names.
    pub fn fault(self) -> Option<Fault> {
        match self {
            Self::Diagnosed(fault, _) | Self::Named(fault) => Some(fault),
            Self::Mean { .. } | Self::Text(_) => None,
        }
    }

    /// Whether it names a [statistical](Fault::is_statistical) fault.
    pub fn is_statistical(self) -> bool {
        self.fault().is_some_and(Fault::is_statistical)
    }

    /// Whether diagnosis has found a drift. The value is then what the sensor measures, so it can be calibrated.
    pub fn is_drift(self) -> bool {
        matches!(self, Self::Diagnosed(Fault::Drift, _))
    }

    /// Whether diagnosis has made the value unusable because of other readings. It may not do so again when the same
    /// reading is written twice.
    pub fn depends_on_other_readings(self) -> bool {
        matches!(self, Self::Diagnosed(Fault::Stuck | Fault::Battery, _))
    }

    fn parse_mean(text: &str) -> Option<Self> {
        let (count, rest) = text.strip_prefix(MEAN[0])?.split_once(MEAN[1])?;
        let (length, _) = rest.split_once(MEAN[2])?;
        Some(Self::Mean { count: count.parse().ok()?, is_hour: length == "hour" })
    }
}

impl fmt::Display for Note<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Diagnosed(fault, why) => write!(f, "{}: {why}", fault.as_str()),
            Self::Named(fault) => f.write_str(fault.as_str()),
            Self::Mean { count, is_hour } => {
                write!(f, "{}{count}{}{}{}", MEAN[0], MEAN[1], if is_hour { "hour" } else { "minute" }, MEAN[2])
            }
            Self::Text(text) => f.write_str(text),
        }
    }
}

/// The words before a note's first punctuation, which estimates give as the reason for leaving the reading out.
///
/// Unlike [`Note::parse`], this takes `spike, door open` for a spike. Editions 1 to 5 of fusion are recomputed with it.
pub fn leading_words(note: &str) -> Option<&str> {
    let words = note.split(|c: char| !c.is_alphanumeric() && c != '-' && c != ' ').next();
    words.map(str::trim).filter(|words| !words.is_empty())
}

/// The values that a sample has replaced, as the end of its note lists them.
pub fn replaced(note: &str) -> Option<&str> {
    note.split_once(REPLACES).map(|(_, values)| values)
}

/// The note with these [`replaced`] values in place of earlier ones. It stays within the limit of a note, since an export
/// has to be importable.
pub fn with_replaced(note: &str, values: &str) -> String {
    let mut mark = format!("{REPLACES}{values}");
    mark.truncate(mark.floor_char_boundary(NOTE_BYTES_MAX * 3 / 4));
    let own = note.split(REPLACES).next().unwrap_or_default().trim_end_matches(SEPARATOR);
    let own = &own[..own.floor_char_boundary(NOTE_BYTES_MAX - mark.len() - SEPARATOR.len())];
    if own.is_empty() { mark } else { format!("{own}{SEPARATOR}{mark}") }
}

/// Rewords a writer's note that would pass for a list of [`replaced`] values. `None` for any other.
pub fn without_replaced(note: &str) -> Option<String> {
    note.contains(REPLACES).then(|| note.replace(REPLACES, CLAIMED))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: &str = "no reading: the mean of 60 in this hour, which are no longer kept";

    #[test]
    fn released_notes_are_read_and_written_alike() {
        for (text, note) in [
            ("range: below -40", Note::Diagnosed(Fault::Range, "below -40")),
            ("stuck: since 10:00", Note::Diagnosed(Fault::Stuck, "since 10:00")),
            ("spike: 1 of 9 marked, and included", Note::Diagnosed(Fault::Spike, "1 of 9 marked, and included")),
            ("noise: 3 times the usual", Note::Diagnosed(Fault::Noise, "3 times the usual")),
            ("battery: low", Note::Diagnosed(Fault::Battery, "low")),
            ("drift", Note::Named(Fault::Drift)),
            (HOUR, Note::Mean { count: 60, is_hour: true }),
            (
                "no reading: the mean of 2 in this minute, which are no longer kept",
                Note::Mean { count: 2, is_hour: false },
            ),
            ("door: open in this hour", Note::Text("door: open in this hour")),
            ("", Note::Text("")),
        ] {
            assert_eq!(Note::parse(text), note);
            assert_eq!(note.to_string(), text);
        }
    }

    #[test]
    fn a_summary_has_several_parts() {
        let text = format!("{HOUR}; spike: 1 of 60; resets: 2");
        let mean = Note::Mean { count: 60, is_hour: true };
        assert_eq!(Note::parse(&text), mean);
        let parts: Vec<Note<'_>> = Note::parts(&text).collect();
        assert_eq!(parts, [mean, Note::Diagnosed(Fault::Spike, "1 of 60"), Note::Text("resets: 2")]);
    }

    #[test]
    fn only_estimates_take_a_word_before_other_punctuation_for_a_fault() {
        assert_eq!(Note::parse("spike, door open").fault(), None);
        assert_eq!(
            ["spike, door open", "no answer: 2 s", "?"].map(leading_words),
            [Some("spike"), Some("no answer"), None]
        );
    }

    #[test]
    fn replaced_values_end_a_note_and_cannot_be_forged() {
        let note = with_replaced("drift: 1 K", "1.5");
        assert_eq!(note, "drift: 1 K; replaces the stored 1.5");
        assert_eq!(with_replaced(&note, "1.5, 2"), "drift: 1 K; replaces the stored 1.5, 2");
        assert_eq!(replaced(&with_replaced("", "7")), Some("7"));
        assert_eq!(without_replaced(&note).unwrap(), "drift: 1 K; is said to replace 1.5");
        assert!(with_replaced(&"ü".repeat(100), &"1".repeat(300)).len() <= NOTE_BYTES_MAX);
    }
}
