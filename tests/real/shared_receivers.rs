//! A receiver that is added once is shared with a second gateway. Loopback addresses are never shared, so each test runs in a
//! network of its own.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use serde_json::Value;

use crate::closed::{Machine, port, texts_in};
use crate::poll::{until, until_some};
use crate::skipped::report_skipped;
use crate::walkthrough::{ISOLATED, run_isolated};

const SECRET: &str = "s3cret-topic";
const NAME: &str = "Büro";
const RULES: &str = "[[alarm]]\nname = 'thaw'\nsensor = 'freezer/temp'\nabove = -15.0\n\
                     [[alarm]]\nname = 'gone'\ngateway = '*'\nwhen = 'lost'\n";

/// True in the run of a test that has its own network.
fn is_isolated(test: &str) -> bool {
    let is_inside = std::env::var_os(ISOLATED).is_some();
    if !is_inside && !run_isolated(test) {
        report_skipped(&format!("{test}, since this system allows no network namespaces"));
    }
    is_inside
}

/// A webhook at the address that [`run_isolated`] adds.
struct Hook {
    url: String,
    taken: Arc<Mutex<Vec<Value>>>,
    /// Messages that link to the page at this address are refused.
    refused: Arc<Mutex<Option<String>>>,
}

impl Hook {
    fn start() -> Self {
        let listener = TcpListener::bind("10.0.0.1:0").unwrap();
        let url = format!("http://{}/{SECRET}", listener.local_addr().unwrap());
        let hook = Self { url, taken: Arc::default(), refused: Arc::default() };
        let (taken, refused) = (hook.taken.clone(), hook.refused.clone());
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let Some(message) = read_message(&stream) else { continue };
                let is_refused =
                    refused.lock().unwrap().as_ref().is_some_and(|api| message["page"].to_string().contains(api));
                taken.lock().unwrap().extend((!is_refused).then_some(message));
                let status = if is_refused { "503 Unavailable" } else { "204 No Content" };
                let _ = write!(stream, "HTTP/1.1 {status}\r\nconnection: close\r\n\r\n");
            }
        });
        hook
    }

    /// The states of the messages about a rule.
    fn states(&self, rule: &str) -> Vec<String> {
        let taken = self.taken.lock().unwrap();
        taken.iter().filter(|it| it["name"] == rule).map(|it| it["state"].as_str().unwrap().to_owned()).collect()
    }

    fn awaits(&self, rule: &str, states: &[&str]) {
        let all = || format!("{:#?}", self.taken.lock().unwrap());
        until_some(&format!("{rule} is {states:?}"), all, || (self.states(rule) == states).then_some(()));
    }

    fn tests(&self) -> usize {
        self.taken.lock().unwrap().iter().filter(|it| it["state"] == "test").count()
    }
}

fn read_message(stream: &TcpStream) -> Option<Value> {
    let mut reader = BufReader::new(stream);
    let head = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let length = head.filter_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).last()?;
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    serde_json::from_slice(&body).ok()
}

/// A machine with one gateway.
struct Gateway {
    machine: Machine,
    name: &'static str,
    api: String,
}

impl Gateway {
    fn first(name: &'static str) -> Self {
        Self::start(name, &["init", "greenhouse", "--region", "hub"])
    }

    fn admit(&self, name: &'static str, flags: &[&str]) -> Self {
        let printed = self.machine.ok(&[&["token", "gateway"], flags].concat());
        Self::start(name, &["join", printed.trim().rsplit(' ').next().unwrap()])
    }

    fn start(name: &'static str, args: &[&str]) -> Self {
        let machine = Machine::new();
        machine.ok(&[args, &["--name", name, "--address", "127.0.0.1", "--port", &port()]].concat());
        let status = machine.json(&["status"]);
        let own = status["nodes"].as_array().unwrap().iter().find(|node| node["id"] == name).unwrap();
        Self { api: own["api"].as_str().unwrap().to_owned(), machine, name }
    }

    /// Runs a command that must succeed, and returns its notes.
    fn notes(&self, args: &[&str]) -> String {
        let output = self.machine.run(args);
        let notes = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{args:?}: {notes}");
        notes.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    fn add(&self, hook: &Hook, flags: &[&str]) -> String {
        self.notes(&[&["alarms", "add-receiver", "webhook", &hook.url, "--name", NAME], flags].concat())
    }

    fn dir(&self) -> PathBuf {
        self.machine.0.path().join("clusters/greenhouse/nodes").join(self.name)
    }

    fn edit(&self, change: impl FnOnce(String) -> String) {
        let file = self.dir().join("node.toml");
        fs::write(&file, change(fs::read_to_string(&file).unwrap())).unwrap();
        self.machine.ok(&["reload"]);
    }

    /// Replaces all receivers, which are at the end of the file.
    fn set_receivers(&self, text: &str) {
        self.edit(|old| format!("{}\n{text}\n", old.split("\n[[send]]").next().unwrap()));
    }

    /// The contents of the folder of copies.
    fn copies(&self) -> String {
        texts(&self.dir().join("data/receivers"))
    }

    fn request(&self, method: &str, path: &str) -> String {
        let Ok(mut stream) = TcpStream::connect(&self.api) else { return String::new() };
        write!(stream, "{method} {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response);
        String::from_utf8_lossy(&response).split_once("\r\n\r\n").unwrap_or_default().1.to_owned()
    }

    fn get(&self, path: &str) -> Value {
        serde_json::from_str(&self.request("GET", path)).unwrap_or_default()
    }

    /// Waits until exactly these gateways send to the receiver.
    fn awaits_senders(&self, expected: &[&str]) {
        let known = || self.get("/v1/receivers");
        let is_so = || {
            let rows = known()["receivers"].as_array()?.clone();
            let senders = rows.iter().filter(|row| row["name"] == NAME && row["sends"] == true);
            senders.map(|row| row["gateway"].as_str().unwrap()).eq(expected.iter().copied()).then_some(())
        };
        until_some(&format!("{expected:?} send"), || known().to_string(), is_so);
    }

    /// The text of a warning.
    fn warning(&self, code: &str) -> Option<String> {
        let status = self.get("/v1/status");
        Some(status["warnings"].as_array()?.iter().find(|it| it["code"] == code)?["text"].as_str()?.to_owned())
    }

    fn awaits_voters(&self, count: usize) {
        until("all vote", || self.get("/v1/status")["regions"][0]["voters_alive"] == count);
    }

    fn apply_rules(&self) {
        self.put("-20");
        let rules = self.machine.0.path().join("rules.toml");
        fs::write(&rules, RULES).unwrap();
        until("the rules apply", || self.machine.run(&["rules", "apply", rules.to_str().unwrap()]).status.success());
    }

    fn put(&self, value: &str) {
        let put = ["put", "freezer/temp", "--unit", "°C", "--", value];
        until("the reading is taken", || self.machine.run(&put).status.success());
    }

    fn kill(&self) {
        self.machine.ok(&["cluster", "kill", self.name]);
    }

    fn restart(&self) {
        self.restart_with(Path::new(env!("CARGO_BIN_EXE_sensorctl")));
    }

    /// The command's result is ignored, since the cluster may be unhealthy.
    fn restart_with(&self, program: &Path) {
        let mut command = Command::new(program);
        command.args(["cluster", "restart", self.name]).env("SENSORCTL_HOME", self.machine.0.path()).output().unwrap();
        until("it answers", || self.get("/v1/node")["id"] == self.name);
    }
}

fn texts(dir: &Path) -> String {
    let mut found = String::new();
    texts_in(dir, &mut found);
    found
}

fn receiver(settings: &str) -> String {
    format!("[[send]]\nname = '{NAME}'\n{settings}")
}

#[test]
#[ignore = "long"]
fn in_a_region_of_two_the_restarted_holder_sends_each_message_once_while_the_owner_is_dead() {
    if !is_isolated("in_a_region_of_two_the_restarted_holder") {
        return;
    }
    let (hook, owner) = (Hook::start(), Gateway::first("gw-1"));
    assert!(owner.add(&hook, &[]).contains("the next gateway to join"));
    let holder = owner.admit("gw-2", &[]);
    holder.awaits_senders(&["gw-1", "gw-2"]);
    holder.apply_rules();

    holder.put("-5");
    hook.awaits("thaw", &["ringing"]);
    holder.machine.ok(&["put", "door", "1", "--ack", "checkpoint"]);

    owner.kill();
    hook.awaits("gone", &["ringing"]);
    holder.put("-20");
    hook.awaits("thaw", &["ringing", "over"]);

    holder.restart();
    holder.put("-4");
    hook.awaits("thaw", &["ringing", "over", "ringing"]);
    assert_eq!(hook.states("gone"), ["ringing"]);
}

#[test]
#[ignore = "long"]
fn the_owner_sends_for_a_failing_holder_and_the_last_copy_stays_after_its_removal() {
    if !is_isolated("the_owner_sends_for_a_failing_holder") {
        return;
    }
    // Of two senders, the first by name is tried first.
    let (hook, holder) = (Hook::start(), Gateway::first("gw-1"));
    let (third, owner) = (holder.admit("gw-2", &[]), holder.admit("gw-3", &[]));
    holder.awaits_voters(3);
    third.apply_rules();

    assert!(owner.add(&hook, &["--node", "gw-3"]).contains("run the same command on"));
    until("the warning says how to share", || holder.warning("single_sender").is_some_and(|it| it.contains("repeat")));
    assert_eq!(holder.copies() + &third.copies(), "");

    *hook.refused.lock().unwrap() = Some(holder.api.clone());
    let notes = owner.add(&hook, &[]);
    assert!(notes.contains("gw-1 has a copy") && notes.contains("warning: the test from gw-1 failed"), "{notes}");
    third.put("-5");
    hook.awaits("thaw", &["ringing"]);
    until("the holder is named", || third.warning("receiver_failing").is_some_and(|it| it.starts_with("gw-1 ")));

    *hook.refused.lock().unwrap() = None;
    third.machine.ok(&["alarms", "test", NAME]);
    owner.kill();
    third.put("-20");
    hook.awaits("thaw", &["ringing", "over"]);
    hook.awaits("gone", &["ringing"]);

    let notes = third.notes(&["remove", "gw-3"]);
    assert!(notes.contains("gw-3 had the secrets of these receivers: \"Büro\""), "{notes}");
    let warning = until_some("the last copy is named", String::new, || third.warning("receiver_orphaned"));
    let file = warning.split(' ').find(|word| word.ends_with(".json")).unwrap();
    assert!(holder.dir().join("data").join(file).exists(), "{warning}");
    third.awaits_senders(&["gw-1"]);

    let tests = hook.tests();
    assert!(third.add(&hook, &[]).contains("gw-1 has a copy"));
    assert_eq!(hook.tests(), tests + 2);
    until("the copy has an owner", || third.warning("receiver_orphaned").is_none());

    // With a new disk, the owner has neither the receiver nor its mark.
    third.kill();
    let _replacement = holder.admit("gw-2", &["--name", "gw-2"]);
    until("the copy has no owner", || holder.warning("receiver_orphaned").is_some());
    assert!(holder.copies().contains(SECRET));
    fs::remove_file(holder.dir().join("data").join(file)).unwrap();
    holder.machine.ok(&["reload"]);
    until("the copy is gone", || holder.copies().is_empty() && holder.warning("receiver_orphaned").is_none());
}

#[test]
#[ignore = "long"]
fn a_copy_follows_its_owner_and_a_lost_or_removed_holder_is_replaced() {
    if !is_isolated("a_copy_follows_its_owner") {
        return;
    }
    let (hook, owner) = (Hook::start(), Gateway::first("gw-1"));
    let (holder, third) = (owner.admit("gw-2", &[]), owner.admit("gw-3", &[]));
    owner.awaits_voters(3);
    assert!(owner.add(&hook, &[]).contains("gw-2 has a copy"));
    let secret_file = owner.dir().join("send-Bro-1.secret");
    let shared = receiver(&format!("webhook_file = {secret_file:?}"));

    holder.kill();
    owner.set_receivers(&format!("{shared}\nhours = '08:00-09:00'"));
    until("the holder is dead", || owner.get("/v1/status")["nodes"][1]["liveness"] == "dead");
    holder.restart();
    until("the hours arrive", || holder.copies().contains("08:00-09:00"));
    assert_eq!(third.copies(), "");

    // The second receiver shows when the owner has looked at the first.
    fs::remove_file(&secret_file).unwrap();
    owner.notes(&["alarms", "add-receiver", "webhook", &hook.url.replace(SECRET, "second")]);
    assert!(holder.copies().contains("/second") && holder.copies().contains(SECRET));
    fs::write(&secret_file, format!("{}-new", hook.url)).unwrap();
    until("the new secret arrives", || holder.copies().contains(&format!("{SECRET}-new")));

    fs::remove_dir_all(holder.dir().join("data/receivers")).unwrap();
    until("a lost copy comes again", || holder.copies().contains(SECRET));

    // A start that skips the receiver's drop-in file leaves the copy, and the mark.
    let drop_in = owner.dir().join("node.toml.d/duty.toml");
    fs::create_dir(drop_in.parent().unwrap()).unwrap();
    fs::write(&drop_in, &shared).unwrap();
    owner.edit(|text| text.replace(&format!("{shared}\nhours = '08:00-09:00'"), ""));
    fs::write(&drop_in, format!("{shared}\nmistake")).unwrap();
    // `cluster restart` refuses a mistake, and the start ends with the problem of the skipped file.
    owner.kill();
    owner.machine.run(&["cluster", "start", "--detach"]);
    fs::write(owner.dir().join("send-webhook-1.secret"), hook.url.replace(SECRET, "third")).unwrap();
    until("the other receiver still follows", || holder.copies().contains("/third"));
    holder.awaits_senders(&["gw-2"]);
    fs::write(&drop_in, format!("{shared}\nhours = '10:00-11:00'")).unwrap();
    owner.machine.ok(&["reload"]);
    until("the corrected file arrives", || holder.copies().contains("10:00-11:00"));
    fs::remove_file(&drop_in).unwrap();

    for local in ["command = ['true']", "webhook = 'http://127.0.0.1:1'"] {
        owner.set_receivers(&receiver(local));
        until("the copy is deleted", || holder.copies().is_empty());
        owner.set_receivers(&shared);
        until("it is shared again", || holder.copies().contains(SECRET));
    }

    for to in ["day@example.org", "night@example.org"] {
        let mail = "kind = 'email'\nserver = 'smtps://10.0.0.1:1'\nfrom = 'gw@example.org'";
        owner.set_receivers(&receiver(&format!("{mail}\nto = ['{to}']")));
        until("the address arrives", || holder.copies().contains(to) && !holder.copies().contains(SECRET));
    }

    let notes = owner.notes(&["remove", "gw-2"]);
    assert!(notes.contains("\"Büro\" (a copy from gw-1)"), "{notes}");
    owner.awaits_senders(&["gw-1", "gw-3"]);

    // A receiver for one gateway does not inherit the mark of a former one whose removal is not reloaded.
    let file = owner.dir().join("node.toml");
    fs::write(&file, fs::read_to_string(&file).unwrap().split("[[send]]").next().unwrap()).unwrap();
    owner.add(&hook, &["--node", "gw-1"]);
    until("the former copy goes, and no new one comes", || third.copies().is_empty());
    assert!(owner.add(&hook, &[]).contains("gw-3 has a copy"));

    // Nor that of one whose drop-in file was skipped, and then deleted.
    fs::write(&drop_in, &shared).unwrap();
    owner.set_receivers("");
    fs::write(&drop_in, "mistake").unwrap();
    owner.kill();
    owner.machine.run(&["cluster", "start", "--detach"]);
    fs::remove_file(&drop_in).unwrap();
    owner.add(&hook, &["--node", "gw-1"]);
    until("the skipped receiver's copy goes, and no new one comes", || third.copies().is_empty());
    assert!(owner.add(&hook, &[]).contains("gw-3 has a copy"));

    // A receiver that is written by hand does not inherit the mark of a removed one.
    third.kill();
    owner.set_receivers("");
    owner.set_receivers(&shared);
    third.restart();
    until("the removal arrives", || third.copies().is_empty());
    owner.awaits_senders(&["gw-1"]);
}

#[test]
fn a_shared_secret_is_only_in_the_private_files_of_one_other_gateway_of_the_region() {
    if !is_isolated("a_shared_secret_is_only_in_the_private_files") {
        return;
    }
    let (hook, owner) = (Hook::start(), Gateway::first("gw-1"));
    let outpost = owner.admit("a-pole", &["--outpost"]);
    let shop = owner.admit("a-shop", &["--region", "shop"]);
    owner.edit(|text| format!("{text}\n[[send]]\nname = 'own'\nwebhook = '{}'\n", hook.url.replace(SECRET, "by-hand")));
    assert!(owner.add(&hook, &[]).contains("the next gateway to join"));
    let holder = owner.admit("gw-2", &[]);
    owner.awaits_senders(&["gw-1", "gw-2"]);

    let folder = holder.dir().join("data/receivers");
    for path in fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()).chain([folder.clone()]) {
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o077, 0, "{}", path.display());
    }
    let (copies, all) = (holder.copies(), texts(holder.machine.0.path()));
    assert!(copies.contains(SECRET) && !copies.contains(".secret") && !all.contains("by-hand"), "{copies}");
    assert_eq!(all.matches(SECRET).count(), copies.matches(SECRET).count());

    let backup = shop.machine.0.path().join("backup.ndjson");
    until("a backup is made", || holder.machine.run(&["backup", backup.to_str().unwrap()]).status.success());
    let mut elsewhere = [texts(outpost.machine.0.path()), texts(shop.machine.0.path())].concat();
    elsewhere += &(texts(&owner.dir().join("data")) + &fs::read_to_string(owner.dir().join("log")).unwrap());
    elsewhere += &holder.machine.ok(&["config", "show", "--node", "gw-2"]);
    for path in ["/v1/receivers", "/v1/status", "/v1/rules/effective", "/v1/events", "/v1/checkpoints/latest"] {
        elsewhere += &(holder.request("GET", path) + &owner.request("GET", &format!("/via/gw-2{path}")));
    }
    assert!(!elsewhere.contains(SECRET));

    // On a second machine the command writes that file, which goes first, and shares nothing.
    let notes = holder.add(&hook, &[]);
    assert!(notes.contains("gw-2 sends alarms") && !notes.contains("copy"), "{notes}");
    until("both files have it", || {
        owner.get("/v1/receivers")["receivers"].as_array().unwrap().iter().all(|row| row["copy_of"].is_null())
    });
}

#[test]
#[ignore = "long"]
fn an_outpost_and_a_machine_with_two_gateways_share_nothing() {
    if !is_isolated("an_outpost_and_a_machine_with_two_gateways") {
        return;
    }
    let (hook, first) = (Hook::start(), Gateway::first("gw-1"));
    let outpost = first.admit("a-pole", &["--outpost"]);
    let token = first.machine.ok(&["token", "gateway"]);
    let (twins, token) = (first.admit("gw-2", &[]), token.trim().rsplit(' ').next().unwrap());
    twins.machine.ok(&["join", token, "--name", "gw-3", "--address", "127.0.0.1", "--port", &port()]);

    let notes = twins.add(&hook, &[]);
    assert!(notes.contains("gw-2 sends") && notes.contains("gw-3 sends") && !notes.contains("copy"), "{notes}");
    let notes = outpost.notes(&["alarms", "add-receiver", "webhook", &hook.url]);
    assert!(notes.contains("run the same command on") && !notes.contains("copy"), "{notes}");

    for dir in [twins.dir(), twins.dir().with_file_name("gw-3"), outpost.dir()] {
        let mut files = fs::read_dir(dir.join("data")).unwrap().map(|entry| entry.unwrap().path());
        assert!(files.all(|file| file.extension().is_none_or(|it| it != "shared")), "{}", dir.display());
    }
}

#[test]
#[ignore = "long"]
fn owner_and_holder_go_back_to_the_last_release_and_a_change_arrives_afterwards() {
    let test = "owner_and_holder_go_back_to_the_last_release";
    let Some(released) = std::env::var_os("RELEASED") else {
        return report_skipped(&format!("{test}, since RELEASED is not set"));
    };
    if !is_isolated(test) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let old = dir.path().join("sensorctl");
    let packed = Path::new(&released).join(include_str!("../released/newest").trim()).join("program.xz");
    assert!(
        Command::new("xz").arg("-dc").arg(packed).stdout(fs::File::create(&old).unwrap()).status().unwrap().success()
    );
    fs::set_permissions(&old, fs::Permissions::from_mode(0o755)).unwrap();

    let (hook, owner) = (Hook::start(), Gateway::first("gw-1"));
    let holder = owner.admit("gw-2", &[]);
    holder.apply_rules();
    holder.restart_with(&old);
    until("the owner knows the old version", || {
        let peer = &owner.get("/v1/status")["nodes"][1];
        peer["liveness"] == "alive" && peer["version"] != owner.get("/v1/node")["version"]
    });
    assert!(owner.add(&hook, &[]).contains("run the same command on gw-2"));
    holder.restart();
    owner.awaits_senders(&["gw-1", "gw-2"]);

    holder.restart_with(&old);
    owner.restart_with(&old);
    holder.put("-5");
    hook.awaits("thaw", &["ringing"]);

    owner.restart();
    owner.edit(|text| text + "hours = '08:00-09:00'\n");
    assert!(owner.add(&hook, &[]).contains("already"));
    holder.restart();
    until("the hours arrive", || holder.copies().contains("08:00-09:00"));

    holder.restart_with(&old);
    owner.set_receivers("");
    holder.restart();
    until("the removal arrives", || holder.copies().is_empty());
}
