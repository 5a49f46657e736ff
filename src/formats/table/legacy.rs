//! Cells as versions up to 0.1.7 read them. Their imports are found again, and undone, by what they have stored.

use csv::ByteRecord;
use encoding_rs::mem::decode_latin1;

use crate::text::utf8;

/// Rewrites the cells that are not UTF-8 as if they were Latin-1, which lacks `€`, `‰` and `Š`.
pub(super) fn read_as_latin_1(record: &mut ByteRecord) {
    if !record.as_slice().is_ascii() {
        let cells = record.iter().map(|cell| utf8(cell).map_or_else(|_| decode_latin1(cell), Into::into).into_owned());
        *record = cells.collect();
    }
}
