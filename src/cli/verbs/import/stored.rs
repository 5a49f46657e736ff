//! Counts the stored readings that an import would replace, before anything is written.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _};
use std::ops::Range;

use jiff::Timestamp;

use crate::client::Client;
use crate::error::CliError;
use crate::print::output::print_note;
use crate::verbs::get::history::{Pages, PastArgs};
use crate::verbs::import::overlap::Overlap;
use crate::verbs::import::undo::{Comparison, Imported};

/// Maximum channels that are read and listed individually.
const CHANNELS_MAX: usize = 20;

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

/// Reports how many readings would change, and prompts on a terminal unless `is_wanted`. Returns the table's readings
/// that are already stored. If the table was imported before, returns only those that are also in `earlier`.
///
/// # Errors
/// If the gateway does not answer, or the user says no.
pub(super) async fn confirm(
    client: &Client,
    node: &str,
    imported: &Imported,
    earlier: Option<Overlap>,
    is_wanted: bool,
) -> Result<Overlap, CliError> {
    let mut overlap = Overlap::default();
    let Some((since, until)) = imported.span() else { return Ok(overlap) };
    let mut patterns: Vec<&str> = imported.channels().collect();
    if patterns.len() > CHANNELS_MAX || patterns.iter().any(|name| name.contains(['[', '*', '?'])) {
        patterns = vec!["**"];
    }
    let past = PastArgs { begin: None, until: Some(until), every: None };
    let mut counts = BTreeMap::<String, u64>::new();
    for pattern in patterns {
        let mut pages = Pages::new(client, &format!("{node}:{pattern}"), &past, since);
        while let Some(page) = pages.next().await? {
            for row in page.rows {
                match imported.compare(&row) {
                    Comparison::Different => *counts.entry(row.channel).or_default() += 1,
                    Comparison::Same { index }
                        if earlier.as_ref().is_none_or(|it| it.contains(&row.channel, index)) =>
                    {
                        overlap.add(row.channel, index);
                    }
                    Comparison::Same { .. } | Comparison::Absent | Comparison::Rollup => {}
                }
            }
        }
    }
    if counts.is_empty() {
        return Ok(overlap);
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
        return Ok(overlap);
    }
    eprint!("Replace them? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        Ok(overlap)
    } else {
        Err(CliError::failed("nothing was written"))
    }
}
