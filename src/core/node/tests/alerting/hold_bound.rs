//! Property: a hold is bounded. A table is advanced directly, since a timeline lasts for hours.

use super::*;
use crate::data::alarm::config::AlarmConfig;
use crate::data::alarm::evaluation::evaluate;
use crate::data::alarm::losses::NO_LOSSES;
use crate::data::alarm::scene::Scene;
use crate::data::alarm::silence::Silence;
use crate::data::alarm::state::flapping::Baseline;
use crate::data::alarm::state::{Alarm, Alarms};

/// The time between two evaluations.
const STEP_S: u64 = 15;
const HOLD_S: u64 = 15 * 60;

/// A leader's table with one rule, whose messages are delivered after each evaluation.
struct Table {
    alarms: Alarms,
    fusion: Rules,
    silences: Vec<Silence>,
    now: Wall,
}

impl Table {
    fn new(rule: Rule) -> Self {
        let sends = ["duty".to_owned(), "boss".to_owned()].into();
        let config =
            AlarmConfig { since: Wall::default(), rules: vec![Rule { send: vec!["duty".into()], ..rule }], sends };
        let alarms = Alarms { configs: [(name("gw-1"), config)].into(), ..Alarms::default() };
        Self { alarms, fusion: Rules::default(), silences: Vec::new(), now: Wall::from_millis(1_700_000_000_000) }
    }

    /// Evaluates these values of the channels `temp`, `temp1` and so on. Returns the messages.
    fn step(&mut self, values: &[f64]) -> Vec<Notification> {
        self.now = self.now + SECONDS(STEP_S);
        let now = self.now;
        let channels = ["temp", "temp1"].map(|channel| Key::new(name("gw-1"), Channel::new(channel).unwrap()));
        let readings: Vec<_> = channels.into_iter().zip(values.iter().map(|value| Reading::new(*value, now))).collect();
        let (region, gateways, regions) = (&region("main"), &BTreeMap::new(), &BTreeMap::new());

        let rules = self.alarms.rules();
        let found = evaluate(
            &rules,
            &Scene { at: now, region, rules: &self.fusion, readings: &readings, gateways, regions, losses: &NO_LOSSES },
        );
        let before = Baseline::new(&self.alarms, &rules, &found, &Default::default());
        self.alarms.advance(&rules, found, now);
        self.alarms.hold_flapping(&rules, &before, now);
        self.alarms.silence(&self.silences, region, &(), now);

        let mut sent = Vec::new();
        loop {
            self.alarms.route(&[name("gw-1")], &BTreeMap::new(), now);
            let due: Vec<_> = self.alarms.notifications("").collect();
            if due.is_empty() {
                return sent;
            }
            self.alarms.apply_receipts(&Vec::from_iter(due.iter().map(|message| message.receipt(now, Ok(())))));
            sent.extend(due);
        }
    }

    fn play(&mut self, value: f64, minutes: u64) -> Vec<Notification> {
        (0..minutes * 60 / STEP_S).flat_map(|_| self.step(&[value])).collect()
    }

    /// Four short excursions. The last all-clear waits.
    fn flapping(rule: Rule) -> Self {
        let mut table = Self::new(rule);
        let sent = [7.0, 3.0].repeat(4).into_iter().flat_map(|value| table.play(value, 1)).count();
        assert_eq!(sent, 7);
        table
    }

    fn silence(&mut self, minutes: u64) {
        let until = self.now + SECONDS(minutes * 60);
        self.silences.push(Silence { alarm: "*".into(), from: self.now, until, ..Silence::default() });
    }

    fn ringing(&self) -> Option<&Alarm> {
        self.alarms.alarms.iter().find(|alarm| alarm.is_firing())
    }
}

fn escalating(minutes: u64) -> Rule {
    Rule { escalate: vec!["boss".into()], escalate_after_ms: Some(minutes * 60_000), ..warm() }
}

fn rings_at(sent: &[Notification], receiver: &str) -> Option<usize> {
    sent.iter().position(|message| message.to == receiver && message.alarm.is_firing())
}

#[test]
#[ignore = "long"]
fn a_hold_ends_once_its_alarms_have_rung_for_long_enough_in_total() {
    for_timelines(36, |rng| {
        let repeat_s = one_of(rng, &[None, None, Some(300), Some(1800)]);
        let escalate_s = one_of(rng, &[None, Some(120), Some(600), Some(1800)]);
        let rule = escalate_s.map_or_else(warm, |seconds| escalating(seconds / 60));
        let mut table = Table::new(Rule { repeat_ms: repeat_s.map(|seconds| seconds * 1000), ..rule });
        let bound_s = [repeat_s, escalate_s].into_iter().flatten().fold(HOLD_S, u64::min);
        let longest = [(); 2].map(|()| one_of(rng, &[4, 20, 56, 80]));

        // How long alarms have rung of which the first receiver has not heard, and the last one of which it has.
        let mut unheard_s = 0;
        let mut heard = None;
        for phase in 0..30 {
            let value = if phase % 2 == 0 { 7.0 + rng.unit() } else { 4.9 };
            for _ in 0..=rng.below(longest[phase % 2]) {
                let sent = table.step(&[value]);
                let ringing = table.ringing().and_then(|alarm| alarm.number);
                let [duty, boss] = ["duty", "boss"].map(|receiver| rings_at(&sent, receiver));

                if boss.is_some() && heard != ringing && duty.is_none_or(|_| duty > boss) {
                    return Err(format!("the escalated receiver is notified first in phase {phase}"));
                }
                if duty.is_some() {
                    if boss.is_none() && escalate_s.is_some_and(|seconds| unheard_s >= seconds) {
                        return Err(format!("no escalation after {unheard_s} s in phase {phase}"));
                    }
                    heard = ringing;
                }

                if sent.iter().any(|message| message.to == "duty") {
                    unheard_s = 0;
                }
                if ringing.is_some() && ringing != heard {
                    if unheard_s >= bound_s {
                        return Err(format!("held for {unheard_s} s of {bound_s} in phase {phase}"));
                    }
                    unheard_s += STEP_S;
                }
            }
        }
        Ok(())
    });
}

#[test]
fn a_noisy_value_at_its_limit_sends_few_messages() {
    let mut table = Table::flapping(warm());
    let mut rng = Rng::new(1);
    let sent = (0..3 * 3600 / STEP_S).flat_map(|_| table.step(&[one_of(&mut rng, &[4.9, 5.1])])).count();
    assert!((2..=12).contains(&sent), "{sent} in three hours");
}

#[test]
fn held_time_counts_towards_an_escalation_that_is_due_after_the_hold() {
    let mut table = Table::flapping(escalating(20));
    assert_eq!([table.play(8.0, 12), table.play(4.9, 2)].concat(), []);

    let sent = table.play(8.0, 7);
    assert_eq!(["duty", "boss"].map(|receiver| rings_at(&sent, receiver)), [Some(1), None]);
    assert_eq!(rings_at(&table.play(8.0, 2), "boss"), Some(0));
}

#[test]
fn an_acknowledgement_before_or_during_a_hold_gives_the_whole_time_to_answer_the_alarm_that_ends_it() {
    for is_during_hold in [false, true] {
        let mut table = Table::new(escalating(10));
        for (index, value) in [7.0, 3.0].repeat(5).into_iter().enumerate() {
            table.play(value, 1);
            // The fourth alarm is the last one that is sent, and the fifth is held.
            if index == if is_during_hold { 8 } else { 6 } {
                assert!(table.alarms.acknowledge(4, None, table.now));
            }
        }
        assert_eq!([table.play(8.0, 6), table.play(4.9, 2)].concat(), []);

        let sent = (0..5 * 60 / STEP_S).map(|_| table.step(&[8.0])).find(|sent| !sent.is_empty()).unwrap();
        assert_eq!(["duty", "boss"].map(|receiver| rings_at(&sent, receiver)), [Some(1), None]);
        assert_eq!(table.play(8.0, 9), []);
        assert_eq!(rings_at(&table.play(8.0, 1), "boss"), Some(0));
    }
}

#[test]
fn a_cycling_value_escalates_only_once_its_messages_go_unanswered() {
    let mut table = Table::new(escalating(15));
    let mut escalates = |is_answered: bool| {
        let mut has_escalated = false;
        for step in 0..100 * 60 / STEP_S {
            let sent = table.step(&[if step * STEP_S % 600 < 420 { 5.3 } else { 4.7 }]);
            has_escalated |= rings_at(&sent, "boss").is_some();
            if is_answered && rings_at(&sent, "duty").is_some() {
                assert!(table.alarms.acknowledge(table.alarms.last, None, table.now));
            }
        }
        has_escalated
    };
    assert!(!escalates(true));
    assert!(escalates(false));
}

#[test]
fn acknowledged_and_silenced_alarms_do_not_shorten_a_hold() {
    let mut table = Table::flapping(escalating(5));
    for _ in 0..4 {
        assert_eq!(table.step(&[8.0]), []);
        assert!(table.alarms.acknowledge(table.alarms.last, None, table.now));
        assert_eq!([table.play(8.0, 12), table.play(4.9, 2)].concat(), []);
    }

    table.silence(120);
    assert_eq!(table.play(8.0, 44), []);
}

#[test]
fn a_hold_whose_last_alarm_ends_in_a_silence_ends_with_an_all_clear() {
    let mut table = Table::flapping(warm());
    table.silence(120);
    assert_eq!([table.play(8.0, 20), table.play(12.0, 20)].concat(), []);

    let sent = table.play(3.0, 16);
    let states: Vec<_> = sent.iter().map(|message| (message.alarm.is_firing(), message.alarm.ended)).collect();
    assert_eq!(states, [(false, None)]);
}

#[test]
fn a_held_alarm_that_outlasts_its_silence_is_sent_then() {
    let mut table = Table::flapping(warm());
    table.silence(30);
    assert_eq!(table.play(8.0, 29), []);
    assert_eq!(rings_at(&table.play(8.0, 2), "duty"), Some(1));
}

#[test]
fn the_number_of_the_last_message_acknowledges_the_alarm_that_is_held_behind_it() {
    let mut table = Table::flapping(warm());
    let last_sent = table.alarms.last;
    assert!(!table.alarms.acknowledge(last_sent, None, table.now), "nothing rings");

    assert_eq!(table.play(8.0, 1), []);
    assert!(!table.alarms.acknowledge(last_sent - 1, None, table.now), "that alarm has had its all-clear");
    assert!(table.alarms.acknowledge(last_sent, None, table.now));
    assert!(table.ringing().unwrap().seen.is_some());
}

#[test]
fn the_number_of_a_held_all_clear_acknowledges_no_other_subject_and_no_alarm_that_was_sent() {
    let mut table = Table::flapping(Rule { sensor: Some("temp*".into()), ..warm() });
    let last_sent = table.alarms.last;
    assert_eq!(table.step(&[3.0, 8.0]).len(), 1);
    assert!(!table.alarms.acknowledge(last_sent, None, table.now), "another sensor");

    assert!(rings_at(&table.step(&[12.0, 8.0]), "duty").is_some());
    assert!(!table.alarms.acknowledge(last_sent, None, table.now), "the worse alarm has a message of its own");
}

#[test]
fn a_stored_hold_without_sums_ends_in_time_and_for_a_worse_value() {
    for (value, minutes) in [(8.0, 16), (12.0, 1)] {
        let mut table = Table::flapping(warm());
        table.alarms.flapping.clear();
        assert_eq!(table.play(value, minutes - 1), []);
        assert!(rings_at(&table.play(value, 1), "duty").is_some(), "{value}");
    }
}

#[test]
fn a_room_of_doors_is_never_held_and_a_room_of_other_whole_numbers_is() {
    for (good, bad, messages) in [([1.0, 1.0], [0.0, 1.0], 16), ([2.0, 0.0], [1.0, 0.0], 7)] {
        let mut table =
            Table::new(Rule { sensor: None, group: Some("doors".into()), above: None, below: Some(1.5), ..warm() });
        let of = vec!["temp".into(), "temp1".into()];
        let doors = DerivedRule { name: "doors".into(), operation: Operation::Sum, of, quantity: None };
        table.fusion = Rules::new(FusionParams { derived: vec![doors], ..FusionParams::default() }).unwrap();
        assert_eq!([bad, good].repeat(8).iter().flat_map(|values| table.step(values)).count(), messages);
    }
}
