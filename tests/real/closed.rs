//! Closed clusters, as people set them up: a first gateway, a token, and the next machine.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use crate::harness::{free, free_row};
use crate::poll::until;

/// A machine with gateways of its own.
pub(crate) struct Machine(pub tempfile::TempDir);

impl Machine {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(crate) fn run(&self, args: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sensorctl"));
        command.args(args).env("SENSORCTL_HOME", self.0.path()).env_remove("SENSORCTL_NODE").stdin(Stdio::null());
        command.output().unwrap()
    }

    pub(crate) fn ok(&self, args: &[&str]) -> String {
        let output = self.run(args);
        let printed = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "sensorctl {}: {printed}", args.join(" "));
        String::from_utf8(output.stdout).unwrap()
    }

    pub(crate) fn fails(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert!(!output.status.success(), "sensorctl {}", args.join(" "));
        String::from_utf8(output.stderr).unwrap()
    }

    pub(crate) fn json(&self, args: &[&str]) -> Value {
        serde_json::from_slice(&self.run(&[args, &["-o", "json"]].concat()).stdout).unwrap_or_default()
    }

    /// The gateways whose readings this machine's gateway has received.
    pub(crate) fn known_origins(&self) -> Vec<String> {
        let readings = self.json(&["get"]);
        let rows = readings["readings"].as_array().cloned().unwrap_or_default();
        let mut nodes: Vec<String> = rows.iter().filter_map(|row| Some(row["node"].as_str()?.to_owned())).collect();
        nodes.dedup();
        nodes
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.run(&["cluster", "destroy", "--name", "greenhouse", "--yes"]);
    }
}

pub(crate) fn port() -> String {
    free(1)[0].rsplit(':').next().unwrap().to_owned()
}

/// The arguments of the command that was printed for the next machine.
fn line(printed: &str) -> Vec<String> {
    let line = printed.lines().find(|line| line.starts_with("sensorctl join ")).expect("a command");
    line.split(' ').skip(1).map(str::to_owned).collect()
}

pub(crate) fn texts_in(dir: &Path, found: &mut String) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        match entry.path() {
            path if path.is_dir() => texts_in(&path, found),
            path => found.push_str(&String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default())),
        }
    }
}

#[test]
fn a_machine_joins_with_the_printed_command_and_is_refused_after_removal() {
    let (first, second, third) = (Machine::new(), Machine::new(), Machine::new());
    let first_port = port();
    let printed = first.ok(&["init", "greenhouse", "--address", "127.0.0.1", "--port", &first_port]);
    let line = line(&printed);
    let mut join: Vec<&str> = line.iter().map(String::as_str).collect();
    join.push("--port");

    // A busy port enrols nobody, and leaves the token unused.
    let refused = second.fails(&[&join[..], &[first_port.as_str()]].concat());
    assert!(refused.contains("is in use"), "{refused}");
    assert_eq!(first.json(&["status"])["nodes"].as_array().map(Vec::len), Some(1));

    let own = port();
    let joined = second.ok(&[&join[..], &[own.as_str()]].concat());
    assert!(joined.starts_with("gw-2 has joined greenhouse, with 1 other"), "{joined}");
    until("both hold both", || first.known_origins() == ["gw-1", "gw-2"] && second.known_origins() == ["gw-1", "gw-2"]);

    // The same holds for the port of a member on the same machine.
    let another = first.ok(&["token", "gateway"]);
    let refused = second.fails(&["join", another.trim().rsplit(' ').next().unwrap(), "--name", "twin", "--port", &own]);
    assert!(refused.contains("is in use"), "{refused}");
    assert_eq!(first.json(&["status"])["nodes"].as_array().map(Vec::len), Some(2));

    let refused = third.fails(&[&join[..], &[port().as_str()]].concat());
    assert!(refused.contains("gw-2 used this token at"), "{refused}");
    let cut = third.fails(&["join", &line[1][..line[1].len() - 3]]);
    assert!(cut.contains("this token is incomplete: copy the whole line"), "{cut}");

    // No valid token appears in the files or logs of a gateway.
    let token = first.ok(&["token", "read", "--name", "grafana"]);
    let mut texts = String::new();
    texts_in(first.0.path(), &mut texts);
    assert!(texts.contains("gw-1") && !texts.contains(token.trim()), "the token is on disk");

    first.ok(&["remove", "gw-2"]);
    until("gw-1 is alone", || first.known_origins() == ["gw-1"]);
    let why = || second.json(&["status"])["reasons"].to_string();
    until("gw-2 says why", || why().contains("gw-2 was removed from this cluster"));
}

#[test]
fn a_flat_cluster_is_secured_step_by_step() {
    let machine = Machine::new();
    let port = free_row(105).to_string();
    machine.ok(&["cluster", "start", "--flat", "--detach", "--open", "--name", "greenhouse", "--base-port", &port]);
    assert!(machine.fails(&["token", "read"]).contains("this cluster is open"));

    assert!(machine.ok(&["secure", "links"]).contains("gw-3"));
    machine.ok(&["secure", "api"]);
    machine.ok(&["secure", "admin"]);

    assert!(machine.ok(&["token", "read"]).contains("sctl_"));
    assert!(machine.fails(&["secure", "links", "--undo"]).contains("--undo"));
}

#[test]
#[ignore = "long"]
fn an_open_cluster_is_closed_without_one_failed_write() {
    let machine = Machine::new();
    // The cluster takes the ports above this one, and those a hundred further on.
    let port = free_row(105).to_string();
    machine.ok(&["cluster", "start", "--detach", "--open", "--name", "greenhouse", "--base-port", &port]);
    let done = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writing = scope.spawn(|| {
            let mut written = 0;
            while !done.load(std::sync::atomic::Ordering::Relaxed) {
                machine.ok(&["put", "hall/temp", &written.to_string(), "--ack", "peers=1"]);
                written += 1;
            }
            written
        });
        assert!(machine.fails(&["secure", "api"]).contains("sensorctl secure links"), "links come first");
        assert!(machine.ok(&["secure", "links"]).contains("gw-3"));
        machine.ok(&["secure", "api"]);
        machine.ok(&["token", "read"]);
        assert!(machine.fails(&["secure", "links", "--undo"]).contains("secure api --undo"));
        machine.ok(&["secure", "api", "--undo"]);
        machine.ok(&["secure", "links", "--undo"]);
        done.store(true, std::sync::atomic::Ordering::Relaxed);
        assert!(writing.join().unwrap() > 0);
    });
    assert!(machine.fails(&["token", "read"]).contains("this cluster is open"));
}

/// The files of a machine that only commands write, with their texts.
fn settings_of(machine: &Machine, gateway: &str) -> Vec<String> {
    let folder = machine.0.path().join("clusters/greenhouse");
    let node = folder.join("nodes").join(gateway);
    let mut staged = String::new();
    texts_in(&machine.0.path().join("clusters/.joining"), &mut staged);

    let files = [folder.join("cluster.json"), node.join("node.toml"), node.join("process.json")];
    files.iter().map(|file| std::fs::read_to_string(file).unwrap_or_default()).chain([staged]).collect()
}

fn token(machine: &Machine, options: &[&str]) -> String {
    line(&machine.ok(&[&["token", "gateway"], options].concat())).remove(1)
}

#[test]
fn init_and_join_change_nothing_when_they_are_repeated() {
    let (first, second) = (Machine::new(), Machine::new());
    let [first_port, second_port] = [free_row(101), free_row(101)].map(|port| port.to_string());
    let apis = free(2);
    let init = ["init", "greenhouse", "--address", "127.0.0.1", "--port", &first_port, "--api", &apis[0]];
    let used = line(&first.ok(&init)).remove(1);
    let several = token(&first, &["--uses", "3"]);
    let join = ["join", &used, "--port", &second_port, "--api", &apis[1]];
    assert!(!String::from_utf8(second.run(&join).stderr).unwrap().contains("new disk"));
    assert_eq!([0, 1].map(|index| second.json(&["status"])["nodes"][index]["api"].clone()), [&*apis[0], &*apis[1]]);

    let state = || (settings_of(&first, "gw-1"), settings_of(&second, "gw-2"), first.json(&["token", "ls"]));
    let before = state();
    assert_eq!(first.ok(&init), "", "no token is made");
    for repeated in [&join[..], &["join", &used], &["join", &several], &["join", &several, "--name", "gw-2"]] {
        assert_eq!(second.ok(repeated), "");
    }

    let others =
        [["--name", "gw-9"], ["--region", "hub"], ["--port", &second_port], ["--address", "::1"], ["--api", "::"]];
    for other in others {
        let refusal = first.fails(&[&["init", "greenhouse"], &other[..]].concat());
        assert!(refusal.contains("already has a gateway of greenhouse"), "{refusal}");
    }
    assert!(second.fails(&["join", &several, "--api", "0.0.0.0"]).contains("edit `api`"));
    assert_eq!(state(), before);

    // Neither the issuer nor the gateway itself has to run, and neither is started.
    for machine in [&second, &first] {
        machine.ok(&["cluster", "stop"]);
        second.ok(&join);
    }
    assert!(String::from_utf8(first.run(&init).stderr).unwrap().contains("it is stopped"));
}

#[test]
fn a_join_is_no_repetition_after_a_removal_or_with_a_new_token_for_the_name() {
    let (first, second, spare) = (Machine::new(), Machine::new(), Machine::new());
    let used = line(&first.ok(&["init", "greenhouse", "--address", "127.0.0.1", "--port", &port()])).remove(1);
    second.ok(&["join", &used, "--port", &port()]);
    assert!(second.ok(&["join", &token(&first, &["--name", "gw-2"])]).contains("gw-2 has joined"));

    second.ok(&["cluster", "stop"]);
    let replaced = spare.run(&["join", &token(&first, &["--name", "gw-2"]), "--port", &port()]);
    let notes = String::from_utf8(replaced.stderr).unwrap();
    assert!(notes.contains("sources, receivers and outputs"), "{notes}");
    assert!(second.fails(&["join", &used]).contains("used this token"));

    first.ok(&["remove", "gw-2", "--force"]);
    assert!(spare.ok(&["join", &token(&first, &[])]).contains("gw-2 has joined"));
}
