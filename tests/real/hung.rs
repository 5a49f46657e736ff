//! Gateways that hang. To the others, and to clients, that looks like a broken network.

use rustix::process::{Pid, Signal, kill_process};

use crate::harness::Cluster;
use crate::restarts::Running;

/// A gateway that is stopped until this is dropped.
pub(crate) struct Hung(Pid);

impl Hung {
    pub(crate) fn new(c: &Cluster, gateway: &str) -> Self {
        let status = c.until("it answers", || c.status_of(gateway));
        let own = status["nodes"].as_array().unwrap().iter().find(|node| node["id"] == gateway).unwrap();
        let pid = Pid::from_raw(own["pid"].as_i64().unwrap() as i32).unwrap();

        kill_process(pid, Signal::STOP).unwrap();
        Self(pid)
    }
}

impl Drop for Hung {
    fn drop(&mut self) {
        let _ = kill_process(self.0, Signal::CONT);
    }
}

#[test]
#[ignore = "long"]
fn queries_and_a_watch_move_on_from_a_gateway_that_hangs() {
    let c = Cluster::start();
    let mut watch = Running::start(&c, &["watch", "lobby/temp", "--initial", "-o", "ndjson"]);
    c.ok(&["put", "lobby/temp", "20", "--node", "gw-2"]);
    assert_eq!(watch.next()["value"], 20.0);

    let _hung = Hung::new(&c, "gw-1");
    c.ok(&["put", "lobby/temp", "21", "--node", "gw-2"]);

    // With --initial, a reading that is written as the stream opens may be shown twice.
    let next = std::iter::repeat_with(|| watch.next()).find(|row| row["value"] != 20.0).unwrap();
    assert_eq!(next["value"], 21.0);
    let answer = c.json(&["get", "lobby/temp"]);
    assert!(answer["answered_by"] != "gw-1" && answer["readings"][0]["value"] == 21.0, "{answer}");
}

#[test]
#[ignore = "long"]
fn silent_gateways_are_unreachable_and_only_a_majority_converges_without_them() {
    let c = Cluster::start();
    let reasons_with = |text: &str| {
        c.until(text, || Some(c.status_of("gw-1")?["reasons"].to_string()).filter(|reasons| reasons.contains(text)))
    };

    let _third = Hung::new(&c, "gw-3");
    assert!(!reasons_with("gw-3 is unreachable from gw-1").contains("is dead"));
    assert_eq!(c.status_of("gw-1").unwrap()["nodes"][2]["liveness"], "dead");
    let waited = c.json(&["wait", "converged"]);
    assert!(waited["holds"] == true && waited["silent"][0] == "gw-3", "{waited}");

    let _second = Hung::new(&c, "gw-2");
    assert!(reasons_with("only 1 of 3 voters are reachable from gw-1").contains("Check the network first"));
    assert!(c.fails(3, &["doctor"]).contains("reachable"));
    let refusal = c.fails(4, &["wait", "converged", "--timeout", "3"]);
    assert!(refusal.contains("no majority") && refusal.contains("gw-2, gw-3"), "{refusal}");
}

#[test]
fn a_wait_that_begins_before_a_silence_is_noticed_does_not_converge() {
    let c = Cluster::prepare().busy().started();
    c.ok(&["wait", "converged"]);

    let _hung = ["gw-2", "gw-3"].map(|gateway| Hung::new(&c, gateway));
    c.ok(&["put", "door", "2", "--node", "gw-1"]);
    c.fails(4, &["wait", "converged", "--timeout", "2"]);
}
