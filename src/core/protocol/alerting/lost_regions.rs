//! The firing alarms of regions in which no gateway runs (W15).
//!
//! Their senders list them as incidents. Every gateway makes the same tables of those, so the alarms repeat, escalate
//! and can be acknowledged. A table has no state of its own: a message that was sent changes an incident.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use crate::alarm::incident::Incident;
use crate::alarm::notification::Notification;
use crate::alarm::state::{Alarms, HANDLE_BIT, repeat};
use crate::alerting::Inputs;
use crate::id::{NodeId, RegionId};
use crate::time::Wall;
use crate::vec_map::VecSet;

/// The table of each lost region. An alarm that was never agreed has its handle for a number.
pub(super) fn tables(inputs: &Inputs<'_>, listed: &[(&NodeId, Incident)], now: Wall) -> BTreeMap<RegionId, Alarms> {
    // The other senders take a moment to withdraw their incidents when a region is back.
    let live = LazyCell::new(|| inputs.live_regions());
    let mut open: Vec<_> = listed.iter().filter(|(_, it)| it.is_region_lost && !live.contains(&it.region)).collect();
    open.sort_by_key(|(_, incident)| Reverse((incident.alarm.rang, incident.alarm.news)));
    let mut tables = BTreeMap::<RegionId, Alarms>::new();
    for (writer, incident) in open {
        let alarms = &mut tables.entry(incident.region.clone()).or_default().alarms;
        let mut theirs = incident.to_alarm(writer);
        match alarms.iter_mut().find(|alarm| incident.is_about(alarm)) {
            Some(alarm) if alarm.rang == theirs.rang => {
                theirs.told.append(&mut alarm.told);
                (alarm.told, alarm.seen) = (theirs.told, alarm.seen.max(theirs.seen));
            }
            Some(_) => {}
            None => {
                theirs.number = theirs.number.or(Some(theirs.handle()));
                alarms.push(theirs);
            }
        }
    }
    for (region, table) in &mut tables {
        let names: VecSet<&str> = table.alarms.iter().map(|alarm| alarm.rule.as_str()).collect();
        table.agreed = inputs.rule_set.checked_alarms(region, |name| names.contains(name)).unwrap_or_default();
        let others = inputs.reports_with("omitted_incidents").filter(|(node, ..)| *node != inputs.me());
        table.omitted = others.map(|(.., report)| report.omitted_incidents).fold(0, u64::saturating_add);
        table.said.clone_from(&inputs.committed.said);
        let rules = table.rules();
        let acknowledged = listed.iter().map(|(_, it)| it).filter(|it| it.region == *region && it.receiver.is_empty());
        for alarm in &mut table.alarms {
            let Some(rule) = rules.iter().find(|rule| rule.rule().name == alarm.rule) else { continue };
            let given = acknowledged.clone().filter(|it| it.is_about(alarm) && it.alarm.rang == alarm.rang);
            // A message after the expiry of an acknowledgement has used it up.
            let valid = rule.rule().seen_for_ms.map(Duration::from_millis);
            let is_unused = |seen: &Wall| valid.is_none_or(|valid| alarm.news_at < Some(*seen + valid));
            alarm.seen = given.filter_map(|it| it.alarm.seen).chain(alarm.seen).max().filter(is_unused);
            repeat(alarm, rule, now);
        }
        inputs.route(table, region, |_, _| true, now);
    }
    tables
}

/// The notifications of those tables that this gateway sends.
pub(super) fn due(inputs: &Inputs<'_>, tables: &BTreeMap<RegionId, Alarms>) -> Vec<Notification> {
    let mut due = Vec::new();
    for (region, table) in tables {
        for mut notification in table.notifications(&format!("{region}:")).filter(|it| it.by == *inputs.me()) {
            if notification.alarm.number >= Some(HANDLE_BIT) {
                notification.id.clear();
            }
            due.push(Notification { region: Some(region.clone()), unconfirmed: true, ..notification });
        }
    }
    due
}
