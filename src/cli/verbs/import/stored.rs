//! Counts the stored readings that an import would replace, repeat or mix with others, before anything is written.
//!
//! Two loggers of one make have the same header, and only the stored readings show that a table is of the other one.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _};
use std::ops::Range;

use jiff::Timestamp;

use crate::client::Client;
use crate::error::CliError;
use crate::print::output::print_note;
use crate::verbs::get::pages::{Pages, PastArgs};
use crate::verbs::import::imported::{Comparison, Imported};
use crate::verbs::import::overlap::Overlap;
use sensorctl_api::endpoints;
use sensorctl_api::history_page::PageRow;

/// Maximum channels that are read and listed individually.
const CHANNELS_MAX: usize = 20;
/// A gateway decodes the block in which a page ends twice, so pages should span several blocks.
const PAGE_ROWS: usize = 50_000;

/// The channels of which a gateway has readings around this time, at least those among `wanted`.
pub(super) async fn channels(
    client: &Client,
    node: &str,
    wanted: &[&str],
    period: &Range<Timestamp>,
) -> Result<BTreeSet<String>, CliError> {
    let every = if period.end.duration_since(period.start).as_hours() < 48 { "1h" } else { "30d" };
    let past = PastArgs { begin: None, until: Some(period.end), every: Some(every.to_owned()) };
    let mut channels = BTreeSet::new();
    let mut is_partial = false;
    for pattern in patterns(wanted) {
        let mut pages = Pages::new(client, &format!("{node}:{pattern}"), &past, period.start);
        while let Some(page) = pages.next().await? {
            channels.extend(page.rows.into_iter().map(|row| row.channel));
        }
        is_partial |= pages.silent.iter().any(|name| name == node);
    }

    if is_partial {
        print_note("a part of the stored readings cannot be read now, and is not compared with the table");
    }
    Ok(channels)
}

/// Patterns that match these channels. Each takes a pass over the history, so many channels get one for all: the start and
/// the end that their names share.
fn patterns(channels: &[&str]) -> Vec<String> {
    let is_literal = |text: &str| !text.contains(['[', '*', '?']);
    if channels.len() <= CHANNELS_MAX && channels.iter().all(|name| is_literal(name)) {
        return channels.iter().map(|name| (*name).to_owned()).collect();
    }

    let first = channels[0];
    let mut starts = first.rmatch_indices('/').map(|(end, _)| &first[..=end]);
    let start = starts.find(|start| is_literal(start) && channels.iter().all(|name| name.starts_with(start)));
    let last_part = |name: &str| name.rsplit('/').next().unwrap_or_default().to_owned();
    let end = last_part(first);
    let has_same_end = is_literal(&end) && channels.iter().all(|name| last_part(name) == end);

    let start = start.unwrap_or_default();
    vec![if has_same_end { format!("{start}**/{end}") } else { format!("{start}**") }]
}

/// Whether this client is refused the history, by its token or by a proxy that passes on only writes.
pub(super) async fn is_denied(client: &Client) -> bool {
    let probe = endpoints::HISTORY.with("pattern", "**").with("since", Timestamp::now()).with("limit", 1);
    client.ask(&probe.request).await.is_ok_and(|response| response.status().is_client_error())
}

/// What the user allows where a channel has other readings than the table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Permission {
    Nothing,
    /// Writing between them.
    Add,
    /// Also writing over them.
    Replace,
}

/// What a gateway has stored at the channels and times of a table.
#[derive(Default)]
pub(super) struct Stored {
    /// The table's readings that are already stored.
    pub overlap: Overlap,
    /// The number of readings that an import would leave as they are.
    pub identical: usize,
    /// The number of readings with other values, by channel.
    different: BTreeMap<String, usize>,
    /// The number of readings that the table lacks, for each channel that it would add readings to.
    lacking: BTreeMap<String, usize>,
}

impl Stored {
    /// Whether the table has other values for some stored readings.
    pub(super) fn is_replaced(&self) -> bool {
        !self.different.is_empty()
    }
}

/// Compares a table with the history. If it was imported before, the overlap has only rows that are also in `earlier`.
pub(super) async fn compare(
    client: &Client,
    node: &str,
    imported: &Imported,
    earlier: Option<Overlap>,
) -> Result<Stored, CliError> {
    let mut stored = Stored::default();
    let mut same = BTreeMap::new();
    compare_each(client, node, imported, |PageRow { template: row, .. }, comparison| match comparison {
        Comparison::Different => count(&mut stored.different, &row.channel),
        Comparison::Lacking => count(&mut stored.lacking, &row.channel),
        Comparison::Same { index, is_identical } => {
            count(&mut same, &row.channel);
            stored.identical += usize::from(is_identical);
            if earlier.as_ref().is_none_or(|earlier| earlier.contains(&row.channel, index)) {
                stored.overlap.add(row.channel.clone(), index);
            }
        }
        Comparison::Absent | Comparison::Rollup => {}
    })
    .await?;

    // A table that is stored already mixes nothing, whatever lies between its rows.
    stored.lacking.retain(|channel, _| same.get(channel) != Some(&imported.count_of(channel)));
    Ok(stored)
}

/// Gives `take` each stored reading in the period of a table, with how it compares to that table.
pub(super) async fn compare_each(
    client: &Client,
    node: &str,
    imported: &Imported,
    mut take: impl FnMut(&PageRow, Comparison),
) -> Result<(), CliError> {
    let Some((since, until)) = imported.span() else { return Ok(()) };

    let past = PastArgs { begin: None, until: Some(until), every: None };
    for pattern in patterns(&Vec::from_iter(imported.channels())) {
        let mut pages = Pages::new(client, &format!("{node}:{pattern}"), &past, since).with_limit(PAGE_ROWS);
        while let Some(page) = pages.next_shared().await? {
            for row in &page.rows {
                take(row, imported.compare(row.time.as_millis().cast_signed(), row.value, &row.template));
            }
        }
    }
    Ok(())
}

fn count(counts: &mut BTreeMap<String, usize>, channel: &str) {
    match counts.get_mut(channel) {
        Some(count) => *count += 1,
        None => drop(counts.insert(channel.to_owned(), 1)),
    }
}

/// Reports the stored readings that the table contradicts or lacks. Without permission, it asks on a terminal.
///
/// # Errors
/// If permission is needed, and the user says no or cannot be asked.
pub(super) fn confirm(Stored { different, lacking, .. }: &Stored, given: Permission) -> Result<(), CliError> {
    if !lacking.is_empty() {
        print_note(&format!("the table lacks stored readings between its rows: {}", listed(lacking)));
    }
    if !different.is_empty() {
        print_note(&format!("the table replaces stored readings with other values: {}", listed(different)));
    }

    let (needed, question) = match (different.is_empty(), lacking.is_empty()) {
        (true, true) => return Ok(()),
        (true, false) => (Permission::Add, "Add its rows between them?"),
        (false, _) => (Permission::Replace, "Replace them? The originals stay on record."),
    };
    if given >= needed {
        return Ok(());
    }

    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        let error =
            CliError::usage("the table may be from another sensor than the stored readings; nothing was written");
        return Err(error.hint(
            "for another sensor, give its channels other names with --prefix NAME/. For the same sensor, --add writes \
             between the stored readings, and --replace also writes over those with other values",
        ));
    }

    print_note("if this table is from another sensor, import it with --prefix");
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        Ok(())
    } else {
        Err(CliError::failed("nothing was written"))
    }
}

fn listed(counts: &BTreeMap<String, usize>) -> String {
    let first = Vec::from_iter(counts.iter().take(CHANNELS_MAX).map(|(name, count)| format!("{count} of {name}")));
    format!("{} ({} in all)", first.join(", "), counts.values().sum::<usize>())
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::http::StatusCode;

    use super::*;

    #[tokio::test]
    async fn only_a_refusal_excuses_the_comparison() {
        for (status, expected) in [(401, true), (403, true), (200, false), (503, false), (504, false)] {
            let client =
                Client::of_mock(Router::new().fallback(async move || StatusCode::from_u16(status).unwrap())).await;
            assert_eq!(is_denied(&client).await, expected, "{status}");
        }
    }

    #[test]
    fn a_few_channels_are_asked_for_by_name_and_many_in_one_pass() {
        let of = |name: fn(usize) -> String, count: usize| {
            let names = Vec::from_iter((0..count).map(name));
            patterns(&Vec::from_iter(names.iter().map(String::as_str)))
        };

        assert_eq!(of(|n| format!("kühlraum/{n}"), 2), ["kühlraum/0", "kühlraum/1"]);
        assert_eq!(of(|n| format!("kühlraum/{n}"), 2800), ["kühlraum/**"]);
        assert_eq!(of(|n| format!("shop/{n}/temp"), 21), ["shop/**/temp"]);
        assert_eq!(of(|n| n.to_string(), 21), ["**"]);
        assert_eq!(of(|n| format!("a[1]/{n}"), 2), ["**"]);
    }
}
