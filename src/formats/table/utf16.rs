//! UTF-16 text as UTF-8. Windows programs write it, some without a byte order mark.

use std::io::{Cursor, Read, Result};

/// Bytes that are decoded at a time.
const CHUNK_BYTES: u64 = 16 * 1024;

/// Makes a code unit of two bytes.
pub(super) type ByteOrder = fn([u8; 2]) -> u16;

/// Detects UTF-16 and its byte order. Without a byte order mark, the first two characters must be ASCII.
pub(crate) fn byte_order(head: &[u8]) -> Option<ByteOrder> {
    match head {
        [0xFF, 0xFE, ..] | [1..0x80, 0, 1..0x80, 0, ..] => Some(u16::from_le_bytes),
        [0xFE, 0xFF, ..] | [0, 1..0x80, 0, 1..0x80, ..] => Some(u16::from_be_bytes),
        _ => None,
    }
}

/// Transcodes UTF-16 to UTF-8. Invalid sequences become U+FFFD.
pub(super) struct Utf16<R> {
    input: R,
    order: ByteOrder,
    decoded: Cursor<Vec<u8>>,
}

impl<R: Read> Utf16<R> {
    pub(super) fn new(input: R, order: ByteOrder) -> Self {
        Self { input, order, decoded: Cursor::default() }
    }

    fn decode_chunk(&mut self) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.input.by_ref().take(CHUNK_BYTES).read_to_end(&mut bytes)?;
        // A chunk must not split a surrogate pair.
        if bytes.last_chunk().is_some_and(|last| (0xD800..0xDC00).contains(&(self.order)(*last))) {
            self.input.by_ref().take(2).read_to_end(&mut bytes)?;
        }
        let units = bytes.chunks(2).map(|pair| pair.try_into().map_or(0xFFFD, self.order));
        let text: String = char::decode_utf16(units).map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)).collect();
        Ok(text.into_bytes())
    }
}

impl<R: Read> Read for Utf16<R> {
    fn read(&mut self, into: &mut [u8]) -> Result<usize> {
        if self.decoded.position() == self.decoded.get_ref().len() as u64 {
            self.decoded = Cursor::new(self.decode_chunk()?);
        }
        self.decoded.read(into)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_byte_orders_are_read_across_chunks() {
        let text = format!("t;°{}", "🌡".repeat(CHUNK_BYTES as usize));
        for encode in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes: Vec<u8> = text.encode_utf16().flat_map(encode).collect();
            let mut read = String::new();
            Utf16::new(&*bytes, byte_order(&bytes).unwrap()).read_to_string(&mut read).unwrap();
            assert!(read == text);
        }
        assert!(byte_order(b"time,a").is_none());
    }
}
