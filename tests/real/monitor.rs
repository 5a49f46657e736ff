//! `sensorctl monitor` and the log level `trace`.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::harness::Cluster;
use crate::hung::Hung;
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
        let rows = rows_of(&["--type", "heartbeat*"]);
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

#[test]
#[ignore = "long"]
fn a_cut_its_healing_and_the_messages_that_it_holds_back_are_shown() {
    let c = Cluster::start();
    let mut updates = Running::start(&c, &["monitor", "--type", "SENSOR_UPDATE"]);
    let mut door = Running::start(&c, &["monitor", "door"]);
    // The monitor may attach to gw-2 after the first value has come.
    c.until("the sensor is followed", || {
        let value = if c.json(&["get", "door"])["readings"][0]["value"] == 0.0 { "0.5" } else { "0" };
        c.ok(&["put", "door", value, "--node", "gw-1", "--ack", "peers=2"]);
        door.lines_so_far().iter().any(|line| line.contains("gw-2: gw-1:door")).then_some(())
    });
    c.ok(&["put", "door", "1", "--node", "gw-1", "--ack", "peers=2"]);
    door.lines_until("gw-2: gw-1:door = 1 replaces");

    c.ok(&["cluster", "partition", "gw-1"]);
    let before = updates.lines_until("a partition cuts gw-1 off");
    assert!(before.iter().all(|line| !line.contains("held back")), "{before:#?}");
    updates.lines_until("held back");
    c.until("gw-1 is lost", || (c.status_of("gw-2")?["nodes"][0]["liveness"] == "dead").then_some(()));
    c.ok(&["put", "door", "3", "--node", "gw-1"]);
    c.ok(&["cluster", "heal"]);

    // Notes on suspicions and elections are of no selected type.
    let mut during = updates.lines_until("the partition has healed");
    during.pop();
    for line in &during {
        let words: Vec<&str> = line.split_whitespace().collect();
        assert!(words[3] == "SENSOR_UPDATE" && (words[1..3].contains(&"gw-1") || !line.contains("held")), "{line}");
    }

    door.lines_until("the partition has healed");
    let after = door.lines_until("gw-2: gw-1:door = 3 replaces door = 1");
    assert!(after.iter().all(|line| line.contains("gw-1:door = ") && !line.contains("held")), "{after:#?}");
    assert!(after.iter().any(|line| line.contains("_UPDATE") && line.ends_with("door = 3")), "{after:#?}");
}

#[test]
#[ignore = "long"]
fn a_gateway_that_hangs_is_named_and_one_that_is_added_is_covered() {
    let c = Cluster::start();
    let hung = Hung::new(&c, "gw-1");
    let mut monitor = Running::start(&c, &["monitor", "-o", "ndjson"]);
    c.until("gw-1 is named", || monitor.stderr().contains("gw-1 does not answer").then_some(()));
    drop(hung);
    c.until("gw-1 is back", || monitor.stderr().contains("gw-1 answers again").then_some(()));

    c.ok(&["cluster", "add-node"]);

    let message: Value = serde_json::from_str(&monitor.lines_until(r#""from":"gw-4""#).pop().unwrap()).unwrap();
    let fields: BTreeSet<&str> = message.as_object().unwrap().keys().map(String::as_str).collect();
    assert_eq!(fields, ["schema", "time", "from", "to", "type", "carries", "about", "routine", "monotonic_us"].into());
}

#[test]
#[ignore = "long"]
fn a_pattern_without_a_sensor_gets_a_note_and_is_followed_once_it_has_one() {
    let c = Cluster::of(1).started();
    c.ok(&["put", "lobby/door", "1"]);
    let [mut known, mut typo, kind] =
        ["lobby/door", "lobby/dor", "HEARTBEAT"].map(|pattern| Running::start(&c, &["monitor", pattern]));

    let typo_note = "no sensor matches lobby/dor yet; did you mean 'lobby/door'?";
    c.until("the typo is noted", || typo.stderr().contains(typo_note).then_some(()));
    c.until("the type is noted", || kind.stderr().contains("use `--type 'HEARTBEAT'`").then_some(()));

    let mut value = 1;
    for (monitor, channel) in [(&mut typo, "lobby/dor"), (&mut known, "lobby/door")] {
        c.until("the sensor is followed", || {
            value += 1;
            c.ok(&["put", channel, &value.to_string()]);
            monitor.lines_so_far().iter().any(|line| line.contains(&format!("{channel} = "))).then_some(())
        });
    }
    assert!(!known.stderr().contains("no sensor matches"), "{}", known.stderr());
}
