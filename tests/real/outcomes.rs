//! Commands that manage a cluster report what has happened, and not what they have attempted.

use std::process::{Child, Stdio};

use crate::harness::Cluster;
use crate::regions::{FAST_CHECKPOINTS, three_regions};

#[test]
#[ignore = "long"]
fn an_unknown_region_is_refused_and_that_of_the_top_leader_is_removed() {
    let c = three_regions(1, "").started();
    assert!(c.fails(1, &["cluster", "remove-region", "ue"]).contains("ue"));
    assert!(c.fails(1, &["cluster", "add-node", "--region", "ue"]).contains("has no region ue"));

    let leader = c.leader();
    let status = c.until("it answers", || c.status_of(&leader));
    let own = status["nodes"].as_array().unwrap().iter().find(|node| node["id"] == *leader).unwrap();
    let region = own["region"].as_str().unwrap();
    for _ in 0..2 {
        c.ok(&["cluster", "remove-region", region]);
    }

    assert_eq!(c.json(&["cluster", "list"])["clusters"][0]["running"], 2);
    c.ok(&["wait", "healthy"]);
}

#[test]
fn a_global_checkpoint_is_listed_as_kept_only_while_its_readings_are() {
    let c = three_regions(1, &FAST_CHECKPOINTS.replacen("\n", "\nbodies_kept = 8\n", 1)).started();
    let rows = c.until("the readings of one are dropped", || {
        let rows = c.json(&["checkpoint", "ls", "--group", "top", "--limit", "100"])["checkpoints"].take();
        rows.as_array()?.iter().any(|row| row["body_held"] == false).then_some(rows)
    });

    let dropped = rows.as_array().unwrap().iter().find(|row| row["body_held"] == false).unwrap();
    assert!(c.fails(4, &["get", "--at", &format!("top:{}", dropped["index"])]).contains("no longer keeps"));
    assert_eq!(rows[0]["body_held"], true);
}

/// A process that is killed when this is dropped.
struct ByHand(Child);

impl Drop for ByHand {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_gateway_that_was_started_by_hand_is_noticed_and_keeps_its_data() {
    let c = Cluster::of(1).started();
    c.ok(&["cluster", "stop"]);
    let file = c.dir("gw-1").join("node.toml");
    let mut command = c.command(&["node", "--config", file.to_str().unwrap()]);
    let gateway = ByHand(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    c.ok(&["wait", "ready"]);

    for verb in [&["restart", "gw-1"][..], &["restart", "--all"], &["stop"], &["kill", "gw-1"], &["destroy", "--yes"]] {
        assert!(c.fails(1, &[&["cluster"], verb].concat()).contains("gw-1 was started by hand"), "{verb:?}");
    }
    c.ok(&["put", "door", "1", "--ack", "disk"]);
    assert!(file.exists());

    drop(gateway);
    c.ok(&["cluster", "destroy", "--yes"]);
    assert!(!file.exists());
}
