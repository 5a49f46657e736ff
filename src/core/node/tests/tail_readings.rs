//! After a crash, the latest readings come back from the history's tail, and nothing else does.

use super::*;
use crate::data::alarm::rule::Rule;
use crate::data::alarm::state::State;
use crate::data::hlc::Hlc;
use crate::interface::params::AlarmParams;
use sensorctl_series::Sample;
use sensorctl_values::reading::Quality;
use sensorctl_values::reading::note::CACHED;
use sensorctl_values::time::FAST_MAX;

const ALONE: &[&str] = &["gw-1"];

/// Gateways that write their stores and checkpoints only when they have to. A value above 5 rings.
struct Site {
    world: World,
    names: &'static [&'static str],
}

fn key() -> Key {
    Key::new(name("gw-1"), Channel::new(&sensorctl_values::spelling::spelled("Kühlraum")).unwrap())
}

impl Site {
    fn new(names: &'static [&'static str]) -> Self {
        let mut world = World::empty();
        world.configure = Box::new(|params| {
            params.store_interval = SECONDS(3600);
            params.consensus.checkpoint_interval = SECONDS(3600);
            let rule = Rule { name: "warm".into(), sensor: Some("*".into()), above: Some(5.0), ..Rule::default() };
            params.alarms = AlarmParams { rules: vec![rule], sends: ["duty".to_owned()].into() };
        });
        for (store, node) in (1..).zip(names) {
            world.pasts.insert((*node).to_owned(), MemoryHistory::default());
            world.start(node, names, store);
        }
        world.pass(SECONDS(30));
        Self { world, names }
    }

    fn now(&self, value: f64) -> Reading {
        Reading::new(value, self.world.now.wall)
    }

    /// Writes a reading two seconds after the one before.
    fn put(&mut self, value: f64, ack: Ack) {
        self.world.pass(SECONDS(2));
        self.put_reading(self.now(value), ack);
    }

    fn put_reading(&mut self, reading: Reading, ack: Ack) {
        let request = self.world.ask("gw-1", Command::Put { readings: vec![(key().channel, reading)], ack });
        assert!(matches!(self.world.reply(request), Some(Reply::Put { .. })), "{:?}", self.world.reply(request));
    }

    fn start(&mut self, node: &str) {
        let voters = BTreeMap::from([(RegionId::new("main").unwrap(), self.names.iter().map(|it| name(it)).collect())]);
        self.world.restart_in(node, "main", &voters);
    }

    fn crash(&mut self, downtime: Duration) {
        self.world.kill("gw-1");
        self.world.pass(downtime);
        self.start("gw-1");
        self.world.pass(SECONDS(10));
    }

    /// gw-1 restarts, and reaches nobody for longer than it waits for a repair.
    fn crash_behind_dead_router(&mut self) {
        for other in &self.names[1..] {
            self.world
                .undialable
                .extend([("gw-1", *other), (*other, "gw-1")].map(|(from, to)| (from.into(), to.into())));
        }
        self.crash(SECONDS(5));
        self.world.pass(SECONDS(5));
    }

    fn repair_router(&mut self) {
        self.world.undialable.clear();
        self.world.tamper = Box::new(|_, _, message| Some(message));
        self.world.pass(SECONDS(40));
    }

    fn stamp_at(&self, node: &str) -> Hlc {
        self.world.nodes[node].replica().get(&key()).unwrap().stamp
    }

    fn latest_at(&self, node: &str) -> Option<Reading> {
        self.world.nodes[node].replica().get(&key())?.value.reading()
    }

    fn value(&self) -> Option<f64> {
        self.latest_at("gw-1")?.value
    }

    fn forget_at(&mut self, node: &str) {
        let request = self.world.ask(node, Command::ForgetChannels { keys: vec![key()] });
        assert_eq!(self.world.reply(request), Some(&Reply::Done));
    }

    fn notified(&mut self) -> Vec<State> {
        self.world.pass(SECONDS(30));
        self.world.notified.drain(..).map(|(_, notification)| notification.alarm.state).collect()
    }
}

#[test]
fn the_newest_reading_comes_back_with_what_only_the_store_knows_of_its_sensor() {
    let mut site = Site::new(ALONE);
    let described = Reading { device: Some("logger".into()), step: Some(0.5), machine: true, ..site.now(1.0) };
    site.put_reading(Reading { sigma: Some(0.1), ..described.clone() }, Ack::Disk);
    site.world.pass(SECONDS(2));
    let time = site.world.now.wall;
    let newest = Reading { value: Some(2.0), unit: Some("°C".into()), interval_s: Some(600), time, ..described };
    site.put_reading(newest.clone(), Ack::History);
    site.put_reading(Reading::new(3.0, time - SECONDS(1)), Ack::History);

    site.crash(SECONDS(5));
    assert_eq!(site.latest_at("gw-1"), Some(newest));
}

#[test]
fn a_channel_that_the_store_has_never_had_comes_back_and_rings() {
    let mut site = Site::new(ALONE);
    site.put(9.0, Ack::Default);

    site.crash(SECONDS(5));
    assert_eq!(site.value(), Some(9.0));
    assert_eq!(site.notified(), [State::Ringing]);
}

#[test]
fn a_newer_value_in_the_store_stays() {
    let mut site = Site::new(ALONE);
    site.put(1.0, Ack::History);
    site.world.full = Some("gw-1".into());
    site.world.pass(SECONDS(20));
    site.world.ask("gw-1", Command::Put { readings: vec![(key().channel, site.now(2.0))], ack: Ack::Disk });

    site.crash(SECONDS(5));
    assert_eq!(site.value(), Some(2.0));
}

#[test]
fn an_earlier_reading_of_a_fast_clock_replaces_no_later_one() {
    for is_in_tail in [true, false] {
        let mut site = Site::new(ALONE);
        site.put(0.0, Ack::History);
        site.put_reading(Reading::new(1.0, site.world.now.wall + SECONDS(8)), Ack::History);
        site.world.full = (!is_in_tail).then(|| "gw-1".into());
        site.world.pass(SECONDS(2));
        site.world.ask("gw-1", Command::Put { readings: vec![(key().channel, site.now(2.0))], ack: Ack::Disk });

        site.crash(SECONDS(60));
        assert_eq!(site.value(), Some(2.0), "{is_in_tail}");
    }
}

#[test]
fn a_newer_value_that_only_the_others_hold_stays() {
    let mut site = Site::new(&THREE);
    site.put(1.0, Ack::History);
    site.put(2.0, Ack::Memory);
    site.world.pass(Duration::from_millis(100));

    site.crash(SECONDS(5));
    assert_eq!(THREE.map(|node| site.latest_at(node).unwrap().value), [Some(2.0); 3]);
}

#[test]
fn without_neighbours_the_tail_is_restored_after_ten_seconds_and_its_sources_know_it_before() {
    let mut site = Site::new(&THREE);
    site.put(1.0, Ack::Disk);
    site.world.pass(SECONDS(20));
    site.put(9.0, Ack::History);
    let measured = site.world.now.wall;
    THREE.into_iter().for_each(|node| site.world.kill(node));

    site.start("gw-1");
    site.world.pass(SECONDS(8));
    assert_eq!(site.value(), Some(1.0));
    assert_eq!(site.world.nodes["gw-1"].own_reading(&key().channel).unwrap().value, Some(9.0));

    site.world.pass(SECONDS(4));
    assert_eq!((site.value(), site.stamp_at("gw-1").wall()), (Some(9.0), measured - FAST_MAX));
    site.put_reading(Reading::new(2.0, measured - SECONDS(1)), Ack::Memory);
    assert_eq!((site.value(), site.notified()), (Some(9.0), vec![State::Ringing]));

    site.start("gw-2");
    site.world.pass(SECONDS(20));
    assert_eq!(site.latest_at("gw-2").unwrap().value, Some(9.0));
    assert!(site.stamp_at("gw-2").wall() > measured + SECONDS(10), "it is published after the first repair");
    assert!(!site.notified().contains(&State::Over));
}

#[test]
fn a_restored_reading_replaces_no_newer_one_that_only_the_others_hold() {
    for clock_ahead in [0, 4].map(SECONDS) {
        let mut site = Site::new(&THREE);
        site.put(1.0, Ack::Disk);
        for (value, ack) in [(2.0, Ack::History), (3.0, Ack::Memory)] {
            site.world.pass(SECONDS(2));
            site.put_reading(Reading::new(value, site.world.now.wall + clock_ahead), ack);
        }
        site.world.pass(Duration::from_millis(100));

        site.crash_behind_dead_router();
        assert_eq!(site.value(), Some(2.0), "{clock_ahead:?}");

        site.repair_router();
        assert_eq!(THREE.map(|node| site.latest_at(node).unwrap().value), [Some(3.0); 3], "{clock_ahead:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_restored_reading_outlasts_older_ones_with_later_stamps_and_they_end_no_alarm() {
    for (earlier, starts) in [(Ack::Disk, 1), (Ack::Memory, 1), (Ack::Memory, 2)] {
        let mut site = Site::new(&THREE);
        let now = site.world.now.wall;
        site.put_reading(Reading::new(1.0, now - SECONDS(5)), earlier);
        site.world.pass(SECONDS(1));
        site.world.tamper = Box::new(|_, _, _| None);
        site.put_reading(Reading::new(9.0, now - SECONDS(2)), Ack::History);

        for _ in 0..starts {
            site.crash_behind_dead_router();
            assert_eq!((site.value(), site.notified().contains(&State::Over)), (Some(9.0), false));
            site.world.ask("gw-1", Command::Put { readings: Vec::new(), ack: Ack::Disk });
        }

        site.repair_router();
        assert_eq!(THREE.map(|node| site.latest_at(node).unwrap().value), [Some(9.0); 3], "{earlier:?} {starts}");
        assert!(!site.notified().contains(&State::Over), "{earlier:?} {starts}");
    }
}

#[test]
fn a_reading_that_is_written_or_forgotten_after_the_restore_stays_so() {
    for written in [None, Some(3.0)] {
        let mut site = Site::new(&THREE);
        site.put(2.0, Ack::History);
        site.crash_behind_dead_router();

        match written {
            Some(value) => site.put(value, Ack::Memory),
            None => site.forget_at("gw-1"),
        }
        site.repair_router();
        assert_eq!(THREE.map(|node| site.latest_at(node).and_then(|reading| reading.value)), [written; 3]);
    }
}

#[test]
#[ignore = "long"]
fn a_forgotten_channel_stays_away_however_long_the_gateway_is_off() {
    for (names, forgetter) in [(ALONE, "gw-1"), (&THREE[..], "gw-2")] {
        let mut site = Site::new(names);
        site.put(1.0, Ack::History);
        site.world.pass(SECONDS(1));
        site.forget_at(forgetter);
        site.world.pass(SECONDS(1));

        site.crash(SECONDS(5));
        assert_eq!(site.value(), None, "forgotten at {forgetter}");
    }

    let mut site = Site::new(ALONE);
    site.put(1.0, Ack::History);
    site.forget_at("gw-1");
    for _ in 0..2 {
        site.crash(SECONDS(3 * 24 * 3600));
        assert_eq!(site.value(), None);
    }
}

#[test]
#[ignore = "long"]
fn a_channel_that_is_forgotten_before_the_first_repair_stays_away_unless_it_is_written_again() {
    for written in [None, Some(3.0)] {
        let mut site = Site::new(&THREE);
        site.put(1.0, Ack::Disk);
        site.put(2.0, Ack::History);
        site.world.kill("gw-2");
        site.world.kill("gw-3");
        site.world.kill("gw-1");
        site.start("gw-1");
        site.world.pass(SECONDS(5));

        site.forget_at("gw-1");
        if let Some(value) = written {
            site.put(value, Ack::History);
        }
        site.crash(SECONDS(5));
        site.start("gw-2");
        site.world.pass(SECONDS(20));
        assert_eq!(site.value(), written);
    }
}

#[test]
fn a_channel_that_was_written_again_after_it_was_forgotten_comes_back() {
    let mut site = Site::new(ALONE);
    site.put(1.0, Ack::History);
    site.forget_at("gw-1");
    site.put(2.0, Ack::History);

    site.crash(SECONDS(5));
    assert_eq!(site.value(), Some(2.0));
}

#[test]
fn a_struck_reading_does_not_come_back() {
    let mut site = Site::new(ALONE);
    site.put(1.0, Ack::Disk);
    site.put(2.0, Ack::History);
    let samples = vec![(key().channel, vec![Sample::struck(site.world.now.wall)])];
    site.world.ask("gw-1", Command::Correct { samples });

    site.crash(SECONDS(5));
    assert_eq!(site.value(), Some(1.0));
}

#[test]
fn a_value_from_a_bridges_cache_ends_no_alarm_and_a_measured_one_does() {
    for (is_cached, expected) in [(true, &[][..]), (false, &[State::Over])] {
        let mut site = Site::new(ALONE);
        let cached = |reading: Reading| {
            let cached_since = Some(reading.time);
            Reading { quality: Quality::Uncertain, note: Some(CACHED.into()), cached_since, ..reading }
        };
        // The stored entry came from the cache before the alarm began.
        site.put_reading(cached(site.now(9.0)), Ack::Disk);
        assert_eq!(site.notified(), [State::Ringing]);
        site.put_reading(if is_cached { cached(site.now(0.0)) } else { site.now(0.0) }, Ack::History);

        site.crash(SECONDS(5));
        assert_eq!(site.value(), Some(0.0));
        assert_eq!(site.notified(), expected);
    }
}

#[test]
fn a_block_takes_readings_out_of_the_tail_only_once_the_store_has_them() {
    let mut site = Site::new(ALONE);
    site.put(1.0, Ack::History);
    site.world.stalled_disk = Some(("gw-1".into(), Vec::new()));
    site.world.seal("gw-1");
    site.world.pass(SECONDS(4));
    assert!(site.world.pasts["gw-1"].blocks.is_empty());

    site.world.resume_disk();
    assert!(!site.world.pasts["gw-1"].blocks.is_empty());
    site.crash(SECONDS(5));
    assert_eq!(site.value(), Some(1.0));
}
