//! A silence covers its subjects whoever reports them, and nothing else.

use super::readers::{READERS, led_by_first, of_probe, report};
use super::*;
use crate::data::alarm::silence::Silence;
use crate::data::ledger::rules::RuleSet;
use crate::data::roster::Setting;
use crate::node::tests::site_links::Chain;

impl Fleet {
    /// Silences all rules from now on.
    fn silence(&mut self, home: Option<&str>, about: Option<&str>, seconds: u64) {
        let from = self.world.now.wall;
        let mut set = RuleSet::default().next(Vec::new(), from, String::new(), String::new());
        set.silences.push(Silence {
            alarm: "*".into(),
            about: about.map(str::to_owned),
            region: home.map(region),
            from,
            until: from + SECONDS(seconds),
            ..Silence::default()
        });
        let hub = if self.world.nodes.contains_key("gw-1") { "gw-1" } else { "hub1" };
        self.world.insist(hub, &Command::ApplyRules { set: set.into() });
        self.world.pass(SECONDS(5));
    }

    /// Like `states`, with the subjects, in alphabetical order.
    fn subjects(&mut self, seconds: u64) -> Vec<String> {
        self.world.pass(SECONDS(seconds));
        let notified = self.world.notified.drain(..);
        let mut all: Vec<_> = notified.map(|(_, it)| format!("{} {:?}", it.alarm.about, it.alarm.state)).collect();
        all.sort();
        all
    }
}

/// A fleet that watches its gateways and regions.
fn watched(regions: &[(&str, &[&str])]) -> Fleet {
    Fleet::with(regions, gateways(When::Lost), |params| {
        if params.node.as_str() == "gw-1" {
            let [_, regions] = lost_rules();
            params.alarms.rules.push(Rule { name: "region".into(), ..regions });
        }
    })
}

#[test]
#[ignore = "long"]
fn a_silenced_site_that_is_switched_off_is_reported_when_its_silence_ends_and_another_site_at_once() {
    let mut fleet = watched(SITES);
    fleet.silence(Some("shop"), None, 150);
    fleet.world.kill("shop-1");
    fleet.world.kill("yard-1");
    // The entries that say where a gateway belongs expire meanwhile.
    assert_eq!(fleet.subjects(130), ["yard Ringing", "yard-1 Ringing"]);
    assert_eq!(fleet.subjects(30), ["shop Ringing", "shop-1 Ringing"]);
}

#[test]
fn the_silence_of_a_site_hides_nothing_that_the_hub_reports_about_itself() {
    let mut fleet = watched(&[("hub", &THREE), ("shop", &["shop-1"])]);
    fleet.silence(Some("shop"), None, 600);
    fleet.world.kill("shop-1");
    fleet.world.kill("gw-3");
    assert_eq!(fleet.subjects(30), ["gw-3 Ringing"]);
}

#[test]
#[ignore = "long"]
fn the_silence_of_the_hub_hides_no_dead_site_but_its_own_gateways() {
    for about in [None, Some("*"), Some("shop*")] {
        let mut fleet = watched(&[("hub", &THREE), ("shop", &["shop-1"])]);
        fleet.silence(Some("hub"), about, 600);
        fleet.world.kill("shop-1");
        if about != Some("shop*") {
            fleet.world.kill("gw-3");
        }
        assert_eq!(fleet.subjects(35), ["shop Ringing", "shop-1 Ringing"], "{about:?}");
    }
}

#[test]
fn a_silence_with_the_reporters_region_covers_the_subject_that_it_names_exactly() {
    for (about, expected) in [("shop", "shop-1 Ringing"), ("shop-1", "shop Ringing")] {
        let mut fleet = watched(&SITES[..2]);
        fleet.silence(Some("hub"), Some(about), 600);
        fleet.world.kill("shop-1");
        assert_eq!(fleet.subjects(35), [expected]);
    }
}

#[test]
#[ignore = "long"]
fn a_silenced_site_stays_quiet_about_its_lost_hub_unless_it_has_a_vote() {
    let lost = &["hub Ringing", "hub1 Ringing"][..];
    for (silenced, votes, expected) in [("a", false, &[][..]), ("b", false, lost), ("a", true, lost)] {
        let mut chain = Chain::new(1, |params| {
            if params.node.as_str() == "a1" {
                let [gateways, regions] = lost_rules();
                let rules =
                    vec![Rule { gateway: Some("hub1".into()), ..gateways }, Rule { name: "region".into(), ..regions }];
                params.alarms = AlarmParams { rules, sends: ["duty".to_owned()].into() };
            }
        });
        chain.join(&["a", "b"], 1);
        let mut fleet = Fleet { world: chain.world, voters: BTreeMap::new() };
        let (token, grant) = fleet.world.nodes["hub1"].roster().setting_note(Setting::Votes(&region("a")), votes);
        fleet.world.insist("hub1", &Command::Grant { token, grant });
        fleet.world.pass(SECONDS(20));

        fleet.silence(Some(silenced), None, 600);
        fleet.world.kill("hub1");
        fleet.world.kill("b1");
        assert_eq!(fleet.subjects(60), expected, "{silenced} is silenced, and a votes: {votes}");
    }
}

#[test]
#[ignore = "long"]
fn a_gateway_that_stays_off_after_the_maintenance_of_its_site_is_reported_once() {
    let mut fleet = watched(&[("hub", &["gw-1"]), ("shop", &["shop-1", "shop-2", "shop-3"])]);
    fleet.silence(Some("shop"), None, 90);
    fleet.world.kill("shop-2");
    fleet.world.kill("shop-3");
    assert_eq!(fleet.subjects(30), [""; 0]);
    fleet.restart("shop-2");
    assert_eq!(fleet.subjects(45), [""; 0]);
    assert_eq!(fleet.subjects(30), ["shop-3 Ringing"]);
}

#[test]
fn the_silence_of_a_sensor_covers_its_other_reader_and_a_glob_for_one_gateway_does_not() {
    for (about, expected) in [("gw-2:temp", &[][..]), ("gw-2:*", &["gw-3:temp Ringing"])] {
        let mut fleet = led_by_first(warm());
        report(&mut fleet, &READERS, 1.0);
        fleet.silence(Some("main"), Some(about), 600);
        fleet.world.kill("gw-2");
        report(&mut fleet, &["gw-3"], 9.0);
        assert_eq!(fleet.subjects(20), expected, "{about}");
    }
}

#[test]
fn the_silence_of_a_sensor_covers_an_excursion_that_its_other_reader_has_found_between_two_evaluations() {
    let mut fleet = led_by_first(warm());
    report(&mut fleet, &READERS, 1.0);
    fleet.silence(None, Some("gw-2:temp"), 600);
    report(&mut fleet, &["gw-3"], 9.0);
    report(&mut fleet, &["gw-3"], 1.5);
    assert_eq!(fleet.subjects(20), [""; 0]);
}

#[test]
fn the_silence_of_a_sensor_does_not_cover_another_with_the_same_channel() {
    for devices in [[None, None], [Some("probe"), Some("other probe")]] {
        let mut fleet = led_by_first(warm());
        fleet.silence(Some("main"), Some("gw-2:temp"), 600);
        for (node, device) in READERS.into_iter().zip(devices) {
            let reading = Reading { device: device.map(Into::into), ..Reading::new(9.0, fleet.world.now.wall) };
            fleet.put_reading(node, "temp", reading);
        }
        assert_eq!(fleet.subjects(10), ["gw-3:temp Ringing"], "{devices:?}");
    }
}

#[test]
fn the_silence_of_a_sensor_does_not_cover_a_device_with_the_same_name_in_another_region() {
    let mut fleet = Fleet::retaining(&SITES[..2], warm());
    fleet.silence(None, Some("shop-1:temp"), 600);
    for node in ["shop-1", "gw-1"] {
        fleet.put_reading(node, "temp", of_probe(9.0, fleet.world.now.wall));
        fleet.world.pass(SECONDS(5));
    }
    assert_eq!(fleet.subjects(5), ["gw-1:temp Ringing"]);
}

#[test]
fn the_silence_of_a_sensor_does_not_cover_another_quantity_of_its_device() {
    let mut fleet = led_by_first(warm());
    let reading = Reading { device: Some("probe".into()), ..Reading::new(9.0, fleet.world.now.wall) };
    fleet.put_reading("gw-2", "humidity", reading.clone());
    fleet.silence(Some("main"), Some("gw-2:humidity"), 600);

    fleet.put_reading("gw-3", "temp", reading);
    assert_eq!(fleet.subjects(10), ["gw-3:temp Ringing"]);
}
