//! All decoding of text. The library handles byte order marks; `decisions.md` explains the two rules that are ours.

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use std::{borrow::Cow, io::Read, str::Utf8Error};

/// Strict UTF-8, without its byte order mark.
pub fn utf8(bytes: &[u8]) -> Result<&str, Utf8Error> {
    let mark = Encoding::for_bom(bytes).filter(|(encoding, _)| *encoding == UTF_8);
    str::from_utf8(&bytes[mark.map_or(0, |(_, length)| length)..])
}

/// The text of a cell, line or payload. If it is not UTF-8 and has no byte order mark, it is Windows-1252.
pub fn decode(bytes: &[u8]) -> Cow<'_, str> {
    utf8(bytes).map_or_else(|_| WINDOWS_1252.decode(bytes).0, Cow::Borrowed)
}

/// Transcodes a table that has a byte order mark of UTF-16, or whose `head` is two ASCII characters in UTF-16.
pub(crate) fn transcode<R: Read>(head: &[u8], table: R) -> impl Read + use<R> {
    let encoding = match head {
        [1..0x80, 0, 1..0x80, 0, ..] => Some(UTF_16LE),
        [0, 1..0x80, 0, 1..0x80, ..] => Some(UTF_16BE),
        _ => None,
    };
    encoding_rs_io::DecodeReaderBytesBuilder::new().encoding(encoding).utf8_passthru(true).strip_bom(true).build(table)
}
