//! Groups of two to five in which one sensor breaks after the first two days, and the same groups while they are healthy.
//!
//! No sensor is diagnosed here. A `drift` mark comes after hours, and would hide what the estimate does until then.

use super::*;
use sensorctl_fusion::robust::median;

/// The table and the offset of its faulty sensor. An offset is about twice the limit; no concentration can read that much
/// too low. Then the bounds for each size of group: the percentage of rows that use that sensor as `ok`, without and with
/// records, and the error as a multiple of the median's.
const FAULTS: [(&str, f64, [f64; 2], f64); 17] = [
    ("ispra-temp", 6.0, [15.0, 5.0], 1.2),
    ("ispra-temp", -6.0, [15.0, 5.0], 1.5),
    ("ispra-temp", 10.0, [1.0, 1.0], 1.0),
    ("ispra-humidity", 30.0, [15.0, 5.0], 1.6),
    ("ispra-humidity", -30.0, [15.0, 5.0], 1.2),
    ("ispra-pressure", 20.0, [1.0, 1.0], 1.0),
    ("ispra-pressure", -20.0, [1.0, 1.0], 1.0),
    // The limit grows with the concentration, and passes this offset on dusty days.
    ("ispra-pm10", 60.0, [22.0, 5.0], 2.8),
    ("ispra-pm10", 100.0, [5.0, 5.0], 2.0),
    // Without records, healthy sensors lie hundreds of ppm apart.
    ("ispra-co2", 800.0, [45.0, 5.0], 2.2),
    ("epa-temp", 6.0, [1.0, 1.0], 1.0),
    ("epa-temp", -6.0, [1.0, 1.0], 1.0),
    // Without records, healthy sensors often lie the limit apart, so that the offset brings one near the others.
    ("epa-humidity", 30.0, [15.0, 5.0], 1.2),
    ("epa-humidity", -30.0, [20.0, 5.0], 1.2),
    ("epa-pm25", 30.0, [1.0, 1.0], 1.0),
    // This offset is hardly more than the limit.
    ("epa-o3", 30.0, [67.0, 21.0], 2.7),
    ("epa-o3", 50.0, [27.0, 5.0], 2.0),
];

/// The errors are those of the rows that are `ok`, against the mean of the same sensors without the fault.
#[test]
#[ignore = "reads side-by-side/ in the folder that SENSORCTL_DATA names"]
fn opt_in_a_gross_fault_is_left_out_with_and_without_calibration() {
    let mut missed = Vec::new();
    for table in recordings() {
        let faults: Vec<_> = FAULTS.into_iter().filter(|fault| fault.0 == table.name).collect();
        if faults.is_empty() {
            continue;
        }

        for (size, is_calibrated) in (3..=5).flat_map(|size| [(size, false), (size, true)]) {
            let groups = table.groups_of(size, is_calibrated);
            if groups.is_empty() {
                continue;
            }
            let healthy = table.fuse_all(&groups, Edition::NEWEST, 0.0);

            for (_, offset, used_max, ratio_max) in &faults {
                let rows = table.fuse_all(&groups, Edition::NEWEST, *offset);
                let used = percent(rows.iter().map(|row| row.is_ok() && !row.rejects(&table.channel(0))));
                let scored = rows.iter().zip(&healthy).filter(|(row, _)| row.is_ok());
                let errors = scored.filter_map(|(row, healthy)| {
                    let truth = average(&healthy.values);
                    let middle = median(&mut Vec::from_iter(row.values.iter().map(|value| (*value, 1))))?;
                    Some((row.estimate.value? - truth, middle - truth))
                });

                let error = rms(errors.clone().map(|error| error.0));
                let of_median = rms(errors.map(|error| error.1));

                let label = table.label(size, is_calibrated);
                let line = format!(
                    "{label}, one {offset:+} off: used and ok in {used:.1}%; error {error:.2}, of the median {of_median:.2}"
                );
                println!("{line}");
                if used > used_max[usize::from(is_calibrated)] || error > ratio_max * of_median {
                    missed.push(line);
                }
            }
        }
    }
    assert!(missed.is_empty(), "{missed:#?}");
}

#[test]
#[ignore = "reads side-by-side/ in the folder that SENSORCTL_DATA names"]
fn opt_in_healthy_sensors_are_fused_as_well_as_in_edition_6() {
    let mut missed = Vec::new();
    for table in recordings().iter().filter(|table| table.broken.is_none()) {
        for (size, is_calibrated) in [2, 3, 4, 5, 10].into_iter().flat_map(|size| [(size, false), (size, true)]) {
            let groups = table.groups_of(size, is_calibrated);
            if groups.is_empty() {
                continue;
            }

            let editions = [Edition::SIXTH, Edition::NEWEST].map(|edition| table.fuse_all(&groups, edition, 0.0));
            let [(old_error, old_within), (error, within)] = editions.each_ref().map(|rows| score(rows));
            let [old_reduced, reduced] = editions.each_ref().map(|rows| percent(rows.iter().map(Row::is_reduced)));

            let line = format!(
                "{}, edition 6 and now: error {old_error:.2} and {error:.2}; {old_within:.1}% and {within:.1}% within two \
                 sigma; {old_reduced:.1}% and {reduced:.1}% lack a sensor or are not ok",
                table.label(size, is_calibrated)
            );
            println!("{line}");
            let more_reduced_max = if size == 4 { 4.0 } else { 1.0 };
            if error > 1.05 * old_error || within < old_within - 1.0 || reduced > old_reduced + more_reduced_max {
                missed.push(line);
            }
        }
    }
    assert!(missed.is_empty(), "{missed:#?}");
}

/// A group is scored once in this many hours.
const EVERY_HOURS: usize = 3;

/// Some sensors of a table, with their calibration records.
struct Group {
    columns: Vec<Column>,
    records: Vec<SensorRule>,
    /// The groups take turns, so that every hour is scored.
    first_hour: usize,
}

/// One estimate, the corrected values that it is made of, and the reference's value.
struct Row {
    estimate: Estimate,
    values: Vec<f64>,
    reference: f64,
}

impl Row {
    fn is_ok(&self) -> bool {
        self.estimate.status == Status::Ok
    }

    fn is_reduced(&self) -> bool {
        !self.is_ok() || self.estimate.used < self.estimate.n
    }

    fn rejects(&self, channel: &str) -> bool {
        self.estimate.rejected.iter().any(|sensor| sensor.channel.as_str() == channel)
    }
}

impl Recording {
    fn label(&self, size: usize, is_calibrated: bool) -> String {
        format!("{:15} {size} {}", self.name, if is_calibrated { "calibrated" } else { "without records" })
    }

    /// A group for each sensor: that one first, and the next ones in rotation. None if the table has too few, and
    /// one if it takes all ten.
    fn groups_of(&self, size: usize, is_calibrated: bool) -> Vec<Group> {
        if size > self.sensors.len() {
            return Vec::new();
        }

        let count = if size == self.sensors.len() && size > 5 { 1 } else { self.sensors.len() };
        let groups = (0..count).map(|first| {
            let columns: Vec<Column> = self.sensors.iter().cycle().skip(first).take(size).cloned().collect();
            let records = if is_calibrated { self.records(&columns, true) } else { Vec::new() };
            Group { columns, records, first_hour: first % EVERY_HOURS }
        });
        groups.collect()
    }

    fn fuse_all(&self, groups: &[Group], edition: Edition, offset: f64) -> Vec<Row> {
        groups.iter().flat_map(|group| self.fuse(group, edition, offset)).collect()
    }

    /// The scored rows in which all sensors have a value. The first sensor reads `offset` too much.
    fn fuse(&self, group: &Group, edition: Edition, offset: f64) -> Vec<Row> {
        let region = RegionId::new("main").unwrap();
        let node = NodeId::new("gw").unwrap();
        let at = Wall::from_millis(1_600_000_000_000);
        let channels = Vec::from_iter((0..group.columns.len()).map(|i| Channel::new(&self.channel(i)).unwrap()));
        let first = Sensor { node: node.clone(), channel: channels[0].clone() };
        let mut groups = self.groups(edition, group.records.clone(), None);

        let scored = self.first() + group.first_hour * self.hour..self.reference.len();
        let rows = scored.step_by(EVERY_HOURS * self.hour).filter_map(|row| {
            for (column, channel) in group.columns.iter().zip(&channels) {
                let value = column[row]? + if *channel == first.channel { offset } else { 0.0 };
                let reading = Reading { unit: Some(self.unit.clone()), ..Reading::new(value, at) };
                groups.put(&region, &node, channel, &reading);
            }

            let (key, _) = groups.of(&first).last()?;
            let (estimate, parts) = groups.explain(key, Some(&region), at);
            let values = parts.iter().filter_map(|part| part.value).collect();
            Some(Row { estimate, values, reference: self.reference[row]? })
        });
        rows.collect()
    }
}

/// The error against the reference, and the percentage of estimates for which it is within two sigma.
fn score(rows: &[Row]) -> (f64, f64) {
    let errors = rows.iter().filter_map(|row| Some((row.estimate.value? - row.reference, row.estimate.sigma)));
    let within = percent(errors.clone().map(|(error, sigma)| sigma.is_some_and(|sigma| error.abs() <= 2.0 * sigma)));
    (rms(errors.map(|(error, _)| error)), within)
}
