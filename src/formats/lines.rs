//! Splits a byte stream into lines, buffering at most one line of the maximum length.

use std::io::{self, Read};

use tokio_util::bytes::{Bytes, BytesMut};
use tokio_util::codec::{AnyDelimiterCodec, Decoder};

/// Longest line, in bytes.
pub const LINE_BYTES_MAX: usize = 64 * 1024;

/// Splits bytes into lines, and yields the complete ones like an iterator.
pub struct Lines {
    codec: AnyDelimiterCodec,
    bytes: BytesMut,
    count: u64,
    /// Whether a carriage return came last. A line feed behind it ends no further line.
    after_return: bool,
}

/// One line that is not empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// Its number, from 1. Empty lines count.
    pub number: u64,
    /// Its text, without the end of the line; or why there is none.
    pub text: Result<Bytes, String>,
}

impl Default for Lines {
    fn default() -> Self {
        let codec = AnyDelimiterCodec::new_with_max_length(b"\n".to_vec(), Vec::new(), LINE_BYTES_MAX);
        Self { codec, bytes: BytesMut::new(), count: 0, after_return: false }
    }
}

impl Lines {
    /// Takes the next bytes. A line ends with a line feed, a carriage return, or both.
    pub fn add(&mut self, bytes: &[u8]) {
        for chunk in bytes.split_inclusive(|byte| *byte == b'\r') {
            let feed = if self.after_return { chunk.strip_prefix(b"\n") } else { None };
            let chunk = feed.unwrap_or(chunk);
            let line = chunk.strip_suffix(b"\r");
            self.after_return = line.is_some();
            self.bytes.extend_from_slice(line.unwrap_or(chunk));
            if line.is_some() {
                self.bytes.extend_from_slice(b"\n");
            }
        }
    }

    /// The line that has not ended yet.
    pub fn rest(&self) -> &[u8] {
        &self.bytes
    }

    /// At end of input, returns the unterminated last line, if any.
    pub fn end(&mut self) -> Option<Line> {
        match self.next() {
            Some(line) => Some(line),
            None => self.codec.decode_eof(&mut self.bytes).ok().flatten().and_then(|text| self.line(Ok(text))),
        }
    }

    fn line(&mut self, text: Result<Bytes, String>) -> Option<Line> {
        self.count += 1;
        let is_empty = text.as_ref().is_ok_and(|text| text.trim_ascii().is_empty());
        (!is_empty).then_some(Line { number: self.count, text })
    }
}

impl Iterator for Lines {
    type Item = Line;

    fn next(&mut self) -> Option<Line> {
        loop {
            // The codec leaves out the rest of a line that is too long.
            let text = self.codec.decode(&mut self.bytes).map_err(|_| too_long()).transpose()?;
            if let Some(line) = self.line(text) {
                return Some(line);
            }
        }
    }
}

/// A reader that fails on an overlong line, for consumers that buffer whole lines.
pub(crate) struct LimitLines<R> {
    input: R,
    /// Bytes of the line so far.
    length: usize,
}

impl<R> LimitLines<R> {
    /// Limits the lines of `input`.
    pub(crate) fn new(input: R) -> Self {
        Self { input, length: 0 }
    }
}

impl<R: Read> Read for LimitLines<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(bytes)?;
        // A line that begins and ends within one chunk is short enough.
        for chunk in bytes[..read].chunks(LINE_BYTES_MAX) {
            self.length += chunk.iter().position(is_line_end).unwrap_or(chunk.len());
            if self.length > LINE_BYTES_MAX {
                return Err(io::Error::new(io::ErrorKind::InvalidData, too_long()));
            }
            if let Some(last) = chunk.iter().rposition(is_line_end) {
                self.length = chunk.len() - last - 1;
            }
        }
        Ok(read)
    }
}

/// Some programs end lines with a carriage return alone.
#[inline]
pub(crate) fn is_line_end(byte: &u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

fn too_long() -> String {
    format!("a line has more than {LINE_BYTES_MAX} bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All lines of a text that arrives in chunks of this size.
    fn lines(text: &[u8], size: usize) -> Vec<(u64, Option<Bytes>)> {
        let mut lines = Lines::default();
        let mut all = Vec::new();
        for chunk in text.chunks(size) {
            lines.add(chunk);
            all.extend(&mut lines);
        }
        all.extend(lines.end());
        all.into_iter().map(|line| (line.number, line.text.ok())).collect()
    }

    #[test]
    fn lines_are_the_same_wherever_bytes_are_cut() {
        let text = b"{\"a\":1}\n\n  \r\n{\"b\":2}\r\n{\"c\":3}";
        let line = |number, text: &'static str| (number, Some(Bytes::from(text)));
        let expected = [line(1, "{\"a\":1}"), line(4, "{\"b\":2}"), line(5, "{\"c\":3}")];
        for size in 1..=text.len() {
            assert_eq!(lines(text, size), expected, "in parts of {size}");
        }
        assert_eq!(lines(b"a\n", 1), [line(1, "a")]);
        for size in 1..8 {
            assert_eq!(lines(b"a\r\rb\r\n\r\nc\r", size), [line(1, "a"), line(3, "b"), line(5, "c")], "{size}");
        }
    }

    #[test]
    fn only_the_overlong_line_is_dropped() {
        let long = [b"a\n".to_vec(), vec![b'x'; 3 * LINE_BYTES_MAX], b"\nb\n".to_vec()].concat();
        for size in [100, 8192, long.len()] {
            let found = lines(&long, size);
            assert_eq!(found, [(1, Some(Bytes::from("a"))), (2, None), (3, Some(Bytes::from("b")))], "{size}");
        }
        let exact = [vec![b'x'; LINE_BYTES_MAX], b"\n".to_vec()].concat();
        assert!(lines(&exact, 1000)[0].1.is_some());
    }

    #[test]
    fn a_line_reader_fails_at_the_length_limit() {
        let text = [b"a\nb\n".to_vec(), vec![0; 2 * LINE_BYTES_MAX]].concat();
        let mut read = Vec::new();
        let error = LimitLines::new(&text[..]).read_to_end(&mut read).unwrap_err();
        assert!(error.to_string().contains("more than 65536 bytes") && read.starts_with(b"a\nb\n"));
        let short = b"a\n".repeat(LINE_BYTES_MAX);
        assert_eq!(LimitLines::new(&short[..]).read_to_end(&mut Vec::new()).unwrap(), short.len());
    }
}
