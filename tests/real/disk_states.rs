//! Crosses the states of a lone gateway's disk with its promises:
//!
//! | promise | slow | hanging | failing | full |
//! |---|---|---|---|---|
//! | reads answer | yes | and name the disk | and name the disk | and name the disk |
//! | brokers drop nothing at 100 messages a second | also across a restart | yes | yes | yes |
//! | an alarm is sent in time | yes | yes | yes | yes |
//! | what was confirmed is stored once the disk works | yes | yes | yes | or, after a stop, named as missing |

#![allow(clippy::disallowed_methods, reason = "messages come at a real rate")]

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::alarms::webhook;
use crate::faulty_disk::{Fault, FaultyDisk};
use crate::harness::{Cluster, TIMEOUT};
use crate::mqtt_peer::Broker;
use crate::processor_wait::ProcessorWait;
use crate::single_gateway::ask;
use crate::uploads::post;

const WINDOWS: [usize; 2] = [10, 20];
const MESSAGE_INTERVAL: Duration = Duration::from_millis(10);
/// Twice what a broker queues.
const MESSAGES: usize = 2000;
/// A restart counts as 2 s, however long it takes on this machine.
const RESTART_MESSAGES: usize = 200;
/// Without a disk, an alarm is sent as unconfirmed after 10 s.
const ALARM_WITHIN: Duration = Duration::from_secs(30);

const READS: &[&str] = &[
    "/v1/readings",
    "/v1/readings?pattern=freezer/temp",
    "/v1/fuse",
    "/v1/alarms",
    "/v1/events",
    "/v1/sensors",
    "/v1/rules",
    "/v1/disk",
    "/livez",
];
const WATCHES: &[&str] = &["/v1/watch", "/v1/fuse/watch"];

#[test]
#[ignore = "long"]
fn flushes_of_40_ms() {
    keeps_its_promises(Fault::SlowByMs(40), None);
}

#[test]
#[ignore = "long"]
fn flushes_of_300_ms() {
    keeps_its_promises(Fault::SlowByMs(300), None);
}

#[test]
#[ignore = "long"]
fn flushes_that_hang() {
    keeps_its_promises(Fault::Hangs, Some("disk_stalled"));
}

#[test]
#[ignore = "long"]
fn flushes_that_fail() {
    keeps_its_promises(Fault::HistoryFails, Some("history_paused"));
}

#[test]
#[ignore = "long"]
fn a_disk_on_which_no_file_can_grow() {
    keeps_its_promises(Fault::Full, Some("history_paused"));
}

/// `problem` is the code by which the gateway names the disk.
fn keeps_its_promises(fault: Fault, problem: Option<&str>) {
    let site = Site::start();
    site.disk.set(fault);
    if fault == Fault::Full {
        site.outgrow_the_tail();
    }

    std::thread::scope(|scope| {
        scope.spawn(|| site.publish(MESSAGES));
        if let Fault::SlowByMs(_) = fault {
            site.await_published(200);
            let published = site.brokers[0].published();
            site.stop();
            site.await_published(published + RESTART_MESSAGES);
            site.disk.restart(&site.c);
        }

        site.check_alarm();
        site.check_reads(problem);
    });
    site.await_acknowledgements();

    // A crash now loses nothing, and leaves no gap.
    site.disk.set(Fault::None);
    site.c.until("the history is written", || {
        site.c.run(&["put", "last", "1", "--ack", "history"]).status.success().then_some(())
    });
    site.c.ok(&["cluster", "kill", "gw-1"]);
    site.disk.restart(&site.c);
    site.c.ok(&["wait", "healthy"]);
    assert_eq!(site.stored(), [(MESSAGES, Some(0)); 2]);
}

#[test]
#[ignore = "long"]
fn a_stop_on_a_full_disk_keeps_what_fits_into_the_tail_and_names_the_rest_as_missing() {
    // Each flush takes a page, and a file has 16.
    const FLUSHES: usize = 40;

    for is_too_much in [false, true] {
        let site = Site::start();
        site.disk.set(Fault::Full);
        if is_too_much {
            site.outgrow_the_tail();
        }
        for _ in 0..FLUSHES {
            site.publish(1);
            site.await_acknowledgements();
        }

        site.stop();
        site.disk.set(Fault::None);
        site.disk.restart(&site.c);
        assert_eq!(site.stored(), [if is_too_much { (0, Some(4)) } else { (FLUSHES, Some(0)) }; 2]);
        assert_eq!(site.get("/v1/status").contains("history_gap"), is_too_much);
    }
}

/// A gateway that reads two brokers, and has an alarm with a receiver.
struct Site {
    // The disk has to work again before the cluster is stopped.
    disk: FaultyDisk,
    c: Cluster,
    brokers: [Broker; 2],
    notified: Arc<Mutex<Vec<Value>>>,
}

impl Site {
    fn start() -> Self {
        let c = Cluster::of(1);
        let brokers = WINDOWS.map(Broker::start);
        let (url, notified) = webhook();

        let mut settings = std::fs::read_to_string(c.file()).unwrap();
        for Broker { addr, topic, .. } in &brokers {
            settings += &format!(
                "[[nodes.sources]]\nkind = 'mqtt'\nname = '{topic}'\nserver = '{addr}'\ntopics = ['{topic}']\n"
            );
        }
        settings += "[[defaults.alarm]]\nname = 'thaw'\nsensor = 'freezer/temp'\nabove = -10.0\n";
        settings += &format!("[[defaults.send]]\nname = 'duty'\nwebhook = '{url}'\n");
        std::fs::write(c.file(), settings).unwrap();

        let disk = FaultyDisk::start(&c);
        c.ok(&["put", "freezer/temp", "--ack", "checkpoint", "--", "-18"]);
        let site = Self { disk, c, brokers, notified };
        site.c.until("the sources connect", || site.is_connected().then_some(()));
        site
    }

    fn stop(&self) {
        self.c.ok(&["cluster", "stop"]);
    }

    /// Lets both brokers publish live messages, at 100 a second. The time in which the gateway waits for a processor does
    /// not count, since other tests run too.
    fn publish(&self, count: usize) {
        let mut due = Instant::now();
        let mut processor = ProcessorWait::of(&self.c);
        let mut published_while_away = 0;
        for _ in 0..count {
            published_while_away += usize::from(!self.is_connected());
            if published_while_away > RESTART_MESSAGES {
                self.c.until("the gateway is back", || self.is_connected().then_some(()));
                (due, processor, published_while_away) = (Instant::now(), ProcessorWait::of(&self.c), 0);
            }

            due += MESSAGE_INTERVAL + processor.since_last_call();
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            for broker in &self.brokers {
                broker.publish(&json!({"count": broker.published()}));
            }
        }
    }

    fn is_connected(&self) -> bool {
        self.brokers.iter().all(Broker::is_connected)
    }

    fn await_published(&self, count: usize) {
        self.c.until("messages are published", || (self.brokers[0].published() >= count).then_some(()));
    }

    fn await_acknowledgements(&self) {
        self.c.until("all is acknowledged", || self.brokers.iter().all(|it| it.unacknowledged() == 0).then_some(()));
        assert_eq!(self.brokers.each_ref().map(Broker::dropped), [0; 2]);
    }

    /// Writes more than the files of the tail have room for, however it is packed.
    fn outgrow_the_tail(&self) {
        let first = jiff::Timestamp::now() - Duration::from_secs(20_000);
        let reading = |second: u64| {
            let noise = xxhash_rust::xxh3::xxh3_64(&second.to_le_bytes()) as f64;
            json!({"channel": "noise", "value": noise, "time": (first + Duration::from_secs(second)).to_string()})
        };
        for part in 0..3 {
            let readings = Value::from_iter((part * 5000..(part + 1) * 5000).map(reading));
            post(&self.c, "/v1/readings?ack=memory", &readings.to_string());
        }
    }

    fn check_alarm(&self) {
        let thawed = Instant::now();
        post(&self.c, "/v1/readings", r#"{"channel": "freezer/temp", "value": -5}"#);
        self.c.until("the alarm is sent", || {
            self.notified.lock().unwrap().iter().find(|it| it["state"] == "ringing").cloned()
        });
        assert!(thawed.elapsed() < ALARM_WITHIN, "{:?}", thawed.elapsed());
    }

    fn check_reads(&self, problem: Option<&str>) {
        let named = problem.unwrap_or_default();
        self.c.until("status names the disk", || self.get("/v1/status").contains(named).then_some(()));
        // More scrapes than there are turns for long answers.
        for _ in 0..3 {
            assert!(self.get("/metrics").contains(named));
        }
        let overview = self.get("/v1/overview");
        assert!(
            problem.is_none()
                || overview.contains("the disk has not answered")
                || overview.contains("history is paused")
        );

        for path in READS {
            self.get(path);
        }
        for path in WATCHES {
            let mut watch = TcpStream::connect(&self.c.apis[0]).unwrap();
            watch.set_read_timeout(Some(TIMEOUT)).unwrap();
            write!(watch, "GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
            let mut status = [0; 12];
            watch.read_exact(&mut status).unwrap();
            assert_eq!(&status, b"HTTP/1.1 200", "{path}");
        }
        assert_eq!(self.c.json(&["get", "freezer/temp"])["readings"][0]["value"], -5.0);
    }

    fn get(&self, path: &str) -> String {
        let (status, body) = ask(&self.c.apis[0], "GET", path, &[("Host", "localhost")], "").expect(path);
        assert_eq!(status, 200, "{path}: {body}");
        body
    }

    /// For each broker: how many of its messages the history has, and the exit code of `get`.
    fn stored(&self) -> [(usize, Option<i32>); 2] {
        self.brokers.each_ref().map(|broker| {
            let output = self.c.run(&["get", &format!("{}/count", broker.topic), "--since", "1h", "-o", "ndjson"]);
            let rows = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
            // A message that is delivered again is stored again.
            let counts: BTreeSet<String> = rows.map(|row| row.unwrap()["value"].to_string()).collect();
            (counts.len(), output.status.code())
        })
    }
}
