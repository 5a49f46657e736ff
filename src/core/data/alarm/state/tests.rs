use super::*;
use crate::data::alarm::finding::Findings;
use crate::data::alarm::rule::{Rule, When};
use crate::data::alarm::silence::Silence;
use sensorctl_values::id::RegionId;

const MINUTE: u64 = 60_000;

fn at(minute: u64) -> Wall {
    Wall::from_millis(1_700_000_000_000 + minute * MINUTE)
}

fn warm() -> Rule {
    let group = Some("cold".into());
    Rule { name: "warm".into(), group, above: Some(5.0), for_ms: 10 * MINUTE, ..Rule::default() }
}

fn cold() -> About {
    About { group: Some("cold".into()), quantity: Some("temp".into()), ..About::default() }
}

fn found(verdict: Verdict, value: Option<f64>) -> Findings {
    let cause = (verdict == Verdict::Wrong).then_some(if value.is_some() { Cause::Above } else { Cause::CannotTell });
    Findings::from([((0, cold()), Finding::new(verdict, Observation { value, cause, ..Observation::default() }))])
}

/// What is shown of the only alarm: its state and number.
fn shown(alarms: &Alarms) -> Option<(State, Option<u64>)> {
    assert!(alarms.alarms.len() <= 1, "{alarms:?}");
    alarms.alarms.first().map(|alarm| (alarm.state, alarm.number))
}

fn checked(rule: Rule) -> Vec<CheckedRule> {
    vec![rule.check().unwrap()]
}

#[test]
fn an_alarm_waits_rings_and_is_over() {
    let (rules, mut alarms) = (checked(warm()), Alarms::default());
    let mut go = |minute, verdict, value| {
        let before = alarms.clone();
        alarms.advance(&rules, found(verdict, Some(value)), at(minute));
        (shown(&alarms), alarms.has_new_pending_for(&before), alarms.has_updates_for(&before))
    };
    assert_eq!(go(0, Verdict::Right, 3.0), (None, false, false));
    assert_eq!(go(1, Verdict::Wrong, 5.3), (Some((State::Waiting, None)), true, false));
    assert_eq!(go(5, Verdict::Between, 4.8), (None, false, false));
    assert_eq!(go(6, Verdict::Wrong, 5.3), (Some((State::Waiting, None)), true, false));
    assert_eq!(go(15, Verdict::Wrong, 5.4), (Some((State::Waiting, None)), false, false));
    assert_eq!(go(16, Verdict::Wrong, 5.4), (Some((State::Ringing, Some(1))), false, true));
    assert_eq!(go(17, Verdict::Between, 4.8), (Some((State::Ringing, Some(1))), false, false));
    assert_eq!(go(18, Verdict::Right, 4.4), (Some((State::Over, Some(1))), false, true));
    assert_eq!(go(19, Verdict::Right, 4.4), (None, false, true));
    assert_eq!(alarms.last, 1);
}

#[test]
fn cannot_tell_is_never_quiet() {
    let (rules, mut alarms) = (checked(warm()), Alarms::default());
    alarms.advance(&rules, found(Verdict::Wrong, None), at(0));
    // The group has no sensors any more.
    alarms.advance(&rules, Findings::new(), at(10));
    assert_eq!(shown(&alarms), Some((State::Ringing, Some(1))));
    assert_eq!(alarms.alarms[0].observation.cause, Some(Cause::CannotTell));
    alarms.advance(&rules, found(Verdict::Between, Some(4.8)), at(11));
    assert_eq!(shown(&alarms), Some((State::Over, Some(1))), "no limit was crossed, so `until` does not apply");
}

#[test]
fn until_applies_if_the_limit_was_crossed_before_the_value_went_missing() {
    let states_after = |findings: &[(Verdict, Option<f64>)]| {
        let (rules, mut alarms) = (checked(warm()), Alarms::default());
        let states = (0..).zip(findings).map(|(step, (verdict, value))| {
            alarms.advance(&rules, found(*verdict, *value), at(10 * step));
            alarms = Value::of(&alarms).read().unwrap();
            shown(&alarms).map(|(state, _)| state)
        });
        states.collect::<Vec<_>>()
    };
    let (above, missing) = ((Verdict::Wrong, Some(5.3)), (Verdict::Wrong, None));
    let (between, good) = ((Verdict::Between, Some(4.8)), (Verdict::Right, Some(4.4)));
    let [waiting, ringing, over] = [State::Waiting, State::Ringing, State::Over].map(Some);

    assert_eq!(
        states_after(&[above, missing, between, missing, between, good]),
        [waiting, ringing, ringing, ringing, ringing, over]
    );
    assert_eq!(
        states_after(&[above, between, missing, missing, between]),
        [waiting, None, waiting, ringing, over],
        "an excursion that has lapsed does not count"
    );
}

#[test]
fn a_thing_that_a_rule_names_and_nobody_has_rings_until_it_is_there() {
    let (rules, mut alarms) = (checked(warm()), Alarms::default());
    alarms.advance(&rules, Findings::new(), at(0));
    alarms.advance(&rules, Findings::new(), at(10));
    assert_eq!(shown(&alarms), Some((State::Ringing, Some(1))));
    alarms.advance(&rules, found(Verdict::Right, Some(3.0)), at(11));
    assert_eq!(shown(&alarms), Some((State::Over, Some(1))));
    let many = checked(Rule { group: Some("*".into()), ..warm() });
    let mut none = Alarms::default();
    none.advance(&many, Findings::new(), at(0));
    assert_eq!(shown(&none), None, "a pattern may match nothing");
}

#[test]
fn an_acknowledged_alarm_about_a_missing_subject_that_its_rule_names_does_not_come_back() {
    let (rules, mut alarms) = (checked(warm()), Alarms::default());
    for minute in [0, 10, 11, 12, 30, 40] {
        alarms.advance(&rules, Findings::new(), at(minute));
        alarms.acknowledge(1, None, at(minute));
    }
    assert_eq!((shown(&alarms), alarms.alarms[0].revision), (Some((State::Ringing, Some(1))), 1));
}

#[test]
fn an_alarm_about_what_is_gone_ends_when_somebody_has_seen_it() {
    let (rules, mut alarms) = (checked(Rule { group: Some("*".into()), ..warm() }), Alarms::default());
    alarms.advance(&rules, found(Verdict::Wrong, Some(6.0)), at(0));
    assert!(!alarms.acknowledge(1, None, at(1)), "it does not ring yet");
    alarms.advance(&rules, found(Verdict::Wrong, Some(6.0)), at(10));
    assert!(alarms.acknowledge(1, None, at(11)));
    alarms.advance(&rules, found(Verdict::Wrong, Some(6.0)), at(12));
    assert_eq!(shown(&alarms), Some((State::Ringing, Some(1))), "seen is not over");
    alarms.advance(&rules, Findings::new(), at(13));
    alarms.advance(&rules, Findings::new(), at(14));
    assert_eq!(shown(&alarms), Some((State::Ringing, Some(1))), "nobody has seen that it is missing");
    assert!(alarms.acknowledge(1, None, at(15)));
    alarms.advance(&rules, Findings::new(), at(16));
    assert_eq!(alarms.alarms[0].ended, Some(Ending::Gone));
}

#[test]
fn only_a_reading_that_is_not_older_than_the_alarm_resolves_it() {
    let rules = checked(Rule { for_ms: 0, ..warm() });
    let mut alarms = Alarms::default();
    let steps = [(Verdict::Wrong, 5), (Verdict::Right, 4), (Verdict::Unknown, 6), (Verdict::Right, 6)];
    let states = steps.map(|(verdict, measured)| {
        let mut found = found(verdict, Some(6.0));
        found.values_mut().for_each(|finding| finding.evidence = Some(at(measured)));
        alarms.advance(&rules, found, at(9));
        alarms.alarms[0].state
    });
    assert_eq!(states, [State::Ringing, State::Ringing, State::Ringing, State::Over]);
}

#[test]
fn an_acknowledgement_expires_if_the_rule_says_so() {
    let rules = checked(Rule { for_ms: 0, seen_for_ms: Some(60 * MINUTE), ..warm() });
    let mut alarms = Alarms::default();
    let notifications = [0, 59, 60].map(|minute| {
        alarms.advance(&rules, found(Verdict::Wrong, Some(6.0)), at(minute));
        alarms.acknowledge(1, None, at(minute));
        alarms.alarms[0].revision
    });
    assert_eq!(notifications, [1, 1, 2]);
}

#[test]
fn unsent_alarms_wait_for_weeks_and_those_without_room_are_counted() {
    let rule = Rule { for_ms: 0, ..warm() };
    let (mut alarms, there) = with_receiver(&rule);
    let rules = checked(rule);
    alarms.advance(&rules, found(Verdict::Wrong, Some(6.0)), at(0));
    alarms.address(&there);
    alarms.advance(&rules, found(Verdict::Right, Some(1.0)), at(1));
    alarms.alarms = vec![alarms.alarms[0].clone(); 1100];
    alarms.advance(&rules, found(Verdict::Right, Some(1.0)), at(30 * 24 * 60));
    let (summary, single) = alarms.alarms.split_first().unwrap();
    assert_eq!((summary.observation.value, single.len()), (Some(512.0), 1100 - 512));
    assert!(summary.deliveries["duty"].revision < summary.revision);
}

#[test]
fn an_alarm_ends_with_its_rule() {
    let (rules, mut alarms) = (checked(warm()), Alarms::default());
    alarms.advance(&rules, found(Verdict::Wrong, Some(6.0)), at(0));
    alarms.advance(&rules, found(Verdict::Wrong, Some(6.0)), at(10));
    alarms.advance(&[], Findings::new(), at(11));
    assert_eq!(shown(&alarms), Some((State::Over, Some(1))));
    assert_eq!(alarms.alarms[0].ended, Some(Ending::RuleRemoved));
}

#[test]
fn a_crossed_limit_replaces_an_acknowledged_alarm_without_a_value_at_once() {
    let (rules, mut alarms) = (checked(warm()), Alarms::default());
    for minute in [0, 10] {
        alarms.advance(&rules, found(Verdict::Wrong, None), at(minute));
    }
    assert!(alarms.acknowledge(1, None, at(10)));
    alarms.advance(&rules, found(Verdict::Wrong, Some(13.0)), at(11));
    let [old, new] = &alarms.alarms[..] else { panic!("{alarms:?}") };
    assert_eq!(old.ended, Some(Ending::Replaced));
    assert_eq!(
        (new.state, new.number, new.observation.cause, new.seen),
        (State::Ringing, Some(2), Some(Cause::Above), None)
    );
}

#[test]
fn an_alarm_that_loses_its_value_stays_acknowledged_and_says_so_once_after_the_delay() {
    let (rules, mut alarms) = (checked(warm()), Alarms::default());
    for minute in [0, 10] {
        alarms.advance(&rules, found(Verdict::Wrong, Some(13.0)), at(minute));
    }
    alarms.acknowledge(1, None, at(10));
    let steps = [(12, None), (13, Some(13.0)), (14, None), (24, None), (25, Some(13.0)), (26, None), (40, None)];
    let revisions = steps.map(|(minute, value)| {
        alarms.advance(&rules, found(Verdict::Wrong, value), at(minute));
        let Alarm { observation, seen, revision, .. } = &alarms.alarms[0];
        assert_eq!(
            (observation.cause, observation.is_outdated(), seen.is_some()),
            (Some(Cause::Above), value.is_none(), true)
        );
        *revision
    });
    assert_eq!(revisions, [1, 1, 1, 2, 2, 2, 2]);
}

#[test]
fn in_one_region_of_several_only_what_belongs_there_is_missed() {
    let of_sensor = |sensor: &str| Rule { group: None, sensor: Some(sensor.into()), name: sensor.into(), ..warm() };
    let rules = [warm(), of_sensor("here:temp"), of_sensor("there:temp")];
    let rules = rules.map(|rule| rule.check().unwrap().among_regions(|node| node == "here"));
    let mut alarms = Alarms::default();
    alarms.advance(&rules, Findings::new(), at(0));
    assert_eq!(alarms.alarms.iter().map(|alarm| alarm.rule.as_str()).collect::<Vec<_>>(), ["here:temp"]);
}

/// Alarms whose one gateway can tell `duty`.
fn with_receiver(rule: &Rule) -> (Alarms, [NodeId; 1]) {
    let node = NodeId::new("a").unwrap();
    let config = AlarmConfig { rules: vec![rule.clone()], sends: ["duty".to_owned()].into(), ..AlarmConfig::default() };
    (Alarms { configs: [(node.clone(), config)].into(), ..Alarms::default() }, [node])
}

/// Sends all that is due, one message at a time.
fn deliver(alarms: &mut Alarms) -> Vec<(String, State, Option<f64>)> {
    let next = || {
        let mut notifications: Vec<_> = alarms.notifications("").collect();
        assert!(notifications.len() <= 1, "{notifications:?}");
        let notification = notifications.pop()?;
        alarms.apply_receipts(&[notification.receipt(at(9), Ok(()))]);
        Some((notification.id, notification.alarm.state, notification.alarm.observation.value))
    };
    std::iter::from_fn(next).collect()
}

#[test]
fn a_receiver_that_was_away_gets_the_messages_about_one_thing_in_order() {
    let rule = Rule { for_ms: 0, ..warm() };
    let (mut alarms, there) = with_receiver(&rule);
    for (minute, verdict, value) in [(0, Verdict::Wrong, 9.0), (1, Verdict::Right, 1.0), (2, Verdict::Wrong, 10.0)] {
        alarms.advance(&checked(rule.clone()), found(verdict, Some(value)), at(minute));
        alarms.address(&there);
    }
    let expected = [("1", State::Ringing, 9.0), ("1", State::Over, 1.0), ("2", State::Ringing, 10.0)];
    assert_eq!(deliver(&mut alarms), expected.map(|(id, state, value)| (id.to_owned(), state, Some(value))));
}

#[test]
fn a_receiver_that_is_behind_gets_the_end_that_it_lacks_a_summary_and_the_newest_alarm() {
    let rule = Rule { for_ms: 0, ..warm() };
    let (mut alarms, there) = with_receiver(&rule);
    for (minute, value) in (0..).zip([6.0, 1.0, 7.0, 1.0, 30.0, 1.0, 8.0, 1.0, 14.0]) {
        let mut found = found(if value > 5.0 { Verdict::Wrong } else { Verdict::Right }, Some(value));
        found.values_mut().for_each(|finding| finding.observation.limit = Some(5.0));
        alarms.advance(&checked(rule.clone()), found, at(minute));
        alarms.address(&there);
        if minute == 0 {
            deliver(&mut alarms);
        }
    }
    let expected = [("1", State::Over, 1.0), ("4", State::Over, 30.0), ("5", State::Ringing, 14.0)];
    assert_eq!(deliver(&mut alarms), expected.map(|(id, state, value)| (id.to_owned(), state, Some(value))));
}

#[test]
fn a_silence_holds_back_messages_and_what_outlasts_it_is_sent() {
    let rule = Rule { for_ms: 0, ..warm() };
    let (mut alarms, there) = with_receiver(&rule);
    let about = Some("co*".into());
    let silences = [Silence { alarm: "*".into(), about, from: at(0), until: at(5), ..Silence::default() }];
    let mut go = |minute, verdict| {
        alarms.advance(&checked(rule.clone()), found(verdict, Some(9.0)), at(minute));
        alarms.silence(&silences, &RegionId::new("main").unwrap(), &(), at(minute));
        alarms.address(&there);
        deliver(&mut alarms).len()
    };
    let steps = [(0, Verdict::Wrong), (1, Verdict::Right), (2, Verdict::Wrong), (5, Verdict::Wrong)];
    assert_eq!(steps.map(|(minute, verdict)| go(minute, verdict)), [0, 0, 0, 1]);
}

#[test]
fn an_alarm_that_was_due_before_a_silence_is_sent_with_its_end() {
    let rule = Rule { for_ms: 0, ..warm() };
    let (mut alarms, there) = with_receiver(&rule);
    let silences = [Silence { alarm: "*".into(), from: at(1), until: at(5), ..Silence::default() }];
    for (minute, verdict) in [(0, Verdict::Wrong), (1, Verdict::Wrong), (2, Verdict::Right)] {
        alarms.advance(&checked(rule.clone()), found(verdict, Some(9.0)), at(minute));
        alarms.silence(&silences, &RegionId::new("main").unwrap(), &(), at(minute));
        alarms.address(&there);
    }
    for state in [State::Ringing, State::Over] {
        let notification = alarms.notifications("").next().unwrap();
        assert_eq!(notification.alarm.state, state);
        alarms.apply_receipts(&[notification.receipt(at(3), Ok(()))]);
    }
}

#[test]
fn an_alarm_is_repeated_until_it_is_acknowledged() {
    let (rules, mut alarms) = (checked(Rule { repeat_ms: Some(60 * MINUTE), ..warm() }), Alarms::default());
    let go = |alarms: &mut Alarms, minute| {
        alarms.advance(&rules, found(Verdict::Wrong, Some(6.0)), at(minute));
        alarms.alarms[0].revision
    };
    assert_eq!([0, 10, 69, 70, 71, 130].map(|minute| go(&mut alarms, minute)), [0, 1, 1, 2, 2, 3]);
    alarms.acknowledge(1, None, at(131));
    assert_eq!(go(&mut alarms, 500), 3);
}

#[test]
fn an_end_is_kept_until_it_is_delivered_and_a_new_alarm_has_a_number_of_its_own() {
    let (rules, mut alarms) = (checked(Rule { for_ms: 0, ..warm() }), Alarms::default());
    alarms.advance(&rules, found(Verdict::Wrong, Some(6.0)), at(0));
    alarms.alarms[0].deliveries.insert("duty".into(), Delivery::default());
    alarms.advance(&rules, found(Verdict::Right, Some(3.0)), at(1));
    alarms.advance(&rules, found(Verdict::Wrong, Some(6.0)), at(2));
    let states = |alarms: &Alarms| alarms.alarms.iter().map(|alarm| (alarm.state, alarm.number)).collect::<Vec<_>>();
    assert_eq!(states(&alarms), [(State::Over, Some(1)), (State::Ringing, Some(2))]);
    alarms.alarms[0].deliveries.insert("duty".into(), Delivery { revision: 2, ..Delivery::default() });
    alarms.advance(&rules, found(Verdict::Wrong, Some(6.0)), at(3));
    assert_eq!(states(&alarms), [(State::Ringing, Some(2))]);
    // No gateway has this receiver.
    alarms.alarms[0].deliveries.insert("nobody".into(), Delivery::default());
    alarms.advance(&rules, found(Verdict::Right, Some(3.0)), at(4));
    alarms.advance(&rules, found(Verdict::Right, Some(3.0)), at(123));
    assert_eq!(states(&alarms), [(State::Over, Some(2))]);
    alarms.advance(&rules, found(Verdict::Right, Some(3.0)), at(124));
    assert_eq!(states(&alarms), []);
}

#[test]
fn a_silence_that_began_long_ago_rings_at_once() {
    let silent =
        Rule { sensor: Some("gw-1:temp".into()), when: Some(When::Silent), group: None, above: None, ..warm() };
    let (rules, mut alarms) = (checked(silent), Alarms::default());
    let observation = Observation { cause: Some(Cause::Silent), ..Observation::default() };
    let about = About { sensor: Some("gw-1:temp".into()), ..About::default() };
    let finding = Finding { since: Some(at(0)), ..Finding::new(Verdict::Wrong, observation) };
    alarms.advance(&rules, Findings::from([((0, about), finding)]), at(10));
    assert_eq!((shown(&alarms), alarms.alarms[0].since), (Some((State::Ringing, Some(1))), at(0)));
}

#[test]
fn alarms_without_room_ring_as_one_and_leave_room_for_other_rules() {
    let mut rules = checked(Rule { group: Some("*".into()), ..warm() });
    rules.extend(checked(Rule { name: "boiler".into(), group: Some("b*".into()), for_ms: 0, ..warm() }));
    let observation = Observation { value: Some(6.0), cause: Some(Cause::Above), ..Observation::default() };
    let finding = Finding::new(Verdict::Wrong, observation);
    let about = |n: usize| About { group: Some(format!("cold-{n}")), ..About::default() };
    let many: Findings = (0..ALARMS_MAX + 3).map(|n| ((0, about(n)), finding.clone())).collect();
    let mut alarms = Alarms::default();
    alarms.advance(&rules, many.clone(), at(0));
    assert_eq!((alarms.alarms.len(), alarms.omitted), (ALARMS_MAX + 1, 3));
    let more: Findings = many.into_iter().chain([((1, cold()), finding)]).collect();
    alarms.advance(&rules, more.clone(), at(1));
    let ringing = alarms.alarms.iter().filter(|alarm| alarm.state == State::Ringing);
    assert_eq!(ringing.map(|alarm| alarm.rule.as_str()).collect::<Vec<_>>(), ["boiler"]);
    alarms.advance(&rules, more, at(10));
    let overflow = alarms.alarms.iter().find(|alarm| alarm.is_overflow()).unwrap();
    assert_eq!((overflow.state, overflow.observation.value), (State::Ringing, Some(3.0)));
}

#[test]
fn documents_read_back_what_they_say() {
    let (rules, mut alarms) = (checked(Rule { for_ms: 0, ..warm() }), Alarms::default());
    alarms.advance(&rules, found(Verdict::Wrong, Some(6.0)), at(0));
    let text = serde_json::to_string(&alarms).unwrap();
    assert_eq!(serde_json::from_str::<Alarms>(&text).unwrap(), alarms, "{text}");
    let newer = text.replace("ringing", "snoozed").replace("\"above\"", "\"beyond\"");
    let read: Alarms = serde_json::from_str(&newer).unwrap();
    assert_eq!((read.alarms[0].state, read.alarms[0].observation.cause), (State::Unknown, Some(Cause::Unknown)));
}

#[test]
fn a_firing_alarm_keeps_its_severity() {
    let mut alarms = Alarms::default();
    for (minute, severity) in [(0, Severity::Info), (10, Severity::Warning), (11, Severity::Critical)] {
        let rules = checked(Rule { severity: Some(severity), ..warm() });
        alarms.advance(&rules, found(Verdict::Wrong, Some(9.0)), at(minute));
    }
    assert_eq!(alarms.alarms[0].severity, Some(Severity::Warning));
}
