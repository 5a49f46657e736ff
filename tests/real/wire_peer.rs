//! The description of the wire format is enough for a peer in another language.

use serde_json::Value;

use crate::harness::{Cluster, python};

#[test]
#[ignore = "long"]
fn the_python_peer_sends_and_receives_a_reading() {
    let Some(mut python) = python("the peer in Python") else { return };
    let c = Cluster::of(1);
    c.ok(&["cluster", "start", "--detach", "--open", "--config", &c.file()]);
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tools/wire/peer.py");

    let output = python.args([script, &c.peers[0], "test", "hall/temp", "21.5"]).output().unwrap();

    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let received: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(received["origin"] == "gw-1" && received["value"]["value"].is_number(), "{received}");
    assert_eq!(c.json(&["get", "python:hall/temp"])["readings"][0]["value"], 21.5);
}
