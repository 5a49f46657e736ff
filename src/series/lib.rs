//! Time series: raw samples, rollup rows, and the blocks in which both are sealed.
//!
//! This crate only defines the data and its encoding. Placement and storage are decided elsewhere.
//!
//! Invariant: what was packed comes back bit for bit, in this version and in all later ones.

pub mod block;
mod declared;
mod due;
pub mod rows;
mod rollup;
mod sample;
mod versions;
mod seal;
mod quantity;
mod profile;
mod summarizer;
mod tally;
mod payload;
mod picker;
mod directory;
mod numbers;
mod column;
mod window;
mod bits;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;

pub use block::{Header, Kind, Sealed};
pub use due::{Due, Mark, due};
pub use payload::{count, has_channel, hash_names};
pub use picker::Picker;
pub use rows::{Row, Span, Summary, merge_chain};
pub use sample::Sample;
pub use {
    declared::Declared,
    due::all_due,
    profile::{KindOrigin, Profile},
    quantity::Quantity,
    rollup::{coarser, coarser_by, rows, rows_by},
    rows::detail::{Detail, has_details, has_tallies},
    seal::seal,
    summarizer::{Summarizer, is_fall, is_jump},
    tally::Tally,
    versions::resolve,
};

use rows::detail;
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::time::Wall;

/// A channel and the gateway whose sensor it is: a gateway also keeps readings of others.
pub type Source = (NodeId, Channel);
/// Samples of each channel: ascending, one for each time.
pub type Series = BTreeMap<Source, Vec<Sample>>;
/// Rows of each channel: ascending, one for each minute or hour.
pub type Table = BTreeMap<Source, Vec<Row>>;

/// Why bytes cannot be decoded. Nothing was returned; fetch the block from another replica, unless its format is
/// unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SeriesError {
    /// Written by a later version of this program, which can read it.
    #[error("history is in format {0}, which this version does not know; a newer one does")]
    Format(u8),
    /// Rows where samples were asked for, or the other way round: the caller is at fault.
    #[error("the history response has records that were not requested")]
    Kind,
    /// The bytes end too early.
    #[error("history is cut short")]
    Cut,
    /// The bytes are invalid in every version.
    #[error("history is corrupt: {0} is impossible")]
    Malformed(&'static str),
    /// The record count is too large for the payload's size.
    #[error("history claims more records than {bytes} bytes may hold")]
    TooMany { bytes: usize },
}

/// A timestamped record. A channel has at most one per timestamp.
pub trait Dated {
    /// When it was measured; of a row, when its minute or hour begins.
    fn time(&self) -> Wall;
}

/// Encodes samples. Unsorted ones are sorted first, see [`arrange`]; empty channels are omitted. Takes linear time,
/// except for sorting each channel's distinct values.
pub fn pack(series: &Series) -> Vec<u8> {
    payload::pack(series)
}

/// Reads the samples of the wanted channels; the others cost no more than their names.
///
/// Any bytes are safe to read. Memory is bounded by their number: 2^18 samples, and four more for each byte.
pub fn unpack(bytes: &[u8], wanted: impl FnMut(&NodeId, &Channel) -> bool) -> Result<Series, SeriesError> {
    payload::unpack(bytes, wanted)
}

/// Encodes rows, as [`pack`] does samples.
pub fn pack_rows(table: &Table) -> Vec<u8> {
    let mut bytes = payload::pack(table);
    detail::append(table, &mut bytes);
    bytes
}

/// Reads the rows of the wanted channels, as [`unpack`] does samples.
pub fn unpack_rows(bytes: &[u8], mut wanted: impl FnMut(&NodeId, &Channel) -> bool) -> Result<Table, SeriesError> {
    let mut table = Table::new();
    each_rows(bytes, &mut wanted, None, |source, rows| drop(table.insert(source, rows)))?;
    Ok(table)
}

/// Calls `take` with each wanted channel's samples in a time range.
///
/// # Errors
/// As [`unpack`]. Earlier channels were given by then.
pub fn each_samples(
    bytes: &[u8],
    wanted: impl FnMut(&NodeId, &Channel) -> bool,
    within: Range<Wall>,
    mut take: impl FnMut(Source, Vec<Sample>),
) -> Result<(), SeriesError> {
    let mut all = payload::channels(bytes, payload::named(wanted), Some(within))?;
    all.try_for_each(|found| found.map(|(source, samples)| take(source, samples)))
}

/// Like [`each_samples`], but for rows.
pub fn each_rows(
    bytes: &[u8],
    wanted: impl FnMut(&NodeId, &Channel) -> bool,
    within: Option<Range<Wall>>,
    mut take: impl FnMut(Source, Vec<Row>),
) -> Result<(), SeriesError> {
    let (rows, details) = detail::split(bytes).map_or((bytes, None), |(rows, details)| (rows, Some(details)));

    // Details are read right after the rows, so they belong to the channel read last.
    let current = core::cell::RefCell::new(None::<Source>);
    let is_current = |node: &NodeId, channel: &Channel| {
        current.borrow().as_ref().is_some_and(|source| (&source.0, &source.1) == (node, channel))
    };
    let details =
        details.map(|bytes| payload::channels::<(Wall, Detail)>(bytes, payload::named(is_current), within.clone()));
    let mut details = details.transpose()?;

    for found in payload::channels::<Row>(rows, payload::named(wanted), within)? {
        let (source, mut rows) = found?;
        current.replace(Some(source.clone()));
        if let Some(details) = &mut details {
            let (_, details) = details.next().ok_or(SeriesError::Malformed("the details of rows"))??;
            for (row, (_, detail)) in rows.iter_mut().zip(details) {
                row.detail = Some(detail);
            }
        }
        take(source, rows);
    }
    Ok(())
}

/// Sorts records by time. For equal times, the last one wins.
pub fn arrange<T: Dated>(records: &mut Vec<T>) {
    records.sort_by_key(Dated::time);
    records.dedup_by(|later, existing| {
        let same = later.time() == existing.time();
        if same {
            std::mem::swap(later, existing);
        }
        same
    });
}

/// Merges another history's samples or rows. For the same channel and time, the existing record wins.
///
/// Both must be in order. Takes linear time.
pub fn merge<T: Dated>(into: &mut BTreeMap<Source, Vec<T>>, other: BTreeMap<Source, Vec<T>>) {
    for (source, theirs) in other {
        let ours = into.entry(source).or_default();
        // Records that are all newer than ours, as in the next block, are just appended.
        if ours.last().zip(theirs.first()).is_none_or(|(ours, theirs)| ours.time() < theirs.time()) {
            ours.extend(theirs);
            continue;
        }

        let mut theirs = theirs.into_iter().peekable();
        let mut merged = Vec::with_capacity(ours.len() + theirs.len());
        for own in ours.drain(..) {
            while let Some(earlier) = theirs.next_if(|their| their.time() < own.time()) {
                merged.push(earlier);
            }
            theirs.next_if(|their| their.time() == own.time());
            merged.push(own);
        }
        merged.extend(theirs);
        *ours = merged;
    }
}
