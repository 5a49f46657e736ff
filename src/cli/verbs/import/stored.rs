//! Counts the stored readings that an import would replace or repeat, before anything is written.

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
use sensorctl_gateway::api::history_page::PageRow;

/// Maximum channels that are read and listed individually.
const CHANNELS_MAX: usize = 20;
/// A gateway decodes the block in which a page ends twice, so pages should span several blocks.
const PAGE_ROWS: usize = 50_000;

/// The channels of which a gateway has readings around this time.
pub(super) async fn channels(
    client: &Client,
    node: &str,
    period: &Range<Timestamp>,
) -> Result<BTreeSet<String>, CliError> {
    let every = if period.end.duration_since(period.start).as_hours() < 48 { "1h" } else { "30d" };
    let past = PastArgs { begin: None, until: Some(period.end), every: Some(every.to_owned()) };
    let mut pages = Pages::new(client, &format!("{node}:**"), &past, period.start);
    let mut channels = BTreeSet::new();
    while let Some(page) = pages.next().await? {
        channels.extend(page.rows.into_iter().map(|row| row.channel));
    }
    if pages.silent.iter().any(|name| name == node) {
        print_note("a part of the stored readings cannot be read now, and is not compared with the table");
    }
    Ok(channels)
}

/// What a gateway has stored at the channels and times of a table.
#[derive(Default)]
pub(super) struct Stored {
    /// The table's readings that are already stored.
    pub overlap: Overlap,
    /// The number of readings that an import would leave as they are.
    pub identical: usize,
    /// The number of readings with other values, by channel.
    different: BTreeMap<String, u64>,
}

/// Compares a table with the history. If it was imported before, the overlap has only rows that are also in `earlier`.
pub(super) async fn compare(
    client: &Client,
    node: &str,
    imported: &Imported,
    earlier: Option<Overlap>,
) -> Result<Stored, CliError> {
    let mut stored = Stored::default();
    let Some((since, until)) = imported.span() else { return Ok(stored) };

    let mut patterns: Vec<&str> = imported.channels().collect();
    if patterns.len() > CHANNELS_MAX || patterns.iter().any(|name| name.contains(['[', '*', '?'])) {
        patterns = vec!["**"];
    }

    let past = PastArgs { begin: None, until: Some(until), every: None };
    for pattern in patterns {
        let mut pages = Pages::new(client, &format!("{node}:{pattern}"), &past, since).with_limit(PAGE_ROWS);
        while let Some(page) = pages.next_shared().await? {
            for PageRow { time, value, template: row } in &page.rows {
                match imported.compare(time.as_millis().cast_signed(), *value, row) {
                    Comparison::Different => *stored.different.entry(row.channel.clone()).or_default() += 1,
                    Comparison::Same { index, is_identical } => {
                        stored.identical += usize::from(is_identical);
                        if earlier.as_ref().is_none_or(|earlier| earlier.contains(&row.channel, index)) {
                            stored.overlap.add(row.channel.clone(), index);
                        }
                    }
                    Comparison::Absent | Comparison::Rollup => {}
                }
            }
        }
    }
    Ok(stored)
}

/// Reports how many readings would change, and prompts on a terminal unless `is_wanted`.
///
/// # Errors
/// If the user says no.
pub(super) fn confirm(Stored { different: counts, .. }: &Stored, is_wanted: bool) -> Result<(), CliError> {
    if counts.is_empty() {
        return Ok(());
    }

    let listed: Vec<String> =
        counts.iter().take(CHANNELS_MAX).map(|(name, count)| format!("{count} of {name}")).collect();
    let total: u64 = counts.values().sum();
    print_note(&format!(
        "the table replaces stored readings with other values: {} ({total} in all)",
        listed.join(", ")
    ));
    print_note("the originals stay on record; if this table is from a different sensor, import it with --prefix");
    if is_wanted || !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Ok(());
    }

    eprint!("Replace them? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        Ok(())
    } else {
        Err(CliError::failed("nothing was written"))
    }
}
