//! Alarms of several regions.

use super::*;
use crate::data::alarm::rule::{Rule, When};
use crate::data::ledger::rules::{ALARM, GROUP, RuleSet, Table};
use crate::interface::params::AlarmParams;

/// Regions of one node each. The first has the rules, and can notify `duty`.
fn regions(names: &[&str], rule: Rule) -> World {
    let region = |text: &str| RegionId::new(text).unwrap();
    let voters: BTreeMap<_, _> = names.iter().map(|home| (region(home), vec![name(home)])).collect();
    let mut world = World::new(&[]);
    for (i, home) in names.iter().enumerate() {
        let mut params = params_of(home, home);
        params.bootstrap = names.iter().map(|node| (*node).into()).collect();
        params.initial_voters = voters.clone();
        if i == 0 {
            params.alarms = AlarmParams { rules: vec![rule.clone()], sends: ["duty".to_owned()].into() };
        }
        world.start_with(home, params, i as u128 + 1);
    }
    world.run_until(SECONDS(120), |w| names.iter().all(|node| w.committed(node) >= Some(Index(1))));
    world
}

/// The notifications sent: the alarm, and the number of its message.
fn notified(world: &World) -> Vec<(String, u64)> {
    let mut notified: Vec<_> =
        world.notified.iter().map(|(_, notification)| (notification.id.clone(), notification.alarm.revision)).collect();
    notified.sort();
    notified
}

#[test]
fn a_region_delegates_notifications_without_confusing_alarm_numbers() {
    let rule = Rule { name: "warm".into(), sensor: Some("temp".into()), above: Some(5.0), ..Rule::default() };
    let mut world = regions(&["a", "b"], rule);
    for (node, value) in [("a", 9.0), ("b", 9.0), ("a", 3.0), ("b", 3.0)] {
        let readings = vec![(Channel::new("temp").unwrap(), Reading::new(value, world.now.wall))];
        let before = world.notified.len();
        world.ask(node, Command::Put { readings, ack: Ack::Memory });
        world.run_until(SECONDS(60), |w| w.notified.len() > before);
    }
    let is_over = |w: &World, node: &str| w.nodes[node].alarms().is_some_and(|alarms| alarms.alarms.is_empty());
    world.run_until(SECONDS(60), |w| is_over(w, "a") && is_over(w, "b"));
    let expected = [("a:1", 1), ("a:1", 2), ("b:1", 1), ("b:1", 2)];
    assert_eq!(notified(&world), expected.map(|(id, revision)| (id.to_owned(), revision)));
    assert!(world.notified.iter().all(|(by, _)| by == "a"), "only a has a way to notify somebody");
    let asks = |w: &World| {
        w.nodes["b"].replica().of_channel(system::DELEGATIONS).any(|(_, e)| e.value.as_str().contains("duty"))
    };
    world.run_until(SECONDS(60), |w| !asks(w));
}

#[test]
fn another_region_notifies_of_a_regions_loss_and_return() {
    let rule = || Rule { name: "gone".into(), region: Some("*".into()), when: Some(When::Lost), ..Rule::default() };
    for names in [["a", "b"].as_slice(), &["a", "b", "c"]] {
        let mut world = regions(names, rule());
        world.kill("b");
        world.run_until(SECONDS(60), |w| !w.notified.is_empty());
        let (by, notification) = world.notified[0].clone();
        assert_eq!(
            (by.as_str(), notification.id.as_str(), notification.alarm.about.other_region.as_deref()),
            ("a", "a:1", Some("b"))
        );
        let voters = names.iter().map(|home| (RegionId::new(home).unwrap(), vec![name(home)])).collect();
        world.restart_in("b", "b", &voters);
        world.run_until(SECONDS(60), |w| w.notified.len() > 1);
        assert_eq!(notified(&world), [("a:1".to_owned(), 1), ("a:1".to_owned(), 2)]);
    }
}

#[test]
fn notifications_are_sent_without_a_majority_and_again_with_one() {
    let rule = Rule { name: "warm".into(), sensor: Some("temp".into()), above: Some(5.0), ..Rule::default() };
    let voters: BTreeMap<_, _> = [(RegionId::new("main").unwrap(), THREE.map(name).to_vec())].into();
    let mut world = World::new(&[]);
    for (i, node) in THREE.iter().enumerate() {
        let mut params = params_of(node, "main");
        params.bootstrap = THREE.map(Into::into).to_vec();
        params.initial_voters = voters.clone();
        params.alarms = AlarmParams { rules: vec![rule.clone()], sends: ["duty".to_owned()].into() };
        world.start_with(node, params, i as u128 + 1);
    }
    world.run_until(SECONDS(60), |w| THREE.iter().all(|node| w.committed(node) >= Some(Index(1))));
    world.kill("gw-2");
    world.kill("gw-3");
    let readings = vec![(Channel::new("temp").unwrap(), Reading::new(9.0, world.now.wall))];
    world.ask("gw-1", Command::Put { readings, ack: Ack::Memory });
    world.run_until(SECONDS(60), |w| !w.notified.is_empty());
    let shown = world.nodes["gw-1"].alarms().unwrap().alarms[0].clone();
    assert_eq!((shown.rule.as_str(), shown.number), ("warm", None));
    let later = world.now.mono + SECONDS(60);
    world.run_until(SECONDS(61), |w| w.now.mono >= later);
    world.restart_in("gw-2", "main", &voters);
    world.run_until(SECONDS(60), |w| w.notified.len() > 1);
    let notified: Vec<_> =
        world.notified.iter().map(|(_, notification)| (notification.unconfirmed, notification.id.as_str())).collect();
    assert_eq!(notified, [(true, ""), (false, "1")]);
}

#[test]
fn of_more_messages_than_an_entry_can_name_each_is_sent_once_and_noted() {
    let rule = Rule { name: "warm".into(), sensor: Some("**".into()), above: Some(5.0), ..Rule::default() };
    let mut params = params_of("a", "main");
    let readers: Vec<String> = (0..3).map(|i| format!("{i}{}", "-on-duty".repeat(12))).collect();
    params.alarms = AlarmParams { rules: vec![rule], sends: readers.iter().cloned().collect() };
    params.initial_voters = [(RegionId::new("main").unwrap(), vec![name("a")])].into();
    let mut world = World::new(&[]);
    world.start_with("a", params, 1);
    world.run_until(SECONDS(60), |w| w.committed("a") >= Some(Index(1)));
    let reading = |i: u64| (Channel::new(&format!("s/{i}")).unwrap(), Reading::new(9.0, world.now.wall));
    let readings = (0..300).map(reading).collect();
    world.ask("a", Command::Put { readings, ack: Ack::Memory });
    let is_valid =
        |w: &World| w.nodes["a"].replica().of_channel(system::RECEIPTS).all(|(_, entry)| entry.value.check().is_ok());
    let is_noted = |w: &World| {
        assert!(is_valid(w), "others refuse an entry that is too long");
        let alarms = w.nodes["a"].alarms().map(|alarms| alarms.alarms.as_slice()).unwrap_or_default();
        alarms.len() == 300
            && alarms.iter().all(|alarm| {
                alarm.deliveries.len() == 3 && alarm.deliveries.values().all(|delivery| delivery.at.is_some())
            })
    };
    world.run_until(SECONDS(120), is_noted);
    assert_eq!(world.notified.len(), 900);
}

#[test]
fn a_subsecond_excursion_fires_and_resolves() {
    let rule = Rule { name: "open".into(), sensor: Some("door".into()), above: Some(0.5), ..Rule::default() };
    let mut world = regions(&["a"], rule);
    let later = world.now.mono + SECONDS(3);
    world.run_until(SECONDS(60), |w| w.now.mono >= later);
    for value in [1.0, 0.0] {
        let readings = vec![(Channel::new("door").unwrap(), Reading::new(value, world.now.wall))];
        world.ask("a", Command::Put { readings, ack: Ack::Memory });
    }
    world.run_until(SECONDS(60), |w| w.notified.len() == 2);
    let values: Vec<_> = world.notified.iter().map(|(_, notification)| notification.alarm.observation.value).collect();
    assert_eq!(values, [Some(1.0), Some(0.0)]);
}

#[test]
fn agreed_rules_reach_a_region_that_was_away_and_fire_only_where_their_group_is() {
    spread_rules(|set| set);
}

#[test]
fn rules_that_are_named_by_hash_spread_and_last_in_the_same_way() {
    spread_rules(RuleSet::with_body);
}

fn spread_rules(carried: fn(RuleSet) -> RuleSet) {
    let names = ["a", "b", "c"];
    let old = Rule { name: "warm".into(), group: Some("cold".into()), above: Some(99.0), ..Rule::default() };
    let mut world = regions(&names, old);
    let voters = names.iter().map(|home| (RegionId::new(home).unwrap(), vec![name(home)])).collect();
    let leader = |w: &World| names.into_iter().find(|node| w.nodes[*node].top().is_some_and(|top| top.is_settled()));
    world.run_until(SECONDS(60), |w| leader(w).is_some());
    let leader = leader(&world).unwrap();
    let away = if leader == "c" { "b" } else { "c" };
    world.kill(away);
    let table = |kind: &str, keys: &str| Table {
        kind: kind.into(),
        regions: Default::default(),
        keys: serde_json::from_str(keys).unwrap(),
        saved: None,
    };
    let tables = vec![
        table(GROUP, r#"{"name":"cold","channels":["temp"]}"#),
        table(ALARM, r#"{"name":"warm","group":"cold","above":5}"#),
    ];
    let set =
        std::sync::Arc::new(carried(RuleSet::default().next(tables, world.now.wall, String::new(), String::new())));
    for _ in 0..2 {
        world.ask(leader, Command::ApplyRules { set: set.clone() });
    }
    world.run_until(SECONDS(15), |w| w.nodes.values().all(|node| node.rules_in_use().number == 1));
    let replies: Vec<&Reply> = world.replies.iter().map(|(.., reply)| reply).collect();
    assert!(replies.contains(&&Reply::Done));
    assert!(replies.contains(&&Reply::Refused { why: RefusedCommand::RulesChanged }));

    world.restart_in(away, away, &voters);
    world.run_until(SECONDS(60), |w| w.nodes[away].rules_in_use().number == 1);
    world.kill(away);
    world.restart_in(away, away, &voters);
    assert!(world.nodes[away].fusion_rules().rule_of("cold").is_some(), "from its disk, before anything is heard");
    let readings = vec![(Channel::new("temp").unwrap(), Reading::new(9.0, world.now.wall))];
    world.ask("a", Command::Put { readings, ack: Ack::Memory });
    let later = world.now.mono + SECONDS(20);
    world.run_until(SECONDS(60), |w| w.now.mono >= later);
    assert_eq!(notified(&world), [("a:1".to_owned(), 1)]);
}
