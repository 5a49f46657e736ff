//! Alarms through outages, restarts and expiry: none is missed, and none is cleared without evidence.

mod acknowledged;
mod delivery;
mod flapping;
mod grace;
mod hold_bound;
mod losses;
mod lost_site;
mod lost_voters;
mod late_members;
mod members;
mod minority;
mod old_news;
mod pairs;
mod past;
mod presence;
mod queued;
mod readers;
mod readings;
mod replay;
mod restarts;
mod silences;
mod site_lost;

use super::top::region;
use super::world::losing_entries;
use super::*;
use crate::data::alarm::about::Cause;
use crate::data::alarm::notification::Notification;
use crate::data::alarm::rule::{Rule, When};
use crate::data::alarm::state::{Alarms, Ending, State};
use crate::interface::params::{AlarmParams, Params};
use sensorctl_fusion::derived::{DerivedRule, Operation};
use sensorctl_fusion::params::{FusionParams, Rules};
use sensorctl_values::rng::Rng;

const RETAIN: Duration = Duration::from_secs(60);

/// A cluster in which `gw-1` has one rule and the receiver.
struct Fleet {
    world: World,
    voters: BTreeMap<RegionId, Vec<NodeId>>,
}

impl Fleet {
    fn new(regions: &[(&str, &[&str])], rule: Rule) -> Self {
        Self::with(regions, rule, |_| {})
    }

    /// A cluster that forgets no reading during a test.
    fn retaining(regions: &[(&str, &[&str])], rule: Rule) -> Self {
        Self::with(regions, rule, |params| params.retain = SECONDS(24 * 3600))
    }

    fn with(regions: &[(&str, &[&str])], rule: Rule, configure: fn(&mut Params)) -> Self {
        let mut world = World::empty();
        world.configure = Box::new(move |params| {
            params.retain = RETAIN;
            if params.node.as_str() == "gw-1" {
                params.alarms = AlarmParams { rules: vec![rule.clone()], sends: ["duty".to_owned()].into() };
            }
            configure(params);
        });
        let named = |(home, nodes): &(&str, &[&str])| (region(home), nodes.iter().map(|node| name(node)).collect());
        let voters = regions.iter().map(named).collect();
        for (store, (home, node)) in
            (1..).zip(regions.iter().flat_map(|(home, nodes)| nodes.iter().map(move |node| (home, node))))
        {
            world.start_in(node, home, &voters, store);
        }
        world.pass(SECONDS(30));
        Self { world, voters }
    }

    fn restart(&mut self, node: &str) {
        self.world.kill(node);
        let (home, _) = self.voters.iter().find(|(_, nodes)| nodes.contains(&name(node))).unwrap();
        self.world.restart_in(node, home.as_str(), &self.voters);
    }

    fn put(&mut self, node: &str, value: f64) {
        self.put_reading(node, "temp", Reading::new(value, self.world.now.wall));
    }

    fn put_reading(&mut self, node: &str, channel: &str, reading: Reading) {
        let readings = vec![(Channel::new(channel).unwrap(), reading)];
        self.world.ask(node, Command::Put { readings, ack: Ack::Memory });
    }

    /// Writes values with their ages in seconds, in one request.
    fn put_batch(&mut self, node: &str, values: &[(f64, u64)]) {
        let (channel, now) = (Channel::new("temp").unwrap(), self.world.now.wall);
        let readings = values.iter().map(|(value, age)| (channel.clone(), Reading::new(*value, now - SECONDS(*age))));
        self.world.ask(node, Command::Put { readings: readings.collect(), ack: Ack::Memory });
    }

    /// This many sensors of a gateway are too warm for two seconds.
    fn excursions(&mut self, node: &str, sensors: usize) {
        for value in [9.0, 1.0] {
            let reading = Reading::new(value, self.world.now.wall);
            let readings = (0..sensors).map(|i| (Channel::new(&format!("temp{i}")).unwrap(), reading.clone()));
            self.world.ask(node, Command::Put { readings: readings.collect(), ack: Ack::Memory });
            self.world.pass(SECONDS(2));
        }
    }

    /// Runs for `seconds`, and returns the alarm states that the receiver has got since the last call.
    fn states(&mut self, seconds: u64) -> Vec<State> {
        self.world.pass(SECONDS(seconds));
        self.world.notified.drain(..).map(|(_, notification)| notification.alarm.state).collect()
    }

    /// Like `states`, with the cause and the ending of each notification.
    fn causes(&mut self, seconds: u64) -> Vec<(Option<Cause>, Option<Ending>)> {
        self.world.pass(SECONDS(seconds));
        self.world.notified.drain(..).map(|(_, it)| (it.alarm.observation.cause, it.alarm.ended)).collect()
    }

    /// The alarms as `gw-1` knows them.
    fn table(&self) -> &Alarms {
        self.world.nodes["gw-1"].alarms().unwrap()
    }

    /// Leaves `gw-1` alone, until it evaluates the rules itself.
    fn lose_majority(&mut self) {
        self.world.kill("gw-2");
        self.world.kill("gw-3");
        self.world.pass(SECONDS(15));
    }

    /// All gateways are off for this long. None runs afterwards.
    fn power_cut(&mut self, hours: u64) {
        self.voters.values().flatten().for_each(|node| self.world.kill(node.as_str()));
        self.world.pass(SECONDS(hours * 3600));
    }
}

/// Checks a property on `count` random timelines, or on the seeds in `TIMELINES`, such as `0..2000`.
fn for_timelines(count: u64, check: impl Fn(&mut Rng) -> Result<(), String>) {
    let chosen = std::env::var("TIMELINES").ok().map(|range| {
        let (first, end) = range.split_once("..").expect("TIMELINES is FIRST..END");
        first.parse().unwrap()..end.parse().unwrap()
    });

    let failure = |seed| Some(format!("TIMELINES={seed}..{}: {}", seed + 1, check(&mut Rng::new(seed)).err()?));
    let failures: Vec<String> = chosen.unwrap_or(0..count).filter_map(failure).collect();
    assert!(
        failures.is_empty(),
        "{} timelines fail:\n{}",
        failures.len(),
        failures[..failures.len().min(5)].join("\n")
    );
}

fn one_of<T: Clone>(rng: &mut Rng, choices: &[T]) -> T {
    rng.pick(choices).unwrap().clone()
}

const FLAT: &[(&str, &[&str])] = &[("main", &THREE)];
const SINGLE: &[(&str, &[&str])] = &[("main", &["gw-1"])];
const SITES: &[(&str, &[&str])] = &[("hub", &["gw-1"]), ("shop", &["shop-1"]), ("yard", &["yard-1"])];

fn warm() -> Rule {
    Rule { name: "warm".into(), sensor: Some("temp".into()), above: Some(5.0), ..Rule::default() }
}

fn warm_room() -> Rule {
    Rule { sensor: None, group: Some("main".into()), quantity: Some("temp".into()), ..warm() }
}

fn warm_anywhere() -> Rule {
    Rule { sensor: Some("temp*".into()), ..warm() }
}

fn silent(seconds: u64) -> Rule {
    Rule { above: None, when: Some(When::Silent), for_ms: seconds * 1000, ..warm() }
}

fn gateways(when: When) -> Rule {
    Rule { name: "gateway".into(), gateway: Some("*".into()), when: Some(when), ..Rule::default() }
}

fn lost_rules() -> [Rule; 2] {
    [gateways(When::Lost), Rule { gateway: None, region: Some("*".into()), ..gateways(When::Lost) }]
}

fn has_undelivered_alarm(node: &Node, now: Wall) -> bool {
    crate::node::alarms::queries::has_undelivered(node.topology(), &node.alerting, now)
}
