//! No command takes a majority or the last copy of a history without `--force`, and none refuses a healthy fleet.

use std::collections::BTreeMap;

use rustix::process::Signal;
use serde_json::Value;

use crate::capacity::Permit;
use crate::closed::Machine;
use crate::harness::{Cluster, free_row, signal};
use crate::poll::{until, until_some};
use crate::regions::three_regions;
use crate::single_gateway::ask;

#[test]
#[ignore = "long"]
fn a_voter_is_removed_only_if_the_others_keep_their_majority() {
    let fleet = Fleet::of(&["hub-1", "shop-1", "shop-2", "shop-3"]);
    fleet.await_voters("shop", 3);
    fleet.kill("shop-3");

    for desk in ["hub-1", "shop-1"] {
        let refusal = fleet.fails(desk, "remove shop-2");
        assert!(refusal.contains("voter shop-3 is off; nothing was changed"), "{refusal}");
    }
    assert!(fleet.notes("hub-1", "token gateway --name shop-2").contains("shop-3 is off"));
    assert!(!fleet.notes("hub-1", "token gateway --name shop-3").contains("warning"));
    fleet.await_voters("shop", 3);

    // The way out that the refusal names. The region is then smaller for good.
    fleet.notes("hub-1", "remove shop-3");
    fleet.await_voters("shop", 2);
    fleet.notes("hub-1", "remove shop-2");
    fleet.notes("hub-1", "wait healthy --timeout 60");
    fleet.notes("shop-1", "checkpoint latest --linearizable");
}

#[test]
#[ignore = "long"]
fn the_leader_of_a_hub_of_two_is_removed_and_the_top_level_goes_on() {
    let fleet = Fleet::of(&["hub-1", "hub-2", "hub-3", "kiosk-1"]);
    fleet.await_voters("hub", 3);
    fleet.notes("kiosk-1", "put door 7 --ack disk");

    // A gateway removes itself, and the first one holds the copy of the site.
    until("its readings have arrived", || fleet.0["hub-2"].known_origins().contains(&"hub-3".to_owned()));
    fleet.notes("hub-3", "remove hub-3");
    until("its readings are deleted", || fleet.0["hub-2"].known_origins() == ["hub-1", "hub-2", "kiosk-1"]);

    until("hub-1 leads", || fleet.0["hub-1"].run(&["leader", "move", "hub-1"]).status.success());
    fleet.notes("hub-2", "remove hub-1");
    fleet.notes("hub-2", "checkpoint latest --linearizable --group top");

    let refusal = fleet.fails("hub-2", "remove hub-2");
    assert!(refusal.contains("the only voter left"), "{refusal}");
}

#[test]
#[ignore = "long"]
fn the_last_copy_of_a_history_stays_and_the_first_of_two_gateways_can_go() {
    let mut fleet = Fleet::of(&["hub-1", "depot-1", "depot-2"]);
    fleet.kill("depot-1");
    fleet.notes("depot-2", "put fridge 4.25 --ack disk");

    let refusal = fleet.fails("hub-1", "remove depot-2");
    assert!(refusal.contains("holds history") && refusal.contains("depot-1 is off"), "{refusal}");
    assert!(fleet.fails("hub-1", "regions vote depot on").contains("depot-1 is off; nothing was changed"));

    let joined = fleet.join("depot-3");
    assert!(joined.contains("region depot has no majority"), "{joined}");
    fleet.notes("hub-1", "remove depot-3");

    fleet.notes("depot-1", "cluster restart depot-1");
    fleet.notes("hub-1", "wait healthy --timeout 60");
    fleet.notes("depot-2", "wait healthy --timeout 60");
    assert_eq!(fleet.region("depot")["non_voting"], true);
    fleet.notes("depot-2", "remove depot-1");

    until("depot-2 leads", || fleet.region("depot")["leader"] == "depot-2");
    let history = || fleet.0["hub-1"].json(&["get", "fridge", "--since", "1h"]).to_string();
    until("the reading is kept", || history().contains("4.25"));
}

#[test]
#[ignore = "long"]
fn removals_at_the_same_time_take_turns_and_keep_the_history() {
    let fleet = Fleet::of(&["hub-1", "hub-2", "hub-3", "hub-4", "hub-5"]);
    let leaving = ["hub-2", "hub-3", "hub-4", "hub-5"];
    for name in leaving {
        fleet.notes(name, "put fridge 4.25 --ack mirrored");
    }

    let desk = &fleet.0["hub-1"];
    let notes = std::thread::scope(|scope| {
        let removals = leaving.map(|name| scope.spawn(move || desk.run(&["remove", name])));
        removals.map(|removal| String::from_utf8(removal.join().unwrap().stderr).unwrap())
    });

    assert!(notes.iter().all(|notes| notes.contains("is removed")), "{notes:?}");
    assert!(notes.iter().any(|notes| notes.contains("waiting for another removal")), "{notes:?}");
    let page = desk.run(&["get", "fridge", "--since", "1h", "-o", "csv"]).stdout;
    assert_eq!(String::from_utf8(page).unwrap().matches(",4.25").count(), leaving.len());
}

#[test]
#[ignore = "long"]
fn local_removals_at_the_same_time_both_leave_the_file_of_the_cluster() {
    let c = &Cluster::of(4).started();
    std::thread::scope(|scope| {
        for name in ["gw-3", "gw-4"] {
            scope.spawn(move || c.ok(&["remove", name]));
        }
    });

    for name in ["gw-3", "gw-4"] {
        assert!(!c.run(&["cluster", "restart", name]).status.success(), "{name} is still in the file");
    }
    c.ok(&["wait", "healthy"]);
}

#[test]
#[ignore = "long"]
fn a_new_gateway_names_the_dead_holder_until_that_is_removed_or_moved() {
    for is_moved in [false, true] {
        let mut fleet = Fleet::of(&["hub-1", "shop-1", "shop-2"]);
        fleet.kill("shop-2");
        fleet.join("shop-3");
        let reasons = || fleet.0["shop-3"].json(&["status"])["reasons"].to_string();
        until("it names the way out", || reasons().contains("if shop-2 is lost, run `sensorctl remove shop-2`"));

        if is_moved {
            let line = fleet.0["hub-1"].ok(&["token", "gateway", "--name", "shop-2", "--region", "hub"]);
            fleet.notes("shop-2", &format!("join {} --rejoin", line.split_whitespace().last().unwrap()));
        } else {
            fleet.notes("hub-1", "remove shop-2");
        }
        fleet.notes("shop-3", "wait healthy --timeout 90");
    }
}

#[test]
#[ignore = "long"]
fn a_new_gateway_becomes_healthy_beside_one_that_has_moved_from_a_removed_region() {
    let mut fleet = Fleet::of(&["hub-1", "shop-1", "shop-2"]);
    fleet.notes("shop-1", "put kühlraum/temp 4 --ack mirrored");
    let line = fleet.0["hub-1"].ok(&["token", "gateway", "--name", "shop-2", "--region", "hub"]);
    fleet.notes("shop-2", &format!("join {} --rejoin", line.split_whitespace().last().unwrap()));
    fleet.notes("hub-1", "wait healthy --timeout 90");
    fleet.notes("hub-1", "cluster remove-region shop");

    fleet.join("hub-2");
    fleet.notes("hub-2", "wait healthy --timeout 90");
}

#[test]
#[ignore = "long"]
fn the_hub_lacks_nothing_without_its_copy_of_a_closed_or_removed_site() {
    let fleet = Fleet::of(&["hub-1", "kiosk-1"]);
    let table = fleet.0["kiosk-1"].0.path().join("old.csv");
    std::fs::write(&table, "time,kühl\n2020-01-01T12:00:00Z,1\n2020-01-02T12:00:00Z,2\n").unwrap();
    fleet.notes("kiosk-1", &format!("import {}", table.display()));
    // A correction has the tail sealed at once.
    fleet.notes("kiosk-1", "history strike kiosk-1:kühl --since 2020-01-02 --until 2020-01-03 --reason test");
    until("a checkpoint of the hub names the blocks", || {
        fleet.notes("hub-1", "put door 1 --ack checkpoint");
        fleet.0["hub-1"].json(&["history", "verify"]).to_string().contains("kiosk-1")
    });
    fleet.notes("hub-1", "regions close kiosk");
    fleet.notes("kiosk-1", "cluster stop");

    fleet.notes("hub-1", "cluster stop");
    let home = fleet.0["hub-1"].0.path();
    std::fs::remove_file(home.join("clusters/greenhouse/nodes/hub-1/data/history/headers")).unwrap();
    fleet.notes("hub-1", "cluster start --name greenhouse --detach");

    let backup = format!("backup {} --all", home.join("backup").display());
    fleet.notes("hub-1", &backup);
    fleet.notes("hub-1", "cluster remove-region kiosk");
    fleet.notes("hub-1", &backup);
    fleet.notes("hub-1", "get door --since 1h");
}

#[test]
#[ignore = "long"]
fn force_needs_no_answer_and_says_what_it_has_cost() {
    let fleet = Fleet::of(&["hub-1", "hub-2", "kiosk-1"]);
    let pid = fleet.0["hub-1"].json(&["status"])["nodes"][0]["pid"].as_u64().unwrap();

    assert!(fleet.fails("hub-2", "remove hub-1").contains("--force"));
    let notes = fleet.notes("hub-2", "remove hub-1 --force");
    assert!(notes.contains("the top level had not dropped the vote of hub-1"), "{notes}");
    let reasons = || fleet.0["hub-2"].json(&["status"])["reasons"].to_string();
    until("recovery is advised", || reasons().contains("cluster recover"));

    signal(pid, Signal::KILL);
    let newest = fleet.0["hub-2"].json(&["checkpoint", "latest"])["checkpoint"]["index"].to_string();
    fleet.notes("hub-2", "cluster stop");
    fleet.notes("hub-2", &format!("cluster recover --from {newest}"));
    fleet.notes("hub-2", "cluster start --detach");
    until("the top level works again", || {
        fleet.0["hub-2"].run(&["checkpoint", "latest", "--linearizable", "--group", "top"]).status.success()
    });
    until("the site has followed", || fleet.0["hub-2"].known_origins().contains(&"kiosk-1".to_owned()));
}

#[test]
#[ignore = "long"]
fn force_removes_a_voter_that_hangs() {
    let fleet = Fleet::of(&["hub-1", "hub-2", "hub-3"]);
    fleet.await_voters("hub", 3);
    let pid = fleet.0["hub-1"].json(&["status"])["nodes"][0]["pid"].as_u64().unwrap();
    signal(pid, Signal::STOP);

    let removal = fleet.0["hub-2"].run(&["remove", "hub-1", "--force"]);
    signal(pid, Signal::KILL);

    let notes = String::from_utf8_lossy(&removal.stderr);
    assert!(removal.status.success() && !notes.contains("no majority"), "{notes}");
    fleet.notes("hub-2", "wait healthy --timeout 60");
}

#[test]
fn a_region_keeps_its_vote_while_the_top_level_needs_it() {
    let c = three_regions(1, "").started();
    c.ok(&["cluster", "kill", "gw-3"]);

    for command in
        [&["regions", "vote", "us", "off"][..], &["regions", "close", "us"], &["cluster", "remove-region", "us"]]
    {
        let refusal = c.fails(1, command);
        assert!(refusal.contains("voter gw-3 is off") && refusal.contains("regions vote ap off"), "{refusal}");
    }
    assert!(c.fails(1, &["remove", "gw-2"]).contains("the only voter left"));

    // The way out that the refusal names.
    c.until("gw-3 is dead", || (c.status_of("gw-1")?["nodes"][2]["liveness"] == "dead").then_some(()));
    c.ok(&["regions", "vote", "ap", "off"]);
    c.ok(&["regions", "vote", "us", "off", "--force"]);
}

#[test]
fn the_only_gateway_of_a_site_can_go_if_the_hub_has_its_history() {
    let fleet = Fleet::of(&["hub-1", "kiosk-1"]);
    fleet.notes("hub-1", "regions copy kiosk off");
    until("the site knows", || fleet.0["kiosk-1"].json(&["regions"])["regions"][1]["copy_at_hub"].is_null());
    fleet.notes("kiosk-1", "cluster restart kiosk-1");
    fleet.notes("kiosk-1", "put fridge 5.25 --ack disk");
    fleet.notes("hub-1", "wait healthy --timeout 60");

    let refusal = fleet.fails("hub-1", "remove kiosk-1");
    assert!(refusal.contains("sensorctl regions copy kiosk on"), "{refusal}");

    fleet.notes("hub-1", "regions copy kiosk on");
    fleet.notes("hub-1", "remove kiosk-1");
}

#[test]
fn the_route_that_revokes_a_key_asks_for_no_majority() {
    let fleet = Fleet::of(&["hub-1", "hub-2"]);
    let status = fleet.0["hub-2"].json(&["status"]);
    let api = status["nodes"][1]["api"].as_str().unwrap();
    let token = fleet.0["hub-2"].ok(&["token", "admin"]);

    let headers = [("Host", api), ("Authorization", &format!("Bearer {}", token.trim()))];
    let (code, body) = ask(api, "DELETE", "/v1/gateways/hub-1", &headers, "").unwrap();

    assert_eq!(code, 200, "{body}");
}

#[test]
#[ignore = "long"]
fn after_a_recovery_a_write_names_the_disk_that_it_lacks() {
    let fleet = Fleet::of(&["hub-1", "shop-1", "shop-2", "shop-3"]);
    fleet.await_voters("shop", 3);
    fleet.kill("shop-2");
    fleet.kill("shop-3");
    let write = "put door 1 --ack checkpoint";
    assert!(fleet.fails("shop-1", write).contains("no majority has confirmed it"));

    fleet.notes("hub-1", "regions recover shop");

    let refusal = fleet.fails("shop-1", write);
    assert!(refusal.contains("no second disk") && refusal.contains("shop-2, shop-3"), "{refusal}");
}

/// Gateways on machines of their own. A name is that of the region with a number.
struct Fleet(BTreeMap<&'static str, Machine>, #[expect(dead_code, reason = "held until the end")] Permit);

impl Fleet {
    /// A healthy fleet that begins with `hub-1`.
    fn of(names: &[&'static str]) -> Self {
        let mut fleet = Self(BTreeMap::from([("hub-1", Machine::new())]), Permit::acquire(names.len()));
        let port = free_row(101);
        fleet.notes("hub-1", &format!("init greenhouse --region hub --name hub-1 --address 127.0.0.1 --port {port}"));
        for name in &names[1..] {
            fleet.join(name);
        }
        fleet.notes("hub-1", "wait healthy --timeout 60");
        fleet
    }

    /// Returns the notes of `join`.
    fn join(&mut self, name: &'static str) -> String {
        let region = name.split('-').next().unwrap();
        let line = self.0["hub-1"].ok(&["token", "gateway", "--region", region]);
        let token = line.split_whitespace().last().unwrap();
        self.0.insert(name, Machine::new());
        self.notes(name, &format!("join {token} --name {name} --address 127.0.0.1 --port {}", free_row(101)))
    }

    /// Runs a command that must succeed, and returns its standard error.
    fn notes(&self, machine: &str, command: &str) -> String {
        let output = self.0[machine].run(&command.split(' ').collect::<Vec<_>>());
        let notes = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{machine}$ sensorctl {command}: {notes}");
        notes
    }

    fn fails(&self, machine: &str, command: &str) -> String {
        self.0[machine].fails(&command.split(' ').collect::<Vec<_>>())
    }

    /// Kills a gateway, and waits until the hub knows.
    fn kill(&self, name: &str) {
        self.notes(name, &format!("cluster kill {name}"));
        until("it counts as dead", || self.row("nodes", name).is_some_and(|node| node["liveness"] == "dead"));
    }

    fn await_voters(&self, region: &str, count: u64) {
        until("the region has its voters", || self.region(region)["voters"] == count);
    }

    fn region(&self, name: &str) -> Value {
        until_some("the hub lists the region", String::new, || self.row("regions", name))
    }

    /// A gateway or region in the status of `hub-1`.
    fn row(&self, list: &str, id: &str) -> Option<Value> {
        self.0["hub-1"].json(&["status"])[list].as_array()?.iter().find(|row| row["id"] == id).cloned()
    }
}
