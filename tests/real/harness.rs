//! A cluster of real processes on ports of its own, in a directory of its own, gone at the end of the test.

use std::fmt::Write as _;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::capacity::Permit;
use crate::poll::until_some;
use crate::skipped::report_skipped;

/// Generous for a slow machine under load; a passing test never waits this long.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// Longer, since a benchmark may compute for half a minute, and share its core with five other tests.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) struct Cluster {
    program: PathBuf,
    pub home: tempfile::TempDir,
    pub peers: Vec<String>,
    pub apis: Vec<String>,
    _permit: Permit,
}

/// Free addresses, each returned only once. Their ports are below the ephemeral range: otherwise a redial to a dead
/// node could take that node's own port.
pub(crate) fn free(count: usize) -> Vec<String> {
    std::iter::repeat_with(|| format!("127.0.0.1:{}", free_row(1))).take(count).collect()
}

/// The first port of a range of consecutive free ports, below those of `tools/check`, which may run at the same time.
pub(crate) fn free_row(count: u16) -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let first = (std::process::id() % 61) as u16 * 128;
    let draw = || 10_000 + (first + NEXT.fetch_add(count, Ordering::Relaxed)) % 8_000;
    let is_free = |first: &u16| (*first..first + count).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok());
    std::iter::repeat_with(draw).find(is_free).expect("it goes on until there is one")
}

/// Sends a signal without the program `kill`, which slim systems lack.
pub(crate) fn signal(pid: impl Into<u64>, signal: Signal) {
    let pid = i32::try_from(pid.into()).ok().and_then(Pid::from_raw).expect("a process id");
    kill_process(pid, signal).unwrap();
}

/// A command for Python. If that is not installed, reports `test` as skipped.
pub(crate) fn python(test: &str) -> Option<Command> {
    if Command::new("python3").arg("--version").output().is_err() {
        report_skipped(&format!("{test}, since python3 is not installed"));
        return None;
    }
    Some(Command::new("python3"))
}

impl Cluster {
    /// Three healthy gateways, each with a simulated temperature once a second, and a checkpoint every three seconds.
    pub(crate) fn start() -> Self {
        Self::prepare().started()
    }

    /// Starts a cluster whose configuration is written.
    pub(crate) fn started(self) -> Self {
        self.ok(&["cluster", "start", "--detach", "--config", &self.file()]);
        self
    }

    /// Sets a checkpoint every 300 ms and ten readings a second, for a test whose faults must meet them, or that counts
    /// them. That takes several times the processor time.
    pub(crate) fn busy(self) -> Self {
        let text = std::fs::read_to_string(self.file()).unwrap();
        let text = text.replace("checkpoint_interval = \"3s\"", "checkpoint_interval = \"300ms\"");
        std::fs::write(self.file(), text.replace("\ninterval = \"1s\"", "\ninterval = \"100ms\"")).unwrap();
        self
    }

    /// Writes the configuration without starting the cluster.
    pub(crate) fn prepare() -> Self {
        Self::of(3)
    }

    /// Like [`Self::prepare`], with the given number of gateways.
    pub(crate) fn of(count: usize) -> Self {
        let home = tempfile::tempdir().unwrap();
        let addrs = free(2 * count);
        let (peers, apis) = (addrs[..count].to_vec(), addrs[count..].to_vec());
        // Gateways that are added later take the ports after this one, and those a hundred further on.
        let base_port = free_row(108);
        let mut text = format!(
            "name = \"test\"\nbase_port = {base_port}\n[defaults.consensus]\ncheckpoint_interval = \"3s\"\n\
             checkpoint_wait = \"300ms\"\nvoter_replace_after = \"2s\"\n"
        );
        for i in 0..count {
            let (id, listen, api) = (i + 1, &peers[i], &apis[i]);
            write!(text, "[[nodes]]\nid = \"gw-{id}\"\nlisten = \"{listen}\"\napi = \"{api}\"\n").unwrap();
            write!(text, "[[nodes.sources]]\nkind = \"simulated\"\ninterval = \"1s\"\nseed = {id}\n").unwrap();
        }
        std::fs::write(home.path().join("test.toml"), text).unwrap();
        Self::at(home, peers, apis)
    }

    /// A cluster whose `test.toml` is already in `home`.
    pub(crate) fn at(home: tempfile::TempDir, peers: Vec<String>, apis: Vec<String>) -> Self {
        // Without addresses, the test starts the default cluster of three.
        let permit = Permit::acquire(if peers.is_empty() { 3 } else { peers.len() });
        Self { program: env!("CARGO_BIN_EXE_sensorctl").into(), home, peers, apis, _permit: permit }
    }

    pub(crate) fn file(&self) -> String {
        self.home.path().join("test.toml").display().to_string()
    }

    pub(crate) fn dir(&self, node: &str) -> PathBuf {
        self.home.path().join("home/clusters/test/nodes").join(node)
    }

    pub(crate) fn log(&self, node: &str) -> String {
        std::fs::read_to_string(self.dir(node).join("log")).unwrap_or_default()
    }

    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(args).env("SENSORCTL_HOME", self.home.path().join("home")).env_remove("SENSORCTL_NODE");
        command.stdin(Stdio::null());
        command
    }

    /// Runs a command to completion. On timeout it is killed, and the test fails with its output.
    pub(crate) fn run(&self, args: &[&str]) -> Output {
        let printed = tempfile::NamedTempFile::new().unwrap();
        let mut command = self.command(args);
        command.stdout(Stdio::piped()).stderr(printed.reopen().unwrap());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let output = runtime.block_on(async {
            let mut command = tokio::process::Command::from(command);
            let child = command.kill_on_drop(true).spawn().unwrap();
            tokio::time::timeout(COMMAND_TIMEOUT, child.wait_with_output()).await
        });
        let stderr = std::fs::read(printed.path()).unwrap();
        match output {
            Ok(output) => Output { stderr, ..output.unwrap() },
            Err(_) => {
                let end = String::from_utf8_lossy(&stderr[stderr.len().saturating_sub(4000)..]).into_owned();
                panic!("sensorctl {}: did not end\n{end}", args.join(" "))
            }
        }
    }

    /// Runs a command that must succeed, and returns its stdout.
    pub(crate) fn ok(&self, args: &[&str]) -> String {
        let output = self.run(args);
        let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "sensorctl {}: {}\n{out}{err}", args.join(" "), output.status);
        out.into_owned()
    }

    /// Runs a command that must exit with this code, and returns its stdout and stderr.
    pub(crate) fn fails(&self, code: i32, args: &[&str]) -> String {
        let output = self.run(args);
        let printed = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert_eq!(output.status.code(), Some(code), "sensorctl {}: {printed}", args.join(" "));
        printed
    }

    /// JSON of a command, whatever its exit code says.
    pub(crate) fn json(&self, args: &[&str]) -> Value {
        let output = self.run(&[args, &["-o", "json"]].concat());
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
            panic!("sensorctl {}: no JSON: {}", args.join(" "), String::from_utf8_lossy(&output.stderr))
        })
    }

    /// Polls until `done` returns a value.
    pub(crate) fn until<T>(&self, what: &str, done: impl FnMut() -> Option<T>) -> T {
        until_some(what, || self.logs(), done)
    }

    fn logs(&self) -> String {
        let tail = |node: &str| {
            let log = self.log(node);
            let lines: Vec<&str> = log.lines().filter(|line| !line.contains("committed group")).collect();
            format!("--- {node}\n{}\n", lines[lines.len().saturating_sub(15)..].join("\n"))
        };
        ["gw-1", "gw-2", "gw-3"].map(tail).concat()
    }

    /// The status as this node sees it, if it answers.
    pub(crate) fn status_of(&self, node: &str) -> Option<Value> {
        let output = self.run(&["status", "--node", node, "-o", "json"]);
        serde_json::from_slice(&output.stdout).ok()
    }

    /// The checkpoints that a node has committed, oldest first, as (index, hash).
    pub(crate) fn ledger(&self, node: &str) -> Vec<(u64, String)> {
        let rows = self.json(&["checkpoint", "ls", "--limit", "10000", "--node", node]);
        let mut ledger: Vec<(u64, String)> = rows["checkpoints"]
            .as_array()
            .unwrap()
            .iter()
            .map(|row| (row["index"].as_u64().unwrap(), row["hash"].as_str().unwrap().to_owned()))
            .collect();
        ledger.reverse();
        ledger
    }

    pub(crate) fn leader(&self) -> String {
        self.until("a leader stands", || Some(self.json(&["status"])["leader"].as_str()?.to_owned()))
    }

    /// The newest committed index that this node knows.
    pub(crate) fn index(&self, node: &str) -> u64 {
        self.ledger(node).last().map_or(0, |(index, _)| *index)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for folder in std::fs::read_dir(self.home.path().join("home/clusters")).into_iter().flatten().flatten() {
            let _ = self.run(&["cluster", "destroy", "--yes", "--name", &folder.file_name().to_string_lossy()]);
        }
    }
}

/// Whether `longer` begins with all of `shorter`.
pub(crate) fn extends(longer: &[(u64, String)], shorter: &[(u64, String)]) -> bool {
    longer.len() >= shorter.len() && longer[..shorter.len()] == *shorter
}
