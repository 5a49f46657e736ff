//! Compression of long values.
//!
//! A compressed value is [`MAGIC`] and a zlib stream (RFC 1950). No document, body or JSON list begins so.

use std::borrow::Cow;

use miniz_oxide::deflate::compress_to_vec_zlib;
use miniz_oxide::inflate::decompress_to_vec_zlib;

use crate::storage::tables::Corrupt;

const MAGIC: &[u8] = &[0xff; 8];
/// Shorter values are not compressed.
const BYTES_MIN: usize = 1024;
/// Longer values use the fastest compression level, since a checkpoint waits for the write.
const THOROUGH_BYTES_MAX: usize = 512 * 1024;

pub(super) fn compress(value: &[u8]) -> Cow<'_, [u8]> {
    if value.len() < BYTES_MIN {
        return value.into();
    }
    let level = if value.len() <= THOROUGH_BYTES_MAX { 6 } else { 1 };
    [MAGIC, &compress_to_vec_zlib(value, level)].concat().into()
}

/// Decodes a stored value of any layout. `what` names it in errors.
pub(super) fn decompress<'a>(what: &str, stored: &'a [u8]) -> Result<Cow<'a, [u8]>, Corrupt> {
    let Some(stream) = stored.strip_prefix(MAGIC) else { return Ok(stored.into()) };
    decompress_to_vec_zlib(stream)
        .map(Cow::Owned)
        .map_err(|error| Corrupt { what: what.to_owned(), why: error.to_string() })
}
