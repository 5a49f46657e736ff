//! `sensorctl monitor` and the log level `trace`.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::harness::Cluster;
use crate::poll::continuously_until;
use crate::restarts::Running;

#[test]
fn all_seven_public_messages_are_seen_across_the_loss_and_return_of_the_leader() {
    let c = Cluster::start();
    let mut monitor = Running::start(&c, &["monitor", "-o", "ndjson"]);
    let mut senders = BTreeSet::new();
    continuously_until("all gateways are monitored", String::new, || {
        senders.insert(monitor.next()["from"].to_string());
        (senders.len() == 3).then_some(())
    });

    // The leader misses a reading, which only a repair can bring it.
    let leader = c.leader();
    let other = if leader == "gw-1" { "gw-2" } else { "gw-1" };
    c.ok(&["cluster", "kill", &leader]);
    c.ok(&["put", "door", "1", "--node", other]);
    c.ok(&["cluster", "restart", &leader]);

    let mut missing = BTreeSet::from([
        "SENSOR_UPDATE",
        "STATE_UPDATE",
        "HEARTBEAT",
        "ELECTION_REQUEST",
        "ELECTION_VOTE",
        "CHECKPOINT_PROPOSE",
        "CHECKPOINT_ACK",
    ]);
    let mut lines = BTreeSet::new();
    let mut is_back = false;
    continuously_until("all types are seen, and the former leader again", String::new, || {
        let message: Value = monitor.next();
        assert!(message["time"].is_string() && message["from"] != message["to"], "{message}");
        assert!(lines.insert(message.to_string()), "twice: {message}");

        missing.remove(message["type"].as_str().unwrap());
        is_back |=
            !missing.contains("STATE_UPDATE") && !missing.contains("ELECTION_VOTE") && message["from"] == *leader;
        (missing.is_empty() && is_back).then_some(())
    });
}

#[test]
fn one_gateway_is_shown_in_both_directions_and_routine_is_summed_up_unless_it_is_selected() {
    let c = Cluster::start();
    let rows_of = |args: &[&str]| -> Vec<Vec<String>> {
        let table = c.ok(&[&["monitor", "--node", "gw-2", "--for", "1s"], args].concat());
        table.lines().skip(1).map(|line| line.split_whitespace().skip(1).map(str::to_owned).collect()).collect()
    };

    c.until("heartbeats go in both directions", || {
        let mut rows = rows_of(&["--type", "heartbeat*"]);
        // Notes have no recipient.
        rows.retain(|row| row[1].starts_with("gw-"));
        assert!(
            rows.iter().all(|row| row[..2].contains(&"gw-2".into()) && row[2].starts_with("HEARTBEAT")),
            "{rows:?}"
        );
        [0, 1].iter().all(|end| rows.iter().any(|row| row[*end] == "gw-2")).then_some(())
    });
    c.until("heartbeats are summed up", || {
        let rows = rows_of(&[]);
        assert!(rows.iter().all(|row| row[0] == "routine:" || !row[2].starts_with("HEARTBEAT")), "{rows:?}");
        rows.iter().any(|row| row[0] == "routine:").then_some(())
    });

    c.ok(&["cluster", "restart", "gw-3", "--set", "log.level=trace"]);
    c.until("the log describes messages", || c.log("gw-3").contains(r#"type="HEARTBEAT" about="term "#).then_some(()));
}
