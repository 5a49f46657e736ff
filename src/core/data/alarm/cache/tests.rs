//! Alarms that are evaluated with a cache equal those that are evaluated anew each time.

use std::collections::BTreeMap;
use std::time::Duration;

use super::*;
use crate::data::alarm::absence::Absences;
use crate::data::alarm::evaluation::{Verdict, evaluate_with_units};
use crate::data::alarm::rule::{Rule, When};
use crate::data::alarm::state::Alarms;
use crate::data::fusion::derived::{DerivedRule, Operation};
use crate::data::fusion::params::{FusionParams, GroupRule, Rules};
use crate::id::{Channel, NodeId, RegionId};
use crate::reading::Quality;
use crate::rng::Rng;
use crate::time::Wall;

const ROOMS: usize = 3;
const GATEWAYS: usize = 3;

/// A region whose readings, rules and gateways change at random.
struct Site {
    rng: Rng,
    now: Wall,
    fusion: Rules,
    rules: Arc<[Checked]>,
    readings: BTreeMap<Key, Reading>,
    /// The readings since the last evaluation.
    changes: Vec<(Key, Reading)>,
    absences: Absences,
    /// The temperature of each room, how far apart its sensors are, and with what chance they state a sigma.
    levels: [f64; ROOMS],
    width: f64,
    sigma_chance: f64,
}

impl Site {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        Self {
            now: Wall::from_millis(1_700_000_000_000),
            fusion: random_fusion(&mut rng),
            rules: random_rules(&mut rng),
            readings: BTreeMap::new(),
            changes: Vec::new(),
            absences: Absences::default(),
            levels: [4.0; ROOMS],
            width: *rng.pick(&[0.1, 0.5, 2.0]).unwrap(),
            sigma_chance: *rng.pick(&[0.0, 0.5, 1.0]).unwrap(),
            rng,
        }
    }

    fn change(&mut self) {
        let rng = &mut self.rng;
        self.now = self.now + Duration::from_secs(*rng.pick(&[1, 1, 1, 5, 20, 90]).unwrap());
        self.changes.clear();

        let (room, gateway) = (rng.below(ROOMS), rng.below(GATEWAYS));
        match rng.below(40) {
            0 => self.fusion = random_fusion(rng),
            1 => self.rules = random_rules(rng),
            2 => self.absences.lost = rng.chance(0.5).then(|| key(room, gateway).origin).into_iter().collect(),
            3 => drop(self.readings.remove(&key(room, gateway))),
            4..8 => self.levels[room] = *rng.pick(&[2.0, 4.0, 4.0, 4.8, 4.95, 7.0]).unwrap(),
            8..14 => self.read(room, gateway),
            14..24 => (0..GATEWAYS).for_each(|gateway| self.read(room, gateway)),
            24 => (0..3 * GATEWAYS).for_each(|turn| self.read(room, turn % GATEWAYS)),
            _ => {}
        }
    }

    fn read(&mut self, room: usize, gateway: usize) {
        let rng = &mut self.rng;
        let value = self.levels[room] + self.width * (rng.unit() - 0.5);
        let good = Reading {
            unit: Some("°C".into()),
            sigma: rng.chance(self.sigma_chance).then(|| *rng.pick(&[0.05, 0.3]).unwrap()),
            ..Reading::new(value, self.now - Duration::from_secs(*rng.pick(&[0, 0, 60]).unwrap()))
        };
        let reading = match rng.below(40) {
            0 => Reading { value: None, unit: None, quality: Quality::Bad, ..good },
            1 => Reading { value: Some(value + 8.0), ..good },
            2 => Reading { value: Some(value * 1.8 + 32.0), unit: Some("°F".into()), ..good },
            3 => Reading { queued_s: Some(30), time: self.now + Duration::from_secs(10), ..good },
            4 | 5 => Reading { device: Some(format!("probe-{room}").into()), ..good },
            _ => good,
        };

        self.changes.push((key(room, gateway), reading.clone()));
        // A reading may be gone again before the next evaluation.
        if !rng.chance(0.02) {
            self.readings.insert(key(room, gateway), reading);
        }
    }
}

fn key(room: usize, gateway: usize) -> Key {
    Key::new(NodeId::new(&format!("gw-{gateway}")).unwrap(), Channel::new(&format!("room-{room}/temp")).unwrap())
}

fn random_fusion(rng: &mut Rng) -> Rules {
    let default = FusionParams::default();
    let room = GroupRule { name: "room-{n}".into(), channels: vec!["room-{n}/temp".into()], ..GroupRule::default() };
    let of = vec!["room-*:temp".into()];
    let warmest = DerivedRule { name: "warmest".into(), operation: Operation::Maximum, of, quantity: None };
    let params = FusionParams {
        groups: vec![room],
        derived: Vec::from_iter(rng.chance(0.3).then_some(warmest)),
        walk: *rng.pick(&[default.walk, 0.5]).unwrap(),
        ttl_ms: *rng.pick(&[default.ttl_ms, 100_000]).unwrap(),
        ..default
    };
    Rules::new(params).unwrap()
}

fn random_rules(rng: &mut Rng) -> Arc<[Checked]> {
    let group = |name: &str| Rule { group: Some(name.into()), ..Rule::default() };
    let sensor = |name: &str| Rule { sensor: Some(name.into()), ..Rule::default() };
    let all = [
        Rule { above: Some(5.0), until: Some(4.7), for_ms: 20_000, ..group("*") },
        Rule { above: Some(5.0), ..group("room-1") },
        Rule { below: Some(36.0), unit: Some("°F".into()), for_ms: 5000, ..group("main") },
        Rule { when: Some(When::Disagree), ..group("room-*") },
        Rule { above: Some(5.0), ..sensor("gw-1:room-0/temp") },
        Rule { when: Some(When::Silent), for_ms: 200_000, ..sensor("*/temp") },
    ];
    let chosen = all.into_iter().enumerate().filter(|_| rng.chance(0.5));
    chosen.map(|(index, rule)| Rule { name: index.to_string(), ..rule }.check().unwrap()).collect()
}

fn advance(alarms: &mut Alarms, rules: &[Checked], evaluated: Evaluated, now: Wall) {
    let Evaluated { mut found, excursions } = evaluated;
    alarms.add_excursions(rules, &mut found, excursions);
    alarms.advance(rules, found, now);
}

/// The reading with which each sensor begins: a current one from `before`, else its first change, else any that it has.
fn start_of_replay<'a>(
    before: &'a [(Key, Reading)],
    changes: &'a [(Key, Reading)],
    scene: &Scene<'a>,
) -> BTreeMap<&'a Key, &'a Reading> {
    let current = before.iter().filter(|(key, reading)| scene.is_current(key, reading));
    let mut start = BTreeMap::new();
    for (key, reading) in current.chain(changes).chain(before).chain(scene.readings) {
        start.entry(key).or_insert(reading);
    }
    start
}

/// Findings without the numbers of good ones.
fn verdicts(found: &Findings) -> Findings {
    let mut found = found.clone();
    for finding in found.values_mut().filter(|finding| finding.verdict == Verdict::Right) {
        (finding.sight.value, finding.sight.sigma) = (None, None);
    }
    found
}

#[test]
fn alarms_are_the_same_as_without_a_cache_after_any_readings_rules_losses_and_time() {
    let region = &RegionId::new("main").unwrap();
    let (gateways, regions) = (&BTreeMap::new(), &BTreeMap::new());
    let (mut kept_findings, mut fired) = (0, 0);

    for seed in 0..30 {
        let mut site = Site::new(seed);
        let mut cache = Cache::default();
        let (mut alarms, mut expected_alarms) = (Alarms::default(), Alarms::default());
        let mut before: Vec<(Key, Reading)> = Vec::new();

        for step in 0..120 {
            site.change();
            let readings = Vec::from_iter(site.readings.clone());
            let scene = Scene { at: site.now, region, rules: &site.fusion, readings: &readings, gateways, regions };

            let mut rules = site.rules.to_vec();
            let mut found = evaluate_with_units(&mut rules, &scene);
            site.absences.qualify(&rules, &scene, &mut found);
            let mut groups = Groups::new(site.fusion.clone());
            for (key, reading) in start_of_replay(&before, &site.changes, &scene) {
                groups.put(region, &key.origin, &key.channel, reading);
            }
            let excursions = excursions(AlarmIndex::new(&rules).with(&rules), &scene, Some(&mut groups), &site.changes);
            let expected = Evaluated { found, excursions };

            let alarmed = alarms.active().into_iter().map(|(_, about)| about.clone()).collect();
            let mut evaluated = cache.evaluate(&mut site.rules, &scene, &site.changes, &alarmed);
            site.absences.qualify(&site.rules, &scene, &mut evaluated.found);

            assert_eq!(*site.rules, *rules, "seed {seed}, step {step}");
            assert_eq!(verdicts(&evaluated.found), verdicts(&expected.found), "seed {seed}, step {step}");
            kept_findings += usize::from(evaluated.found != expected.found);
            advance(&mut alarms, &rules, evaluated, site.now);
            advance(&mut expected_alarms, &rules, expected, site.now);
            assert_eq!(alarms, expected_alarms, "seed {seed}, step {step}");

            // An evaluation that watches no groups keeps no readings.
            before = if rules.iter().any(Checked::watches_groups) { readings.clone() } else { Vec::new() };
            cache.keep(readings);
        }
        fired += alarms.last;
    }
    assert!(kept_findings > 200 && fired > 100, "{kept_findings} evaluations used the cache, {fired} alarms fired");
}

/// The readings of the probes of `room-0`, one at each gateway, so many seconds after the start.
fn probes(values: &[f64], second: u64) -> Vec<(Key, Reading)> {
    let time = Wall::from_millis(1_700_000_000_000 + 1000 * second);
    let reading = |value: &f64| Reading { unit: Some("°C".into()), ..Reading::new(*value, time) };
    values.iter().enumerate().map(|(gateway, value)| (key(0, gateway), reading(value))).collect()
}

/// Evaluates an alarm on a sensor, and one on rooms if `watches_rooms`. Returns the values of the rooms' excursions.
fn replayed_excursions(
    cache: &mut Cache,
    watches_rooms: bool,
    readings: &[(Key, Reading)],
    changes: &[(Key, Reading)],
) -> Vec<f64> {
    let of_sensor = Rule { name: "a".into(), sensor: Some("door".into()), above: Some(5.0), ..Rule::default() };
    let of_rooms = Rule { name: "b".into(), sensor: None, group: Some("room-*".into()), ..of_sensor.clone() };
    let rules = [of_sensor].into_iter().chain(watches_rooms.then_some(of_rooms));
    let mut rules = rules.map(|rule| rule.check().unwrap()).collect();

    let room = GroupRule { name: "room-{n}".into(), channels: vec!["room-{n}/temp".into()], ..GroupRule::default() };
    let fusion = &Rules::new(FusionParams { groups: vec![room], ..FusionParams::default() }).unwrap();
    let (region, gateways, regions) = (&RegionId::new("main").unwrap(), &BTreeMap::new(), &BTreeMap::new());
    let at = changes.last().unwrap().1.time;
    let scene = Scene { at, region, rules: fusion, readings, gateways, regions };

    let evaluated = cache.evaluate(&mut rules, &scene, changes, &BTreeSet::new());
    cache.keep(readings.to_vec());
    evaluated.excursions.into_values().filter_map(|finding| finding.sight.value).collect()
}

#[test]
fn a_new_room_rule_is_not_judged_on_the_one_probe_that_has_just_reported() {
    let room = probes(&[12.0, 3.9, 4.0, 4.1], 0);
    let mut cache = Cache::default();
    replayed_excursions(&mut cache, false, &room, &room);
    assert_eq!(replayed_excursions(&mut cache, true, &room, &room[..1]), [0.0; 0]);
}

#[test]
fn a_room_that_begins_or_resumes_with_a_broken_probe_has_no_excursion() {
    let mut cache = Cache::default();
    for second in [0, 3600] {
        let room = probes(&[12.0, 3.9, 4.0, 4.1], second);
        assert_eq!(replayed_excursions(&mut cache, true, &room, &room), [0.0; 0], "at {second} s");
    }
}

#[test]
fn a_short_excursion_of_a_whole_room_is_found_by_a_new_rule_and_by_an_old_one() {
    let mut cache = Cache::default();
    for second in [0, 2] {
        let good = probes(&[4.0; 4], second + 1);
        let changes = [probes(&[9.0; 4], second), good.clone()].concat();
        let found = replayed_excursions(&mut cache, true, &good, &changes);
        assert!(matches!(found[..], [value] if value > 5.0), "at {second} s: {found:?}");
    }
}
