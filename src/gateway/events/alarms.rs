//! Alarm events: when an alarm fires, changes its cause, is sent for a further excursion, is acknowledged, or ends.
//!
//! A repetition is no event: an alarm that nobody acknowledges would push all others out of the log.

use std::collections::BTreeMap;

use crate::alarms::{Names, sentence};
use sensorctl_api::events::Event;
use sensorctl_api::kinds::{EventKind, EventLevel};
use sensorctl_api::{Time, rfc3339};
use sensorctl_core::data::alarm::about::Cause;
use sensorctl_core::data::alarm::state::{Alarm, Alarms, State};
use sensorctl_values::spelling::written;
use sensorctl_values::vec_map::VecMap;

/// What the log has of each alarm, by its number.
#[derive(Debug, Default)]
pub(super) struct AlarmEvents(BTreeMap<u64, Logged>);

/// What the log has of one alarm.
#[derive(Debug)]
struct Logged {
    /// Its newest firing event.
    firing: Event,
    /// Its newest acknowledgement.
    seen: Option<Event>,
    end: Option<Event>,
    /// The cause for which it fires, and its rule, once it has been listed since the start.
    cause: Option<Cause>,
    rule: Option<String>,
}

impl AlarmEvents {
    /// Restores the state from past events, oldest first.
    pub(super) fn after<'a>(events: impl Iterator<Item = &'a Event>) -> Self {
        let mut all = BTreeMap::new();
        for event in events {
            let Some(number) = event.alarm.as_deref().and_then(number) else { continue };
            // The log may have dropped the firing event.
            let logged = all.entry(number).or_insert_with(|| Logged::new(event.clone()));
            match event.kind {
                EventKind::AlarmSeen => logged.seen = Some(event.clone()),
                EventKind::AlarmOver => logged.end = Some(event.clone()),
                _ => {
                    logged.firing = event.clone();
                    logged.end = None;
                }
            }
        }
        Self(all)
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
            if self.0.get(number).is_some_and(|logged| logged.is_of_earlier_alarm(alarm)) {
                self.0.remove(number);
            }
            let logged = self.0.entry(*number).or_insert_with(|| {
                let firing = firing_event(&format!("{prefix}{number}"), region, alarm, names);
                new_events.push(firing.clone());
                Logged::new(firing)
            });
            new_events.extend(logged.update(region, alarm, names));
        }

        let unlisted = self.0.extract_if(.., |number, _| !fired.contains_key(number));
        for (number, logged) in unlisted.filter(|(_, logged)| logged.end.is_none()) {
            // The alarm is no longer listed, so the reason why it ended is unknown.
            let mut event = logged.next(
                EventLevel::Good,
                EventKind::AlarmOver,
                format!("No longer ringing: {}", logged.firing.text),
            );
            if !is_watched(logged.rule.as_deref(), &event) {
                event.level = EventLevel::Warn;
                event.text += "; its rule or its subject was removed";
            } else if number > alarms.last {
                // The region has never given this number, so its alarms have begun anew.
                event.level = EventLevel::Warn;
                event.text += "; its state was lost in a restore or recovery";
            }
            new_events.push(event);
        }
        new_events
    }
}

impl Logged {
    fn new(firing: Event) -> Self {
        Self { firing, seen: None, end: None, cause: None, rule: None }
    }

    /// Whether another alarm has got its number: a restored cluster gives numbers a second time.
    fn is_of_earlier_alarm(&self, alarm: &Alarm) -> bool {
        let Some(end) = &self.end else { return false };
        let has_rung_since = end.state_since.is_some() && alarm.rang.map(rfc3339) > end.state_since;
        alarm.state == State::Ringing || has_rung_since
    }

    /// The events of what has happened to the alarm since it was last listed.
    fn update(&mut self, region: &str, alarm: &Alarm, names: &Names) -> Vec<Event> {
        let mut events = Vec::new();
        if self.end.is_some() {
            return events;
        }
        self.rule.get_or_insert_with(|| alarm.rule.clone());
        let id = self.firing.alarm.clone().unwrap_or_default();

        let cause =
            if alarm.state == State::Ringing && alarm.lost_value.is_none() { alarm.observation.cause } else { None };
        let has_other_cause = cause.zip(self.cause).is_some_and(|(now, before)| now != before);
        self.cause = cause.or(self.cause);

        // A further excursion moves `since`, and a repetition does not. An event of 0.2.0 has only its own time.
        let logged_since = self.firing.state_since.as_ref().unwrap_or(&self.firing.time);
        if has_other_cause || rfc3339(alarm.since) > *logged_since {
            self.firing = firing_event(&id, region, alarm, names);
            events.push(self.firing.clone());
        }

        if let Some(time) = alarm.seen.map(rfc3339)
            && !self.has_acknowledgement(&time)
        {
            let mut event =
                self.next(EventLevel::Info, EventKind::AlarmSeen, format!("Acknowledged: {}", self.firing.text));
            event.text.extend(alarm.seen_by.iter().map(|by| format!("; acknowledged by {by}")));
            event.state_since = Some(time);
            self.seen = Some(event.clone());
            events.push(event);
        }

        if alarm.state == State::Over {
            let level = if alarm.ended.is_some() { EventLevel::Warn } else { EventLevel::Good };
            let mut event = self.next(level, EventKind::AlarmOver, sentence(&id, region, alarm, names));
            event.state_since = alarm.ended_at.map(rfc3339);
            self.end = Some(event.clone());
            events.push(event);
        }
        events
    }

    /// Whether the acknowledgement of this time is logged.
    fn has_acknowledgement(&self, time: &Time) -> bool {
        self.seen.as_ref().is_some_and(|seen| match &seen.state_since {
            Some(logged) => logged == time,
            None => *time <= seen.time,
        })
    }

    /// A further event with the alarm's subject.
    fn next(&self, level: EventLevel, kind: EventKind, text: String) -> Event {
        Event { level, kind, text, state_since: None, ..self.firing.clone() }
    }
}

/// The last firing event of each alarm that has not ended in these events, which are given oldest first.
pub(crate) fn ringing(events: &[Event]) -> Vec<&Event> {
    let mut ringing: Vec<&Event> = Vec::new();
    for event in events.iter().filter(|event| [EventKind::AlarmRings, EventKind::AlarmOver].contains(&event.kind)) {
        ringing.retain(|earlier| earlier.alarm != event.alarm);
        ringing.extend((event.kind == EventKind::AlarmRings).then_some(event));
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
        level: EventLevel::Bad,
        kind: EventKind::AlarmRings,
        region: Some(subject.other_region.clone().unwrap_or_else(|| region.to_owned())),
        room: subject.group.clone(),
        quantity: subject.quantity.as_deref().map(|quantity| written(quantity).into_owned()),
        gateway: subject.gateway.clone().or(sensor.map(|(gateway, _)| gateway.to_owned())),
        channel: sensor.map(|(_, channel)| written(channel).into_owned()),
        alarm: Some(id.to_owned()),
        state_since: Some(rfc3339(alarm.since)),
        text: sentence(id, region, &Alarm { state: State::Ringing, observation, ..alarm.clone() }, names),
        ..Event::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::data::alarm::about::{About, Observation};
    use sensorctl_values::time::Wall;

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
            ended_at: None,
            seen: seen.then(Wall::default),
            revision: 1,
            revision_at: None,
            ..Alarm::default()
        };
        Alarms { last: 7, alarms: vec![alarm], ..Alarms::default() }
    }

    /// The alarms after that one has been dropped from the list.
    fn unlisted() -> Alarms {
        Alarms { last: 7, ..Alarms::default() }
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
        assert_eq!(kinds, ["alarm_rings", "alarm_seen", "alarm_over"]);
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
            tracker.update("main", "", &unlisted(), &Names::default(), is_watched).remove(0).level
        };
        assert_eq!(["too warm", "too cold"].map(level_of_end), [EventLevel::Good, EventLevel::Warn]);
    }

    /// Alarm 7, whose excursion began at `since` and was acknowledged at `seen`, after this many messages.
    fn ringing_alarm(since: u64, seen: Option<u64>, revision: u64) -> Alarms {
        let mut alarms = alarm(State::Ringing, false);
        let alarm = &mut alarms.alarms[0];
        alarm.since = Wall::from_millis(since);
        alarm.seen = seen.map(Wall::from_millis);
        alarm.seen_by = seen.map(|time| format!("Jürgen {time}"));
        alarm.revision = revision;
        alarms
    }

    fn update(tracker: &mut AlarmEvents, alarms: &Alarms) -> Vec<Event> {
        tracker.update("main", "", alarms, &Names::default(), |_, _| true)
    }

    #[test]
    fn each_further_excursion_and_acknowledgement_is_logged_once_and_no_repetition_is() {
        let steps: [(_, &[&str]); 8] = [
            (ringing_alarm(10, None, 1), &["alarm_rings"]),
            (ringing_alarm(10, None, 2), &[]),
            (ringing_alarm(10, Some(20), 2), &["alarm_seen"]),
            (ringing_alarm(30, None, 3), &["alarm_rings"]),
            (ringing_alarm(40, Some(50), 4), &["alarm_rings", "alarm_seen"]),
            // The acknowledgement expires.
            (ringing_alarm(40, None, 5), &[]),
            (ringing_alarm(40, Some(60), 5), &["alarm_seen"]),
            (ringing_alarm(40, Some(60), 5), &[]),
        ];

        for restarts in [false, true] {
            let mut tracker = AlarmEvents::default();
            let mut log = Vec::new();
            for (alarms, expected) in &steps {
                if restarts {
                    tracker = AlarmEvents::after(log.iter());
                }
                let events = update(&mut tracker, alarms);
                assert_eq!(Vec::from_iter(events.iter().map(|event| event.kind.as_str())), *expected);
                log.extend(events);
            }
            assert_eq!(log[5].text, format!("Acknowledged: {}; acknowledged by Jürgen 60", log[0].text));
        }
    }

    #[test]
    fn the_events_of_the_last_release_are_not_repeated_and_hide_no_later_one() {
        let mut log = update(&mut AlarmEvents::default(), &ringing_alarm(10, Some(20), 1));
        for event in &mut log {
            event.state_since = None;
            event.time = rfc3339(Wall::from_millis(21));
        }

        let mut tracker = AlarmEvents::after(log.iter());
        assert_eq!(update(&mut tracker, &ringing_alarm(10, Some(20), 1)), []);
        assert_eq!(update(&mut tracker, &ringing_alarm(30, Some(40), 2)).len(), 2);
    }

    #[test]
    fn an_alarm_with_the_number_of_one_from_before_a_restore_is_logged() {
        let mut tracker = AlarmEvents::default();
        let log =
            [update(&mut tracker, &ringing_alarm(10, None, 1)), update(&mut tracker, &Alarms::default())].concat();

        let events = update(&mut AlarmEvents::after(log.iter()), &ringing_alarm(30, None, 1));
        assert_eq!(Vec::from_iter(events.iter().map(|event| event.kind.as_str())), ["alarm_rings"]);
    }

    #[test]
    fn an_alarm_that_a_restore_has_dropped_is_no_good_news() {
        let log = update(&mut AlarmEvents::default(), &ringing_alarm(10, None, 1));
        let level_of_end = |alarms: Alarms| update(&mut AlarmEvents::after(log.iter()), &alarms).remove(0).level;
        assert_eq!([unlisted(), Alarms::default()].map(level_of_end), [EventLevel::Good, EventLevel::Warn]);
    }
}
