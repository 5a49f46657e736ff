//! The firing alarms of a site in which no gateway runs.

use super::*;

/// Replaces the built-in rule by one that does not ring during a test.
fn delay_site_lost(params: &mut Params) {
    let [_, of_regions] = lost_rules();
    params.alarms.rules.push(Rule { name: "site lost".into(), for_ms: 3_600_000, ..of_regions });
}

/// A site whose alarm has been sent to `duty`. It repeats every 100 s, and after 150 s escalates to `boss` at `gw-2`.
fn site_with_an_alarm() -> Fleet {
    let escalate = vec!["boss".into()];
    let rule = Rule { repeat_ms: Some(100_000), escalate, escalate_after_ms: Some(150_000), ..warm() };
    let mut fleet = Fleet::with(&[("hub", &THREE), ("shop", &["shop-1"])], rule, |params| {
        params.retain = SECONDS(3600);
        delay_site_lost(params);
        params.fusion = Rules::new(FusionParams { ttl_ms: 3_600_000, ..FusionParams::default() }).unwrap();
        params.alarms.sends.extend((params.node.as_str() == "gw-2").then(|| "boss".to_owned()));
    });
    fleet.put("shop-1", 9.0);
    assert_eq!(fleet.received(5), ["duty Ringing"]);
    fleet
}

impl Fleet {
    /// Like `states`, with the receivers, in alphabetical order.
    pub(super) fn received(&mut self, seconds: u64) -> Vec<String> {
        self.world.pass(SECONDS(seconds));
        let mut all: Vec<_> =
            self.world.notified.drain(..).map(|(_, it)| format!("{} {:?}", it.to, it.alarm.state)).collect();
        all.sort();
        all
    }
}

#[test]
#[ignore = "long"]
fn the_alarm_of_a_dead_site_repeats_escalates_and_ends_when_the_site_is_back() {
    let mut fleet = site_with_an_alarm();
    fleet.world.kill("shop-1");
    assert_eq!(fleet.received(90), [""; 0]);
    assert_eq!(fleet.received(50), ["duty Ringing"]);
    fleet.restart("gw-1");
    assert_eq!(fleet.received(50), ["boss Ringing"]);
    assert_eq!(fleet.received(50), ["boss Ringing", "duty Ringing"]);
    fleet.restart("shop-1");
    fleet.world.pass(SECONDS(20));
    assert!(fleet.world.notified.len() <= 2, "the site may send what is overdue at once: {:?}", fleet.world.notified);
    fleet.world.notified.clear();
    fleet.put("shop-1", 1.0);
    assert_eq!(fleet.received(300), ["boss Over", "duty Over"]);
}

#[test]
#[ignore = "long"]
fn the_alarm_of_a_dead_site_is_acknowledged_on_any_gateway_and_the_site_learns_of_it() {
    let mut fleet = site_with_an_alarm();
    fleet.world.kill("shop-1");
    fleet.world.pass(SECONDS(40));
    fleet.world.ask("gw-3", Command::AcknowledgeAlarm { lost_region: Some(region("shop")), number: 1, by: None });
    assert_eq!(fleet.world.replies.last().unwrap().2, Reply::Done);
    assert_eq!(fleet.received(300), [""; 0]);
    fleet.restart("shop-1");
    assert_eq!(fleet.received(300), [""; 0]);
    assert!(fleet.world.nodes["shop-1"].alarms().unwrap().alarms[0].seen.is_some());
}

#[test]
#[ignore = "long"]
fn the_alarm_of_a_dead_site_escalates_although_its_sender_dies_too() {
    let mut fleet = site_with_an_alarm();
    fleet.world.kill("shop-1");
    fleet.world.pass(SECONDS(40));
    fleet.world.kill("gw-1");
    assert_eq!(fleet.received(150), ["boss Ringing"]);
}

#[test]
#[ignore = "long"]
fn an_alarm_that_was_acknowledged_stays_so_when_its_site_shuts_down() {
    let mut fleet = site_with_an_alarm();
    fleet.world.ask("shop-1", Command::SeeAlarm { number: 1 });
    fleet.world.queue.push_back(("shop-1".into(), Event::Leave));
    fleet.world.pass(SECONDS(5));
    fleet.world.kill("shop-1");
    fleet.restart("gw-1");
    assert_eq!(fleet.received(400), [""; 0]);
}

#[test]
#[ignore = "long"]
fn an_alarm_that_another_sender_has_ended_is_not_repeated_when_its_site_dies() {
    let mut fleet =
        Fleet::with(&[("hub", &THREE), ("shop", &["shop-1"])], Rule { repeat_ms: Some(100_000), ..warm() }, |it| {
            it.retain = SECONDS(3600);
            delay_site_lost(it);
            it.alarms.sends.extend((it.node.as_str() == "gw-2").then(|| "duty".to_owned()));
        });
    fleet.put("shop-1", 9.0);
    assert_eq!(fleet.states(5), [State::Ringing]);
    fleet.world.kill("gw-1");
    fleet.put("shop-1", 1.0);
    assert_eq!(fleet.states(30), [State::Over]);
    fleet.restart("gw-1");
    fleet.world.pass(SECONDS(20));
    fleet.world.kill("shop-1");
    assert_eq!(fleet.states(400), []);
}

#[test]
#[ignore = "long"]
fn the_request_of_a_dead_leader_stays_void_when_its_successor_dies_too() {
    const SHOP: [&str; 3] = ["shop-1", "shop-2", "shop-3"];
    let mut fleet = Fleet::with(&[("hub", &["gw-1"]), ("shop", &SHOP)], warm(), |it| it.retain = SECONDS(86_400));
    let leader = SHOP.into_iter().find(|node| fleet.world.nodes[*node].is_leader()).unwrap();
    let sensor = SHOP.into_iter().find(|node| *node != leader).unwrap();
    // The leader dies while its request is open. Its successor requests the alarm too, and then the end.
    fleet.world.failing.insert("duty".to_owned());
    fleet.put(sensor, 9.0);
    fleet.world.pass(SECONDS(3));
    fleet.world.kill(leader);
    fleet.world.pass(SECONDS(10));
    fleet.world.failing.clear();
    assert_eq!(fleet.states(20), [State::Ringing]);
    fleet.put(sensor, 1.0);
    assert_eq!(fleet.states(20), [State::Over]);
    // After another alarm and a restart, the sender has no receipt of the first one.
    for (value, state) in [(9.0, State::Ringing), (1.0, State::Over)] {
        fleet.put(sensor, value);
        assert_eq!(fleet.states(20), [state]);
    }
    fleet.restart("gw-1");
    assert_eq!(fleet.states(30), []);
    SHOP.into_iter().for_each(|node| fleet.world.kill(node));
    assert_eq!(fleet.states(300), []);
}
