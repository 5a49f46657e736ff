//! Decides which conditions produce events as they begin, persist and end.
//!
//! Pure logic, without clock or file. A condition with a broader cause is *covered*, such as the gateways of an
//! unreachable region or the sensors of a lost gateway. Its events are suppressed while that cause lasts and shortly
//! after.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::api::events::Event;
use sensorctl_core::time::Mono;

/// Time for a covered condition to clear once its cause is gone.
const GRACE: Duration = Duration::from_secs(30);

/// What a condition is about: its kind, region, room, gateway and channel.
type Key = (String, [Option<String>; 4]);

/// A currently active condition.
#[derive(Clone, Debug)]
pub(super) struct Condition {
    /// The event to emit if it persists.
    pub start_event: Event,
    /// Kind and text of the event to emit when it ends.
    pub end_event: (&'static str, String),
    /// Debounce time for both its start and its end.
    pub delay: Duration,
    /// Whether a broader cause suppresses it.
    pub covered: bool,
}

/// What is known of a condition.
#[derive(Clone, Debug)]
struct State {
    /// Whether its start was reported.
    is_reported: bool,
    /// When its start or end will be reported.
    due: Mono,
    /// Whether it was active at the last evaluation.
    is_active: bool,
    end_event: Option<Event>,
    delay: Duration,
}

/// Tracks the active conditions.
#[derive(Debug, Default)]
pub(super) struct Debouncer(BTreeMap<Key, State>);

impl Debouncer {
    /// Restores the state from past events, oldest first.
    pub(super) fn after<'a>(events: impl Iterator<Item = &'a Event>) -> Self {
        let started = State { is_reported: true, due: Mono::NEVER, is_active: true, end_event: None, delay: GRACE };
        Self(standing(events).into_iter().map(|event| (key(&event.kind, event), started.clone())).collect())
    }

    /// Takes all currently active conditions, and returns the events to emit.
    pub(super) fn evaluate(&mut self, now: Mono, active: Vec<Condition>) -> Vec<Event> {
        let mut new_events = Vec::new();
        let mut inactive: Vec<Key> = self.0.keys().cloned().collect();

        for Condition { start_event, end_event: (kind, text), delay, covered } in active {
            let key = key(&start_event.kind, &start_event);
            inactive.retain(|other| *other != key);
            let fresh = State { is_reported: false, due: now + delay, is_active: true, end_event: None, delay };
            let state = self.0.entry(key).or_insert(fresh);
            state.is_active = true;
            state.delay = delay;
            state.end_event = Some(Event { level: "good".into(), kind: kind.into(), text, ..start_event.clone() });

            if covered {
                state.due = now + delay.max(GRACE);
            } else if !state.is_reported && now >= state.due {
                state.is_reported = true;
                new_events.push(start_event);
            }
        }

        for key in inactive {
            let Some(state) = self.0.get_mut(&key) else { continue };
            if state.is_active {
                state.is_active = false;
                state.due = now + state.delay;
            }

            if !state.is_reported {
                self.0.remove(&key);
            } else if now >= state.due {
                new_events.push(state.end_event.take().unwrap_or_else(|| end_after_restart(&key)));
                self.0.remove(&key);
            }
        }
        new_events
    }
}

/// Kinds of events that begin something, each with the one that ends it.
const ENDS: &[(&str, &str)] = &[
    ("region_lost", "region_back"),
    ("gateway_lost", "gateway_back"),
    ("gateway_off", "gateway_started"),
    ("no_leader", "leader_back"),
    ("not_saved", "saved"),
    ("sensors_disagree", "sensors_agree"),
    ("sensor_doubted", "sensor_believed"),
    ("sensor_silent", "sensor_back"),
];

/// The events whose conditions are still active, oldest first.
pub fn standing<'a>(events: impl Iterator<Item = &'a Event>) -> Vec<&'a Event> {
    let mut active: Vec<&Event> = Vec::new();
    for event in events {
        match ENDS.iter().find(|(_, end)| *end == event.kind) {
            Some((begin, _)) => active.retain(|started| key(&started.kind, started) != key(begin, event)),
            None if ENDS.iter().any(|(begin, _)| *begin == event.kind) => active.push(event),
            None => {}
        }
    }
    active
}

fn key(kind: &str, event: &Event) -> Key {
    let subject = [&event.region, &event.room, &event.gateway, &event.channel].map(Clone::clone);
    (kind.to_owned(), subject)
}

/// The end event for a condition that began before a restart and has not been seen since.
fn end_after_restart((kind, [region, room, gateway, channel]): &Key) -> Event {
    let end = ENDS.iter().find(|(begin, _)| begin == kind).map_or("", |(_, end)| *end);
    let subject = channel.as_ref().or(gateway.as_ref()).or(room.as_ref()).or(region.as_ref());
    Event {
        level: "good".into(),
        kind: end.into(),
        text: format!("{} is well again", subject.map_or("the cluster", String::as_str)),
        region: region.clone(),
        room: room.clone(),
        gateway: gateway.clone(),
        channel: channel.clone(),
        ..Event::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost(gateway: &str, covered: bool) -> Condition {
        let start_event = Event {
            level: "bad".into(),
            kind: "gateway_lost".into(),
            gateway: Some(gateway.into()),
            text: format!("{gateway} is lost"),
            ..Event::default()
        };
        Condition {
            start_event,
            end_event: ("gateway_back", format!("{gateway} is back")),
            delay: Duration::from_secs(4),
            covered,
        }
    }

    /// The events emitted at each second, given these active conditions.
    fn emitted(debouncer: &mut Debouncer, seconds: std::ops::Range<u64>, active: &[Condition]) -> Vec<String> {
        let at = |second| Mono::ZERO + Duration::from_secs(second);
        seconds.flat_map(|second| debouncer.evaluate(at(second), active.to_vec())).map(|event| event.text).collect()
    }

    #[test]
    fn a_persistent_condition_emits_one_start_and_one_end_event() {
        let mut debouncer = Debouncer::default();
        assert_eq!(emitted(&mut debouncer, 0..3, &[lost("a", false)]), [""; 0], "too short");
        assert_eq!(emitted(&mut debouncer, 3..9, &[]), [""; 0]);
        assert_eq!(emitted(&mut debouncer, 9..30, &[lost("a", false)]), ["a is lost"]);
        assert_eq!(emitted(&mut debouncer, 30..32, &[]), [""; 0]);
        assert_eq!(emitted(&mut debouncer, 32..40, &[lost("a", false)]), [""; 0], "it was back for a moment alone");
        assert_eq!(emitted(&mut debouncer, 40..50, &[]), ["a is back"]);
    }

    #[test]
    fn a_condition_covered_by_another_is_suppressed() {
        let mut debouncer = Debouncer::default();
        assert_eq!(emitted(&mut debouncer, 0..50, &[lost("a", true), lost("b", true)]), [""; 0]);
        assert_eq!(emitted(&mut debouncer, 50..70, &[lost("b", false)]), [""; 0], "it may still come back");
        assert_eq!(emitted(&mut debouncer, 70..90, &[lost("b", false)]), ["b is lost"]);
    }

    #[test]
    fn a_restart_repeats_no_event() {
        let started = lost("a", false).start_event;
        let mut debouncer = Debouncer::after([&started].into_iter());
        assert_eq!(emitted(&mut debouncer, 0..20, &[lost("a", false)]), [""; 0]);
        assert_eq!(emitted(&mut debouncer, 20..30, &[]), ["a is back"]);
        let ended = Event { kind: "gateway_back".into(), ..started.clone() };
        let mut debouncer = Debouncer::after([&started, &ended].into_iter());
        assert_eq!(emitted(&mut debouncer, 0..20, &[lost("a", false)]), ["a is lost"]);
        let mut debouncer = Debouncer::after([&started].into_iter());
        assert_eq!(emitted(&mut debouncer, 0..20, &[]), [""; 0], "who has just started knows nobody yet");
        assert_eq!(emitted(&mut debouncer, 20..40, &[]), ["a is well again"]);
    }
}
