//! Alarm events: when an alarm fires, changes its cause, is acknowledged, or ends.

use std::collections::BTreeMap;

use crate::alarms::{Names, sentence};
use crate::api::events::Event;
use sensorctl_core::alarm::about::Cause;
use sensorctl_core::alarm::judge::{Alarm, Alarms, State};
use sensorctl_core::spelling::written;

const RINGS: &str = "alarm_rings";
const SEEN: &str = "alarm_seen";
const OVER: &str = "alarm_over";

/// The newest event and the firing cause of each alarm, by number.
#[derive(Debug, Default)]
pub(super) struct Rings(BTreeMap<u64, Event>, BTreeMap<u64, Cause>);

impl Rings {
    /// Restores the state from past events, oldest first.
    pub fn after<'a>(events: impl Iterator<Item = &'a Event>) -> Self {
        let numbered = events.filter_map(|event| Some((event.alarm.as_deref().and_then(number)?, event.clone())));
        Self(numbered.collect(), BTreeMap::new())
    }

    /// Takes a region's agreed alarms, and returns the events to emit. `before` is the prefix of each alarm number.
    pub fn look(&mut self, region: &str, before: &str, alarms: &Alarms, names: &Names) -> Vec<Event> {
        let mut new_events = Vec::new();
        let rung: BTreeMap<u64, &Alarm> =
            alarms.alarms.iter().filter_map(|alarm| Some((alarm.number?, alarm))).collect();
        for (number, alarm) in &rung {
            let known = self.0.entry(*number).or_insert_with(|| {
                let begun = begun(&format!("{before}{number}"), region, alarm, names);
                new_events.push(begun.clone());
                begun
            });
            let id = known.alarm.clone().unwrap_or_default();
            let cause = if alarm.state == State::Ringing && alarm.unsure.is_none() { alarm.sight.cause } else { None };
            let before = cause.and_then(|cause| self.1.insert(*number, cause));
            if before.is_some_and(|before| Some(before) != cause) {
                *known = begun(&id, region, alarm, names);
                new_events.push(known.clone());
            }
            if alarm.seen.is_some() && known.kind == RINGS {
                new_events.push(next(known, SEEN));
            }
            if alarm.state == State::Over && known.kind != OVER {
                next(known, OVER);
                known.text = sentence(&id, region, alarm, names);
                known.level = if alarm.ended.is_some() { "warn" } else { "good" }.into();
                new_events.push(known.clone());
            }
        }
        self.0.retain(|number, known| {
            let is_present = rung.contains_key(number);
            if !is_present && known.kind != OVER {
                new_events.push(next(known, OVER));
            }
            is_present
        });
        self.1.retain(|number, _| rung.contains_key(number));
        new_events
    }
}

/// The number in `17` or `hamburg:17`.
fn number(id: &str) -> Option<u64> {
    id.rsplit(':').next()?.parse().ok()
}

fn begun(id: &str, region: &str, alarm: &Alarm, names: &Names) -> Event {
    let about = &alarm.about;
    let observation = alarm.last_wrong.as_ref().unwrap_or(&alarm.sight).clone();
    let sensor = about.sensor.as_ref().and_then(|sensor| sensor.split_once(':'));
    Event {
        level: "bad".into(),
        kind: RINGS.into(),
        region: Some(about.other_region.clone().unwrap_or_else(|| region.to_owned())),
        room: about.group.clone(),
        quantity: about.quantity.as_deref().map(|quantity| written(quantity).into_owned()),
        gateway: about.gateway.clone().or(sensor.map(|(gateway, _)| gateway.to_owned())),
        channel: sensor.map(|(_, channel)| written(channel).into_owned()),
        alarm: Some(id.to_owned()),
        text: sentence(id, region, &Alarm { state: State::Ringing, sight: observation, ..alarm.clone() }, names),
        ..Event::default()
    }
}

/// Advances to an alarm's next event, which keeps the subject of the previous one.
fn next(known: &mut Event, kind: &str) -> Event {
    // It is unknown here how an alarm ended that is no longer listed.
    let (level, what) = if kind == SEEN { ("info", "was seen") } else { ("good", "is over, and had rung for") };
    let about = known.text.split_once(": ").map_or("", |(_, about)| about);
    let text = format!("alarm {} {what}: {about}", known.alarm.as_deref().unwrap_or_default());
    *known = Event { level: level.into(), kind: kind.into(), text, ..known.clone() };
    known.clone()
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::alarm::about::{About, Sight};
    use sensorctl_core::time::Wall;

    fn alarm(state: State, seen: bool) -> Alarms {
        let alarm = Alarm {
            rule: "too warm".into(),
            about: About { sensor: Some("gw-1:cold/temp".into()), ..About::default() },
            state,
            since: Wall::default(),
            sight: Sight { value: Some(6.5), cause: Some(Cause::Above), limit: Some(5.0), ..Sight::default() },
            number: (state != State::Waiting).then_some(7),
            rang: None,
            over: None,
            seen: seen.then(Wall::default),
            news: 1,
            news_at: None,
            ..Alarm::default()
        };
        Alarms { last: 7, alarms: vec![alarm], ..Alarms::default() }
    }

    #[test]
    fn an_alarm_is_noted_when_it_rings_when_it_is_seen_and_when_it_is_over() {
        let mut rings = Rings::default();
        let mut all = Vec::new();
        let mut look = |rings: &mut Rings, alarms: &Alarms| {
            let said = rings.look("main", "", alarms, &Names::default());
            all.extend(said.clone());
            said.into_iter().map(|event| event.text).collect::<Vec<_>>()
        };
        assert_eq!(look(&mut rings, &alarm(State::Waiting, false)), [""; 0]);
        let about = "too warm, main gw-1:cold/temp, 6.5 above 5";
        assert_eq!(look(&mut rings, &alarm(State::Ringing, false)), [format!("alarm 7 rings: {about}")]);
        assert_eq!(look(&mut rings, &alarm(State::Ringing, false)), [""; 0]);
        assert_eq!(look(&mut rings, &alarm(State::Ringing, true)), [format!("alarm 7 was seen: {about}")]);
        // A pending notification of its end keeps the alarm listed.
        for _ in 0..2 {
            look(&mut rings, &alarm(State::Over, true));
        }
        assert_eq!(look(&mut rings, &Alarms::default()), [""; 0]);
        let kinds: Vec<&str> = all.iter().map(|event| event.kind.as_str()).collect();
        assert_eq!(kinds, [RINGS, SEEN, OVER]);
        assert_eq!((all[0].gateway.as_deref(), all[0].channel.as_deref()), (Some("gw-1"), Some("cold/temp")));
    }

    #[test]
    fn a_restart_notes_nothing_again() {
        let before = Rings::default().look("main", "main:", &alarm(State::Ringing, false), &Names::default());
        let mut rings = Rings::after(before.iter());
        assert_eq!(rings.look("main", "main:", &alarm(State::Ringing, false), &Names::default()), []);
        let over = rings.look("main", "main:", &Alarms::default(), &Names::default()).remove(0);
        assert!(over.text.starts_with("alarm main:7 is over, and had rung for: too warm"), "{}", over.text);
        let mut rings = Rings::after(before.iter().chain([&over]));
        assert_eq!(rings.look("main", "main:", &Alarms::default(), &Names::default()), []);
    }
}
