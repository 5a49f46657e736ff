use super::*;
use crate::groups::Groups;
use crate::params::{FusionParams, GroupRule, Rules};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::time::Wall;

/// Rules with the derived value `it`, and the group `room` whose sensors share an error of 1.
fn rules(operation: Operation, of: &[&str]) -> Result<Rules, String> {
    let room = GroupRule {
        name: "room".into(),
        channels: vec!["room/**".into()],
        shared_sigma: Some(1.0),
        ..GroupRule::default()
    };
    let it =
        DerivedRule { name: "it".into(), operation, of: of.iter().map(|&text| text.into()).collect(), quantity: None };
    Rules::new(FusionParams { groups: vec![room], derived: vec![it], ..FusionParams::default() })
        .map_err(|e| e.to_string())
}

/// The derived value of these readings, each given as (channel, value, sigma, unit). NaN marks a failed reading.
fn derived(operation: Operation, of: &[&str], readings: &[(&str, f64, f64, &str)]) -> Estimate {
    let (mut groups, now) = (Groups::new(rules(operation, of).unwrap()), Wall::from_millis(1));
    let (region, node) = (RegionId::new("eu").unwrap(), NodeId::new("gw").unwrap());
    for (channel, value, sigma, unit) in readings {
        let mut reading = Reading { sigma: Some(*sigma), unit: Some((*unit).into()), ..Reading::new(*value, now) };
        if value.is_nan() {
            (reading.value, reading.quality) = (None, Quality::Bad);
        }
        groups.put(&region, &node, &Channel::new(channel).unwrap(), &reading);
    }
    let (key, _) = groups.subjects().into_iter().find(|(key, _)| key.rule.as_deref() == Some("it")).unwrap();
    groups.explain(&key, Some(&region), now).0
}

#[track_caller]
fn assert_near(found: &Estimate, value: f64, sigma: f64) {
    assert!((found.value.unwrap() - value).abs() < 0.01 && (found.sigma.unwrap() - sigma).abs() < 0.01, "{found:?}");
    assert!(found.status == Status::Ok && found.interval.unwrap().holds(value + 2.0 * sigma), "{found:?}");
}

#[test]
fn a_sum_converts_units_and_counts_each_input_once() {
    let found = derived(
        Operation::Sum,
        &["*/power", "a/power"],
        &[("a/power", 120.0, 3.0, "W"), ("b/power", 1.5, 0.004, "kW")],
    );
    assert_near(&found, 1620.0, 5.0);
    assert_eq!((&*found.subject.quantity, found.subject.unit.as_deref(), found.used), ("power", Some("W"), 2));
}

#[test]
fn shared_errors_add_up_in_full() {
    let found = derived(Operation::Sum, &["room:*"], &[("room/a", 10.0, 0.001, "W"), ("room/b", 20.0, 0.001, "W")]);
    assert_near(&found, 30.0, 2.0);
}

#[test]
fn a_sum_has_no_value_without_all_of_its_inputs_and_a_maximum_has() {
    for other in [("b/power", f64::NAN, 1.0, "W"), ("b/power", 5.0, 1.0, "°C"), ("b/other", 5.0, 1.0, "W")] {
        let of = |operation| derived(operation, &["a/power", "b/power"], &[("a/power", 120.0, 3.0, "W"), other]);
        assert_eq!((of(Operation::Sum).value, of(Operation::Sum).status), (None, Status::Insufficient));
        assert_near(&of(Operation::Maximum), 120.0, 3.0);
    }
}

#[test]
fn a_difference_is_in_the_unit_of_its_first_input_and_needs_exactly_two() {
    let readings = [("return/temp", 104.0, 0.72, "°F"), ("supply/temp", 55.0, 0.3, "°C")];
    assert_near(&derived(Operation::Difference, &["supply/temp", "return/temp"], &readings), 15.0, 0.5);
    assert_eq!(derived(Operation::Difference, &["*/temp", "return/temp"], &readings).value, None);
}

#[test]
fn an_extreme_is_no_more_certain_than_an_input_that_may_be_beyond_it() {
    let readings = [("a/temp", 4.0, 0.1, "°C"), ("b/temp", 5.0, 1.5, "°C"), ("c/temp", 20.0, 0.2, "°C")];
    assert_near(&derived(Operation::Maximum, &["*/temp"], &readings), 20.0, 0.2);
    let least = derived(Operation::Minimum, &["*/temp"], &readings);
    assert!(least.value == Some(4.0) && (least.sigma.unwrap() - 1.0).abs() < 1e-9, "{least:?}");
}

#[test]
fn a_dew_point_has_the_uncertainty_of_both_inputs() {
    let of = |temperature, humidity| derived(Operation::DewPoint, &["temp", "hum"], &[temperature, humidity]);
    // The dew point changes by 0.92 K per kelvin of temperature, and by 0.30 K per percent of humidity.
    assert_near(&of(("temp", 20.0, 0.3, "°C"), ("hum", 50.0, 2.0, "%")), 9.255, 0.655);
    assert_near(&of(("temp", 68.0, 0.54, "°F"), ("hum", 50.0, 2.0, "%RH")), 48.66, 1.18);
    assert!((of(("temp", 5.0, 0.3, "°C"), ("hum", 102.0, 2.0, "%")).value.unwrap() - 5.0).abs() < 1e-6);
    assert_eq!(of(("temp", 20.0, 0.3, "°C"), ("hum", 0.0, 2.0, "%")).value, None);
    assert_eq!(of(("temp", 50.0, 2.0, "%"), ("hum", 20.0, 0.3, "°C")).value, None);
}

#[test]
fn a_rule_that_is_wrong_is_named() {
    let why = |operation, of: &[&str]| rules(operation, of).unwrap_err();
    assert!(why(Operation::Sum, &[]).starts_with("derived \"it\": `of` is empty"));
    assert!(why(Operation::Difference, &["a"]).contains("needs two inputs"));
    assert!(
        why(Operation::Sum, &["["]).contains("is not a valid glob")
            && why(Operation::Sum, &["room:"]).contains("empty part")
    );
    assert!(why(Operation::Sum, &["it:power"]).contains("cannot be an input"));
    let mut params = rules(Operation::Sum, &["a"]).unwrap().params().clone();
    params.derived[0].name = "room".into();
    assert!(Rules::new(params).unwrap_err().why.contains("a name that no group"));
}
