//! Edition 6: a calibration record hides no gross error.

use super::*;
use crate::calibration::Record;

/// Sensors without a sigma of their own, whose records have this scatter.
fn calibrated(scatter: f64, values: &[f64]) -> Vec<Member> {
    let one = |(i, value): (usize, &f64)| Member { sigma: Some(scatter), stated_sigma: Some(0.0), ..member(i, *value) };
    values.iter().enumerate().map(one).collect()
}

fn fused(edition: Edition, unit: &str, members: Vec<Member>) -> Estimate {
    let terms = Terms { edition, ..terms() }.of(Some(Kind::Amount), Some(unit));
    estimate(Subject { unit: Some(unit.into()), ..subject() }, &of(members), &terms, NOW)
}

fn used(unit: &str, members: Vec<Member>) -> (Status, u64) {
    let found = fused(Edition::NEWEST, unit, members);
    (found.status, found.used)
}

#[test]
fn a_gross_error_is_rejected_whatever_the_scatter() {
    for (unit, level, error) in [("°C", 4.0, 6.0), ("°C", 4.0, -6.0), ("%", 50.0, 30.0)] {
        for (count, scatter) in (3..12).flat_map(|count| [0.01, 0.1, 0.4].map(|share| (count, share * f64::abs(error))))
        {
            let mut values = Vec::from_iter((0..count).map(|i| level + error * f64::from(i % 3 - 1) / 30.0));
            values[0] += error;

            let found = fused(Edition::NEWEST, unit, calibrated(scatter, &values));
            assert_eq!((found.status, found.used), (Status::Ok, count as u64 - 1), "{scatter}: {found:?}");
            assert_eq!(found.rejected[0].node.as_str(), "gw-00000");
            assert!((found.value.unwrap() - level).abs() < error.abs() / 20.0 && found.interval.unwrap().holds(level));
        }
    }
}

#[test]
fn edition_5_keeps_its_result() {
    let found = fused(Edition::FIFTH, "°C", calibrated(1.0, &[4.0, 4.0, 4.0, 10.0]));
    assert_eq!((found.value, found.status, found.used), (Some(5.5), Status::Ok, 4));
    assert!(!serde_json::to_string(&found).unwrap().contains("stated_sigmas"));
}

#[test]
fn a_small_gain_hides_no_error_and_a_tiny_one_invents_none() {
    let with_gain = |gain: f64, values: &[f64]| {
        used("ppm", calibrated(60.0, values).into_iter().map(|member| Member { gain: Some(gain), ..member }).collect())
    };
    assert_eq!(with_gain(0.3, &[420.0, 430.0, 440.0, 640.0]), (Status::Ok, 3));
    assert_eq!(with_gain(0.01, &[420.0, 421.0, 450.0]), (Status::Ok, 3));
}

#[test]
fn the_end_of_the_scale_hides_no_error_and_fog_invents_none() {
    let record = Record { offset: 15.0, gain: 1.0, scatter: Some(3.0), shared_sigma: None, range: None };
    let hygrometers = |edition, raw: &[f64]| {
        let corrected = |(i, raw): (usize, &f64)| {
            let member = Member { sigma: None, ..member(i, *raw) };
            record.apply(member, Some(record.correct(*raw).min(100.0)), edition)
        };
        let found = fused(edition, "%", raw.iter().enumerate().map(corrected).collect());
        (found.status, found.used)
    };
    let one_broken = [75.0, 76.0, 77.0, 100.0];
    assert_eq!(hygrometers(Edition::SIXTH, &one_broken), (Status::Ok, 4));
    assert_eq!(hygrometers(Edition::NEWEST, &one_broken), (Status::Ok, 3));
    assert_eq!(hygrometers(Edition::NEWEST, &[84.0, 88.0, 93.0, 100.0]), (Status::Ok, 4));
}

#[test]
fn sensors_that_were_moved_apart_all_count() {
    let warm_corner = [19.0, 20.0, 21.0, 24.3];
    for values in
        [&warm_corner[..], &[2.8, 3.6, 4.4, 5.2], &[2.0, 3.0, 4.0, 6.5], &[0.0, 2.0, 4.0, 6.0], &[3.5, 4.0, 6.0]]
    {
        for scatter in [0.02, 0.2, 1.0] {
            assert_eq!(used("°C", calibrated(scatter, values)), (Status::Ok, values.len() as u64), "{values:?}");
        }
    }

    let in_other_rooms =
        calibrated(0.1, &[4.0, 4.1, 4.2, 9.0]).into_iter().map(|member| Member { spread: 2.0, ..member });
    assert_eq!(used("°C", in_other_rooms.collect()), (Status::Ok, 4));
}

#[test]
fn an_estimate_says_whether_its_sensors_have_sigmas() {
    assert!(fuse(&[4.0, 4.1]).stated_sigmas && !fuse_unstated(&[4.0, 4.1]).stated_sigmas);
    assert!(fused(Edition::SIXTH, "°C", calibrated(0.02, &[2.8, 3.6, 4.4, 5.2])).stated_sigmas);
}

#[test]
fn only_records_against_a_reference_state_an_accuracy() {
    let mut rng = Rng::new(4);
    for count in (2..=9).cycle().take(80) {
        let values = Vec::from_iter((0..count).map(|_| 4.0 + 0.2 * rng.unit()));
        let stated_sigma = rng.pick(&[Some(0.0), Some(0.3)]).copied().flatten();
        let stated = |shared_sigma| {
            let members = calibrated(0.1, &values).into_iter();
            let members = members.map(|member| Member { stated_sigma, shared_sigma, ..member });
            fused(Edition::NEWEST, "°C", members.collect()).stated_sigmas
        };
        assert_eq!([None, Some(0.2)].map(stated), [false, true], "{values:?}");
    }
}
