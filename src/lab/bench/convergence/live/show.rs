//! What a live run shows besides its row: a table of regions, notes, and who did not answer.

use crate::bench::convergence::result::{Live, Missing, RegionTimes, Run};
use crate::stats::Percentiles;
use sensorctl_api::test_entries::TargetState;
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output::{Column, NONE, duration_ms, duration_us, number, text, wide};
use sensorctl_values::vec_map::VecMap;

/// Maximum gateways listed per line.
const NAMES_MAX: usize = 20;

/// Columns of the time to reach the last gateway of each region.
pub(crate) const REGIONS: &[Column<RegionTimes>] = &[
    text("region", |row| row.region.clone()),
    number("answered", |row| format!("{} of {}", row.answered, row.gateways)),
    number("p50 to all", |row| time(row.to_all, |p| p.p50_us)),
    wide(number("p90", |row| time(row.to_all, |p| p.p90_us))),
    number("p99", |row| time(row.to_all, |p| p.p99_us)),
    wide(number("max", |row| time(row.to_all, |p| p.max_us))),
    number("p50 error", |row| time(row.error, |p| p.p50_us)),
    number("p99 error", |row| time(row.error, |p| p.p99_us)),
];

fn time(times: Option<Percentiles>, pick: fn(Percentiles) -> u64) -> String {
    times.map_or_else(|| NONE.to_owned(), |times| duration_us(pick(times)))
}

/// The method, the slowest link, and who got test entries by repair.
pub(crate) fn notes(run: &Run, live: &Live) -> Vec<String> {
    let mut notes = vec![format!(
        "{} test entries, written by {}. No clocks are compared: a time is the sum of the waits and of half of each round trip \
         on its path. The true time differs by at most ERROR, and by that much only if one direction takes all of each \
         round trip.",
        run.writes, live.writer
    )];

    let metered = Vec::from_iter(live.metered.iter().filter(|region| !live.filtered.contains(region)).cloned());
    for (kind, regions, option) in [("Filtered", &live.filtered, ""), ("Metered", &metered, " with --timeout 60s")] {
        if !regions.is_empty() {
            notes.push(format!(
                "{kind} regions receive no readings from other regions and were left out: {}. To measure the latency \
                 from one, run this command there{option}.",
                regions.join(", ")
            ));
        }
    }
    if live.regional {
        notes.push(format!("Readings of {} stay in its region, so only that region was measured.", live.writer));
    }

    if let Some(link) = &live.slowest_link {
        let time = duration_us(link.p50_us);
        let round_trip = duration_us(link.round_trip_p50_us);
        notes.push(format!(
            "Slowest link: {} to {}, {time} with a round trip of {round_trip} (medians of {}).",
            link.from, link.to, link.test_entries
        ));
    }
    if !live.repaired.is_empty() {
        let names = live
            .repaired
            .iter()
            .map(|gateway| format!("{} ({} of {})", gateway.node, gateway.test_entries, run.writes));
        notes.push(format!("Received test entries only through repair: {}.", listed(names)));
    }
    notes
}

/// A line for each reason why gateways are missing from the figures.
pub(crate) fn missing(run: &Run, live: &Live) -> Vec<String> {
    let mut by_state: VecMap<TargetState, Vec<&Missing>> = VecMap::new();
    for gateway in &live.missing {
        by_state.entry(gateway.state).or_default().push(gateway);
    }

    let mut lines = Vec::new();
    for (state, gateways) in by_state {
        let why = match state {
            TargetState::Online => format!("no answer within {}", duration_ms(live.timeout_ms)),
            TargetState::Offline => "unreachable".to_owned(),
            TargetState::Left => "stopped".to_owned(),
            TargetState::Unknown => "in the cluster, but never seen".to_owned(),
        };
        let names = gateways
            .iter()
            .map(|gateway| format!("{} ({} of {} test entries)", gateway.node, gateway.unanswered, run.writes));
        lines.push(format!("{why}: {}", listed(names)));
    }

    lines.extend(live.silent_regions.iter().map(|why| format!("cannot list all gateways of region {why}")));
    lines
}

/// # Errors
/// Exit code 4 if a gateway has left a test entry unanswered.
pub(crate) fn verdict(run: &Run, live: &Live) -> Result<(), CliError> {
    let lines = missing(run, live);
    if lines.is_empty() {
        return Ok(());
    }

    let has = |state| live.missing.iter().any(|gateway| gateway.state == state);
    let hint = if has(TargetState::Online) {
        "a longer --timeout waits for slow links; an answer is also lost if a link on its way back breaks"
    } else {
        "`sensorctl status` shows whether they have to be started, or are only cut off"
    };
    Err(CliError::unreachable(format!("the figures leave out gateways that did not answer\n{}", lines.join("\n")))
        .hint(hint))
}

fn listed(names: impl ExactSizeIterator<Item = String>) -> String {
    let more = names.len().saturating_sub(NAMES_MAX);
    let rest = (more > 0).then(|| format!("and {more} more (see -o json)"));
    names.take(NAMES_MAX).chain(rest).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::convergence::live::example;
    use sensorctl_cli::error::Kind;

    #[test]
    fn missing_gateways_are_listed_with_the_reason_and_exit_code_4() {
        let run = example();
        let mut live = run.live.clone().unwrap();
        let error = verdict(&run, &live).unwrap_err();
        assert_eq!(error.kind, Kind::Unreachable);
        let lines: Vec<&str> = error.message.lines().skip(1).collect();
        assert!(
            lines[0].starts_with("no answer within 5") && lines[0].ends_with(": b2 (1 of 3 test entries)"),
            "{lines:?}"
        );
        assert_eq!(lines[1], "unreachable: c<1> (3 of 3 test entries)");
        live.missing.clear();
        assert!(verdict(&run, &live).is_ok());
        live.silent_regions.push("barn: it is offline".into());
        assert!(verdict(&run, &live).unwrap_err().message.contains("region barn"));
    }
}
