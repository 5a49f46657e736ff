//! `cluster partition` and `cluster heal`.

#[cfg(target_os = "linux")]
use crate::closed::{Machine, port};
use crate::harness::Cluster;
use crate::regions::three_regions;
use crate::restarts::Running;

#[test]
fn a_partition_is_silent_outlasts_a_restart_and_heals() {
    let c = Cluster::start();
    let text_of = |args: &[&str]| {
        let output = c.run(args);
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let door_at = |gateway: &str| c.json(&["get", "gw-1:door", "--node", gateway])["readings"][0]["value"].as_f64();
    c.ok(&["put", "door", "1", "--node", "gw-1", "--ack", "peers=2"]);
    assert!(c.fails(2, &["cluster", "partition", "gw-9"]).contains("no gateway or region gw-9"));
    assert!(c.fails(2, &["cluster", "partition", "main"]).contains("all gateways"));

    c.ok(&["cluster", "partition", "gw-1"]);
    c.ok(&["put", "door", "2", "--node", "gw-1", "--ack", "disk"]);

    // A refused dial would make the gateway dead, and not unreachable.
    c.until("gw-1 is unreachable", || {
        text_of(&["get", "door", "--node", "gw-2"]).contains("gw-1 (unreachable)").then_some(())
    });
    assert!(
        text_of(&["status"]).contains("a partition cuts gw-1 off from the others; `sensorctl cluster heal` ends it")
    );
    c.until("gw-1 has no leader", || {
        text_of(&["leader", "--node", "gw-1"]).contains("of main are dead or unreachable from gw-1").then_some(())
    });

    c.ok(&["cluster", "restart", "gw-1"]);
    c.ok(&["put", "hall", "1", "--node", "gw-2", "--ack", "checkpoint"]);
    assert_eq!([door_at("gw-1"), door_at("gw-2"), door_at("gw-3")], [Some(2.0), Some(1.0), Some(1.0)]);

    c.ok(&["cluster", "heal"]);
    c.until("the newest reading wins", || (door_at("gw-2") == Some(2.0) && door_at("gw-3") == Some(2.0)).then_some(()));
    assert!(!text_of(&["status"]).contains("a partition cuts"));

    // The partition ends with the cluster, also if that has crashed.
    c.ok(&["cluster", "partition", "gw-1"]);
    for gateway in ["gw-1", "gw-2", "gw-3"] {
        c.ok(&["cluster", "kill", gateway]);
    }
    c.ok(&["cluster", "stop"]);
    assert!(text_of(&["cluster", "heal"]).contains("has no partition"));
}

#[test]
fn a_forgotten_partition_is_named_first_and_nobody_behind_it_is_given_up() {
    let c = Cluster::start();
    c.ok(&["cluster", "partition", "gw-2"]);
    assert!(c.fails(0, &["cluster", "partition", "gw-1"]).contains("the partition that cut gw-2 off has ended"));
    assert!(c.fails(3, &["status"]).starts_with("a partition cuts gw-1 off"), "before any gateway has noticed");
    for gateway in ["gw-1", "gw-2", "gw-3"] {
        c.ok(&["cluster", "kill", gateway]);
    }

    assert!(c.fails(3, &["cluster", "start", "--detach"]).contains("not healthy: a partition cuts gw-1 off"));
    c.until("gw-1 misses the others", || c.fails(3, &["status"]).contains("no reachable majority").then_some(()));
    for command in [&["status"][..], &["cluster", "status"], &["doctor"]] {
        let report = c.fails(3, command);
        assert!(report.lines().take(2).any(|line| line.contains("a partition cuts gw-1 off")), "{report}");
        assert!(["remove", "recover", "restore"].iter().all(|advice| !report.contains(advice)), "{report}");
    }

    // Without a partition, gateways that are gone get their advice.
    c.ok(&["cluster", "heal"]);
    c.ok(&["cluster", "kill", "gw-2"]);
    c.ok(&["cluster", "kill", "gw-3"]);
    c.until("recovery is advised", || c.fails(3, &["status"]).contains("cluster recover").then_some(()));
}

#[test]
#[ignore = "long"]
fn a_region_that_is_cut_off_knows_it_and_can_be_removed_by_the_others() {
    let c = three_regions(2, "").started();
    c.ok(&["leader", "move", "gw-1"]);
    c.until("gw-1 leads the top", || {
        c.run(&["leader", "move", "gw-1", "--group", "top"]).status.success().then_some(())
    });
    let reasons = || c.status_of("gw-2").map(|status| status["reasons"].to_string());
    assert!(reasons().is_some_and(|reasons| !reasons.contains("reaches no gateway")));

    c.ok(&["cluster", "partition", "eu"]);

    let known = c.until("gw-2 knows", || reasons().filter(|reasons| reasons.contains("region eu reaches no gateway")));
    assert!(!known.contains("remove-region"), "{known}");

    // The command asks gw-1 first, which sees no majority.
    c.until("gw-1 has lost the others, and they have a leader", || {
        let (here, there) = (c.status_of("gw-1")?, c.status_of("gw-3")?);
        let lost = here["regions"].as_array()?.iter().filter(|region| region["voters_alive"] == 0).count();
        (lost == 2 && here["leader"].is_null() && there["leader"].is_string()).then_some(())
    });
    let notes = c.fails(0, &["cluster", "remove-region", "eu"]);
    assert!(notes.contains("region eu is removed") && !notes.contains("no majority"), "{notes}");
}

#[test]
#[ignore = "long"]
fn gateways_in_one_process_are_partitioned_too() {
    let c = Cluster::prepare();
    let _cluster = Running::start(&c, &["cluster", "start", "--in-process", "--config", &c.file()]);
    c.until("the cluster is healthy", || c.run(&["status"]).status.success().then_some(()));

    c.ok(&["cluster", "partition", "gw-3"]);
    c.until("gw-3 is unreachable", || (c.status_of("gw-1")?["nodes"][2]["unreachable"] == true).then_some(()));

    c.ok(&["cluster", "heal"]);
    c.until("the cluster is healthy again", || c.run(&["status"]).status.success().then_some(()));
}

#[test]
#[cfg(target_os = "linux")]
fn a_real_gateway_has_no_switch() {
    let machine = Machine::new();
    machine.ok(&["init", "greenhouse", "--address", "127.0.0.1", "--port", &port()]);

    let refusal = machine.fails(&["cluster", "partition", "gw-1", "--name", "greenhouse"]);
    assert!(refusal.contains("real gateways"), "{refusal}");

    let pid = machine.json(&["status"])["nodes"][0]["pid"].clone();
    let arguments = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap();
    assert!(arguments.contains("--config") && !arguments.contains("--partition-file"), "{arguments}");
}
