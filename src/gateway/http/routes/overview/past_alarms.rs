//! The alarms that rang at a past time, from the events in which each region records its own.

use std::time::Duration;

use super::other_regions;
use crate::events::ringing;
use crate::http::error::Failure;
use crate::http::remote::regions;
use crate::http::routes::events;
use crate::http::state::Api;
use sensorctl_api::alarms::{AlarmList, AlarmRow};
use sensorctl_api::events::Event;
use sensorctl_api::kinds::EventKind;
use sensorctl_api::problem::{Code, Problem};
use sensorctl_api::{endpoints, rfc3339};
use sensorctl_core::data::alarm::about::{About, Observation};
use sensorctl_core::data::alarm::rule::Severity;
use sensorctl_core::data::alarm::state::{Alarms, State};
use sensorctl_values::id::RegionId;
use sensorctl_values::time::Wall;

/// The alarms of a time as a list, and as the problems of an overview. `own` are this gateway's events until then, and
/// `agreed` the alarms in its region's checkpoint of that time.
pub(super) async fn of(
    api: &Api,
    own: &[Event],
    agreed: Option<&Alarms>,
    at: Wall,
    here: bool,
) -> Result<(AlarmList, Vec<Problem>), Failure> {
    let params = api.node.params();
    let mut list = AlarmList {
        schema: AlarmList::SCHEMA.into(),
        answered_by: params.node.to_string(),
        rules: 0,
        alarms: rows(own, &params.region),
        omitted: 0,
        silent: Vec::new(),
        last_known: Vec::new(),
        silences: Vec::new(),
    };
    for row in &mut list.alarms {
        let mut agreed = agreed.iter().flat_map(|table| &table.alarms);
        row.silenced = agreed.any(|alarm| alarm.number == row.number && alarm.silenced);
    }
    let mut problems: Vec<Problem> = ringing(own).into_iter().map(super::then::problem_of).collect();
    if here {
        return Ok((list, problems));
    }

    let until = rfc3339(at + Duration::from_millis(1));
    let call = |_: &RegionId| endpoints::EVENTS.with("to", &until).with("limit", events::LIMIT_MAX);
    let survey = regions::ask(api, regions::others(api).await?, at, other_regions::TIMEOUT, call).await;
    list.silent = survey.silent_names();

    for (region, _, mut theirs) in survey.answers {
        theirs.events.reverse();
        for (row, event) in rows(&theirs.events, &region).into_iter().zip(ringing(&theirs.events)) {
            // A gateway that has moved has the events of its former region.
            if list.alarms.iter().all(|listed| listed.id != row.id) {
                problems.push(super::then::problem_of(event));
                list.alarms.push(row);
            }
        }
    }
    for (region, error) in survey.silent {
        let text = format!("the alarms of region {region} are missing: {}", error.why);
        problems.push(Problem::of_region(Code::AlarmsMissing, &region, text));
    }
    Ok((list, problems))
}

/// A row for each alarm that rings after these events of a gateway of `region`, which come oldest first.
fn rows(events: &[Event], region: &RegionId) -> Vec<AlarmRow> {
    let row = |firing: &Event| {
        // A further excursion has to be acknowledged again.
        let last = events.iter().rfind(|event| event.alarm == firing.alarm);
        let seen = last.filter(|event| event.kind == EventKind::AlarmSeen);

        AlarmRow {
            id: firing.alarm.clone(),
            number: firing.alarm.as_deref().and_then(|id| id.rsplit(':').next()?.parse().ok()),
            name: firing.text.clone(),
            state: State::Ringing,
            region: region.to_string(),
            about: subject(firing),
            observation: Observation::default(),
            last_known: None,
            since: firing.state_since.clone().unwrap_or_else(|| firing.time.clone()),
            due: None,
            rang: Some(firing.time.clone()),
            over: None,
            seen: seen.map(|event| event.time.clone()),
            changed_since_seen: false,
            deliveries: Vec::new(),
            severity: Severity::default(),
            silenced: false,
            unconfirmed: false,
            as_of: None,
            ended: None,
        }
    };
    ringing(events).into_iter().map(row).collect()
}

fn subject(event: &Event) -> About {
    let about = About { group: event.room.clone(), quantity: event.quantity.clone(), ..About::default() };
    match (&event.gateway, &event.channel) {
        (Some(gateway), Some(channel)) => About { sensor: Some(format!("{gateway}:{channel}")), ..about },
        (Some(gateway), None) => About { gateway: Some(gateway.clone()), ..about },
        _ => about,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_is_acknowledged_from_that_event_until_it_rings_again_or_ends() {
        let event = |kind: &str| Event { kind: kind.into(), alarm: Some("süd:7".into()), ..Event::default() };
        let events = ["alarm_rings", "alarm_seen", "alarm_rings", "alarm_over"].map(event);
        let after = |count: usize| {
            let rows = rows(&events[..count], &"main".parse().unwrap());
            rows.first().map(|row| (row.number, row.seen.is_some()))
        };

        assert_eq!(
            [1, 2, 3, 4].map(after),
            [Some((Some(7), false)), Some((Some(7), true)), Some((Some(7), false)), None]
        );
    }
}
