use std::fs;

use crate::logger::{Logger, Options};
use sensorctl_values::rng::Rng;

/// Seconds from the start, the label and the value.
type Row = (u64, String, f64);

#[test]
fn sensors_that_take_turns_are_noticed_whatever_their_column_is_called() {
    let fridge_and_freezer = |names: [&str; 2]| {
        let both = |i: u64| [0, 1].map(|j| (i * 300 + j as u64, names[j].to_owned(), [4.5, -18.0][j] + ripple(i)));
        Vec::from_iter((0..50).flat_map(both))
    };
    for (header, names) in [
        ("probe", ["fridge", "freezer"]),
        ("id", ["28-0316a1", "28-0417b2"]),
        ("id", ["1", "2"]),
        ("deviceId", ["101", "102"]),
        ("Probe no.", ["1", "2"]),
        ("label", ["north", "south"]),
        ("note", ["fridge", "freezer"]),
    ] {
        let why = refusal(header, &fridge_and_freezer(names), Options::default()).expect(header);
        assert!(why.contains(&format!("--sensor-column {header:?}")), "{why}");
        assert!(why.contains(&format!("--ignore-column {header:?}")) && why.contains(names[1]), "{why}");
    }
    assert!(is_mixed("probe", &fridge_and_freezer(["a", "b"])[..4]));
}

#[test]
fn sensors_are_noticed_in_any_order_and_at_any_rate() {
    let mut rng = Rng::new(1);
    let sensor = |name: &str, level: f64, times: Vec<u64>| {
        Vec::from_iter(times.into_iter().map(|time| (time, name.to_owned(), level + ripple(time / 60))))
    };
    let every = |first: u64, step: usize| Vec::from_iter((first..86_400).step_by(step));
    let mut at_random = || Vec::from_iter((0..200).map(|_| rng.below(86_400) as u64));

    for (what, one, other) in [
        ("a slow one", sensor("a", 4.0, every(0, 60)), sensor("b", -18.0, every(7, 3600))),
        ("a late one", sensor("a", 4.0, every(0, 60)), sensor("b", -18.0, every(85_007, 60))),
        ("evenly spaced", sensor("a", 4.0, every(0, 600)), sensor("b", -18.0, every(300, 600))),
        ("nearly equal", sensor("a", 4.0, every(0, 60)), sensor("b", 4.15, every(1, 60))),
        ("without a schedule", sensor("a", 4.0, at_random()), sensor("b", -18.0, at_random())),
    ] {
        let mut rows = [one, other].concat();
        rows.sort_by_key(|row| row.0);
        assert!(is_mixed("unit name", &rows), "{what}");
        rows.reverse();
        assert!(is_mixed("unit name", &rows), "{what}, newest first");
    }

    let one_after_the_other = [sensor("a", 4.0, every(1, 600)), sensor("b", -18.0, every(0, 600))].concat();
    assert!(is_mixed("unit name", &one_after_the_other));

    let in_place_of_the_other =
        |(row, time): (usize, u64)| if row % 12 == 5 { (time, "b".into(), -18.0) } else { (time, "a".into(), 4.0) };
    assert!(is_mixed("probe", &Vec::from_iter(every(0, 300).into_iter().enumerate().map(in_place_of_the_other))));
}

#[test]
fn a_log_of_switchings_and_files_that_are_joined_out_of_order_are_one_sensor() {
    let cycle = |i: u64| [(i * 1800, "heating".to_owned(), 19.5), (i * 1800 + 420, "idle".to_owned(), 21.0)];
    assert!(!is_mixed("thermostat", &Vec::from_iter((0..50).flat_map(cycle))));

    let file =
        |name: &str, first: u64| Vec::from_iter((first..first + 30).map(|i| (i * 60, name.to_owned(), ripple(i))));
    assert!(!is_mixed("file", &[file("b.csv", 30), file("a.csv", 0)].concat()));
}

#[test]
fn row_numbers_remarks_directions_and_states_split_nothing() {
    let mut rng = Rng::new(2);
    let mut table = |row: &dyn Fn(usize, usize) -> (String, f64)| {
        let rows = (0..300).map(|i| (i, row(i, rng.below(4))));
        Vec::from_iter(rows.map(|(i, (label, value))| (i as u64 * 300, label, value + ripple(i as u64))))
    };
    let either =
        |is_first: bool, labels: [&str; 2]| (labels[usize::from(!is_first)].to_owned(), f64::from(is_first) * 9.0);

    for (header, rows) in [
        ("id", table(&|i, _| (i.to_string(), 4.0))),
        ("id", table(&|i, _| ((i % 24).to_string(), (i % 24) as f64))),
        ("text", table(&|i, _| either(i % 40 == 0, ["door open", ""]))),
        ("text", table(&|i, _| either(i % 40 == 0, ["door open", "ok"]))),
        ("cycle", table(&|i, _| either(i % 72 < 4, ["thawing", "freezing"]))),
        ("pump", table(&|i, _| either(i % 2 == 0, ["running", "idle"]))),
        ("Status", table(&|i, _| either(i % 2 == 0, ["high", "low"]))),
        ("from", table(&|i, _| (["N", "E", "SW"][i % 3].to_owned(), (i % 3) as f64))),
        ("sky", table(&|i, drawn| (["clear", "cloudy", "rain", "fog"][drawn].to_owned(), (i as f64 / 20.0).sin()))),
        ("checked by", table(&|i, drawn| (["Ann", "Bob"][i % 2].to_owned(), drawn as f64))),
        ("probe", table(&|i, _| either(i < 150, ["old", "new"]))),
    ] {
        assert!(!is_mixed(header, &rows), "{header}: {:?}", &rows[..3]);
    }
}

#[test]
fn either_option_settles_it() {
    let rows = Vec::from_iter((0..20).map(|i| (i * 60, ["a", "b"][i as usize % 2].to_owned(), (i % 2) as f64)));
    for (header, name) in [("probe", "Probe"), ("topic", "topic"), ("", "column2")] {
        let several = Options { sensor_columns: vec![name.into()], ..Options::default() };
        let one = Options { ignored_columns: vec![name.into()], ..Options::default() };

        assert!(is_mixed(header, &rows), "{name}");
        assert_eq!((refusal(header, &rows, several), refusal(header, &rows, one)), (None, None));
    }
}

fn ripple(index: u64) -> f64 {
    (index % 3) as f64 / 10.0
}

fn is_mixed(header: &str, rows: &[Row]) -> bool {
    refusal(header, rows, Options::default()).is_some_and(|why| why.contains("--ignore-column"))
}

fn refusal(header: &str, rows: &[Row], options: Options) -> Option<String> {
    let lines = rows.iter().map(|(second, label, value)| format!("{},{label},{value:.2}\n", 1_700_000_000 + second));
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), format!("time,{header},temp\n{}", String::from_iter(lines))).unwrap();

    match Logger::open_with(file.path(), options) {
        Ok(logger) => logger.mixed_labels().map(ToString::to_string),
        Err(error) => Some(error.to_string()),
    }
}
