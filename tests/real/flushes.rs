//! The level `history` on disks that are slow, full or hang, over HTTP and MQTT.

#![allow(clippy::disallowed_methods, reason = "a queue has to be taken within a real minute")]

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::faulty_disk::{Fault, FaultyDisk};
use crate::harness::{Cluster, TIMEOUT, free};
use crate::single_gateway::ask;
use crate::uploads::{post, readings};

const CONNECT: u8 = 0x10;
const CONNACK: u8 = 0x20;
const PUBLISH: u8 = 0x30;
const PUBACK: u8 = 0x40;
const PUBREC: u8 = 0x50;
const PINGREQ: u8 = 0xC0;
const PINGRESP: u8 = 0xD0;

/// The other end of an MQTT connection, for packets of up to 127 bytes.
struct Mqtt(TcpStream);

impl Mqtt {
    fn new(stream: TcpStream) -> Self {
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self(stream)
    }

    fn connect(c: &Cluster, addr: &str) -> Self {
        let mut device = Self::new(c.until("the listener is open", || TcpStream::connect(addr).ok()));
        device.send(CONNECT, b"\0\x04MQTT\x04\x02\0\0\0\x01d");
        assert_eq!(device.next().0, CONNACK);
        device
    }

    fn send(&mut self, head: u8, body: &[u8]) {
        assert!(body.len() < 128);
        self.0.write_all(&[&[head, body.len() as u8], body].concat()).unwrap();
    }

    fn publish(&mut self, qos: u8, id: u16, topic: &str, payload: &Value) {
        let (length, payload) = ((topic.len() as u16).to_be_bytes(), payload.to_string());
        self.send(PUBLISH | qos << 1, &[&length, topic.as_bytes(), &id.to_be_bytes(), payload.as_bytes()].concat());
    }

    fn next(&mut self) -> (u8, Vec<u8>) {
        let mut head = [0; 2];
        self.0.read_exact(&mut head).unwrap();
        assert!(head[1] < 128);
        let mut body = vec![0; head[1].into()];
        self.0.read_exact(&mut body).unwrap();
        (head[0], body)
    }
}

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
fn a_disk_that_is_slow_full_or_hangs_stops_no_live_reading_and_no_alarm() {
    for fault in [Fault::SlowByMs(1500), Fault::HistoryFull, Fault::Hangs] {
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

#[test]
#[ignore = "long"]
fn with_the_flushes_of_a_card_a_long_queue_is_taken_within_a_minute_and_survives_a_crash() {
    const MESSAGES: u16 = 10_000;
    /// Mosquitto's default for the messages that are not acknowledged yet.
    const WINDOW: u16 = 20;

    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let c = lone_with(&format!("kind = 'mqtt'\nserver = '{}'\ntopics = ['store']", server.local_addr().unwrap()));
    let disk = FaultyDisk::start(&c);
    disk.set(Fault::SlowByMs(20));
    let mut broker = Mqtt::new(server.accept().unwrap().0);
    assert_eq!(broker.next().0, CONNECT);
    broker.send(CONNACK, &[1, 0]);

    let began = Instant::now();
    let first = jiff::Timestamp::now() - Duration::from_secs(20_000);
    let publish = |broker: &mut Mqtt, id: u16| {
        let time = first + Duration::from_secs(id.into());
        broker.publish(1, id, "store", &json!({"temp": id % 7, "time": time.to_string()}));
    };
    for id in 1..=WINDOW {
        publish(&mut broker, id);
    }
    for id in 1..=MESSAGES {
        let (_, acknowledged) = std::iter::repeat_with(|| broker.next()).find(|(head, _)| *head == PUBACK).unwrap();
        assert_eq!(acknowledged, id.to_be_bytes());
        if id + WINDOW <= MESSAGES {
            publish(&mut broker, id + WINDOW);
        }
    }
    assert!(began.elapsed() < Duration::from_secs(60), "{:?}", began.elapsed());

    c.ok(&["cluster", "kill", "gw-1"]);
    drop((broker, server));
    c.run(&["cluster", "restart", "gw-1"]);
    let stored = || c.run(&["get", "store/temp", "--since", "6h", "-o", "ndjson"]).stdout;
    c.until("all are stored", || {
        (String::from_utf8_lossy(&stored()).lines().count() == usize::from(MESSAGES)).then_some(())
    });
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
