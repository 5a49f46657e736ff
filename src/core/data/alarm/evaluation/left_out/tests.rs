use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

use super::*;
use crate::data::alarm::evaluation::evaluate;
use crate::data::alarm::losses::NO_LOSSES;
use crate::data::alarm::rule::{Rule, When};
use crate::data::alarm::scene::Scene;
use crate::data::alarm::state::flapping::Baseline;
use crate::data::alarm::state::{Alarm, Alarms, State};
use sensorctl_fusion::params::{FusionParams, GroupRule, Rules, SensorRule};
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::time::Wall;

/// A room with one rule, whose probes are named by their position.
struct Room {
    rule: CheckedRule,
    fusion: Rules,
    unit: &'static str,
    now: Wall,
    readings: BTreeMap<Key, Reading>,
    alarms: Alarms,
}

impl Room {
    fn new(rule: Rule) -> Self {
        Self {
            rule: Rule { name: "n".into(), group: Some("room".into()), ..rule }.check().unwrap(),
            fusion: fusion(None),
            unit: "°C",
            now: Wall::from_millis(1_700_000_000_000),
            readings: BTreeMap::new(),
            alarms: Alarms::default(),
        }
    }

    fn with_limit() -> Self {
        Self::new(Rule { above: Some(5.0), until: Some(4.5), ..Rule::default() })
    }

    fn with_disagree() -> Self {
        Self::new(Rule { when: Some(When::Disagree), ..Rule::default() })
    }

    /// Takes readings such as `21 22 40:drift`, ten seconds after the last ones. `-` is silent, and `failed` has no value.
    fn read(&mut self, values: &str) -> &mut Self {
        self.now = self.now + Duration::from_secs(10);
        for (index, text) in values.split(' ').enumerate().filter(|(_, text)| *text != "-") {
            let (value, mark) = text.split_once(':').unwrap_or((text, ""));
            let mut reading = Reading { unit: Some(self.unit.into()), ..Reading::new(0.0, self.now) };
            reading.value = value.parse().ok();
            if reading.value.is_none() {
                reading.quality = Quality::Bad;
            } else if !mark.is_empty() {
                reading.quality = Quality::Uncertain;
                reading.note = Some(format!("{mark}: some evidence"));
            }
            self.readings.insert(key("gw", index), reading);
        }
        self
    }

    fn finding(&self) -> Finding {
        self.findings().into_values().next().unwrap()
    }

    fn findings(&self) -> crate::data::alarm::finding::Findings {
        let readings = &Vec::from_iter(self.readings.clone());
        let (region, gateways, regions) = (&RegionId::new("main").unwrap(), &BTreeMap::new(), &BTreeMap::new());
        let scene =
            Scene { at: self.now, region, rules: &self.fusion, readings, gateways, regions, losses: &NO_LOSSES };
        evaluate(slice::from_ref(&self.rule), &scene)
    }

    /// Reads and evaluates. Returns the alarm that has fired last, if it is still listed.
    fn step(&mut self, values: &str) -> Option<Alarm> {
        let found = self.read(values).findings();
        let rules = slice::from_ref(&self.rule);
        let before = Baseline::new(&self.alarms, rules, &found, &Default::default());
        self.alarms.advance(rules, found, self.now);
        self.alarms.hold_flapping(rules, &before, self.now);
        self.alarms.alarms.iter().rfind(|alarm| alarm.number.is_some()).cloned()
    }

    /// A room whose `disagree` rings for its last probe.
    fn with_hot_probe() -> Self {
        let mut room = Self::with_disagree();
        assert_eq!(room.step("21 22.5 24 40"), None, "a contradiction has to last");
        assert_eq!(room.step("21 22.5 24 40").unwrap().state, State::Ringing);
        room
    }
}

fn fusion(spread: Option<f64>) -> Rules {
    let groups = vec![GroupRule { name: "room".into(), channels: vec!["*/value".into()], ..GroupRule::default() }];
    let sensors = vec![SensorRule { sensors: "**".into(), spread, ..SensorRule::default() }];
    Rules::new(FusionParams { groups, sensors, ..FusionParams::default() }).unwrap()
}

fn key(gateway: &str, index: usize) -> Key {
    Key::new(NodeId::new(gateway).unwrap(), Channel::new(&format!("{index}/value")).unwrap())
}

fn detail(observation: &Observation) -> &str {
    observation.detail.as_deref().unwrap_or_default()
}

#[test]
fn an_alarm_names_the_probe_that_got_warmer_and_holds_it() {
    let mut room = Room::with_limit();
    room.step("3.5 4.2 4.9 8.6");
    let held = room.step("3.5 4.2 4.9 11.5").unwrap();
    assert_eq!((held.state, held.revision), (State::Ringing, 1));
    assert!(detail(&held.observation).ends_with("beyond the limit: gw:3/value at 11.5 °C (outlier)"), "{held:?}");
}

#[test]
fn an_all_clear_names_the_probe_that_stayed_warm_and_a_real_excursion_rings_anew() {
    let mut room = Room::with_limit();
    assert_eq!(room.step("10 10.5 11 11.5").unwrap().state, State::Ringing);

    let over = room.step("3.5 4.2 4.9 11.5").unwrap();
    assert_eq!((over.state, over.ended), (State::Over, None));
    assert_eq!(detail(&over.observation), "left out, but still beyond the limit: gw:3/value at 11.5 °C (outlier)");
    assert_eq!(Detail::from(detail(&over.observation).to_owned()), over.observation.detail.unwrap());
    assert_eq!(room.step("3.5 4.2 4.9 11.5"), None, "the limit ignores the probe");

    let again = room.step("6 6.2 6.4 11.5").unwrap();
    assert_eq!((again.state, again.number, again.revision), (State::Ringing, Some(2), 1));
}

#[test]
fn an_all_clear_names_no_probe_that_is_within_the_limit_or_has_no_current_value() {
    for values in ["4 4.1 4.2 4.3", "4 4.1 4.2 -9", "4 4.1 4.2 failed", "4 4.1 4.2 4.9:drift"] {
        let finding = Room::with_limit().read(values).finding();
        assert_eq!((finding.verdict, detail(&finding.observation)), (Verdict::Right, ""), "{values}");
    }

    let mut room = Room::with_limit();
    room.read("4 4.1 4.2 11.5 4").now = room.now + Duration::from_secs(3600);
    assert_eq!(detail(&room.read("4 4.1 4.2 - failed").finding().observation), "");
}

#[test]
fn an_all_clear_names_the_three_worst_probes_in_the_unit_of_its_rule() {
    let mut room = Room::new(Rule { above: Some(41.0), unit: Some("°F".into()), ..Rule::default() });
    let finding = room.read("4 4 4 4 4 4 4 4 4 10:drift 30:spike 20:stuck 15:noise").finding();
    let expected = "left out, but still beyond the limit: gw:10/value at 86 °F (spike), gw:11/value at 68 °F (stuck), \
                    gw:12/value at 59 °F (noise) and 1 more";
    assert_eq!((finding.verdict, detail(&finding.observation)), (Verdict::Right, expected));
}

#[test]
fn an_all_clear_that_was_held_back_still_names_the_probe() {
    let mut room = Room::with_limit();
    room.step("3.5 4.2 4.9 4");
    for _ in 0..5 {
        room.step("10 10.5 11 11.5");
        for alarm in &mut room.alarms.alarms {
            alarm.deliveries.entry("duty".into()).or_default().revision = 1;
        }
        room.step("3.5 4.2 4.9 11.5");
    }

    room.now = room.now + Duration::from_secs(1000);
    room.step("3.5 4.2 4.9 11.5");
    let held = room.alarms.alarms.iter().find(|alarm| alarm.number == Some(4)).unwrap();
    let text = held.observation.left_out().unwrap();
    assert!(text.contains("gw:3/value at 11.5 °C (outlier); 1 further alarm was held back"), "{text}");
}

#[test]
fn disagree_rings_from_one_and_a_half_limits_and_ends_at_one() {
    for (last, verdict) in [
        ("26.8", Verdict::Wrong),
        ("17.4", Verdict::Wrong),
        ("26.8:drift", Verdict::Wrong),
        ("26.8:noise", Verdict::Wrong),
        ("26.6", Verdict::Between),
        ("25.3:drift", Verdict::Between),
        ("40:spike", Verdict::Between),
        ("22:spike", Verdict::Between),
        ("40:stuck", Verdict::Between),
        ("25.1:drift", Verdict::Right),
        ("22:stuck", Verdict::Right),
        ("85:range", Verdict::Right),
        ("40:battery", Verdict::Right),
        ("failed", Verdict::Right),
    ] {
        let finding = Room::with_disagree().read(&format!("22 22.1 22.2 {last}")).finding();
        assert_eq!(finding.verdict, verdict, "{last}");
    }
}

#[test]
fn spread_and_sigma_widen_the_limit_and_angles_are_compared_the_short_way() {
    let mut spread = Room { fusion: fusion(Some(2.0)), ..Room::with_disagree() };
    assert_eq!(spread.read("22 22.1 22.2 28:drift").finding().verdict, Verdict::Right);
    assert_eq!(spread.read("22 22.1 22.2 60:drift").finding().verdict, Verdict::Wrong);

    let mut coarse = Room::with_disagree();
    coarse.read("22 22.1 22.2 28:drift").readings.values_mut().for_each(|reading| reading.sigma = Some(2.0));
    assert_eq!(coarse.finding().verdict, Verdict::Right);

    let mut vanes = Room { unit: "°", ..Room::with_disagree() };
    assert_eq!(vanes.read("2 4 6 355:drift").finding().verdict, Verdict::Right);
    assert_eq!(vanes.read("2 4 6 200:drift").finding().verdict, Verdict::Wrong);
}

#[test]
fn disagree_names_the_hot_probe_and_ends_only_when_it_is_back() {
    let mut room = Room::with_hot_probe();
    for last in ["40", "41:drift", "45:spike", "42:noise", "28:drift"] {
        let alarm = room.step(&format!("21 22.5 24 {last}")).unwrap();
        assert_eq!((alarm.state, alarm.revision), (State::Ringing, 1), "{last}");
        assert!(detail(&alarm.observation).starts_with("left out: gw:3/value at "), "{last}: {alarm:?}");
        assert!(detail(&alarm.observation).ends_with("; the others show 22.5 °C"), "{last}: {alarm:?}");
    }

    let over = room.step("21 22.5 24 23:drift").unwrap();
    assert_eq!((over.state, detail(&over.observation)), (State::Over, ""));
}

#[test]
fn a_hot_probe_that_falls_silent_gives_no_all_clear_and_one_that_fails_is_named() {
    let mut room = Room::with_hot_probe();
    room.now = room.now + Duration::from_secs(600);
    assert_eq!(room.step("21 22.5 24 -").unwrap().state, State::Ringing);
    assert_eq!(room.step("21 22.5 24 23").unwrap().state, State::Over);

    for (last, expected) in [("failed", "gw:3/value (failed)"), ("150:range", "gw:3/value at 150 °C (range)")] {
        let mut room = Room::with_hot_probe();
        let over = (0..9).find_map(|_| room.step(&format!("21 22.5 24 {last}")).filter(|alarm| !alarm.is_on()));
        assert_eq!(detail(&over.unwrap().observation), format!("left out: {expected}"));
    }
}

#[test]
fn a_silent_probe_does_not_ring_disagree_and_a_single_reading_does_not_either() {
    let mut room = Room::with_disagree();
    room.read("21 22.5 24 40").now = room.now + Duration::from_secs(600);
    for _ in 0..9 {
        assert_eq!(room.step("21 22.5 24 -"), None);
    }

    let mut room = Room::with_disagree();
    room.read("21 22.5 24 40").readings.get_mut(&key("gw", 3)).unwrap().interval_s = Some(600);
    room.now = room.now - Duration::from_secs(10);
    for _ in 0..9 {
        assert_eq!(room.step("21 22.5 24 -"), None, "its next reading is awaited");
    }
}

#[test]
fn of_a_probe_that_two_gateways_read_only_the_newest_reading_counts() {
    for (older, newer, verdict, names) in [
        ("40", "22", Verdict::Right, 0),
        ("40:drift", "22", Verdict::Right, 0),
        ("40:drift", "22:drift", Verdict::Right, 0),
        ("22", "40", Verdict::Wrong, 1),
        ("40:drift", "40:drift", Verdict::Wrong, 1),
    ] {
        let mut room = Room::with_disagree();
        let copy = room.read(&format!("- - - {older}")).readings.remove(&key("gw", 3)).unwrap();
        room.read(&format!("22 22.1 22.2 {newer}")).readings.insert(key("other", 3), copy);
        for gateway in ["gw", "other"] {
            room.readings.get_mut(&key(gateway, 3)).unwrap().device = Some("probe".into());
        }

        let finding = room.finding();
        assert_eq!(
            (finding.verdict, detail(&finding.observation).matches("3/value").count()),
            (verdict, names),
            "{older}"
        );
    }
}
