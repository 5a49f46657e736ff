//! An acknowledgement stops the repetitions and the escalation that are due, and nothing else.

use super::*;
use sensorctl_values::reading::Quality;

const NOTHING: [&str; 0] = [];

/// A rule that repeats and escalates after a minute.
fn insistent(rule: Rule) -> Rule {
    Rule { repeat_ms: Some(60_000), escalate: vec!["boss".into()], escalate_after_ms: Some(60_000), ..rule }
}

/// A cluster in which `gw-1` sends to `duty`, and the last gateway of the first region to `boss`.
fn fleet(regions: &[(&str, &[&str])], rule: Rule) -> Fleet {
    fn configure(params: &mut Params) {
        params.retain = SECONDS(3600);
        params.fusion = Rules::new(FusionParams { ttl_ms: 3_600_000, ..FusionParams::default() }).unwrap();
        let hub = params.initial_voters.values().find(|voters| voters.contains(&name("gw-1")));
        if hub.and_then(|voters| voters.last()) == Some(&params.node) {
            params.alarms.sends.insert("boss".to_owned());
        }
    }
    Fleet::with(regions, rule, configure)
}

/// A site whose alarm has been sent to `duty`, and whose uplink has failed since.
fn cut_off_site(hub: &[&str], rule: Rule) -> Fleet {
    let mut fleet = fleet(&[("hub", hub), ("shop", &["shop-1"])], insistent(rule));
    fleet.put("shop-1", 9.0);
    assert_eq!(fleet.received(5), ["duty Ringing"]);
    fleet.cut_uplink();
    fleet
}

impl Fleet {
    /// Cuts `shop-1` off, until the hub lists its alarms.
    fn cut_uplink(&mut self) {
        self.world.tamper = Box::new(|from, to, message| (from != "shop-1" && to != "shop-1").then_some(message));
        let is_listed = |world: &World| !world.nodes["gw-1"].alarms_of_lost_regions(world.now.wall).is_empty();
        self.world.run_until(SECONDS(50), is_listed);
        self.world.pass(SECONDS(2));
    }

    fn restore_uplink(&mut self) {
        self.world.tamper = Box::new(|_, _, message| Some(message));
    }

    fn acknowledge_at_hub(&mut self, node: &str) {
        let command = Command::AcknowledgeAlarm { lost_region: Some(region("shop")), number: 1, by: None };
        let request = self.world.ask(node, command);
        assert_eq!(self.world.reply(request), Some(&Reply::Done));
    }

    fn has_undelivered(&self) -> bool {
        self.world.nodes.values().any(|node| has_undelivered_alarm(node, self.world.now.wall))
    }
}

#[test]
#[ignore = "long"]
fn a_site_that_returns_gets_no_repetition_or_escalation_sent_and_only_the_duty_gets_the_all_clear() {
    let mut fleet = cut_off_site(&["gw-1"], warm());
    fleet.acknowledge_at_hub("gw-1");
    assert_eq!(fleet.received(120), NOTHING);

    fleet.restore_uplink();
    assert_eq!(fleet.received(70), NOTHING);
    assert!(!fleet.has_undelivered());
    fleet.put("shop-1", 1.0);
    assert_eq!(fleet.received(10), ["duty Over"]);
    assert_eq!(fleet.world.nodes["shop-1"].alarms().unwrap().alarms, []);
}

#[test]
#[ignore = "long"]
fn an_acknowledgement_holds_at_other_senders_and_through_restarts() {
    for (restarted, dead) in [(&["gw-1", "gw-2", "gw-3"][..], None), (&["shop-1"], None), (&[], Some("gw-2"))] {
        let mut fleet = cut_off_site(&THREE, warm());
        fleet.acknowledge_at_hub("gw-2");
        assert_eq!(fleet.received(60), NOTHING);
        for node in restarted {
            fleet.restart(node);
        }
        if let Some(node) = dead {
            fleet.world.kill(node);
        }
        assert_eq!(fleet.received(20), NOTHING, "{restarted:?} {dead:?}");

        fleet.restore_uplink();
        assert_eq!(fleet.received(70), NOTHING, "{restarted:?} {dead:?}");
        fleet.put("shop-1", 1.0);
        assert_eq!(fleet.received(10), ["duty Over"], "{restarted:?} {dead:?}");
    }
}

#[test]
#[ignore = "long"]
fn an_acknowledgement_at_a_site_that_is_cut_off_withdraws_its_requests() {
    let mut fleet = cut_off_site(&["gw-1"], warm());
    assert_eq!(fleet.received(50), ["boss Ringing", "duty Ringing"], "nobody has acknowledged it");
    fleet.world.ask("shop-1", Command::SeeAlarm { number: 1 });
    fleet.restore_uplink();
    assert_eq!(fleet.received(30), NOTHING);

    fleet.put("shop-1", 1.0);
    assert_eq!(fleet.received(10), ["boss Over", "duty Over"]);
}

#[test]
#[ignore = "long"]
fn an_all_clear_and_a_new_excursion_during_the_cut_are_sent() {
    let room = Rule { group: Some("shop".into()), ..warm_room() };
    let cases = [(&[1.0][..], &["duty Over"][..]), (&[1.0, 9.0], &["duty Over", "duty Ringing"])];
    for (rule, (values, expected)) in [warm(), room].iter().flat_map(|rule| cases.map(|case| (rule, case))) {
        let mut fleet = cut_off_site(&["gw-1"], rule.clone());
        fleet.acknowledge_at_hub("gw-1");
        assert_eq!(fleet.received(60), NOTHING);
        for value in values {
            fleet.put("shop-1", *value);
            fleet.world.pass(SECONDS(3));
        }

        fleet.restore_uplink();
        assert_eq!(fleet.received(30), expected, "{rule:?}");
        let alarms = &fleet.world.nodes["shop-1"].alarms().unwrap().alarms;
        assert!(alarms.iter().all(|alarm| alarm.is_firing() && alarm.seen.is_none()), "{alarms:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_manager_who_was_notified_before_the_acknowledgement_gets_the_all_clear() {
    for ends_during_cut in [false, true] {
        let mut fleet = cut_off_site(&["gw-1"], warm());
        assert_eq!(fleet.received(50), ["boss Ringing", "duty Ringing"]);
        fleet.acknowledge_at_hub("gw-1");
        assert_eq!(fleet.received(60), NOTHING);

        fleet.restore_uplink();
        if !ends_during_cut {
            assert_eq!(fleet.received(30), NOTHING);
        }
        fleet.put("shop-1", 1.0);
        assert_eq!(fleet.received(30), ["boss Over", "duty Over"], "{ends_during_cut}");
    }
}

#[test]
#[ignore = "long"]
fn a_further_problem_during_the_cut_is_sent_and_the_known_one_is_not() {
    for (problems, expected) in [(&["disk"][..], &[][..]), (&["disk", "clock"], &["boss Ringing", "duty Ringing"])] {
        let mut fleet = fleet(&SITES[..2], insistent(gateways(When::Unhealthy)));
        let report = |fleet: &mut Fleet, problems: &[&str]| {
            fleet.world.queue.push_back(("shop-1".into(), problems_event(problems)));
        };
        report(&mut fleet, &["disk"]);
        assert_eq!(fleet.received(50), ["duty Ringing"]);
        fleet.cut_uplink();
        fleet.acknowledge_at_hub("gw-1");
        report(&mut fleet, problems);
        assert_eq!(fleet.received(50), NOTHING);

        fleet.restore_uplink();
        assert_eq!(fleet.received(25), expected);
    }
}

#[test]
#[ignore = "long"]
fn the_loss_of_the_value_during_the_cut_is_sent_to_the_duty() {
    let mut fleet = cut_off_site(&["gw-1"], warm());
    fleet.acknowledge_at_hub("gw-1");
    let failed = Reading { value: None, quality: Quality::Bad, ..Reading::new(0.0, fleet.world.now.wall) };
    fleet.put_reading("shop-1", "temp", failed);
    assert_eq!(fleet.received(60), NOTHING);

    fleet.restore_uplink();
    assert_eq!(fleet.received(30), ["duty Ringing"]);
}

#[test]
#[ignore = "long"]
fn an_acknowledgement_expires_whether_or_not_the_site_is_back() {
    for is_back in [false, true] {
        let mut fleet = cut_off_site(&["gw-1"], Rule { seen_for_ms: Some(120_000), ..warm() });
        fleet.acknowledge_at_hub("gw-1");
        assert_eq!(fleet.received(60), NOTHING);
        if is_back {
            fleet.restore_uplink();
        }
        assert_eq!(fleet.received(55), NOTHING);
        assert!(fleet.received(10).contains(&"duty Ringing".to_owned()), "{is_back}");
    }
}

#[test]
fn failing_receivers_get_their_first_message_after_an_acknowledgement_and_no_repetition_or_escalation() {
    for has_got_first in [false, true] {
        let mut fleet = fleet(SINGLE, insistent(warm()));
        fleet.put("gw-1", 9.0);
        if has_got_first {
            assert_eq!(fleet.received(5), ["duty Ringing"]);
        }
        fleet.world.failing = ["duty".to_owned(), "boss".to_owned()].into();
        assert_eq!(fleet.received(80), NOTHING);
        fleet.world.ask("gw-1", Command::SeeAlarm { number: 1 });
        fleet.world.pass(SECONDS(2));

        fleet.world.failing.clear();
        assert_eq!(fleet.received(60), if has_got_first { &[][..] } else { &["duty Ringing"] });
        assert!(!fleet.has_undelivered());
        fleet.put("gw-1", 1.0);
        assert_eq!(fleet.received(10), ["duty Over"]);
    }
}

#[test]
#[ignore = "long"]
fn an_escalation_that_is_under_way_at_the_acknowledgement_gets_its_all_clear() {
    for (regions, node) in [(SINGLE, "gw-1"), (&SITES[..2], "shop-1")] {
        let mut fleet = fleet(regions, Rule { repeat_ms: None, ..insistent(warm()) });
        fleet.put(node, 9.0);
        assert_eq!(fleet.received(5), ["duty Ringing"]);
        fleet.world.hanging = Some(("gw-1".to_owned(), Vec::new()));
        fleet.world.pass(SECONDS(60));
        fleet.world.ask(node, Command::SeeAlarm { number: 1 });
        fleet.world.pass(SECONDS(3));

        let (_, mut unanswered) = fleet.world.hanging.take().unwrap();
        let notification = Box::new(unanswered.pop().unwrap());
        fleet.world.queue.push_back(("gw-1".into(), Event::Notified { notification, outcome: Ok(()) }));
        assert_eq!(fleet.received(5), NOTHING);
        fleet.put(node, 1.0);
        assert_eq!(fleet.received(10), ["boss Over", "duty Over"], "{node}");
    }
}

#[test]
#[ignore = "long"]
fn the_report_of_a_former_leader_does_not_take_an_acknowledgement_back() {
    const SHOP: [&str; 3] = ["shop-1", "shop-2", "shop-3"];
    let mut fleet = fleet(&[("hub", &["gw-1"]), ("shop", &SHOP)], insistent(warm()));
    let leader = |fleet: &Fleet| {
        SHOP.into_iter().find(|node| fleet.world.nodes.get(*node).is_some_and(Node::is_leader)).unwrap()
    };
    let former = leader(&fleet);
    fleet.put(SHOP.into_iter().find(|node| *node != former).unwrap(), 9.0);
    assert_eq!(fleet.received(5), ["duty Ringing"]);
    fleet.world.kill(former);
    fleet.world.pass(SECONDS(10));
    let next = leader(&fleet);
    fleet.world.ask(next, Command::SeeAlarm { number: 1 });
    fleet.world.pass(SECONDS(3));

    // The power returns for a moment, in which the gateway that knows of the acknowledgement replaces its report.
    for node in SHOP {
        fleet.world.kill(node);
    }
    fleet.restart(next);
    fleet.world.pass(SECONDS(5));
    fleet.world.kill(next);
    assert_eq!(fleet.received(120), NOTHING);
}
