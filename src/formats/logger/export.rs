//! The CSV that `get -o csv` writes: each row a whole reading, with the name of its channel.

use crate::columns::position;
use crate::logger::cell::Content;
use crate::parse_quality;
use crate::table::Cells;
use sensorctl_series::Sample;
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::time::Wall;

/// The columns of an export.
#[derive(Clone, Copy)]
pub(super) struct Export {
    pub time: usize,
    pub node: usize,
    pub channel: usize,
    pub value: usize,
    unit: usize,
    sigma: usize,
    quality: usize,
    note: usize,
    /// Filled in rows that sum up readings.
    count: Option<usize>,
    /// What summaries depend on. Exports of 0.1.1 and older lack both.
    pub interval: Option<usize>,
    kind: Option<usize>,
}

/// Why a row of an export is not a reading.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExportError {
    #[error("the row is a summary, not a reading: export the readings, without --every")]
    Summary,
    #[error("{text:?} is not a number")]
    Switch { text: String },
    /// The reason of a [`Content`] that is no number.
    #[error("{0}")]
    NotANumber(String),
    #[error("quality {word:?} is not one of good, uncertain, bad")]
    UnknownQuality { word: String },
    #[error("a reading without a value must be of quality bad")]
    NoValue,
    #[error("{text:?} is not an interval; write a number of seconds")]
    Interval { text: String },
    #[error("kind {word:?} is not one of amount, counter, sum")]
    UnknownKind { word: String },
}

impl Export {
    /// The columns, if this is the header of an export.
    pub(super) fn of(header: &[String]) -> Option<Self> {
        let column = |name| position(header, name);
        Some(Self {
            time: column("time")?,
            node: column("node")?,
            channel: column("channel")?,
            value: column("value")?,
            unit: column("unit")?,
            sigma: column("sigma")?,
            quality: column("quality")?,
            note: column("note")?,
            count: column("count"),
            interval: column("interval_s"),
            kind: column("kind"),
        })
    }

    /// Whether the row stands for a reading that was struck out.
    pub(super) fn is_struck(&self, cells: &Cells<'_>) -> bool {
        cells.text(self.note) == Sample::STRUCK_NOTE
    }

    /// The reading of a row. `number` reads a cell.
    pub(super) fn reading(&self, cells: &Cells<'_>, number: impl Fn(usize) -> Content) -> Result<Reading, ExportError> {
        if self.count.is_some_and(|count| !cells.text(count).is_empty()) {
            return Err(ExportError::Summary);
        }

        let number = |column| match number(column) {
            Content::Number { value, .. } => Ok(Some(value)),
            Content::Nothing(_) => Ok(None),
            Content::Switch(_) => Err(ExportError::Switch { text: cells.text(column).into_owned() }),
            Content::Ambiguous(why) | Content::Text { why, .. } => Err(ExportError::NotANumber(why)),
        };

        let word = cells.text(self.quality);
        let quality = parse_quality(&word.to_ascii_lowercase());
        let quality = quality.ok_or_else(|| ExportError::UnknownQuality { word: word.to_string() })?;
        let value = number(self.value)?;
        let sigma = number(self.sigma)?;
        if value.is_none() && quality != Quality::Bad {
            return Err(ExportError::NoValue);
        }

        let unit = text_of(cells.verbatim(self.unit).trim());
        let note = text_of(&cells.verbatim(self.note));
        let interval_s = self.interval.map_or(Ok(None), |column| match number(column)? {
            Some(seconds) if seconds < 0.0 => Err(ExportError::Interval { text: cells.text(column).into_owned() }),
            seconds => Ok(seconds.map(|seconds| seconds.ceil() as u32)),
        })?;
        let kind = self.kind.and_then(|column| text_of(&cells.text(column))).map(|word| {
            serde_json::from_value(word.to_lowercase().into()).map_err(|_| ExportError::UnknownKind { word })
        });
        let kind = kind.transpose()?;
        Ok(Reading { value, unit, sigma, quality, note, interval_s, kind, ..Reading::new(0.0, Wall::from_millis(0)) })
    }
}

/// The text of a cell, unless it is blank.
fn text_of(cell: &str) -> Option<String> {
    Some(unescaped(cell).to_owned()).filter(|text| !text.trim().is_empty())
}

/// A cell without the apostrophe that keeps a spreadsheet from taking it for a formula.
pub(crate) fn unescaped(cell: &str) -> &str {
    let Some(text) = cell.strip_prefix('\'') else { return cell };
    let is_formula =
        text.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']) && text.parse::<f64>().is_err();
    if is_formula { text } else { cell }
}
