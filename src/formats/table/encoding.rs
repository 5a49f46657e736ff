//! The encoding of a table in a text file, and its lines that are not valid in it.

use csv::ByteRecord;

use super::{InvalidText, LineEnd, TableError, is_line_end, text};
use crate::text::Encoding;

/// How a file is decoded.
#[derive(Clone, Copy, Default)]
pub(super) struct Decoding {
    pub encoding: Encoding,
    has_mark: bool,
    /// Whether a line up to the end of the header is valid, and not only ASCII.
    is_confirmed: bool,
}

impl Decoding {
    /// The byte order mark with which a file begins goes before the encoding that the user has `named`.
    pub(super) fn of(head: &[u8], named: Encoding) -> Self {
        let marked = Encoding::of_mark(head);
        Self { encoding: marked.unwrap_or(named), has_mark: marked.is_some(), is_confirmed: false }
    }

    /// The decoding of a table that begins with this transcoded header.
    pub(super) fn with_header(self, header: &[u8]) -> Self {
        let is_confirmed = header.split(is_line_end).any(|line| !line.is_ascii() && self.encoding.was_valid(line));
        Self { is_confirmed, ..self }
    }

    /// Checks a transcoded row.
    #[inline]
    pub(super) fn check_row(self, record: &ByteRecord) -> Result<(), InvalidText> {
        if record.as_slice().is_ascii() {
            return Ok(());
        }
        record.iter().try_for_each(|cell| self.check(cell))
    }

    /// Checks the lines up to the end of the header. Unlike a row, they cannot be skipped: they name all channels.
    pub(super) fn check_header(self, header: &[u8], end: LineEnd) -> Result<(), TableError> {
        check_lines(header, end, |line| self.check(line))
    }

    /// Checks whether the encoding is the reason why no header was found in these first lines.
    pub(super) fn check_without_header(self, head: &[u8], end: LineEnd) -> Result<(), TableError> {
        // Zero bytes around a text are padding.
        let has_zero_bytes = |line: &[u8]| !self.has_mark && text(line).contains('\0');
        check_lines(head, end, |line| if has_zero_bytes(line) { Err(InvalidText::ZeroBytes) } else { self.check(line) })
    }

    fn check(self, transcoded: &[u8]) -> Result<(), InvalidText> {
        if self.encoding.was_valid(transcoded) {
            Ok(())
        } else if self.has_mark {
            Err(InvalidText::NotAsMarked(self.encoding))
        } else if self.encoding.is_utf8() {
            Err(if self.is_confirmed { InvalidText::UnlikeHeader } else { InvalidText::NotUtf8 })
        } else {
            Err(InvalidText::NotAsNamed(self.encoding))
        }
    }
}

fn check_lines(bytes: &[u8], end: LineEnd, check: impl Fn(&[u8]) -> Result<(), InvalidText>) -> Result<(), TableError> {
    let last_byte = if end == LineEnd::Cr { b'\r' } else { b'\n' };
    for (line, content) in (1..).zip(bytes.split(|byte| *byte == last_byte)) {
        check(content).map_err(|why| TableError::InvalidHeader { line, why })?;
    }
    Ok(())
}
