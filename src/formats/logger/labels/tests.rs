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
        assert!(why.ends_with("--one-sensor") && why.contains(names[1]), "{why}");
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
        ("from", table(&|_, drawn| (["N", "E", "SW", "W"][drawn].to_owned(), drawn as f64))),
        ("wind", table(&|i, _| (["N", "E", "SW"][i % 3].to_owned(), (i % 3) as f64))),
        ("sky", table(&|i, drawn| (["clear", "cloudy", "rain", "fog"][drawn].to_owned(), (i as f64 / 20.0).sin()))),
        ("checked by", table(&|i, drawn| (["Ann", "Bob"][i % 2].to_owned(), drawn as f64))),
        ("probe", table(&|i, _| either(i < 150, ["old", "new"]))),
    ] {
        assert!(!is_mixed(header, &rows), "{header}: {:?}", &rows[..3]);
    }
}

/// Two sensors with these labels and levels, whose rows have the times that `time` gives a sensor's samples.
fn pair(names: [&str; 2], levels: [f64; 2], time: impl Fn(u64, u64) -> u64) -> Vec<Row> {
    let sensor =
        |j: usize| Vec::from_iter((0..120).map(|i| (time(j as u64, i), names[j].into(), levels[j] + ripple(i))));
    let mut rows = [sensor(0), sensor(1)].concat();
    rows.sort_by_key(|row| row.0);
    rows
}

#[test]
#[ignore = "long"]
fn numbered_sensors_and_blocks_are_noticed_whatever_their_column_is_called() {
    type Time = fn(u64, u64) -> u64;
    let far = [4.5, -18.0];
    let layouts: [(&str, [f64; 2], Time); 10] = [
        ("read together", far, |j, i| i * 300 + j),
        ("read together, nearly equal", [4.0, 4.15], |j, i| i * 300 + j),
        ("evenly spaced", far, |j, i| i * 600 + j * 300),
        ("at their own rates", far, |j, i| i * [60, 47][j as usize] + 3),
        ("at random", far, |j, i| Rng::new(2 * i + j).below(86_400) as u64),
        ("bursts in turn", far, |j, i| i / 5 * 600 + j * 300 + i % 5 * 2),
        ("bursts in turn, nearly equal", [4.0, 4.4], |j, i| i / 3 * 600 + j * 300 + i % 3 * 2),
        ("bursts read together", far, |j, i| i / 5 * 600 + j * 10 + i % 5 * 2),
        ("even blocks", far, |j, i| (i / 6 * 12 + j * 6 + i % 6) * 10),
        ("one after the other", far, |j, i| i * 300 + j),
    ];
    let imeis = ["356938035643809", "356938035643817"];

    for (what, levels, time) in layouts {
        for (header, names) in
            [("tank", ["1", "2"]), ("x", ["0", "1"]), ("imei", imeis), ("nodeid", ["0", "1"]), ("place", ["a", "b"])]
        {
            let mut rows = pair(names, levels, time);
            if what == "one after the other" {
                rows.sort_by(|a, b| a.1.cmp(&b.1));
            }
            assert!(is_mixed(header, &rows), "{header}: {what}");
            rows.reverse();
            assert!(is_mixed(header, &rows), "{header}: {what}, newest first");
        }
    }
    let chain = (0..200).map(|i| (i / 5 * 300 + i % 5, (i % 5 * 10).to_string(), (i % 5) as f64));
    assert!(is_mixed("depth (cm)", &Vec::from_iter(chain)));
    assert!(is_mixed("side", &pair(["N", "S"], far, |j, i| i * 600 + j * 300)));
}

#[test]
fn a_sensor_that_reports_rarely_is_noticed() {
    let row = |i: u64, labels: [&str; 2]| {
        let j = usize::from(i % 50 == 7);
        (i * 60, labels[j].to_owned(), [4.5, -18.0][j] + ripple(i))
    };
    assert!(is_mixed("place", &Vec::from_iter((0..300).map(|i| row(i, ["fridge", "freezer"])))));

    let between = (0..6).map(|hour| (hour * 3600 + 7, "2".to_owned(), -18.0));
    let mut rows = Vec::from_iter((0..360).map(|i| (i * 60, "1".to_owned(), 4.0 + ripple(i))).chain(between));
    rows.sort_by_key(|row| row.0);
    assert!(is_mixed("tank", &rows));
}

#[test]
fn stages_measured_integers_and_calendar_numbers_split_nothing() {
    type Layout = fn(u64) -> (u64, u64);
    let layouts: [(&str, Layout); 8] = [
        ("fan", |i| (i * 300, i % 3)),
        ("x", |i| (i * 300, i / 12 % 3)),
        ("x", |i| (i * 300, Rng::new(i).below(3) as u64)),
        ("x", |i| (i * 300 + Rng::new(i).below(280) as u64, Rng::new(i + 999).below(3) as u64)),
        ("x", |i| (i * 3600, i % 24)),
        ("x", |i| (i * 86_400, i % 7)),
        ("x", |i| (i / 2 * 3600 + i % 2 * 600, i % 2)),
        ("pump", |i| (i / 2 * 3600 + i % 2 * 60, i % 2)),
    ];
    for (at, (header, layout)) in layouts.into_iter().enumerate() {
        let rows = (0..300).map(|i| (layout(i), ripple(i / 5)));
        let lines =
            rows.map(|((time, n), noise)| format!("{},{n},{}\n", 1_700_000_000 + time, 40.0 * n as f64 + noise));
        let table = format!("time,{header},power (W)\n{}", String::from_iter(lines));
        assert_eq!(refusal_of(&table, Options::default()), None, "layout {at}");
    }
}

#[test]
fn a_machine_on_a_timer_is_one_sensor_unless_its_column_has_another_name() {
    let rows = pair(["0", "1"], [45.0, 160.0], |j, i| (i / 4 * 8 + j * 4 + i % 4) * 900);

    for header in ["burner", "defrost", "Brenner", "Ventil"] {
        assert!(!is_mixed(header, &rows), "{header}");
    }
    assert!(is_mixed("tank", &rows));
}

#[test]
fn the_word_of_a_machine_exempts_only_0_and_1() {
    let on_change = |labels: [&str; 2]| {
        let mut rng = Rng::new(7);
        let mut second = 0;
        Vec::from_iter((0..240).map(|i| {
            second += 20 + rng.below(580) as u64;
            let machine = usize::from(rng.below(4) == 0);
            (second, labels[machine].to_owned(), [70.0, 35.0][machine] + ripple(i))
        }))
    };

    for header in ["boiler", "Kühlung"] {
        assert!(is_mixed(header, &on_change(["1", "2"])), "{header}");
        assert!(!is_mixed(header, &on_change(["1", "0"])), "{header}");
    }
    assert!(!is_mixed("burner stage", &on_change(["1", "2"])));
}

#[test]
fn weekdays_compass_words_switchings_and_mostly_empty_columns_split_nothing() {
    let daily = |days: &str| {
        let days = Vec::from_iter(days.split(' '));
        Vec::from_iter((0..91).map(|i| (i * 86_400, days[i as usize % 7].to_owned(), (i % 7 / 5) as f64 * 9.0)))
    };
    let winds = |points: &[&str]| {
        let drawn = (0..300).map(|i| (i, Rng::new(i).below(points.len())));
        Vec::from_iter(drawn.map(|(i, point)| (i * 600, points[point].to_owned(), point as f64 * 45.0 + ripple(i))))
    };
    let remark = |hour: u64| match hour % 24 {
        6 => (hour * 3600, "thawing".to_owned(), 9.0),
        7 => (hour * 3600, "delivery".to_owned(), 7.0),
        _ => (hour * 3600, String::new(), 4.0),
    };

    for rows in [
        daily("Mon Tue Wed Thu Fri Sat Sun"),
        daily("Weekday Weekday Weekday Weekday Weekday Weekend Weekend"),
        daily("lun mar mer jeu ven sam dim"),
        winds(&["East", "South"]),
        winds(&["North", "North-East", "Southwest", "Calm"]),
        Vec::from_iter((0..720).map(remark)),
        pair(["Start", "Stop"], [40.0, 12.0], |j, i| i * 3600 + j * 60),
    ] {
        assert!(!is_mixed("x", &rows), "{:?}", &rows[..3]);
    }

    let facades =
        (0..200).map(|i| (i / 4 * 300 + i % 4, ["north", "east", "south", "west"][i as usize % 4].into(), i % 4));
    assert!(is_mixed("x", &Vec::from_iter(facades.map(|(time, label, value)| (time, label, value as f64)))));
}

#[test]
fn measured_integers_are_not_named_beside_the_labels_and_one_option_settles_it() {
    for (header, names) in [("place", ["a", "b"]), ("tank", ["1", "2"])] {
        let rows = pair(names, [4.5, -18.0], |j, i| i * 300 + j);
        let line = |(second, label, value): &Row| {
            format!("{},{},{label},{value}\n", 1_700_000_000 + second, 40 + second % 2 * 30 + second / 9000)
        };
        let table = format!("time,humidity,{header},temp\n{}", String::from_iter(rows.iter().map(line)));

        let why = refusal_of(&table, Options::default()).unwrap();
        assert!(why.contains(header) && !why.contains("humidity"), "{why}");
        let several = Options { sensor_columns: vec![header.into()], ..Options::default() };
        let one = Options { ignored_columns: vec![header.into()], ..Options::default() };
        assert_eq!((refusal_of(&table, several), refusal_of(&table, one)), (None, None));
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

#[test]
fn labels_on_schedules_of_their_own_are_asked_about_whatever_they_are_called() {
    let sensors = |names: &[&str], time: fn(u64, u64) -> u64| {
        let row = |j: usize, i: u64| (time(j as u64, i), names[j].to_owned(), 5.0 * j as f64 + ripple(i));
        let mut rows = Vec::from_iter((0..names.len()).flat_map(|j| (0..100).map(move |i| row(j, i))));
        rows.sort_by_key(|row| row.0);
        rows
    };
    let staggered = |j, i| i * 300 + j * 67;
    let own_rates = |j, i| i * (300 - 37 * j) + j;
    let compass = &["north", "east", "south", "west"][..];

    for (header, names) in [("side", compass), ("direction", compass), ("x", &["high", "low"]), ("boiler", &["1", "2"])]
    {
        assert!(is_mixed(header, &sensors(names, staggered)), "{header}");
        assert!(is_mixed(header, &sensors(names, own_rates)), "{header} at their own rates");
    }
    assert!(is_mixed("side", &sensors(compass, |j, i| i * 300 + j * 75)));
    assert!(is_mixed("fan", &sensors(&["1", "2"], own_rates)));
    assert!(is_mixed("tank", &sensors(&["0", "1"], staggered)));

    // A timer gives the same rows, so the words decide.
    assert!(!is_mixed("fan", &sensors(&["1", "2", "3"], staggered)));
    assert!(is_mixed("boiler", &sensors(&["0", "1", "2"], staggered)));
    assert!(!is_mixed("boiler stage", &sensors(&["0", "1", "2"], staggered)));
    assert!(!is_mixed("mode", &sensors(&["heat", "off"], staggered)));
    assert!(!is_mixed("tide", &sensors(&["high", "low"], |j, i| i * 44_700 + j * 15_000)));
}

#[test]
fn a_relay_that_is_logged_when_it_switches_is_one_sensor_under_any_name() {
    type Time = fn(u64, u64) -> u64;
    let layouts: [Time; 4] = [
        |j, i| i * 2400 + j * 700,
        |j, i| i * 2400 + j * 1200,
        |j, i| i * 2400 + j * 700 + Rng::new(2 * i + j).below(90) as u64,
        |j, i| i * 600 + j * 200 + Rng::new(2 * i + j).below(90) as u64,
    ];
    for (at, time) in layouts.into_iter().enumerate() {
        for header in ["cooling", "K1"] {
            assert!(!is_mixed(header, &pair(["1", "0"], [5.0, 3.0], time)), "{header}: layout {at}");
        }
        assert!(is_mixed("fridge", &pair(["0", "1"], [4.0, -18.0], time)), "two probes: layout {at}");
    }
}

#[test]
fn numbered_blocks_are_noticed_by_any_quantity_that_changes_slowly() {
    let rows = pair(["1", "2"], [40.0, 70.0], |j, i| (i / 6 * 12 + j * 6 + i % 6) * 10);
    let lines = rows.iter().map(|(second, label, value)| format!("{},{label},{value}\n", 1_700_000_000 + second));
    let lines = String::from_iter(lines);
    for (quantity, is_noticed) in [("humidity", true), ("RH (%)", true), ("gas (ppm)", true), ("power (W)", false)] {
        let refusal = refusal_of(&format!("time,x,{quantity}\n{lines}"), Options::default());
        assert_eq!(refusal.is_some(), is_noticed, "{quantity}");
    }
}

#[test]
fn a_timer_or_a_high_and_a_low_stage_is_one_sensor() {
    let blocks = pair(["0", "1"], [50.0, 75.0], |j, i| (i / 6 * 12 + j * 6 + i % 6) * 600);
    let stages = |offset_s| pair(["high", "low"], [40.0, 50.0], move |j, i| i * 3600 + j * offset_s);
    for (header, rows) in [
        ("mister,humidity (%)", blocks),
        ("heater,temp (C)", stages(600)),
        ("level,power (W)", stages(600)),
        ("rate,power (W)", stages(1800)),
    ] {
        let lines = rows.iter().map(|(second, label, value)| format!("{},{label},{value}\n", 1_700_000_000 + second));
        assert_eq!(refusal_of(&format!("time,{header}\n{}", String::from_iter(lines)), Options::default()), None);
    }
    assert!(is_mixed("level", &stages(600)));
}

fn ripple(index: u64) -> f64 {
    (index % 3) as f64 / 10.0
}

fn is_mixed(header: &str, rows: &[Row]) -> bool {
    refusal(header, rows, Options::default()).is_some_and(|why| why.contains("--sensor-column"))
}

fn refusal(header: &str, rows: &[Row], options: Options) -> Option<String> {
    let lines = rows.iter().map(|(second, label, value)| format!("{},{label},{value:.2}\n", 1_700_000_000 + second));
    refusal_of(&format!("time,{header},temp\n{}", String::from_iter(lines)), options)
}

fn refusal_of(table: &str, options: Options) -> Option<String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), table).unwrap();

    match Logger::open_with(file.path(), options) {
        Ok(logger) => logger.mixed_labels().map(ToString::to_string),
        Err(error) => Some(error.to_string()),
    }
}
