//! Alarm events: when an alarm fires, changes its cause, is acknowledged, or ends.

use std::collections::BTreeMap;

use crate::alarms::{Names, sentence};
use crate::api::events::Event;
use sensorctl_core::alarm::about::Cause;
use sensorctl_core::alarm::state::{Alarm, Alarms, State};
use sensorctl_core::spelling::written;
use sensorctl_core::vec_map::VecMap;

const FIRING: &str = "alarm_rings";
const SEEN: &str = "alarm_seen";
const RESOLVED: &str = "alarm_over";
const SEEN_PREFIX: &str = "Acknowledged: ";

#[derive(Debug, Default)]
pub(super) struct AlarmEvents {
    /// The newest event of each alarm, and the cause for which it fires, by its number.
    newest: BTreeMap<u64, Event>,
    causes: BTreeMap<u64, Cause>,
    /// The rule of each alarm that has been listed since the start.
    rules: BTreeMap<u64, String>,
}

impl AlarmEvents {
    /// Restores the state from past events, oldest first.
    pub(super) fn after<'a>(events: impl Iterator<Item = &'a Event>) -> Self {
        let numbered = events.filter_map(|event| Some((event.alarm.as_deref().and_then(number)?, event.clone())));
        Self { newest: numbered.collect(), ..Self::default() }
    }

    /// Takes a region's agreed alarms, and returns the events to emit. `prefix` goes before each alarm number.
    /// `is_watched` says whether the rule, if it is known, and the subject of an alarm's event still exist.
    pub(super) fn update(
        &mut self,
        region: &str,
        prefix: &str,
        alarms: &Alarms,
        names: &Names,
        is_watched: impl Fn(Option<&str>, &Event) -> bool,
    ) -> Vec<Event> {
        let mut new_events = Vec::new();
        let fired: VecMap<u64, &Alarm> =
            alarms.alarms.iter().filter_map(|alarm| Some((alarm.number?, alarm))).collect();

        for (number, alarm) in &fired {
            let known = self.newest.entry(*number).or_insert_with(|| {
                let firing_event = firing_event(&format!("{prefix}{number}"), region, alarm, names);
                new_events.push(firing_event.clone());
                firing_event
            });
            self.rules.entry(*number).or_insert_with(|| alarm.rule.clone());
            let id = known.alarm.clone().unwrap_or_default();

            let cause =
                if alarm.state == State::Ringing && alarm.unsure.is_none() { alarm.observation.cause } else { None };
            let before = cause.and_then(|cause| self.causes.insert(*number, cause));
            if before.is_some_and(|before| Some(before) != cause) {
                *known = firing_event(&id, region, alarm, names);
                new_events.push(known.clone());
            }

            if alarm.seen.is_some() && known.kind == FIRING {
                let mut event = next(known, SEEN);
                event.text.extend(alarm.seen_by.iter().map(|by| format!("; acknowledged by {by}")));
                new_events.push(event);
            }

            if alarm.state == State::Over && known.kind != RESOLVED {
                next(known, RESOLVED);
                known.text = sentence(&id, region, alarm, names);
                known.level = if alarm.ended.is_some() { "warn" } else { "good" }.into();
                new_events.push(known.clone());
            }
        }

        self.newest.retain(|number, known| {
            let is_present = fired.contains_key(number);
            if !is_present && known.kind != RESOLVED {
                let mut event = next(known, RESOLVED);
                if !is_watched(self.rules.get(number).map(String::as_str), &event) {
                    event.level = "warn".into();
                    event.text += "; its rule or its subject was removed";
                }
                new_events.push(event);
            }
            is_present
        });
        self.rules.retain(|number, _| fired.contains_key(number));
        self.causes.retain(|number, _| fired.contains_key(number));
        new_events
    }
}

/// The last firing event of each alarm that has not ended in these events, which are given oldest first.
pub(crate) fn ringing(events: &[Event]) -> Vec<&Event> {
    let mut ringing: Vec<&Event> = Vec::new();
    for event in events.iter().filter(|event| [FIRING, RESOLVED].contains(&event.kind.as_str())) {
        ringing.retain(|earlier| earlier.alarm != event.alarm);
        ringing.extend((event.kind == FIRING).then_some(event));
    }
    ringing
}

/// The number in `17` or `hamburg:17`.
fn number(id: &str) -> Option<u64> {
    id.rsplit(':').next()?.parse().ok()
}

fn firing_event(id: &str, region: &str, alarm: &Alarm, names: &Names) -> Event {
    let subject = &alarm.about;
    let observation = alarm.violation().clone();
    let sensor = subject.sensor.as_ref().and_then(|sensor| sensor.split_once(':'));
    Event {
        level: "bad".into(),
        kind: FIRING.into(),
        region: Some(subject.other_region.clone().unwrap_or_else(|| region.to_owned())),
        room: subject.group.clone(),
        quantity: subject.quantity.as_deref().map(|quantity| written(quantity).into_owned()),
        gateway: subject.gateway.clone().or(sensor.map(|(gateway, _)| gateway.to_owned())),
        channel: sensor.map(|(_, channel)| written(channel).into_owned()),
        alarm: Some(id.to_owned()),
        text: sentence(id, region, &Alarm { state: State::Ringing, observation, ..alarm.clone() }, names),
        ..Event::default()
    }
}

/// Advances to an alarm's next event, which keeps the subject of the previous one.
fn next(known: &mut Event, kind: &str) -> Event {
    // The alarm is no longer listed, so the reason why it ended is unknown.
    let (level, prefix) = if kind == SEEN { ("info", SEEN_PREFIX) } else { ("good", "No longer ringing: ") };
    let text = format!("{prefix}{}", known.text.trim_start_matches(SEEN_PREFIX));
    *known = Event { level: level.into(), kind: kind.into(), text, ..known.clone() };
    known.clone()
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::alarm::about::{About, Observation};
    use sensorctl_core::time::Wall;

    fn alarm(state: State, seen: bool) -> Alarms {
        let alarm = Alarm {
            rule: "too warm".into(),
            about: About { sensor: Some("gw-1:cold/temp".into()), ..About::default() },
            state,
            since: Wall::default(),
            observation: Observation {
                value: Some(6.5),
                cause: Some(Cause::Above),
                limit: Some(5.0),
                ..Observation::default()
            },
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
    fn an_alarm_is_logged_when_fired_acknowledged_and_resolved() {
        let mut tracker = AlarmEvents::default();
        let mut all = Vec::new();
        let mut update = |tracker: &mut AlarmEvents, alarms: &Alarms| {
            let emitted = tracker.update("main", "", alarms, &Names::default(), |_, _| true);
            all.extend(emitted.clone());
            emitted.into_iter().map(|event| event.text).collect::<Vec<_>>()
        };
        assert_eq!(update(&mut tracker, &alarm(State::Waiting, false)), [""; 0]);
        let subject = "too warm: gw-1:cold/temp, 6.5 (limit 5); alarm 7";
        assert_eq!(update(&mut tracker, &alarm(State::Ringing, false)), [subject]);
        assert_eq!(update(&mut tracker, &alarm(State::Ringing, false)), [""; 0]);
        assert_eq!(update(&mut tracker, &alarm(State::Ringing, true)), [format!("Acknowledged: {subject}")]);
        // A pending notification of its end keeps the alarm listed.
        for _ in 0..2 {
            update(&mut tracker, &alarm(State::Over, true));
        }
        assert_eq!(update(&mut tracker, &Alarms::default()), [""; 0]);
        let kinds: Vec<&str> = all.iter().map(|event| event.kind.as_str()).collect();
        assert_eq!(kinds, [FIRING, SEEN, RESOLVED]);
        assert_eq!((all[0].gateway.as_deref(), all[0].channel.as_deref()), (Some("gw-1"), Some("cold/temp")));
    }

    #[test]
    fn a_restart_repeats_no_event() {
        let before =
            AlarmEvents::default()
                .update("main", "main:", &alarm(State::Ringing, false), &Names::default(), |_, _| true);
        let mut tracker = AlarmEvents::after(before.iter());
        assert_eq!(tracker.update("main", "main:", &alarm(State::Ringing, false), &Names::default(), |_, _| true), []);
        let over = tracker.update("main", "main:", &Alarms::default(), &Names::default(), |_, _| true).remove(0);
        assert!(over.text.starts_with("No longer ringing: too warm: main gw-1"), "{}", over.text);
        let mut tracker = AlarmEvents::after(before.iter().chain([&over]));
        assert_eq!(tracker.update("main", "main:", &Alarms::default(), &Names::default(), |_, _| true), []);
    }

    #[test]
    fn an_alarm_that_vanishes_with_its_rule_is_no_good_news() {
        let level_of_end = |remaining_rule: &str| {
            let is_watched = |rule: Option<&str>, _: &Event| rule == Some(remaining_rule);
            let mut tracker = AlarmEvents::default();
            tracker.update("main", "", &alarm(State::Ringing, false), &Names::default(), is_watched);
            tracker.update("main", "", &Alarms::default(), &Names::default(), is_watched).remove(0).level
        };
        assert_eq!(["too warm", "too cold"].map(level_of_end), ["good", "warn"]);
    }
}
