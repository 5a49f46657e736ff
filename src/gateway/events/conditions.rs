//! Decides which conditions produce events as they begin, persist and end.
//!
//! Pure logic, without clock or file. A condition with a broader cause is *covered*, such as the gateways of an
//! unreachable region or the sensors of a lost gateway. Its events are suppressed while that cause lasts and shortly
//! after.
//!
//! Invariant: a recovery is reported only on evidence, never because a condition is no longer seen.

use std::collections::BTreeMap;
use std::time::Duration;

use sensorctl_api::events::Event;
use sensorctl_api::kinds::{EventKind, EventLevel};
use sensorctl_api::text::duration;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::{Mono, Wall};

/// Time for a covered condition to clear once its cause is gone.
const GRACE: Duration = Duration::from_secs(30);

/// What a condition is about: its kind, and the names of its region, room, gateway and channel.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key(EventKind, String);

impl Key {
    pub(super) fn new(kind: EventKind, names: [Option<&str>; 4]) -> Self {
        Self(kind, names.map(Option::unwrap_or_default).join("\0"))
    }
}

/// An active condition whose texts are made only if it gives an event.
pub(super) trait Active {
    fn key(&self) -> Key;
    /// See [`Condition::delay`].
    fn delay(&self) -> Duration;
    /// See [`Condition::covered`].
    fn is_covered(&self) -> bool;
    /// Its start event, and the kind and text of its end.
    fn describe(&self) -> (Event, (EventKind, String));
}

/// A currently active condition, with its texts.
#[derive(Clone, Debug)]
pub(super) struct Condition {
    /// The event to emit if it persists.
    pub start_event: Event,
    /// Kind and text of the event to emit when it ends.
    pub end_event: (EventKind, String),
    /// Debounce time for both its start and its end.
    pub delay: Duration,
    /// Whether a broader cause suppresses it.
    pub covered: bool,
}

impl Active for Condition {
    fn key(&self) -> Key {
        key(&self.start_event.kind, &self.start_event)
    }

    fn delay(&self) -> Duration {
        self.delay
    }

    fn is_covered(&self) -> bool {
        self.covered
    }

    fn describe(&self) -> (Event, (EventKind, String)) {
        (self.start_event.clone(), self.end_event.clone())
    }
}

/// What has become of a condition that is no longer active.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Its subject is seen to be well.
    Recovered,
    /// Its subject is gone, or it no longer applies; with the text that says so.
    Unlisted(String),
    /// Nothing says that it has ended.
    Unknown,
}

/// What is known of a condition.
#[derive(Debug)]
struct State {
    /// Set once its start was reported.
    reported: Option<Box<Reported>>,
    /// When its start or end will be reported.
    due: Mono,
    /// Whether it was active at the last evaluation, or may have been.
    is_active: bool,
    /// Whether the running evaluation has got it.
    is_listed: bool,
    delay: Duration,
}

#[derive(Debug)]
struct Reported {
    start_event: Event,
    /// `None` if it began before a restart, and has not been seen since.
    end_event: Option<(EventKind, String)>,
}

/// Tracks the active conditions.
#[derive(Debug, Default)]
pub(super) struct Debouncer(BTreeMap<Key, State>);

impl Debouncer {
    /// Restores the state from past events, oldest first.
    pub(super) fn after<'a>(events: impl Iterator<Item = &'a Event>) -> Self {
        let started = |event: &Event| {
            let reported = Some(Box::new(Reported { start_event: event.clone(), end_event: None }));
            State { reported, ..State::new(Mono::NEVER, GRACE) }
        };
        Self(standing(events).into_iter().map(|event| (key(&event.kind, event), started(event))).collect())
    }

    /// Takes all currently active conditions, and returns the events to emit. `outcome_of` gets the start event of
    /// each reported condition that is not among them.
    pub(super) fn evaluate<'a>(
        &mut self,
        now: Mono,
        active: impl Iterator<Item = &'a dyn Active>,
        outcome_of: impl Fn(&Event) -> Outcome,
    ) -> Vec<Event> {
        let mut new_events = Vec::new();
        for condition in active {
            let delay = condition.delay();
            let state = self.0.entry(condition.key()).or_insert_with(|| State::new(now + delay, delay));
            new_events.extend(state.continue_with(now, condition));
        }

        self.0.retain(|_, state| {
            if std::mem::take(&mut state.is_listed) {
                return true;
            }
            let Some(reported) = &state.reported else { return false };
            let Some(end) = state.end(now, outcome_of(&reported.start_event)) else { return true };

            // A sensor that is gone may end two conditions with the same event.
            if !new_events.contains(&end) {
                new_events.push(end);
            }
            false
        });
        new_events
    }
}

impl State {
    fn new(due: Mono, delay: Duration) -> Self {
        Self { reported: None, due, is_active: true, is_listed: false, delay }
    }

    /// Notes that the condition is active. Returns its start event if that is due.
    fn continue_with(&mut self, now: Mono, condition: &dyn Active) -> Option<Event> {
        self.is_active = true;
        self.is_listed = true;
        self.delay = condition.delay();
        if condition.is_covered() {
            self.due = now + self.delay.max(GRACE);
        }

        let begins = self.reported.is_none() && !condition.is_covered() && now >= self.due;
        if !begins && self.reported.is_none() {
            return None;
        }

        // The end is to have the newest labels.
        let (start_event, end_event) = condition.describe();
        let reported = self.reported.insert(Box::new(Reported { start_event, end_event: Some(end_event) }));
        begins.then(|| reported.start_event.clone())
    }

    /// The event that ends a reported condition, once its outcome has been known for its delay.
    fn end(&mut self, now: Mono, outcome: Outcome) -> Option<Event> {
        let Reported { start_event, end_event } = self.reported.as_deref()?;
        let (level, (kind, text)) = match outcome {
            Outcome::Recovered => (EventLevel::Good, end_event.clone().unwrap_or_else(|| well_again(start_event))),
            Outcome::Unlisted(text) => (EventLevel::Info, (EventKind::Unlisted, text)),
            Outcome::Unknown => {
                self.is_active = true;
                return None;
            }
        };

        if self.is_active {
            self.is_active = false;
            self.due = now + self.delay;
        }
        (now >= self.due).then(|| Event { level, kind, text, ..start_event.clone() })
    }
}

/// Kinds of events that begin something, each with the one that ends it.
const ENDS: &[(EventKind, EventKind)] = &[
    (EventKind::RegionLost, EventKind::RegionBack),
    (EventKind::GatewayLost, EventKind::GatewayBack),
    (EventKind::GatewayOff, EventKind::GatewayStarted),
    (EventKind::GatewayStopped, EventKind::GatewayStarted),
    (EventKind::NoLeader, EventKind::LeaderBack),
    (EventKind::NotSaved, EventKind::Saved),
    (EventKind::SensorsDisagree, EventKind::SensorsAgree),
    (EventKind::SensorDoubted, EventKind::SensorBelieved),
    (EventKind::SensorSilent, EventKind::SensorBack),
];

/// The kind that ends the condition which an event of this kind begins or ends. `None` for other events.
pub(super) fn end_of(kind: &EventKind) -> Option<EventKind> {
    if *kind == EventKind::Unlisted {
        return Some(EventKind::Unlisted);
    }
    ENDS.iter().find(|(begin, end)| begin == kind || end == kind).map(|(_, end)| end.clone())
}

/// The events whose conditions are still active, oldest first.
pub fn standing<'a>(events: impl Iterator<Item = &'a Event>) -> Vec<&'a Event> {
    let mut active: Vec<&Event> = Vec::new();
    for event in events {
        let Some(end) = end_of(&event.kind) else { continue };
        if end != event.kind {
            active.push(event);
            continue;
        }

        let is_ended = |started: &Event| end == EventKind::Unlisted || end_of(&started.kind).as_ref() == Some(&end);
        active.retain(|started| !is_ended(started) || key(&end, started) != key(&end, event));
    }
    active
}

/// The start of the outage that an event ends, among the events before it, which come oldest first.
pub(super) fn start_of_outage<'a>(
    end: &Event,
    before: impl DoubleEndedIterator<Item = &'a Event>,
) -> Option<&'a Event> {
    if ![
        EventKind::RegionBack,
        EventKind::GatewayBack,
        EventKind::GatewayStarted,
        EventKind::LeaderBack,
        EventKind::Saved,
    ]
    .contains(&end.kind)
    {
        return None;
    }

    let is_related = |event: &&Event| {
        (&event.gateway, &event.region, &event.room) == (&end.gateway, &end.region, &end.room)
            && end_of(&event.kind).is_some_and(|kind| kind == end.kind || kind == EventKind::Unlisted)
    };
    before.rev().find(is_related).filter(|last| last.kind != end.kind && last.kind != EventKind::Unlisted)
}

/// Gives the end of an outage the time since its start, in place of any that it has.
pub(super) fn set_duration(end: &mut Event, start: &Event) {
    if let Some(from) = start.time.wall() {
        // The end of a run without a stop is dated at its last write.
        set_duration_since(end, from, start.kind == EventKind::GatewayOff);
    }
}

/// When an outage began, according to the duration of its end.
pub(super) fn implied_start(end: &Event) -> Option<Wall> {
    Some(end.time.wall()? - Duration::from_millis(end.duration_ms?))
}

pub(super) fn set_duration_since(end: &mut Event, from: Wall, is_upper_bound: bool) {
    // The clock may have been set back.
    let Some(lasted_ms) = end.time.wall().and_then(|to| u64::try_from(to.millis_after(from)).ok()) else {
        return;
    };

    let bound = if is_upper_bound { "at most " } else { "" };
    let words = |ms| format!(" after {bound}{}", duration(Duration::from_millis(ms)));
    match end.duration_ms.replace(lasted_ms) {
        Some(before_ms) => end.text = end.text.replacen(&words(before_ms), &words(lasted_ms), 1),
        None => end.text += &words(lasted_ms),
    }
}

/// The event of an orderly stop, as the gateway and its peers record it.
pub(super) fn stopped(node: &NodeId, region: &RegionId) -> Event {
    Event {
        level: EventLevel::Info,
        kind: EventKind::GatewayStopped,
        region: Some(region.to_string()),
        gateway: Some(node.to_string()),
        text: format!("{node} was stopped"),
        ..Event::default()
    }
}

fn key(kind: &EventKind, event: &Event) -> Key {
    Key::new(kind.clone(), [&event.region, &event.room, &event.gateway, &event.channel].map(Option::as_deref))
}

/// Kind and text of the recovery from a condition that began before a restart and has not been seen since.
fn well_again(Event { kind, region, room, gateway, channel, .. }: &Event) -> (EventKind, String) {
    let subject = channel.as_ref().or(gateway.as_ref()).or(room.as_ref()).or(region.as_ref());
    (end_of(kind).unwrap_or_default(), format!("{} is well again", subject.map_or("the cluster", String::as_str)))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::ops::Range;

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
            end_event: (EventKind::GatewayBack, format!("{gateway} is back")),
            delay: Duration::from_secs(4),
            covered,
        }
    }

    /// The events emitted at each second, given these active conditions.
    fn emitted(debouncer: &mut Debouncer, seconds: Range<u64>, active: &[Condition]) -> Vec<String> {
        events_with(debouncer, seconds, active, &Outcome::Recovered).into_iter().map(|event| event.text).collect()
    }

    fn events_with(debouncer: &mut Debouncer, seconds: Range<u64>, active: &[Condition], end: &Outcome) -> Vec<Event> {
        let at = |second| Mono::ZERO + Duration::from_secs(second);
        let all = || active.iter().map(|it| it as &dyn Active);
        seconds.flat_map(|second| debouncer.evaluate(at(second), all(), |_| end.clone())).collect()
    }

    /// A condition that counts how often its texts are made.
    struct Counted(Condition, Cell<usize>);

    impl Active for Counted {
        fn key(&self) -> Key {
            self.0.key()
        }

        fn delay(&self) -> Duration {
            self.0.delay
        }

        fn is_covered(&self) -> bool {
            self.0.covered
        }

        fn describe(&self) -> (Event, (EventKind, String)) {
            self.1.update(|count| count + 1);
            self.0.describe()
        }
    }

    #[test]
    fn only_a_condition_that_gives_an_event_gets_texts() {
        for (covered, seconds, expected) in [(true, 100, 0), (false, 4, 0), (false, 5, 1)] {
            let (mut debouncer, condition) = (Debouncer::default(), Counted(lost("a", covered), Cell::new(0)));
            let events = (0..seconds).flat_map(|second| {
                let active = [&condition as &dyn Active].into_iter();
                debouncer.evaluate(Mono::ZERO + Duration::from_secs(second), active, |_| Outcome::Unknown)
            });
            assert_eq!((events.count(), condition.1.get()), (expected, expected), "{covered}, {seconds} s");
        }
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

    #[test]
    fn a_condition_that_is_no_longer_seen_stands_until_its_outcome_is_known() {
        let mut debouncer = Debouncer::default();
        assert_eq!(emitted(&mut debouncer, 0..9, &[lost("a", false)]), ["a is lost"]);
        assert_eq!(events_with(&mut debouncer, 9..99, &[], &Outcome::Unknown), []);
        assert_eq!(emitted(&mut debouncer, 99..101, &[]), [""; 0], "the delay begins with the evidence");
        assert_eq!(emitted(&mut debouncer, 101..110, &[]), ["a is back"]);
    }

    #[test]
    fn the_condition_of_a_subject_that_is_gone_ends_without_good_news() {
        let mut debouncer = Debouncer::default();
        let gone = Outcome::Unlisted("a is gone".into());
        let mut events = events_with(&mut debouncer, 0..9, &[lost("a", false), lost("b", false)], &gone);
        events.extend(events_with(&mut debouncer, 9..99, &[lost("b", false)], &gone));

        let levels: Vec<&str> = events.iter().map(|event| event.level.as_str()).collect();
        assert_eq!(levels, ["bad", "bad", "info"]);
        assert_eq!(standing(events.iter()), [&events[1]]);
    }
}
