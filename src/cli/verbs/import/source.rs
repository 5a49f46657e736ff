//! The table that `import` reads.

use std::collections::BTreeSet;
use std::path::Path;

use crate::verbs::import::latest_ms;
use sensorctl_formats::logger::{LeftOut, Logger, LoggerError, MixedLabels, Options, SkippedRows, UnreadableRow};
use sensorctl_values::id::Channel;
use sensorctl_values::reading::ReadingError;

pub(super) use sensorctl_formats::logger::Row;

/// Maximum columns listed in a remark.
const LISTED_MAX: usize = 20;

/// A table of readings.
pub(super) struct Source {
    logger: Logger,
    /// Whether conflicting readings of one channel and time count as unreadable instead of failing the import.
    pub skips_conflicts: bool,
    /// The conflicts found so far.
    pub conflicts: BTreeSet<(i64, Channel)>,
}

/// Why a row is not imported. The other rows can be.
#[derive(Debug, thiserror::Error)]
pub(super) enum RefusedRow {
    #[error(transparent)]
    Unreadable(UnreadableRow),
    #[error("line {line}: its time is in the future: check --timezone and --date-order")]
    Future { line: u64 },
    #[error("line {line}: {channel} has another value for this time too")]
    Conflict { line: u64, channel: Channel },
    #[error("line {line}: {error}")]
    Invalid { line: u64, error: ReadingError },
}

impl Source {
    /// Opens and scans a table.
    ///
    /// # Errors
    /// Why it cannot be read, with a hint.
    pub(super) fn open(path: &Path, options: Options) -> Result<Self, LoggerError> {
        Logger::open_with(path, options).map(|logger| Self {
            logger,
            skips_conflicts: false,
            conflicts: BTreeSet::new(),
        })
    }

    /// Passes each reading to `take` until it returns false. Rows that a gateway would reject are passed as errors.
    pub(super) fn read(&mut self, mut take: impl FnMut(Result<&Row, RefusedRow>) -> bool) -> Result<(), LoggerError> {
        let latest_ms = latest_ms();
        let check = |row: &Row| {
            let line = row.line;
            if row.time_ms > latest_ms {
                return Err(RefusedRow::Future { line });
            }
            if !self.conflicts.is_empty() && self.conflicts.contains(&(row.time_ms, row.channel.clone())) {
                return Err(RefusedRow::Conflict { line, channel: row.channel.clone() });
            }
            row.reading.check().map_err(|error| RefusedRow::Invalid { line, error })
        };

        self.logger.read_rows(|row| {
            if let Ok(row) = row
                && let Err(why) = check(row)
            {
                return take(Err(why));
            }
            take(row.map_err(RefusedRow::Unreadable))
        })
    }

    /// The column or sensor whose values a channel has.
    pub(super) fn origin(&self, channel: &Channel) -> String {
        self.logger.origin(channel).map_or_else(|| channel.to_string(), ToOwned::to_owned)
    }

    /// The logger's time zone, if it had to be assumed.
    pub(super) fn assumed_zone(&self) -> Option<String> {
        self.logger.assumed_zone()
    }

    /// The zone that the table states, if it differs from this machine's.
    pub(super) fn stated_zone(&self) -> Option<String> {
        self.logger.differing_zones().map(|[stated, _]| stated)
    }

    /// Whether the rows have their marks, and their sensors' intervals.
    pub(super) fn is_full_export(&self) -> bool {
        self.logger.is_full_export()
    }

    /// Why a channel may have the values of several sensors, if so.
    pub(super) fn mixed_labels(&self) -> Option<&MixedLabels> {
        self.logger.mixed_labels()
    }

    /// The first row that is not valid in the table's encoding.
    pub(super) fn invalid_text(&self) -> Option<UnreadableRow> {
        self.logger.invalid_text()
    }

    /// Whether the name of a sensor has a no-break space.
    pub(super) fn has_no_break_spaces(&self) -> bool {
        self.logger.has_no_break_spaces()
    }

    /// The input that maps to no channel.
    pub(super) fn left_out(&self) -> Vec<LeftOut> {
        self.logger.left_out()
    }

    /// The numbers of rows that yield no reading and no error, each with the reason.
    pub(super) fn skipped_rows(&self) -> impl Iterator<Item = (u64, &'static str)> {
        let SkippedRows { above_header, headings, without_value, struck } = self.logger.skipped_rows();
        let all = [
            (above_header, "above the header"),
            (headings, "a remark or a repeated header"),
            (without_value, "no value"),
            (struck, "struck out"),
        ];
        all.into_iter().filter(|(count, _)| *count > 0)
    }

    /// A sentence for each channel whose integers are rounded.
    pub(super) fn roundings(&self) -> Vec<String> {
        self.logger.roundings()
    }

    /// The columns that may tell apart the sensors of two lines, the likeliest first.
    pub(super) fn distinguishing_columns(&self, lines: [u64; 2]) -> Result<Vec<String>, LoggerError> {
        self.logger.distinguishing_columns(lines)
    }

    /// What the user should know before anything is written.
    pub(crate) fn remarks(&self) -> Vec<String> {
        let mut remarks = Vec::new();
        if let Some(zone) = self.assumed_zone() {
            remarks.push(format!("times without a zone are read as {zone} time (--timezone)"));
        }
        if let Some([stated, machine]) = self.logger.differing_zones() {
            remarks.push(format!(
                "times are read as {stated} time, as the file states, and not as this machine's {machine} time (--timezone)"
            ));
        }

        let left_out = self.left_out();
        for column in left_out.iter().take(LISTED_MAX) {
            remarks.push(format!("left out {}: {}", column.name, column.why));
        }
        if left_out.len() > LISTED_MAX {
            remarks.push(format!("left out {} more", left_out.len() - LISTED_MAX));
        }

        for (count, why) in self.skipped_rows() {
            remarks.push(format!("left out {count} {}: {why}", if count == 1 { "row" } else { "rows" }));
        }
        for column in self.logger.percent_columns().iter().take(LISTED_MAX) {
            remarks
                .push(format!("{column}: cells that are formatted as percent are multiplied by 100, so 0.45 is 45 %"));
        }
        remarks.extend(self.roundings());
        remarks
    }
}
