//! The latest reading of each sensor as of a past time, so that the past can be judged like the present.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use crate::history::Record;
use crate::history::cursor::{Cursor, PageSource};
use crate::history::gap_search::one_span;
use crate::history::sensors::Sensors;
use sensorctl_api::history_page::PageRow;
use sensorctl_core::interface::view::MemberView;
use sensorctl_fusion::params::Rules;
use sensorctl_fusion::partial::Sensor;
use sensorctl_values::id::NodeId;
use sensorctl_values::pattern::Pattern;
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::time::Wall;

const PAGE_ROWS: usize = 20_000;
/// A summary has the quality of all its readings, so short times are read first.
const LOOKBACKS: [Duration; 3] = [Duration::from_secs(10), Duration::from_secs(300), Duration::from_secs(3600)];

/// The last reading that each sensor had within a period. One that had expired by its end, and was forgotten since, is
/// left out.
pub(crate) async fn readings<S: PageSource>(
    source: &mut S,
    sensors: &Sensors,
    patterns: &[Pattern],
    rules: &Rules,
    period: Range<Wall>,
) -> Result<Vec<Record>, S::Error> {
    let at = period.end;
    let mut found: BTreeMap<Sensor, Record> = BTreeMap::new();

    let mut until = at;
    for since in LOOKBACKS.map(|lookback| (at - lookback).max(period.start)).into_iter().chain([period.start]) {
        let known = found.keys().map(|sensor| (sensor.node.clone(), sensor.channel.clone())).collect();
        let cursor = Cursor::new(patterns, since..until, Some(one_span(until)), PAGE_ROWS);
        let mut cursor = cursor.without_held_values().skipping(known);

        let mut newest = BTreeMap::new();
        while let Some(rows) = cursor.next_page(source).await? {
            let records = rows.iter().filter_map(|row| last_of(row, sensors, rules, until));
            newest.extend(records.map(|record| (record.sensor.clone(), record)));
        }
        newest.append(&mut found);
        found = newest;
        until = since;
    }

    let listed: BTreeSet<&Sensor> = sensors.latest().map(|(_, sensor, _)| sensor).collect();
    let held: BTreeSet<&NodeId> = listed.iter().map(|sensor| &sensor.node).collect();
    found.retain(|sensor, record| {
        let ttl_ms = rules.ttl_of(&record.region, &sensor.node, &sensor.channel, record.reading.interval_s);
        let is_forgotten = held.contains(&sensor.node) && !listed.contains(sensor);
        !is_forgotten || at <= record.reading.time + Duration::from_millis(ttl_ms)
    });
    Ok(found.into_values().collect())
}

/// The last reading in a summary of the time before `until`.
fn last_of(row: &PageRow, sensors: &Sensors, rules: &Rules, until: Wall) -> Option<Record> {
    let mut record = sensors.record(row)?;
    let Sensor { node, channel } = &record.sensor;
    let ttl = Duration::from_millis(rules.ttl_of(&record.region, node, channel, row.template.interval_s));

    record.reading = match record.valid_until.map(|end| end - ttl) {
        Some(time) if time <= until => record.last_at(time),
        // Only the summary of a longer time is left.
        Some(_) => Reading { time: until, ..record.reading },
        // The last reading was not usable, and the summary lacks its time.
        None => Reading { value: None, quality: Quality::Bad, time: until, ..record.reading },
    };
    Some(record)
}

/// Whether the history has any reading of a gateway from a period.
pub(crate) async fn has_measured<S: PageSource>(
    source: &mut S,
    MemberView { node, region, .. }: &MemberView,
    period: Range<Wall>,
) -> Result<bool, S::Error> {
    let Ok(pattern) = Pattern::parse(&format!("{region}/{node}:**")) else { return Ok(false) };
    let mut cursor = Cursor::new(&[pattern], period.clone(), None, 1).without_held_values();
    while let Some(rows) = cursor.next_page(source).await? {
        if rows.iter().any(|row| period.contains(&row.time)) {
            return Ok(true);
        }
    }
    Ok(false)
}
