//! No request takes a gateway's memory: long answers, long patterns, and rules that watch too much.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use jiff::Timestamp;
use serde_json::json;

use crate::harness::Cluster;
use crate::single_gateway::{Answer, ask};

const HEADERS: [(&str, &str); 2] = [("Host", "localhost"), ("Content-Type", "application/json")];

#[test]
fn a_long_pattern_and_too_many_channels_are_refused_and_their_narrow_forms_are_answered() {
    let c = with_sensors(300, "");
    let pattern = |bytes: usize| format!("**/[{}]emp", "t".repeat(bytes - "**/[]emp".len()));

    let readings = c.json(&["get", &format!("gw-1:k*/{}", pattern(504))]);
    assert_eq!(readings["readings"].as_array().unwrap().len(), 300);
    for route in ["readings", "watch", "history"] {
        let (status, why) = get(&c, &format!("/v1/{route}?pattern={}", pattern(513)));
        assert!(status == 400 && why.contains("at most 512"), "{route}: {why}");
    }

    let (status, why) = get(&c, "/v1/fuse/history?since=1h");
    assert!(status == 400 && why.contains("at most 200 channels"), "{why}");
    let before_them =
        format!("/v1/fuse/history?since=2020-01-01T00:00:00Z&until={}", Timestamp::from_second(1_600_000_000).unwrap());
    assert_eq!(get(&c, &before_them).0, 200);
    assert_eq!(get(&c, "/v1/fuse/history?since=1h&quantity=k%C3%BChlraum-7/temp").0, 200);
}

#[test]
#[ignore = "long"]
fn rules_that_pass_the_limit_on_pairs_later_still_ring_and_can_be_silenced_and_narrowed() {
    let c = with_sensors(1000, "");
    let file = c.dir("gw-1").join("alarms.toml");
    let apply = |count: usize| {
        let alarm = |n| format!("[[alarm]]\nname = \"Stufe {n}\"\nsensor = \"k*/temp\"\nabove = {}.0\n", 30 + n);
        std::fs::write(&file, String::from_iter((0..count).map(alarm))).unwrap();
        c.run(&["rules", "apply", file.to_str().unwrap()])
    };

    let refusal = String::from_utf8(apply(1001).stderr).unwrap();
    assert!(refusal.contains("more than 1000000 pairs") && refusal.contains("\"Stufe 0\""), "{refusal}");
    assert!(apply(1000).status.success());

    write_sensors(&c, 1000..1010, "");
    c.ok(&["put", "kühlraum-1005/temp", "30.5"]);
    c.until("it rings", || (c.json(&["alarms"])["alarms"][0]["state"] == "ringing").then_some(()));
    c.ok(&["alarms", "silence", "Stufe 0", "--for", "1h"]);
    assert!(apply(999).status.success());
    assert!(!apply(1000).status.success());
}

#[test]
#[ignore = "long"]
fn stalled_readers_are_disconnected_and_meanwhile_hold_up_only_other_long_answers() {
    // Each answer is longer than the buffers of a socket.
    let c = with_sensors(20_000, &"x".repeat(200));
    let mut stalled = Vec::new();
    loop {
        let mut client = TcpStream::connect(&c.apis[0]).unwrap();
        client.write_all(b"GET /v1/watch?initial=true HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
        let mut status = [0; 12];
        client.read_exact(&mut status).unwrap();
        if status.ends_with(b"503") {
            break;
        }
        stalled.push(client);
        assert!(stalled.len() < 20, "no watch is refused");
    }

    for path in ["/v1/status", "/readyz", "/v1/readings?pattern=k%C3%BChlraum-7/temp"] {
        assert_eq!(get(&c, path).0, 200, "{path}");
    }
    c.ok(&["put", "hall/temp", "20"]);

    // The command waits for the room.
    assert_eq!(c.json(&["get", "k*/temp"])["readings"].as_array().unwrap().len(), 20_000);
    let mut cut_off = Vec::new();
    let _ = stalled.remove(0).take(9 << 20).read_to_end(&mut cut_off);
    assert!(cut_off.len() < 9 << 20, "the first client is still connected");
}

fn with_sensors(count: usize, note: &str) -> Cluster {
    let c = Cluster::of(1).started();
    write_sensors(&c, 0..count, note);
    c
}

fn write_sensors(c: &Cluster, numbers: std::ops::Range<usize>, note: &str) {
    for batch in Vec::from_iter(numbers).chunks(2000) {
        let reading = |n| json!({ "channel": format!("kühlraum-{n}/temp"), "value": 4.0, "unit": "°C", "note": note });
        let body = json!(Vec::from_iter(batch.iter().map(reading))).to_string();
        let (status, why) = ask(&c.apis[0], "POST", "/v1/readings", &HEADERS, &body).unwrap();
        assert_eq!(status, 200, "{why}");
    }
}

fn get(c: &Cluster, path: &str) -> Answer {
    ask(&c.apis[0], "GET", path, &HEADERS[..1], "").unwrap()
}
