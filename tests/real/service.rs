//! Gateways under a service manager: status notifications, and exit codes that prevent a restart.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use redb::{Database, TableDefinition};
use rustix::process::Signal;
use xxhash_rust::xxh3::xxh3_64;

use crate::harness::{Cluster, TIMEOUT, free, signal};

/// A gateway's process, gone at the end of the test.
struct Gateway(Child);

impl Gateway {
    fn start(home: &Path, name: &str) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sensorctl"));
        command.arg("node").arg("--config").arg(home.join(name).with_extension("toml"));
        command.env("NOTIFY_SOCKET", home.join(format!("{name}.socket")));
        Self(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    }

    /// Stops the gateway as a service manager would.
    fn stop(&mut self) {
        signal(self.0.id(), Signal::TERM);
        assert!(self.0.wait().unwrap().success());
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Writes the file of a gateway that founds a cluster with others.
fn write(home: &Path, name: &str, (listen, api): (&str, &str), others: &str, founders: &str) {
    let text = format!(
        "[node]\nid = \"{name}\"\nlisten = \"{listen}\"\napi = \"{api}\"\ndata_dir = \"{name}\"\n\
         [cluster]\nbootstrap = [{others}]\n[cluster.voters]\nmain = [{founders}]\n"
    );
    fs::write(home.join(name).with_extension("toml"), text).unwrap();
}

/// Listens as the service manager of this gateway.
fn manager(home: &Path, name: &str) -> UnixDatagram {
    let socket = UnixDatagram::bind(home.join(format!("{name}.socket"))).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket
}

/// The first message with this text in it.
fn wait_for_message(manager: &UnixDatagram, wanted: &str) -> String {
    let mut bytes = [0; 4096];
    loop {
        let length = manager.recv(&mut bytes).unwrap_or_else(|error| panic!("{wanted}: {error}"));
        let message = String::from_utf8_lossy(&bytes[..length]).into_owned();
        if message.contains(wanted) {
            return message;
        }
        assert!(!message.contains("READY=1"), "{wanted} comes before {message}");
    }
}

#[test]
fn a_service_manager_is_told_what_a_gateway_waits_for_until_it_is_ready() {
    let c = Cluster::prepare();
    let home = c.home.path();
    let addrs = free(4);
    let founders = "\"gw-1\", \"gw-2\"";
    write(home, "gw-1", (&addrs[0], &addrs[1]), &format!("\"{}\"", addrs[2]), founders);
    write(home, "gw-2", (&addrs[2], &addrs[3]), &format!("\"{}\"", addrs[0]), founders);
    let notify_socket = manager(home, "gw-1");

    let mut first = Gateway::start(home, "gw-1");
    let message = wait_for_message(&notify_socket, "waiting for: gw-2");
    assert!(message.starts_with("STATUS=") && message.lines().count() == 1, "{message}");
    let output = c.fails(4, &["wait", "ready", "--timeout", "0.3", "--node", &addrs[1]]);
    assert!(output.contains("waiting for: gw-2"), "{output}");

    // The second gateway runs although nothing listens on its notification socket.
    let second = Gateway::start(home, "gw-2");
    let message = wait_for_message(&notify_socket, "READY=1");
    assert!(message.contains("STATUS=in cluster sensors"), "{message}");
    c.ok(&["wait", "ready", "--node", &addrs[1]]);
    c.ok(&["wait", "ready", "--node", &addrs[3]]);

    // A gateway's readiness does not depend on the others.
    drop(second);
    c.ok(&["wait", "ready", "--node", &addrs[1]]);
    first.stop();
    wait_for_message(&notify_socket, "STOPPING=1");
}

#[test]
fn a_store_of_a_newer_version_ends_like_a_wrong_configuration() {
    let c = Cluster::prepare();
    let home = c.home.path();
    let addrs = free(2);
    write(home, "gw-1", (&addrs[0], &addrs[1]), "", "\"gw-1\"");
    let notify_socket = manager(home, "gw-1");
    let mut gateway = Gateway::start(home, "gw-1");
    wait_for_message(&notify_socket, "READY=1");
    gateway.stop();

    let layout = b"99";
    let sealed = [&xxh3_64(layout).to_le_bytes(), &layout[..]].concat();
    let store = Database::open(home.join("gw-1/store.redb")).unwrap();
    let edit = store.begin_write().unwrap();
    edit.open_table(TableDefinition::<&str, &[u8]>::new("meta")).unwrap().insert("format", &sealed[..]).unwrap();
    edit.commit().unwrap();
    drop(store);

    let file = home.join("gw-1.toml").display().to_string();
    let output = c.fails(78, &["node", "--config", &file]);
    assert!(output.contains("newer version (layout 99"), "{output}");
}

#[test]
fn a_command_that_the_sandbox_may_have_ended_leads_to_the_lines_for_the_unit() {
    let c = Cluster::prepare();
    let source = |name: &str, script: &str| {
        format!("[[sources]]\nkind = 'exec'\nname = '{name}'\ncommand = ['sh', '-c', '{script}']\n")
    };
    let hints = |sources: String, socket: &str| {
        fs::write(c.file(), sources).unwrap();
        let output = c.command(&["source", "try", &c.file()]).env("NOTIFY_SOCKET", socket).output().unwrap();
        String::from_utf8_lossy(&output.stderr).contains("add MemoryDenyWriteExecute=no below [Service]")
    };

    // A shell ends with 133 if its command has got SIGTRAP.
    assert!(hints(source("Zähler", "exit 133"), "@manager"));
    assert!(!hints(source("Zähler", "exit 133"), ""));
    assert!(!hints(source("Zähler", "exit 1"), "@manager"));
}
