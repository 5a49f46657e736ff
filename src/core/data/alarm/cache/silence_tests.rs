//! The findings about silent rooms are kept, and are those of an evaluation without a cache.

use std::time::Duration;

use super::*;
use crate::data::alarm::losses::{Loss, STOP_AFTER_LOSS, StopRecord};
use crate::data::alarm::rule::Rule;
use crate::data::alarm::selection::{AlarmedSubjects, MISSING_MAX};
use sensorctl_fusion::params::{FusionParams, GroupRule, Rules};
use sensorctl_values::time::Wall;

const START: Wall = Wall::from_millis(1_700_000_000_000);
const TTL_S: u64 = 300;
/// The rooms beyond those that may get an alarm.
const COUNTED: usize = 10;
const ROOMS: usize = MISSING_MAX + COUNTED;

/// Rooms with one probe each, which has reported at the start.
struct Site {
    cache: Cache,
    fusion: Rules,
    limit: f64,
    readings: Vec<(Key, Reading)>,
    losses: Losses,
    alarmed: AlarmedSubjects,
}

impl Site {
    fn new() -> Self {
        let rooms = GroupRule { name: "{room}".into(), channels: vec!["{room}/temp".into()], ..GroupRule::default() };
        let fusion = FusionParams { groups: vec![rooms], ttl_ms: TTL_S * 1000, ..FusionParams::default() };
        let key = |room| Key::new(gateway(), format!("kühl-{room:03}/temp").parse().unwrap());
        Self {
            cache: Cache::default(),
            fusion: Rules::new(fusion).unwrap(),
            limit: 5.0,
            readings: (0..ROOMS).map(|room| (key(room), Reading::new(4.0, START))).collect(),
            losses: Losses::default(),
            alarmed: AlarmedSubjects::default(),
        }
    }

    /// Evaluates with the cache and without, and returns the number of silent rooms whose findings were kept.
    fn kept_at(&mut self, second: u64) -> usize {
        let (region, at) = ("main".parse().unwrap(), at(second));
        let scene = Scene { losses: &self.losses, ..Scene::of_readings(at, &region, &self.fusion, &self.readings) };
        let rule =
            Rule { name: "warm".into(), group: Some("kühl-*".into()), above: Some(self.limit), ..Rule::default() };
        let evaluate = |cache: &mut Cache| {
            let mut rules: Arc<[_]> = [rule.clone().check().unwrap()].into();
            let changes = Changes { readings: &[], finders: &BTreeSet::new(), expired: &[] };
            let evaluated = cache.evaluate(&mut rules, &scene, changes, &FindingFilter::Alarms(self.alarmed.clone()));
            cache.keep(self.readings.clone());
            evaluated.selected
        };

        let selected = evaluate(&mut self.cache);
        assert_eq!(selected, evaluate(&mut Cache::default()), "at {second} s");

        let kept = self.cache.findings.results().filter(|group| group.silent_at.is_some_and(|time| time < at));
        let kept: Vec<_> = kept.map(|group| (0, group.about.clone())).collect();
        assert!(kept.iter().all(|subject| !selected.found.contains_key(subject)), "at {second} s");
        kept.len()
    }
}

fn gateway() -> NodeId {
    "gw-2".parse().unwrap()
}

fn at(second: u64) -> Wall {
    START + Duration::from_secs(second)
}

#[test]
fn a_silent_room_is_judged_anew_only_after_a_reading_or_new_rules_or_if_it_may_get_an_alarm() {
    let mut site = Site::new();
    assert_eq!([site.kept_at(400), site.kept_at(401), site.kept_at(4000)], [0, COUNTED, COUNTED]);

    site.readings[ROOMS - 1].1 = Reading::new(3.0, at(1));
    assert_eq!([site.kept_at(4001), site.kept_at(4002)], [COUNTED - 1, COUNTED]);

    site.limit = 6.0;
    assert_eq!([site.kept_at(4003), site.kept_at(4004)], [0, COUNTED]);

    // Once the first room has its alarm, a further one may get one.
    let first = site.cache.selected.first().unwrap().clone();
    site.alarmed.insert("warm", &first);
    assert_eq!(site.kept_at(4005), COUNTED - 1);
}

#[test]
fn the_finding_of_a_stopped_room_follows_its_gateway_and_its_deadlines() {
    let mut site = Site::new();
    let lost = |jitter_ms| Loss::lost(at(1) + Duration::from_millis(jitter_ms));
    site.losses = [(gateway(), lost(0))].into_iter().collect();
    assert_eq!([site.kept_at(100), site.kept_at(101)], [0, COUNTED]);
    assert!(site.losses.is_like(&[(gateway(), lost(1))].into_iter().collect(), at(101)));

    // After the return, no alarm begins until the `ttl` is over.
    let record = StopRecord { began: at(1), stopped: at(1) + STOP_AFTER_LOSS, has_returned: false };
    site.losses = [(gateway(), record.into())].into_iter().collect();
    assert_eq!([site.kept_at(102), site.kept_at(103)], [0, COUNTED]);
    site.losses = [(gateway(), StopRecord { has_returned: true, ..record }.into())].into_iter().collect();
    assert_eq!([site.kept_at(104), site.kept_at(TTL_S - 1)], [0, ROOMS]);
    assert_eq!([site.kept_at(TTL_S), site.kept_at(TTL_S + 1)], [0, COUNTED]);
}
