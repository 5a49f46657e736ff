//! Finds two different readings for one channel and time, of which a history would keep only one.
//!
//! A channel whose rows are sorted by time needs no memory. The others are read again and sorted, a subset of their
//! timestamps per pass, so that memory stays bounded whatever the size of the table.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use crate::verbs::import::source::{Row, Source};
use crate::verbs::import::wall;
use sensorctl_api::rfc3339;
use sensorctl_formats::logger::{LoggerError, MixedLabels};
use sensorctl_values::id::Channel;
use sensorctl_values::lookup::Lookup;

/// Maximum readings sorted per pass, 16 bytes each.
const SORTED_MAX: u64 = 2_000_000;
/// Limit on skipped conflicts. This many indicate several sensors in one channel, so the import fails.
const SKIPPED_MAX: usize = 10_000;
/// Maximum further columns listed in a message.
const LISTED_MAX: usize = 3;

/// Conflict detection state for the rows read so far.
#[derive(Default)]
pub(super) struct Conflicts {
    channels: Lookup<Channel, Sequence>,
    /// The first conflicts between neighbouring rows of a channel.
    found: BTreeSet<(i64, Channel)>,
}

/// The rows of one channel.
#[derive(Default)]
struct Sequence {
    rows: u64,
    last: Option<Row>,
    rises: bool,
    falls: bool,
}

/// Why a table fails the check that precedes an import. Nothing has been written.
#[derive(Debug, thiserror::Error)]
pub(super) enum CheckError {
    #[error(transparent)]
    Unreadable(#[from] LoggerError),
    #[error("it has changed while it was read")]
    Changed,
    #[error("{0}")]
    Conflict(Box<Conflict>),
    #[error(transparent)]
    MixedLabels(MixedLabels),
}

/// Two different readings for one channel and time.
#[derive(Debug)]
pub(super) struct Conflict {
    rows: [Row; 2],
    /// The columns that may tell their sensors apart, the likeliest first.
    columns: Vec<String>,
}

impl Conflicts {
    /// Checks the next row. Returns the number of its channel, in the order in which channels first appear.
    pub(super) fn add(&mut self, row: &Row) -> usize {
        let index = self.channels.position(&row.channel).unwrap_or_else(|| {
            self.channels.insert(row.channel.clone(), Sequence::default());
            self.channels.items().len() - 1
        });
        let sequence = self.channels.value_at(index);
        sequence.rows += 1;

        let last = sequence.last.get_or_insert_with(|| row.clone());
        sequence.rises |= row.time_ms > last.time_ms;
        sequence.falls |= row.time_ms < last.time_ms;
        if row.time_ms == last.time_ms && row.reading != last.reading && self.found.len() < SKIPPED_MAX {
            self.found.insert((row.time_ms, row.channel.clone()));
        }

        last.time_ms = row.time_ms;
        // Most readings differ from the one before only in their value, and need no copy.
        last.reading.value = row.reading.value;
        if last.reading != row.reading {
            last.reading = row.reading.clone();
        }
        index
    }

    /// Ends the search, after all rows were added. Returns the conflicts, if the source may skip them.
    ///
    /// # Errors
    /// Which lines are in conflict, and how to resolve it; or why the file cannot be read.
    pub(super) fn check(mut self, source: &mut Source) -> Result<BTreeSet<(i64, Channel)>, CheckError> {
        if self.found.is_empty() || source.skips_conflicts {
            self.found.extend(self.among_unsorted(source, SORTED_MAX)?);
        }
        match self.found.first() {
            Some((time_ms, channel)) if !source.skips_conflicts || self.found.len() >= SKIPPED_MAX => {
                Err(CheckError::Conflict(Box::new(find_rows(source, channel, *time_ms)?)))
            }
            _ => Ok(self.found),
        }
    }

    /// Finds the conflicts in the channels whose rows are not sorted by time. Sorts about `at_once` readings per pass.
    pub(super) fn among_unsorted(
        &self,
        source: &mut Source,
        at_once: u64,
    ) -> Result<BTreeSet<(i64, Channel)>, LoggerError> {
        let unsorted = self.channels.items().iter().filter(|(_, sequence)| sequence.rises && sequence.falls);
        let mut channels: Vec<&Channel> = unsorted.clone().map(|(channel, _)| channel).collect();
        channels.sort();
        let shares = unsorted.map(|(_, sequence)| sequence.rows).sum::<u64>().div_ceil(at_once);

        let mut found = BTreeSet::new();
        for share in 0..shares {
            // The channel's index, the time and the fingerprint of each reading in this share.
            let mut seen: Vec<(u32, i64, u32)> = Vec::new();
            source.read(|row| {
                if let Ok(row) = row
                    && let Ok(channel) = channels.binary_search(&&row.channel)
                    && hash((channel, row.time_ms)) % shares == share
                {
                    seen.push((channel as u32, row.time_ms, fingerprint(row)));
                }
                true
            })?;

            seen.sort_unstable();
            for pair in seen.windows(2).filter(|two| (two[0].0, two[0].1) == (two[1].0, two[1].1) && two[0] != two[1]) {
                found.insert((pair[0].1, channels[pair[0].0 as usize].clone()));
                if !source.skips_conflicts || found.len() >= SKIPPED_MAX {
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }
}

/// Reads the table again for the two rows of a conflict.
fn find_rows(source: &mut Source, channel: &Channel, time_ms: i64) -> Result<Conflict, CheckError> {
    let mut rows: Vec<Row> = Vec::new();
    source.read(|row| {
        if let Ok(row) = row
            && row.time_ms == time_ms
            && row.channel == *channel
            && rows.first().is_none_or(|first| fingerprint(first) != fingerprint(row))
        {
            rows.push(row.clone());
        }
        rows.len() < 2
    })?;

    let rows: [Row; 2] = rows.try_into().map_err(|_| CheckError::Changed)?;
    let columns = source.distinguishing_columns([rows[0].line, rows[1].line])?;
    Ok(Conflict { rows, columns })
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b] = &self.rows;
        let remedy = match &self.columns[..] {
            [] => "No column tells them apart: remove one, leave both out with --skip-unreadable, or see --time and \
             --timezone if their times should differ"
                .into(),
            [first, others @ ..] => {
                let others = &others[..others.len().min(LISTED_MAX)];
                let also = if others.is_empty() {
                    String::new()
                } else {
                    format!(" (they also differ in {})", others.join(", "))
                };
                format!("If the column {first} tells their sensors apart, pass --sensor-column {first:?}{also}")
            }
        };

        let time = rfc3339(wall(a.time_ms));
        let values =
            [a, b].map(|row| row.reading.value.map_or("no value".to_owned(), |value| value.to_string())).join(" and ");
        write!(
            f,
            "lines {} and {} have two readings for {} at {time}, {values}; nothing was written. {remedy}",
            a.line, b.line, a.channel
        )
    }
}

/// A hash of the reading, for equality checks.
fn fingerprint(row: &Row) -> u32 {
    let reading = &row.reading;
    // Adding zero makes -0 the same as 0.
    let numbers = [reading.value, reading.sigma].map(|number| number.map(|number| (number + 0.0).to_bits()));
    hash((numbers, &reading.unit, reading.quality, &reading.note)) as u32
}

pub(super) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
