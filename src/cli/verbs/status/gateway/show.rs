//! Formats the description of a gateway.

use super::{Description, Report};
use crate::print::hints::in_context;
use crate::print::output::{Column, duration_ms, duration_us, number, or_dash, printable, size, text, until_full};
use crate::print::{output, sources, time, wrap};
use crate::verbs::outputs;
use sensorctl_api::events::Event;
use sensorctl_api::model::{DiskUse, LinkRow};
use sensorctl_api::problem::Problem;

/// Maximum links without `-o wide`.
const LINKS_LISTED: usize = 10;
const INDENT: &str = "  ";

const LINK_COLUMNS: &[Column<LinkRow>] = &[
    text("peer", |link| link.peer.clone()),
    number("age", |link| or_dash(link.age_ms.map(duration_ms))),
    number("round trip", |link| or_dash(link.round_trip_us.map(duration_us))),
    number("retransmitted", |link| or_dash(link.retransmitted.map(|share| format!("{:.1}%", share * 100.0)))),
];

const EVENT_COLUMNS: &[Column<Event>] = &[
    text("time", |event| time::date_time(&event.time)),
    text("level", |event| event.level.to_string()),
    text("what", |event| event.text.clone()),
];

pub(super) fn report(report: &Report, wide: bool) -> String {
    let of_region = sentences("problems of the region", &report.problems);
    let gateways = report.gateways.iter().map(|gateway| description(gateway, wide));
    Vec::from_iter(gateways.chain(of_region)).join("\n\n")
}

fn description(gateway: &Description, wide: bool) -> String {
    let sources = gateway.sources.as_ref().map(|sources| Vec::from_iter(sources.iter().map(|it| (&*gateway.id, it))));
    let no_problems = (gateway.error.is_none() && gateway.missing.is_empty()).then(|| "problems: none".to_owned());
    let events = if gateway.error.is_some() { format!("events at {}", gateway.answered_by) } else { "events".into() };

    let sections = [
        Some(heading(gateway)),
        sentences("problems", &gateway.problems).or(no_problems),
        sentences("warnings", &gateway.warnings),
        sources.map(|rows| table("sources", &sources::columns()[1..], &rows, wide)),
        gateway.outputs.as_ref().map(|rows| table("outputs", outputs::COLUMNS, rows, wide)),
        gateway.links.as_ref().map(|rows| links(rows, wide)),
        gateway.disk.as_ref().map(disk),
        gateway.events.as_ref().map(|rows| table(&printable(&events), EVENT_COLUMNS, rows, wide)),
        (!gateway.missing.is_empty()).then(|| format!("no answer about its {}", gateway.missing.join(", "))),
    ];
    Vec::from_iter(sections.into_iter().flatten()).join("\n\n")
}

fn heading(gateway: &Description) -> String {
    let Description { id, region, version, state, answered_by, .. } = gateway;
    let version = if version.is_empty() { "unknown" } else { version };
    let uptime = gateway.uptime_ms.map(|ms| format!(", up for {}", duration_ms(ms))).unwrap_or_default();
    let heading = printable(&format!("{id}: region {region}, version {version}, {state}{uptime}"));

    let Some(error) = &gateway.error else { return heading };
    let age = gateway.age_ms.map_or("of unknown age".to_owned(), |ms| format!("as of {} ago", duration_ms(ms)));
    format!("{heading}\n{}", wrapped(&format!("no answer: {error}. This is what {answered_by} knows, {age}"), ""))
}

fn sentences(title: &str, problems: &[Problem]) -> Option<String> {
    let lines = Vec::from_iter(problems.iter().map(|problem| wrapped(&problem.text, INDENT)));
    (!lines.is_empty()).then(|| format!("{title}:\n{}", lines.join("\n")))
}

fn wrapped(sentence: &str, margin: &str) -> String {
    wrap::hanging(margin, &printable(&in_context(sentence)), wrap::width().unwrap_or(usize::MAX))
}

fn table<T>(title: &str, columns: &[Column<T>], rows: &[T], wide: bool) -> String {
    if rows.is_empty() {
        return format!("{title}: none");
    }
    let table = output::table_within(columns, rows, wide, wrap::width().map(|all| all.saturating_sub(INDENT.len())));
    format!("{title}:\n{INDENT}{}", table.replace('\n', &format!("\n{INDENT}")))
}

fn links(links: &[LinkRow], wide: bool) -> String {
    let (listed, others) = links.split_at(if wide { links.len() } else { links.len().min(LINKS_LISTED) });
    let table = table("links", LINK_COLUMNS, listed, wide);
    if others.is_empty() {
        table
    } else {
        format!("{table}\n{INDENT}… and {} more; `-o wide` lists them", others.len())
    }
}

fn disk(disk: &DiskUse) -> String {
    let free = disk.free_bytes.map_or("free space unknown".to_owned(), |bytes| format!("{} free", size(bytes)));
    let history = disk.history.as_ref().map_or("no history".to_owned(), |history| {
        let full = history.full_in_days.map(|days| format!(", full {}", until_full(days))).unwrap_or_default();
        format!("history {} of {}{full}", size(history.bytes), size(history.size_max))
    });
    format!("disk: {free}, {history}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_links_are_listed_unless_all_are_wanted() {
        let link = |number| LinkRow { peer: format!("gw-{number}"), retransmitted: Some(0.2), ..LinkRow::default() };
        let all = Vec::from_iter((1..=12).map(link));
        let [short, long] = [false, true].map(|wide| links(&all, wide));
        assert_eq!([&short, &long].map(|text| text.matches("20.0%").count()), [10, 12]);
        assert!(short.ends_with("and 2 more; `-o wide` lists them") && !long.contains("more"));
    }
}
