//! Alarms through outages, restarts and expiry: none is missed, and none is cleared without evidence.

mod lost_site;
mod minority;
mod pairs;

use super::top::region;
use super::world::losing_entries;
use super::*;
use crate::alarm::about::Cause;
use crate::alarm::judge::{Ending, State};
use crate::alarm::post::Notification;
use crate::alarm::rule::{Rule, When};
use crate::fusion::derived::{DerivedRule, Operation};
use crate::fusion::params::{FusionParams, Rules};
use crate::params::{AlarmParams, Params};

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
        self.world.told.drain(..).map(|(_, notification)| notification.alarm.state).collect()
    }

    /// Like `states`, with the cause and the ending of each notification.
    fn causes(&mut self, seconds: u64) -> Vec<(Option<Cause>, Option<Ending>)> {
        self.world.pass(SECONDS(seconds));
        self.world.told.drain(..).map(|(_, it)| (it.alarm.sight.cause, it.alarm.ended)).collect()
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

const FLAT: &[(&str, &[&str])] = &[("main", &THREE)];
const SINGLE: &[(&str, &[&str])] = &[("main", &["gw-1"])];
const SITES: &[(&str, &[&str])] = &[("hub", &["gw-1"]), ("shop", &["shop-1"]), ("yard", &["yard-1"])];

fn warm() -> Rule {
    Rule { name: "warm".into(), sensor: Some("temp".into()), above: Some(5.0), ..Rule::default() }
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

#[test]
fn an_alarm_of_a_site_is_sent_after_days_without_the_hub() {
    let mut fleet = Fleet::new(SITES, warm());
    fleet.world.kill("gw-1");
    for value in [9.0, 1.0] {
        fleet.put("shop-1", value);
        fleet.world.pass(SECONDS(10));
    }
    fleet.power_cut(72);
    fleet.restart("shop-1");
    fleet.put("shop-1", 1.0);
    fleet.restart("gw-1");
    assert_eq!(fleet.states(30), [State::Ringing, State::Over]);
}

#[test]
fn a_dead_site_is_lost_through_expiry_and_restarts_until_it_is_back() {
    for rule in lost_rules() {
        let mut fleet = Fleet::new(SITES, rule);
        fleet.world.kill("shop-1");
        assert_eq!(fleet.states(20), [State::Ringing]);
        fleet.world.ask("gw-1", Command::SeeAlarm { number: 1 });
        for _ in 0..2 {
            fleet.restart("gw-1");
            assert_eq!(fleet.states(80), []);
        }
        fleet.restart("shop-1");
        assert_eq!(fleet.states(30), [State::Over]);
    }
}

#[test]
fn a_site_that_does_not_return_from_a_power_cut_is_lost() {
    for rule in lost_rules() {
        let mut fleet = Fleet::new(SITES, rule);
        fleet.power_cut(48);
        fleet.restart("gw-1");
        fleet.restart("yard-1");
        fleet.world.pass(SECONDS(90));
        let lost: Vec<_> = fleet.world.told.iter().map(|(_, it)| it.alarm.about.to_string()).collect();
        assert!(lost.len() == 1 && lost[0].starts_with("shop"), "{lost:?}");
    }
}

#[test]
fn a_site_that_shuts_down_cleanly_is_lost_unless_it_is_back_soon() {
    for rule in lost_rules() {
        let mut fleet = Fleet::new(SITES, rule);
        for (seconds, expected) in [(30, &[][..]), (60, &[State::Ringing, State::Over])] {
            fleet.world.queue.push_back(("yard-1".into(), Event::Leave));
            fleet.world.pass(SECONDS(2));
            fleet.world.kill("yard-1");
            fleet.world.pass(SECONDS(seconds));
            fleet.restart("yard-1");
            assert_eq!(fleet.states(60), expected);
        }
    }
}

#[test]
fn a_site_that_was_cut_off_does_not_report_the_others_through_their_receiver() {
    for rule in lost_rules() {
        let mut fleet = Fleet::with(SITES, rule, |params| params.retain = SECONDS(3600));
        fleet.world.tamper = Box::new(|from, to, message| (from != "shop-1" && to != "shop-1").then_some(message));
        fleet.world.pass(SECONDS(50));
        fleet.world.tamper = losing_entries(|_| false);
        fleet.world.pass(SECONDS(120));
        let lost: Vec<_> = fleet.world.told.iter().map(|(_, it)| it.alarm.about.to_string()).collect();
        assert!(lost.len() == 2 && lost.iter().all(|about| about.starts_with("shop")), "{lost:?}");
    }
}

#[test]
fn a_sensor_is_silent_for_longer_than_its_reading_is_retained() {
    let mut fleet = Fleet::new(SINGLE, silent(300));
    fleet.put("gw-1", 1.0);
    assert_eq!(fleet.states(200), []);
    fleet.restart("gw-1");
    assert_eq!(fleet.states(90), []);
    assert_eq!(fleet.states(20), [State::Ringing]);
}

#[test]
fn a_sensor_whose_reading_expires_during_a_power_cut_is_missed() {
    let mut fleet = Fleet::new(FLAT, silent(3600));
    fleet.put("gw-3", 1.0);
    fleet.world.pass(SECONDS(10));
    fleet.power_cut(48);
    fleet.restart("gw-1");
    fleet.restart("gw-2");
    assert_eq!(fleet.states(20), [State::Ringing]);
}

#[test]
fn the_heartbeat_goes_on_while_an_alarm_reaches_one_of_its_receivers() {
    let mut fleet = Fleet::with(SITES, warm(), |params| {
        params.retain = SECONDS(3600);
        params.alarms.sends.extend((params.node.as_str() == "gw-1").then(|| "boss".to_owned()));
    });
    let beats = |w: &World| w.nodes["gw-1"].keeps_guarantees(w.now.wall);
    fleet.world.failing = ["boss".to_owned(), "duty".to_owned()].into();
    fleet.put("shop-1", 9.0);
    fleet.world.run_until(SECONDS(70), |w| !beats(w));
    fleet.world.failing.remove("boss");
    fleet.world.run_until(SECONDS(70), beats);
}

#[test]
fn a_receiver_that_is_away_for_seconds_leaves_no_gateway_unhealthy() {
    let mut fleet = Fleet::with(FLAT, warm(), |params| {
        params.retain = SECONDS(3600);
        params.alarms.rules.extend((params.node.as_str() == "gw-1").then(|| gateways(When::Unhealthy)));
        params.alarms.sends.insert("duty".to_owned());
    });
    fleet.world.failing.insert("duty".to_owned());
    fleet.put("gw-1", 9.0);
    fleet.world.pass(SECONDS(20));
    fleet.world.failing.clear();
    assert_eq!(fleet.causes(200), [(Some(Cause::Above), None)]);
}

#[test]
fn a_further_problem_of_a_gateway_has_to_be_acknowledged_too() {
    let mut fleet = Fleet::new(SINGLE, gateways(When::Unhealthy));
    let steps: [(&[&str], usize); 3] = [
        (&["the disk has not answered for 3 s"], 1),
        (&["the disk has not answered for 2 min"], 0),
        (&["the disk has not answered for 3 min", "source w1 fails: no device"], 1),
    ];
    for (problems, messages) in steps {
        let reasons = problems.iter().map(|problem| (*problem).to_owned()).collect();
        fleet.world.queue.push_back(("gw-1".into(), Event::Ailing { reasons }));
        assert_eq!(fleet.states(10).len(), messages, "{problems:?}");
        assert_eq!(fleet.world.nodes["gw-1"].alarms().unwrap().alarms[0].seen.is_none(), messages == 1);
        fleet.world.ask("gw-1", Command::SeeAlarm { number: 1 });
    }
}

#[test]
fn the_sensors_of_a_dead_site_do_not_become_those_of_the_hub() {
    let mut fleet = Fleet::new(&SITES[..2], warm());
    fleet.put("shop-1", 1.0);
    fleet.states(1);
    fleet.world.kill("shop-1");
    assert_eq!(fleet.states(90), []);
}

#[test]
fn an_excursion_during_an_election_is_sent_once() {
    for rule in [warm(), Rule { sensor: None, group: Some("main".into()), ..warm() }] {
        let mut fleet = Fleet::new(FLAT, rule);
        let leader = fleet.world.leader().unwrap();
        let other = if leader == "gw-2" { "gw-3" } else { "gw-2" };
        fleet.put(other, 1.0);
        fleet.states(25);
        fleet.world.kill(&leader);
        fleet.put(other, 9.0);
        fleet.put(other, 1.0);
        fleet.world.pass(SECONDS(5));
        fleet.restart(&leader);
        assert_eq!(fleet.states(20), [State::Ringing, State::Over]);
    }
}

#[test]
fn late_readings_give_one_notification_about_the_past() {
    let mut fleet = Fleet::new(SINGLE, Rule { for_ms: 600_000, ..warm() });
    fleet.put("gw-1", 1.0);
    let now = fleet.world.now.wall;
    for minutes in 1..300 {
        let is_warm = matches!(minutes, 20..25 | 61..=120 | 181..=240);
        fleet.put_reading("gw-1", "temp", Reading::new(if is_warm { 9.0 } else { 1.0 }, now - SECONDS(60 * minutes)));
    }
    fleet.world.pass(SECONDS(20));
    fleet.restart("gw-1");
    fleet.world.pass(SECONDS(20));
    let sent: Vec<_> = fleet.world.told.iter().map(|(_, it)| (it.alarm.ended, it.alarm.since, it.alarm.over)).collect();
    assert_eq!(sent, [(Some(Ending::Past), now - SECONDS(4 * 3600), Some(now - SECONDS(3600)))]);
}

#[test]
fn an_upload_that_crosses_both_limits_reports_both() {
    for values in [&[5.0, 12.0, 5.0, -1.0, 5.0, 13.0, 5.0][..], &[12.0, -1.0, 5.0]] {
        let mut fleet = Fleet::new(SINGLE, Rule { above: Some(8.0), below: Some(2.0), ..warm() });
        fleet.put("gw-1", 5.0);
        let upload: Vec<_> = values.iter().zip(0..).map(|(value, index)| (*value, 900 - 60 * index)).collect();
        fleet.put_batch("gw-1", &upload);
        assert_eq!(fleet.causes(20), [Cause::Above, Cause::Below].map(|cause| (Some(cause), Some(Ending::Past))));
    }
}

/// The delay before a request in seconds, and the request's values with their ages.
type Request<'a> = (u64, &'a [(f64, u64)]);

/// The values of the alarms that these requests cause, which must be the same on every gateway.
fn alarms_of_requests(for_s: u64, requests: &[Request<'_>]) -> Vec<f64> {
    let [first, others @ ..] = THREE.map(|node| {
        let mut fleet = Fleet::with(FLAT, Rule { for_ms: for_s * 1000, ..warm() }, |it| it.retain = SECONDS(3600));
        for (after, values) in requests {
            fleet.world.pass(SECONDS(*after));
            fleet.put_batch(node, values);
        }
        fleet.world.pass(SECONDS(15));
        let first = fleet.world.told.iter().filter(|(_, it)| it.alarm.news == 1);
        first.filter_map(|(_, it)| it.alarm.sight.value).collect::<Vec<_>>()
    });
    assert!(others.iter().all(|other| *other == first), "{first:?}, {others:?}");
    first
}

#[test]
fn a_reading_beyond_the_limit_is_notified_once_however_it_arrives() {
    let arrivals: [&[Request<'_>]; 7] = [
        &[(0, &[(1.0, 7), (30.0, 4), (1.0, 1)])],
        &[(0, &[(1.0, 0), (30.0, 4)])],
        &[(0, &[(1.0, 0)]), (0, &[(30.0, 5)])],
        &[(0, &[(1.0, 0)]), (2, &[(30.0, 5)])],
        &[(0, &[(30.0, 0)]), (0, &[(1.0, 0)])],
        &[(0, &[(30.0, 12), (1.0, 0)])],
        &[(0, &[(1.0, 4), (30.0, 0)]), (5, &[(1.0, 0)])],
    ];
    for requests in arrivals {
        assert_eq!(alarms_of_requests(0, requests), [30.0], "{requests:?}");
    }
}

#[test]
fn an_excursion_counts_from_its_first_reading_in_a_batch() {
    let across = [(9.0, 26), (9.0, 18), (9.0, 11), (9.0, 8), (9.0, 2), (1.0, 0)];
    assert_eq!(alarms_of_requests(20, &[(0, &across)]), [9.0]);
    assert_eq!(alarms_of_requests(20, &[(0, &across[1..])]), [0.0; 0]);
    let goes_on = |seconds| [(0, &across[3..5]), (5, &[(9.0, 0)][..]), (seconds, &[(1.0, 0)][..])];
    assert_eq!(alarms_of_requests(20, &goes_on(5)), [0.0; 0]);
    assert_eq!(alarms_of_requests(20, &goes_on(9)), [9.0]);
    assert_eq!(alarms_of_requests(20, &goes_on(19)), [9.0]);
}

#[test]
fn an_excursion_in_a_batch_is_notified_although_the_value_is_not_back_at_until() {
    let mut fleet = Fleet::new(SINGLE, Rule { until: Some(3.0), ..warm() });
    fleet.put_batch("gw-1", &[(4.0, 0), (9.0, 3)]);
    assert_eq!(fleet.states(10), [State::Ringing]);
    fleet.put("gw-1", 1.0);
    assert_eq!(fleet.states(10), [State::Over]);
}

#[test]
fn good_readings_within_batches_restart_the_delay() {
    let batch = [(1.0, 4), (1.0, 3), (1.0, 2), (1.0, 1), (9.0, 0)];
    let mut requests: Vec<Request<'_>> = vec![(5, &batch); 10];
    requests.push((1, &[(1.0, 0)]));
    assert_eq!(alarms_of_requests(10, &requests), [0.0; 0]);
}

#[test]
fn readings_that_take_longer_than_the_delay_to_arrive_do_not_shorten_it() {
    let warm_for = |count| {
        let mut requests: Vec<Request<'_>> = vec![(5, &[(9.0, 40)]); count];
        requests.push((5, &[(1.0, 40)]));
        alarms_of_requests(20, &requests)
    };
    assert_eq!([warm_for(3), warm_for(6)], [vec![], vec![9.0]]);
}

#[test]
fn a_restart_between_two_uploads_does_not_restart_the_delay() {
    for has_newer_reading in [false, true] {
        let mut fleet = Fleet::with(SINGLE, Rule { for_ms: 1_800_000, ..warm() }, |it| it.retain = SECONDS(7200));
        if has_newer_reading {
            fleet.put("gw-1", 1.0);
        }
        let warm = |minutes: std::ops::Range<u64>| minutes.map(|age| (9.0, 60 * age)).collect::<Vec<_>>();
        fleet.put_batch("gw-1", &warm(30..50));
        assert_eq!(fleet.states(10), []);
        fleet.restart("gw-1");
        fleet.put_batch("gw-1", &warm(10..30));
        assert_eq!(fleet.causes(20)[..1], [(Some(Cause::Above), Some(Ending::Past))], "{has_newer_reading}");
    }
}

#[test]
fn an_upload_that_is_repeated_is_notified_once() {
    let mut fleet = Fleet::new(SINGLE, warm());
    for (age, expected) in [(900, &[State::Over][..]), (920, &[])] {
        fleet.put_batch("gw-1", &[(9.0, age), (1.0, age - 60), (1.0, 0)]);
        assert_eq!(fleet.states(20), expected);
    }
}

#[test]
fn the_leader_raises_the_alarm_of_a_gateway_that_dies_before_the_delay_is_over() {
    let mut fleet = Fleet::new(&[("main", &["gw-1"])], Rule { for_ms: 20_000, ..warm() });
    fleet.world.start_in("gw-2", "main", &fleet.voters, 9);
    fleet.world.pass(SECONDS(10));
    fleet.put("gw-2", 9.0);
    fleet.world.pass(SECONDS(2));
    fleet.world.kill("gw-2");
    assert_eq!(fleet.causes(30), [(Some(Cause::Above), None)]);
}

#[test]
fn a_step_of_the_clock_does_not_shorten_the_delay() {
    let mut fleet = Fleet::with(SINGLE, Rule { for_ms: 60_000, ..warm() }, |it| it.retain = SECONDS(3600));
    fleet.put("gw-1", 9.0);
    fleet.world.pass(SECONDS(10));
    fleet.world.ahead.insert("gw-1".to_owned(), SECONDS(120));
    assert_eq!(fleet.states(40), []);
    assert_eq!(fleet.states(15), [State::Ringing]);
}

#[test]
fn the_excursions_that_an_older_version_has_stored_are_notified() {
    let mut fleet = Fleet::new(SINGLE, warm());
    fleet.world.kill("gw-1");
    let episode = r#"{"rule":"warm","about":{"sensor":"gw-1:temp"},"since":SINCE,"until":SINCE,
        "peak":{"value":9.0,"cause":"above","limit":5.0},"follows":3}"#;
    let [listed, open] = ["1700000001000", "1700000009000"].map(|since| episode.replace("SINCE", since));
    let missed: serde_json::Value =
        serde_json::from_str(&format!(r#"{{"episodes":[[7,{listed}]],"open":[{open}]}}"#)).unwrap();
    fleet.restart("gw-1");
    let node = fleet.world.nodes.get_mut("gw-1").unwrap();
    node.alerting.recall(&system::channel(system::MISSED), &crate::state::entry::Value::of(&missed));
    assert_eq!(fleet.causes(20), [(Some(Cause::Above), Some(Ending::Past)); 2]);
}

#[test]
fn a_late_reading_does_not_last_beyond_a_newer_one_that_came_first() {
    let requests: [Request<'_>; 3] = [(0, &[(1.0, 0)]), (10, &[(9.0, 15)]), (10, &[(1.0, 0)])];
    assert_eq!(alarms_of_requests(20, &requests), [0.0; 0]);
}

#[test]
fn a_probe_that_two_gateways_read_has_one_alarm_and_outlasts_either() {
    for rule in [warm(), Rule { for_ms: 2000, ..warm() }] {
        let mut fleet = Fleet::with(FLAT, rule, |params| {
            params.fusion = Rules::new(FusionParams { ttl_ms: 10_000, ..FusionParams::default() }).unwrap();
        });
        let read = |fleet: &mut Fleet, readers: &[&str], value: f64, seconds: usize| {
            for node in readers.iter().cycle().take(seconds) {
                let reading = Reading { device: Some("probe".into()), ..Reading::new(value, fleet.world.now.wall) };
                fleet.put_reading(node, "temp", reading);
                fleet.world.pass(SECONDS(1));
            }
            fleet.states(0)
        };
        assert_eq!(read(&mut fleet, &["gw-2", "gw-3"], 9.0, 10), [State::Ringing]);
        assert_eq!(read(&mut fleet, &["gw-3"], 9.0, 20), []);
        assert_eq!(read(&mut fleet, &["gw-3"], 1.0, 5), [State::Over]);
        assert_eq!(read(&mut fleet, &["gw-3"], 1.0, 90), [], "the reading of gw-2 has expired");
        assert_eq!(fleet.causes(20), [(Some(Cause::CannotTell), None)]);
    }
}

#[test]
fn a_value_that_hovers_at_its_limit_is_sent_about_once_a_minute() {
    let mut fleet = Fleet::new(SINGLE, warm());
    let mut hover = |times| {
        for value in [9.0, 1.0].repeat(times) {
            fleet.put("gw-1", value);
            fleet.world.pass(SECONDS(3));
        }
        fleet.states(0).into_iter().filter(|state| *state == State::Ringing).count()
    };
    assert_eq!([hover(10), hover(20)], [10, 2]);
    assert_eq!(fleet.states(55).last(), Some(&State::Over));
}

#[test]
fn a_sender_lists_what_rings_at_its_receiver_also_while_the_site_is_dead() {
    for node in ["gw-1", "shop-1"] {
        let mut fleet = Fleet::with(SITES, warm(), |params| params.retain = SECONDS(3600));
        let open = |fleet: &Fleet| fleet.world.nodes["gw-1"].open_notifications("duty");
        fleet.put(node, 9.0);
        fleet.world.pass(SECONDS(10));
        fleet.world.kill("shop-1");
        fleet.restart("gw-1");
        fleet.world.pass(SECONDS(20));
        assert_eq!(open(&fleet).iter().map(|it| &it.id).collect::<Vec<_>>(), [&fleet.world.told[0].1.id]);
        fleet.restart("shop-1");
        fleet.put(node, 1.0);
        fleet.world.run_until(SECONDS(30), |world| world.nodes["gw-1"].open_notifications("duty").is_empty());
    }
}

#[test]
fn a_limit_keeps_its_first_unit_through_a_restart() {
    let mut fleet = Fleet::new(SINGLE, Rule { above: None, below: Some(2.0), ..warm() });
    for (value, unit, expected) in [(8.0, "°C", 0), (46.4, "°F", 0), (26.6, "°F", 1)] {
        let reading = Reading { unit: Some(unit.into()), ..Reading::new(value, fleet.world.now.wall) };
        fleet.put_reading("gw-1", "temp", reading);
        assert_eq!(fleet.states(10).len(), expected);
        fleet.restart("gw-1");
    }
}

#[test]
fn a_gateway_with_a_problem_fires_until_it_has_been_healthy_for_a_while() {
    let mut fleet = Fleet::new(SINGLE, gateways(When::Unhealthy));
    fleet.world.queue.push_back(("gw-1".into(), Event::Ailing { reasons: vec!["its disk is full".into()] }));
    fleet.world.pass(SECONDS(5));
    let sight = fleet.world.told.remove(0).1.alarm.sight;
    assert_eq!((sight.cause, sight.detail.as_deref()), (Some(Cause::Unhealthy), Some("its disk is full")));
    fleet.restart("gw-1");
    assert_eq!(fleet.states(110), []);
    assert_eq!(fleet.states(20), [State::Over]);
}

#[test]
fn other_regions_learn_that_a_firing_alarm_cannot_be_delivered() {
    let mut fleet = Fleet::new(SITES, warm());
    let is_undelivered = |w: &World| has_undelivered_alarm(&w.nodes["yard-1"], w.now.wall);
    fleet.world.kill("gw-1");
    fleet.put("shop-1", 9.0);
    fleet.world.run_until(SECONDS(70), is_undelivered);
    fleet.restart("gw-1");
    fleet.world.run_until(SECONDS(30), |w| !is_undelivered(w));
}

#[test]
fn the_heartbeat_stays_stopped_when_the_site_of_an_undelivered_alarm_dies() {
    let mut fleet = Fleet::with(SITES, warm(), |params| params.retain = SECONDS(3600));
    let beats = |w: &World| w.nodes["gw-1"].keeps_guarantees(w.now.wall);
    fleet.world.failing.insert("duty".to_owned());
    fleet.put("shop-1", 9.0);
    fleet.world.run_until(SECONDS(70), |w| !beats(w));
    fleet.world.kill("shop-1");
    fleet.world.pass(SECONDS(20));
    assert!(!beats(&fleet.world));
    fleet.world.failing.clear();
    fleet.world.run_until(SECONDS(70), beats);
}

#[test]
fn an_undelivered_alarm_is_sent_although_its_site_has_shut_down() {
    // The shutdown is short, so only some of its start times let a tick fall into it.
    for offset_ms in (0..1000).step_by(100) {
        let mut fleet = Fleet::with(SITES, warm(), |params| params.retain = SECONDS(3600));
        fleet.world.failing.insert("duty".to_owned());
        fleet.put("shop-1", 9.0);
        fleet.world.pass(SECONDS(20) + Duration::from_millis(offset_ms));
        fleet.world.queue.push_back(("shop-1".into(), Event::Leave));
        fleet.world.pass(SECONDS(20));
        assert!(!fleet.world.nodes["gw-1"].keeps_guarantees(fleet.world.now.wall), "offset {offset_ms}");
        fleet.world.failing.clear();
        assert_eq!(fleet.states(40), [State::Ringing], "offset {offset_ms}");
    }
}

#[test]
fn a_delivered_alarm_gets_its_end_although_the_backlog_is_merged() {
    let mut fleet = Fleet::with(SINGLE, warm_anywhere(), |params| params.retain = SECONDS(3600));
    fleet.put("gw-1", 9.0);
    assert_eq!(fleet.states(3), [State::Ringing]);
    fleet.world.failing.insert("duty".to_owned());
    fleet.put("gw-1", 1.0);
    for _ in 0..3 {
        fleet.excursions("gw-1", 400);
    }
    fleet.world.failing.clear();
    fleet.world.run_until(SECONDS(40), |w| !w.told.is_empty());
    let sent = || fleet.world.told.iter().map(|(_, it)| &it.alarm);
    assert!(sent().any(|alarm| alarm.sight.cause == Some(Cause::Overflow)));
    assert!(sent().any(|alarm| alarm.number == Some(1) && alarm.state == State::Over));
}

#[test]
fn an_orderly_restart_loses_no_excursion_and_repeats_none() {
    let both = [State::Ringing, State::Over];
    for (age, wait, expected) in [(0, 0, &both[..]), (0, 8, &both[..]), (900, 0, &both[1..])] {
        let mut fleet = Fleet::new(SINGLE, warm());
        fleet.put("gw-1", 1.0);
        for value in [9.0, 1.0] {
            fleet.put_reading("gw-1", "temp", Reading::new(value, fleet.world.now.wall - SECONDS(age)));
        }
        fleet.world.pass(SECONDS(wait));
        fleet.world.queue.push_back(("gw-1".into(), Event::Leave));
        fleet.world.pass(SECONDS(2));
        fleet.restart("gw-1");
        assert_eq!(fleet.states(20), expected, "age {age}, wait {wait}");
    }
}

#[test]
fn an_excursion_in_an_unfinished_upload_outlasts_a_crash() {
    let mut fleet = Fleet::new(SINGLE, warm());
    fleet.put("gw-1", 1.0);
    fleet.put_batch("gw-1", &[(9.0, 900), (1.0, 800)]);
    fleet.world.pass(Duration::from_millis(1500));
    fleet.restart("gw-1");
    assert_eq!(fleet.causes(20), [(Some(Cause::Above), Some(Ending::Past))]);
}

#[test]
fn an_excursion_uploaded_during_a_shutdown_is_sent_after_the_restart() {
    let mut fleet = Fleet::new(SINGLE, warm());
    fleet.put("gw-1", 1.0);
    fleet.world.queue.push_back(("gw-1".into(), Event::Leave));
    fleet.put_batch("gw-1", &[(9.0, 900), (1.0, 800)]);
    fleet.world.pass(SECONDS(2));
    fleet.restart("gw-1");
    assert_eq!(fleet.states(20), [State::Over]);
}

#[test]
fn the_expiry_of_the_warm_sensor_of_a_group_is_no_all_clear() {
    let of = |group: &str| Rule { sensor: None, group: Some(group.into()), quantity: Some("temp".into()), ..warm() };
    let disagree = Rule { above: None, when: Some(When::Disagree), ..of("main") };
    for (rule, channel) in [(of("main"), "temp"), (disagree, "temp"), (of("warmest"), "door")] {
        let mut fleet = Fleet::with(&[("main", &["gw-1", "gw-2"])], rule, |params| {
            let of = vec!["temp".into(), "door".into()];
            let warmest = DerivedRule { name: "warmest".into(), operation: Operation::Maximum, of, quantity: None };
            params.fusion =
                Rules::new(FusionParams { derived: vec![warmest], ttl_ms: 60_000, ..FusionParams::default() }).unwrap();
            params.retain = SECONDS(3600);
        });
        let put = |fleet: &mut Fleet, node: &str, channel: &str, value: f64| {
            let reading = Reading { sigma: Some(0.3), ..Reading::new(value, fleet.world.now.wall) };
            fleet.put_reading(node, channel, reading);
        };
        put(&mut fleet, "gw-2", channel, 9.0);
        for _ in 0..9 {
            put(&mut fleet, "gw-1", "temp", 1.0);
            fleet.world.pass(SECONDS(10));
            // The alarm about the group that was missing at first may be replaced.
            assert!(
                fleet.world.told.drain(..).all(|(_, it)| it.alarm.state != State::Over || it.alarm.ended.is_some())
            );
        }
        assert!(fleet.world.nodes["gw-1"].alarms().unwrap().alarms.iter().any(|it| it.is_on() && it.missing.is_some()));
        put(&mut fleet, "gw-2", channel, 1.0);
        assert_eq!(fleet.states(10), [State::Over]);
    }
}

#[test]
fn without_a_delay_a_sensor_is_silent_once_its_reading_has_expired() {
    let mut fleet = Fleet::with(SINGLE, silent(0), |params| params.retain = SECONDS(3600));
    fleet.put("gw-1", 1.0);
    assert_eq!(fleet.states(290), []);
    assert_eq!(fleet.states(20), [State::Ringing]);
}

#[test]
fn the_all_clear_for_a_group_that_was_missing_has_no_cause() {
    let mut fleet = Fleet::new(SINGLE, Rule { sensor: None, group: Some("main".into()), ..warm() });
    fleet.put("gw-1", 1.0);
    fleet.world.pass(SECONDS(10));
    let causes: Vec<_> = fleet.world.told.iter().map(|(_, it)| it.alarm.sight.cause).collect();
    assert_eq!(causes, [Some(Cause::CannotTell), None]);
}

#[test]
fn an_alarm_escalates_at_once_if_its_receivers_are_outside_their_hours() {
    let rule = Rule { escalate: vec!["boss".into()], escalate_after_ms: Some(3_600_000), ..warm() };
    let mut fleet = Fleet::with(SINGLE, rule, |params| params.alarms.sends.extend(["boss".to_owned()]));
    fleet.world.ask("gw-1", Command::OffHours { receivers: ["duty".to_owned()].into() });
    fleet.world.pass(SECONDS(5));
    fleet.put("gw-1", 9.0);
    fleet.world.pass(SECONDS(10));
    assert_eq!(fleet.world.told.iter().map(|(_, it)| it.to.as_str()).collect::<Vec<_>>(), ["boss"]);
}

#[test]
fn an_alarm_without_any_receiver_is_undelivered_until_it_is_acknowledged() {
    let mut fleet = Fleet::with(SINGLE, warm(), |params| params.alarms.sends.clear());
    let is_undelivered = |w: &World| has_undelivered_alarm(&w.nodes["gw-1"], w.now.wall);
    fleet.put("gw-1", 9.0);
    fleet.world.run_until(SECONDS(10), is_undelivered);
    fleet.world.ask("gw-1", Command::SeeAlarm { number: 1 });
    fleet.world.run_until(SECONDS(10), |w| !is_undelivered(w));
}

/// Two gateways, so that neither can tell whose clock is wrong. The follower has a sensor whose value is within the
/// limit.
fn pair_with_clocks_ahead(by: Duration) -> (Fleet, String, &'static str) {
    let mut fleet = Fleet::with(&[("main", &["gw-1", "gw-2"])], warm(), |params| {
        params.fusion = Rules::new(FusionParams { ttl_ms: 20_000, ..FusionParams::default() }).unwrap();
    });
    fleet.world.ahead = ["gw-1", "gw-2"].map(|node| (node.to_owned(), by)).into();
    fleet.world.pass(SECONDS(30));
    let leader = fleet.world.leader().unwrap();
    let follower = if leader == "gw-1" { "gw-2" } else { "gw-1" };
    fleet.put_reading(follower, "temp", Reading::new(1.0, fleet.world.now.wall + by));
    assert_eq!(fleet.states(3), []);
    (fleet, leader, follower)
}

#[test]
fn a_reading_of_a_clock_that_has_jumped_ahead_does_not_count_as_current_for_hours() {
    let (mut fleet, _, follower) = pair_with_clocks_ahead(Duration::ZERO);
    fleet.world.ahead.insert(follower.to_owned(), SECONDS(3 * 3600));
    fleet.put_reading(follower, "temp", Reading::new(1.0, fleet.world.now.wall + SECONDS(3 * 3600)));
    fleet.world.pass(SECONDS(60));
    // The follower takes its leader for dead for a moment, and sends an unconfirmed alarm too.
    fleet.world.told.retain(|(_, notification)| !notification.unconfirmed);
    assert_eq!(fleet.states(0), [State::Ringing]);
}

#[test]
fn a_leader_whose_clock_is_set_back_misses_the_sensors_that_it_refuses() {
    let (mut fleet, leader, _) = pair_with_clocks_ahead(SECONDS(3 * 3600));
    fleet.world.ahead.remove(&leader);
    assert_eq!(fleet.states(60), [State::Ringing]);
}

/// A cluster in which the start of an alarm from `gw-1` has just been answered, after `gw-2` has sent its start and its end.
fn fleet_with_an_overtaken_alarm() -> Fleet {
    let mut fleet = Fleet::with(FLAT, warm(), |params| {
        params.retain = SECONDS(3600);
        params.alarms.sends.extend((params.node.as_str() == "gw-2").then(|| "duty".to_owned()));
    });
    fleet.world.failing.insert("duty".to_owned());
    fleet.put("gw-3", 9.0);
    assert_eq!(fleet.states(40), []);
    fleet.world.hanging = Some(("gw-1".to_owned(), Vec::new()));
    fleet.world.run_until(SECONDS(120), |world| world.hanging.as_ref().is_some_and(|(_, sent)| !sent.is_empty()));
    fleet.world.failing.clear();
    fleet.world.ask("gw-2", Command::ReceiverWorks { name: "duty".to_owned() });
    fleet.put("gw-3", 1.0);
    assert_eq!(fleet.states(10), [State::Ringing, State::Over]);
    let (sender, mut unanswered) = fleet.world.hanging.take().unwrap();
    fleet.world.queue.push_back((sender, Event::Told { letter: Box::new(unanswered.remove(0)), outcome: Ok(()) }));
    fleet
}

#[test]
fn an_alarm_that_arrives_after_the_end_from_another_sender_is_ended_again() {
    assert_eq!(fleet_with_an_overtaken_alarm().states(80).last(), Some(&State::Over));
}

#[test]
fn an_alarm_that_is_ended_again_hides_no_excursion() {
    let mut fleet = fleet_with_an_overtaken_alarm();
    fleet.world.pass(SECONDS(55));
    fleet.put("gw-3", 1.0);
    assert_eq!(fleet.states(25), [State::Over]);
    fleet.put_batch("gw-3", &[(30.0, 50), (1.0, 45)]);
    fleet.world.pass(SECONDS(15));
    assert!(fleet.world.told.iter().any(|(_, it)| it.alarm.sight.value == Some(30.0)));
}

#[test]
fn an_expired_reading_that_its_gateway_repeats_does_not_end_its_silence() {
    let mut fleet = Fleet::new(FLAT, silent(200));
    let reading = Reading::new(1.0, fleet.world.now.wall);
    fleet.put_reading("gw-3", "temp", reading.clone());
    assert_eq!(fleet.states(210), [State::Ringing]);
    // The reading is recent enough for the changed rule.
    fleet.world.configure = Box::new(|params| {
        params.retain = RETAIN;
        params.alarms = AlarmParams { rules: vec![silent(400)], sends: ["duty".to_owned()].into() };
    });
    fleet.restart("gw-1");
    fleet.world.pass(SECONDS(15));
    fleet.put_reading("gw-3", "temp", reading);
    assert_eq!(fleet.states(10), []);
}

#[test]
fn an_excursion_is_notified_amid_more_readings_than_can_wait() {
    let both = [State::Ringing, State::Over];
    for (age_s, batches_before, batches_after, expected) in [(7200, 21, 0, &both[1..]), (3, 0, 3, &both[..])] {
        let mut fleet = Fleet::new(SINGLE, warm());
        let other = (Channel::new("other").unwrap(), Reading::new(1.0, fleet.world.now.wall - SECONDS(age_s)));
        let flood = |fleet: &mut Fleet, batches| {
            for _ in 0..batches {
                fleet.world.ask("gw-1", Command::Import { readings: vec![other.clone(); 10_000] });
            }
        };
        flood(&mut fleet, batches_before);
        fleet.put_batch("gw-1", &[(1.0, 0), (9.0, age_s), (1.0, age_s - 1)]);
        flood(&mut fleet, batches_after);
        assert_eq!(fleet.states(15), expected, "{age_s} s old");
    }
}

#[test]
fn the_end_comes_outside_the_hours_although_the_site_has_missed_the_receipt() {
    let mut fleet = Fleet::new(SITES, warm());
    fleet.world.tamper = Box::new(|_, to, message| (to != "shop-1").then_some(message));
    fleet.put("shop-1", 9.0);
    fleet.world.run_until(SECONDS(10), |world| !world.told.is_empty());
    fleet.world.kill("shop-1");
    fleet.world.tamper = Box::new(|_, _, message| Some(message));
    fleet.world.ask("gw-1", Command::OffHours { receivers: ["duty".to_owned()].into() });
    assert_eq!(fleet.states(200), [State::Ringing]);
    fleet.restart("gw-1");
    fleet.world.ask("gw-1", Command::OffHours { receivers: ["duty".to_owned()].into() });
    fleet.restart("shop-1");
    fleet.put("shop-1", 1.0);
    assert_eq!(fleet.states(30), [State::Over]);
}

#[test]
fn an_alarm_that_arrives_just_after_the_hours_gets_its_end_although_the_receipt_is_lost() {
    let mut fleet = Fleet::new(SITES, warm());
    fleet.world.tamper = losing_entries(|entry| entry.channel.as_str() == system::TOLD);
    fleet.world.hanging = Some(("gw-1".to_owned(), Vec::new()));
    fleet.put("shop-1", 9.0);
    fleet.world.run_until(SECONDS(10), |world| world.hanging.as_ref().is_some_and(|(_, sent)| !sent.is_empty()));
    fleet.world.ask("gw-1", Command::OffHours { receivers: ["duty".to_owned()].into() });
    fleet.world.pass(SECONDS(10));
    let (sender, mut unanswered) = fleet.world.hanging.take().unwrap();
    fleet.world.queue.push_back((sender, Event::Told { letter: Box::new(unanswered.remove(0)), outcome: Ok(()) }));
    fleet.put("shop-1", 1.0);
    assert_eq!(fleet.states(20), [State::Over]);
}

#[test]
fn a_pending_alarm_that_fires_for_the_next_excursion_does_not_hide_the_first() {
    let mut fleet = Fleet::new(&[("main", &["gw-2"])], Rule { for_ms: 12_000, ..warm() });
    fleet.world.start_in("gw-1", "main", &fleet.voters, 9);
    fleet.world.pass(SECONDS(30));
    fleet.put("gw-1", 20.0);
    assert_eq!(fleet.states(10), []);
    fleet.world.kill("gw-2");
    fleet.world.tamper = losing_entries(|entry| entry.channel.as_str() == system::MISSED);
    for value in [20.0, 20.0, 1.0, 9.0] {
        assert_eq!(fleet.states(1), []);
        fleet.put("gw-1", value);
    }
    fleet.restart("gw-2");
    fleet.world.pass(SECONDS(3));
    fleet.world.tamper = losing_entries(|_| false);
    fleet.put("gw-1", 9.0);
    fleet.world.pass(SECONDS(20));
    let sent: Vec<_> = fleet.world.told.iter().map(|(_, it)| it.alarm.sight.value).collect();
    assert!(sent.contains(&Some(20.0)) && sent.contains(&Some(9.0)), "{sent:?}");
    assert_eq!(fleet.world.told.last().unwrap().1.alarm.state, State::Ringing);
}

#[test]
fn an_excursion_keeps_its_start_although_the_lost_leader_saw_it_later() {
    let voters = ["gw-2", "gw-3", "gw-4"];
    let mut fleet = Fleet::new(&[("main", &voters)], Rule { for_ms: 12_000, ..warm() });
    fleet.world.start_in("gw-1", "main", &fleet.voters, 9);
    fleet.world.pass(SECONDS(30));
    fleet.world.tamper = losing_entries(|entry| !entry.channel.is_system());
    fleet.put("gw-1", 9.0);
    fleet.world.pass(SECONDS(5));
    fleet.world.tamper = losing_entries(|_| false);
    fleet.put("gw-1", 9.0);
    assert_eq!(fleet.states(6), []);
    fleet.world.kill(&fleet.world.leader().unwrap());
    fleet.world.pass(SECONDS(2));
    fleet.put("gw-1", 9.0);
    fleet.world.pass(SECONDS(1));
    fleet.put("gw-1", 1.0);
    assert_eq!(fleet.states(30), [State::Ringing, State::Over]);
}

#[test]
fn an_excursion_is_notified_although_the_same_leader_is_elected_again() {
    let mut fleet = Fleet::new(&[("main", &["gw-2"])], warm());
    fleet.world.start_in("gw-1", "main", &fleet.voters, 9);
    fleet.world.pass(SECONDS(30));
    fleet.world.tamper = losing_entries(|entry| !entry.channel.is_system());
    for value in [9.0, 1.0] {
        fleet.put("gw-1", value);
        fleet.world.pass(SECONDS(2));
    }
    fleet.world.tamper = losing_entries(|_| false);
    fleet.restart("gw-2");
    assert_eq!(fleet.states(30), [State::Ringing, State::Over]);
}

fn has_undelivered_alarm(node: &Node, now: Wall) -> bool {
    crate::node::alarms::has_undelivered(node.topology(), &node.alerting, now)
}

#[test]
fn an_excursion_is_notified_although_its_rule_is_committed_only_afterwards() {
    let mut fleet = Fleet::with(FLAT, warm(), |params| params.alarms.rules.clear());
    fleet.world.tamper = Box::new(|_, _, message| (!matches!(message, Message::Agreement(_))).then_some(message));
    fleet.world.configure =
        Box::new(|params| params.alarms = AlarmParams { rules: vec![warm()], sends: ["duty".to_owned()].into() });
    fleet.restart("gw-1");
    fleet.world.pass(SECONDS(3));
    // Only the sensor's gateway, which has no rule in its file, sees the excursion.
    fleet.world.kill("gw-1");
    fleet.world.kill("gw-3");
    for value in [9.0, 1.0] {
        fleet.put("gw-2", value);
        fleet.world.pass(SECONDS(2));
    }
    fleet.world.tamper = Box::new(|_, _, message| Some(message));
    fleet.restart("gw-1");
    assert_eq!(fleet.states(60), [State::Ringing, State::Over]);
}

#[test]
fn an_excursion_that_outlasts_the_handover_is_kept_until_its_alarm_is_committed() {
    let mut fleet = Fleet::new(&[("main", &["gw-2"])], warm_anywhere());
    fleet.world.start_in("gw-1", "main", &fleet.voters, 9);
    fleet.world.pass(SECONDS(30));
    fleet.world.tamper = losing_entries(|entry| !entry.channel.is_system());
    fleet.restart("gw-2");
    // The first excursion prolongs the handover. The second one begins during the first, and ends after it.
    for (channel, value, seconds) in [("temp1", 9.0, 15), ("temp2", 8.0, 2), ("temp1", 1.0, 2), ("temp2", 1.0, 20)] {
        fleet.put_reading("gw-1", channel, Reading::new(value, fleet.world.now.wall));
        fleet.world.pass(SECONDS(seconds));
    }
    let firing = fleet.world.told.iter().filter(|(_, it)| it.alarm.state == State::Ringing);
    assert_eq!(firing.map(|(_, it)| it.alarm.sight.value).collect::<Vec<_>>(), [Some(9.0), Some(8.0)]);
}

#[test]
fn a_restarted_sender_gives_a_site_time_to_reassign_its_request() {
    let mut fleet = Fleet::with(&[("hub", &THREE), ("shop", &["shop-1"])], warm(), |params| {
        params.consensus.checkpoint_interval = Duration::from_millis(500);
    });
    // Another gateway leads the hub, so that no election delays the sender.
    fleet.world.kill("gw-1");
    fleet.world.pass(SECONDS(10));
    fleet.restart("gw-1");
    fleet.world.pass(SECONDS(30));
    fleet.world.hanging = Some(("gw-1".to_owned(), Vec::new()));
    fleet.put("shop-1", 9.0);
    assert_eq!(fleet.states(5), []);
    fleet.world.hanging = None;
    fleet.restart("gw-1");
    fleet.put("gw-2", 1.0);
    fleet.world.pass(Duration::from_millis(2900));
    assert_eq!(fleet.states(0), []);
    assert_eq!(fleet.states(3), [State::Ringing]);
}

#[test]
fn a_region_is_not_back_when_its_gateway_runs_in_another() {
    let [_, lost_region] = lost_rules();
    let mut fleet = Fleet::new(SITES, lost_region);
    fleet.world.kill("shop-1");
    fleet.world.run_until(SECONDS(60), |w| !w.told.is_empty());
    assert_eq!(fleet.states(0), [State::Ringing]);
    fleet.world.start_in("shop-1", "yard", &fleet.voters, 9);
    assert_eq!(fleet.states(200), []);
}
