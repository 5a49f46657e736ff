//! A row's data besides its [`Summary`], needed to merge rows over time.
//!
//! Details follow the rows of a payload. Early builds of 0.1.0 stored only the rows.
//!
//! ```text
//! rows        a payload of format 1
//! details     another, with the same channels and times
//! 4 bytes     the length of the first
//! 8 bytes     a mark
//! ```

use smol_str::SmolStr;

use crate::bits::{Reader, Writer};
use crate::directory::{Contents, Label};
use crate::payload::{self, Labels, Record};
use crate::{Dated, Declared, Profile, Row, SeriesError, Summary, Table, Tally, column, numbers};
use sensorctl_values::reading::Quality;
use sensorctl_values::time::Wall;

const MARK: &[u8; 8] = b"details1";

/// Times are milliseconds from the beginning of the row.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Detail {
    /// When the first and the last sample came, good or not.
    pub first_ms: u64,
    pub last_ms: u64,
    /// How long a good value was valid between the first and last sample. The mean is over this time.
    pub held_ms: u64,
    /// True if the last sample is good.
    pub holds: bool,
    /// True if a part of the row was made by an early build of 0.1.0, which counted all values alike.
    pub is_approximate: bool,
    /// False if `first` and `resets` were not stored, since the channel was not a counter.
    pub counts: bool,
    /// The first good value.
    pub first: f64,
    /// The sum of the values from which a counter was reset.
    pub resets: f64,
    /// For directions: the length of their mean vector, which is 1 if all agree.
    pub resultant: f64,
    /// `None` in rows that 0.1.0 stored.
    pub tally: Option<Tally>,
    /// What the last value's source has declared.
    pub declared: Declared,
    /// The `ttl` with which `held_ms` and the mean were computed; 0 if that was not stored.
    pub ttl_ms: u64,
    /// The longest time from a good value to the next sample, rounded up. A `ttl` above it makes no difference.
    pub gap_minutes: u64,
}

impl Default for Detail {
    fn default() -> Self {
        Self {
            first_ms: 0,
            last_ms: 0,
            held_ms: 0,
            holds: false,
            is_approximate: false,
            counts: false,
            first: 0.0,
            resets: 0.0,
            resultant: 1.0,
            tally: None,
            declared: Declared::default(),
            ttl_ms: 0,
            gap_minutes: 0,
        }
    }
}

impl Detail {
    /// Estimated details for a row of `length` milliseconds that an early build of 0.1.0 stored without them.
    pub fn assumed(row: &Row, length: u64) -> Self {
        let last_ms = length.saturating_sub(1);
        let times = Self { last_ms, is_approximate: true, ..Self::default() };
        if row.values.is_some() { Self { held_ms: last_ms, holds: true, ..times } } else { times }
    }

    /// True if the mean may be another one with this `ttl`.
    pub fn differs_with_ttl(&self, ttl_ms: u64) -> bool {
        if self.ttl_ms == 0 {
            let has_gaps = self.held_ms < self.last_ms.saturating_sub(self.first_ms);
            return has_gaps && ttl_ms > Profile::default().ttl_ms;
        }
        self.ttl_ms != ttl_ms && self.gap_minutes > (self.ttl_ms.min(ttl_ms) / 60_000).max(1)
    }

    /// The numbers that follow the tallies. Rows of 0.1.1 and older lack them.
    #[inline]
    fn extension(&self) -> [u64; 5] {
        let [interval, kind] = self.declared.to_numbers();
        [interval, kind, self.ttl_ms, self.gap_minutes, self.tally.map_or(0, |tally| tally.struck)]
    }

    #[inline]
    fn extend(&mut self, [interval, kind, ttl_ms, gap_minutes, struck]: [u64; 5]) {
        self.declared = Declared::from_numbers([interval, kind]);
        self.ttl_ms = ttl_ms;
        self.gap_minutes = gap_minutes;
        if let Some(tally) = &mut self.tally {
            tally.struck = struck;
        }
    }

    /// The first value and the sum of resets. If they were not stored, the guess is right for a counter that has only risen.
    pub(crate) fn counter_state(&self, values: &Summary) -> (f64, f64) {
        match (self.counts, values.last < values.max) {
            (true, _) => (self.first, self.resets),
            (false, true) => (values.max, values.max),
            (false, false) => (values.min, 0.0),
        }
    }
}

/// True if this payload of rows has their details.
pub fn has_details(payload: &[u8]) -> bool {
    split(payload).is_some()
}

/// True if these details have tallies. Rows without them leave out the values with a statistical mark.
pub fn has_tallies(payload: &[u8]) -> bool {
    let contents = split(payload).and_then(|(_, details)| Contents::take(&mut details.get(2..)?).ok());
    contents.is_some_and(|contents| contents.labels.iter().all(|label| label.note.is_some()))
}

/// The payloads of rows and of details, if there are both.
pub(crate) fn split(payload: &[u8]) -> Option<(&[u8], &[u8])> {
    let (both, length) = payload.strip_suffix(MARK)?.split_last_chunk()?;
    both.split_at_checked(u32::from_le_bytes(*length) as usize)
}

/// Appends the details to the payload of these rows, if all have some.
pub(crate) fn append(table: &Table, rows: &mut Vec<u8>) {
    if table.values().flatten().any(|row| row.detail.is_none()) {
        return;
    }

    let details = table.iter().map(|(source, rows)| {
        (source.clone(), rows.iter().map(|row| (row.from, row.detail.unwrap_or_default())).collect())
    });
    let details = details.collect();
    let length = rows.len() as u32;
    rows.extend([&payload::pack::<(Wall, Detail)>(&details)[..], &length.to_le_bytes(), MARK].concat());
}

impl Dated for (Wall, Detail) {
    #[inline]
    fn time(&self) -> Wall {
        self.0
    }
}

/// Stores the flags of a detail in the fields of its label. A unit says that it has an extension.
impl Record for (Wall, Detail) {
    const KIND: u8 = 2;

    #[inline]
    fn label(&self) -> Label<&str> {
        Label {
            unit: (self.1.extension() != [0; 5]).then_some("x"),
            note: self.1.tally.map(|_| "tally"),
            quality: if self.1.counts { Quality::Uncertain } else { Quality::Good },
            has_value: self.1.holds,
            has_sigma: self.1.is_approximate,
        }
    }

    #[inline]
    fn blank(time: Wall, label: &Label<SmolStr>) -> Self {
        (
            time,
            Detail {
                counts: label.quality != Quality::Good,
                holds: label.has_value,
                is_approximate: label.has_sigma,
                tally: label.note.as_ref().map(|_| Tally::default()),
                // A placeholder, by which `take_numbers` knows that there is an extension.
                ttl_ms: label.unit.is_some().into(),
                ..Detail::default()
            },
        )
    }

    /// The interval and the kind are in the extension.
    #[inline]
    fn declared(&self) -> Declared {
        Declared { quantity: self.1.declared.quantity, ..Declared::default() }
    }

    #[inline]
    fn declare(&mut self, declared: Declared) {
        self.1.declared.quantity = declared.quantity;
    }

    fn put_numbers(all: &[Self], bits: &mut Writer) {
        let details = all.iter().map(|(_, detail)| detail);

        // Most rows have no time without a value, and so a column of zeros.
        let times: [fn(&Detail) -> u64; 3] = [
            |detail| detail.first_ms,
            |detail| detail.last_ms.wrapping_sub(detail.first_ms),
            |detail| detail.last_ms.wrapping_sub(detail.first_ms).wrapping_sub(detail.held_ms),
        ];
        for time in times {
            column::put(&details.clone().map(|detail| time(detail) as i64).collect::<Vec<_>>(), bits);
        }

        let values: [fn(&Detail) -> f64; 3] =
            [|detail| detail.first, |detail| detail.resets, |detail| detail.resultant];
        for value in values {
            numbers::put(&[details.clone().map(value).collect()], bits);
        }

        if details.clone().any(|detail| detail.tally.is_some()) {
            Tally::put(details.clone().filter_map(|detail| detail.tally.as_ref()), bits);
        }

        let mut extensions = Vec::with_capacity(all.len());
        extensions.extend(details.map(Detail::extension).filter(|extension| *extension != [0; 5]));
        for field in 0..5 {
            column::put(&extensions.iter().map(|extension| extension[field] as i64).collect::<Vec<_>>(), bits);
        }
    }

    fn take_numbers(all: &mut [Self], labels: &Labels<'_>, bits: &mut Reader) -> Result<(), SeriesError> {
        let window = &labels.window;
        let first_ms = column::take_window(bits, window)?;
        let length = column::take_window(bits, window)?;
        let unheld = column::take_window(bits, window)?;
        let [first] = numbers::take(bits, window)?;
        let [resets] = numbers::take(bits, window)?;
        let [resultant] = numbers::take(bits, window)?;
        for (at, (_, detail)) in all.iter_mut().enumerate() {
            detail.first_ms = first_ms[at] as u64;
            detail.last_ms = first_ms[at].wrapping_add(length[at]) as u64;
            detail.held_ms = length[at].wrapping_sub(unheld[at]) as u64;
            detail.first = first[at];
            detail.resets = resets[at];
            detail.resultant = resultant[at];
        }

        let tallies = all.iter_mut().filter_map(|(_, detail)| detail.tally.as_mut());
        Tally::take(tallies, labels.window_of(|label| label.note.is_some()), bits)?;

        let extended = all.iter_mut().filter(|(_, detail)| detail.ttl_ms != 0);
        let with_extension = labels.window_of(|label| label.unit.is_some());
        let mut field = || column::take_window(bits, &with_extension);
        let fields = [field()?, field()?, field()?, field()?, field()?];
        for (at, (_, detail)) in extended.enumerate() {
            detail.extend(fields.each_ref().map(|field| field[at] as u64));
        }
        Ok(())
    }
}
