//! Which local users need a token. Only root can act as other users, so these tests are skipped for anybody else.

#![cfg(target_os = "linux")]

use rustix::process::{Uid, geteuid};

use crate::closed::{Machine, port};
use crate::harness::free_row;
use crate::single_gateway::ask;

const PERSON: u32 = 1000;
const WEB_SERVER: u32 = 33;
const NOBODY: u32 = 65534;

fn can_be_other_users() -> bool {
    if !geteuid().is_root() {
        eprintln!("skipped: only root can act as other users");
    }
    geteuid().is_root()
}

/// Asks the API from a thread of this user. A request with a body writes it.
fn ask_as(user: u32, api: &str, path: &str, headers: &[(&str, &str)], body: &str) -> (u16, String) {
    let request = || {
        rustix::thread::set_thread_uid(Uid::from_raw(user)).unwrap();
        ask(api, if body.is_empty() { "GET" } else { "POST" }, path, headers, body).unwrap()
    };
    std::thread::scope(|scope| scope.spawn(request).join().unwrap())
}

fn read_as(user: u32, api: &str) -> u16 {
    ask_as(user, api, "/v1/readings", &[], "").0
}

/// Runs `init` or `join` on a free port, and returns the address of the API.
fn begin(machine: &Machine, args: &[&str]) -> String {
    let port = port();
    machine.ok(&[args, &["--address", "127.0.0.1", "--port", &port]].concat());
    let file = std::fs::read_to_string(machine.0.path().join("clusters/greenhouse/cluster.json")).unwrap();
    serde_json::from_str::<serde_json::Value>(&file).unwrap()["nodes"][0]["api"].as_str().unwrap().to_owned()
}

#[test]
fn service_accounts_need_a_token_after_init_and_join_until_that_is_undone() {
    if !can_be_other_users() {
        return;
    }
    let (first, second) = (Machine::new(), Machine::new());
    let api = begin(&first, &["init", "greenhouse"]);
    let reading = r#"{"channel":"Kühlraum/temp","value":4}"#;

    let (status, refusal) = ask_as(WEB_SERVER, &api, "/v1/readings", &[], reading);
    assert!(status == 401 && refusal.contains("user 33") && refusal.contains("sensorctl token write"), "{refusal}");
    assert_eq!([0, PERSON, WEB_SERVER, NOBODY].map(|user| read_as(user, &api)), [200, 200, 401, 401]);
    assert_eq!(ask_as(PERSON, &api, "/v1/readings", &[], reading).0, 200);
    assert_eq!(["/livez", "/readyz"].map(|probe| ask_as(NOBODY, &api, probe, &[], "").0), [200, 200]);
    let token = format!("Bearer {}", first.ok(&["token", "write"]).trim());
    assert_eq!(ask_as(WEB_SERVER, &api, "/v1/readings", &[("Authorization", &token)], reading).0, 200);

    let joined = begin(&second, &["join", first.ok(&["token", "gateway"]).trim().rsplit(' ').next().unwrap()]);
    assert_eq!([PERSON, NOBODY].map(|user| read_as(user, &joined)), [200, 401]);

    let is_advised = || first.json(&["doctor"]).to_string().contains("sensorctl secure services");
    assert!(!is_advised());
    second.ok(&["secure", "services", "--undo"]);
    assert_eq!((read_as(NOBODY, &api), is_advised()), (200, true));
    first.ok(&["secure", "services"]);
    assert_eq!((read_as(NOBODY, &joined), is_advised()), (401, false));
    let table = first.ok(&["events"]);
    assert_eq!(table.matches("was closed").count(), 1, "the founding is one row: {table}");
    let events = first.json(&["events"]).to_string();
    assert!(events.contains("opened to service accounts, by the owner on gw-2"), "{events}");
}

#[test]
#[ignore = "long"]
fn restore_and_recover_keep_the_setting_as_it_was() {
    if !can_be_other_users() {
        return;
    }
    let (lost, restored) = (Machine::new(), Machine::new());
    let api = begin(&lost, &["init", "greenhouse"]);
    let backup = lost.0.path().join("backup").display().to_string();
    lost.ok(&["put", "door", "1", "--ack", "checkpoint"]);
    lost.ok(&["backup", &backup]);
    lost.ok(&["cluster", "stop"]);

    restored.ok(&["restore", &backup]);
    restored.ok(&["cluster", "start", "--detach"]);
    assert_eq!([PERSON, NOBODY].map(|user| read_as(user, &api)), [200, 401]);

    for (change, status) in [(&["secure", "services"][..], 401), (&["secure", "services", "--undo"], 200)] {
        restored.ok(change);
        restored.ok(&["cluster", "stop"]);
        restored.ok(&["cluster", "recover"]);
        restored.ok(&["cluster", "start", "--detach"]);
        assert_eq!(read_as(NOBODY, &api), status);
    }
}

#[test]
fn a_cluster_of_cluster_start_admits_service_accounts() {
    if !can_be_other_users() {
        return;
    }
    let (machine, base) = (Machine::new(), free_row(105));
    let port = base.to_string();
    machine.ok(&["cluster", "start", "--nodes", "1", "--detach", "--name", "greenhouse", "--base-port", &port]);
    assert_eq!(read_as(NOBODY, &format!("127.0.0.1:{}", base + 101)), 200);
}
