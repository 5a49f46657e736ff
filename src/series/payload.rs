//! What a block holds, as bytes: the records of many channels, each of which can be read without the others.
//!
//! ```text
//! format, kind        a byte each
//! directory           texts, labels, and the length of all that follows: see `directory`
//! columns of times    one for all channels that were read together
//! channels            for each a column of labels, then its numbers
//! trailer             only if a sensor has an interval, a kind or a quantity: see `declared`
//! zeros               only where records take less than a quarter of a byte: see `records_max`
//! ```

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::hash::Hasher;
use std::ops::Range;

use smol_str::SmolStr;

use super::bits::{Reader, Writer};
use super::declared::{Declared, Trailer};
use super::directory::{Contents, Directory, Entry, Label, split};
use super::window::{Runs, Window};
use super::{Dated, SeriesError, Source, arrange, column};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::time::Wall;

/// The only format there is so far.
const FORMAT: u8 = 1;

/// The labels of all records of a channel, and which of the records are wanted.
pub(super) type Labels<'a> = Runs<&'a Label<SmolStr>>;

/// A record type that a payload can store.
pub(super) trait Record: Dated + Clone {
    /// Tells payloads of different records apart.
    const KIND: u8;

    /// All fields except the time and the numbers.
    fn label(&self) -> Label<&str>;

    /// A record with placeholders for the numbers that its label declares.
    fn blank(time: Wall, label: &Label<SmolStr>) -> Self;

    /// What the trailer stores for this record.
    fn declared(&self) -> Declared {
        Declared::default()
    }

    /// Sets what the trailer has stored for this record.
    fn declare(&mut self, _: Declared) {}

    /// Writes the numbers of all records.
    fn put_numbers(records: &[Self], bits: &mut Writer);

    /// Reads the numbers into the wanted records, which are blank.
    fn take_numbers(records: &mut [Self], labels: &Labels<'_>, bits: &mut Reader) -> Result<(), SeriesError>;
}

/// Maximum number of records in a payload of this size, so that a small input cannot exhaust memory. Payloads of nearly
/// constant channels could exceed it, and are padded with zeros.
fn records_max(bytes: usize) -> usize {
    RECORDS_FREE + RECORDS_PER_BYTE * bytes
}

const RECORDS_FREE: usize = 1 << 18;
const RECORDS_PER_BYTE: usize = 4;

/// Encodes all records. Empty channels are omitted.
pub(super) fn pack<R: Record>(channels: &BTreeMap<Source, Vec<R>>) -> Vec<u8> {
    let channels = channels.iter().filter(|(_, records)| !records.is_empty());
    let channels: Vec<_> = channels.map(|(source, records)| (source, ascending(records))).collect();

    let mut directory = Directory::default();
    let mut times = Times::default();
    let mut data = Vec::new();
    let mut trailer = Trailer::default();
    for (index, (source, records)) in channels.iter().enumerate() {
        trailer.add(index, records.iter().map(Record::declared));
        let mut bits = Writer::default();
        let labels = directory.labels(records.iter().map(Record::label));
        column::put(&labels, &mut bits);
        R::put_numbers(records, &mut bits);
        let bytes = bits.finish();
        directory.add_channel(source, times.column_index(records), bytes.len());
        data.extend(bytes);
    }

    let mut columns = Vec::new();
    for times in &times.columns {
        let mut bits = Writer::default();
        column::put(times, &mut bits);
        let bytes = bits.finish();
        directory.add_times(times.len(), bytes.len());
        columns.extend(bytes);
    }

    let mut payload = [&[FORMAT, R::KIND], &directory.finish()[..], &columns, &data, &trailer.finish()].concat();

    // Pad it to the size that `records_max` demands.
    let records: usize = channels.iter().map(|(_, records)| records.len()).sum();
    let needed = records.saturating_sub(RECORDS_FREE).div_ceil(RECORDS_PER_BYTE);
    payload.resize(payload.len().max(needed), 0);
    payload
}

/// Reads the records of the wanted channels. Others are skipped without validation.
pub(super) fn unpack<R: Record>(
    bytes: &[u8],
    wanted: impl FnMut(&NodeId, &Channel) -> bool,
) -> Result<BTreeMap<Source, Vec<R>>, SeriesError> {
    channels(bytes, named(wanted), None)?.collect()
}

/// The number of records, from the directory alone; 0 if that cannot be read.
pub fn count(bytes: &[u8]) -> usize {
    let Some(Ok(contents)) = bytes.get(2..).map(|mut rest| Contents::take(&mut rest)) else { return 0 };
    let columns = contents.channels.iter().filter_map(|entry| contents.times.get(entry.times));
    columns.fold(0usize, |sum, [records, _]| sum.saturating_add(*records)).min(records_max(bytes.len()))
}

/// Whether one of the channels is wanted, from the directory alone.
///
/// # Errors
/// If the directory cannot be read.
pub fn has_channel(bytes: &[u8], wanted: impl Fn(&NodeId, &Channel) -> bool) -> Result<bool, SeriesError> {
    let contents = directory_of(bytes)?;
    for entry in &contents.channels {
        let (node, channel) = contents.source(entry)?;
        if wanted(&node, &channel) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Feeds the names of all channels to a hasher. Payloads with the same channels feed it the same.
///
/// # Errors
/// If the directory cannot be read.
pub fn hash_names(bytes: &[u8], hasher: &mut impl Hasher) -> Result<(), SeriesError> {
    directory_of(bytes)?.hash_names(hasher)
}

fn directory_of(bytes: &[u8]) -> Result<Contents, SeriesError> {
    let [format, _, rest @ ..] = bytes else { return Err(SeriesError::Cut) };
    if *format != FORMAT {
        return Err(SeriesError::Format(*format));
    }
    Contents::take(&mut &*rest)
}

/// Selects channels by name.
pub(super) fn named(
    mut wanted: impl FnMut(&NodeId, &Channel) -> bool,
) -> impl FnMut(&Contents, &Entry) -> Result<(Source, bool), SeriesError> {
    move |contents, entry| {
        let source = contents.source(entry)?;
        let is_wanted = wanted(&source.0, &source.1);
        Ok((source, is_wanted))
    }
}

/// Reads one channel after the other, so that memory is needed for one alone. `select` names a channel and says whether it
/// is wanted. With a time, only the records within it are given.
///
/// # Errors
/// As [`unpack`], here or for any channel.
pub(super) fn channels<R: Record>(
    bytes: &[u8],
    mut select: impl FnMut(&Contents, &Entry) -> Result<(Source, bool), SeriesError>,
    within: Option<Range<Wall>>,
) -> Result<impl Iterator<Item = Result<(Source, Vec<R>), SeriesError>>, SeriesError> {
    let [format, kind, rest @ ..] = bytes else { return Err(SeriesError::Cut) };
    if *format != FORMAT {
        return Err(SeriesError::Format(*format));
    }
    if *kind != R::KIND {
        return Err(SeriesError::Kind);
    }

    let mut rest = rest;
    let contents = Contents::take(&mut rest)?;
    let mut times = Vec::new();
    for [records, length] in &contents.times {
        times.push(TimesRead { records: *records, bytes: split(&mut rest, *length)?, read: None });
    }
    let data_bytes = contents.channels.iter().map(|entry| entry.bytes).fold(0, usize::saturating_add);
    let trailer = rest.get(data_bytes..).map(Trailer::read).unwrap_or_default();

    let mut records = 0usize;
    let mut last = None;
    let all = 0..contents.channels.len();
    let mut read = move |index: usize| {
        let entry = &contents.channels[index];
        let packed = split(&mut rest, entry.bytes)?;
        let times = times.get_mut(entry.times).ok_or(SeriesError::Malformed("a column of times"))?;
        records = records.saturating_add(times.records);
        if records > records_max(bytes.len()) {
            return Err(SeriesError::TooMany { bytes: bytes.len() });
        }

        let (source, is_wanted) = select(&contents, entry)?;
        if last.replace(source.clone()).is_some_and(|last| last >= source) {
            return Err(SeriesError::Malformed("the order of channels"));
        }
        if !is_wanted {
            return Ok(None);
        }

        let times = times.get()?;
        let position = |time: Wall| times.partition_point(|at| (*at as u64) < time.as_millis());
        let part = within.as_ref().map_or(0..times.len(), |within| position(within.start)..position(within.end));
        if within.is_some() && part.is_empty() {
            return Ok(None);
        }

        let mut found: Vec<R> = take_records(packed, times, part.clone(), &contents.labels)?;
        for (record, declared) in found.iter_mut().zip(trailer.of_channel(index).skip(part.start)) {
            record.declare(declared);
        }
        Ok(Some((source, found)))
    };
    Ok(all.filter_map(move |index| read(index).transpose()))
}

/// Reads the `wanted` ones of a channel's records, which have these times.
fn take_records<R: Record>(
    bytes: &[u8],
    times: &[i64],
    wanted: Range<usize>,
    labels: &[Label<SmolStr>],
) -> Result<Vec<R>, SeriesError> {
    let mut bits = Reader::new(bytes);
    let Runs { runs, window } = column::take_runs(&mut bits, Window { count: times.len(), wanted: wanted.clone() })?;
    let runs = runs.into_iter().map(|(number, length)| Some((labels.get(usize::try_from(number).ok()?)?, length)));
    let runs = runs.collect::<Option<_>>().ok_or(SeriesError::Malformed("a label's number"))?;
    let labels = Runs { runs, window };

    let mut records = Vec::with_capacity(wanted.len());
    for (time, label) in times[wanted].iter().zip(labels.wanted()) {
        records.push(R::blank(Wall::from_millis(*time as u64), label));
    }

    R::take_numbers(&mut records, &labels, &mut bits)?;
    bits.check()?;
    Ok(records)
}

/// The records in order; they are copied only if they were not.
fn ascending<R: Record>(records: &[R]) -> Cow<'_, [R]> {
    if records.is_sorted_by(|a, b| a.time() < b.time()) {
        return records.into();
    }
    let mut arranged = records.to_vec();
    arrange(&mut arranged);
    arranged.into()
}

/// Distinct time columns, numbered in insertion order.
#[derive(Default)]
struct Times {
    columns: Vec<Vec<i64>>,
    /// Columns by their lengths and sums: equal ones are found without comparing all.
    indices: BTreeMap<(usize, i64), Vec<usize>>,
}

impl Times {
    fn column_index(&mut self, records: &[impl Dated]) -> usize {
        let times = || records.iter().map(|record| record.time().as_millis() as i64);
        // The sum is weighted, because two columns that differ in two timestamps can easily have the same plain sum.
        let sum =
            times().zip((1i64..).step_by(2)).fold(0i64, |sum, (t, weight)| sum.wrapping_add(t.wrapping_mul(weight)));
        let alike = self.indices.entry((records.len(), sum)).or_default();
        if let Some(index) = alike.iter().find(|index| times().eq(self.columns[**index].iter().copied())) {
            return *index;
        }
        alike.push(self.columns.len());
        self.columns.push(times().collect());
        self.columns.len() - 1
    }
}

/// A column of times, read when the first channel needs it.
struct TimesRead<'a> {
    records: usize,
    bytes: &'a [u8],
    read: Option<Vec<i64>>,
}

impl TimesRead<'_> {
    fn get(&mut self) -> Result<&[i64], SeriesError> {
        if self.read.is_none() {
            let times = column::take(&mut Reader::new(self.bytes), self.records)?;
            if !times.is_sorted_by(|a, b| (*a as u64) < *b as u64) {
                return Err(SeriesError::Malformed("the order of times"));
            }
            self.read = Some(times);
        }
        Ok(self.read.as_deref().unwrap_or_default())
    }
}
