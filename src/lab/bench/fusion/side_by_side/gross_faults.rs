//! Calibrated groups of three and four with one sensor that breaks afterwards, and the same groups while they are healthy.
//!
//! No sensor is diagnosed here. A `drift` mark comes after hours, and would hide what the estimate does until then.

use super::*;

/// The gross faults of each table: about twice the limit of its quantity. No concentration can read that much too low.
const FAULTS: [(&str, &[f64]); 9] = [
    ("ispra-temp", &[6.0, -6.0, 10.0]),
    ("ispra-humidity", &[30.0, -30.0]),
    ("ispra-pressure", &[20.0, -20.0]),
    ("ispra-pm10", &[60.0, 100.0]),
    ("ispra-co2", &[800.0]),
    ("epa-temp", &[6.0, -6.0]),
    ("epa-humidity", &[30.0, -30.0]),
    ("epa-pm25", &[30.0]),
    ("epa-o3", &[30.0, 50.0]),
];

#[test]
#[ignore = "reads side-by-side/ in the folder that SENSORCTL_DATA names"]
fn opt_in_a_gross_fault_after_calibration_is_rejected_as_it_is_without() {
    let mut is_met = true;
    for table in recordings() {
        let Some((_, offsets)) = FAULTS.into_iter().find(|fault| fault.0 == table.name) else { continue };
        for group in small_groups(&table) {
            for &offset in offsets {
                let mut faulty = group.to_vec();
                for value in faulty[0][table.first()..].iter_mut().flatten() {
                    *value += offset;
                }

                let records = table.records(group, true);
                let plain = table.fuse(Edition::NEWEST, &faulty, &[]);
                let [fifth, newest] = EDITIONS.map(|edition| table.fuse(edition, &faulty, &records));
                let used = [&plain, &fifth, &newest].map(|estimates| table.uses_first(estimates));
                let errors = [&fifth, &newest].map(|estimates| score(estimates).0);
                println!(
                    "{:15} {} sensors, one {offset:+} off: used and ok in {:.1}% without records, {:.1}% in edition 5, {:.1}% now; \
                     error {:.2} in edition 5, {:.2} now",
                    table.name,
                    group.len(),
                    used[0],
                    used[1],
                    used[2],
                    errors[0],
                    errors[1]
                );
                is_met &= (used[2] <= 5.0 || used[0] > 5.0) && errors[1] <= 1.25 * errors[0];
            }
        }
    }
    assert!(is_met);
}

#[test]
#[ignore = "reads side-by-side/ in the folder that SENSORCTL_DATA names"]
fn opt_in_healthy_calibrated_sensors_are_fused_as_well_as_in_edition_5() {
    let mut is_met = true;
    for table in recordings().iter().filter(|table| table.broken.is_none()) {
        let whole = (table.sensors.len() > 4).then_some(&table.sensors[..]);
        for group in small_groups(table).chain(whole) {
            let records = table.records(group, true);
            let [fifth, newest] = EDITIONS.map(|edition| score(&table.fuse(edition, group, &records)));
            println!(
                "{:15} {} healthy: error {:.2} in edition 5, {:.2} now; {:.1}% and {:.1}% within two sigma",
                table.name,
                group.len(),
                fifth.0,
                newest.0,
                fifth.1,
                newest.1
            );
            is_met &= newest.0 <= 1.05 * fifth.0 && newest.1 >= fifth.1 - 1.0;
        }
    }
    assert!(is_met);
}

const EDITIONS: [Edition; 2] = [Edition::FIFTH, Edition::NEWEST];

/// The first three sensors, and the last four if there are so many.
fn small_groups(table: &Recording) -> impl Iterator<Item = &[Column]> {
    let four = table.sensors.last_chunk::<4>().map(|four| &four[..]);
    [&table.sensors[..3]].into_iter().chain(four)
}

impl Recording {
    /// The estimates of one scored row an hour, if all sensors have a value, each with the reference's value.
    fn fuse(&self, edition: Edition, columns: &[Column], records: &[SensorRule]) -> Vec<(Estimate, f64)> {
        let region = RegionId::new("main").unwrap();
        let node = NodeId::new("gw").unwrap();
        let at = Wall::from_millis(1_600_000_000_000);
        let channels = Vec::from_iter((0..columns.len()).map(|i| Channel::new(&self.channel(i)).unwrap()));
        let first = Sensor { node: node.clone(), channel: channels[0].clone() };
        let mut groups = self.groups(edition, records.to_vec(), None);

        let estimates = (self.first()..self.reference.len()).step_by(self.hour).filter_map(|row| {
            for (column, channel) in columns.iter().zip(&channels) {
                let reading = Reading { unit: Some(self.unit.clone()), ..Reading::new(column[row]?, at) };
                groups.put(&region, &node, channel, &reading);
            }
            let (key, _) = groups.of(&first).last()?;
            Some((groups.estimate(key, Some(&region), at), self.reference[row]?))
        });
        estimates.collect()
    }

    /// The percentage of estimates that are `ok` and have the first sensor's value in them.
    fn uses_first(&self, estimates: &[(Estimate, f64)]) -> f64 {
        let channel = self.channel(0);
        percent(estimates.iter().map(|(estimate, _)| {
            estimate.status == Status::Ok && estimate.rejected.iter().all(|sensor| sensor.channel.as_str() != channel)
        }))
    }
}

/// The error against the reference, and the percentage of estimates for which it is within two sigma.
fn score(estimates: &[(Estimate, f64)]) -> (f64, f64) {
    let errors = estimates.iter().filter_map(|(estimate, truth)| Some((estimate.value? - truth, estimate.sigma)));
    let within = percent(errors.clone().map(|(error, sigma)| sigma.is_some_and(|sigma| error.abs() <= 2.0 * sigma)));
    (rms(errors.map(|(error, _)| error)), within)
}
