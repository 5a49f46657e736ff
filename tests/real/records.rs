//! Every view of the history has the extremes and the gaps of its readings.

use std::collections::BTreeMap;
use std::fs;

use jiff::Timestamp;
use sensorctl::core::rng::Rng;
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
        let page: Value =
            serde_json::from_str(&ask(&c.apis[0], "GET", &path, &[("Host", "localhost")], "").unwrap().1).unwrap();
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
    assert!(!fuse("far/level").contains("offline"));

    c.ok(&["cluster", "kill", "gw-3"]);

    c.until("its estimate says so", || fuse("far/level").contains("offline: gw-3").then_some(()));
    let other = c.json(&["fuse", "own/level", "--node", "gw-1"]);
    assert_eq!((&other["unreachable"], &other["estimates"][0]["unreachable"]), (&json!(["gw-3"]), &Value::Null));
}

#[test]
fn fuse_names_a_gateway_that_stays_off_when_the_others_restart() {
    let c = Cluster::start();
    let offline = || c.json(&["fuse", "--node", "gw-1"])["unreachable"].take();
    for node in ["gw-3", "gw-2", "gw-1"] {
        c.ok(&["cluster", "kill", node]);
    }

    c.ok(&["cluster", "restart", "gw-1"]);
    c.ok(&["cluster", "restart", "gw-2"]);

    c.until("only that one is named", || (offline() == json!(["gw-3"])).then_some(()));
    c.ok(&["cluster", "restart", "gw-3"]);
    c.until("none is named", || offline().is_null().then_some(()));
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
