use std::time::Duration;

use super::*;
use crate::membership::regions::Regions;
use crate::outputs::mqtt::latest::{LatestReadings, Snapshot};
use crate::status::freshness::Freshness;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::state::entry::{Entry, Scope, Value};
use sensorctl_formats::announced::Announced;
use sensorctl_fusion::groups::{Groups, SteadyCache};
use sensorctl_fusion::params::{FusionParams, GroupRule, Rules};
use sensorctl_fusion::partial::Sensor;
use sensorctl_values::id::RegionId;
use sensorctl_values::pattern::Pattern;
use sensorctl_values::reading::{Meaning, Reading};
use sensorctl_values::rng::Rng;
use sensorctl_values::time::Wall;

const DEVICE: Device<'_> = Device { prefix: "p", cluster: "lab", discovery: "homeassistant" };
const CHANNELS: [&str; 7] =
    ["küche/a/temp", "küche/b/temp", "küche/c/temp", "cellar/a/temp", "door", "meter", "statestream/porch"];

/// A gateway's sensors, and the estimates that its fuser keeps.
struct Site {
    rules: Arc<Rules>,
    groups: Groups,
    cache: SteadyCache<Arc<EstimateView>>,
    entries: BTreeMap<Sensor, Entry>,
    stamp: Hlc,
    now: Wall,
}

/// The state of one connection.
#[derive(Default)]
struct Sender {
    catalog: Catalog,
    latest: LatestReadings,
}

fn main_region() -> RegionId {
    RegionId::new("main").unwrap()
}

impl Site {
    fn new() -> Self {
        let rule = GroupRule { name: "{room}".into(), channels: vec!["{room}/*/temp".into()], ..GroupRule::default() };
        let rules = Rules::new(FusionParams { groups: vec![rule], ttl_ms: 60_000, ..FusionParams::default() }).unwrap();
        Self {
            groups: Groups::new(rules.clone()),
            rules: Arc::new(rules),
            cache: SteadyCache::default(),
            entries: BTreeMap::new(),
            stamp: Hlc::ZERO,
            now: Wall::from_millis(1_700_000_000_000),
        }
    }

    /// Writes a value, or deletes the sensor.
    fn put(&mut self, channel: &str, value: Option<f64>) {
        let sensor = Sensor { node: "gw-1".parse().unwrap(), channel: channel.parse().unwrap() };
        let Some(value) = value else {
            self.groups.remove(&sensor);
            self.entries.remove(&sensor);
            return;
        };

        let mut reading = Reading::new(value, self.now);
        match channel {
            "door" => reading.meaning = Some(Meaning::Open),
            "meter" => reading.meaning = Some(Meaning::Total),
            _ => reading.unit = Some("°C".into()),
        }
        self.stamp = self.stamp.next();
        self.groups.put(&main_region(), &sensor.node, &sensor.channel, &reading);
        self.entries.insert(sensor, Entry { value: Value::of(&reading), stamp: self.stamp, scope: Scope::Global });
    }

    fn poll(&mut self, sender: &mut Sender, gateways: &[&str]) {
        let Self { groups, cache, now, .. } = self;
        cache.update(groups, groups.subjects(), *now, |key, region| {
            let (estimate, contributions) = groups.explain(key, region, *now);
            let steady = groups.steady(key, region, &estimate, *now);
            (Arc::new(EstimateView { estimate, contributions, smoothed: None }), steady)
        });

        let snapshot = Snapshot {
            freshness: Freshness::assuming(self.now, &[], &[]),
            entries: self.entries.clone().into_iter().collect(),
            regions: Regions::default(),
            home: main_region(),
            rules: self.rules.clone(),
            now: self.now,
        };
        let changed = sender.latest.update(&snapshot, Some(&Pattern::parse("küche/**").unwrap()));
        let of_others = &Announced::default();
        let cx = Context { prefix: "p", cluster: "lab", rules: &self.rules, of_others, is_announced: &|_| false };

        let views = self.cache.results().cloned().collect();
        sender.catalog.update_values(views, (&sender.latest.sensors, changed), &cx, &mut Layout::default());
        sender.catalog.update_discovery(&DEVICE, gateways.iter().copied());
    }
}

fn contents(sender: &Sender) -> Vec<(&Publication, &[(String, String)])> {
    sender.catalog.listings().map(|listing| (&listing.publication, &listing.discovery[..])).collect()
}

#[test]
fn a_catalog_that_is_kept_has_the_topics_of_a_new_one() {
    for seed in 1..=4 {
        let mut rng = Rng::new(seed);
        let mut site = Site::new();
        let mut kept = Sender::default();
        for step in 0..150 {
            match rng.below(8) {
                0 => site.put(rng.pick(&CHANNELS).unwrap(), None),
                1 | 2 => site.now = site.now + Duration::from_secs(rng.below(50) as u64),
                _ => site.put(rng.pick(&CHANNELS).unwrap(), rng.pick(&[0.0, 1.0, 1.05, 45.0]).copied()),
            }
            let gateways = if step < 75 { &["gw-1"][..] } else { &["gw-1", "gw-2"] };

            let mut new = Sender::default();
            site.poll(&mut kept, gateways);
            site.poll(&mut new, gateways);
            assert_eq!(contents(&kept), contents(&new), "seed {seed}, step {step}");
        }
    }
}

#[test]
fn a_reading_builds_only_its_own_messages_again_and_no_discovery() {
    let mut site = Site::new();
    let mut sender = Sender::default();
    CHANNELS.into_iter().for_each(|channel| site.put(channel, Some(1.0)));
    let mut addresses = |site: &mut Site| {
        site.poll(&mut sender, &["gw-1"]);
        let of = |it: &Listing| (it.publication.topic.clone(), it.publication.payload.as_ptr(), it.discovery.as_ptr());
        sender.catalog.listings().map(of).collect::<Vec<_>>()
    };

    let before = addresses(&mut site);
    site.put("cellar/a/temp", Some(1.5));
    let after = addresses(&mut site);

    let rebuilt = before.iter().zip(&after).filter(|(before, after)| before != after);
    let rebuilt: Vec<_> = rebuilt.map(|(before, after)| (&*after.0, before.2 == after.2)).collect();
    assert_eq!(rebuilt, [("p/fused/cellar/a/temp/main", true), ("p/fused/temp/cellar", true)]);
}

#[test]
fn an_alarm_follows_its_count_and_goes_with_its_rule() {
    let mut catalog = Catalog::default();
    let mut payloads = |rules: &[(&str, Option<u64>)]| {
        catalog.update_alarms("p", rules.iter().map(|(name, firing)| ((*name).to_owned(), *firing)).collect());
        catalog.listings().map(|listing| listing.publication.payload.clone()).collect::<Vec<_>>()
    };

    assert_eq!(payloads(&[("zu warm", Some(0))]), [r#"{"name":"zu warm","ringing":0}"#]);
    assert_eq!(payloads(&[("zu warm", None)]), [r#"{"name":"zu warm","ringing":null}"#]);
    assert!(payloads(&[]).is_empty());
}
