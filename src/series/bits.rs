//! Bit packing: integers of any width without padding, most significant bit first.

use super::SeriesError;

/// Packs integers into bytes.
#[derive(Default)]
pub(super) struct Writer {
    bytes: Vec<u8>,
    /// Bits that do not fill a word yet, in the low positions. Higher bits are shifted out later.
    buffered: u64,
    count: u32,
}

impl Writer {
    /// Appends the lowest `width` bits of `value`; all others must be zero.
    pub(super) fn put(&mut self, value: u64, width: u32) {
        debug_assert!(width >= 64 || value >> width == 0, "{value} is wider than {width} bits");
        let room = 64 - self.count;
        if width < room {
            self.buffered = self.buffered << width | value;
            self.count += width;
            return;
        }
        let over = width - room;
        let word = self.buffered.checked_shl(room).unwrap_or(0) | value >> over;
        self.bytes.extend_from_slice(&word.to_be_bytes());
        self.buffered = value;
        self.count = over;
    }

    /// Appends a number that is usually small: three bits at a time, the lowest first, each three after a bit that says
    /// whether more follow.
    pub(crate) fn put_number(&mut self, mut value: u64) {
        while value > 7 {
            self.put(8 | value & 7, 4);
            value >>= 3;
        }
        self.put(value, 4);
    }

    /// The bytes; the last is filled up with zeros.
    pub(super) fn finish(mut self) -> Vec<u8> {
        let rest = self.buffered.checked_shl(64 - self.count).unwrap_or(0).to_be_bytes();
        self.bytes.extend_from_slice(&rest[..self.count.div_ceil(8) as usize]);
        self.bytes
    }
}

/// Bits that [`Writer::put_number`] takes for a value.
pub(crate) fn number_width(value: u64) -> u64 {
    4 * u64::from((64 - value.leading_zeros()).div_ceil(3).max(1))
}

/// Unpacks integers from bytes.
///
/// Reads past the end return zeros. The caller calls [`Reader::check`] once, after a bounded number of reads.
pub(super) struct Reader<'a> {
    bytes: &'a [u8],
    /// Bits read so far.
    at: usize,
}

/// The bits of a word that remain if its first byte is read but for one bit.
pub(super) const PEEKED_BITS: u32 = 57;

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    /// The next `width` bits.
    pub(super) fn take(&mut self, width: u32) -> u64 {
        if width > 32 {
            return self.take(width - 32) << 32 | self.take(32);
        }
        let value = self.peek().checked_shr(64 - width).unwrap_or(0);
        self.at += width as usize;
        value
    }

    /// The next number that [`Writer::put_number`] wrote.
    pub(crate) fn take_number(&mut self) -> u64 {
        let mut value = 0;
        for shift in (0..64).step_by(3) {
            let group = self.take(4);
            value |= (group & 7) << shift;
            if group < 8 {
                break;
            }
        }
        value
    }

    /// Counts up to `max` one bits (at most 32), and consumes the terminating zero.
    pub(crate) fn take_ones(&mut self, max: u32) -> u32 {
        let ones = self.peek().leading_ones().min(max);
        self.at += (ones + u32::from(ones < max)) as usize;
        ones
    }

    /// Checks that no read went past the end.
    ///
    /// # Errors
    /// [`SeriesError::Cut`] if the bytes ended before.
    pub(super) fn check(&self) -> Result<(), SeriesError> {
        self.rest().map(drop)
    }

    /// The unread bytes.
    pub(super) fn rest(&self) -> Result<&'a [u8], SeriesError> {
        self.bytes.get(self.at.div_ceil(8)..).ok_or(SeriesError::Cut)
    }

    pub(super) fn skip(&mut self, width: u32) {
        self.at += width as usize;
    }

    /// At least the next [`PEEKED_BITS`], left-aligned.
    pub(super) fn peek(&self) -> u64 {
        let rest = self.bytes.get(self.at / 8..).unwrap_or_default();
        let word = rest.first_chunk().copied().unwrap_or_else(|| {
            let mut last = [0; 8];
            last[..rest.len()].copy_from_slice(rest);
            last
        });
        u64::from_be_bytes(word) << (self.at % 8)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn numbers_of_any_width_come_back(numbers in prop::collection::vec((any::<u64>(), 0u32..=64), 0..50)) {
            let numbers: Vec<_> = numbers.iter().map(|(n, width)| (n.checked_shr(64 - width).unwrap_or(0), *width)).collect();
            let mut writer = Writer::default();
            for (number, width) in &numbers {
                writer.put(*number, *width);
                writer.put_number(*number);
            }
            let bytes = writer.finish();
            let width: u64 = numbers.iter().map(|(number, width)| u64::from(*width) + number_width(*number)).sum();
            prop_assert_eq!(bytes.len() as u64, width.div_ceil(8));
            let mut reader = Reader::new(&bytes);
            for (number, width) in &numbers {
                prop_assert_eq!((reader.take(*width), reader.take_number()), (*number, *number));
            }
            prop_assert_eq!(reader.rest(), Ok(&[][..]));
            reader.take(8);
            prop_assert_eq!(reader.check(), Err(SeriesError::Cut));
        }
    }

    #[test]
    fn ones_are_counted_up_to_a_zero_or_the_most_there_may_be() {
        let mut reader = Reader::new(&[0b1101_1110, 0]);
        assert_eq!([reader.take_ones(5), reader.take_ones(3), reader.take_ones(5)], [2, 3, 1]);
    }
}
