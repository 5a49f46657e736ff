//! The list of what needs somebody, from an overview and the alarms: one entry for each cause.
//!
//! The present and the past go through the same code. The page only words the entries.

use sensorctl_api::alarms::{AlarmList, AlarmRow};
use sensorctl_api::kinds::{EstimateStatus, GatewayState, RegionState};
use sensorctl_api::overview::{Need, NeedKind, Overview, RoomRef};
use sensorctl_api::problem::Code;
use sensorctl_core::data::alarm::state::State;
use sensorctl_values::spelling::written;

/// More unreachable regions than this are one entry, since they usually have one cause.
const REGIONS_IN_FULL: usize = 3;

/// All that is wrong besides alarms, also where one entry explains another.
pub(super) fn problems(overview: &Overview, alarms: &AlarmList) -> Vec<Need> {
    let Overview { regions, gateways, rooms, problems, .. } = overview;
    let mut all = Vec::new();

    let unreachable = regions.iter().filter(|region| region.state == RegionState::Unreachable);
    all.extend(unreachable.map(|region| Need::new(NeedKind::Region, Some(&region.id))));

    for gateway in gateways.iter().filter(|gateway| gateway.liveness == GatewayState::Dead) {
        all.push(Need { gateway: Some(gateway.id.clone()), ..Need::new(NeedKind::Gateway, Some(&gateway.region)) });
    }

    for row in rooms.iter().filter(|row| row.status == EstimateStatus::Inconsistent && row.old.is_none()) {
        // A default room may mix unrelated sensors.
        if row.region.as_ref() != Some(&row.group) {
            let (group, label, quantity) = (row.group.clone(), row.label.clone(), row.quantity.clone());
            let room = Some(RoomRef { group, label, quantity, unit: row.unit.clone(), n: row.n });
            all.push(Need { room, ..Need::new(NeedKind::Contradiction, row.region.as_deref()) });
        }
    }

    for region in &alarms.silent {
        if gateways.iter().any(|gateway| gateway.region == *region && gateway.liveness == GatewayState::Alive) {
            all.push(Need::new(NeedKind::MissingAlarms, Some(region)));
        }
    }

    // A dead gateway has its entry above, and a suspect one is dead or back within seconds.
    for problem in problems.iter().filter(|problem| !problem.offline) {
        let of_gateways = gateways.iter().filter(|gateway| problem.gateways.contains(&gateway.id));
        let homes: Vec<&str> = of_gateways.map(|gateway| gateway.region.as_str()).collect();
        let common = homes.first().copied().filter(|first| homes.iter().all(|home| home == first));
        let region = problem.region.as_deref().or(common);
        all.push(Need { problem: Some(problem.clone()), ..Need::new(NeedKind::Problem, region) });
    }
    all
}

/// Drops the entries that only say what this gateway does not know yet, since it has just started.
pub(super) fn drop_connecting(problems: &mut Vec<Need>, Overview { gateways, regions, .. }: &Overview) {
    let is_gateway = |name: &String| gateways.iter().any(|gateway| gateway.id == *name && gateway.connecting);
    let is_region = |name: &String| regions.iter().any(|it| it.id == *name && it.state == RegionState::Connecting);

    problems.retain(|need| match need.problem.as_ref().map(|problem| &problem.code) {
        Some(Code::Connecting) => false,
        Some(Code::RoomsMissing) => !need.region.as_ref().is_some_and(is_region),
        _ => !need.gateway.as_ref().is_some_and(is_gateway),
    });
}

/// What stays the same while a problem lasts. The numbers in its sentence change.
pub(super) fn identity(need: &Need) -> String {
    let room = need.room.as_ref().map(|room| (&room.group, &room.quantity));
    let problem = need.problem.as_ref().map(|problem| (&problem.code, &problem.subject, &problem.gateways));
    format!("{:?}", (&need.kind, &need.region, &need.gateway, room, problem))
}

/// The alarms that nobody has dealt with, then those of the `problems` that no other entry explains.
pub(super) fn list(alarms: &AlarmList, mut problems: Vec<Need>) -> Vec<Need> {
    let is_open = |alarm: &&AlarmRow| alarm.state == State::Ringing && alarm.seen.is_none() && !alarm.silenced;
    let ringing: Vec<&AlarmRow> = alarms.alarms.iter().filter(is_open).collect();

    let mut needs = Vec::new();
    for alarm in &ringing {
        needs.push(Need { alarm: Some((*alarm).clone()), ..Need::new(NeedKind::Alarm, Some(&alarm.region)) });
    }
    for row in alarms.last_known.iter().filter(|row| row.ringing > row.acknowledged) {
        needs.push(Need { last_known: Some(row.clone()), ..Need::new(NeedKind::LastKnown, Some(&row.region)) });
    }

    let unreachable: Vec<Need> = problems.extract_if(.., |need| need.kind == NeedKind::Region).collect();
    problems.retain(|need| {
        unreachable.iter().all(|cause| cause.region != need.region) && !ringing.iter().any(|it| is_about(it, need))
    });

    if unreachable.len() > REGIONS_IN_FULL {
        let regions = unreachable.into_iter().filter_map(|need| need.region).collect();
        needs.push(Need { regions, ..Need::new(NeedKind::Regions, None) });
    } else {
        needs.extend(unreachable);
    }
    needs.extend(problems);
    needs
}

/// Whether an alarm is about the gateway or the room of an entry. A lost gateway may be reported by another region.
fn is_about(alarm: &AlarmRow, need: &Need) -> bool {
    let about = &alarm.about;
    match &need.room {
        Some(room) => {
            need.region.as_ref() == Some(&alarm.region)
                && about.group.as_ref() == Some(&room.group)
                && about.quantity.as_deref().is_some_and(|quantity| written(quantity) == room.quantity)
        }
        None => need.gateway.is_some() && about.gateway == need.gateway,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const TIME: &str = "2026-01-31T12:00:00.000Z";

    /// The kind and the region of each entry. A region has two gateways, and a contradiction in its `kühlraum`.
    fn listed(regions: &[(&str, [&str; 2])], mut alarms: Value) -> Vec<String> {
        let mut overview = json!({
            "schema": "", "time": TIME, "cluster": {"name": "c"}, "answered_by": "a-0", "reasons": [],
            "regions": [], "gateways": [], "rooms": [],
        });
        for (id, states) in regions {
            let mut push = |list: &str, row| overview[list].as_array_mut().unwrap().push(row);
            let state = if *states == ["dead"; 2] { "unreachable" } else { "ok" };
            push("regions", json!({"id": id, "voters": 2, "voters_alive": 2, "state": state}));
            for (number, liveness) in states.iter().enumerate() {
                let name = format!("{id}-{number}");
                let connecting = *liveness == "connecting";
                let gateway = json!({
                    "id": name, "region": id, "liveness": if connecting { "suspect" } else { liveness },
                    "connecting": connecting, "version": "", "sensors": 1,
                });
                push("gateways", gateway);
            }
            let room = json!({
                "region": id, "group": "kühlraum", "quantity": "temp", "kind": "amount", "status": "inconsistent",
                "n": 2, "used": 0, "stale": 0, "spare": 0, "sensors": [], "rejected": [],
            });
            push("rooms", room);
        }

        let mut list = json!({"schema": "", "answered_by": "a-0", "rules": 1, "alarms": []});
        list.as_object_mut().unwrap().append(alarms.as_object_mut().unwrap());
        let alarms = serde_json::from_value(list).unwrap();
        let overview = serde_json::from_value(overview).unwrap();
        let mut problems = problems(&overview, &alarms);
        drop_connecting(&mut problems, &overview);
        let needs = super::list(&alarms, problems);
        let name = |need: &Need| format!("{} {}", need.kind, need.region.as_deref().unwrap_or("-"));
        needs.iter().map(name).collect()
    }

    fn alarm(region: &str, mut more: Value) -> Value {
        let mut alarm = json!({"name": "n", "state": "ringing", "region": region, "since": TIME, "told": []});
        alarm.as_object_mut().unwrap().append(more.as_object_mut().unwrap());
        alarm
    }

    const UP: [&str; 2] = ["alive"; 2];

    #[test]
    fn an_alarm_stands_for_the_contradiction_of_its_own_region_while_nobody_has_dealt_with_it() {
        let with = |state: &str, value: Value| {
            let alarm = alarm("b", json!({"group": "kühlraum", "quantity": "temp", state: value}));
            listed(&[("a", UP), ("b", UP)], json!({"alarms": [alarm]}))
        };

        assert_eq!(with("seen", Value::Null), ["alarm b", "contradiction a"]);
        for handled in [with("seen", json!(TIME)), with("silenced", json!(true)), with("state", json!("waiting"))] {
            assert_eq!(handled, ["contradiction a", "contradiction b"]);
        }
    }

    #[test]
    fn a_dead_gateway_is_listed_unless_an_alarm_of_any_region_names_it() {
        let regions = [("a", ["dead", "suspect"])];
        let with = |gateway: &str| listed(&regions, json!({"alarms": [alarm("b", json!({"gateway": gateway}))]}));

        assert_eq!(with("a-0"), ["alarm b", "contradiction a"]);
        assert_eq!(with("a-1"), ["alarm b", "gateway a", "contradiction a"]);
    }

    #[test]
    fn an_unreachable_region_is_one_entry_beside_its_last_known_alarms() {
        let reported = |ringing| json!({"name": "n", "region": "b", "ringing": ringing, "silenced": 1});
        let alarms = json!({"silent": ["b"], "last_known": [reported(1), reported(0)]});
        assert_eq!(listed(&[("b", ["dead"; 2])], alarms), ["last_known b", "region b"]);

        let many = ["a", "b", "c", "d"].map(|id| (id, ["dead"; 2]));
        assert_eq!(listed(&many, json!({})), ["regions -"]);
        assert_eq!(listed(&many[..3], json!({})).len(), 3);
    }

    #[test]
    fn last_known_alarms_need_somebody_unless_all_are_acknowledged() {
        let with = |acknowledged: u64| {
            let reported =
                json!({"name": "n", "region": "b", "ringing": 2, "acknowledged": acknowledged, "silenced": 0});
            listed(&[("b", ["dead"; 2])], json!({"silent": ["b"], "last_known": [reported]}))
        };

        assert_eq!(with(1), ["last_known b", "region b"]);
        assert_eq!(with(2), ["region b"]);
    }

    #[test]
    fn a_connecting_gateway_needs_nobody_and_hides_no_dead_one() {
        assert_eq!(listed(&[("a", ["connecting"; 2])], json!({})), ["contradiction a"]);
        assert_eq!(listed(&[("a", ["connecting", "dead"])], json!({})), ["gateway a", "contradiction a"]);
    }

    #[test]
    fn a_region_that_runs_and_does_not_list_its_alarms_is_no_good_news() {
        assert_eq!(listed(&[("b", UP)], json!({"silent": ["b"]})), ["contradiction b", "missing_alarms b"]);
    }
}
