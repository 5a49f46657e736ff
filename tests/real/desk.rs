//! A fleet that is run from its hub: one gateway's status, drop-in files, new disks, and the shops' records of alarms.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use rustix::process::Signal;
use serde_json::Value;

use crate::closed::{Machine, port};
use crate::harness::signal;
use crate::poll::until;

/// A machine with one gateway.
struct Gateway {
    machine: Machine,
    name: &'static str,
}

impl Gateway {
    fn hub() -> Self {
        Self::start("hub-1", &["init", "greenhouse", "--region", "hub"])
    }

    fn start(name: &'static str, args: &[&str]) -> Self {
        let machine = Machine::new();
        machine.ok(&[args, &["--name", name, "--address", "127.0.0.1", "--port", &port()]].concat());
        Self { machine, name }
    }

    /// Joins a gateway with a token that has these flags.
    fn admit(&self, name: &'static str, flags: &[&str]) -> Self {
        let printed = self.machine.ok(&[&["token", "gateway"], flags].concat());
        Self::start(name, &["join", printed.trim().rsplit(' ').next().unwrap()])
    }

    fn dir(&self) -> PathBuf {
        self.machine.0.path().join("clusters/greenhouse/nodes").join(self.name)
    }

    fn drop_in(&self, name: &str, text: &str) -> PathBuf {
        let path = self.dir().join("node.toml.d").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        path
    }

    /// Runs a command that must end with this code, and returns all that it has printed.
    fn ends(&self, code: i32, args: &[&str]) -> String {
        let output = self.machine.run(args);
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "sensorctl {}: {printed}", args.join(" "));
        printed
    }

    fn kill(&self) {
        self.machine.ok(&["cluster", "kill", self.name]);
    }

    fn restart(&self) {
        self.kill();
        self.machine.run(&["cluster", "restart", self.name]);
    }

    fn sources(&self) -> Vec<String> {
        texts(&self.machine.json(&["sensors"])["sources"], "name")
    }

    /// The subjects of the cluster's problems that have this code.
    fn problems(&self, code: &str) -> Vec<String> {
        let mut status = self.machine.json(&["status"]);
        let Value::Array(mut problems) = status["problems"].take() else { return vec!["no status".into()] };
        problems.retain(|problem| problem["code"] == code);
        texts(&problems.into(), "subject")
    }

    /// Whether this gateway has stored that another one has or lacks this source.
    fn has_stored(&self, source: &str) -> bool {
        fs::read_to_string(self.dir().join("data/sources-of-others.json")).is_ok_and(|text| text.contains(source))
    }

    fn thaws(&self, filter: &[&str]) -> Vec<String> {
        let mut kinds = texts(&self.machine.json(&[&["events"], filter].concat())["events"], "kind");
        kinds.retain(|kind| kind.starts_with("alarm"));
        kinds
    }
}

fn texts(rows: &Value, field: &str) -> Vec<String> {
    rows.as_array().into_iter().flatten().map(|row| row[field].as_str().unwrap().to_owned()).collect()
}

fn source(name: &str) -> String {
    format!("[[sources]]\nkind = 'simulated'\nname = '{name}'\nchannel = '{name}/temp'\n")
}

#[test]
fn a_file_is_rolled_out_to_shops_which_are_looked_into_from_the_hub() {
    let hub = Gateway::hub();
    let a = hub.admit("a-1", &["--region", "a", "--filtered"]);
    let b = hub.admit("b-1", &["--region", "b", "--metered"]);
    until("the fleet is healthy", || hub.machine.run(&["status"]).status.success());

    for shop in [&a, &b] {
        shop.drop_in("fleet.toml", &source("kühl"));
    }
    assert!(a.ends(0, &["status", "a-1"]).contains("is not loaded"));
    assert_eq!(
        texts(&hub.machine.json(&["reload", "--all"])["gateways"], "outcome"),
        ["applied", "applied", "unchanged"]
    );

    let described = &hub.machine.json(&["status", "b"])["gateways"][0];
    assert!(texts(&described["sources"], "name").contains(&"kühl".to_owned()), "{described}");
    assert_eq!(texts(&described["links"], "peer"), ["hub-1"]);
    assert!(described["links"][0]["age_ms"].is_u64() && described["uptime_ms"].is_u64(), "{described}");
    assert!(hub.machine.json(&["status"]).get("heard_ms").is_none());

    // No command edits a drop-in file.
    assert!(a.ends(1, &["source", "rm", "kühl"]).contains("fleet.toml"));
    assert!(a.ends(0, &["source", "add", "simulated", "--name", "kühl"]).contains("fleet.toml"));
    let secret = a.drop_in("send.toml", "[[send]]\nname = 'duty'\nwebhook = 'http://127.0.0.1:1/secret'\n");
    let add = ["alarms", "add-receiver", "webhook", "http://127.0.0.1:1/other", "--name", "duty"];
    assert!(a.ends(1, &add).contains("send.toml"));

    for folder in secret.ancestors().skip(1).take_while(|folder| folder.starts_with(a.machine.0.path())) {
        fs::set_permissions(folder, fs::Permissions::from_mode(0o755)).unwrap();
    }
    for (mode, is_named) in [(0o644, true), (0o600, false)] {
        fs::set_permissions(&secret, fs::Permissions::from_mode(mode)).unwrap();
        let report = a.machine.json(&["doctor"]).to_string();
        assert_eq!((report.contains("send.toml"), report.contains("fleet.toml")), (is_named, false), "{report}");
    }
    fs::remove_file(secret).unwrap();

    // A shop that hangs holds up no other.
    let status = a.machine.json(&["status"]);
    let pid =
        status["nodes"].as_array().unwrap().iter().find(|node| node["id"] == "a-1").unwrap()["pid"].as_u64().unwrap();
    b.drop_in("lobby.toml", &source("lobby"));
    signal(pid, Signal::STOP);
    std::thread::scope(|scope| {
        let reload = scope.spawn(|| hub.ends(4, &["reload", "--all"]));
        until("the other shop has reloaded", || b.sources().contains(&"lobby".to_owned()));
        signal(pid, Signal::KILL);
        assert!(reload.join().unwrap().contains("no answer from a-1"));
    });
    let known = hub.ends(4, &["status", "a-1"]);
    assert!(known.contains(env!("CARGO_PKG_VERSION")) && known.contains("hub-1 knows, as of"), "{known}");

    // A mistake changes nothing, and a start skips its file.
    let mistake = b.drop_in("mistake.toml", "[[sources]]\nkind = 'simulatet'\n");
    assert!(hub.ends(78, &["reload", "--all"]).contains("mistake.toml:2"));
    b.restart();
    assert!(b.ends(3, &["status", "b-1"]).contains("has started without") && b.sources().contains(&"lobby".to_owned()));

    fs::remove_file(mistake).unwrap();
    hub.machine.ok(&["regions", "close", "a"]);
    assert!(hub.ends(0, &["reload", "--all"]).contains("closed, and skipped: a"));
    assert!(b.problems("config_skipped").is_empty());
}

#[test]
#[ignore = "long"]
fn a_new_disk_knows_its_sources_also_after_restarts_and_a_second_new_disk() {
    let hub = Gateway::hub();
    let shop = hub.admit("shop-1", &["--region", "shop", "--filtered"]);
    shop.drop_in("a.toml", &(source("kühl") + &source("lobby")));
    let removed = shop.drop_in("b.toml", &source("door"));
    shop.machine.ok(&["reload"]);
    until("the hub knows the names", || hub.has_stored("door"));
    fs::remove_file(removed).unwrap();
    shop.machine.ok(&["reload"]);
    until("the hub knows of the removal", || !hub.has_stored("door"));
    assert!(hub.problems("source_lacking").is_empty());

    // The other shop hands the dead one's description back to the restarted hub, but not its sources.
    let other = hub.admit("kiosk-1", &["--region", "kiosk", "--filtered"]);
    until("the shops know each other", || other.machine.json(&["status"])["nodes"].to_string().contains("shop-1"));
    shop.kill();
    hub.restart();
    other.drop_in("a.toml", &source("till"));
    other.machine.ok(&["reload"]);
    until("the restarted hub has stored names", || hub.has_stored("till"));
    let shop = hub.admit("shop-1", &["--name", "shop-1"]);
    until("both sources are lacking", || hub.problems("source_lacking") == ["kühl", "lobby"]);
    shop.restart();
    assert_eq!(shop.problems("source_lacking"), ["kühl", "lobby"]);

    shop.drop_in("a.toml", &source("cellar"));
    shop.machine.ok(&["reload"]);
    until("the hub has the names of the new disk", || hub.has_stored("cellar"));
    shop.kill();
    let shop = hub.admit("shop-1", &["--name", "shop-1"]);
    assert_eq!(shop.problems("source_lacking"), ["cellar", "kühl", "lobby"]);

    shop.machine.ok(&["source", "add", "simulated", "--name", "lobby"]);
    shop.machine.ok(&["source", "rm", "kühl"]);
    hub.machine.ok(&["source", "rm", "cellar", "--node", "shop-1"]);
    until("nothing is lacking", || hub.problems("source_lacking").is_empty());
    shop.ends(1, &["source", "rm", "kühl"]);

    for name in shop.sources() {
        shop.machine.ok(&["source", "rm", &name]);
    }
    until("the hub knows that it has no sources", || hub.has_stored(r#""shop-1":[]"#));
    shop.kill();
    assert!(hub.admit("shop-1", &["--name", "shop-1"]).problems("source_lacking").is_empty());
}

#[test]
#[ignore = "long"]
fn a_shops_record_of_alarms_is_selected_backed_up_and_restored_once() {
    let hub = Gateway::hub();
    let shop = hub.admit("shop-1", &["--region", "shop", "--metered"]);
    let other = hub.admit("other-1", &["--region", "other", "--filtered"]);
    let rules = hub.machine.0.path().join("rules.toml");
    fs::write(&rules, "[[alarm]]\nname = 'thawing'\nsensor = 'freezer/temp'\nabove = -15.0\n").unwrap();
    hub.machine.ok(&["rules", "apply", rules.to_str().unwrap()]);

    let freezer = ["--region", "shop", "--channel", "freezer/temp"];
    for site in [&shop, &other] {
        site.machine.ok(&["put", "freezer/temp", "--", "-5"]);
    }
    until("both ring", || hub.thaws(&freezer) == ["alarm_rings"] && !hub.thaws(&["--region", "other"]).is_empty());
    let backup = hub.machine.0.path().join("fleet.ndjson");
    let backup = backup.to_str().unwrap();
    hub.machine.ok(&["backup", backup, "--all"]);

    shop.machine.ok(&["put", "freezer/temp", "--", "-20"]);
    until("the alarm is over", || hub.thaws(&freezer) == ["alarm_rings", "alarm_over"]);
    for filter in [["--until", "1h"], ["--room", "cellar"], ["--channel", "door"], ["--region", "hub"]] {
        assert!(shop.thaws(&filter).is_empty(), "{filter:?}");
    }
    hub.machine.ok(&["backup", backup, "--all"]);

    other.kill();
    hub.ends(0, &["events", "--region", "shop"]);
    hub.ends(4, &["events", "--region", "other"]);
    hub.ends(2, &["events", "--region", "shpo"]);

    // The record of a region that is removed, or not fetched, is carried over.
    hub.machine.ok(&["cluster", "remove-region", "other"]);
    hub.machine.ok(&["backup", backup]);
    let text = fs::read_to_string(backup).unwrap();
    assert!(text.lines().any(|line| line.contains(r#""name":"other","events":"#)), "the removed region has its record");

    shop.kill();
    let shop = hub.admit("shop-1", &["--name", "shop-1"]);
    for _ in 0..2 {
        shop.machine.ok(&["restore", backup, "--history-only"]);
    }
    until("the record is back", || hub.thaws(&freezer) == ["alarm_rings", "alarm_over"]);
    assert_eq!(shop.thaws(&["--channel", "freezer/temp"]), ["alarm_rings", "alarm_over"]);
}
