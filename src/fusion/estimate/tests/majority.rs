//! Edition 5: an estimate is `ok` only if most sensors confirm it.

use super::*;
use crate::edition::Edition;

/// Sensors without a sigma, each with its mark or "".
fn sensors(all: &[(f64, &str)]) -> Vec<Member> {
    let one = |(i, (value, mark)): (usize, &(f64, &str))| Member {
        sigma: None,
        fault: (!mark.is_empty()).then(|| (*mark).to_owned()),
        ..member(i, *value)
    };
    all.iter().enumerate().map(one).collect()
}

fn in_unit(unit: &str, members: Vec<Member>) -> Estimate {
    let terms = terms().of(Kind::inferred("x", Some(unit)), Some(unit));
    estimate(Subject { unit: Some(unit.into()), ..subject() }, &of(members), &terms, NOW)
}

fn status(unit: &str, all: &[(f64, &str)]) -> Status {
    in_unit(unit, sensors(all)).status
}

#[test]
fn a_value_between_two_camps_is_inconsistent_and_was_ok_in_edition_4() {
    for values in [&[12.0, 12.1, 12.2, -40.0, -40.1][..], &[4.0, 4.0, 25.0, 25.0], &[20.0, 20.0, 28.0, 28.0]] {
        let found = fuse_unstated(values);
        assert_eq!(found.status, Status::Inconsistent, "{found:?}");
        assert!(values.iter().all(|value| found.interval.unwrap().holds(*value)), "{found:?}");
        let fourth = Terms { edition: Edition::FOURTH, ..terms() };
        assert_eq!(fuse_unstated_in(Some("°C"), fourth, values).status, Status::Ok);
    }
    assert_eq!(fuse_unstated(&[19.0, 20.0, 21.0, 22.0, 23.0]).status, Status::Ok);
}

#[test]
fn a_mark_does_not_settle_a_contradiction_and_an_impossible_value_does() {
    for mark in ["drift", "spike", "noise", "stuck"] {
        assert_eq!(status("%", &[(100.0, mark), (20.0, "")]), Status::Inconsistent, "{mark}");
        assert_eq!(status("%", &[(30.0, mark), (20.0, "")]), Status::Ok, "{mark}");
        assert_eq!(status("%", &[(100.0, mark), (20.0, ""), (21.0, "")]), Status::Ok, "{mark}");
    }
    assert_eq!(status("%", &[(255.0, "range"), (20.0, "")]), Status::Ok);
}

#[test]
fn sensors_that_are_all_marked_can_confirm_each_other() {
    let found = in_unit("µg/m³", sensors(&[(52.0, "noise"), (54.0, "noise")]));
    assert_eq!((found.value, found.status, found.marked.len()), (Some(53.0), Status::Ok, 2));
    assert_eq!(status("µg/m³", &[(2.0, "noise"), (154.0, "spike")]), Status::Inconsistent);
    assert_eq!(status("µg/m³", &[(2.0, "noise"), (-999.0, "range")]), Status::Insufficient);
}

#[test]
fn directions_confirm_each_other_across_north() {
    assert_eq!(status("°", &[(355.0, ""), (10.0, "stuck")]), Status::Ok);
    assert_eq!(status("°", &[(350.0, ""), (355.0, ""), (5.0, ""), (10.0, "")]), Status::Ok);
    for all in [&[(355.0, ""), (170.0, "stuck")][..], &[(300.0, ""), (301.0, ""), (60.0, ""), (61.0, "")]] {
        let found = in_unit("°", sensors(all));
        assert!(found.status == Status::Inconsistent && found.interval.unwrap().width() <= 360.0, "{found:?}");
    }
}

#[test]
fn calibration_does_not_change_the_limit() {
    let calibrated = |(scatter, stated): (f64, f64)| {
        let record = |member| Member { sigma: Some(scatter), stated_sigma: Some(stated), ..member };
        in_unit("°C", sensors(&[(20.0, ""), (25.0, "drift")]).into_iter().map(record).collect()).status
    };
    assert_eq!(calibrated((0.02, 1.0)), Status::Ok);
    assert_eq!([(0.02, 0.3), (1.0, 0.3), (1.0, 0.0)].map(calibrated), [Status::Inconsistent; 3]);
}

#[test]
fn references_are_counted_alone_and_a_device_once() {
    let mut all = sensors(&[(20.0, ""), (30.0, "spike"), (30.0, "spike"), (20.0, "")]);
    assert_eq!(in_unit("°C", all.clone()).status, Status::Inconsistent);
    let mut copies = all.clone();
    copies[1..3].iter_mut().for_each(|member| member.device = Some("a4:c1".into()));
    assert_eq!(in_unit("°C", copies).status, Status::Ok);
    all[0].reference = true;
    assert_eq!(in_unit("°C", all.clone()).status, Status::Ok);
    all[1].reference = true;
    assert_eq!(in_unit("°C", all).status, Status::Inconsistent);
}

#[test]
fn a_steady_room_does_not_swing_with_the_newest_reading_unless_walk_is_set() {
    let mut pair = sensors(&[(20.0, ""), (22.0, "")]);
    pair[1].time = Wall::from_millis(NOW.as_millis() - 290_000);
    let value = |terms: Terms| estimate(subject(), &of(pair.clone()), &terms, NOW).value.unwrap();
    assert!((value(terms()) - 21.0).abs() < 1e-9);
    assert!(value(Terms { shares_age: false, ..terms() }) < 20.5);
}

#[test]
fn sun_on_one_of_three_moves_the_value_little() {
    for tenths in 0..60 {
        let found = fuse_unstated(&[19.9, 20.1, 20.1 + f64::from(tenths) / 10.0]);
        assert!(found.status == Status::Ok && (20.0..20.3).contains(&found.value.unwrap()), "{found:?}");
    }
}
