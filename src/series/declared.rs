//! What a source declares about its sensor, stored with each sample so that summaries of the past never depend on later
//! readings.
//!
//! It is a trailer behind the channels of a payload, which payloads of 0.1.1 and older lack. The trailer has a section
//! for intervals and kinds, then one for quantities. A section in which nothing is declared is left out.
//!
//! ```text
//! 4 bytes    the mark of the section
//! numbers    how many changes follow; for each the channel (as the distance from that of the previous change), the
//!            first record, and the interval plus one and the kind, or the length and the bytes of the quantity
//! ```

use serde::{Deserialize, Serialize};

use super::Quantity;
use super::bits::{Reader, Writer};
use sensorctl_values::reading::{Reading, SeriesKind, UNIT_BYTES_MAX};

/// The kinds by their numbers in a payload.
const KINDS: [Option<SeriesKind>; 4] =
    [None, Some(SeriesKind::Amount), Some(SeriesKind::Counter), Some(SeriesKind::Sum)];

/// What a profile, a source's settings or an import say about a sensor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declared {
    /// See [`Reading::interval_s`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval_s: Option<u32>,
    /// See [`Reading::kind`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<SeriesKind>,
    /// See [`Reading::quantity`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quantity: Option<Quantity>,
}

impl Declared {
    /// What this reading says about its sensor.
    pub(crate) fn of(reading: &Reading) -> Self {
        let quantity = reading.quantity.as_deref().and_then(Quantity::new);
        Self { interval_s: reading.interval_s, kind: reading.kind, quantity }
    }

    /// Writes the declaration into a reading.
    pub fn apply(self, reading: &mut Reading) {
        reading.interval_s = self.interval_s;
        reading.kind = self.kind;
        reading.quantity = self.quantity.map(Quantity::name);
    }

    /// This declaration, completed by an earlier one.
    pub(super) fn or(self, earlier: Self) -> Self {
        Self {
            interval_s: self.interval_s.or(earlier.interval_s),
            kind: self.kind.or(earlier.kind),
            quantity: self.quantity.or(earlier.quantity),
        }
    }

    /// The interval and the kind as they are stored. Both are 0 if they are absent.
    pub(super) fn to_numbers(self) -> [u64; 2] {
        let kind = KINDS.iter().position(|kind| *kind == self.kind).expect("all kinds are listed");
        [self.interval_s.map_or(0, |seconds| u64::from(seconds) + 1), kind as u64]
    }

    /// A kind of a later version is read as absent.
    pub(super) fn from_numbers([interval, kind]: [u64; 2]) -> Self {
        Self {
            interval_s: interval.checked_sub(1).and_then(|seconds| seconds.try_into().ok()),
            kind: usize::try_from(kind).ok().and_then(|kind| *KINDS.get(kind)?),
            quantity: None,
        }
    }
}

/// The declarations of all records of a payload.
#[derive(Default)]
pub(super) struct Trailer {
    /// Declarations without their quantities.
    intervals_and_kinds: Section<Declared>,
    quantities: Section<Option<Quantity>>,
}

impl Trailer {
    /// Adds the declarations of the records of the next channel.
    pub(super) fn add(&mut self, channel: usize, records: impl Iterator<Item = Declared>) {
        let channel = channel as u64;
        let mut current = Declared::default();
        for (record, declared) in (0..).zip(records) {
            if (declared.interval_s, declared.kind) != (current.interval_s, current.kind) {
                self.intervals_and_kinds.0.push(Change { channel, record, value: declared });
            }
            if declared.quantity != current.quantity {
                self.quantities.0.push(Change { channel, record, value: declared.quantity });
            }
            current = declared;
        }
    }

    pub(super) fn finish(self) -> Vec<u8> {
        [self.intervals_and_kinds.finish(), self.quantities.finish()].concat()
    }

    /// Reads the bytes behind the channels. They may be something else, such as the identity of a segment.
    pub(super) fn read(mut bytes: &[u8]) -> Self {
        let intervals_and_kinds = Section::take(&mut bytes).unwrap_or_default();
        let quantities = Section::take(&mut bytes).unwrap_or_default();
        Self { intervals_and_kinds, quantities }
    }

    /// The declaration of each record of a channel, without end. Empty if the channel has none.
    pub(super) fn of_channel(&self, channel: usize) -> impl Iterator<Item = Declared> {
        let intervals_and_kinds = self.intervals_and_kinds.of_channel(channel as u64);
        let quantities = self.quantities.of_channel(channel as u64);
        let records = if intervals_and_kinds.is_empty() && quantities.is_empty() { 0 } else { usize::MAX };

        let both = of_each_record(intervals_and_kinds).zip(of_each_record(quantities));
        both.map(|(declared, quantity)| Declared { quantity, ..declared }).take(records)
    }
}

/// The records of a payload at which a part of the declaration changes, in order. Each channel begins with the default.
#[derive(Default)]
struct Section<T>(Vec<Change<T>>);

struct Change<T> {
    channel: u64,
    record: u64,
    value: T,
}

/// What a section stores.
trait Stored: Copy + Default {
    const MARK: &[u8; 4];

    fn put(self, bits: &mut Writer);

    fn take(bits: &mut Reader) -> Self;
}

impl<T: Stored> Section<T> {
    fn finish(self) -> Vec<u8> {
        if self.0.is_empty() {
            return Vec::new();
        }

        let mut bits = Writer::default();
        bits.put_number(self.0.len() as u64);
        let mut previous = 0;
        for Change { channel, record, value } in self.0 {
            bits.put_number(channel - previous);
            bits.put_number(record);
            value.put(&mut bits);
            previous = channel;
        }
        [T::MARK, &bits.finish()[..]].concat()
    }

    /// Reads the section from the front of the slice, if it is there.
    fn take(bytes: &mut &[u8]) -> Option<Self> {
        let mut bits = Reader::new(bytes.strip_prefix(T::MARK)?);
        let mut changes = Vec::new();
        let mut channel = 0u64;
        for _ in 0..bits.take_number() {
            channel = channel.checked_add(bits.take_number())?;
            let record = bits.take_number();
            let value = T::take(&mut bits);
            bits.check().ok()?;
            changes.push(Change { channel, record, value });
        }

        *bytes = bits.rest().ok()?;
        Some(Self(changes))
    }

    fn of_channel(&self, channel: u64) -> &[Change<T>] {
        let start = |channel: u64| self.0.partition_point(|change| change.channel < channel);
        &self.0[start(channel)..start(channel + 1)]
    }
}

impl Stored for Declared {
    const MARK: &[u8; 4] = b"dcl1";

    fn put(self, bits: &mut Writer) {
        for number in self.to_numbers() {
            bits.put_number(number);
        }
    }

    fn take(bits: &mut Reader) -> Self {
        Self::from_numbers([bits.take_number(), bits.take_number()])
    }
}

impl Stored for Option<Quantity> {
    const MARK: &[u8; 4] = b"qty1";

    fn put(self, bits: &mut Writer) {
        let name = self.map(Quantity::name).unwrap_or_default();
        bits.put_number(name.len() as u64);
        for byte in name.bytes() {
            bits.put(byte.into(), 8);
        }
    }

    fn take(bits: &mut Reader) -> Self {
        let length = bits.take_number();
        if !(1..=UNIT_BYTES_MAX as u64).contains(&length) {
            return None;
        }

        let name: Vec<u8> = (0..length).map(|_| bits.take(8) as u8).collect();
        Quantity::new(str::from_utf8(&name).ok()?)
    }
}

/// The value of each record of a channel with these changes, without end.
fn of_each_record<T: Stored>(changes: &[Change<T>]) -> impl Iterator<Item = T> {
    let mut changes = changes.iter().peekable();
    (0..).scan(T::default(), move |current, record| {
        if let Some(change) = changes.next_if(|change| change.record <= record) {
            *current = change.value;
        }
        Some(*current)
    })
}
