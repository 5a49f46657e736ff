//! What is known of the alarms of a region that does not answer, from the reports that every gateway holds.

use std::collections::BTreeMap;

use crate::status::ringing::FiringRule;
use sensorctl_api::alarms::{AlarmList, ReportedAlarms};
use sensorctl_api::rfc3339;
use sensorctl_core::data::alarm::state::State;
use sensorctl_core::interface::view::{MemberView, View};
use sensorctl_core::node::Node;
use sensorctl_values::id::RegionId;
use sensorctl_values::time::{Now, Wall};

/// When each region was last heard of: by a message from one of its gateways, or by an entry that others passed on.
pub(crate) fn heard(node: &Node, view: &View, now: Now) -> BTreeMap<RegionId, Wall> {
    let mut heard = BTreeMap::new();
    for member in &view.members {
        let Some(time) = heard_of(node, member, now) else { continue };
        let newest = heard.entry(member.region.clone()).or_insert(time);
        *newest = time.max(*newest);
    }
    heard
}

/// The same for one gateway.
pub(crate) fn heard_of(node: &Node, member: &MemberView, now: Now) -> Option<Wall> {
    let written = node.replica().newest_of(&member.node).map(|stamp| stamp.wall().min(now.wall));
    written.max(member.last_heard.map(|silence| now.wall - silence))
}

/// Dates the listed alarms of a silent region, and adds the numbers of those that it has reported besides.
pub(crate) fn add(list: &mut AlarmList, firing: &[FiringRule], region: &RegionId, heard: Option<Wall>) {
    let as_of = heard.map(rfc3339);
    for alarm in list.alarms.iter_mut().filter(|alarm| alarm.region == region.as_str() && alarm.as_of.is_none()) {
        alarm.as_of.clone_from(&as_of);
    }
    if list.last_known.iter().any(|reported| reported.region == region.as_str()) {
        return;
    }

    for rule in firing.iter().filter(|rule| rule.region == *region) {
        let name = rule.rule.clone();
        let listed = list.alarms.iter().filter(|alarm| alarm.state == State::Ringing);
        let listed = Vec::from_iter(listed.filter(|alarm| alarm.region == region.as_str() && alarm.name == name));
        let listed_acknowledged = listed.iter().filter(|alarm| alarm.seen.is_some()).count() as u64;
        let listed = listed.len() as u64;

        // A silenced alarm has a sender only if it was sent before its silence.
        let silenced = rule.silenced.saturating_sub(listed.saturating_sub(rule.ringing));
        let ringing = rule.ringing.saturating_sub(listed);
        let acknowledged = rule.acknowledged.saturating_sub(listed_acknowledged).min(ringing);
        if ringing > 0 || silenced > 0 {
            let region = region.to_string();
            list.last_known.push(ReportedAlarms {
                name,
                region,
                ringing,
                acknowledged,
                silenced,
                as_of: as_of.clone(),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_report_adds_only_the_alarms_that_no_sender_lists() {
        let region: RegionId = "main".parse().unwrap();
        let firing = [("muted", 0, 1), ("tür", 2, 1), ("warm", 1, 0)].map(|(rule, ringing, silenced)| FiringRule {
            region: region.clone(),
            rule: rule.into(),
            severity: None,
            ringing,
            acknowledged: 0,
            silenced,
        });

        let alarm = |name, region| json!({"name": name, "state": "ringing", "region": region, "since": "", "told": []});
        let alarms = [alarm("tür", "main"), alarm("warm", "main"), alarm("muted", "other")];
        let list = json!({"schema": "", "answered_by": "", "rules": 3, "alarms": alarms});
        let mut list: AlarmList = serde_json::from_value(list).unwrap();

        // The second time is that of a site, after its hub.
        for millis in [1000, 2000] {
            add(&mut list, &firing, &region, Some(Wall::from_millis(millis)));
        }

        let heard = Some(rfc3339(Wall::from_millis(1000)));
        let rows: Vec<_> =
            list.last_known.iter().map(|row| (&*row.name, row.ringing, row.silenced, &row.as_of)).collect();
        assert_eq!(rows, [("muted", 0, 1, &heard), ("tür", 1, 1, &heard)]);
        assert_eq!(Vec::from_iter(list.alarms.iter().map(|alarm| alarm.as_of == heard)), [true, true, false]);
    }

    #[test]
    fn an_acknowledged_alarm_that_a_sender_lists_does_not_stand_for_an_open_one() {
        let region: RegionId = "main".parse().unwrap();
        let rule = "tür".to_owned();
        let firing =
            [FiringRule { region: region.clone(), rule, severity: None, ringing: 2, acknowledged: 1, silenced: 0 }];
        let unlisted_beside = |seen: Option<&str>| {
            let alarm =
                json!({"name": "tür", "state": "ringing", "region": "main", "since": "", "told": [], "seen": seen});
            let list = json!({"schema": "", "answered_by": "", "rules": 1, "alarms": [alarm]});
            let mut list: AlarmList = serde_json::from_value(list).unwrap();
            add(&mut list, &firing, &region, None);
            (list.last_known[0].ringing, list.last_known[0].acknowledged)
        };

        assert_eq!([unlisted_beside(Some("2026-01-31T12:00:00.000Z")), unlisted_beside(None)], [(1, 0), (1, 1)]);
    }
}
