//! Fusion, calibration and diagnosis on public recordings of sensors beside reference instruments. The figures of
//! `fusion-method.md` are printed by
//! `SENSORCTL_DATA=FOLDER cargo test -p sensorctl-lab side_by_side -- --ignored --nocapture`.
//!
//! Each table goes row by row through the functions that a gateway calls. Only what follows its first two days is scored.
//! With `EDITION=4`, `5` or `6`, the estimates are those of that edition.

mod disagree;
mod gross_faults;

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::bench::fusion::baselines::mean as average;
use sensorctl_core::data::state::entry::Key;
use sensorctl_fusion::calibration::fit::{Table, fit};
use sensorctl_fusion::diagnosis::{Diagnosis, Levels, Limits, Observation};
use sensorctl_fusion::estimate::{Estimate, OUTLIER, Status};
use sensorctl_fusion::groups::Groups;
use sensorctl_fusion::params::{Edition, FusionParams, GroupRule, Rules, SensorRule};
use sensorctl_fusion::partial::Sensor;
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::time::Wall;

/// Name, rows per hour, data sheet sigma, and the size of an injected fault.
const TABLES: [(&str, usize, f64, f64); 11] = [
    ("ispra-temp", 6, 0.3, 2.0),
    ("ispra-humidity", 6, 2.0, 8.0),
    ("ispra-pressure", 6, 0.6, 1.0),
    ("ispra-pm10", 6, 6.0, 20.0),
    ("ispra-co2", 1, 30.0, 100.0),
    ("epa-temp", 1, 0.3, 2.0),
    ("epa-humidity", 1, 2.0, 8.0),
    ("epa-pm25", 1, 6.0, 4.0),
    ("epa-o3", 1, 5.0, 15.0),
    ("mast-wind", 6, 0.3, 0.0),
    ("mast-direction", 6, 3.0, 0.0),
];

/// Tables not used to tune the diagnosis limits. With `TABLES=tuning` they are left out, with `TABLES=held-out` all
/// others are.
const HELD_OUT: [&str; 5] = ["ispra-humidity", "ispra-co2", "epa-temp", "epa-pm25", "mast-direction"];

type Column = Vec<Option<f64>>;

struct Recording {
    name: &'static str,
    unit: String,
    hour: usize,
    sheet: f64,
    fault_size: f64,
    spread: f64,
    reference: Column,
    sensors: Vec<Column>,
    /// The row from which a sensor is known to be broken, and that sensor.
    broken: Option<(usize, usize)>,
}

/// A group after one row of a table.
struct PlayedRow<'a> {
    at: Wall,
    rules: &'a Rules,
    /// The latest reading of each sensor, with its mark.
    readings: &'a BTreeMap<Key, Reading>,
    estimate: Estimate,
}

#[test]
#[ignore = "reads side-by-side/ in the folder that SENSORCTL_DATA names"]
fn opt_in_two_days_beside_a_reference_halve_the_error_and_make_sigma_hold() {
    let mut ratios = Vec::new();
    let mut shares = Vec::new();
    for table in recordings().iter().filter(|table| table.broken.is_none()) {
        let estimates = table.play(&table.sensors, table.records(&table.sensors, true), None);
        let scored = (table.first()..estimates.len()).filter_map(|row| {
            let truth = table.reference[row]?;
            let estimate = &estimates[row];
            Some((estimate.value? - truth, mean_at(&table.sensors, row)? - truth, estimate))
        });
        let scored: Vec<_> = scored.collect();

        let fused = rms(scored.iter().map(|row| row.0));
        let mean = rms(scored.iter().map(|row| row.1));
        let within = percent(
            scored.iter().map(|(off, _, estimate)| estimate.sigma.is_some_and(|sigma| sigma >= off.abs() / 2.0)),
        );
        let inconsistent = percent(scored.iter().map(|row| row.2.status != Status::Ok));
        println!(
            "{:15} error {fused:.2}, mean {mean:.2}; {within:.0}% within two sigma, {inconsistent:.1}% inconsistent",
            table.name
        );
        ratios.push(fused / mean);
        shares.push(within);
    }

    println!("on average {:.2} of the mean's error, {:.0}% within two sigma", average(&ratios), average(&shares));
    assert!(average(&ratios) <= 0.5 && average(&shares) >= 88.0 && shares.iter().all(|share| *share >= 70.0));
}

#[test]
#[ignore = "reads side-by-side/ in the folder that SENSORCTL_DATA names"]
fn opt_in_records_against_the_peers_keep_the_value_when_one_of_three_leaves() {
    for table in recordings().iter().filter(|table| table.broken.is_none()) {
        let mut fused = Vec::new();
        let mut mean = Vec::new();
        for whole in table.sensors.as_chunks::<3>().0 {
            // Every six hours one sensor, in rotation, is offline for two hours.
            let away =
                |row: usize| (row >= table.first() && row / table.hour % 6 < 2).then_some(row / table.hour / 6 % 3);
            let gaps = |i: usize| {
                whole[i].iter().enumerate().map(|(row, v)| if away(row) == Some(i) { None } else { *v }).collect()
            };
            let gaps: [Column; 3] = [0, 1, 2].map(gaps);
            let [a, b] = [whole, &gaps].map(|sensors| table.play(sensors, table.records(whole, false), None));
            for row in (1..a.len()).filter(|row| away(*row).is_some() && away(row - 1).is_some()) {
                fused.extend(a[row].value.zip(b[row].value).map(|(a, b)| a - b));
                mean.extend(mean_at(whole, row).zip(mean_at(&gaps, row)).map(|(a, b)| a - b));
            }
        }

        let fused = rms(fused.into_iter());
        let mean = rms(mean.into_iter());
        println!("{:15} jump {fused:.2}, of the mean {mean:.2}", table.name);
        assert!(fused <= mean / 2.0 || !["ispra-co2", "ispra-pressure", "epa-o3"].contains(&table.name));
    }
}

#[test]
#[ignore = "reads side-by-side/ in the folder that SENSORCTL_DATA names"]
fn opt_in_faults_are_named_and_healthy_sensors_are_not() {
    let mut hours = BTreeMap::<&str, Vec<Option<f64>>>::new();
    let mut healthy = Vec::new();
    for table in recordings() {
        if let Some(broken) = table.broken {
            hours.entry("real").or_default().push(table.hours_until_detected(&table.sensors, broken));
            let pair = [broken.1, usize::from(broken.1 == 0)].map(|sensor| table.sensors[sensor].clone());
            hours.entry("real, in a pair").or_default().push(table.hours_until_detected(&pair, (broken.0, 0)));
            continue;
        }

        let all = &table.sensors[..];
        let fives = all.as_chunks::<5>().0.iter().map(|five| &five[..]);
        let threes = all.as_chunks::<3>().0.iter().map(|three| &three[..]);
        let before = healthy.len();
        healthy.extend(table.marked(all, Some(table.sheet)));
        for part in [all].into_iter().chain(threes).chain(fives.clone()) {
            healthy.extend(table.marked(part, None));
        }
        print!("{:15} {:.2}% marked;", table.name, average(&healthy[before..]));

        let begin = table.first() + 12 * table.hour;
        for (part, sign) in [&all[..3]].into_iter().chain(fives).zip([1.0, -1.0, 1.0]) {
            let size = sign * table.fault_size;
            let stuck_value = *part[0][..=begin].iter().flatten().next_back().unwrap();
            for kind in ["step", "drift", "stuck"] {
                let mut part = part.to_vec();
                for (row, value) in part[0][begin..].iter_mut().enumerate() {
                    *value = value.map(|value| match kind {
                        "step" => value + size,
                        "drift" => value + size * row as f64 / (24 * table.hour) as f64,
                        _ => stuck_value,
                    });
                }
                let detected_after = table.hours_until_detected(&part, (begin, 0));
                print!(" {kind} {}", detected_after.map_or("never".to_owned(), |hours| format!("{hours:.0}")));
                hours.entry(kind).or_default().push(detected_after);
            }
        }
        println!();
    }

    let mut is_met = average(&healthy) <= 0.4 && worst(&healthy) <= 10.0;
    println!("healthy: {:.2}% of readings marked, {:.1}% of the worst sensor", average(&healthy), worst(&healthy));
    for (kind, missed, within) in
        [("step", 2, 8.0), ("drift", 1, 26.0), ("stuck", 2, 6.0), ("real", 0, 3.0), ("real, in a pair", 0, 6.0)]
    {
        let detected_after: Vec<f64> = hours[kind].iter().flatten().copied().collect();
        let median = crate::stats::median(detected_after.clone()).unwrap_or(f64::INFINITY);
        println!("{kind}: {} of {} named, median {median:.1} h", detected_after.len(), hours[kind].len());
        is_met &= detected_after.len() + missed >= hours[kind].len() && median <= within;
    }

    // The limits apply only to the full set of tables.
    assert!(is_met || std::env::var_os("TABLES").is_some());
}

#[test]
#[ignore = "reads side-by-side/ in the folder that SENSORCTL_DATA names"]
fn opt_in_without_records_the_estimate_is_about_as_good_as_the_mean() {
    let mut ratios = Vec::new();
    for table in recordings().iter().filter(|table| table.broken.is_none()) {
        let estimates = table.play(&table.sensors, Vec::new(), None);
        let errors = (table.first()..estimates.len()).filter_map(|row| {
            let truth = table.reference[row]?;
            Some((estimates[row].value? - truth, mean_at(&table.sensors, row)? - truth))
        });
        let ratio = rms(errors.clone().map(|row| row.0)) / rms(errors.map(|row| row.1));
        println!("{:15} without records {ratio:.2} of the mean's error", table.name);
        ratios.push(ratio);
    }
    println!("without records on average {:.2}, at worst {:.2}", average(&ratios), worst(&ratios));
    assert!(average(&ratios) <= 1.05 && worst(&ratios) <= 1.15);
}

/// The truth is the mean of the boxes outside the group.
#[test]
#[ignore = "reads side-by-side/ in the folder that SENSORCTL_DATA names"]
fn opt_in_two_far_off_of_four_or_five_do_not_give_a_wrong_value_that_is_ok() {
    // The absolute and the relative limit of each quantity.
    let limits = [
        ("ispra-temp", 3.0, 0.0),
        ("ispra-humidity", 15.0, 0.0),
        ("ispra-pressure", 10.0, 0.0),
        ("ispra-pm10", 15.0, 0.5),
        ("ispra-co2", 10.0, 0.4),
    ];
    let mut outcomes = [Vec::new(), Vec::new()];

    for table in recordings() {
        let Some((_, absolute, relative)) = limits.into_iter().find(|limit| limit.0 == table.name) else { continue };
        let limit = |value: f64| f64::max(absolute, relative * value);
        for (size, offsets) in [(4, [3.0, 3.0]), (5, [3.0, 3.0]), (4, [-3.0, -4.0]), (5, [-6.0, -4.0])] {
            let (group, others) = table.sensors.split_at(size);
            let mut faulty = group.to_vec();
            for (column, offset) in faulty.iter_mut().zip(offsets) {
                for value in column[table.first()..].iter_mut().flatten() {
                    *value += offset * limit(*value);
                }
            }

            for (records, outcomes) in [Vec::new(), table.records(group, false)].into_iter().zip(&mut outcomes) {
                let estimates = table.play(&faulty, records, None);
                outcomes.extend((table.first()..estimates.len()).filter_map(|row| {
                    let (truth, estimate) = (mean_at(others, row)?, &estimates[row]);
                    let is_ok = estimate.status == Status::Ok;
                    let is_wrong = estimate.value.is_some_and(|value| (value - truth).abs() > limit(value.max(truth)));
                    Some((!is_ok, is_ok && is_wrong))
                }));
            }
        }
    }

    let wrong = outcomes.iter().zip(["without records", "calibrated"]).map(|(outcomes, name)| {
        let wrong = percent(outcomes.iter().map(|(_, is_wrong)| *is_wrong));
        println!(
            "two far off, {name}: {wrong:.2}% wrong and ok, {:.0}% withheld",
            percent(outcomes.iter().map(|(is_withheld, _)| *is_withheld))
        );
        wrong
    });
    assert!(wrong.fold(0.0, f64::max) <= 1.0);
}

#[test]
#[ignore = "reads side-by-side/ in the folder that SENSORCTL_DATA names"]
fn opt_in_healthy_vanes_confirm_each_other_and_a_stuck_one_does_not_decide_for_a_pair() {
    let Some(table) = recordings().into_iter().find(|table| table.name == "mast-direction") else { return };
    let (begin, broken) = table.broken.unwrap();
    let healthy = &table.sensors[usize::from(broken == 0)];
    let withheld = |estimates: &[Estimate]| percent(estimates.iter().map(|estimate| estimate.status != Status::Ok));
    let all = table.play(&table.sensors, Vec::new(), None);
    let pair = table.play(&[table.sensors[broken].clone(), healthy.clone()], Vec::new(), None);
    let wrong = percent((begin..pair.len()).filter_map(|row| {
        let off = (pair[row].value? - healthy[row]? + 180.0).rem_euclid(360.0) - 180.0;
        Some(pair[row].status == Status::Ok && off.abs() > 45.0)
    }));
    let (before, after) = all.split_at(begin);
    println!("vanes: {:.1}% withheld while healthy, {:.1}% with one stuck", withheld(before), withheld(after));
    println!("a pair with the stuck vane: {:.0}% withheld, {wrong:.1}% wrong and ok", withheld(&pair[begin..]));
    assert!(withheld(before) <= 2.0 && wrong <= 1.0);
}

#[test]
#[ignore = "reads house-temp.csv in the folder that SENSORCTL_DATA names"]
fn opt_in_the_rooms_of_a_house_do_not_drift_from_winter_to_spring() {
    let path = data_folder().join("house-temp.csv");
    let text = std::fs::read_to_string(path).unwrap();
    let room = |at: usize| text.lines().skip(1).map(|line| line.split(',').nth(at)?.parse().ok()).collect();
    let marked = |spread: f64, size: usize| {
        let house = Recording {
            name: "house-temp",
            unit: "°C".into(),
            hour: 1,
            sheet: 0.3,
            fault_size: 0.0,
            spread,
            reference: Vec::new(),
            sensors: (1..=8).map(room).collect(),
            broken: None,
        };
        let marked: Vec<f64> = house.sensors.chunks_exact(size).flat_map(|rooms| house.marked(rooms, None)).collect();
        println!("house in groups of {size}, spread {spread}: {:.2}% marked", average(&marked));
        average(&marked)
    };
    let [without, with] = [0.0, 1.0].map(|spread| worst(&[8, 3, 2].map(|size| marked(spread, size))));
    assert!(with <= 2.0 && without <= 10.0);
}

impl Recording {
    fn first(&self) -> usize {
        48 * self.hour
    }

    fn channel(&self, sensor: usize) -> String {
        format!("s{sensor}/{}", self.name.split('-').next_back().unwrap())
    }

    /// The calibration records fitted to the first two days.
    fn records(&self, sensors: &[Column], has_reference: bool) -> Vec<SensorRule> {
        let sensors: Vec<Column> = sensors.iter().map(|column| column[..self.first()].to_vec()).collect();
        let reference = has_reference.then(|| &self.reference[..self.first()]);
        let fitted = fit(&Table { sensors: &sensors, records: &[], reference, turn: None, unit: Some(&self.unit) })
            .sensors
            .into_iter()
            .enumerate();
        fitted.filter_map(|(i, fitted)| Some(fitted.ok()?.record.to_rule(self.channel(i)))).collect()
    }

    fn row_ms(&self) -> u64 {
        3_600_000 / self.hour as u64
    }

    /// One group of all sensors, which have these records and this sigma.
    fn groups(&self, edition: Edition, mut rules: Vec<SensorRule>, sigma: Option<f64>) -> Groups {
        rules.push(SensorRule { sensors: "**".into(), sigma, spread: Some(self.spread), ..SensorRule::default() });
        let group = GroupRule { name: "all".into(), channels: vec!["**".into()], ..GroupRule::default() };
        let ttl_ms = self.row_ms() * 17 / 10;
        let params = FusionParams { edition, ttl_ms, groups: vec![group], sensors: rules, ..FusionParams::default() };
        Groups::new(Rules::new(params).unwrap())
    }

    /// The estimate after each row.
    fn play(&self, columns: &[Column], rules: Vec<SensorRule>, sigma: Option<f64>) -> Vec<Estimate> {
        let mut estimates = Vec::new();
        self.play_rows(columns, rules, sigma, |row| estimates.push(row.estimate));
        estimates
    }

    /// Diagnoses and fuses the sensors row by row.
    fn play_rows(
        &self,
        columns: &[Column],
        rules: Vec<SensorRule>,
        sigma: Option<f64>,
        mut on_row: impl FnMut(PlayedRow<'_>),
    ) {
        let region = RegionId::new("main").unwrap();
        let node = NodeId::new("gw").unwrap();
        let row_ms = self.row_ms();
        let edition = match std::env::var("EDITION").as_deref() {
            Ok("4") => Edition::FOURTH,
            Ok("5") => Edition::FIFTH,
            Ok("6") => Edition::SIXTH,
            _ => Edition::NEWEST,
        };
        let mut groups = self.groups(edition, rules, sigma);
        let mut levels = Levels::default();

        let limits = Limits {
            sigma,
            spread: self.spread,
            min: None,
            max: None,
            drift_after_ms: 43_200_000,
            silent_after_ms: 3 * row_ms,
        };
        let sensors = (0..columns.len()).map(|i| {
            (Sensor { node: node.clone(), channel: Channel::new(&self.channel(i)).unwrap() }, Some(self.unit.clone()))
        });
        let sensors: Vec<_> = sensors.collect();
        let kind = groups.rules().kind(&region, &node, &sensors[0].0.channel, Some(&self.unit));
        let mut diagnoses: Vec<Option<Diagnosis>> = vec![None; columns.len()];

        let mut readings = BTreeMap::new();
        for row in 0..columns[0].len() {
            let at = Wall::from_millis(1_600_000_000_000 + row as u64 * row_ms);
            for ((column, (sensor, unit)), diagnosis) in columns.iter().zip(&sensors).zip(&mut diagnoses) {
                let Some(value) = column[row] else { continue };
                let observation = Observation {
                    kind,
                    unit: unit.as_deref(),
                    ..Observation::live(sensor.channel.as_str(), value, at)
                };
                let diagnosis = diagnosis.get_or_insert_with(|| Diagnosis::new(&observation));
                let note =
                    diagnosis.observe(&observation, &limits, None).map(|verdict| verdict.fault.as_str().to_owned());
                let quality = if note.is_some() { Quality::Uncertain } else { Quality::Good };
                let reading =
                    Reading { unit: unit.clone(), step: diagnosis.step(), quality, note, ..Reading::new(value, at) };
                groups.put(&region, &node, &sensor.channel, &reading);
                readings.insert(Key::new(node.clone(), sensor.channel.clone()), reading);
            }

            for (comparison, diagnosis) in
                levels.compare(&groups, &sensors, limits.drift_after_ms, at).iter().zip(&mut diagnoses)
            {
                if let Some((comparison, diagnosis)) = comparison.filter(|c| c.time == at).zip(diagnosis.as_mut()) {
                    diagnosis.compare(&comparison, &limits);
                }
            }

            let key = sensors.iter().find_map(|(sensor, _)| groups.of(sensor).last()).map(|(key, _)| key);
            let estimate = groups.estimate(key.expect("the first row has a value"), Some(&region), at);
            on_row(PlayedRow { at, rules: groups.rules(), readings: &readings, estimate });
        }
    }

    fn is_named(&self, estimate: &Estimate, sensor: usize) -> bool {
        let channel = self.channel(sensor);
        let mut named = estimate.rejected.iter().chain(&estimate.marked);
        named.any(|rejected| rejected.channel.as_str() == channel && rejected.reason != OUTLIER)
    }

    /// For each sensor, in what percentage of the rows it is called faulty.
    fn marked(&self, columns: &[Column], sigma: Option<f64>) -> Vec<f64> {
        let estimates = self.play(columns, Vec::new(), sigma);
        (0..columns.len()).map(|i| percent(estimates[self.first()..].iter().map(|e| self.is_named(e, i)))).collect()
    }

    /// Hours from the start of a fault until it is reported in four consecutive rows.
    fn hours_until_detected(&self, columns: &[Column], (begin, sensor): (usize, usize)) -> Option<f64> {
        let estimates = self.play(columns, Vec::new(), None);
        let rows = estimates[begin..].windows(4).position(|four| four.iter().all(|e| self.is_named(e, sensor)))?;
        Some(rows as f64 / self.hour as f64)
    }
}

fn data_folder() -> PathBuf {
    std::env::var_os("SENSORCTL_DATA").expect("SENSORCTL_DATA names a folder").into()
}

fn recordings() -> Vec<Recording> {
    let folder = data_folder().join("side-by-side");
    let wanted = TABLES.into_iter().filter(|(name, ..)| is_wanted(name));
    let recordings = wanted.map(|(name, hour, sheet, fault_size)| {
        let path = folder.join(format!("{name}.csv"));
        let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let rows: Vec<Vec<&str>> = text.lines().map(|line| line.split(',').collect()).collect();
        let (head, rows) = rows.split_first().unwrap();

        let column = |at: usize| rows.iter().map(|row| row[at].parse().ok()).collect::<Column>();
        let end = head.iter().position(|name| *name == "faulty").unwrap_or(head.len());
        let broken = rows.iter().enumerate().find_map(|(row, cells)| {
            let name = cells.get(end).filter(|name| !name.is_empty())?;
            Some((row, head.iter().position(|column| column.starts_with(name))? - 2))
        });
        let unit = head[1].split(['(', ')']).nth(1).unwrap().to_owned();

        Recording {
            name,
            unit,
            hour,
            sheet,
            fault_size,
            spread: 0.0,
            reference: column(1),
            sensors: (2..end).map(column).collect(),
            broken,
        }
    });
    recordings.collect()
}

/// Whether the variable `TABLES` selects this table.
fn is_wanted(name: &str) -> bool {
    match std::env::var("TABLES").as_deref() {
        Ok("tuning") => !HELD_OUT.contains(&name),
        Ok("held-out") => HELD_OUT.contains(&name),
        _ => true,
    }
}

fn mean_at(columns: &[Column], row: usize) -> Option<f64> {
    let values: Vec<f64> = columns.iter().filter_map(|column| column[row]).collect();
    (!values.is_empty()).then(|| average(&values))
}

fn worst(values: &[f64]) -> f64 {
    values.iter().copied().fold(0.0, f64::max)
}

fn rms(errors: impl Iterator<Item = f64>) -> f64 {
    average(&errors.map(|error| error * error).collect::<Vec<_>>()).sqrt()
}

fn percent(answers: impl Iterator<Item = bool>) -> f64 {
    100.0 * average(&answers.map(f64::from).collect::<Vec<_>>())
}
