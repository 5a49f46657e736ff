//! Reconciles rollups of one channel and time, whose samples may be gone.

use sensorctl_series::{Detail, Row, Tally};

/// Whether stored rows have the same samples as computed ones. Means are ignored, since they depend on the rules.
pub(super) fn have_same_samples(stored: &[Row], computed: &[Row]) -> bool {
    // Versions up to 0.1.1 may have stored no row for a minute whose samples are all struck out.
    let [stored, computed] = [stored, computed].map(|rows| rows.iter().filter(|row| row.samples() > 0));
    stored.clone().count() == computed.clone().count() && stored.zip(computed).all(|(a, b)| rows_match(a, b))
}

fn rows_match(stored: &Row, computed: &Row) -> bool {
    let values = |row: &Row| row.values.as_ref().map(|values| (values.count, values.min, values.max, values.last));
    // Rows without tallies, which 0.1.0 stored, exclude samples by other criteria, so only their totals can be
    // compared.
    let is_released = stored.detail.is_none_or(|detail| detail.tally.is_none());
    let have_same_total = stored.from == computed.from && stored.samples() == computed.samples();
    have_same_total && (is_released || values(stored) == values(computed))
}

/// The stored and the late rows, in order of time. Samples within the time of a stored row are taken for copies, as
/// adopted tails and repeated imports bring them, so only the row with more samples counts.
pub(super) fn without_repeats(mut rows: Vec<Row>, late: Vec<Row>) -> Vec<Row> {
    let mut added = Vec::new();
    for row in late {
        let overlapping = rows.iter_mut().find(|stored| {
            let details = stored.detail.zip(row.detail);
            stored.from == row.from && details.is_none_or(|(a, b)| a.first_ms <= b.last_ms && b.first_ms <= a.last_ms)
        });
        match overlapping {
            Some(stored) if stored.samples() < row.samples() => *stored = row,
            Some(_) => {}
            None => added.push(row),
        }
    }

    rows.append(&mut added);
    rows.sort_by_key(|row| row.from);
    rows
}

/// Adds rows from the chains of other gateways. Those lack later corrections, so the row of the gateway that measured
/// counts unless it has seen fewer samples.
pub(super) fn add_adopted(rows: &mut Vec<Row>, adopted: Vec<Row>) {
    let mut added = Vec::new();
    for row in adopted {
        match rows.binary_search_by_key(&row.from, |row| row.from) {
            Ok(at) if samples_seen(&rows[at]) < samples_seen(&row) => rows[at] = row,
            Ok(_) => {}
            Err(_) => added.push(row),
        }
    }

    rows.append(&mut added);
    rows.sort_by_key(|row| row.from);
}

/// A row's samples, including those that were struck out.
fn samples_seen(row: &Row) -> u64 {
    row.samples().saturating_add(row.detail.and_then(|detail| detail.tally).map_or(0, |tally| tally.struck))
}

/// Counts the samples that were struck out since `outdated` was made as excluded. Of two chains' rows the fuller one
/// counts, which would otherwise bring those samples back.
pub(super) fn supersede(rows: &mut Vec<Row>, outdated: &[Row]) {
    let mut added = Vec::new();
    for old in outdated.iter().filter(|old| old.samples() > 0) {
        match rows.binary_search_by_key(&old.from, |row| row.from) {
            Ok(at) => rows[at].missing += old.samples().saturating_sub(rows[at].samples()),
            Err(_) => {
                let Detail { first_ms, last_ms, .. } = old.detail.unwrap_or_default();
                let detail = Detail { first_ms, last_ms, tally: Some(Tally::default()), ..Detail::default() };
                added.push(Row { from: old.from, missing: old.samples(), values: None, detail: Some(detail) });
            }
        }
    }

    rows.append(&mut added);
    rows.sort_by_key(|row| row.from);
}
