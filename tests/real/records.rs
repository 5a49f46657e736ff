//! Every view of the history has the extremes and the gaps of its readings.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;

use jiff::Timestamp;
use sensorctl_values::rng::Rng;
use serde_json::{Value, json};

use crate::harness::Cluster;
use crate::single_gateway::ask;

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
const STEP: i64 = 900;
/// 2024-01-01, and ten days later.
const START: i64 = 19_723 * DAY;
const PERIOD: [&str; 4] = ["--since", "2024-01-01T00:00Z", "--until", "2024-01-11T00:00Z"];

/// The lowest and the highest value of each day that has one.
type Days = BTreeMap<i64, (f64, f64)>;

#[test]
#[ignore = "long"]
fn all_views_of_random_series_have_their_extremes_and_gaps() {
    let c = gateway();
    for seed in 0..4 {
        let mut rng = Rng::new(seed);
        let channel = &format!("room-{seed}/temp");
        let gap_start = START + (1 + rng.below(5) as i64) * DAY;
        let gap = gap_start..gap_start + (1 + seed as i64 % 3) * DAY;
        let value = |time: i64| {
            let shift = if time % HOUR == STEP && rng.chance(0.04) { *rng.pick(&[-12.0, 9.0]).unwrap() } else { 0.0 };
            (time, 4.0 + rng.below(8) as f64 / 8.0 + shift)
        };
        let times = (START..START + 10 * DAY).step_by(STEP as usize).filter(|time| !gap.contains(time));
        let readings: Vec<_> = times.map(value).collect();
        import(&c, &format!("{channel} (°C)"), &readings, &[]);
        let expected = days(readings.iter().copied());
        let of_rows = |rows: &Value, keys: [&str; 2]| {
            days(list(rows).iter().flat_map(|row| keys.map(|key| (seconds(&row["time"]), row[key].as_f64().unwrap()))))
        };

        let daily = c.json(&during(&["get", channel, "--every", "1d", "--utc"]));
        assert_eq!(of_rows(&daily["rows"], ["min", "max"]), expected, "seed {seed}");
        let note = format!("no usable readings of gw-1:{channel}, at least from {} to {}", at(gap.start), at(gap.end));
        assert_eq!(daily["notes"], json!([note]));

        for every in [&[][..], &["--every", "6h"]] {
            let csv = c.ok(&during(&[&["get", channel, "--pivot"], every].concat()));
            let cells = csv.lines().skip(1).flat_map(|line| {
                let time = seconds(&json!(line.split(',').next()));
                line.split(',').skip(2).map(move |cell| (time, cell.parse().unwrap()))
            });
            assert_eq!(days(cells), expected, "seed {seed}: --pivot {every:?}");
        }

        for fused in [&[][..], &["--fused"]] {
            let line = &c.json(&during(&[&["plot", channel, "--every", "6h"], fused].concat()))["series"][0];
            let ends = |bar: &Value| [1, 2].map(|end| (bar[0].as_i64().unwrap() / 1000, bar[end].as_f64().unwrap()));
            assert_eq!(days(list(&line["ranges"]).iter().flat_map(ends)), expected, "seed {seed}: plot {fused:?}");
            let breaks = list(&line["breaks"]);
            assert!(!breaks.is_empty() && breaks.iter().all(|it| gap.contains(&(it.as_i64().unwrap() / 1000))));
        }

        let path = format!("/v1/fuse/history?quantity={channel}&since={}&until={}&every=6h", PERIOD[1], PERIOD[3]);
        let page = request(&c, "GET", &path, "");
        assert_eq!(of_rows(&page["estimates"], ["sensors_min", "sensors_max"]), expected, "seed {seed}: the page");

        let rule = write(&c, &format!("[[alarm]]\nname = 'out'\nsensor = '{channel}'\nabove = 8.0\nbelow = 2.0\n"));
        let tried = c.json(&during(&["alarms", "try", &rule]));
        let (beyond, unknown): (Vec<_>, Vec<_>) = list(&tried["rang"]).iter().partition(|it| it["worst"].is_f64());
        let found =
            beyond.iter().map(|it| (seconds(&it["start"]), seconds(&it["until"]), it["worst"].as_f64().unwrap()));
        let peaks = readings.iter().filter(|(_, value)| !(2.0..=8.0).contains(value));
        assert_eq!(Vec::from_iter(found), Vec::from_iter(peaks.map(|(time, value)| (*time, time + STEP, *value))));
        assert_eq!(Vec::from_iter(unknown.iter().map(|it| seconds(&it["until"]))), [gap.end], "seed {seed}");
    }
}

/// Thermometers as the built-in profiles name them, each with the inner temperature of its device.
const MAKES: [[&str; 2]; 6] = [
    ["shelly/temperature_0/tC", "shelly/switch_0/temperature/tC"],
    ["theengs/A4C138AABBCC/tempc", "theengs/A4C138AABBCC/chip/temp"],
    ["ecowitt/common_list/0x02/val", "ecowitt/chip/temp"],
    ["valve/local_temperature", "valve/device_temperature"],
    ["esphome/freezer_temperature", "esphome/chip"],
    ["tasmota/ds18b20-0a/temperature", "tasmota/esp32/temperature"],
];
/// The views of a room begin within a day, just after a peak.
const ROOM_PERIOD: [&str; 4] = ["--since", "2024-01-01T13:00Z", "--until", PERIOD[3]];
const ROOM_START: i64 = START + 13 * HOUR;

#[test]
#[ignore = "long"]
fn all_views_of_random_rooms_have_the_extremes_and_gaps_of_their_probes() {
    let c = gateway();
    let rooms = (0..4).map(|seed| {
        let channels: Vec<_> = MAKES.iter().map(|[probe, _]| probe.split('/').next().unwrap()).collect();
        let patterns = json!(Vec::from_iter(channels.iter().map(|device| format!("r{seed}/{device}/**"))));
        format!("[[fusion.group]]\nname = 'room-{seed}'\nchannels = {patterns}\nquantities = ['temperature']\n")
    });
    c.ok(&["rules", "apply", &write(&c, &String::from_iter(rooms))]);

    for seed in 0..4 {
        let room = &format!("room-{seed}");
        let RandomRoom { readings, outage, sensors_with_gaps } = RandomRoom::store(&c, seed);
        let expected = days(readings.iter().copied().filter(|(time, _)| *time >= ROOM_START));
        let during = |args: &[&str]| c.json(&[args, &ROOM_PERIOD].concat());
        let extremes = |answer: &Value| {
            let ends = |row: &Value| {
                ["sensors_min", "sensors_max"].map(|key| Some((seconds(&row["time"]), row[key].as_f64()?)))
            };
            days(list(&answer["estimates"]).iter().flat_map(ends).flatten())
        };

        let rule = write(&c, &format!("[[alarm]]\nname = 'warm'\ngroup = '{room}'\nabove = 8.0\n"));
        let tried = during(&["alarms", "try", &rule]);
        let named =
            BTreeSet::from_iter(list(&tried["gaps"]).iter().map(|gap| gap["sensor"].as_str().unwrap().to_owned()));
        assert_eq!(named, sensors_with_gaps, "seed {seed}");
        let worst = list(&tried["rang"]).iter().filter_map(|excursion| excursion["worst"].as_f64()).reduce(f64::max);
        assert_eq!(worst, expected.values().map(|(_, max)| *max).reduce(f64::max), "seed {seed}");

        let path = format!(
            "/v1/fuse/history?group={room}&quantity=temperature&region=main&since={}&until={}",
            ROOM_PERIOD[1], PERIOD[3]
        );
        let page = request(&c, "GET", &path, "");
        let fused = ["1d", "3h"].map(|every| during(&["fuse", "--room", room, "--every", every]));
        for answer in fused.iter().chain([&page]) {
            let every = &answer["every_ms"];
            assert_eq!(extremes(answer), expected, "seed {seed}, every {every} ms");
            assert_eq!(answer["gaps"], tried["gaps"], "seed {seed}, every {every} ms");
            let outages = list(&answer["outages"]).iter().map(|it| seconds(&it["from"])..seconds(&it["until"]));
            assert!(outages.eq([outage.clone()]), "seed {seed}: {} is not {outage:?}", answer["outages"]);
        }

        let line = &during(&["plot", room, "--fused", "--every", "1d"])["series"][0];
        let ends = |bar: &Value| [1, 2].map(|end| (bar[0].as_i64().unwrap() / 1000, bar[end].as_f64().unwrap()));
        assert_eq!(days(list(&line["ranges"]).iter().flat_map(ends)), expected, "seed {seed}");
        assert_eq!(line["breaks"], json!([outage.start * 1000, outage.end * 1000 - 1]), "seed {seed}");
    }
}

/// One to four probes, with shared peaks and an outage. The second dies for some days, and the fourth before the period.
struct RandomRoom {
    /// Those of all probes.
    readings: Vec<(i64, f64)>,
    /// The whole hours in which no value is valid.
    outage: Range<i64>,
    sensors_with_gaps: BTreeSet<String>,
}

impl RandomRoom {
    fn store(c: &Cluster, seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let silence_start = START + DAY + rng.below(48) as i64 * HOUR;
        let silence = silence_start..silence_start + [6, 40, 3, 27][seed as usize] * HOUR;
        let peak = START + 5 * DAY + rng.below(96) as i64 * HOUR;
        // The last value before the silence holds for a part of its first hour.
        let outage = silence.start + HOUR..silence.end;
        let mut room = Self { readings: Vec::new(), outage, sensors_with_gaps: BTreeSet::new() };

        for probe in 0..=seed {
            let dead = match probe {
                1 => START + 6 * DAY..START + 9 * DAY,
                3 => START..START + 10 * DAY,
                _ => 0..0,
            };
            let times = (START - DAY..START + 10 * DAY).step_by(STEP as usize);
            let times = times.filter(|time| !silence.contains(time) && !dead.contains(time));
            let value = |time: i64| match time {
                _ if time == peak => (time, 12.0),
                _ if time == ROOM_START - 2 * HOUR => (time, 17.0),
                _ => (time, 4.0 + rng.below(4) as f64 / 8.0),
            };
            let readings: Vec<_> = times.map(value).collect();

            let [thermometer, chip] =
                MAKES[(2 * seed + probe) as usize % MAKES.len()].map(|name| format!("r{seed}/{name}"));
            store(c, &thermometer, json!({"interval_s": STEP, "quantity": "temperature"}), &readings);
            let inside = Vec::from_iter(readings.iter().step_by(50).map(|(time, _)| (*time, 47.0)));
            store(c, &chip, json!({"quantity": "device_temperature"}), &inside);
            // Nothing may depend on the latest readings.
            c.ok(&["forget", &format!("gw-1:{thermometer}")]);
            c.ok(&["forget", &format!("gw-1:{chip}")]);

            room.sensors_with_gaps.insert(format!("gw-1:{thermometer}"));
            room.readings.extend(readings);
        }
        room
    }
}

#[test]
#[ignore = "long"]
fn a_slow_sensor_has_no_gap_and_its_value_holds_into_the_period() {
    let c = gateway();
    let every = |hours: i64| {
        Vec::from_iter((0..240).step_by(hours as usize).map(|hour| (START + hour * HOUR, 4.0 + hour as f64)))
    };
    store(&c, "stated/temp", json!({"interval_s": 6 * HOUR}), &every(6));
    store(&c, "unstated/temp", json!({}), &every(2));

    for channel in ["stated/temp", "unstated/temp"] {
        for every in ["10m", "1h", "3h", "1d"] {
            let answer = c.json(&during(&["fuse", channel, "--every", every]));
            assert_eq!((&answer["gaps"], &answer["outages"]), (&json!([]), &Value::Null), "{channel}, every {every}");
        }
    }

    c.ok(&["forget", "stated/temp"]);
    let between_readings = ["--since", "2024-01-01T07:00Z", "--until", "2024-01-01T08:00Z"];
    let held = c.json(&[&["fuse", "stated/temp", "--every", "1d"][..], &between_readings].concat());
    assert_eq!((&held["estimates"][0]["value"], &held["gaps"]), (&json!(10.0), &json!([])));
}

#[test]
fn import_stores_nothing_of_labelled_rows_until_an_option_says_what_they_are() {
    let c = gateway();
    let rows =
        (0..20).map(|row| format!("{},{}\n", at(START + row * STEP), ["fridge,4.5", "freezer,-18"][row as usize % 2]));
    let table = format!("time,probe,temp\n{}", String::from_iter(rows));
    let file = &write(&c, &table);
    let channels = || {
        let rows = c.json(&during(&["get", "**", "--every", "1y"]))["rows"].take();
        let with_values = list(&rows).iter().filter(|row| row["value"].is_f64());
        Vec::from_iter(with_values.map(|row| row["channel"].as_str().unwrap().to_owned()))
    };

    let why = c.fails(2, &["import", file]);
    assert!(why.contains("--sensor-column \"probe\"") && why.contains("--one-sensor"), "{why}");
    assert_eq!(channels(), [""; 0]);

    c.ok(&["import", file, "--ignore-column", "probe"]);
    assert_eq!(channels(), ["temp"]);

    c.ok(&["import", file, "--undo"]);
    c.ok(&["import", file, "--sensor-column", "probe"]);
    assert_eq!(channels(), ["freezer/temp", "fridge/temp"]);

    let file = &write(&c, &table.replace("fridge", "1").replace("freezer", "2"));
    c.fails(2, &["import", file, "--prefix", "one/"]);
    c.ok(&["import", file, "--prefix", "one/", "--one-sensor"]);
    assert_eq!(channels(), ["freezer/temp", "fridge/temp", "one/probe", "one/temp"]);
}

#[test]
fn import_prints_a_stated_zone_and_undoes_an_import_in_another() {
    let c = gateway();
    let file = &write(&c, "Time zone,UTC+13:00\nTime,temp\n2024-01-02 13:00,4\nrestarted\n2024-01-02 13:10,5\n");
    let stored = || {
        let rows = c.json(&during(&["get", "temp"]))["rows"].take();
        Vec::from_iter(list(&rows).iter().filter(|row| row["value"].is_f64()).map(|row| seconds(&row["time"])))
    };
    assert!(!c.fails(0, &["import", file, "--timezone", "UTC"]).contains("as the file states"));

    c.ok(&["import", file, "--timezone", "UTC", "--undo"]);
    let printed = c.fails(0, &["import", file]);

    assert!(printed.contains("UTC+13 time, as the file states") && printed.contains("left out 1 row"), "{printed}");
    assert_eq!(stored(), [START + DAY, START + DAY + 600]);
}

#[test]
fn alarms_try_resolves_names_as_rules_apply_does_and_defaults_to_the_rules_in_use() {
    let c = gateway();
    c.ok(&["put", "freezer/temp", "-2", "--ack", "disk"]);
    let rule = |sensor: &str| write(&c, &format!("[[alarm]]\nname = 'thaw'\nsensor = '{sensor}'\nabove = -15.0\n"));
    assert!(c.fails(1, &["alarms", "try"]).contains("no alarm to try"));
    let typo = c.fails(1, &["alarms", "try", &rule("frezer")]);
    assert!(typo.contains("matches no sensor") && !typo.contains("nothing would"), "{typo}");

    assert_eq!(c.json(&["alarms", "try", &rule("freezer")])["rang"][0]["worst"], -2.0);
    c.ok(&["rules", "apply", &rule("freezer")]);
    let csv = c.ok(&["alarms", "try", "--since", "1mo", "-o", "csv"]);
    let header = "alarm,about,region,from,until,rang_ms,cause,value,sigma,unit,start,duration_ms,worst";
    assert!(csv.starts_with(header) && csv.contains("\nthaw,gw-1:freezer/temp,"), "{csv}");
}

#[test]
fn an_imported_export_has_the_same_summaries_and_notes_name_only_what_applies() {
    let c = gateway();
    let readings: Vec<_> =
        (0..960).map(|index| (START + index * STEP, (index % 7 + 90 * i64::from(index % 50 == 49)) as f64)).collect();
    import(&c, "a/flow", &readings, &["--kind", "flow=sum"]);
    import(&c, "a/visits", &readings, &[]);
    import(&c, "a/temp (°C)", &readings, &[]);
    let rules = "[[fusion.sensor]]\nsensors = 'a/visits'\nkind = 'sum'\n[[fusion.sensor]]\nsensors = 'b/a/flow'\noffset = -0.9\n";
    c.ok(&["rules", "apply", &write(&c, rules)]);
    c.ok(&["import", &write(&c, &c.ok(&during(&["get", "a/*", "-o", "csv"]))), "--prefix", "b/"]);

    let daily = |pattern| c.json(&during(&["get", pattern, "--every", "1d"]));
    assert_eq!(daily("b/**")["rows"].to_string().replace("b/a/", "a/"), daily("a/*")["rows"].to_string());
    assert_eq!(daily("a/*")["notes"], Value::Null);
    assert!(daily("b/**")["notes"].to_string().contains("values of gw-1:b/a/flow are raw"));

    c.ok(&["history", "rename", "a/flow", "a/water"]);
    c.ok(&["history", "strike", "a/visits", "--since", PERIOD[1], "--until", "2024-01-01T01:00Z"]);
    let struck =
        |more: &[&str]| c.ok(&during(&[&["get", "a/*", "-o", "csv"], more].concat())).matches("struck").count();
    assert_eq!((struck(&[]), struck(&["--struck"])), (4, 964));
}

#[test]
fn fuse_names_a_gateway_only_while_it_is_offline() {
    let c = Cluster::start();
    c.ok(&["put", "own/level", "1", "--node", "gw-1"]);
    c.ok(&["put", "far/level", "1", "--node", "gw-3", "--ack", "checkpoint"]);
    let fuse = |quantity| c.fails(0, &["fuse", quantity, "--node", "gw-1"]);
    assert!(!fuse("far/level").contains("unreachable"));

    c.ok(&["cluster", "kill", "gw-3"]);

    c.until("its estimate says so", || fuse("far/level").contains("unreachable: gw-3").then_some(()));
    let other = c.json(&["fuse", "own/level", "--node", "gw-1"]);
    assert_eq!((&other["unreachable"], &other["estimates"][0]["unreachable"]), (&json!(["gw-3"]), &Value::Null));
}

#[test]
#[ignore = "long"]
fn fuse_names_a_gateway_that_stays_off_when_the_others_restart() {
    let c = Cluster::start();
    let notes = |verb| c.json(&during(&[verb, "far/level", "--node", "gw-1"]))["notes"].take();
    c.ok(&["put", "far/level", "1", "--node", "gw-3", "--ack", "checkpoint"]);
    let offline = || c.json(&["fuse", "--node", "gw-1"])["unreachable"].take();
    for node in ["gw-3", "gw-2", "gw-1"] {
        c.ok(&["cluster", "kill", node]);
    }

    c.ok(&["cluster", "restart", "gw-1"]);
    c.ok(&["cluster", "restart", "gw-2"]);

    c.until("only that one is named", || (offline() == json!(["gw-3"])).then_some(()));
    c.until("the past has the note of get", || {
        (notes("fuse").is_array() && notes("fuse") == notes("get")).then_some(())
    });
    c.ok(&["cluster", "restart", "gw-3"]);
    c.until("none is named", || offline().is_null().then_some(()));
    c.until("the past has no note", || notes("fuse").is_null().then_some(()));
}

#[test]
fn a_past_estimate_rejects_the_outlier_that_its_extremes_show() {
    let c = gateway();
    for (probe, value) in [("a", 4.0), ("b", 4.0), ("c", 30.0)] {
        import(&c, &format!("store/{probe}/temp (°C)"), &[(START, value), (START + STEP, value + 0.125)], &[]);
    }
    c.ok(&["rules", "apply", &write(&c, "[[fusion.group]]\nname = 'store'\nchannels = ['store/*/temp']\n")]);

    let day = c.json(&during(&["fuse", "--room", "store", "--every", "1d"]))["estimates"][0].take();

    assert_eq!((&day["sensors_min"], &day["sensors_max"]), (&json!(4.0), &json!(30.125)));
    assert!(day["value"].as_f64().unwrap() < 4.2 && day["rejected"][0]["channel"] == "store/c/temp", "{day}");
}

#[test]
#[ignore = "long"]
fn events_name_who_has_acknowledged_on_a_gateway_that_does_not_lead() {
    let c = Cluster::start();
    c.ok(&["put", "door", "1"]);
    c.ok(&["rules", "apply", &write(&c, "[[alarm]]\nname = 'open'\nsensor = 'door'\nabove = 0.5\n")]);
    let id = c.until("it rings", || Some(c.json(&["alarms"])["alarms"][0]["number"].as_u64()?.to_string()));
    let follower = if c.leader() == "gw-1" { "gw-2" } else { "gw-1" };

    c.ok(&["alarms", "acknowledge", &id, "--node", follower]);

    let by = c.until("another gateway has the event", || {
        Some(c.ok(&["events", "--node", "gw-3"]).split_once("acknowledged by ")?.1.lines().next()?.to_owned())
    });
    assert!(by.ends_with(&format!(" on {follower}")) && !by.starts_with("a client"), "{by}");
}

fn gateway() -> Cluster {
    let c = Cluster::of(1);
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    c
}

fn write(c: &Cluster, text: &str) -> String {
    let path = c.home.path().join("input");
    fs::write(&path, text).unwrap();
    path.display().to_string()
}

fn import(c: &Cluster, column: &str, readings: &[(i64, f64)], more: &[&str]) {
    let rows: Vec<_> = readings.iter().map(|(time, value)| format!("{},{value}", at(*time))).collect();
    c.ok(&[&["import", &write(c, &format!("time,{column}\n{}", rows.join("\n")))], more].concat());
}

/// Stores readings in °C with what a source would declare about them.
fn store(c: &Cluster, channel: &str, declared: Value, readings: &[(i64, f64)]) {
    let readings = Vec::from_iter(readings.iter().map(|(time, value)| json!([0, time * 1000, value])));
    let template = json!({"channel": channel, "value": 0, "unit": "°C"});
    let batch = json!({"templates": [template], "declared": [declared], "readings": readings});
    let reply = request(c, "POST", "/v1/history/import", &batch.to_string());
    assert_eq!(reply["taken"], readings.len(), "{reply}");
}

fn request(c: &Cluster, method: &str, path: &str, body: &str) -> Value {
    serde_json::from_str(&ask(&c.apis[0], method, path, &[("Host", "localhost")], body).unwrap().1).unwrap()
}

fn during<'a>(args: &[&'a str]) -> Vec<&'a str> {
    [args, &PERIOD].concat()
}

fn days(values: impl Iterator<Item = (i64, f64)>) -> Days {
    let mut days = Days::new();
    for (time, value) in values {
        days.entry(time / DAY).and_modify(|day| *day = (day.0.min(value), day.1.max(value))).or_insert((value, value));
    }
    days
}

fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap()
}

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(seconds).unwrap()
}

fn seconds(time: &Value) -> i64 {
    time.as_str().unwrap().parse::<Timestamp>().unwrap().as_second()
}
