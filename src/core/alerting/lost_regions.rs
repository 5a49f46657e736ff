//! The firing alarms of regions in which no gateway runs (W15).
//!
//! Their senders list them as incidents. Every gateway builds the same tables from those incidents, so the alarms
//! repeat, escalate and can be acknowledged. A table has no state of its own: a message that was sent changes an
//! incident.
//!
//! # Rule
//!
//! - **W15** If no gateway of a region has run for ten seconds, the senders of its ringing alarms list their incidents.
//!   Other gateways use these to repeat, escalate and accept acknowledgements, but end no alarm. The results return to
//!   the region by W13.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::alerting::Inputs;
use crate::data::alarm::incident::Incident;
use crate::data::alarm::notification::Notification;
use crate::data::alarm::state::{Alarms, HANDLE_BIT};
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::Wall;

/// The table of each lost region. An alarm that was never agreed has its handle for a number.
pub(super) fn tables(inputs: &Inputs<'_>, listed: &[(&NodeId, Incident)], now: Wall) -> BTreeMap<RegionId, Alarms> {
    let mut tables = collect_alarms(inputs, listed);
    for (region, table) in &mut tables {
        inputs.add_rules(table, region);

        let others = inputs.reports_with("omitted_incidents").filter(|(node, ..)| *node != inputs.me());
        table.omitted = others.map(|(.., report)| report.omitted_incidents).fold(0, u64::saturating_add);

        acknowledge_and_repeat(table, region, listed, now);
        inputs.route(table, region, |_, _| true, now);
    }
    tables
}

/// The newest alarm about each subject of a lost region, with the deliveries of all its senders.
fn collect_alarms(inputs: &Inputs<'_>, listed: &[(&NodeId, Incident)]) -> BTreeMap<RegionId, Alarms> {
    // The other senders take a moment to withdraw their incidents when a region is back.
    let live = LazyCell::new(|| inputs.live_regions());
    let mut open: Vec<_> =
        listed.iter().filter(|(_, incident)| incident.is_region_lost && !live.contains(&incident.region)).collect();
    open.sort_by_key(|(_, incident)| Reverse((incident.alarm.rang, incident.alarm.revision)));

    let mut tables = BTreeMap::<RegionId, Alarms>::new();
    for (writer, incident) in open {
        let alarms = &mut tables.entry(incident.region.clone()).or_default().alarms;
        let mut theirs = incident.to_alarm(writer);
        match alarms.iter_mut().find(|alarm| incident.is_about(alarm)) {
            Some(alarm) if alarm.rang == theirs.rang => alarm.on_listed_again(theirs),
            Some(_) => {}
            None => {
                theirs.on_region_lost();
                alarms.push(theirs);
            }
        }
    }
    tables
}

/// Applies the listed acknowledgements to a region's alarms, and repeats the alarms that are due.
fn acknowledge_and_repeat(table: &mut Alarms, region: &RegionId, listed: &[(&NodeId, Incident)], now: Wall) {
    let rules = table.rules();
    let incidents = listed.iter().map(|(_, incident)| incident);
    let acknowledgements = incidents.filter(|incident| incident.region == *region && incident.receiver.is_empty());

    for alarm in &mut table.alarms {
        let Some(rule) = rules.iter().find(|rule| rule.rule().name == alarm.rule) else { continue };
        let given = acknowledgements.clone().filter(|given| given.is_about(alarm) && given.alarm.rang == alarm.rang);
        let seen = given.filter_map(|given| given.alarm.seen).max();
        alarm.on_tick_without_region(rule, seen, now);
    }
}

/// The notifications of the lost regions' tables that this gateway sends.
pub(super) fn due(inputs: &Inputs<'_>, tables: &BTreeMap<RegionId, Alarms>) -> Vec<Notification> {
    let mut due = Vec::new();
    for (region, table) in tables {
        let prefix = format!("{region}:");
        let notifications = table.notifications(&prefix);
        for mut notification in notifications.filter(|notification| notification.by == *inputs.me()) {
            if notification.alarm.number.is_some_and(|number| number >= HANDLE_BIT) {
                notification.id.clear();
            }
            due.push(Notification { region: Some(region.clone()), unconfirmed: true, ..notification });
        }
    }
    due
}
