use super::fit::{Fit, Model, Table, Unfit, fit};
use super::*;
use crate::estimate::{Estimate, Status};
use crate::groups::Groups;
use crate::params::SensorRule;
use crate::params::{FusionParams, GroupRule, Rules};
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::reading::Reading;
use sensorctl_values::rng::Rng;
use sensorctl_values::time::Wall;

const PLAIN: Record = Record { offset: 0.0, gain: 1.0, scatter: None, shared_sigma: None, range: None };

fn rules(sensors: Vec<SensorRule>) -> Result<Rules, String> {
    let all =
        GroupRule { name: "all".into(), channels: vec!["**".into()], shared_sigma: Some(3.0), ..GroupRule::default() };
    Rules::new(FusionParams { groups: vec![all], sensors, ..FusionParams::default() }).map_err(|error| error.why)
}

/// The estimate of a group that has only the sensor `a/temp`.
fn alone(sensors: Vec<SensorRule>, value: f64) -> Estimate {
    let (mut groups, now) = (Groups::new(rules(sensors).unwrap()), Wall::from_millis(1));
    let (region, node) = (RegionId::new("eu").unwrap(), NodeId::new("gw").unwrap());
    groups.put(&region, &node, &Channel::new("a/temp").unwrap(), &Reading::new(value, now));
    groups.estimate(&groups.subjects().pop().unwrap().0, Some(&region), now)
}

#[test]
fn a_record_corrects_the_value_and_hides_no_other_rule() {
    let record = Record { offset: -1.0, gain: 2.0, ..PLAIN }.to_rule("gw:a/temp".into());
    let general = SensorRule {
        sensors: "**".into(),
        sigma: Some(2.0),
        max: Some(15.0),
        offset: Some(3.0),
        ..SensorRule::default()
    };
    let found = alone(vec![record.clone(), general.clone()], 10.0);
    assert_eq!((found.value, found.sigma), (Some(19.0), Some(5.0)), "twice its sigma, and that of the group");
    assert_eq!(alone(vec![record.clone(), general.clone()], 16.0).rejected[0].reason, "range");
    assert_eq!(alone(vec![general, record], 10.0).value, Some(13.0), "the first record counts");
}

#[test]
fn the_errors_of_a_record_replace_the_stated_ones_and_grow_outside_its_range() {
    let record = Record { scatter: Some(0.3), shared_sigma: Some(0.4), range: Some([10.0, 20.0]), ..PLAIN };
    let sigma = |value: f64| alone(vec![record.to_rule("a/temp".into())], value).sigma.unwrap();
    assert!((sigma(15.0) - 0.5).abs() < 1e-9 && (sigma(23.0) - 0.5 * 2f64.sqrt()).abs() < 1e-9);
    assert_eq!([22.0, 24.0].map(|value| record.is_extrapolated(value)), [false, true]);
    let steady = Record { scatter: None, shared_sigma: Some(0.1), range: Some([20.9, 21.1]), ..PLAIN };
    assert!(alone(vec![steady.to_rule("a/temp".into())], -18.0).sigma.unwrap() < 2.0, "in a freezer");
}

#[test]
fn a_large_constant_offset_is_corrected_and_a_later_fault_is_rejected() {
    let record =
        |name: &str, offset: f64| Record { offset, scatter: Some(0.7), ..PLAIN }.to_rule(format!("{name}/temp"));
    let records = vec![record("a", -8.0), record("b", 0.0), record("c", 0.0), record("d", 0.0)];
    let mut groups = Groups::new(rules(records).unwrap());
    let (region, node, now) = (RegionId::new("eu").unwrap(), NodeId::new("gw").unwrap(), Wall::from_millis(1));

    for (raw, used) in [(12.0, 4), (18.0, 3), (4.0, 3)] {
        for (name, value) in [("a", raw), ("b", 3.9), ("c", 4.0), ("d", 4.1)] {
            let reading = Reading { unit: Some("°C".into()), ..Reading::new(value, now) };
            groups.put(&region, &node, &Channel::new(&format!("{name}/temp")).unwrap(), &reading);
        }
        let mut subjects = groups.subjects().into_iter();
        let (key, _) = subjects.find(|(key, _)| key.rule.is_some()).unwrap();
        let found = groups.estimate(&key, Some(&region), now);
        assert_eq!((found.status, found.used), (Status::Ok, used), "{raw}");
        assert!((found.value.unwrap() - 4.0).abs() < 0.01, "{found:?}");
    }
}

#[test]
fn a_record_that_is_invalid_is_refused() {
    let why = |record: Record| rules(vec![record.to_rule("a".into())]).unwrap_err();
    assert!(why(Record { gain: 0.0, ..PLAIN }).starts_with("gain must be"));
    assert!(why(Record { offset: f64::NAN, ..PLAIN }).starts_with("offset must be"));
    assert!(why(Record { scatter: Some(-1.0), ..PLAIN }).starts_with("scatter must be"));
    assert!(why(Record { range: Some([2.0, 1.0]), ..PLAIN }).starts_with("range must be"));
    let dated = SensorRule { sensors: "a".into(), date: Some("2026".into()), ..SensorRule::default() };
    assert!(rules(vec![dated]).unwrap_err().ends_with("add offset or gain"));
}

/// Two days of a value that rises and falls, transformed by `of`, with some noise.
fn column(seed: u64, of: impl Fn(f64) -> f64) -> Vec<Option<f64>> {
    let mut rng = Rng::new(seed);
    (0..96).map(|row| Some(of(20.0 + 4.0 * (f64::from(row) / 7.6).sin()) + 0.02 * (rng.unit() - 0.5))).collect()
}

fn against(sensors: &[Vec<Option<f64>>], reference: Option<&[Option<f64>]>) -> Fit {
    fit(&Table { sensors, records: &[], reference, turn: None, unit: None })
}

fn corrects(found: &Fit, sensor: usize, raw: f64, to: f64) -> bool {
    (found.sensors[sensor].unwrap().record.correct(raw) - to).abs() < 0.02
}

#[test]
fn a_reference_gives_offset_and_gain_and_sensors_that_cannot_be_fitted_are_named() {
    let mut rare = column(3, |x| x);
    rare[5..].fill(None);
    let sensors = [column(1, |x| x + 2.0), column(2, |x| 1.2 * x), rare, vec![Some(7.0); 96], column(4, |x| -x)];
    let found = against(&sensors, Some(&column(9, |x| x)));
    assert!(corrects(&found, 0, 27.0, 25.0) && corrects(&found, 1, 30.0, 25.0), "{found:?}");
    assert_eq!(found.sensors[2..], [Err(Unfit::TooFew(5)), Err(Unfit::Unrelated), Err(Unfit::Unrelated)]);
    assert!(found.mean.is_some_and(|mean| mean.raw > 2.9 && mean.corrected < 0.02), "{found:?}");
}

#[test]
fn the_error_is_that_of_each_half_with_the_fit_of_the_other() {
    let mut moved = column(1, |x| x + 3.0);
    moved[48..].iter_mut().flatten().for_each(|value| *value += 1.0);
    let record = against(&[moved], Some(&column(9, |x| x))).sensors[0].unwrap().record;
    assert!((record.shared_sigma.unwrap() - 1.0).abs() < 0.02, "the fit of all is only 0.5 off: {record:?}");
}

#[test]
fn against_the_peers_the_level_stays_also_when_one_is_missing_for_a_time() {
    let mut sensors = [column(1, |x| x - 1.0), column(2, |x| x + 0.2), column(3, |x| x + 0.8)];
    sensors[0][10..30].fill(None);
    let found = against(&sensors, None);
    assert!(corrects(&found, 0, 19.0, 20.0) && corrects(&found, 2, 20.8, 20.0), "{found:?}");
    assert_eq!((found.mean, found.sensors[0].unwrap().record.shared_sigma), (None, None));
    assert_eq!(against(&sensors[..1], None).sensors, [Err(Unfit::TooFew(0))]);
}

#[test]
fn renewing_against_the_peers_keeps_the_level_of_their_records() {
    let record = Some(Record { offset: -2.0, shared_sigma: Some(0.3), ..PLAIN });
    let sensors = [column(1, |x| x + 5.0), column(2, |x| x + 2.0), column(3, |x| x + 2.0)];
    let found = fit(&Table { sensors: &sensors, records: &[record; 3], reference: None, turn: None, unit: None });
    assert!(corrects(&found, 0, 25.0, 20.0) && corrects(&found, 1, 22.0, 20.0), "{found:?}");
    assert_eq!(found.sensors[0].unwrap().record.shared_sigma, Some(0.3));
}

#[test]
fn a_vane_gets_an_offset_across_north() {
    let vane = |seed: u64, offset: f64| column(seed, |x| (10.0 * (x - 20.0) + offset).rem_euclid(360.0));
    let (sensors, reference) = ([vane(1, -15.0), vane(2, 180.0)], vane(9, 0.0));
    let found =
        fit(&Table { sensors: &sensors, records: &[], reference: Some(&reference), turn: Some(360.0), unit: None });
    assert!(corrects(&found, 0, 100.0, 115.0), "{found:?}");
    assert!((found.sensors[1].unwrap().record.offset.abs() - 180.0).abs() < 0.02, "{found:?}");
}

#[test]
fn a_steady_room_gives_no_gain() {
    for seed in 0..20 {
        let mut rng = Rng::new(seed);
        let reference = column(9, |x| 21.0 + (x - 20.0) * 0.04);
        let sensors = [-0.3, 0.1, 0.4].map(|error| {
            let read = |truth: &Option<f64>| Some((((*truth)? + error + 0.2 * rng.unit()) * 10.0).round() / 10.0);
            reference.iter().map(read).collect::<Vec<_>>()
        });
        for found in [against(&sensors, Some(&reference)), against(&sensors, None)] {
            assert!(found.sensors.iter().all(|fitted| fitted.unwrap().record.gain == 1.0), "{seed}: {found:?}");
        }
    }
}

#[test]
fn hours_in_which_a_sensor_was_still_cold_are_left_out() {
    let mut sensors = [column(1, |x| x + 0.5), column(2, |x| x - 0.5), column(3, |x| x)];
    sensors[0][..4].fill(Some(5.0));
    let found = against(&sensors, Some(&column(9, |x| x)));
    assert!(corrects(&found, 0, -17.5, -18.0) && found.sensors[0].unwrap().outliers == 4, "{found:?}");
    let records = against(&sensors, None).sensors.into_iter().map(|fitted| fitted.unwrap().record);
    let corrected: Vec<f64> = records.zip([0.5, -0.5, 0.0]).map(|(record, raw)| record.correct(raw)).collect();
    assert!(corrected.iter().all(|value| (value - corrected[2]).abs() < 0.02 && value.abs() < 0.3), "{corrected:?}");
}

#[test]
fn a_correction_that_is_worse_than_none_is_not_made() {
    let mut unsteady = column(1, |x| x - 0.2);
    unsteady[48..].iter_mut().flatten().for_each(|value| *value += 0.6);
    let fitted = against(&[unsteady], Some(&column(9, |x| x))).sensors[0].unwrap();
    assert_eq!((fitted.model, fitted.record.correct(20.0)), (Model::Unchanged, 20.0));
}

/// The value of `a/temp` on a day of 1970, corrected by these rules as a checkpoint carries them.
fn calibrated(sensors: &[SensorRule], raw: f64, unit: &str, day: u64) -> Option<f64> {
    let stored = serde_json::to_string(rules(sensors.to_vec()).unwrap().params()).unwrap();
    let rules = Rules::new(serde_json::from_str(&stored).unwrap()).unwrap();
    let reading = Reading { unit: Some(unit.into()), ..Reading::new(raw, Wall::from_millis((day - 1) * 86_400_000)) };
    rules.calibrated(
        &RegionId::new("eu").unwrap(),
        &NodeId::new("gw").unwrap(),
        &Channel::new("a/temp").unwrap(),
        &reading,
    )
}

#[test]
fn a_record_holds_from_its_date_on_in_whichever_order_they_are_written() {
    let from = |date: &str, offset: f64| SensorRule {
        date: Some(date.into()),
        ..Record { offset, ..PLAIN }.to_rule("a/temp".into())
    };
    let mut records = [from("1970-01-10", 1.0), from("1970-01-20", 2.0)];
    for _ in 0..2 {
        assert_eq!(
            [9, 10, 19, 20].map(|day| calibrated(&records, 5.0, "°C", day)),
            [None, Some(6.0), Some(6.0), Some(7.0)]
        );
        records.reverse();
    }
    assert_eq!(calibrated(&[from("last spring", 1.0)], 5.0, "°C", 1), Some(6.0));
}

#[test]
fn a_corrected_value_stays_within_the_scale() {
    let offset = |offset: f64| Record { offset, ..PLAIN }.to_rule("a/temp".into());
    assert_eq!(calibrated(&[offset(12.0)], 97.0, "%", 1), Some(100.0));
    assert_eq!(calibrated(&[offset(-4.0)], 0.3, "µg/m³", 1), Some(0.0));
    assert_eq!(calibrated(&[offset(-4.0)], 1.0, "°C", 1), Some(-3.0));
    assert_eq!(calibrated(&[offset(20.0)], 350.0, "°", 1), Some(10.0));
    assert_eq!(calibrated(&[SensorRule { min: Some(0.0), ..offset(-4.0) }], 1.0, "NTU", 1), Some(0.0));
    let counts = SensorRule { gain: Some(0.125), min: Some(400.0), ..offset(0.0) };
    assert_eq!(calibrated(&[counts], 800.0, "L", 1), Some(100.0), "its minimum is one of raw counts");
}

#[test]
fn sensors_that_were_calibrated_side_by_side_agree_in_a_room_as_they_do_without_records() {
    let fused = |values: &[f64], sigma: Option<f64>| {
        let mut groups =
            Groups::new(rules(vec![Record { scatter: Some(0.06), ..PLAIN }.to_rule("**".into())]).unwrap());
        let (region, node, now) = (RegionId::new("eu").unwrap(), NodeId::new("gw").unwrap(), Wall::from_millis(1));
        for (i, value) in values.iter().enumerate() {
            let reading = Reading { unit: Some("°C".into()), sigma, ..Reading::new(*value, now) };
            groups.put(&region, &node, &Channel::new(&format!("{i}/temp")).unwrap(), &reading);
        }
        let estimate = groups.estimate(&groups.subjects().pop().unwrap().0, Some(&region), now);
        (estimate.status, estimate.used as usize)
    };
    for sigma in [None, Some(0.3)] {
        for room in [&[20.6, 21.7][..], &[20.6, 21.1, 21.7], &[21.0, 21.02, 21.6], &[20.5, 20.8, 21.0, 21.3, 21.6]] {
            assert_eq!(fused(room, sigma), (Status::Ok, room.len()), "{room:?}");
        }
        assert_eq!(fused(&[20.6, 21.1, 30.0], sigma), (Status::Ok, 2));
        assert_eq!(fused(&[20.6, 30.0], sigma).0, Status::Inconsistent);
    }
}

#[test]
fn a_sensor_whose_newest_values_contradict_the_fit_gets_no_record() {
    for error in [3.0, 0.8] {
        let mut repaired = column(1, |x| x);
        repaired[..83].iter_mut().flatten().for_each(|value| *value += error);
        assert_eq!(against(&[repaired], Some(&column(9, |x| x))).sensors, [Err(Unfit::Changed(13))], "{error}");
    }
}

#[test]
fn a_sensor_or_reference_that_is_frozen_or_in_another_place_gives_no_record() {
    let frozen = (column(1, |x| x), vec![Some(12.0); 96]);
    let fridge = (column(1, |_| 4.0), column(9, |_| 21.0));
    let cellar = (column(1, |x| x), column(9, |x| 16.0 + 0.4 * x));
    let dead = (vec![Some(-1.0); 96], column(9, |_| 4.0));
    for (sensor, reference) in [frozen, fridge, cellar, dead] {
        let table =
            Table { sensors: &[sensor], records: &[], reference: Some(&reference), turn: None, unit: Some("°C") };
        assert_eq!(fit(&table).sensors, [Err(Unfit::Unrelated)]);
    }
}
