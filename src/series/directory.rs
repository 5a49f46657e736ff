//! A payload's directory: all its strings, and the list of channels with their sizes.
//!
//! Every text is written once and named by its number. A channel's name is two texts, split after its last `/`: sensors
//! of one device share the first, equal ones of many devices the second. All numbers stand in columns, as readings do.
//!
//! Order: labels, columns of times, channels, lengths of the texts, and the texts without anything between them.

use std::hash::{Hash, Hasher};

use smol_str::SmolStr;

use super::bits::{Reader, Writer};
use super::{SeriesError, Source, column};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::lookup::Positions;
use sensorctl_values::reading::Quality;

/// Maximum length of a channel name, in bytes. Checked before its parts are joined.
const NAME_BYTES_MAX: usize = 200;
/// The qualities by their numbers in a payload.
const QUALITIES: [Quality; 3] = [Quality::Good, Quality::Uncertain, Quality::Bad];

/// The fields that rarely change between a channel's records.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Label<Text> {
    pub unit: Option<Text>,
    pub note: Option<Text>,
    pub quality: Quality,
    pub has_value: bool,
    pub has_sigma: bool,
}

/// A directory that is being written.
#[derive(Default)]
pub(super) struct Directory<'a> {
    words: Listed<&'a str>,
    /// For each label: its unit, its note, and its other fields packed into four bits.
    labels: Listed<(Option<&'a str>, Option<&'a str>, u64)>,
    times: [Vec<i64>; 2],
    channels: [Vec<i64>; 5],
}

impl<'a> Directory<'a> {
    /// The number of each of these labels.
    pub(super) fn labels(&mut self, labels: impl Iterator<Item = Label<&'a str>>) -> Vec<i64> {
        let mut last = None;
        let numbers = labels.map(|label| match last {
            Some((same, number)) if same == label => number,
            _ => {
                let number = self.label(label);
                last = Some((label, number));
                number
            }
        });
        numbers.collect()
    }

    fn label(&mut self, label: Label<&'a str>) -> i64 {
        let quality = QUALITIES.iter().position(|quality| *quality == label.quality).expect("all qualities are listed");
        let flags = quality << 2 | usize::from(label.has_value) << 1 | usize::from(label.has_sigma);
        self.labels.number((label.unit, label.note, flags as u64))
    }

    /// Adds a column of times.
    pub(super) fn add_times(&mut self, records: usize, bytes: usize) {
        push(&mut self.times, [records as i64, bytes as i64]);
    }

    /// Adds a channel that was read at the times of column `times`.
    pub(crate) fn add_channel(&mut self, (node, channel): &'a Source, times: usize, bytes: usize) {
        let (device, sensor) = channel.as_str().split_at(channel.as_str().rfind('/').map_or(0, |at| at + 1));
        let [node, device, sensor] = [node.as_str(), device, sensor].map(|word| self.words.number(word));
        push(&mut self.channels, [node, device, sensor, times as i64, bytes as i64]);
    }

    /// Its bytes.
    pub(super) fn finish(mut self) -> Vec<u8> {
        let mut numbers = Writer::default();
        numbers.put_number(self.labels.items.len() as u64);
        for (unit, note, flags) in &self.labels.items {
            numbers.put(*flags, 4);
            for text in [unit, note] {
                numbers.put_number(text.map_or(0, |text| self.words.number(text) as u64 + 1));
            }
        }

        put_table(&self.times, &mut numbers);
        put_table(&self.channels, &mut numbers);
        let lengths = self.words.items.iter().map(|word| word.len() as i64).collect();
        put_table(&[lengths], &mut numbers);
        [&numbers.finish(), self.words.items.concat().as_bytes()].concat()
    }
}

/// A directory that was read.
pub(super) struct Contents {
    words: Vec<SmolStr>,
    pub labels: Vec<Label<SmolStr>>,
    /// Record count and byte size of each time column.
    pub times: Vec<[usize; 2]>,
    pub channels: Vec<Entry>,
}

/// Where a channel is found.
pub(super) struct Entry {
    /// The indexes of the three parts of its name: gateway, device, sensor.
    name: [usize; 3],
    /// Its column of times.
    pub times: usize,
    pub bytes: usize,
}

impl Contents {
    /// Reads a directory from the front of the slice. Allocates in proportion to the input.
    pub(super) fn take(bytes: &mut &[u8]) -> Result<Self, SeriesError> {
        let mut bits = Reader::new(bytes);
        let mut labels = Vec::new();
        for _ in 0..bits.take_number() {
            labels.push([bits.take(4), bits.take_number(), bits.take_number()]);
            bits.check()?;
        }

        let times = take_table(&mut bits, bytes.len())?;
        let channels = take_table(&mut bits, bytes.len())?;
        let lengths = take_table(&mut bits, bytes.len())?;
        *bytes = bits.rest()?;

        let mut words = Vec::with_capacity(lengths.len());
        for [length] in lengths {
            let text = std::str::from_utf8(split(bytes, length)?).map_err(|_| SeriesError::Malformed("a text"))?;
            words.push(SmolStr::new(text));
        }

        let labels = labels.into_iter().map(|label| read_label(label, &words)).collect::<Result<_, _>>()?;
        let channels = channels.into_iter().map(|[node, device, sensor, times, bytes]| Entry {
            name: [node, device, sensor],
            times,
            bytes,
        });
        Ok(Self { words, labels, times, channels: channels.collect() })
    }

    /// The three parts of a channel's name.
    ///
    /// # Errors
    /// [`SeriesError::Malformed`] if a word is not in the directory.
    pub(super) fn name(&self, entry: &Entry) -> Result<[SmolStr; 3], SeriesError> {
        let [Some(node), Some(device), Some(sensor)] = entry.name.map(|word| self.words.get(word)) else {
            return Err(SeriesError::Malformed("a name"));
        };
        Ok([node.clone(), device.clone(), sensor.clone()])
    }

    /// Feeds the names of all channels to a hasher.
    ///
    /// # Errors
    /// [`SeriesError::Malformed`] if a word is not in the directory.
    pub(super) fn hash_names(&self, hasher: &mut impl Hasher) -> Result<(), SeriesError> {
        for word in self.channels.iter().flat_map(|entry| entry.name) {
            self.words.get(word).ok_or(SeriesError::Malformed("a name"))?.hash(hasher);
        }
        Ok(())
    }

    /// The gateway and the name of a channel.
    ///
    /// # Errors
    /// [`SeriesError::Malformed`] if its words are not valid names.
    pub(super) fn source(&self, entry: &Entry) -> Result<Source, SeriesError> {
        let [node, device, sensor] = self.name(entry)?;
        let short = device.len().saturating_add(sensor.len()) <= NAME_BYTES_MAX;
        let channel = short.then(|| Channel::new(&[device.as_str(), &sensor].concat()).ok()).flatten();
        NodeId::new(&node).ok().zip(channel).ok_or(SeriesError::Malformed("a name"))
    }
}

/// Distinct items, numbered in insertion order.
struct Listed<T> {
    items: Vec<T>,
    numbers: Positions,
}

impl<T> Default for Listed<T> {
    fn default() -> Self {
        Self { items: Vec::new(), numbers: Positions::default() }
    }
}

impl<T: Eq + Hash> Listed<T> {
    fn number(&mut self, item: T) -> i64 {
        let number = self.numbers.find(&item, |at| &self.items[at]).unwrap_or_else(|| {
            let next = self.items.len() as u32;
            self.items.push(item);
            self.numbers.add(next, |at| &self.items[at]);
            next
        });
        i64::from(number)
    }
}

fn push<const N: usize>(table: &mut [Vec<i64>; N], row: [i64; N]) {
    for (column, number) in table.iter_mut().zip(row) {
        column.push(number);
    }
}

fn put_table(table: &[Vec<i64>], bits: &mut Writer) {
    bits.put_number(table[0].len() as u64);
    for numbers in table {
        column::put(numbers, bits);
    }
}

/// Reads a table of at most `max` rows, whose numbers are indexes or lengths.
fn take_table<const N: usize>(bits: &mut Reader, max: usize) -> Result<Vec<[usize; N]>, SeriesError> {
    let rows = usize::try_from(bits.take_number()).ok().filter(|rows| *rows <= max).ok_or(SeriesError::Cut)?;
    let mut table = vec![[0; N]; rows];
    for column in 0..N {
        for (row, number) in table.iter_mut().zip(column::take(bits, rows)?) {
            row[column] = usize::try_from(number).map_err(|_| SeriesError::Malformed("a length"))?;
        }
    }
    Ok(table)
}

fn read_label([flags, unit, note]: [u64; 3], words: &[SmolStr]) -> Result<Label<SmolStr>, SeriesError> {
    // A number may not fit into the `usize` of a 32-bit machine.
    let index = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
    let text = |number: u64| match number {
        0 => Ok(None),
        _ => words.get(index(number - 1)).cloned().map(Some).ok_or(SeriesError::Malformed("a text's number")),
    };
    let quality = *QUALITIES.get(index(flags >> 2)).ok_or(SeriesError::Malformed("a quality"))?;
    Ok(Label { unit: text(unit)?, note: text(note)?, quality, has_value: flags & 2 != 0, has_sigma: flags & 1 != 0 })
}

/// Splits `length` bytes off the front.
///
/// # Errors
/// [`SeriesError::Cut`] if there are fewer.
pub(super) fn split<'a>(bytes: &mut &'a [u8], length: usize) -> Result<&'a [u8], SeriesError> {
    let (first, rest) = bytes.split_at_checked(length).ok_or(SeriesError::Cut)?;
    *bytes = rest;
    Ok(first)
}
