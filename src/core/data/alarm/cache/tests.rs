//! Alarms that are evaluated with a cache equal those that are evaluated anew each time.

use std::collections::BTreeMap;
use std::time::Duration;

use super::*;
use crate::data::alarm::evaluation::evaluate_with_units;
use crate::data::alarm::finding::Verdict;
use crate::data::alarm::losses::{Loss, Losses, NO_LOSSES, STOP_AFTER_LOSS};
use crate::data::alarm::rule::{Rule, When};
use crate::data::alarm::selection::AlarmedSubjects;
use crate::data::alarm::state::Alarms;
use sensorctl_fusion::derived::{DerivedRule, Operation};
use sensorctl_fusion::params::{FusionParams, GroupRule, Rules};
use sensorctl_values::id::{Channel, RegionId};
use sensorctl_values::reading::Quality;
use sensorctl_values::rng::Rng;
use sensorctl_values::time::Wall;

const ROOMS: usize = 3;
const GATEWAYS: usize = 3;
const NO_FINDERS: &BTreeSet<NodeId> = &BTreeSet::new();
const START: Wall = Wall::from_millis(1_700_000_000_000);

/// The rooms are fridges. Their usual temperature, the upper limit of their alarms, and where such an alarm ends, in °C.
const USUAL: f64 = 4.0;
const LIMIT: f64 = 5.0;
const ALL_CLEAR: f64 = 4.7;
/// The lower limit, which is 2.2 °C.
const LOWER_LIMIT_FAHRENHEIT: f64 = 36.0;
/// What a room's temperature changes to: too cold, usual, between the all-clear and the limit, or too warm.
const LEVELS: [f64; 6] = [2.0, USUAL, USUAL, 4.8, 4.95, 7.0];
/// How far a broken probe is off, in °C.
const OUTLIER_OFFSET: f64 = 8.0;

/// The choices for the time between two evaluations, and for the age of a new reading. Repeated ones are more likely.
const PAUSES_S: [u64; 6] = [1, 1, 1, 5, 20, 90];
const AGES_S: [u64; 3] = [0, 0, 60];
/// The choices for how far apart the sensors of a room are, and for the sigma that one states, in °C.
const SPREADS: [f64; 3] = [0.1, 0.5, 2.0];
const SIGMAS: [f64; 2] = [0.05, 0.3];
/// The choices for how often readings state a sigma: never, sometimes or always.
const SIGMA_CHANCES: [f64; 3] = [0.0, 0.5, 1.0];
/// The chance that a reading is gone again before the next evaluation.
const GONE_CHANCE: f64 = 0.02;

/// What happens between two evaluations.
#[derive(Clone, Copy)]
enum Event {
    NewFusionRules,
    NewAlarmRules,
    GatewayLostOrBack,
    ReadingRemoved,
    NewLevel,
    OneSensorReports,
    RoomReports,
    RoomReportsThreeTimes,
    Nothing,
}

/// Each event with its weight.
const EVENTS: [(Event, usize); 9] = [
    (Event::NewFusionRules, 1),
    (Event::NewAlarmRules, 1),
    (Event::GatewayLostOrBack, 1),
    (Event::ReadingRemoved, 1),
    (Event::NewLevel, 4),
    (Event::OneSensorReports, 6),
    (Event::RoomReports, 10),
    (Event::RoomReportsThreeTimes, 1),
    (Event::Nothing, 15),
];

#[derive(Clone, Copy)]
enum ReadingKind {
    Failed,
    Outlier,
    Fahrenheit,
    /// It has waited in a queue, and its time is in the future.
    Queued,
    /// It names a device that other gateways may receive too.
    SharedDevice,
    Ordinary,
}

/// Each kind of reading with its weight.
const READING_KINDS: [(ReadingKind, usize); 6] = [
    (ReadingKind::Failed, 1),
    (ReadingKind::Outlier, 1),
    (ReadingKind::Fahrenheit, 1),
    (ReadingKind::Queued, 1),
    (ReadingKind::SharedDevice, 2),
    (ReadingKind::Ordinary, 34),
];

/// A region whose readings, rules and gateways change at random.
struct Site {
    rng: Rng,
    now: Wall,
    fusion: Rules,
    rules: Arc<[CheckedRule]>,
    readings: BTreeMap<Key, Reading>,
    /// The readings since the last evaluation.
    changes: Vec<(Key, Reading)>,
    losses: Losses,
    /// The temperature of each room.
    levels: [f64; ROOMS],
    /// How far apart the sensors of a room are.
    spread: f64,
    /// The chance that a reading states a sigma.
    sigma_chance: f64,
}

impl Site {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        Self {
            now: START,
            fusion: random_fusion(&mut rng),
            rules: random_rules(&mut rng),
            readings: BTreeMap::new(),
            changes: Vec::new(),
            losses: Losses::default(),
            levels: [USUAL; ROOMS],
            spread: one_of(&mut rng, &SPREADS),
            sigma_chance: one_of(&mut rng, &SIGMA_CHANCES),
            rng,
        }
    }

    /// Lets time pass, and one event happen.
    fn change(&mut self) {
        let rng = &mut self.rng;
        self.now = self.now + Duration::from_secs(one_of(rng, &PAUSES_S));
        self.changes.clear();

        let room = rng.below(ROOMS);
        let gateway = rng.below(GATEWAYS);
        match by_weight(rng, &EVENTS) {
            Event::NewFusionRules => self.fusion = random_fusion(rng),
            Event::NewAlarmRules => self.rules = random_rules(rng),
            Event::GatewayLostOrBack => {
                let lost = rng.chance(0.5).then(|| key(room, gateway).origin);
                self.losses = lost.into_iter().map(|node| (node, Loss::lost(self.now - STOP_AFTER_LOSS))).collect();
            }
            Event::ReadingRemoved => {
                self.readings.remove(&key(room, gateway));
            }
            Event::NewLevel => self.levels[room] = one_of(rng, &LEVELS),
            Event::OneSensorReports => self.read(room, gateway),
            Event::RoomReports => self.read_room(room),
            Event::RoomReportsThreeTimes => (0..3).for_each(|_| self.read_room(room)),
            Event::Nothing => {}
        }
    }

    fn read_room(&mut self, room: usize) {
        for gateway in 0..GATEWAYS {
            self.read(room, gateway);
        }
    }

    fn read(&mut self, room: usize, gateway: usize) {
        let rng = &mut self.rng;
        let value = self.levels[room] + self.spread * (rng.unit() - 0.5);
        let sigma = rng.chance(self.sigma_chance).then(|| one_of(rng, &SIGMAS));
        let time = self.now - Duration::from_secs(one_of(rng, &AGES_S));
        let good = Reading { unit: Some("°C".into()), sigma, ..Reading::new(value, time) };

        let reading = match by_weight(rng, &READING_KINDS) {
            ReadingKind::Failed => Reading { value: None, unit: None, quality: Quality::Bad, ..good },
            ReadingKind::Outlier => Reading { value: Some(value + OUTLIER_OFFSET), ..good },
            ReadingKind::Fahrenheit => Reading { value: Some(fahrenheit(value)), unit: Some("°F".into()), ..good },
            ReadingKind::Queued => Reading { queued_s: Some(30), time: self.now + Duration::from_secs(10), ..good },
            ReadingKind::SharedDevice => Reading { device: Some(format!("probe-{room}").into()), ..good },
            ReadingKind::Ordinary => good,
        };

        self.changes.push((key(room, gateway), reading.clone()));
        if !rng.chance(GONE_CHANCE) {
            self.readings.insert(key(room, gateway), reading);
        }
    }

    /// Evaluates a scene without a cache. `before` are the readings of the last evaluation. Also returns the rules, with
    /// the units that they have adopted.
    fn evaluate_anew(&self, scene: &Scene<'_>, before: &[(Key, Reading)]) -> (Vec<CheckedRule>, EvaluatedFindings) {
        let mut rules = self.rules.to_vec();
        let found = evaluate_with_units(&mut rules, scene);

        let mut groups = Groups::new(self.fusion.clone());
        groups.set_stops(scene.losses.stops());
        for (key, reading) in start_of_replay(before, &self.changes, scene) {
            groups.put(scene.region, &key.origin, &key.channel, reading);
        }
        let excursions =
            excursions(&IndexedRules::new(rules[..].into()), scene, Some(&mut groups), &self.changes, NO_FINDERS);
        (rules, EvaluatedFindings { selected: SelectedFindings { found, ..SelectedFindings::default() }, excursions })
    }
}

fn one_of<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    *rng.pick(choices).unwrap()
}

/// Draws a choice with a chance in proportion to its weight.
fn by_weight<T: Copy>(rng: &mut Rng, choices: &[(T, usize)]) -> T {
    let repeated: Vec<T> = choices.iter().flat_map(|&(choice, weight)| std::iter::repeat_n(choice, weight)).collect();
    one_of(rng, &repeated)
}

fn fahrenheit(celsius: f64) -> f64 {
    celsius * 1.8 + 32.0
}

fn key(room: usize, gateway: usize) -> Key {
    Key::new(NodeId::new(&format!("gw-{gateway}")).unwrap(), Channel::new(&format!("room-{room}/temp")).unwrap())
}

/// Makes a group of each room's sensors.
fn room_groups() -> Vec<GroupRule> {
    vec![GroupRule { name: "room-{n}".into(), channels: vec!["room-{n}/temp".into()], ..GroupRule::default() }]
}

fn random_fusion(rng: &mut Rng) -> Rules {
    const DERIVED_CHANCE: f64 = 0.3;
    const OTHER_WALK: f64 = 0.5;
    /// Readings expire after little more than the longest pause.
    const SHORT_TTL_MS: u64 = 100_000;

    let default = FusionParams::default();
    let of = vec!["room-*:temp".into()];
    let warmest = DerivedRule { name: "warmest".into(), operation: Operation::Maximum, of, quantity: None };
    let params = FusionParams {
        groups: room_groups(),
        derived: if rng.chance(DERIVED_CHANCE) { vec![warmest] } else { Vec::new() },
        walk: one_of(rng, &[default.walk, OTHER_WALK]),
        ttl_ms: one_of(rng, &[default.ttl_ms, SHORT_TTL_MS]),
        ..default
    };
    Rules::new(params).unwrap()
}

/// About half of a list of rules: on groups and on sensors, with and without a delay.
fn random_rules(rng: &mut Rng) -> Arc<[CheckedRule]> {
    let group = |name: &str| Rule { group: Some(name.into()), ..Rule::default() };
    let sensor = |name: &str| Rule { sensor: Some(name.into()), ..Rule::default() };
    let all = [
        Rule { above: Some(LIMIT), until: Some(ALL_CLEAR), for_ms: 20_000, ..group("*") },
        Rule { above: Some(LIMIT), ..group("room-1") },
        Rule { below: Some(LOWER_LIMIT_FAHRENHEIT), unit: Some("°F".into()), for_ms: 5000, ..group("main") },
        Rule { when: Some(When::Disagree), ..group("room-*") },
        Rule { above: Some(LIMIT), ..sensor("gw-1:room-0/temp") },
        Rule { when: Some(When::Silent), for_ms: 200_000, ..sensor("*/temp") },
    ];
    let chosen = all.into_iter().enumerate().filter(|_| rng.chance(0.5));
    chosen.map(|(index, rule)| Rule { name: index.to_string(), ..rule }.check().unwrap()).collect()
}

fn advance(alarms: &mut Alarms, rules: &[CheckedRule], evaluated: EvaluatedFindings, now: Wall) {
    let EvaluatedFindings { selected: SelectedFindings { mut found, discarded, .. }, excursions } = evaluated;
    alarms.add_excursions(rules, &mut found, excursions);
    alarms.advance_selected(rules, found, discarded, now);
}

/// The reading with which each sensor begins: a current one from `before`, else its first change, else any that it has.
fn start_of_replay<'a>(
    before: &'a [(Key, Reading)],
    changes: &'a [(Key, Reading)],
    scene: &Scene<'a>,
) -> BTreeMap<&'a Key, &'a Reading> {
    let current = before.iter().filter(|(key, reading)| !scene.has_stopped(key, reading));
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
        (finding.observation.value, finding.observation.sigma) = (None, None);
    }
    found
}

const SEEDS: u64 = 30;
const STEPS: usize = 120;
/// Unless more evaluations than this use the cache, and more alarms fire, the comparison shows too little.
const CACHE_USES_MIN: usize = 200;
const FIRED_MIN: u64 = 100;

#[test]
#[ignore = "long"]
fn alarms_are_the_same_as_without_a_cache_after_any_readings_rules_losses_and_time() {
    let region = &RegionId::new("main").unwrap();
    let (gateways, regions) = (&BTreeMap::new(), &BTreeMap::new());
    let (mut cache_uses, mut fired) = (0, 0);

    for seed in 0..SEEDS {
        let mut site = Site::new(seed);
        let mut cache = Cache::default();
        let (mut alarms, mut expected_alarms) = (Alarms::default(), Alarms::default());
        let mut before: Vec<(Key, Reading)> = Vec::new();

        for step in 0..STEPS {
            site.change();
            let readings = Vec::from_iter(site.readings.clone());
            let scene = Scene {
                at: site.now,
                region,
                rules: &site.fusion,
                readings: &readings,
                gateways,
                regions,
                losses: &site.losses,
            };

            let (rules, expected) = site.evaluate_anew(&scene, &before);

            // Most steps keep all findings about groups, since only those show whether the cache is right.
            let alarmed = alarms.active().into_iter().collect();
            let keeps_groups = step % 4 != 0;
            let wanted = if keeps_groups { FindingFilter::All } else { FindingFilter::Alarms(alarmed) };
            let changes = Changes { readings: &site.changes, finders: NO_FINDERS, expired: &[] };
            let evaluated = cache.evaluate(&mut site.rules, &scene, changes, &wanted);

            let found = &evaluated.selected.found;
            let mut needed = expected.selected.found.clone();
            needed.retain(|key, finding| {
                found.contains_key(key) || finding.verdict == Verdict::Wrong || (keeps_groups && key.1.group.is_some())
            });
            assert_eq!(*site.rules, *rules, "seed {seed}, step {step}");
            assert_eq!(verdicts(found), verdicts(&needed), "seed {seed}, step {step}");
            // A finding from the cache shows in its numbers, which are those of an earlier time.
            cache_uses += usize::from(*found != needed);

            advance(&mut alarms, &rules, evaluated, site.now);
            advance(&mut expected_alarms, &rules, expected, site.now);
            assert_eq!(alarms, expected_alarms, "seed {seed}, step {step}");

            // An evaluation that watches no groups keeps no readings.
            before = if rules.iter().any(CheckedRule::watches_groups) { readings.clone() } else { Vec::new() };
            cache.keep(readings);
        }
        fired += alarms.last;
    }

    assert!(
        cache_uses > CACHE_USES_MIN && fired > FIRED_MIN,
        "{cache_uses} evaluations used the cache, {fired} alarms fired"
    );
}

/// The values of a room's four probes.
const FIRST_PROBE_BROKEN: [f64; 4] = [USUAL + OUTLIER_OFFSET, 3.9, 4.0, 4.1];
const ALL_USUAL: [f64; 4] = [USUAL; 4];
const ALL_TOO_WARM: [f64; 4] = [9.0; 4];

const NO_EXCURSIONS: [f64; 0] = [];

/// The alarm rules of an evaluation.
#[derive(Clone, Copy)]
enum Watched {
    Sensor,
    SensorAndRooms,
}

/// The readings of the probes of `room-0`, one at each gateway, so many seconds after the start.
fn probes(values: &[f64], second: u64) -> Vec<(Key, Reading)> {
    let time = START + Duration::from_secs(second);
    let reading = |value: &f64| Reading { unit: Some("°C".into()), ..Reading::new(*value, time) };
    values.iter().enumerate().map(|(gateway, value)| (key(0, gateway), reading(value))).collect()
}

/// Evaluates the rules with the cache, and returns the values of the rooms' excursions.
fn replayed_excursions(
    cache: &mut Cache,
    watched: Watched,
    readings: &[(Key, Reading)],
    changes: &[(Key, Reading)],
) -> Vec<f64> {
    let of_sensor = Rule { name: "a".into(), sensor: Some("door".into()), above: Some(LIMIT), ..Rule::default() };
    let of_rooms = Rule { name: "b".into(), sensor: None, group: Some("room-*".into()), ..of_sensor.clone() };
    let rules = match watched {
        Watched::Sensor => vec![of_sensor],
        Watched::SensorAndRooms => vec![of_sensor, of_rooms],
    };
    let mut rules = rules.into_iter().map(|rule| rule.check().unwrap()).collect();

    let fusion = &Rules::new(FusionParams { groups: room_groups(), ..FusionParams::default() }).unwrap();
    let (region, gateways, regions) = (&RegionId::new("main").unwrap(), &BTreeMap::new(), &BTreeMap::new());
    let at = changes.last().unwrap().1.time;
    let scene = Scene { at, region, rules: fusion, readings, gateways, regions, losses: &NO_LOSSES };

    let changes = Changes { readings: changes, finders: NO_FINDERS, expired: &[] };
    let evaluated = cache.evaluate(&mut rules, &scene, changes, &FindingFilter::Alarms(AlarmedSubjects::default()));
    cache.keep(readings.to_vec());
    evaluated.excursions.into_values().filter_map(|finding| finding.observation.value).collect()
}

#[test]
fn a_new_room_rule_is_not_judged_on_the_one_probe_that_has_just_reported() {
    let room = probes(&FIRST_PROBE_BROKEN, 0);
    let mut cache = Cache::default();
    replayed_excursions(&mut cache, Watched::Sensor, &room, &room);
    assert_eq!(replayed_excursions(&mut cache, Watched::SensorAndRooms, &room, &room[..1]), NO_EXCURSIONS);
}

#[test]
fn a_room_that_begins_or_resumes_with_a_broken_probe_has_no_excursion() {
    let mut cache = Cache::default();
    // After an hour, the first readings have expired.
    for second in [0, 3600] {
        let room = probes(&FIRST_PROBE_BROKEN, second);
        assert_eq!(
            replayed_excursions(&mut cache, Watched::SensorAndRooms, &room, &room),
            NO_EXCURSIONS,
            "at {second} s"
        );
    }
}

#[test]
fn a_short_excursion_of_a_whole_room_is_found_by_a_new_rule_and_by_an_old_one() {
    let mut cache = Cache::default();
    // The rule is new in the first round, and old in the second.
    for second in [0, 2] {
        let good = probes(&ALL_USUAL, second + 1);
        let changes = [probes(&ALL_TOO_WARM, second), good.clone()].concat();
        let found = replayed_excursions(&mut cache, Watched::SensorAndRooms, &good, &changes);
        assert!(matches!(found[..], [value] if value > LIMIT), "at {second} s: {found:?}");
    }
}
