//! Recognizes the same occurrence in the lists of several gateways, each of which has noticed it at its own time.
//!
//! Invariant: two events that one gateway has recorded at different times stay two, unless they are of one election.

use std::collections::HashMap;
use std::time::Duration;

use crate::events::audit::without_actor;
use crate::events::conditions::{end_of, implied_start, set_duration, set_duration_since, start_of_outage};
use sensorctl_api::events::Event;
use sensorctl_api::kinds::EventKind;
use sensorctl_values::time::Wall;

/// Gateways that run report the same condition within this time.
const SPREAD_MAX: Duration = Duration::from_secs(120);
/// A gateway hears of a change within this time.
const LAG_MAX: Duration = Duration::from_secs(10);

/// What events are about. Only those with the same topic can be of one occurrence.
type Topic = (String, [Option<String>; 4]);

/// The distinct occurrences among the events that it was given.
#[derive(Default)]
pub struct Occurrences {
    /// Each list is in the order of time.
    by_topic: HashMap<Topic, Vec<Occurrence>>,
    /// When each gateway last started.
    starts: HashMap<String, Wall>,
    count: usize,
}

struct Occurrence {
    number: usize,
    /// The first event that was given for it.
    event: Event,
    time: Wall,
    /// The gateways that have recorded it, and when.
    records: Vec<(String, Wall)>,
}

/// Merges the list of the gateway `own` with those of others, oldest first. Each occurrence has its earliest event.
pub(crate) fn merge(own: &str, lists: &[(String, Vec<Event>)]) -> Vec<Event> {
    let mut all: Vec<(&String, &Event)> =
        lists.iter().flat_map(|(gateway, events)| events.iter().map(move |event| (gateway, event))).collect();
    // Of witnesses that saw an outage in the same millisecond, every gateway names the same one.
    all.sort_by_key(|(gateway, event)| {
        let witness = event.is_about_outage().then_some(*gateway);
        (&event.time, witness, *gateway != own, event.id)
    });

    let mut occurrences = Occurrences::default();
    let mut merged: Vec<Event> = Vec::new();
    // By the number of an outage's end, the earliest start that a gateway's duration implies.
    let mut implied_starts: HashMap<usize, Wall> = HashMap::new();
    for (gateway, event) in all {
        let number = occurrences.number_of(gateway, event);
        if number == merged.len() {
            merged.push(Event { id: 0, recorded_by: Some(gateway.clone()), ..event.clone() });
        }

        if let Some(start) = implied_start(event) {
            implied_starts.entry(number).and_modify(|earliest| *earliest = start.min(*earliest)).or_insert(start);
        }

        let first = &mut merged[number];
        if gateway == own {
            first.id = event.id;
            first.recorded_by = None;
        }
        // Events that 0.1.4 or older recorded have no term.
        if first.term.is_none() && event.term.is_some() {
            first.term = event.term;
            first.text.clone_from(&event.text);
        }
    }

    // The gateway that has recorded an end first may have seen only a part of the outage.
    for position in 0..merged.len() {
        let (before, rest) = merged.split_at_mut(position);
        let end = &mut rest[0];
        if let Some(start) = start_of_outage(end, before.iter()) {
            set_duration(end, start);
        }

        // The outage may have begun before the period of the lists. Only a gateway itself records its own runs.
        if let Some(&start) = implied_starts.get(&position)
            && end.kind != EventKind::GatewayStarted
            && implied_start(end).is_none_or(|listed| start < listed)
        {
            set_duration_since(end, start, false);
        }
    }
    merged
}

impl Occurrences {
    /// Adds an event that this gateway has recorded. Returns true if it is the first of its occurrence.
    pub fn insert(&mut self, gateway: &str, event: &Event) -> bool {
        let next = self.count;
        self.number_of(gateway, event) == next
    }

    /// Adds an event, and returns the number of its occurrence. They count from 0.
    fn number_of(&mut self, gateway: &str, event: &Event) -> usize {
        let time = event.time.wall().unwrap_or_default();
        if event.kind == EventKind::GatewayStarted && event.gateway.as_deref() == Some(gateway) {
            self.starts.insert(gateway.to_owned(), time);
        }

        let known = self.by_topic.entry(topic(event)).or_default();
        let position = known.partition_point(|occurrence| occurrence.time <= time);
        let record = Record { gateway, event, time, started: self.starts.get(gateway).copied() };
        if let Some(found) = record.find_in(known, position) {
            let occurrence = &mut known[found];
            if occurrence.time_at(gateway).is_none() {
                occurrence.records.push((gateway.to_owned(), time));
            }
            occurrence.event.term = occurrence.event.term.or(event.term);
            if occurrence.event.state_since.is_none() {
                occurrence.event.state_since.clone_from(&event.state_since);
            }
            return occurrence.number;
        }

        let number = self.count;
        self.count += 1;
        let records = vec![(gateway.to_owned(), time)];
        known.insert(position, Occurrence { number, event: event.clone(), time, records });
        number
    }
}

impl Occurrence {
    /// When this gateway has recorded it.
    fn time_at(&self, gateway: &str) -> Option<Wall> {
        self.records.iter().find(|(recorder, _)| recorder == gateway).map(|(_, time)| *time)
    }
}

/// An event in one gateway's list.
struct Record<'a> {
    gateway: &'a str,
    event: &'a Event,
    time: Wall,
    /// When that gateway last started, if that is known.
    started: Option<Wall>,
}

impl Record<'_> {
    /// The index of its occurrence among those of its topic. `position` is its own position among them by time.
    fn find_in(&self, known: &[Occurrence], position: usize) -> Option<usize> {
        let event = self.event;
        let is_given_again =
            |it: &Occurrence| it.event.kind == event.kind && it.time_at(self.gateway) == Some(self.time);
        if let Some(found) = known.iter().rposition(is_given_again) {
            return Some(found);
        }

        let is_open = |it: &Occurrence| it.event.kind == event.kind && it.time_at(self.gateway).is_none();
        let mut neighbours = position.saturating_sub(1)..known.len().min(position + 1);
        if is_election(event) {
            let has_same_leader = |it: &Occurrence| it.event.gateway == event.gateway;
            let is_same = |it: &Occurrence| has_same_leader(it) && event.term.is_some() && it.event.term == event.term;
            let may_be_same =
                |it: &Occurrence| has_same_leader(it) && is_open(it) && it.event.term.zip(event.term).is_none();

            // A restored cluster counts its terms anew, so one gateway may record a term twice with others between.
            let nearby = neighbours.find(|at| is_same(&known[*at]) || may_be_same(&known[*at]));
            nearby.or_else(|| known.iter().rposition(|it| is_same(it) && is_open(it)))
        } else if event.alarm.is_none() && end_of(&event.kind).is_some() {
            // A gateway may report a state just after it has ended, since the news of that is still on its way.
            let is_unheard_of = |it: &Occurrence| it.time_at(self.gateway).is_none() && self.time <= it.time + LAG_MAX;
            let is_lagging = position >= 2 && is_unheard_of(&known[position - 1]);
            let mut candidates = neighbours.chain(is_lagging.then(|| position - 2));
            candidates.find(|at| is_open(&known[*at]) && self.may_have_noticed(&known[*at]))
        } else {
            // An alarm has several events of one kind. Where their times are unknown, their order decides.
            let is_same = |it: &Occurrence| it.event.state_since == event.state_since;
            let may_be_same = |it: &Occurrence| it.event.state_since.is_none() || event.state_since.is_none();
            let same = known.iter().position(|it| is_open(it) && is_same(it));
            same.or_else(|| known.iter().position(|it| is_open(it) && may_be_same(it)))
        }
    }

    /// Whether the times fit. A gateway that starts reports what has changed while it was off.
    fn may_have_noticed(&self, occurrence: &Occurrence) -> bool {
        let is_near = |time: Wall| time <= self.time + SPREAD_MAX && self.time <= time + SPREAD_MAX;
        is_near(occurrence.time) || self.started.is_some_and(is_near)
    }
}

fn is_election(event: &Event) -> bool {
    matches!(event.kind, EventKind::Leader | EventKind::TopLeader)
}

fn topic(event: &Event) -> Topic {
    let Event { kind, time, region, room, gateway, channel, text, .. } = event;
    if let Some(alarm) = &event.alarm {
        // A gateway names the region in an alarm's id only once it knows of several.
        let (home, number) = alarm.rsplit_once(':').unwrap_or((region.as_deref().unwrap_or_default(), alarm));
        (format!("{kind} {home}:{number}"), [None, room.clone(), gateway.clone(), channel.clone()])
    } else if is_election(event) || *kind == EventKind::RegionRemoved {
        (kind.to_string(), [region.clone(), None, None, None])
    } else if let Some(end) = end_of(kind) {
        (end.to_string(), [region, room, gateway, channel].map(Clone::clone))
    } else {
        // Changes of the roster and of the rules have the same time in every list.
        (format!("{kind} {time} {}", without_actor(text)), [None, None, gateway.clone(), None])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_api::rfc3339;

    /// An event from `SECOND KIND SUBJECT [TERM]`. The subject is an alarm's id or a gateway.
    fn event(words: &str) -> Event {
        let parts: Vec<&str> = words.split(' ').collect();
        let is_alarm = parts[1].starts_with("alarm");
        Event {
            id: 7,
            time: rfc3339(Wall::from_millis(parts[0].parse::<u64>().unwrap() * 1000)),
            kind: parts[1].into(),
            region: Some("eu".into()),
            alarm: is_alarm.then(|| parts[2].into()),
            gateway: (!is_alarm).then(|| parts[2].into()),
            term: parts.get(3).map(|term| term.parse().unwrap()),
            text: words.into(),
            ..Event::default()
        }
    }

    fn merged_at_a(of_a: &[&str], of_b: &[&str]) -> Vec<Event> {
        let list = |name: &str, events: &[&str]| (name.to_owned(), events.iter().map(|words| event(words)).collect());
        merge("a", &[list("a", of_a), list("b", of_b)])
    }

    fn texts(of_a: &[&str], of_b: &[&str]) -> Vec<String> {
        merged_at_a(of_a, of_b).into_iter().map(|event| event.text.split(" after").next().unwrap().into()).collect()
    }

    #[test]
    fn the_end_of_an_outage_has_the_time_since_its_earliest_start() {
        let mut late = event("50 gateway_back c");
        set_duration(&mut late, &event("40 gateway_lost c"));
        let lists = [("a".to_owned(), vec![event("10 gateway_lost c")]), ("b".to_owned(), vec![late])];

        let end = merge("a", &lists).pop().unwrap();
        assert_eq!((end.text.as_str(), end.duration_ms), ("50 gateway_back c after 40 s", Some(40_000)));
        let without_start = merged_at_a(&["10 gateway_lost d", "20 gateway_back c"], &[]);
        assert_eq!(without_start[1].duration_ms, None);
    }

    #[test]
    fn an_outage_that_began_before_the_listed_period_has_its_whole_duration() {
        let [mut whole, mut part] = ["51 gateway_back c", "50 gateway_back c"].map(event);
        set_duration(&mut whole, &event("10 gateway_lost c"));
        set_duration(&mut part, &event("49 gateway_lost c"));
        let lists = [("a".to_owned(), vec![whole]), ("b".to_owned(), vec![event("49 gateway_lost c"), part])];

        let end = merge("a", &lists).pop().unwrap();
        assert_eq!((end.text.as_str(), end.duration_ms), ("50 gateway_back c after 40 s", Some(40_000)));
    }

    #[test]
    fn what_a_gateway_learns_after_its_start_is_listed_once_with_the_earliest_time() {
        let of_a = ["900 gateway_started a", "901 leader b 2", "902 alarm_rings 1", "909 gateway_lost c"];
        let of_b = ["10 leader b 2", "20 alarm_rings eu:1", "30 gateway_lost c", "40 alarm_rings eu:2"];
        assert_eq!(texts(&of_a, &of_b), [&of_b[..], &of_a[..1]].concat());

        let origins: Vec<_> = merged_at_a(&of_a, &of_b).into_iter().map(|it| (it.id, it.recorded_by)).collect();
        assert_eq!(origins[2..4], [(7, None), (0, Some("b".to_owned()))]);
    }

    #[test]
    fn what_happens_twice_is_listed_twice() {
        let of_a =
            ["10 gateway_lost c", "20 gateway_back c", "30 gateway_lost c", "40 alarm_rings 1", "43 alarm_rings 1"];
        let of_b =
            ["12 gateway_lost c", "22 gateway_back c", "32 gateway_lost c", "44 alarm_rings 1", "47 alarm_rings 1"];
        assert_eq!(texts(&of_a, &of_b), of_a);

        assert_eq!(texts(&of_a[..2], &["31 gateway_lost c"]).len(), 3, "a second outage that only b has seen");
        assert_eq!(texts(&of_a[..1], &["900 gateway_lost c"]).len(), 2, "a has missed the return");
        assert_eq!(texts(&["10 leader a 1"], &["20 leader a 2"]).len(), 2);
        assert_eq!(texts(&["10 alarm_rings eu:1"], &["10 alarm_rings us:1"]).len(), 2);
    }

    #[test]
    fn a_restart_is_listed_once_although_a_peer_reports_the_stop_after_the_start() {
        let of_a = ["10 gateway_stopped a", "13 gateway_started a"];
        assert_eq!(texts(&of_a, &["14 gateway_stopped a", "20 gateway_started a"]), of_a);
    }

    #[test]
    fn an_election_gets_its_term_from_a_newer_gateway() {
        let merged = merged_at_a(&["10 leader b"], &["12 leader b 4"]);
        assert_eq!((merged.len(), merged[0].term, &merged[0].time), (1, Some(4), &event("10 leader b").time));
    }

    #[test]
    fn an_event_is_new_only_once_in_whatever_order_its_copies_come() {
        let mut seen = Occurrences::default();
        let copies = [("a", "12 gateway_lost c"), ("a", "12 gateway_lost c"), ("b", "10 gateway_lost c")];
        assert_eq!(copies.map(|(gateway, words)| seen.insert(gateway, &event(words))), [true, false, false]);
        assert!(seen.insert("b", &event("20 gateway_back c")));
    }

    #[test]
    fn gateways_that_have_each_missed_an_acknowledgement_list_all_of_them_once() {
        let seen = |second: u64, since: Option<&str>| Event {
            state_since: since.map(Into::into),
            ..event(&format!("{second} alarm_seen 1"))
        };
        let lists = [
            ("a".to_owned(), vec![seen(10, Some("first")), seen(21, Some("second"))]),
            ("b".to_owned(), vec![seen(20, Some("second")), seen(30, Some("third"))]),
            ("older version".to_owned(), vec![seen(9, None)]),
        ];
        let texts: Vec<String> = merge("a", &lists).into_iter().map(|event| event.text).collect();
        assert_eq!(texts, ["9 alarm_seen 1", "20 alarm_seen 1", "30 alarm_seen 1"]);
    }
}
