//! The level `history` on disks that are slow, fail or hang, over HTTP and MQTT.

#![allow(clippy::disallowed_methods, reason = "a queue has to be taken within a real minute")]

use std::io::Write;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::faulty_disk::{Fault, FaultyDisk};
use crate::harness::{Cluster, free};
use crate::mqtt_peer::{Mqtt, PINGREQ, PINGRESP, PUBACK, PUBREC};
use crate::processor_wait::ProcessorWait;
use crate::single_gateway::ask;
use crate::uploads::{post, readings};

/// Mosquitto's default for the messages that are not acknowledged yet.
const WINDOW: u16 = 20;

fn lone_with(source: &str) -> Cluster {
    let c = Cluster::of(1);
    let text = std::fs::read_to_string(c.file()).unwrap();
    std::fs::write(c.file(), format!("{text}[[nodes.sources]]\n{source}\n")).unwrap();
    c
}

fn with_listener() -> (Cluster, String) {
    let addr = free(1).remove(0);
    (lone_with(&format!("kind = 'mqtt-listener'\nlisten = '{addr}'")), addr)
}

fn an_hour_old(value: u16) -> Value {
    json!({"temp": value, "time": readings("", &[3600 - i64::from(value)])[0]["time"]})
}

fn await_value(c: &Cluster, channel: &str, value: f64) {
    c.until(channel, || (c.json(&["get", channel])["readings"][0]["value"] == value).then_some(()));
}

fn level_of_live_write(c: &Cluster) -> Value {
    let answer = post(c, "/v1/readings", r#"{"channel": "live", "value": 1}"#);
    serde_json::from_str::<Value>(&answer).unwrap()["ack"].clone()
}

#[test]
fn a_listener_reads_on_while_a_flush_is_under_way_and_acknowledges_in_order() {
    let (c, addr) = with_listener();
    let disk = FaultyDisk::start(&c);
    let mut device = Mqtt::connect(&c, &addr);

    disk.set(Fault::Hangs);
    device.publish(1, 1, "store", &an_hour_old(1));
    device.publish(2, 2, "hall", &json!({"temp": 20}));
    device.publish(1, 3, "hall", &json!({"text": "no reading"}));
    device.send(PINGREQ, &[]);
    assert_eq!(device.next().0, PINGRESP);
    await_value(&c, "hall/temp", 20.0);

    disk.set(Fault::None);
    let answers = [(); 3].map(|()| device.next());
    assert_eq!(answers, [(PUBACK, vec![0, 1]), (PUBREC, vec![0, 2]), (PUBACK, vec![0, 3])]);
}

#[test]
fn what_a_listener_has_acknowledged_survives_a_crash() {
    let (c, addr) = with_listener();
    let c = c.started();
    let mut device = Mqtt::connect(&c, &addr);
    for id in 1..=80 {
        device.publish(1, id, "store", &an_hour_old(id));
        assert_eq!(device.next().0, PUBACK);
    }

    c.ok(&["cluster", "kill", "gw-1"]);
    c.ok(&["cluster", "restart", "gw-1"]);
    assert_eq!(c.ok(&["get", "store/temp", "--since", "2h", "-o", "ndjson"]).lines().count(), 80);
    await_value(&c, "store/temp", 80.0);
}

#[test]
#[ignore = "long"]
fn a_disk_that_is_slow_fails_or_hangs_stops_no_live_reading_and_no_alarm() {
    for fault in [Fault::SlowByMs(1500), Fault::HistoryFails, Fault::Hangs] {
        let (c, addr) = with_listener();
        let lines = c.home.path().join("lines");
        let settings = format!(
            "[[nodes.sources]]\nkind = 'file'\npath = {lines:?}\nfrom_start = true\n\
             [[defaults.alarm]]\nname = 'warm'\nsensor = 'hall/temp'\nabove = 30.0\n"
        );
        std::fs::write(&lines, "").unwrap();
        std::fs::write(c.file(), std::fs::read_to_string(c.file()).unwrap() + &settings).unwrap();
        let disk = FaultyDisk::start(&c);
        let mut device = Mqtt::connect(&c, &addr);

        disk.set(fault);
        assert_eq!(level_of_live_write(&c), "memory", "{fault:?}");
        let upload = Value::from(readings("logger", &[3600])).to_string();
        let path = "/v1/readings?timeout_ms=1000";
        let (status, answer) = ask(&c.apis[0], "POST", path, &[("Host", "localhost")], &upload).unwrap();
        assert!(status >= 500, "{fault:?}: {answer}");

        device.publish(1, 1, "store", &an_hour_old(1));
        assert_eq!(device.next(), (PUBACK, vec![0, 1]), "{fault:?}");
        device.publish(1, 2, "hall", &json!({"temp": 35}));
        assert_eq!(device.next(), (PUBACK, vec![0, 2]), "{fault:?}");
        c.until("the alarm rings", || (c.json(&["alarms"])["alarms"][0]["state"] == "ringing").then_some(()));

        let mut file = std::fs::OpenOptions::new().append(true).open(&lines).unwrap();
        for value in [1.0, 2.0, 3.0] {
            writeln!(file, "{}", json!({"channel": "litres", "value": value})).unwrap();
            await_value(&c, "litres", value);
        }

        disk.set(Fault::None);
        c.until("writes are flushed again", || (level_of_live_write(&c) == "history").then_some(()));
    }
}

/// A gateway whose flushes take so long, and the connection of a broker that has a queue for it.
fn with_queue(flush_ms: i32, is_bridge: bool) -> (Cluster, FaultyDisk, Mqtt) {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let (c, listener) = if is_bridge {
        with_listener()
    } else {
        let source = format!("kind = 'mqtt'\nserver = '{}'\ntopics = ['store']", server.local_addr().unwrap());
        (lone_with(&source), String::new())
    };
    let disk = FaultyDisk::start(&c);
    disk.set(Fault::SlowByMs(flush_ms));
    let broker = if is_bridge { Mqtt::bridge(&c, &listener) } else { Mqtt::resume(&server) };
    (c, disk, broker)
}

/// The rows of the history that the messages of `Mqtt::hand_over` have made.
fn stored(c: &Cluster) -> Vec<Value> {
    let output = c.run(&["get", "store/temp", "--since", "6h", "-o", "ndjson"]).stdout;
    serde_json::Deserializer::from_slice(&output).into_iter().map(Result::unwrap).collect()
}

#[test]
#[ignore = "long"]
fn with_the_flushes_of_a_card_a_crash_within_a_queue_loses_nothing() {
    for (is_bridge, acknowledged) in [(false, 30), (false, 1000), (true, 333), (true, 1000)] {
        let (c, _disk, mut broker) = with_queue(20, is_bridge);
        broker.hand_over((1000, WINDOW, acknowledged), |id| json!({"temp": id}));
        c.ok(&["cluster", "kill", "gw-1"]);
        c.run(&["cluster", "restart", "gw-1"]);

        let rows = stored(&c);
        assert!(rows.len() >= acknowledged.into(), "{} of {acknowledged}", rows.len());
        assert!(!is_bridge || rows.iter().all(|row| row["quality"] == "good"), "{:?}", rows[0]);
    }
}

#[test]
#[ignore = "long"]
fn with_the_flushes_of_a_card_a_long_queue_is_stored_within_a_minute() {
    const MESSAGES: u16 = 10_000;
    let (c, _disk, mut broker) = with_queue(20, false);

    let first = jiff::Timestamp::now() - Duration::from_secs(20_000);
    let message = |id: u16| json!({"temp": id % 7, "time": (first + Duration::from_secs(id.into())).to_string()});
    let took = ProcessorWait::time_without(&c, || {
        broker.hand_over((MESSAGES, WINDOW, MESSAGES), message);
        // This write waits for the flush of all before it.
        post(&c, "/v1/readings?ack=history", r#"{"channel": "live", "value": 1}"#);
    });
    assert!(took < Duration::from_secs(60), "{took:?}");

    c.ok(&["cluster", "kill", "gw-1"]);
    c.run(&["cluster", "restart", "gw-1"]);
    assert_eq!(stored(&c).len(), usize::from(MESSAGES));
}

#[test]
#[ignore = "long"]
fn a_queue_waits_for_its_flushes_only_at_first_also_with_a_window_of_one() {
    for is_bridge in [false, true] {
        let (c, _disk, mut broker) = with_queue(300, is_bridge);
        let began = Instant::now();
        // Outside its queue, a bridge with a small window waits for flushes.
        let window = if is_bridge { 10 } else { 1 };
        let took = ProcessorWait::time_without(&c, || broker.hand_over((1000, window, 1000), an_hour_old));
        assert!(began.elapsed() >= Duration::from_secs(4), "{:?}", began.elapsed());
        assert!(took < Duration::from_secs(30), "{took:?}");
    }
}

#[test]
fn a_devices_burst_of_live_messages_waits_for_no_flush_and_its_old_readings_do() {
    let (c, addr) = with_listener();
    let disk = FaultyDisk::start(&c);
    let mut device = Mqtt::connect(&c, &addr);

    disk.set(Fault::Hangs);
    for id in 1..=WINDOW {
        device.publish(1, id, "store", &an_hour_old(id));
    }
    await_value(&c, "store/temp", WINDOW.into());
    device.send(PINGREQ, &[]);
    assert_eq!(device.next().0, PINGRESP);

    disk.set(Fault::None);
    assert!((1..=WINDOW).all(|id| device.next() == (PUBACK, id.to_be_bytes().into())));

    // A flush for each window would take 25 s.
    disk.set(Fault::SlowByMs(400));
    let took = ProcessorWait::time_without(&c, || device.hand_over((1250, WINDOW, 1250), |id| json!({"temp": id})));
    assert!(took < Duration::from_secs(20), "{took:?}");
}

#[test]
fn a_flush_is_counted_as_the_page_that_it_writes() {
    const FLUSHES: u64 = 100;
    let c = Cluster::of(1).started();
    let written = || {
        let (_, answer) = ask(&c.apis[0], "GET", "/v1/disk", &[("Host", "localhost")], "").unwrap();
        serde_json::from_str::<Value>(&answer).unwrap()["written_bytes"].as_u64().unwrap_or(0)
    };

    let before = written();
    for _ in 0..FLUSHES {
        post(&c, "/v1/readings?ack=history", r#"{"channel": "live", "value": 1}"#);
    }
    // Each page is written once more when the file grows. Checkpoints come on top.
    let each = (written() - before) / FLUSHES;
    assert!(each < 32 << 10, "{each}");
}
