//! A fault of seconds wakes nobody, and a lasting one or a crossed limit does.

use super::*;
use sensorctl_values::reading::Quality;

fn report(fleet: &mut Fleet, problems: &[&str]) {
    fleet.world.queue.push_back(("gw-1".into(), problems_event(problems)));
}

fn failed(fleet: &Fleet, retry_s: Option<u32>) -> Reading {
    let note = Some("checksum error".into());
    Reading { value: None, quality: Quality::Bad, note, retry_s, ..Reading::new(0.0, fleet.world.now.wall) }
}

fn fail(fleet: &mut Fleet, retry_s: Option<u32>) {
    fleet.put_reading("gw-1", "temp", failed(fleet, retry_s));
    fleet.world.queue.push_back(("gw-1".into(), Event::Problems { problems: vec![failed_poll(retry_s)] }));
}

fn failed_poll(retry_s: Option<u32>) -> system::Problem {
    let mut problem = system::Problem::new("source", "probe", "source probe fails: checksum error");
    problem.details.retry_s = retry_s;
    problem.with_code("source_failing", "probe")
}

fn cold(rule: Rule) -> Fleet {
    let mut fleet = Fleet::retaining(SINGLE, rule);
    fleet.put("gw-1", 1.0);
    fleet.states(5);
    fleet
}

fn rules() -> [Rule; 4] {
    [warm(), warm_room(), silent(0), gateways(When::Unhealthy)]
}

#[test]
#[ignore = "long"]
fn a_fault_is_sent_with_its_reason_only_if_it_outlasts_the_next_poll() {
    for (retry_s, seconds) in [(None, 40), (Some(60), 70), (Some(310), 320)] {
        for rule in rules() {
            let mut fleet = cold(rule.clone());
            fail(&mut fleet, retry_s);
            assert_eq!(fleet.states(seconds), [], "{rule:?} {retry_s:?}");
            fleet.put("gw-1", 1.0);
            fleet.world.pass(SECONDS(3));
            report(&mut fleet, &[]);
            assert_eq!(fleet.states(60), []);
            fail(&mut fleet, retry_s);
            fleet.world.pass(SECONDS(seconds + 25));
            assert!(fleet.world.notified[0].1.alarm.observation.detail.as_ref().unwrap().ends_with("checksum error"));
        }
    }
}

#[test]
fn the_grace_of_a_problem_follows_from_its_retry_and_not_from_its_words() {
    for (retry_s, text, due_s) in [(Some(60), "other words", 90), (None, "source probe fails: checksum error", 45)] {
        let mut fleet = cold(gateways(When::Unhealthy));
        fleet.put_reading("gw-1", "temp", failed(&fleet, Some(600)));
        let problems = vec![system::Problem { text: text.into(), ..failed_poll(retry_s) }];
        fleet.world.queue.push_back(("gw-1".into(), Event::Problems { problems }));

        assert_eq!(fleet.states(due_s - 3), [], "{text}");
        assert_eq!(fleet.states(7), [State::Ringing], "{text}");
    }
}

#[test]
#[ignore = "long"]
fn an_alarm_rings_once_and_stays_acknowledged_through_an_upgrade_and_back() {
    let new = failed_poll(None);
    let old = system::Problem { details: system::ProblemDetails::default(), ..new.clone() };
    let mut fleet = cold(gateways(When::Unhealthy));
    fleet.world.queue.push_back(("gw-1".into(), Event::Problems { problems: vec![old.clone()] }));
    assert_eq!(fleet.states(50), [State::Ringing]);
    fleet.world.ask("gw-1", Command::SeeAlarm { number: 1 });
    assert_eq!(fleet.states(5), []);

    for problem in [new, old] {
        fleet.restart("gw-1");
        fleet.world.queue.push_back(("gw-1".into(), Event::Problems { problems: vec![problem] }));
        assert_eq!(fleet.states(150), []);
        let alarms = &fleet.world.nodes["gw-1"].alarms().unwrap().alarms;
        assert!(matches!(&alarms[..], [alarm] if alarm.state == State::Ringing && alarm.seen.is_some()), "{alarms:?}");
    }
}

#[test]
fn a_rule_with_a_short_delay_has_no_grace() {
    for rule in rules() {
        let mut fleet = cold(Rule { for_ms: 6000, ..rule });
        fail(&mut fleet, Some(600));
        assert_eq!(fleet.states(10), [State::Ringing]);
    }
}

#[test]
#[ignore = "long"]
fn a_delay_of_a_minute_waits_for_the_next_report_too() {
    for rule in rules() {
        let mut fleet = cold(Rule { for_ms: 60_000, ..rule.clone() });
        fail(&mut fleet, Some(120));
        assert_eq!(fleet.states(140), [], "{rule:?}");
        assert_eq!(fleet.states(20), [State::Ringing], "{rule:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_report_that_is_not_due_within_ten_minutes_is_not_waited_for() {
    for rule in [warm(), warm_room()] {
        for (for_ms, retry_s, due_s) in [(0, Some(601), 45), (0, None, 45), (30_000, Some(601), 30), (30_000, None, 30)]
        {
            let mut fleet = cold(Rule { for_ms, ..rule.clone() });
            fail(&mut fleet, retry_s);
            assert_eq!(fleet.states(due_s - 3), []);
            assert_eq!(fleet.states(7), [State::Ringing], "{rule:?} {for_ms} {retry_s:?}");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_poll_that_fails_as_the_delay_ends_gives_one_alarm() {
    for rule in [warm(), warm_room()] {
        for (next, cause) in [(Some(9.0), Cause::Above), (None, Cause::CannotTell)] {
            let mut fleet = cold(Rule { for_ms: 200_000, ..rule.clone() });
            fleet.put("gw-1", 9.0);
            fleet.states(195);
            fail(&mut fleet, Some(60));
            assert_eq!(fleet.states(60), []);
            match next {
                Some(value) => fleet.put("gw-1", value),
                None => fail(&mut fleet, Some(60)),
            }
            assert_eq!(fleet.causes(35), [(Some(cause), None)], "{rule:?}");
        }
    }
}

#[test]
fn a_short_excursion_between_failed_polls_is_sent_at_once() {
    for rule in [warm(), warm_room()] {
        let mut fleet = cold(rule);
        fail(&mut fleet, Some(10));
        assert_eq!(fleet.states(10), []);
        fleet.put("gw-1", 9.0);
        fleet.world.pass(Duration::from_millis(10));
        fail(&mut fleet, Some(10));
        assert_eq!(fleet.causes(4)[0].0, Some(Cause::Above));
        assert_eq!(fleet.states(30), [], "a ringing alarm has the grace too");
    }
}

#[test]
fn a_doubted_value_has_a_grace_only_within_the_limit() {
    for (value, messages) in [(600.0, 1), (-600.0, 0)] {
        for rule in [warm(), warm_room()] {
            let mut fleet = cold(rule);
            let doubted = Reading { value: Some(value), quality: Quality::Uncertain, ..failed(&fleet, None) };
            fleet.put_reading("gw-1", "temp", doubted);
            assert_eq!(fleet.states(4).len(), messages);
        }
    }
}

#[test]
fn a_failed_poll_neither_delays_nor_repeats_the_alarm_about_another_problem() {
    let mut fleet = cold(gateways(When::Unhealthy));
    fail(&mut fleet, Some(600));
    let problems = vec![failed_poll(Some(600)), system::Problem::from_text("its disk is full")];
    fleet.world.queue.push_back(("gw-1".into(), Event::Problems { problems }));
    assert_eq!(fleet.states(50), [State::Ringing]);
    for problems in [&["its disk is full", "source broker fails"][..], &["its disk is full"]].repeat(2) {
        report(&mut fleet, problems);
        assert_eq!(fleet.states(30), []);
    }
}

#[test]
fn a_further_problem_is_named_although_the_first_is_long() {
    let long = format!("source probe fails: {}", "x".repeat(170));
    let mut fleet = cold(gateways(When::Unhealthy));
    let mut detail = |problems: &[&str]| {
        report(&mut fleet, problems);
        fleet.world.pass(SECONDS(60));
        fleet.world.notified.last().unwrap().1.alarm.observation.detail.as_deref().unwrap().to_owned()
    };
    assert_eq!(detail(&[&long]), long);
    let both = detail(&[&long, "its disk is full"]);
    assert!(both.contains("source probe fails: xxx") && both.contains("its disk is full"), "{both}");
}

#[test]
fn more_failed_sensors_than_can_be_listed_have_the_grace_too() {
    let mut fleet = cold(warm_anywhere());
    let readings = (0..600).map(|i| (Channel::new(&format!("temp{i}")).unwrap(), failed(&fleet, None))).collect();
    fleet.world.ask("gw-1", Command::Put { readings, ack: Ack::Memory });
    assert_eq!(fleet.states(10), []);
}

#[test]
#[ignore = "long"]
fn a_clock_that_jumps_does_not_prolong_the_grace() {
    for node in ["gw-1", "gw-2"] {
        let mut fleet = Fleet::retaining(&[("main", &["gw-1", "gw-2"])], warm());
        fail(&mut fleet, None);
        assert_eq!(fleet.states(5), []);
        fleet.world.ahead.insert(node.to_owned(), SECONDS(3 * 3600));
        assert_eq!(fleet.states(60).last(), Some(&State::Ringing), "{node}");
    }
}

#[test]
fn an_error_code_that_the_diagnosis_has_marked_is_a_failed_reading() {
    for rule in [warm(), warm_room(), Rule { above: None, below: Some(-30.0), ..warm() }] {
        let code = if rule.above.is_some() { 85.0 } else { -127.0 };
        let mut fleet = cold(rule.clone());
        let put = |fleet: &mut Fleet, quality, note: Option<&str>| {
            let reading = Reading { value: Some(code), quality, note: note.map(Into::into), ..failed(fleet, Some(60)) };
            fleet.put_reading("gw-1", "temp", reading);
        };

        put(&mut fleet, Quality::Uncertain, Some("range: nothing was measured"));
        assert_eq!(fleet.states(70), [], "{rule:?}");
        put(&mut fleet, Quality::Good, None);
        assert_eq!(fleet.states(3), [State::Ringing], "a true value rings at once: {rule:?}");
    }
}

#[test]
fn a_failed_report_without_a_retry_leaves_the_grace_that_began_with_the_first() {
    for rule in [warm(), warm_room()] {
        let mut fleet = cold(rule);
        fail(&mut fleet, Some(300));
        assert_eq!(fleet.states(10), []);
        fail(&mut fleet, None);
        assert_eq!(fleet.states(32), []);
        assert_eq!(fleet.states(6), [State::Ringing]);
    }
}

#[test]
fn a_problem_that_returns_beside_another_is_sent_again_after_a_minute_without_it() {
    let both = ["its disk is full", "source broker fails"];
    let mut fleet = cold(gateways(When::Unhealthy));
    report(&mut fleet, &both);
    assert_eq!(fleet.states(70), [State::Ringing]);

    for (seconds, messages) in [(40, 0), (70, 1)] {
        report(&mut fleet, &both[..1]);
        assert_eq!(fleet.states(seconds), []);
        report(&mut fleet, &both);
        assert_eq!(fleet.states(55).len(), messages, "after {seconds} s");
    }
}
