//! A closed cluster is founded once, also if its first gateway loses its store (C11, A9).

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use serde_json::Value;

use crate::closed::{Machine, port};
use crate::harness::free_row;
use crate::poll::until;

const RULES: &str = "[[alarm]]\nname = 'thawing'\nsensor = '*:freezer/temp'\nabove = -10.0\n";

#[test]
fn a_lone_gateway_keeps_storing_notifies_and_is_restored() {
    let machine = first_gateway();
    let backup = file(&machine, "backup");
    machine.ok(&["token", "write", "--name", "contractor"]);
    machine.ok(&["backup", &backup]);
    machine.ok(&["token", "rm", "contractor"]);
    damage_and_start(&machine);

    until("it notifies", || sent(&machine).contains("sensorctl restore"));
    machine.ok(&["put", "freezer/temp", "-19.25", "--ack", "disk"]);
    machine.ok(&["cluster", "restart", "gw-1"]);
    let status = machine.json(&["status"]);
    assert!(
        status["cluster"]["id"].is_null() && status["reasons"].to_string().contains("sensorctl restore"),
        "{status}"
    );
    for verb in [&["backup", &backup][..], &["alarms"], &["rules"]] {
        assert!(machine.fails(verb).contains("sensorctl restore"), "{verb:?}");
    }

    machine.ok(&["cluster", "stop"]);
    machine.ok(&["restore", &backup]);
    start(&machine);
    assert!(machine.ok(&["rules", "show"]).contains("thawing"));
    assert!(!machine.ok(&["token", "ls"]).contains("contractor"));
    assert!(machine.ok(&["get", "freezer/temp", "--since", "1h", "-o", "csv"]).contains("-19.25"));
    machine.ok(&["backup", &backup]);
    assert!(!fs::exists(format!("{backup}.old-1")).unwrap(), "the restore links the two ledgers");
}

#[test]
#[ignore = "long"]
fn a_gateway_that_begins_anew_keeps_the_backup_of_its_former_ledger() {
    let machine = first_gateway();
    let backup = file(&machine, "backup");
    machine.ok(&["backup", &backup]);
    machine.ok(&["cluster", "stop"]);
    assert!(machine.fails(&["cluster", "recover", "--empty"]).contains("has not lost its store"));
    fs::remove_file(folder(&machine).join("data/store.redb")).unwrap();
    assert!(machine.fails(&["cluster", "recover"]).contains("--empty"));

    machine.ok(&["cluster", "recover", "--empty"]);
    start(&machine);
    machine.ok(&["alarms"]);
    machine.ok(&["backup", &backup]);
    assert!(fs::read_to_string(format!("{backup}.old-1")).unwrap().contains("thawing"));
}

#[test]
fn a_damaged_roster_is_repaired_from_the_store_but_never_opens_the_cluster() {
    let machine = first_gateway();
    let data = folder(&machine).join("data");
    machine.ok(&["cluster", "stop"]);
    fs::write(data.join("roster.json"), "").unwrap();
    start(&machine);
    assert!(fs::read_to_string(data.join("roster.json")).unwrap().contains("gw-1"));

    machine.ok(&["cluster", "stop"]);
    fs::write(data.join("roster.json"), "").unwrap();
    fs::write(data.join("store.redb"), "").unwrap();
    assert!(machine.fails(&["cluster", "start", "--detach"]).contains("roster.json"));
}

#[test]
#[ignore = "long"]
fn the_first_of_three_gateways_recovers_from_the_others_and_wakes_nobody() {
    let first = first_gateway();
    let _others = [join(&first, &[]), join(&first, &[])];
    until("all vote", || first.ok(&["checkpoint", "export", "latest"]).matches("\"store\"").count() >= 3);
    first.ok(&["put", "freezer/temp", "-20", "--ack", "checkpoint"]);
    let id = first.json(&["status"])["cluster"]["id"].clone();
    damage_and_start(&first);

    until("it is back", || first.json(&["status"])["cluster"]["id"] == id);
    until("it has recovered", || !folder(&first).join("data/store-lost").exists());
    assert!(first.ok(&["rules", "show"]).contains("thawing"));
    assert!(first.ok(&["events"]).contains("gw-1 has lost its store"));
    assert_eq!(sent(&first), "");
}

#[test]
#[ignore = "long"]
fn a_gateway_stores_while_its_key_is_unknown_and_refuses_once_it_was_removed() {
    let first = first_gateway();
    let second = join(&first, &[]);
    let key = second.0.path().join("clusters/greenhouse/nodes/gw-2/data/identity.pem");
    let reasons = || second.json(&["status"])["reasons"].to_string();
    second.ok(&["cluster", "kill", "gw-2"]);
    fs::rename(&key, file(&second, "key")).unwrap();
    second.ok(&["cluster", "restart", "gw-2"]);
    until("it is refused", || reasons().contains("keeps storing its readings"));
    second.ok(&["put", "hall/temp", "19", "--ack", "disk"]);

    second.ok(&["cluster", "kill", "gw-2"]);
    fs::rename(file(&second, "key"), &key).unwrap();
    first.ok(&["remove", "gw-2", "--force"]);
    second.ok(&["cluster", "restart", "gw-2"]);
    until("it learns of its removal", || reasons().contains("was removed"));
    assert!(second.fails(&["put", "hall/temp", "19"]).contains("removed"));
}

#[test]
#[ignore = "long"]
fn the_key_of_a_hub_is_given_out_only_there_and_is_audited() {
    let hub = first_gateway();
    let site = join(&hub, &["--region", "shop"]);
    until("the site is healthy", || site.json(&["status"])["healthy"] == true);
    let backup = file(&hub, "backup");
    let has_key = |path: &str| fs::read_to_string(path).unwrap().contains("PRIVATE KEY");
    let notes = |machine: &Machine, args: &[&str]| String::from_utf8(machine.run(args).stderr).unwrap();
    assert!(!notes(&hub, &["backup", &backup]).contains("warning") && has_key(&backup));
    assert!(!notes(&site, &["backup", &file(&site, "own")]).contains("warning"));

    // On one machine, `--node gw-1` would reach the hub directly.
    let status = site.json(&["status"]);
    let own = status["nodes"].as_array().unwrap().iter().find(|node| node["id"] == "gw-2").unwrap();
    let via_site = format!("{}/via/gw-1", own["api"].as_str().unwrap());
    assert!(notes(&site, &["backup", &backup, "--node", &via_site]).contains("lacks the hub's private key"));
    assert!(!has_key(&backup) && has_key(&format!("{backup}.old-1")));
    assert_eq!(hub.ok(&["events"]).matches("a backup with the private key of gw-1 was made, by the owner").count(), 1);
}

#[test]
#[ignore = "long"]
fn an_old_hub_that_returns_while_the_restored_one_is_off_says_what_it_is() {
    let old = first_gateway();
    let site = join(&old, &["--region", "shop"]);
    until("the site is healthy", || site.json(&["status"])["healthy"] == true);
    let backup = file(&old, "backup");
    old.ok(&["backup", &backup, "--all"]);
    old.ok(&["cluster", "stop"]);

    let restored = Machine::new();
    let api = format!("127.0.0.1:{}", free_row(1));
    let printed = String::from_utf8(restored.run(&["restore", &backup, "--api", &api]).stderr).unwrap();
    assert!(printed.contains("receivers and outputs were only in its former file"), "{printed}");
    assert!(
        fs::read_to_string(restored.0.path().join("clusters/greenhouse/nodes/gw-1/node.toml")).unwrap().contains(&api)
    );
    assert!(restored.fails(&["restore", &backup, "--api", &api]).contains("only where `restore` sets up a gateway"));
    restored.ok(&["cluster", "start", "--detach"]);
    let is_called_former = |status: &Value| status["reasons"].to_string().contains("on another machine");
    until("the site follows", || {
        let status = restored.json(&["status"]);
        assert!(!is_called_former(&status), "{status}");
        status["healthy"] == true && site.json(&["status"])["cluster"]["id"] == status["cluster"]["id"]
    });
    let id = restored.json(&["status"])["cluster"]["id"].clone();
    restored.ok(&["cluster", "stop"]);

    old.ok(&["cluster", "start", "--detach"]);
    until("the site lets it in, and it knows of its successor", || {
        let status = old.json(&["status"]);
        status["cluster"]["id"] == id && is_called_former(&status) && !status["reasons"].to_string().contains("recover")
    });
}

/// A gateway from `init`, with an alarm rule and a receiver.
fn first_gateway() -> Machine {
    let machine = Machine::new();
    machine.ok(&["init", "greenhouse", "--address", "127.0.0.1", "--port", &port()]);
    let config = folder(&machine).join("node.toml");
    let receiver = format!("\n[[send]]\nname = 'duty'\ncommand = ['sh', '-c', 'cat >>{}']\n", file(&machine, "sent"));
    fs::write(&config, fs::read_to_string(&config).unwrap() + &receiver).unwrap();
    machine.ok(&["put", "freezer/temp", "-20", "--ack", "checkpoint"]);
    fs::write(file(&machine, "rules.toml"), RULES).unwrap();
    machine.ok(&["rules", "apply", &file(&machine, "rules.toml")]);
    machine
}

fn join(first: &Machine, options: &[&str]) -> Machine {
    let printed = first.ok(&[&["token", "gateway"], options].concat());
    let token = printed.split_whitespace().find(|word| word.starts_with("sctl_")).unwrap();
    let machine = Machine::new();
    machine.ok(&["join", token, "--port", &port()]);
    machine
}

fn damage_and_start(machine: &Machine) {
    machine.ok(&["cluster", "kill", "gw-1"]);
    let store = fs::File::options().write(true).open(folder(machine).join("data/store.redb")).unwrap();
    store.write_all_at(&[0; 4096], 0).unwrap();
    machine.ok(&["cluster", "restart", "gw-1"]);
}

fn start(machine: &Machine) {
    machine.ok(&["cluster", "start", "--detach"]);
    until("it is healthy", || machine.json(&["status"])["healthy"] == true);
}

fn folder(machine: &Machine) -> PathBuf {
    machine.0.path().join("clusters/greenhouse/nodes/gw-1")
}

fn file(machine: &Machine, name: &str) -> String {
    machine.0.path().join(name).display().to_string()
}

fn sent(machine: &Machine) -> String {
    fs::read_to_string(file(machine, "sent")).unwrap_or_default()
}
