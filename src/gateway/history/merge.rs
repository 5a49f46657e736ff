//! Merges the pages that several gateways have answered to one request.
//!
//! Invariant: a stored mean is left out if the finer rows of its minute or hour have all that it counts.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use crate::history::local::{HistoryRequest, Rows};
use crate::history::rows::stored_length;
use sensorctl_api::history_page::PageRow;
use sensorctl_api::model::HistoryRow;
use sensorctl_values::time::Wall;

/// The limit of a request is raised this far to get all readings of a mean's span into one page.
const LIMIT_MAX: usize = 100_000;

/// The pages end within the span of a mean at their very beginning. Ask again with this limit.
#[derive(Debug, PartialEq)]
pub(crate) struct PageTooShort {
    pub limit: usize,
}

/// Returns the rows in order, and the start time of the next page.
pub(crate) fn merge(
    request: &HistoryRequest,
    pages: Vec<(Rows, Option<Wall>)>,
) -> Result<(Rows, Option<Wall>), PageTooShort> {
    let mut next = pages.iter().filter_map(|(_, next)| *next).min();
    if request.every.is_none() {
        // End the page before a mean whose finer rows may continue on the next one.
        while let Some(start) = next.and_then(|next| mean_across(&pages, next)) {
            if start > request.since {
                next = Some(start);
            } else if request.limit < LIMIT_MAX {
                return Err(PageTooShort { limit: (request.limit * 16).min(LIMIT_MAX) });
            } else {
                break;
            }
        }
    }

    let end = next.unwrap_or(request.until);
    let mut rows = Rows::new();
    for (mut page, _) in pages {
        rows.append(&mut page);
    }
    rows.retain(|row| next.is_none_or(|next| row.time < next));

    if request.every.is_some() {
        keep_best(&mut rows, |_| ());
    } else {
        keep_best(&mut rows, stored_length);
        drop_covered_means(&mut rows, end);
        rows.dedup_by(|a, b| is_same_reading(a, b));
    }
    Ok((rows, next))
}

/// The time up to which [`merge`] needs the rows of other gateways, beside a page that is followed by one at `next`. That
/// includes the spans of its means, whose finer rows others may have.
pub(crate) fn end_of_rows(request: &HistoryRequest, rows: &Rows, next: Wall) -> Wall {
    let means = rows.iter().filter(|_| request.every.is_none()).filter_map(span);
    means.map(|span| span.end).fold(next, Wall::max)
}

/// The beginning of the earliest mean whose span has this time inside, and of which another page may lack a part.
fn mean_across(pages: &[(Rows, Option<Wall>)], time: Wall) -> Option<Wall> {
    let starts = pages.iter().enumerate().filter_map(|(index, (rows, _))| {
        let is_alone = pages.iter().enumerate().all(|(other, (rows, _))| other == index || rows.is_empty());
        if is_alone {
            return None;
        }
        rows.iter().filter_map(span).filter(|span| span.start < time && time < span.end).map(|span| span.start).min()
    });
    starts.min()
}

fn span(row: &PageRow) -> Option<Range<Wall>> {
    Some(row.time..row.time + stored_length(&row.template)?)
}

/// Whether two rows have the same time and source. Neighbours mostly differ in the channel, so it is compared first.
fn is_same_reading(a: &PageRow, b: &PageRow) -> bool {
    a.time == b.time && a.template.channel == b.template.channel && a.template.node == b.template.node
}

/// Sorts the rows, and keeps one for each time, channel and `class`: that of the gateway that knows the most.
fn keep_best<T: Ord>(rows: &mut Rows, class: impl Fn(&HistoryRow) -> T) {
    fn knowledge(row: &HistoryRow) -> impl Ord {
        let struck = row.struck.unwrap_or(0);
        let coverage = row.coverage.map(f64::to_bits);
        let summed_up =
            row.count.map(|count| (count.saturating_add(struck), struck, row.excluded, &row.valid_until, coverage));
        (summed_up, row.quantity.is_some())
    }

    rows.sort_by(|a, b| {
        let by_rank = |a, b| (class(a), Reverse(knowledge(a))).cmp(&(class(b), Reverse(knowledge(b))));
        a.key().cmp(&b.key()).then_with(|| by_rank(&a.template, &b.template))
    });
    rows.dedup_by(|a, b| is_same_reading(a, b) && class(&a.template) == class(&b.template));
}

/// Drops the means that finer rows replace. Nothing is known from `end` on, so there one finer row is enough.
fn drop_covered_means(rows: &mut Rows, end: Wall) {
    // Minutes come first, so that a reading does not count twice for its hour.
    let mut lengths: Vec<_> = rows.iter().filter_map(|row| stored_length(&row.template)).collect();
    lengths.sort_unstable();
    lengths.dedup();

    for length in lengths {
        let mut finer = BTreeMap::<(u64, &str, &str), u64>::new();
        let slot = |time: Wall| time.as_millis() / length.as_millis() as u64;
        let finer_rows = rows.iter().filter(|row| stored_length(&row.template).is_none_or(|own| own < length));
        for PageRow { time, template: row, .. } in finer_rows {
            let sum = finer.entry((slot(*time), &row.node, &row.channel)).or_default();
            *sum = sum.saturating_add(readings_in(row));
        }

        let is_covered = |PageRow { time, template: row, .. }: &PageRow| {
            let found = finer.get(&(slot(*time), row.node.as_str(), row.channel.as_str()));
            let counted = row.count.unwrap_or(0).saturating_add(row.excluded.unwrap_or(0));
            stored_length(row) == Some(length) && found.is_some_and(|found| *found >= counted || *time + length > end)
        };
        let mut covered = rows.iter().map(is_covered).collect::<Vec<_>>().into_iter();
        rows.retain(|_| covered.next() != Some(true));
    }
}

/// The readings that a row stands for, good or not.
fn readings_in(row: &HistoryRow) -> u64 {
    let others = row.excluded.unwrap_or(0).saturating_add(row.struck.unwrap_or(0));
    row.count.map_or(1, |count| count.saturating_add(others))
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::pattern::Pattern;

    fn at(second: u64) -> Wall {
        Wall::from_millis(second * 1000)
    }

    fn readings(seconds: &[u64]) -> Rows {
        seconds.iter().map(|second| PageRow::new(at(*second), HistoryRow::default())).collect()
    }

    fn means(length: &str, all: &[(u64, u64)]) -> Rows {
        let note = Some(format!("no reading: the mean of 2 in this {length}, which are no longer kept"));
        let row = |count| HistoryRow { count: Some(count), note: note.clone(), ..HistoryRow::default() };
        all.iter().map(|(second, count)| PageRow::new(at(*second), row(*count))).collect()
    }

    /// The second and the count of each row, and the second of the next page.
    type Merged = (Vec<(u64, Option<u64>)>, Option<u64>);

    fn request() -> HistoryRequest {
        HistoryRequest {
            pattern: Pattern::parse("**").unwrap(),
            since: at(0),
            until: at(7230),
            every: None,
            limit: 10,
            now: at(9000),
            has_struck_values: false,
            unneeded: Default::default(),
        }
    }

    fn merged(pages: Vec<(Rows, Option<Wall>)>) -> Result<Merged, PageTooShort> {
        let (rows, next) = merge(&request(), pages)?;
        let second = |time: Wall| time.as_millis() / 1000;
        Ok((rows.into_iter().map(|row| (second(row.time), row.template.count)).collect(), next.map(second)))
    }

    #[test]
    fn a_mean_stays_only_if_some_of_its_readings_are_missing() {
        let minutes = means("minute", &[(0, 2), (60, 2), (120, 1), (7200, 5)]);
        let own = readings(&[0, 30, 70, 7210]);
        let (rows, _) = merged(vec![(minutes, None), (own.clone(), None), (own, None)]).unwrap();
        assert_eq!(rows, [(0, None), (30, None), (60, Some(2)), (70, None), (120, Some(1)), (7210, None)]);
    }

    #[test]
    fn minutes_and_readings_win_over_their_hour() {
        let hours = means("hour", &[(0, 3), (3600, 4)]);
        let minutes = means("minute", &[(60, 2), (3660, 2)]);
        let (rows, _) = merged(vec![(hours, None), (minutes, None), (readings(&[200, 3661, 3662]), None)]).unwrap();
        assert_eq!(rows, [(60, Some(2)), (200, None), (3600, Some(4)), (3661, None), (3662, None)]);
    }

    #[test]
    fn others_are_asked_up_to_the_next_page_and_to_the_end_of_each_mean() {
        assert_eq!(end_of_rows(&request(), &readings(&[7, 67]), at(97)), at(97));
        assert_eq!(end_of_rows(&request(), &means("minute", &[(0, 2), (60, 2)]), at(97)), at(120));
        assert_eq!(end_of_rows(&request(), &means("hour", &[(0, 2)]), at(97)), at(3600));
    }

    #[test]
    fn a_page_ends_before_a_mean_and_not_inside_its_span() {
        let minutes = || (means("minute", &[(0, 1), (60, 2)]), None);
        assert_eq!(merged(vec![minutes(), (readings(&[7, 67]), Some(at(97)))]), Ok((vec![(7, None)], Some(60))));
        assert_eq!(merged(vec![minutes(), (readings(&[7]), Some(at(9)))]), Err(PageTooShort { limit: 160 }));
    }
}
