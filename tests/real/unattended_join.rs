//! Gateways that join unattended, with a token in their configuration.

#![allow(clippy::disallowed_methods, reason = "real processes are waited for in real time")]

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::closed::{Machine, port, texts_in};
use crate::harness::free;
use crate::poll::until;

/// A gateway with a file of its own, as a container or a service starts it.
struct Unattended {
    dir: tempfile::TempDir,
    api: String,
    running: Option<Child>,
}

impl Unattended {
    /// Writes a file that names no cluster, only this token.
    fn new(token: &str) -> Self {
        let (dir, addrs) = (tempfile::tempdir().unwrap(), free(2));
        let text = format!(
            "[node]\nlisten = \"{}\"\napi = \"{}\"\n[access]\ntoken = \"{token}\"\n[[sources]]\nkind = \"system\"\n",
            addrs[0], addrs[1]
        );
        fs::write(dir.path().join("gw.toml"), text).unwrap();
        Self { dir, api: addrs[1].clone(), running: None }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sensorctl"));
        command.args(args).arg(self.path("gw.toml")).current_dir(self.dir.path()).stdin(Stdio::null());
        command.env("SENSORCTL_HOME", self.path("home")).env_remove("SENSORCTL_NODE");
        command
    }

    fn start(&mut self) {
        let log = File::options().create(true).append(true).open(self.path("log")).unwrap();
        let mut command = self.command(&["node", "--config"]);
        self.running = Some(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
    }

    /// Ends the process at once, as a failing machine would.
    fn kill(&mut self) {
        let mut child = self.running.take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap_or_default()
    }
}

impl Drop for Unattended {
    fn drop(&mut self) {
        if self.running.is_some() {
            self.kill();
        }
    }
}

fn begin() -> Machine {
    let machine = Machine::new();
    machine.ok(&["init", "greenhouse", "--address", "127.0.0.1", "--port", &port()]);
    machine
}

#[test]
fn a_gateway_joins_with_its_configured_token_despite_kills() {
    let first = begin();
    let mut second = Unattended::new("gateways.token");
    fs::write(second.path("gateways.token"), first.ok(&["token", "gateway"])).unwrap();
    for made in ["data/identity.pem", "data/joined.toml", "data/roster.json", "data/store.redb"] {
        second.start();
        until(made, || second.path(made).exists());
        second.kill();
    }
    second.start();
    until("both hold both", || first.known_origins() == ["gw-1", "gw-2"]);
    second.kill();

    // The gateway has joined and no longer needs the token.
    let token = fs::read_to_string(second.path("gateways.token")).unwrap();
    fs::remove_file(second.path("gateways.token")).unwrap();
    second.start();
    let status = || first.json(&["status", "--node", &second.api]);
    until("it is back", || status()["nodes"].as_array().is_some_and(|nodes| nodes.len() == 2));

    // The token does not admit a second gateway.
    let third = Unattended::new(token.trim());
    let refused = third.command(&["node", "--config"]).output().unwrap();
    let output = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert_eq!(refused.status.code(), Some(78), "{output}");
    assert!(output.contains("gw-2 used it at") && output.contains("sensorctl token gateway"), "{output}");
    let shown = third.command(&["config", "show"]).output().unwrap();
    let shown = String::from_utf8(shown.stdout).unwrap();
    assert!(shown.contains("sctl_…"), "{shown}");
    let mut texts = output + &shown + &second.log();
    texts_in(&third.path("data"), &mut texts);
    let secret = token.trim().rsplit("sctl_").next().unwrap();
    assert!(!texts.contains(&secret[..8]), "the token is in a log or file");
}

#[test]
fn a_gateway_waits_for_the_one_that_made_its_token() {
    let first = begin();
    let token = first.ok(&["token", "gateway"]);
    first.ok(&["cluster", "stop", "--name", "greenhouse"]);
    let mut second = Unattended::new(token.trim());
    second.start();
    until("it says why it waits", || second.log().contains("waits for the gateway that made its token"));
    first.ok(&["cluster", "start", "--name", "greenhouse", "--detach"]);
    until("both hold both", || first.known_origins() == ["gw-1", "gw-2"]);
}

#[test]
fn gateways_get_new_keys_while_readings_are_written() {
    let (first, second) = (begin(), Machine::new());
    let token = first.ok(&["token", "gateway"]);
    second.ok(&["join", token.trim().rsplit(' ').next().unwrap(), "--port", &port()]);
    let key = |machine: &Machine, node: &str| {
        let dir = machine.0.path().join("clusters/greenhouse/nodes").join(node).join("data");
        assert!(!dir.join("identity.next.pem").exists(), "{node} has two keys");
        fs::read_to_string(dir.join("identity.pem")).unwrap()
    };
    for (changed, node, other) in [(&second, "gw-2", &first), (&first, "gw-1", &second)] {
        let (before, done) = (key(changed, node), AtomicBool::new(false));
        let written = std::thread::scope(|scope| {
            let writer = scope.spawn(|| {
                let mut written = 0;
                while !done.load(Ordering::Relaxed) {
                    written += 1;
                    other.ok(&["put", "lobby/count", &written.to_string()]);
                }
                written
            });
            let output = changed.run(&["rekey", node]);
            done.store(true, Ordering::Relaxed);
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            writer.join().unwrap()
        });
        assert_ne!(key(changed, node), before);
        let stored = || changed.json(&["get", "lobby/count"])["readings"].as_array().cloned().unwrap_or_default();
        until("it has all", || stored().iter().any(|reading| reading["value"].as_f64() == Some(f64::from(written))));
    }
}
