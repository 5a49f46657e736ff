//! `status` gives the cause of a missing link, where the gateway knows it.

use crate::harness::{Cluster, free_row};

/// A machine whose gateway was made by this command, and its port.
fn machine(command: &[&str], port: u16) -> Cluster {
    let machine = Cluster::of(1);
    machine.ok(&[command, &["--address", "127.0.0.1", "--port", &port.to_string()]].concat());
    machine
}

fn token(hub: &Cluster, options: &[&str]) -> String {
    hub.ok(&[&["token", "gateway"], options].concat()).split_whitespace().last().unwrap().to_owned()
}

/// Waits until the reasons of a machine's status have this text, and returns them.
fn reasons_with(machine: &Cluster, text: &str) -> String {
    let reasons = || Some(machine.json(&["status"])["reasons"].to_string());
    machine.until(text, || reasons().filter(|reasons| reasons.contains(text)))
}

#[test]
#[ignore = "long"]
fn a_site_tells_a_hub_that_is_off_from_one_that_was_set_up_anew() {
    let port = free_row(101);
    let hub = machine(&["init", "farm"], port);
    let site = machine(&["join", &token(&hub, &["--region", "barn"]), "--name", "barn-a"], free_row(101));
    hub.ok(&["wait", "healthy"]);

    site.ok(&["cluster", "kill", "barn-a"]);
    let reasons = reasons_with(&hub, "region barn is dead or unreachable");
    assert!(reasons.contains("barn-a") && !reasons.contains("check its uplink"), "{reasons}");
    site.ok(&["cluster", "restart", "barn-a"]);
    site.ok(&["wait", "healthy"]);

    hub.ok(&["cluster", "kill", "gw-1"]);
    drop(hub);
    assert!(!reasons_with(&site, "check its uplink").contains("restore"));

    let hub = machine(&["init", "farm"], port);
    let reasons = reasons_with(&site, "does not belong to this cluster");
    assert!(reasons.contains("sensorctl restore") && !reasons.contains("check its uplink"), "{reasons}");

    let refusal = site.fails(1, &["join", &token(&hub, &["--region", "barn"])]);
    assert!(refusal.find("sensorctl restore").unwrap() < refusal.find("cluster destroy").unwrap(), "{refusal}");
}

#[test]
fn a_gateway_of_the_region_that_was_set_up_anew_is_not_merely_dead() {
    let first = machine(&["init", "farm"], free_row(101));
    let port = free_row(101);
    let second = machine(&["join", &token(&first, &[])], port);
    first.ok(&["wait", "healthy"]);
    assert!(!first.fails(0, &["token", "gateway"]).contains("--name"));
    assert!(second.fails(0, &["token", "gateway"]).contains("--name"));
    assert!(!second.fails(0, &["token", "gateway", "--name", "gw-3"]).contains("--name"));

    second.ok(&["cluster", "kill", "gw-2"]);
    drop(second);
    reasons_with(&first, "gw-2 is dead");
    let anew = machine(&["init", "farm"], port);
    reasons_with(&first, "gw-2 is missing: its address");
    drop(anew);
    reasons_with(&first, "gw-2 is dead");
}

#[test]
#[ignore = "long"]
fn a_refusal_is_named_also_by_a_gateway_that_has_started_since() {
    for (options, name) in [(&["--region", "barn"][..], "barn-a"), (&[], "gw-2")] {
        let port = free_row(101);
        let first = machine(&["init", "farm"], port);
        let second = machine(&["join", &token(&first, options), "--name", name], free_row(101));
        second.ok(&["wait", "healthy"]);
        second.ok(&["cluster", "stop"]);
        drop(first);

        let _anew = machine(&["init", "farm"], port);
        second.ok(&["cluster", "start", "--detach"]);
        let reasons = reasons_with(&second, &format!("127.0.0.1:{port} answers, but"));
        assert!(!reasons.contains("check its uplink"), "{reasons}");
    }
}
