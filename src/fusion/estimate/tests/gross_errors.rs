//! Edition 7: neither scatter, nor calibration, nor age hides a broken sensor.

use super::*;

/// Thermometers without a sigma.
fn plain(values: &[f64]) -> Vec<Member> {
    values.iter().enumerate().map(|(i, value)| Member { sigma: None, ..member(i, *value) }).collect()
}

/// The same thermometers, at random with records of any scatter, and at random up to two hours old.
fn in_any_state(rng: &mut Rng, values: &[f64]) -> Vec<Member> {
    let scatter = (rng.unit() < 0.5).then(|| 0.02 + 2.0 * rng.unit());
    let age_max_ms = if rng.unit() < 0.5 { 7_200_000.0 } else { 0.0 };
    let members = plain(values).into_iter().map(|member| Member {
        sigma: scatter,
        stated_sigma: scatter.map(|_| 0.0),
        time: Wall::from_millis(NOW.as_millis() - (rng.unit() * age_max_ms) as u64),
        ttl_ms: Some(7_260_000),
        ..member
    });
    members.collect()
}

/// This many values between 3 °C and `range` more.
fn healthy(rng: &mut Rng, count: usize, range: f64) -> Vec<f64> {
    (0..count).map(|_| 3.0 + range * rng.unit()).collect()
}

fn fused(members: &[Member], terms: Terms) -> Estimate {
    estimate(subject(), &of(members.to_vec()), &terms, NOW)
}

fn outcome(members: &[Member]) -> (Status, u64) {
    let found = fused(members, terms());
    (found.status, found.used)
}

/// The estimates of editions 6 and 7, apart from what they say about stated sigmas.
fn both_editions(members: &[Member], terms: Terms) -> [Estimate; 2] {
    [Edition::SIXTH, Edition::NEWEST]
        .map(|edition| Estimate { stated_sigmas: false, ..fused(members, Terms { edition, ..terms }) })
}

#[test]
fn a_broken_sensor_is_never_part_of_a_value_that_is_ok() {
    let mut rng = Rng::new(1);
    for count in (2..=9).cycle().take(1600) {
        let mut values = healthy(&mut rng, count - 1, 2.0);
        let error = 5.6 + 30.0 * rng.unit() * rng.unit();
        values.insert(0, if rng.unit() < 0.5 { 4.0 + error } else { 4.0 - error });
        let members = in_any_state(&mut rng, &values);

        let found = fused(&members, terms());
        if found.status == Status::Ok {
            let is_rejected = found.rejected.iter().any(|rejected| rejected.node == members[0].sensor.node);
            assert!(is_rejected && (3.0..=5.0).contains(&found.value.unwrap()), "{members:?}: {found:?}");
        } else {
            assert!(count <= 3 || members[0].sigma.is_some(), "{members:?}: {found:?}");
        }
    }
}

#[test]
fn a_fourth_probe_does_not_readmit_the_broken_one_and_did_in_edition_6() {
    let [sixth, newest] = both_editions(&plain(&[3.5, 4.0, 4.5, 11.1]), terms());
    assert_eq!((sixth.value, sixth.status, sixth.used), (Some(5.775), Status::Ok, 4));
    assert_eq!((newest.value, newest.status, newest.used), (Some(4.0), Status::Ok, 3));
}

#[test]
fn a_worse_error_does_not_hide_a_second_one() {
    for worse in [30.0, 85.0, -40.0] {
        assert_eq!(outcome(&plain(&[3.5, 4.0, 4.5, 11.1, worse])).0, Status::Inconsistent, "{worse}");
        assert_eq!(outcome(&plain(&[3.0, 3.5, 4.0, 4.5, 5.0, 11.1, worse])), (Status::Ok, 5), "{worse}");
    }
    assert_eq!(outcome(&plain(&[10.0, 15.0, 60.0])).0, Status::Inconsistent);
}

#[test]
fn similar_errors_of_a_minority_do_not_hide_each_other() {
    let mut rng = Rng::new(6);
    for count in (5..=9).cycle().take(500) {
        let broken = 2 + (rng.unit() * ((count - 3) / 2) as f64) as usize;
        let mut values = healthy(&mut rng, count, 2.0);
        values[..broken].iter_mut().for_each(|value| *value += 6.6);

        let (status, used) = outcome(&plain(&values));
        let is_tolerated = broken as u64 <= faults_tolerated(count as u64);
        assert_eq!((status == Status::Ok, used), (is_tolerated, (count - broken) as u64), "{values:?}");
    }
}

#[test]
fn leaving_out_a_broken_sensor_does_not_cost_the_one_in_the_warm_corner() {
    assert_eq!(outcome(&plain(&[20.0, 20.05, 20.1, 22.0, 60.0])), (Status::Ok, 4));
}

#[test]
fn sensors_within_the_limit_have_the_estimate_of_edition_6() {
    let mut rng = Rng::new(2);
    for count in (2..=9).cycle().take(800) {
        let values = healthy(&mut rng, count, 3.0);
        let [sixth, newest] = both_editions(&in_any_state(&mut rng, &values), terms());
        assert_eq!(sixth, newest, "{values:?}");
    }
}

#[test]
fn a_pair_beyond_the_limit_is_inconsistent_whatever_its_records_and_its_age() {
    let mut rng = Rng::new(3);
    for count in (2..=9).cycle().take(800) {
        // The others have failed.
        let mut values = vec![4.0; count];
        values[1] += 3.01 + 6.0 * rng.unit();
        let mut members = in_any_state(&mut rng, &values);
        members[2..].iter_mut().for_each(|member| member.value = None);

        let found = fused(&members, terms());
        assert_eq!(found.status, Status::Inconsistent, "{members:?}: {found:?}");
        assert!(values.iter().all(|value| found.interval.unwrap().holds(*value)), "{found:?}");
    }
}

#[test]
fn a_calibrated_pair_of_vanes_is_compared_across_north() {
    let terms = terms().of(Some(Kind::Direction), Some("°"));
    let status = |values: &[f64]| {
        let calibrated = |member| Member { sigma: Some(20.0), stated_sigma: Some(0.0), ..member };
        fused(&Vec::from_iter(plain(values).into_iter().map(calibrated)), terms).status
    };
    assert_eq!([status(&[350.0, 20.0]), status(&[330.0, 30.0])], [Status::Ok, Status::Inconsistent]);
}

#[test]
fn a_spread_or_a_stated_sigma_widens_the_limit() {
    for values in [&[4.0, 9.5][..], &[3.5, 4.5, 9.5], &[3.0, 4.0, 5.0, 11.1]] {
        let with = |change: fn(Member) -> Member| outcome(&Vec::from_iter(plain(values).into_iter().map(change)));
        let all_used = (Status::Ok, values.len() as u64);
        assert_ne!(with(|member| member), all_used, "{values:?}");
        assert_eq!(with(|member| Member { spread: 2.5, ..member }), all_used, "{values:?}");
        assert_eq!(with(|member| Member { sigma: Some(2.5), ..member }), all_used, "{values:?}");
    }
}

#[test]
fn references_alarms_and_groups_that_tolerate_no_fault_have_the_estimate_of_edition_6() {
    let mut rng = Rng::new(5);
    for count in (2..=9).cycle().take(400) {
        let mut values = healthy(&mut rng, count, 2.0);
        values[0] += 12.0 * rng.unit();
        let mut members = plain(&values);

        for terms in [Terms { tolerate: Some(0), ..terms() }, terms().of(Some(Kind::Alarm), Some("°C"))] {
            let [sixth, newest] = both_editions(&members, terms);
            assert_eq!(sixth, newest, "{values:?}");
        }

        let references = 1 + (rng.unit() * count as f64) as usize;
        members[..references].iter_mut().for_each(|member| member.reference = true);
        let [sixth, newest] = both_editions(&members, terms());
        assert_eq!(sixth, newest, "{references} references among {values:?}");
    }
}
