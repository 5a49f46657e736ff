//! A restart repeats no excursion, and makes none longer than it was.

use std::ops::Range;

use super::*;
use sensorctl_values::reading::Quality;

const BOTH: [State; 2] = [State::Ringing, State::Over];

/// A gateway whose only sensor is a file.
struct Logger {
    fleet: Fleet,
    /// Each line that the gateway has read, and when.
    lines: Vec<(Reading, Wall)>,
    /// The age of a line when it is written.
    lag: Duration,
}

impl Logger {
    fn new(rule: Rule) -> Self {
        Self { fleet: Fleet::retaining(SINGLE, rule), lines: Vec::new(), lag: Duration::ZERO }
    }

    /// The gateway reads a line with each of these values, one a second.
    fn read(&mut self, values: &[f64]) {
        for value in values {
            let now = self.fleet.world.now.wall;
            let reading = Reading::new(*value, now - self.lag);
            self.lines.push((reading.clone(), now));
            self.fleet.put_reading("gw-1", "temp", reading);
            self.fleet.world.pass(SECONDS(1));
        }
    }

    /// The gateway crashes, and reads all lines again.
    fn restart(&mut self) {
        self.fleet.restart("gw-1");
        for (reading, read) in &self.lines {
            self.fleet.put_reading("gw-1", "temp", Reading { first_read: Some(*read), ..reading.clone() });
        }
    }
}

#[test]
fn lines_that_are_read_again_repeat_no_excursion() {
    for (rule, lag_s) in [(warm(), 0), (warm(), 15), (warm_room(), 0)] {
        let mut logger = Logger { lag: SECONDS(lag_s), ..Logger::new(rule.clone()) };
        logger.read(&[1.0, 9.0, 9.0, 9.0, 1.0, 1.0]);
        assert_eq!(logger.fleet.states(40), BOTH, "{rule:?}");
        for _ in 0..2 {
            logger.restart();
            assert_eq!(logger.fleet.states(20), [], "{rule:?}, {lag_s} s late");
        }
    }
}

#[test]
fn an_excursion_in_lines_that_were_read_but_not_checked_is_notified() {
    // The newest lines, and late ones that came after a newer reading.
    for age in [3, 900] {
        let mut logger = Logger::new(warm());
        logger.read(&[1.0]);
        logger.fleet.world.pass(RETAIN + SECONDS(5));
        let now = logger.fleet.world.now.wall;
        logger
            .lines
            .extend([(9.0, age), (1.0, age - 1)].map(|(value, age)| (Reading::new(value, now - SECONDS(age)), now)));
        logger.restart();
        assert_eq!(logger.fleet.states(20).last(), Some(&State::Over), "{age} s old");
    }
}

/// The exception is one of those in `conditions.md`.
#[test]
#[ignore = "long"]
fn an_excursion_while_cut_off_is_sent_unless_a_crash_has_lost_the_end_of_the_one_before() {
    for (is_end_on_disk, expected) in [(true, &BOTH[..]), (false, &[])] {
        let mut fleet = super::readers::led_by_first(warm());
        fleet.put("gw-3", 9.0);
        assert_eq!(fleet.states(5), [State::Ringing]);
        let stored = fleet.world.disks["gw-3"].len();
        fleet.put("gw-3", 1.0);
        if is_end_on_disk {
            fleet.world.pass(SECONDS(3));
        } else {
            fleet.world.disks.get_mut("gw-3").unwrap().truncate(stored);
        }
        fleet.world.kill("gw-3");
        assert_eq!(fleet.states(10), [State::Over]);

        fleet.world.tamper = Box::new(|from, to, message| (from != "gw-3" && to != "gw-3").then_some(message));
        fleet.restart("gw-3");
        for value in [9.0, 1.0] {
            fleet.world.pass(SECONDS(3));
            fleet.put("gw-3", value);
        }
        fleet.world.tamper = Box::new(|_, _, message| Some(message));
        assert_eq!(fleet.states(60), expected, "{is_end_on_disk}");
    }
}

#[test]
fn a_pending_excursion_waits_for_the_readings_of_the_downtime() {
    for (upload, expected) in [(Some(1.0), &[][..]), (Some(9.0), &[State::Ringing]), (None, &[State::Ringing])] {
        let mut fleet = Fleet::retaining(SINGLE, Rule { for_ms: 6000, ..warm() });
        let began = fleet.world.now.wall;
        let readings = vec![(Channel::new("temp").unwrap(), Reading::new(9.0, began))];
        fleet.world.ask("gw-1", Command::Put { readings, ack: Ack::Disk });
        fleet.world.pass(SECONDS(2));
        fleet.world.kill("gw-1");
        fleet.world.pass(SECONDS(3));
        fleet.restart("gw-1");
        assert_eq!(fleet.states(4), []);
        if let Some(value) = upload {
            fleet.put_reading("gw-1", "temp", Reading::new(value, began + SECONDS(3)));
        }
        assert_eq!(fleet.states(12), expected, "{upload:?}");
    }
}

#[test]
#[ignore = "long"]
fn an_excursion_that_ends_during_a_long_downtime_is_notified_if_it_has_lasted() {
    let past = [(Some(Cause::Above), Some(Ending::Past))];
    for (rule, delay_s) in [(warm(), 3), (warm_room(), 3), (warm_room(), 0)] {
        for (warm_s, expected) in [(2, &[][..]), (15, &past)] {
            let mut logger = Logger::new(Rule { for_ms: 20_000, ..rule.clone() });
            logger.read(&[1.0; 5]);
            // A group that a rule names is missing until its first reading.
            logger.fleet.world.notified.clear();
            logger.read(&[9.0; 12]);
            logger.fleet.world.kill("gw-1");
            logger.fleet.world.pass(SECONDS(38 - delay_s));
            logger.restart();
            assert_eq!(logger.fleet.causes(delay_s), [], "{rule:?}");
            let upload: Vec<_> = (0..38).map(|second| (if second < warm_s { 9.0 } else { 1.0 }, 38 - second)).collect();
            logger.fleet.put_batch("gw-1", &upload);
            assert_eq!(logger.fleet.causes(20), expected, "{rule:?}, {delay_s} s, {warm_s} s");
        }
    }
}

/// Runs for 130 s with a line every `interval_s`, which is too warm in the given seconds. The gateway is down from
/// second 10 to 70. Returns the second, state and ending of each notification.
fn notified_around_downtime(
    regions: &[(&str, &[&str])],
    rule: Rule,
    interval_s: u64,
    warm_s: &[Range<u64>],
) -> Vec<(u64, State, Option<Ending>)> {
    let mut fleet = Fleet::retaining(regions, rule);
    let leader = fleet.world.leader().unwrap();
    let node = *regions[0].1.iter().rfind(|node| **node != leader).unwrap_or(&"gw-1");
    fleet.put(node, 1.0);
    fleet.states(30);
    let value = |second| if warm_s.iter().any(|it| it.contains(&second)) { 9.0 } else { 1.0 };
    let mut notified = Vec::new();
    for second in (0..10).chain(70..130) {
        if second == 70 {
            fleet.world.kill(node);
            fleet.world.pass(SECONDS(60));
            fleet.restart(node);
            let lines = (10..=70).filter(|at| at % interval_s == 0);
            fleet.put_batch(node, &Vec::from_iter(lines.map(|at| (value(at), 70 - at))));
        } else if second % interval_s == 0 {
            fleet.put(node, value(second));
        }
        fleet.world.pass(SECONDS(1));
        notified.extend(fleet.world.notified.drain(..).map(|(_, it)| (second, it.alarm.state, it.alarm.ended)));
    }
    notified
}

#[test]
#[ignore = "long"]
fn an_excursion_of_a_group_counts_from_its_start_in_the_upload() {
    let rule = Rule { for_ms: 30_000, ..warm_room() };
    // The time between lines, the seconds in which it is too warm, and those in which the alarm is expected.
    let cases = [
        (SINGLE, 1, 25..115, 70..77),
        (FLAT, 1, 25..115, 70..77),
        (SINGLE, 1, 55..95, 85..88),
        (SINGLE, 1, 46..79, 76..79),
        (SINGLE, 25, 25..115, 70..77),
        (SINGLE, 19, 57..95, 87..90),
        (SINGLE, 26, 0..78, 70..77),
    ];
    for (regions, interval_s, warm_s, due) in cases {
        let notified = notified_around_downtime(regions, rule.clone(), interval_s, std::slice::from_ref(&warm_s));
        let is_right =
            matches!(notified[..], [(at, State::Ringing, None), (_, State::Over, None)] if due.contains(&at));
        assert!(is_right, "{warm_s:?}, every {interval_s} s: {notified:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_good_line_in_the_upload_restarts_the_delay_of_a_group() {
    let rule = Rule { for_ms: 30_000, ..warm_room() };
    for warm_s in [[5..20, 55..80], [5..20, 66..90], [40..63, 66..90]] {
        assert_eq!(notified_around_downtime(SINGLE, rule.clone(), 1, &warm_s), [], "{warm_s:?}");
    }
    let notified = notified_around_downtime(SINGLE, rule, 1, &[5..20, 55..100]);
    assert!(matches!(notified[..], [(85..90, State::Ringing, None), (_, State::Over, None)]), "{notified:?}");
}

#[test]
#[ignore = "long"]
fn a_good_line_in_the_upload_of_a_follower_restarts_the_delay_of_a_group() {
    let rule = Rule { for_ms: 67_000, ..warm_room() };
    assert_eq!(notified_around_downtime(FLAT, rule.clone(), 1, &[5..20, 68..100]), []);
    let notified = notified_around_downtime(FLAT, rule, 1, &[0..3, 5..100]);
    assert!(matches!(notified[..], [(72..77, State::Ringing, None), (_, State::Over, None)]), "{notified:?}");
}

#[test]
#[ignore = "long"]
fn the_time_in_which_a_follower_was_lost_does_not_shorten_the_delay_of_a_group() {
    let rule = Rule { for_ms: 20_000, ..warm_room() };
    let notified = |warm_s: Range<u64>| notified_around_downtime(FLAT, rule.clone(), 1, std::slice::from_ref(&warm_s));
    assert_eq!(notified(68..85), []);
    let notified = notified(68..100);
    assert!(matches!(notified[..], [(88..92, State::Ringing, None), (_, State::Over, None)]), "{notified:?}");
}

#[test]
fn an_excursion_of_a_group_that_goes_on_is_not_merged_with_an_earlier_one_in_the_upload() {
    let mut fleet = Fleet::retaining(SINGLE, Rule { for_ms: 20_000, ..warm_room() });
    fleet.put("gw-1", 1.0);
    fleet.states(70);
    fleet.restart("gw-1");
    let now = fleet.world.now.wall;
    fleet.put_batch("gw-1", &[(9.0, 65), (9.0, 45), (1.0, 40), (9.0, 35), (9.0, 12), (9.0, 0)]);
    fleet.world.pass(SECONDS(15));
    let mut times: Vec<_> = fleet.world.notified.iter().map(|(_, it)| (it.alarm.since, it.alarm.ended_at)).collect();
    times.sort();
    assert_eq!(times, [(now - SECONDS(65), Some(now - SECONDS(40))), (now - SECONDS(35), None)]);
}

#[test]
fn a_pending_alarm_of_a_group_without_an_upload_fires_on_the_first_reading_after_a_start() {
    let mut fleet = Fleet::retaining(SINGLE, Rule { for_ms: 20_000, ..warm_room() });
    fleet.put("gw-1", 1.0);
    fleet.states(30);
    fleet.put("gw-1", 9.0);
    fleet.states(5);
    fleet.world.kill("gw-1");
    fleet.world.pass(SECONDS(30));
    fleet.restart("gw-1");
    assert_eq!(fleet.states(2), []);
    fleet.put("gw-1", 9.0);
    assert_eq!(fleet.states(3), [State::Ringing]);
}

#[test]
fn late_readings_of_a_group_do_not_shorten_its_delay() {
    // An upload of an earlier time that ends too warm, just before the present does.
    let mut fleet = Fleet::retaining(SINGLE, Rule { for_ms: 30_000, ..warm_room() });
    fleet.put("gw-1", 1.0);
    fleet.states(60);
    fleet.put("gw-1", 1.0);
    fleet.put_batch("gw-1", &[(9.0, 50), (9.0, 40)]);
    for _ in 0..20 {
        fleet.put("gw-1", 9.0);
        assert_eq!(fleet.states(1), []);
    }

    let mut logger = Logger { lag: SECONDS(15), ..Logger::new(Rule { for_ms: 90_000, ..warm_room() }) };
    logger.read(&[1.0; 5]);
    logger.fleet.states(0);
    logger.read(&[9.0; 85]);
    logger.read(&[1.0; 5]);
    assert_eq!(logger.fleet.states(20), []);
}

#[test]
#[ignore = "long"]
fn the_upload_repeats_no_excursion_that_the_leader_has_notified_and_has_the_others() {
    let [first, second] = [&[(9.0, 50), (1.0, 45)][..], &[(9.0, 35), (1.0, 20)]];
    for (upload, expected) in [([first, &[]], &[None][..]), ([first, second], &[None, Some(Ending::Past)])] {
        let mut fleet = Fleet::retaining(FLAT, Rule { for_ms: 6000, ..warm() });
        let node = if fleet.world.leader().unwrap() == "gw-2" { "gw-3" } else { "gw-2" };
        fleet.put(node, 9.0);
        fleet.world.pass(SECONDS(2));
        fleet.world.kill(node);
        assert_eq!(fleet.states(55), [State::Ringing]);
        fleet.restart(node);
        fleet.put_batch(node, &[upload.concat(), vec![(1.0, 0)]].concat());
        assert_eq!(fleet.causes(20).into_iter().map(|(_, ending)| ending).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_value_that_went_missing_before_a_crash_does_not_count_after_it() {
    for (value, expected) in [(1.0, &[][..]), (9.0, &[State::Ringing])] {
        let mut fleet = Fleet::retaining(SINGLE, Rule { for_ms: 20_000, ..warm() });
        let readings = vec![(Channel::new("temp").unwrap(), Reading::new(9.0, fleet.world.now.wall))];
        fleet.world.ask("gw-1", Command::Put { readings, ack: Ack::Disk });
        fleet.world.pass(SECONDS(2));
        let failed = Reading { value: None, quality: Quality::Bad, ..Reading::new(0.0, fleet.world.now.wall) };
        fleet.put_reading("gw-1", "temp", failed);
        fleet.world.pass(SECONDS(2));
        fleet.world.kill("gw-1");
        fleet.world.pass(SECONDS(18));
        fleet.restart("gw-1");
        fleet.put("gw-1", value);
        assert_eq!(fleet.states(15), expected, "{value}");
    }
}

#[test]
fn a_pending_excursion_that_a_peer_returns_counts_only_without_a_later_reading() {
    for (has_later_reading, expected) in [(true, &[][..]), (false, &[State::Ringing])] {
        let mut fleet = Fleet::retaining(SINGLE, Rule { for_ms: 20_000, ..warm() });
        fleet.put("gw-1", 9.0);
        let key = Key::new(name("gw-1"), system::channel(system::MISSED));
        let pending = fleet.world.nodes["gw-1"].topology().replica().get(&key).unwrap().value.clone();
        fleet.restart("gw-1");
        fleet.world.pass(SECONDS(3));
        if has_later_reading {
            fleet.put("gw-1", 1.0);
        }
        fleet.world.nodes.get_mut("gw-1").unwrap().alerting.recall(&key.channel, &pending);
        assert_eq!(fleet.states(25), expected);
    }
}
