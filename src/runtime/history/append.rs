//! Appends lines to the file of headers so that an interrupted write leaves whole chains.
//!
//! A disk may store the pages of one write in any order. After a power cut, valid lines may then follow a torn one, which
//! looks like damage. So the range of a write of several lines is recorded first, and the record is cleared afterwards.
//!
//! Invariant: only lines of a write that was never confirmed are dropped, unless the last write is damaged as well.

use std::io;
use std::ops::Range;

use crate::history::folder::Folder;
use crate::history::headers::{self, Line};

/// The start and the end of the unconfirmed write, as two little-endian `u64`. Zeros if there is none.
const RECORD: &str = "appending";
const CLEARED: [u8; 16] = [0; 16];

/// Writes `count` lines at the end of the valid ones. They are durable when this returns.
///
/// # Errors
/// Any I/O error. None of the lines counts as written.
pub(super) fn headers(folder: &Folder, at: u64, lines: &[u8], count: usize) -> io::Result<()> {
    // A torn last line is recognized without a record.
    if count == 1 {
        return folder.write_at(headers::FILE, at, lines);
    }

    let end = at + lines.len() as u64;
    folder.write_at(RECORD, 0, &[at.to_le_bytes(), end.to_le_bytes()].concat())?;
    let written = folder.write_at(headers::FILE, at, lines);
    if written.is_err() {
        // The next write may be shorter, and would leave the rest of this one behind it.
        let _ = folder.truncate(headers::FILE, at);
    }

    // If the record outlasts a power cut, it names valid lines, and those are kept.
    let _ = folder.write_unflushed(RECORD, &CLEARED);
    written
}

/// Reads the file of headers, after cutting an interrupted write off at its first invalid line.
pub(super) fn recover_headers(folder: &Folder) -> io::Result<Vec<u8>> {
    let mut file = match folder.read(headers::FILE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        file => file?,
    };
    let Some(range) = unconfirmed(folder) else { return Ok(file) };

    // If a later write follows, the recorded one was complete.
    let is_last = file.len() <= range.end;
    if is_last && let Some(written) = file.get(range.start..) {
        let lines = written.split_inclusive(|byte| *byte == b'\n');
        let valid: usize = lines.take_while(|line| Line::read(line).is_some()).map(<[u8]>::len).sum();
        if valid < written.len() {
            file.truncate(range.start + valid);
            folder.truncate(headers::FILE, file.len() as u64)?;
        }
    }

    // A disk that cannot be written now gets no further lines either.
    let _ = folder.write_at(RECORD, 0, &CLEARED);
    Ok(file)
}

/// The range that the record names.
fn unconfirmed(folder: &Folder) -> Option<Range<usize>> {
    let record = folder.read(RECORD).ok()?;
    let offset = |bytes: &[u8; 8]| usize::try_from(u64::from_le_bytes(*bytes)).ok();
    let range = offset(record.first_chunk()?)?..offset(record.last_chunk()?)?;
    (!range.is_empty()).then_some(range)
}
