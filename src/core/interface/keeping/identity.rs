//! The identity of a segment of a tail, which stays the same when the segment is copied into another tail.
//!
//! A [`Segment`] may end with a trailer, behind the payload. Segments that 0.1.0 stored have none.
//!
//! ```text
//! store, incarnation, number    16, 8 and 8 bytes, little-endian
//! tag                           8 bytes: `copy-of1`, or `follows1` in the first segment after a start
//! ```

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::data::hlc::Hlc;
use crate::interface::keeping::{Segment, TailPosition};
use sensorctl_values::id::StoreId;

const COPY_OF: &[u8; 8] = b"copy-of1";
const FOLLOWS: &[u8; 8] = b"follows1";
/// Maximum number of ranges in an inventory. Each start of the gateway adds one.
const RANGES_MAX: usize = 256;

/// The store in which a segment was made, and its position there.
pub(crate) type SegmentId = (StoreId, TailPosition);

impl Segment {
    /// The first segment after a start. `previous` is the last one that the store has recovered.
    pub(crate) fn first(position: TailPosition, samples: Vec<u8>, previous: SegmentId) -> Self {
        Self { position, samples }.with_trailer(previous, FOLLOWS)
    }

    /// For the first segment after a start: the position of the last recovered segment.
    pub(crate) fn previous(&self) -> Option<TailPosition> {
        self.trailer(FOLLOWS).map(|(_, position)| position)
    }

    /// The identity of this segment of the tail of `store`.
    pub fn id(&self, store: StoreId) -> SegmentId {
        self.trailer(COPY_OF).unwrap_or((store, self.position))
    }

    /// True if it was made in another tail, or at another position.
    pub(crate) fn is_copy(&self) -> bool {
        self.samples.ends_with(COPY_OF)
    }

    /// This segment of the tail of `store` at a new position, with the same identity.
    pub(crate) fn copied_to(&self, position: TailPosition, store: StoreId) -> Self {
        let copy = Self { position, samples: self.samples.clone() };
        // Number 0 is a backup's snapshot of samples that were in no segment yet. Two of these may differ.
        if self.is_copy() || self.position.number == 0 {
            copy
        } else {
            copy.with_trailer((store, self.position), COPY_OF)
        }
    }

    fn with_trailer(mut self, (store, position): SegmentId, tag: &[u8; 8]) -> Self {
        self.samples.extend(store.0.to_le_bytes());
        self.samples.extend(position.incarnation.bits().to_le_bytes());
        self.samples.extend(position.number.to_le_bytes());
        self.samples.extend(tag);
        self
    }

    fn trailer(&self, tag: &[u8; 8]) -> Option<SegmentId> {
        let (rest, number) = self.samples.strip_suffix(tag)?.split_last_chunk()?;
        let (rest, incarnation) = rest.split_last_chunk()?;
        let store = StoreId(u128::from_le_bytes(*rest.last_chunk()?));
        let incarnation = Hlc::from_bits(u64::from_le_bytes(*incarnation));
        Some((store, TailPosition { incarnation, number: u64::from_le_bytes(*number) }))
    }
}

/// The positions after `covered` that a recovered tail lacks although a later segment follows them, in order. What a
/// crash has cut off the end of an incarnation is not among them.
pub fn missing_segments<'a>(
    covered: TailPosition,
    tail: impl IntoIterator<Item = &'a Arc<Segment>>,
) -> impl Iterator<Item = TailPosition> {
    let mut last = covered;
    tail.into_iter().filter(move |segment| segment.position > covered).flat_map(move |segment| {
        let found = std::mem::replace(&mut last, segment.position);
        let expected = match segment.position.number {
            0 | 1 => segment.previous().unwrap_or(found),
            number => TailPosition { number: number - 1, ..segment.position },
        };
        let TailPosition { incarnation, number: end } = expected.max(found);
        let start = if incarnation == found.incarnation { found.number } else { 0 };
        (start..end).map(move |number| TailPosition { incarnation, number: number + 1 })
    })
}

/// The segments that a gateway has sealed into its blocks. The list may be incomplete, which can cause duplicates but
/// never loses readings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory(Vec<Range>);

/// Consecutive segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Range {
    store: StoreId,
    #[serde(rename = "life")]
    incarnation: Hlc,
    first: u64,
    last: u64,
}

impl Inventory {
    pub(crate) fn contains(&self, (store, TailPosition { incarnation, number }): SegmentId) -> bool {
        self.0
            .iter()
            .any(|it| it.store == store && it.incarnation == incarnation && (it.first..=it.last).contains(&number))
    }

    pub(crate) fn insert(&mut self, (store, TailPosition { incarnation, number }): SegmentId) {
        self.add(Range { store, incarnation, first: number, last: number });
    }

    /// Adds a segment and all earlier ones since the same start.
    pub(crate) fn insert_up_to(&mut self, (store, TailPosition { incarnation, number }): SegmentId) {
        if number > 0 {
            self.add(Range { store, incarnation, first: 1, last: number });
        }
    }

    fn add(&mut self, mut new: Range) {
        self.0.retain(|old| {
            let touches = old.first <= new.last.saturating_add(1) && new.first <= old.last.saturating_add(1);
            let is_merged = old.store == new.store && old.incarnation == new.incarnation && touches;
            if is_merged {
                new.first = new.first.min(old.first);
                new.last = new.last.max(old.last);
            }
            !is_merged
        });
        if self.0.len() >= RANGES_MAX {
            self.0.remove(0);
        }
        self.0.push(new);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_series::{Series, pack, unpack};

    fn at(incarnation: u64, number: u64) -> TailPosition {
        TailPosition { incarnation: Hlc::from_bits(incarnation), number }
    }

    #[test]
    fn a_copy_of_a_copy_has_the_identity_of_the_original() {
        let original = Segment::first(at(2, 1), pack(&Series::new()), (StoreId(1), at(1, 9)));
        let copy = original.copied_to(at(5, 7), StoreId(1)).copied_to(at(6, 3), StoreId(2));
        assert_eq!(original.previous(), Some(at(1, 9)));
        assert_eq!(copy.id(StoreId(3)), original.id(StoreId(1)));
        assert_eq!(unpack(&copy.samples, |_, _| true), Ok(Series::new()));
    }

    #[test]
    fn a_segment_is_missing_only_if_a_later_one_follows_it() {
        let plain = |position| Arc::new(Segment { position, samples: Vec::new() });
        let first =
            |incarnation, previous| Arc::new(Segment::first(at(incarnation, 1), Vec::new(), (StoreId(1), previous)));
        let tail = [plain(at(1, 5)), first(2, at(1, 5)), plain(at(2, 3)), first(3, at(2, 4)), plain(at(4, 1))];
        assert_eq!(missing_segments(at(1, 3), &tail).collect::<Vec<_>>(), [at(1, 4), at(2, 2), at(2, 4)]);
        assert_eq!(missing_segments(at(2, 4), &tail).next(), None);
    }

    #[test]
    fn an_inventory_merges_ranges_and_keeps_gaps() {
        let mut inventory = Inventory::default();
        [5, 3, 8, 4].into_iter().for_each(|number| inventory.insert((StoreId(1), at(1, number))));
        let found: Vec<u64> = (0..10).filter(|number| inventory.contains((StoreId(1), at(1, *number)))).collect();
        assert_eq!(found, [3, 4, 5, 8]);
        assert_eq!(inventory.0.len(), 2);
        assert!(!inventory.contains((StoreId(2), at(1, 3))) && !inventory.contains((StoreId(1), at(2, 3))));
    }
}
