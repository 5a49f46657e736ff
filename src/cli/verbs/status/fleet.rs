//! The status of a cluster with many regions: a line for each region, and each cause once.

use std::collections::BTreeSet;

use crate::print::order::natural;
use crate::print::output::{self, Column, duration_ms, number, or_dash, text};
use sensorctl_gateway::api::model::{NodeStatus, RegionStatus, Status};
use sensorctl_gateway::api::uplink::UplinkStatus;
use sensorctl_gateway::text::first_few;

/// Maximum number of regions for which all gateways are shown.
const REGIONS_IN_FULL: usize = 8;
/// Maximum further names listed for one cause.
const LISTED_MAX: usize = 8;

/// A region with its state and the number of its gateways.
type Row<'a> = (&'a RegionStatus, String, usize);

pub(super) fn is_large(status: &Status) -> bool {
    status.regions.len() > REGIONS_IN_FULL
}

/// A table of the regions, those with problems first.
pub(super) fn regions(status: &Status) -> String {
    let mut rows: Vec<Row<'_>> = Vec::new();
    for region in &status.regions {
        let nodes: Vec<&NodeStatus> = nodes_of(status, region).collect();
        rows.push((region, state(status, region, &nodes), nodes.len().max(region.alive as usize)));
    }
    rows.sort_by(|(a, a_state, _), (b, b_state, _)| {
        (a.closed, a_state == OK).cmp(&(b.closed, b_state == OK)).then_with(|| natural(&a.id, &b.id))
    });

    let columns: [Column<Row<'_>>; 7] = [
        text("region", |(region, ..)| region.id.clone()),
        text("state", |(_, state, _)| state.clone()),
        text("leader", |(region, ..)| or_dash(region.leader.clone())),
        number("online", |(region, _, all)| format!("{}/{all}", region.alive)),
        number("checkpoint", |(region, ..)| or_dash(region.checkpoint.as_ref().map(|at| at.index))),
        number("age", |(region, ..)| or_dash(region.checkpoint.as_ref().map(|at| duration_ms(at.age_ms)))),
        number("uplink", |(region, ..)| or_dash(region.uplink.as_ref().map(traffic))),
    ];
    let column_count = columns.len() - usize::from(status.regions.iter().all(|region| region.uplink.is_none()));
    format!("{}\n`-o wide` lists all gateways and all causes", output::table(&columns[..column_count], &rows, false))
}

/// The daily traffic of a metered uplink, if known.
pub(super) fn traffic(uplink: &UplinkStatus) -> String {
    let kind = if uplink.filtered { "filtered" } else { "metered" };
    uplink.bytes_per_day.map_or_else(|| kind.to_owned(), |bytes| format!("{:.1} MB a day", bytes as f64 / 1e6))
}

const OK: &str = "ok";

fn nodes_of<'a>(status: &'a Status, region: &'a RegionStatus) -> impl Iterator<Item = &'a NodeStatus> {
    status.nodes.iter().filter(|node| node.region == region.id && !node.has_left())
}

fn state(status: &Status, region: &RegionStatus, nodes: &[&NodeStatus]) -> String {
    let offline = nodes.iter().filter(|node| !node.is_alive()).count();
    let is_named = |word: &str| word == region.id || nodes.iter().any(|node| node.id == word);
    match () {
        () if region.closed => "closed".to_owned(),
        () if region.alive == 0 => "unreachable".to_owned(),
        () if 2 * region.voters_alive <= region.voters => "no majority".to_owned(),
        () if region.leader.is_none() => "no leader".to_owned(),
        () if offline > 0 => format!("{offline} offline"),
        () if status.reasons.iter().any(|reason| words(reason).any(is_named)) => "see below".to_owned(),
        () => OK.to_owned(),
    }
}

/// The reasons, merging those that differ only in names and numbers.
pub(super) fn grouped(status: &Status) -> Vec<String> {
    let nodes = status.nodes.iter().map(|node| node.id.as_str());
    group(&status.reasons, &nodes.chain(status.regions.iter().map(|region| region.id.as_str())).collect())
}

fn group(reasons: &[String], names: &BTreeSet<&str>) -> Vec<String> {
    // For each cause: the words that its reasons share, its first reason, and the names in its other reasons.
    let mut causes: Vec<(Vec<&str>, &String, Vec<&str>)> = Vec::new();
    for reason in reasons {
        let cause: Vec<&str> = words(reason).filter(|word| !names.contains(word) && !is_quantity(word)).collect();
        let subject = words(reason).find(|word| names.contains(word));
        match causes.iter_mut().find(|(known, ..)| *known == cause).zip(subject) {
            Some(((.., others), subject)) => others.push(subject),
            None => causes.push((cause, reason, Vec::new())),
        }
    }

    let lines = causes.into_iter().map(|(_, first, mut others)| {
        others.sort_by(|a, b| natural(a, b));
        if others.is_empty() {
            first.clone()
        } else {
            format!("{first}; the same for {}", first_few(others, LISTED_MAX))
        }
    });
    lines.collect()
}

/// Whether a word is a number or a unit of time.
fn is_quantity(word: &str) -> bool {
    word.parse::<f64>().is_ok() || ["ms", "s", "min", "h", "d"].contains(&word)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split_whitespace().map(|word| word.trim_matches([',', ':', ';', '.', '(', ')', '`']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_that_differ_in_names_and_times_become_one() {
        let names: Vec<String> = (1..=12).map(|n| format!("gw-{n}")).collect();
        let mut reasons: Vec<String> =
            names.iter().enumerate().map(|(n, name)| format!("voter {name} is dead, last heard {n}.5 s ago")).collect();
        reasons.push("gw-3: the disk is full".to_owned());
        assert_eq!(
            group(&reasons, &names.iter().map(String::as_str).collect()),
            [
                "voter gw-1 is dead, last heard 0.5 s ago; the same for gw-2, gw-3, gw-4, gw-5, gw-6, gw-7, gw-8, gw-9 and 3 more",
                "gw-3: the disk is full"
            ]
        );
    }
}
