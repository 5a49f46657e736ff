//! The built-in rule for lost regions.

use super::*;

/// The rules and regions of the messages that the receiver gets within this time.
fn told(fleet: &mut Fleet, seconds: u64) -> Vec<String> {
    fleet.world.pass(SECONDS(seconds));
    let messages = fleet.world.notified.drain(..).map(|(_, it)| it.alarm);
    let mut all = Vec::from_iter(messages.map(|alarm| format!("{} {} {:?}", alarm.rule, alarm.about, alarm.state)));
    all.sort();
    all
}

fn on_regions(name: &str, pattern: &str) -> Rule {
    Rule { name: name.into(), region: Some(pattern.into()), when: Some(When::Lost), ..Rule::default() }
}

#[test]
#[ignore = "long"]
fn a_dead_site_rings_once_after_five_minutes_without_any_rule() {
    let mut fleet = Fleet::with(SITES, warm(), |params| {
        params.retain = SECONDS(3600);
        params.alarms.rules.clear();
    });
    fleet.world.kill("shop-1");
    assert_eq!(told(&mut fleet, 295), [""; 0]);
    assert_eq!(told(&mut fleet, 60), ["site lost shop Ringing"]);
    fleet.restart("shop-1");
    assert_eq!(told(&mut fleet, 60), ["site lost shop Over"]);
}

#[test]
#[ignore = "long"]
fn it_watches_the_regions_that_no_other_rule_does_and_a_rule_of_its_name_replaces_it() {
    for (rule, expected) in [
        (on_regions("Laden fällt aus", "sh*"), &["Laden fällt aus shop Ringing", "site lost yard Ringing"][..]),
        (on_regions("site lost", "*"), &["site lost shop Ringing", "site lost yard Ringing"]),
        (on_regions("site lost", "shop"), &["site lost shop Ringing"]),
    ] {
        let mut fleet = Fleet::retaining(SITES, rule);
        fleet.world.kill("shop-1");
        fleet.world.kill("yard-1");
        assert_eq!(told(&mut fleet, 360), expected);
    }
}

#[test]
fn a_flat_cluster_lacks_it() {
    for (regions, count) in [(SINGLE, 0), (SITES, 1)] {
        let rules = Fleet::new(regions, warm()).world.nodes["gw-1"].alarm_rules();
        assert_eq!(rules.iter().filter(|rule| rule.is_built_in()).count(), count);
    }
}
