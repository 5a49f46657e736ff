use super::*;
use crate::data::alarm::losses::NO_LOSSES;
use crate::data::alarm::rule::{Rule, When};
use sensorctl_fusion::derived::{DerivedRule, Operation};
use sensorctl_fusion::params::{FusionParams, GroupRule, Rules};
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::time::Wall;

const NOW: Wall = Wall::from_millis(1_700_000_000_000);

fn reading(node: &str, channel: &str, value: f64, age_s: u64) -> (Key, Reading) {
    let time = Wall::from_millis(NOW.as_millis() - age_s * 1000);
    let key = Key::new(NodeId::new(node).unwrap(), Channel::new(channel).unwrap());
    (key, Reading { sigma: Some(0.1), unit: Some("°C".into()), ..Reading::new(value, time) })
}

/// The verdict and the cause that one rule finds for each subject.
fn seen(rule: Rule, readings: &[(Key, Reading)]) -> Vec<(String, Verdict, Option<Cause>)> {
    let cold = GroupRule { name: "cold".into(), channels: vec!["cold/**".into()], ..GroupRule::default() };
    let rules = Rules::new(FusionParams { groups: vec![cold], ..FusionParams::default() }).unwrap();
    let gateways = BTreeMap::from([(NodeId::new("gw-1").unwrap(), false), (NodeId::new("gw-2").unwrap(), true)]);
    let region = RegionId::new("main").unwrap();
    let regions = [("bremen", true), ("main", false), ("ulm", false)];
    let regions = regions.map(|(name, is_lost)| (RegionId::new(name).unwrap(), is_lost)).into();
    let scene = Scene {
        at: NOW,
        region: &region,
        rules: &rules,
        readings,
        gateways: &gateways,
        regions: &regions,
        losses: &NO_LOSSES,
    };
    let checked = Rule { name: "n".into(), ..rule }.check().unwrap();
    let found = evaluate(&[checked], &scene).into_iter();
    found.map(|((_, about), finding)| (about.to_string(), finding.verdict, finding.observation.cause)).collect()
}

fn one(text: &str, verdict: Verdict, cause: Option<Cause>) -> Vec<(String, Verdict, Option<Cause>)> {
    vec![(text.to_owned(), verdict, cause)]
}

#[test]
fn a_group_is_compared_by_its_estimate_and_is_never_right_without_one() {
    let rule = || Rule { group: Some("*".into()), above: Some(5.0), until: Some(4.5), ..Rule::default() };
    let three =
        |value: f64, age: u64| ["gw-1", "gw-2", "gw-3"].map(|node| reading(node, "cold/temp", value, age)).to_vec();
    assert_eq!(seen(rule(), &three(5.3, 1)), one("cold temp", Verdict::Wrong, Some(Cause::Above)));
    assert_eq!(seen(rule(), &three(4.7, 1)), one("cold temp", Verdict::Between, None));
    assert_eq!(seen(rule(), &three(4.4, 1)), one("cold temp", Verdict::Right, None));
    assert_eq!(seen(rule(), &three(4.4, 4000)), one("cold temp", Verdict::Wrong, Some(Cause::CannotTell)));
    let torn = [1.0, 9.0].map(|value| reading(&format!("gw-{value}"), "cold/temp", value, 1));
    assert_eq!(seen(rule(), &torn), one("cold temp", Verdict::Wrong, Some(Cause::CannotTell)));
    let disagree = Rule { group: Some("cold".into()), when: Some(When::Disagree), ..Rule::default() };
    assert_eq!(seen(disagree.clone(), &torn), one("cold temp", Verdict::Wrong, Some(Cause::Disagree)));
    assert_eq!(seen(disagree, &three(9.0, 1)), one("cold temp", Verdict::Right, None));
}

#[test]
fn sensors_that_contradict_each_other_on_one_side_of_the_limit_are_compared_with_it() {
    let rule = || Rule { group: Some("cold".into()), above: Some(-15.0), ..Rule::default() };
    let pair = |a, b| [reading("gw-1", "cold/temp", a, 1), reading("gw-2", "cold/temp", b, 1)];
    assert_eq!(seen(rule(), &pair(-22.0, -18.0)), one("cold temp", Verdict::Right, None));
    assert_eq!(seen(rule(), &pair(2.0, 6.0)), one("cold temp", Verdict::Wrong, Some(Cause::Above)));
    assert_eq!(seen(rule(), &pair(-18.0, -12.0)), one("cold temp", Verdict::Wrong, Some(Cause::CannotTell)));
}

#[test]
fn a_failed_sensor_without_a_unit_does_not_ring_for_a_healthy_group() {
    let rule = || Rule { group: Some("cold".into()), above: Some(8.0), ..Rule::default() };
    let mut all = ["gw-1", "gw-2", "gw-3", "gw-4"].map(|node| reading(node, "cold/temp", 4.0, 1));
    all[3].1 = Reading { value: None, quality: Quality::Bad, ..Reading::new(0.0, NOW) };
    assert_eq!(seen(rule(), &all), one("cold temp", Verdict::Right, None));
    assert_eq!(seen(rule(), &all[3..]), one("cold temp", Verdict::Wrong, Some(Cause::CannotTell)));
}

#[test]
fn a_value_that_is_back_before_the_next_look_is_found_by_rules_without_delay() {
    let of_sensor = Rule { name: "s".into(), sensor: Some("door".into()), above: Some(0.5), ..Rule::default() };
    let of_group = Rule { name: "g".into(), sensor: None, group: Some("main".into()), ..of_sensor.clone() };
    let delayed = Rule { for_ms: 5000, ..of_sensor.clone() };
    let checked = [of_sensor, of_group, delayed].map(|rule| rule.check().unwrap());
    let (region, rules) = (RegionId::new("main").unwrap(), Rules::default());
    let (gateways, regions) = (&BTreeMap::new(), &BTreeMap::new());
    let scene = Scene { at: NOW, region: &region, rules: &rules, readings: &[], gateways, regions, losses: &NO_LOSSES };
    let changes = [0.0, 1.0, 0.0].map(|value| reading("gw-1", "door", value, 0));
    let found = excursions(
        &IndexedRules::new(checked[..].into()),
        &scene,
        Some(&mut scene.groups(&checked)),
        &changes,
        &BTreeSet::new(),
    )
    .into_iter();
    let found: Vec<_> = found.map(|((at, _), finding)| (at, finding.observation.value)).collect();
    assert_eq!(found, [(0, Some(1.0)), (1, Some(1.0))]);
}

#[test]
fn gateways_with_the_same_channel_are_found_by_the_name_of_their_region_alone() {
    let lobby = ["gw-1", "gw-2"].map(|node| reading(node, "temp", 9.0, 1));
    let of = |group: &str| Rule { group: Some(group.into()), above: Some(5.0), ..Rule::default() };
    assert_eq!(seen(of("main"), &lobby), one("main temp", Verdict::Wrong, Some(Cause::Above)));
    assert_eq!(seen(of("*"), &lobby), []);
}

#[test]
fn a_sensor_is_silent_since_its_last_word() {
    let silent =
        Rule { sensor: Some("gw-1:cold/*".into()), when: Some(When::Silent), for_ms: 900_000, ..Rule::default() };
    let at =
        |age| seen(silent.clone(), &[reading("gw-1", "cold/temp", 3.0, age), reading("gw-2", "cold/temp", 3.0, age)]);
    assert_eq!(at(899), one("gw-1:cold/temp", Verdict::Right, None));
    assert_eq!(at(900), one("gw-1:cold/temp", Verdict::Wrong, Some(Cause::Silent)));
    let (key, mut failed) = reading("gw-1", "cold/temp", 3.0, 1);
    (failed.value, failed.quality) = (None, Quality::Bad);
    assert_eq!(seen(silent, &[(key, failed)]), one("gw-1:cold/temp", Verdict::Wrong, Some(Cause::Silent)));
}

#[test]
fn a_sensor_that_its_gateway_doubts_has_no_value_to_compare() {
    let rule = || Rule { sensor: Some("cold/temp".into()), below: Some(2.0), until: Some(2.5), ..Rule::default() };
    let (key, good) = reading("gw-1", "cold/temp", 1.0, 1);
    let seen = |reading: Reading| seen(rule(), &[(key.clone(), reading)]).remove(0);
    assert_eq!(seen(good.clone()).2, Some(Cause::Below));
    assert_eq!(seen(Reading { value: Some(2.2), ..good.clone() }).1, Verdict::Between);
    assert_eq!(seen(Reading { value: Some(2.5), ..good.clone() }).1, Verdict::Right);
    let doubted = Reading { value: Some(3.0), quality: Quality::Uncertain, ..good };
    assert_eq!(seen(doubted).2, Some(Cause::CannotTell));
}

#[test]
fn a_statistical_mark_does_not_hide_a_value() {
    let rule = Rule { sensor: Some("rack".into()), above: Some(35.0), ..Rule::default() };
    let (key, hot) = reading("gw-1", "rack", 44.0, 1);
    let marked = Reading { quality: Quality::Uncertain, note: Some("drift".into()), ..hot };
    assert_eq!(seen(rule, &[(key, marked)])[0].2, Some(Cause::Above));
}

#[test]
fn a_value_is_converted_to_the_stated_unit_or_cannot_be_compared() {
    let cause = |unit: &str| {
        let rule = Rule { sensor: Some("t".into()), above: Some(40.0), unit: Some(unit.into()), ..Rule::default() };
        seen(rule, &[reading("gw-1", "t", 10.0, 1)])[0].2
    };
    assert_eq!(["°C", "°F", "hPa"].map(cause), [None, Some(Cause::Above), Some(Cause::CannotTell)]);
}

#[test]
fn a_difference_is_converted_by_scale_only() {
    let of = vec!["flow".into(), "return".into()];
    let spread = DerivedRule { name: "spread".into(), operation: Operation::Difference, of, quantity: None };
    let rules = Rules::new(FusionParams { derived: vec![spread], ..FusionParams::default() }).unwrap();
    let readings = [("flow", 42.0), ("return", 40.0), ("delta_t", 2.0)].map(|(it, v)| reading("gw-1", it, v, 1));
    let (region, gateways, regions) = (&RegionId::new("main").unwrap(), &BTreeMap::new(), &BTreeMap::new());
    let scene = Scene { at: NOW, region, rules: &rules, readings: &readings, gateways, regions, losses: &NO_LOSSES };
    for (unit, value, limit_in_celsius) in [("K", 2.0, 9.0), ("°F", 3.6, 5.0)] {
        let rule = Rule { name: "n".into(), below: Some(9.0), unit: Some(unit.into()), ..Rule::default() };
        let derived = Rule { group: Some("spread".into()), ..rule.clone() };
        let checked = [derived, Rule { sensor: Some("delta_t".into()), ..rule }].map(|rule| rule.check().unwrap());
        let found: Vec<f64> =
            evaluate(&checked, &scene).values().filter_map(|finding| finding.observation.value).collect();
        assert!(found.len() == 2 && found.iter().all(|found| (found - value).abs() < 1e-9), "{found:?}");
        assert!((checked[0].limits_in(Some("°C"), true)[1].unwrap() - limit_in_celsius).abs() < 1e-9);
    }
}

#[test]
fn gateways_are_lost_or_there() {
    let rule = |name: &str| Rule { gateway: Some(name.into()), when: Some(When::Lost), ..Rule::default() };
    assert_eq!(seen(rule("gw-2"), &[]), one("gw-2", Verdict::Wrong, Some(Cause::Lost)));
    assert_eq!(seen(rule("*"), &[]).len(), 2);
}

#[test]
fn a_lost_region_is_reported_by_the_first_other_one() {
    let rule = |name: &str| Rule { region: Some(name.into()), when: Some(When::Lost), ..Rule::default() };
    assert_eq!(seen(rule("bremen"), &[]), one("bremen", Verdict::Wrong, Some(Cause::Lost)));
    assert_eq!(seen(rule("ulm"), &[]), one("ulm", Verdict::Right, None));
    assert_eq!(seen(rule("*"), &[]).len(), 3);
    assert_eq!(seen(rule("berlin"), &[]), one("berlin", Verdict::Wrong, Some(Cause::CannotTell)), "there is none");

    let regions = ["bremen", "main", "ulm"].map(|name| (RegionId::new(name).unwrap(), name == "bremen")).into();
    let (ulm, rules, gateways) = (RegionId::new("ulm").unwrap(), Rules::default(), BTreeMap::new());
    let scene = Scene {
        at: NOW,
        region: &ulm,
        rules: &rules,
        readings: &[],
        gateways: &gateways,
        regions: &regions,
        losses: &NO_LOSSES,
    };
    let checked = Rule { name: "n".into(), ..rule("bremen") }.check().unwrap();
    let verdicts: Vec<_> = evaluate(&[checked], &scene).into_values().map(|finding| finding.verdict).collect();
    assert_eq!(verdicts, [Verdict::Between]);
}
