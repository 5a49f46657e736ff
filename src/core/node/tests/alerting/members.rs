//! Rooms whose members fail, expire, are left out, or come from a bridge's cache.

use super::*;
use sensorctl_fusion::params::{GroupRule, SensorRule};
use sensorctl_values::reading::Quality;
use sensorctl_values::reading::note::CACHED;

/// Long enough for a reading to become stale, and for the grace of a missing value.
const NOTICED_S: u64 = 75;
const RETAIN_S: u64 = 100;
/// A gateway renews a reading until it is `retain` old, and the last renewal is kept for as long again.
const EXPIRED_S: u64 = 2 * RETAIN_S;
const NOTHING: [&str; 0] = [];

/// Three sensors `a`, `b` and `tür` of one quantity, which report to `gw-1` every five seconds.
struct Room {
    fleet: Fleet,
    quantity: &'static str,
    unit: Option<&'static str>,
    /// The next reading of each sensor that runs, by gateway and name.
    sensors: BTreeMap<(&'static str, &'static str), Reading>,
}

fn add_rooms(params: &mut Params) {
    let group = |name: &str, quantity: &str| GroupRule {
        name: name.into(),
        channels: vec![format!("*/{quantity}")],
        ..GroupRule::default()
    };
    let derived = |name: &str, operation, input: &str| DerivedRule {
        name: name.into(),
        operation,
        of: vec![input.into()],
        quantity: None,
    };

    let mut fusion = FusionParams {
        ttl_ms: 20_000,
        groups: vec![group("cellar", "water_leak"), group("doors", "door"), group("store", "temp")],
        derived: vec![
            derived("warmest", Operation::Maximum, "*/temp"),
            derived("coldest", Operation::Minimum, "*/temp"),
            derived("warmest room", Operation::Maximum, "store:temp"),
            derived("load", Operation::Sum, "*/power"),
        ],
        sensors: vec![SensorRule {
            sensors: "slow/*".into(),
            ttl: "1h".to_owned().try_into().ok(),
            ..SensorRule::default()
        }],
        ..FusionParams::default()
    };

    // The inputs of a sum do not expire, so the leak sensors are in one only where that is watched.
    if params.alarms.rules.iter().any(|rule| rule.group.as_deref() == Some("leaks")) {
        fusion.derived.push(derived("leaks", Operation::Sum, "*/water_leak"));
    }

    params.fusion = Rules::new(fusion).unwrap();
    params.retain = SECONDS(RETAIN_S);
}

fn above(group: &str, limit: f64) -> Rule {
    Rule { name: "rule".into(), group: Some(group.into()), above: Some(limit), ..Rule::default() }
}

fn below(group: &str, limit: f64) -> Rule {
    Rule { above: None, below: Some(limit), ..above(group, limit) }
}

impl Room {
    fn new(rule: Rule, quantity: &'static str, unit: Option<&'static str>, value: f64) -> Self {
        Self::among(SINGLE, rule, quantity, unit, value)
    }

    fn among(
        regions: &[(&str, &[&str])],
        rule: Rule,
        quantity: &'static str,
        unit: Option<&'static str>,
        value: f64,
    ) -> Self {
        let mut room = Self { fleet: Fleet::with(regions, rule, add_rooms), quantity, unit, sensors: BTreeMap::new() };
        for sensor in ["a", "b", "tür"] {
            room.set(sensor, value);
        }
        room.run(10);
        assert_eq!(room.fleet.world.nodes["gw-1"].alarms().unwrap().active(), [].into());
        room
    }

    fn cellar() -> Self {
        Self::new(above("cellar", 0.5), "water_leak", None, 0.0)
    }

    fn meters() -> Self {
        Self::new(above("load", 5000.0), "power", Some("W"), 1500.0)
    }

    /// Each kind of room in which no member stands in for another, with a good and a wrong value of a member.
    fn of_each_kind() -> [(Self, f64, f64); 4] {
        [
            (Self::cellar(), 0.0, 1.0),
            (Self::new(above("doors", 0.5), "door", None, 0.0), 0.0, 1.0),
            (Self::new(above("warmest", -15.0), "temp", Some("°C"), -19.0), -19.0, -12.0),
            (Self::new(below("coldest", 2.0), "temp", Some("°C"), 5.0), 5.0, 0.5),
        ]
    }

    fn reading(&self, value: f64) -> Reading {
        Reading { unit: self.unit.map(Into::into), ..Reading::new(value, Wall::default()) }
    }

    fn set(&mut self, sensor: &'static str, value: f64) {
        self.sensors.insert(("gw-1", sensor), self.reading(value));
    }

    fn silence(&mut self, sensor: &'static str) {
        self.sensors.remove(&("gw-1", sensor));
    }

    fn fail(&mut self, sensor: &'static str) {
        let failed = Reading { value: None, quality: Quality::Bad, note: Some("offline".into()), ..self.reading(0.0) };
        self.sensors.insert(("gw-1", sensor), failed);
    }

    fn fail_without_unit(&mut self, sensor: &'static str) {
        self.fail(sensor);
        self.sensors.get_mut(&("gw-1", sensor)).unwrap().unit = None;
    }

    /// The sensor repeats a value that comes from the cache now.
    fn cache(&mut self, sensor: &'static str, value: f64) {
        let cached_since = Some(self.fleet.world.now.wall);
        let cached =
            Reading { quality: Quality::Uncertain, note: Some(CACHED.into()), cached_since, ..self.reading(value) };
        self.sensors.insert(("gw-1", sensor), cached);
    }

    fn channel(&self, sensor: &str) -> Channel {
        Channel::new(&sensorctl_values::spelling::spelled(&format!("{sensor}/{}", self.quantity))).unwrap()
    }

    fn forget(&mut self, sensor: &str) {
        let key = Key::new(name("gw-1"), self.channel(sensor));
        self.fleet.world.ask("gw-1", Command::ForgetChannels { keys: vec![key] });
    }

    /// Acknowledges all alarms that ring.
    fn acknowledge(&mut self) {
        let alarms = self.fleet.world.nodes["gw-1"].alarms().unwrap().alarms.clone();
        for number in alarms.iter().filter(|alarm| alarm.is_firing()).filter_map(|alarm| alarm.number) {
            self.fleet.world.ask("gw-1", Command::SeeAlarm { number });
        }
    }

    /// Runs for `seconds`, and returns the messages since the last call, such as `room above` or `b over`.
    fn run(&mut self, seconds: u64) -> Vec<String> {
        for _ in 0..seconds / 5 {
            let time = self.fleet.world.now.wall;
            for node in THREE {
                let own = self.sensors.iter().filter(|((reader, _), _)| *reader == node);
                let readings: Vec<_> = own
                    .map(|((_, sensor), reading)| (self.channel(sensor), Reading { time, ..reading.clone() }))
                    .collect();
                if !readings.is_empty() {
                    self.fleet.world.ask(node, Command::Put { readings, ack: Ack::Memory });
                }
            }
            self.fleet.world.pass(SECONDS(5));
        }

        let messages = self.fleet.world.notified.drain(..).map(|(_, Notification { alarm, .. })| {
            let channel = alarm.about.sensor_key().map(|key| key.channel.written().into_owned());
            let subject = channel.as_deref().and_then(|channel| channel.split('/').next()).unwrap_or("room");
            let what = match (alarm.state, alarm.ended) {
                (State::Over, None) => "over",
                (State::Over, Some(Ending::Gone)) => "unwatched",
                (State::Over, Some(_)) => "replaced",
                _ if alarm.observation.is_outdated() => "lost its value",
                _ => alarm.observation.cause.unwrap().as_str(),
            };
            format!("{subject} {what}")
        });
        messages.collect()
    }
}

#[test]
#[ignore = "long"]
fn a_member_without_a_value_has_its_own_alarm_and_hides_no_other() {
    for lose in [Room::silence, Room::fail, Room::fail_without_unit] {
        for (mut room, good, wrong) in Room::of_each_kind() {
            let crossed = if wrong > good { "room above" } else { "room below" };
            lose(&mut room, "tür");
            assert_eq!(room.run(40), NOTHING);
            assert_eq!(room.run(35), ["tür cannot tell"]);

            room.acknowledge();
            room.set("a", wrong);
            assert_eq!(room.run(5), [crossed]);
            room.set("a", good);
            assert_eq!(room.run(10), ["room over"]);
            room.set("tür", good);
            assert_eq!(room.run(5), ["tür over"]);
        }
    }
}

#[test]
#[ignore = "long"]
fn a_member_that_returns_beyond_the_limit_gets_no_all_clear() {
    for (mut room, good, wrong) in Room::of_each_kind() {
        room.silence("tür");
        assert_eq!(room.run(NOTICED_S), ["tür cannot tell"]);
        room.set("tür", wrong);
        assert_eq!(room.run(5), ["tür replaced", if wrong > good { "room above" } else { "room below" }]);
    }

    let mut room = Room::new(Rule { for_ms: 20_000, ..above("doors", 0.5) }, "door", None, 0.0);
    room.silence("b");
    assert_eq!(room.run(NOTICED_S), ["b cannot tell"]);
    room.set("b", 1.0);
    assert_eq!(room.run(10), NOTHING);
    room.set("b", 0.0);
    assert_eq!(room.run(5), ["b over"], "the room has not rung, so nothing replaces its alarm");
}

#[test]
fn a_short_failure_of_a_member_pages_nobody() {
    for mut room in [Room::cellar(), Room::meters()] {
        let good = room.sensors.clone();
        room.fail("b");
        assert_eq!(room.run(30), NOTHING);
        room.sensors = good;
        assert_eq!(room.run(NOTICED_S), NOTHING);
    }
}

#[test]
#[ignore = "long"]
fn a_retired_sensor_pages_once() {
    for (make, subject) in [(Room::cellar as fn() -> Room, "b"), (Room::meters, "room")] {
        for is_forgotten in [false, true] {
            let mut room = make();
            room.silence("b");
            assert_eq!(room.run(NOTICED_S), [format!("{subject} cannot tell")]);
            room.acknowledge();
            if is_forgotten {
                room.forget("b");
            } else {
                room.fleet.restart("gw-1");
                assert_eq!(room.run(EXPIRED_S + 30), NOTHING, "its expiry is no all-clear");
                room.acknowledge();
                if subject == "room" {
                    assert_eq!(room.run(NOTICED_S), NOTHING, "a sum lacks its input until that is forgotten");
                    room.forget("b");
                }
            }
            assert_eq!(room.run(NOTICED_S), [format!("{subject} unwatched")]);
        }
    }
}

#[test]
#[ignore = "long"]
fn a_member_whose_reading_expires_within_its_ttl_is_missed_and_the_input_of_a_sum_stays() {
    for (mut room, expected) in [(Room::cellar(), &["slow cannot tell"][..]), (Room::meters(), &[])] {
        room.set("slow", 0.0);
        room.run(5);
        room.silence("slow");
        assert_eq!(room.run(RETAIN_S), NOTHING);
        assert_eq!(room.run(RETAIN_S + NOTICED_S), expected);
    }
}

#[test]
#[ignore = "long"]
fn a_mean_that_loses_a_probe_stays_quiet_also_as_an_input() {
    for group in ["store", "warmest room"] {
        let mut room = Room::new(above(group, 5.0), "temp", Some("°C"), 3.0);
        room.silence("a");
        room.fail("b");
        assert_eq!(room.run(EXPIRED_S + NOTICED_S), NOTHING);
    }
}

#[test]
#[ignore = "long"]
fn a_member_needs_only_one_reader() {
    let mut room = Room::among(FLAT, above("cellar", 0.5), "water_leak", None, 0.0);
    let shared = Reading { device: Some("sink".into()), ..room.reading(0.0) };
    room.sensors.extend(["gw-2", "gw-3"].map(|node| ((node, "sink"), shared.clone())));
    room.run(5);

    room.sensors.remove(&("gw-2", "sink"));
    assert_eq!(room.run(NOTICED_S), NOTHING);
    room.sensors.remove(&("gw-3", "sink"));
    assert_eq!(room.run(NOTICED_S), ["sink cannot tell"]);
    room.sensors.insert(("gw-2", "sink"), shared);
    assert_eq!(room.run(5), ["sink over"]);
}

#[test]
#[ignore = "long"]
fn a_room_that_loses_all_members_rings_once_and_then_for_those_that_stay_away() {
    let mut room = Room::cellar();
    room.sensors.clear();
    assert_eq!(room.run(EXPIRED_S + 30), ["room cannot tell"]);
    room.set("a", 0.0);
    room.set("b", 0.0);
    assert_eq!(room.run(NOTICED_S), ["room over", "tür cannot tell"]);
}

#[test]
#[ignore = "long"]
fn an_alarm_gets_no_all_clear_while_the_member_that_raised_it_has_no_value() {
    for lose in [Room::silence, Room::fail, Room::fail_without_unit] {
        for (mut room, good, wrong) in Room::of_each_kind() {
            let crossed = if wrong > good { "room above" } else { "room below" };
            room.set("a", wrong);
            assert_eq!(room.run(5), [crossed]);
            lose(&mut room, "a");
            assert_eq!(room.run(NOTICED_S), ["room lost its value"]);

            room.acknowledge();
            room.fleet.restart("gw-1");
            assert_eq!(room.run(20), NOTHING);
            room.set("b", wrong);
            assert_eq!(room.run(5), [crossed]);
            room.set("b", good);
            assert_eq!(room.run(20), NOTHING);
            room.set("a", good);
            assert_eq!(room.run(5), ["room over"]);
        }
    }
}

#[test]
fn a_member_that_fails_right_after_its_leak_holds_the_alarm() {
    let mut room = Room::cellar();
    let (channel, now) = (room.channel("a"), room.fleet.world.now.wall);
    room.fleet.put_reading("gw-1", channel.as_str(), Reading::new(1.0, now));
    room.fleet.world.pass(Duration::from_millis(1));
    room.fail("a");
    assert_eq!(room.run(NOTICED_S), ["room above", "room lost its value"]);
}

#[test]
fn a_held_alarm_is_sent_again_for_a_short_leak_only_at_another_member() {
    for (sensor, is_sent) in [("tür", true), ("a", false)] {
        let mut room = Room::cellar();
        room.set("a", 1.0);
        room.set("b", 1.0);
        room.run(5);
        room.silence("b");
        room.fail("a");
        room.run(NOTICED_S);
        room.acknowledge();

        let channel = room.channel(sensor);
        for value in [1.0, 0.0] {
            let reading = Reading::new(value, room.fleet.world.now.wall);
            room.fleet.put_reading("gw-1", channel.as_str(), reading);
            room.fleet.world.pass(Duration::from_millis(1));
        }
        room.fleet.world.pass(SECONDS(2));
        assert_eq!(room.run(10), if is_sent { &["room above"][..] } else { &[] });
    }
}

#[test]
fn a_count_that_a_missing_member_cannot_lower_gets_its_all_clear() {
    let mut room = Room::new(below("doors", 0.5), "door", None, 1.0);
    for sensor in ["a", "b", "tür"] {
        room.set(sensor, 0.0);
    }
    assert_eq!(room.run(5), ["room below"]);
    room.silence("a");
    assert_eq!(room.run(NOTICED_S), ["a cannot tell"]);
    room.set("b", 1.0);
    assert_eq!(room.run(5), ["room over"]);
}

#[test]
fn each_further_member_is_sent_once_after_the_delay_and_has_to_be_acknowledged() {
    let mut room = Room::new(Rule { for_ms: 20_000, ..above("cellar", 0.5) }, "water_leak", None, 0.0);
    room.set("a", 1.0);
    assert_eq!(room.run(25), ["room above"]);
    room.acknowledge();

    room.set("b", 1.0);
    assert_eq!(room.run(15), NOTHING);
    room.set("b", 0.0);
    assert_eq!(room.run(15), NOTHING);
    room.set("b", 1.0);
    assert_eq!(room.run(60), ["room above"]);
    assert_eq!(room.fleet.world.nodes["gw-1"].alarms().unwrap().alarms[0].seen, None);

    room.set("a", 0.0);
    room.fleet.restart("gw-1");
    assert_eq!(room.run(60), NOTHING);
}

#[test]
#[ignore = "long"]
fn a_further_member_that_hovers_at_the_limit_does_not_flood() {
    let mut room = Room::new(above("warmest", -15.0), "temp", Some("°C"), -19.0);
    room.set("a", -12.0);
    let mut messages = room.run(5);
    for value in [-14.9, -15.1].repeat(10) {
        room.set("b", value);
        messages.extend(room.run(5));
    }
    assert_eq!(messages, ["room above"; 4]);

    room.set("tür", -12.0);
    assert_eq!(room.run(15 * 60), ["room above"]);
}

#[test]
#[ignore = "long"]
fn a_sum_goes_on_with_the_others_and_gets_no_all_clear_without_a_member() {
    let leaks = Room::new(above("leaks", 0.5), "water_leak", None, 0.0);
    for (mut room, good, wrong) in [(Room::meters(), 1500.0, 4000.0), (leaks, 0.0, 1.0)] {
        room.silence("tür");
        assert_eq!(room.run(NOTICED_S), ["room cannot tell"]);
        room.acknowledge();
        room.set("a", wrong);
        assert_eq!(room.run(10), ["room replaced", "room above"]);

        room.set("a", good);
        assert_eq!(room.run(EXPIRED_S), ["room lost its value"]);
        room.set("b", wrong);
        assert_eq!(room.run(5), ["room above"]);
        room.set("b", good);
        room.set("tür", good);
        assert_eq!(room.run(5), ["room over"]);
    }
}

#[test]
#[ignore = "long"]
fn a_sum_is_not_below_its_limit_for_want_of_a_member() {
    let mut room = Room::new(below("load", 4000.0), "power", Some("W"), 1500.0);
    room.silence("b");
    assert_eq!(room.run(EXPIRED_S + 30), ["room cannot tell"]);
}

#[test]
fn one_failed_poll_of_a_negative_term_pages_nobody() {
    let mut room = Room::meters();
    room.set("b", -3000.0);
    room.run(5);
    room.set("a", 5000.0);
    room.run(5);
    room.fail("b");
    assert_eq!(room.run(10), NOTHING);
    room.set("b", -3000.0);
    assert_eq!(room.run(NOTICED_S), NOTHING);
}

/// A store whose probes are at 3.5, 4.2 and 4.9 °C, and by the door at 4. With a `sign` of -1, all is mirrored.
fn store(sign: f64) -> Room {
    let rule = if sign > 0.0 { above("store", 5.0) } else { below("store", -5.0) };
    let mut room = Room::new(rule, "temp", Some("°C"), 4.0 * sign);
    for (sensor, value) in [("a", 3.5), ("b", 4.2), ("c", 4.9)] {
        room.set(sensor, value * sign);
    }
    room
}

#[test]
#[ignore = "long"]
fn a_room_does_not_end_because_its_worst_probe_gets_worse() {
    for (sign, crossed) in [(1.0, "room above"), (-1.0, "room below")] {
        let mut room = store(sign);
        room.set("tür", 8.6 * sign);
        assert_eq!(room.run(5), [crossed]);
        room.acknowledge();
        room.set("tür", 11.5 * sign);
        assert_eq!(room.run(20), NOTHING);
        room.fleet.restart("gw-1");
        assert_eq!(room.run(20), NOTHING, "an earlier acknowledgement does not end it");

        room.set("tür", 8.6 * sign);
        assert_eq!(room.run(10), [crossed], "the room has crossed its limit again");
        room.set("tür", 11.5 * sign);
        assert_eq!(room.run(10), NOTHING);
        room.acknowledge();
        assert_eq!(room.run(NOTICED_S), ["room unwatched"]);
    }
}

#[test]
fn a_held_room_gets_its_all_clear_when_the_probe_is_cold() {
    let mut room = store(1.0);
    for (value, expected) in [(8.6, &["room above"][..]), (11.5, &[]), (4.0, &["room over"])] {
        room.set("tür", value);
        assert_eq!(room.run(10), expected);
    }
}

#[test]
fn a_probe_that_was_left_out_before_the_alarm_holds_nothing() {
    let mut room = store(1.0);
    room.set("tür", 20.0);
    assert_eq!(room.run(10), NOTHING);
    for (others, door, expected) in [(7.0, 20.0, "room above"), (4.0, 25.0, "room over")] {
        for sensor in ["a", "b", "c"] {
            room.set(sensor, others);
        }
        room.set("tür", door);
        assert_eq!(room.run(10), [expected]);
    }
}

#[test]
fn a_probe_that_is_left_out_but_no_worse_holds_nothing() {
    let mut room = store(1.0);
    for (others, expected) in [(12.0, "room above"), (4.0, "room over")] {
        for sensor in ["a", "b", "c"] {
            room.set(sensor, others);
        }
        room.set("tür", 12.0);
        assert_eq!(room.run(10), [expected]);
    }
}

#[test]
#[ignore = "long"]
fn a_cached_state_holds_only_an_earlier_alarm_until_a_later_acknowledgement() {
    let of_sensors = Rule { group: None, sensor: Some("*/water_leak".into()), ..above("", 0.5) };
    for (rule, first, second) in [(above("cellar", 0.5), "room", "room"), (of_sensors, "a", "b")] {
        let mut room = Room::new(rule, "water_leak", None, 0.0);
        room.set("a", 1.0);
        assert_eq!(room.run(5), [format!("{first} above")]);
        room.acknowledge();
        room.run(5);
        room.cache("a", 0.0);
        assert_eq!(room.run(NOTICED_S), NOTHING);
        room.acknowledge();
        assert_eq!(room.run(NOTICED_S), [format!("{first} unwatched")]);

        room.set("b", 1.0);
        assert_eq!(room.run(5), [format!("{second} above")]);
        room.set("b", 0.0);
        assert_eq!(room.run(5), [format!("{second} over")]);

        let cached = room.sensors.clone();
        room.fail("a");
        assert_eq!(room.run(NOTICED_S), ["a cannot tell"]);
        room.sensors = cached;
        assert_eq!(room.run(5), ["a over"]);

        room.set("a", 1.0);
        assert_eq!(room.run(5), [format!("{first} above")]);
        room.set("a", 0.0);
        assert_eq!(room.run(5), [format!("{first} over")]);
    }
}

#[test]
fn a_leak_after_a_disputed_dry_value_is_sent_again_if_its_alarm_was_acknowledged() {
    let of_sensors = Rule { group: None, sensor: Some("*/water_leak".into()), ..above("", 0.5) };
    for (rule, subject) in [(above("cellar", 0.5), "room"), (of_sensors, "tür")] {
        let mut room = Room::new(rule, "water_leak", None, 0.0);
        room.set("tür", 1.0);
        assert_eq!(room.run(5), [format!("{subject} above")]);

        // The receiver still has the open alarm.
        room.cache("tür", 0.0);
        room.run(10);
        room.set("tür", 1.0);
        assert_eq!(room.run(10), NOTHING);

        room.acknowledge();
        room.run(5);
        room.cache("tür", 0.0);
        assert_eq!(room.run(10), NOTHING);
        room.set("tür", 1.0);
        assert_eq!(room.run(20), [format!("{subject} above")]);
        assert_eq!(room.fleet.world.nodes["gw-1"].alarms().unwrap().alarms[0].seen, None);
    }
}

#[test]
fn an_acknowledgement_ends_an_alarm_for_a_cached_temperature_and_a_real_one_rings_again() {
    let mut room = Room::new(above("warmest", -15.0), "temp", Some("°C"), -19.0);
    room.set("a", -9.5);
    assert_eq!(room.run(5), ["room above"]);
    room.cache("a", -19.5);
    assert_eq!(room.run(NOTICED_S), NOTHING);
    room.acknowledge();
    assert_eq!(room.run(NOTICED_S), ["room unwatched"]);
    room.set("a", -9.5);
    assert_eq!(room.run(10), ["room above"]);
}
