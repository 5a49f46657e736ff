//! What a source declares about its sensor, stored with each sample so that summaries of the past never depend on later
//! readings.
//!
//! It is a trailer behind the channels of a payload, where released versions do not look. A payload in which nothing is
//! declared has none.
//!
//! ```text
//! 4 bytes    a mark
//! numbers    how many changes follow; for each the channel (as the distance from that of the previous change), the
//!            first record, the interval plus one, and the kind
//! ```

use serde::{Deserialize, Serialize};

use super::bits::{Reader, Writer};
use sensorctl_values::reading::{Reading, SeriesKind};

const MARK: &[u8; 4] = b"dcl1";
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
}

impl Declared {
    /// What this reading says about its sensor.
    pub fn of(reading: &Reading) -> Self {
        Self { interval_s: reading.interval_s, kind: reading.kind }
    }

    /// Writes the declaration into a reading.
    pub fn apply(self, reading: &mut Reading) {
        reading.interval_s = self.interval_s;
        reading.kind = self.kind;
    }

    /// This declaration, completed by an earlier one.
    pub(super) fn or(self, earlier: Self) -> Self {
        Self { interval_s: self.interval_s.or(earlier.interval_s), kind: self.kind.or(earlier.kind) }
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
        }
    }
}

/// The records of a payload at which the declaration changes, in order. Each channel begins without one.
#[derive(Default)]
pub(super) struct Trailer(Vec<Change>);

struct Change {
    channel: u64,
    record: u64,
    declared: Declared,
}

impl Trailer {
    /// Adds the declarations of the records of the next channel.
    pub(super) fn add(&mut self, channel: usize, records: impl Iterator<Item = Declared>) {
        let mut current = Declared::default();
        for (record, declared) in (0..).zip(records) {
            if declared != current {
                self.0.push(Change { channel: channel as u64, record, declared });
                current = declared;
            }
        }
    }

    pub(super) fn finish(self) -> Vec<u8> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let mut bits = Writer::default();
        bits.put_number(self.0.len() as u64);
        let mut previous = 0;
        for Change { channel, record, declared } in self.0 {
            let [interval, kind] = declared.to_numbers();
            [channel - previous, record, interval, kind].into_iter().for_each(|number| bits.put_number(number));
            previous = channel;
        }
        [MARK, &bits.finish()[..]].concat()
    }

    /// Reads the bytes behind the channels. `None` if they are something else, such as the identity of a segment.
    pub(super) fn read(bytes: &[u8]) -> Option<Self> {
        let mut bits = Reader::new(bytes.strip_prefix(MARK)?);
        let mut changes = Vec::new();
        let mut channel = 0u64;
        for _ in 0..bits.take_number() {
            channel = channel.checked_add(bits.take_number())?;
            let record = bits.take_number();
            let declared = Declared::from_numbers([bits.take_number(), bits.take_number()]);
            bits.check().ok()?;
            changes.push(Change { channel, record, declared });
        }
        Some(Self(changes))
    }

    /// The declaration of each record of a channel, without end. Empty if the channel has none.
    pub(super) fn of_channel(&self, channel: usize) -> impl Iterator<Item = Declared> {
        let start = |channel: u64| self.0.partition_point(|change| change.channel < channel);
        let mut changes = self.0[start(channel as u64)..start(channel as u64 + 1)].iter().peekable();
        let records = if changes.peek().is_some() { u64::MAX } else { 0 };
        (0..records).scan(Declared::default(), move |current, record| {
            if let Some(change) = changes.next_if(|change| change.record <= record) {
                *current = change.declared;
            }
            Some(*current)
        })
    }
}
