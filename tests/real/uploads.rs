//! What a write without `ack` has confirmed survives a crash.

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::harness::Cluster;
use crate::single_gateway::{SingleGateway, ask};

pub(crate) fn post(c: &Cluster, path: &str, body: &str) -> String {
    let headers = [("Host", "localhost"), ("Content-Type", "application/json")];
    let (status, answer) = ask(&c.apis[0], "POST", path, &headers, body).unwrap();
    assert!(status < 300, "{answer}");
    answer
}

/// Readings of a channel from so many seconds ago.
pub(crate) fn readings(channel: &str, ages: &[i64]) -> Vec<Value> {
    let time = |age| Timestamp::from_second(Timestamp::now().as_second() - age).unwrap().to_string();
    ages.iter().map(|age| json!({"channel": channel, "value": 4, "time": time(age)})).collect()
}

#[test]
fn a_backlog_is_on_disk_when_its_request_is_answered() {
    let c = Cluster::of(1).started();
    let ages = [7200, 3600, 600];
    let now = Timestamp::now().as_second();
    let uploads = [
        ("/v1/readings", Value::from(readings("Kühlraum/json", &ages)).to_string()),
        ("/v1/readings/stream", readings("Kühlraum/stream", &ages).iter().map(|line| format!("{line}\n")).collect()),
        ("/write?db=K%C3%BChlraum&precision=s", ages.map(|age| format!("influx t=4 {}\n", now - age)).concat()),
    ];

    for (index, (path, body)) in uploads.iter().enumerate() {
        post(&c, path, body);
        c.ok(&["cluster", "kill", "gw-1"]);
        c.ok(&["cluster", "restart", "gw-1"]);

        let rows = c.ok(&["get", "Kühlraum/**", "--since", "3h", "-o", "ndjson"]);
        assert_eq!(rows.lines().count(), ages.len() * (index + 1), "{path}: {rows}");
    }
}

#[test]
fn a_live_reading_is_the_latest_value_after_a_crash() {
    let c = Cluster::of(1).started();
    // A busy machine may flush too slowly for a live write.
    let value = c.until("a write is flushed", || {
        let value = Timestamp::now().as_millisecond() % 1000;
        (c.json(&["put", "Kühlraum/live", &value.to_string()])["ack"] == "history").then_some(value)
    });

    c.ok(&["cluster", "kill", "gw-1"]);
    c.ok(&["cluster", "restart", "gw-1"]);
    assert_eq!(c.json(&["get", "Kühlraum/live"])["readings"][0]["value"], value as f64);
}

#[test]
fn an_answer_names_the_level_that_the_settings_and_the_request_give() {
    for (setting, default) in [("", "history"), ("default_ack = 'memory'", "memory"), ("keep = false", "memory")] {
        let gateway = SingleGateway::start(&format!("[history]\n{setting}"));
        let old = &readings("logger", &[3600])[0].to_string();
        let answer = |path| ask(&gateway.api, "POST", path, &[("Host", "localhost")], old).unwrap();
        let assert_level = |path, level: &str| {
            let (_, text) = answer(path);
            assert!(text.contains(&format!(r#""ack":"{level}""#)), "{setting} {path}: {text}");
        };

        assert_level("/v1/readings", default);
        assert_level("/v1/readings/stream", default);
        assert_level("/v1/readings?ack=memory", "memory");
        if setting == "keep = false" {
            assert!(answer("/v1/readings?ack=history").1.contains("set history.keep = true"));
        } else {
            assert_level("/v1/readings?ack=history", "history");
        }
    }
}
