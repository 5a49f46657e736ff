//! A confirmed upload of past readings survives a power cut, and live writes wait for no disk.

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::harness::Cluster;
use crate::single_gateway::ask;

fn post(c: &Cluster, path: &str, body: &str) -> String {
    let headers = [("Host", "localhost"), ("Content-Type", "application/json")];
    let (status, answer) = ask(&c.apis[0], "POST", path, &headers, body).unwrap();
    assert!(status < 300, "{answer}");
    answer
}

/// Readings of a channel from so many seconds ago.
fn readings(channel: &str, ages: &[i64]) -> Vec<Value> {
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
fn live_readings_a_slow_clock_and_a_named_level_wait_for_no_disk() {
    let c = Cluster::of(1).started();
    let ack_of = |query: &str, readings: Vec<Value>| {
        let answer = post(&c, &format!("/v1/readings{query}"), &Value::from(readings).to_string());
        serde_json::from_str::<Value>(&answer).unwrap()["ack"].clone()
    };

    assert_eq!(ack_of("", readings("live", &[10, 0])), "memory");
    assert_eq!(ack_of("", [readings("slow", &[3610, 3600]), readings("live", &[0])].concat()), "memory");
    assert_eq!(ack_of("?ack=memory", readings("logger", &[3600, 0])), "memory");
    assert_eq!(ack_of("", readings("logger", &[3600, 0])), "disk");
    assert_eq!(c.json(&["put", "live", "1"])["ack"], "memory");
}
