//! The processes of a local cluster: detached from the terminal, identified by pid and start time.

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
#[cfg(target_os = "linux")]
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Signal, kill_process};
use sysinfo::{Pid, ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System, UpdateKind};

use crate::client::home::{LocalCluster, LocalNode, ProcessRef, read_json, write_json};
use crate::client::{Client, Target, local_address};
use crate::error::CliError;
use crate::poll::until_every;
use sensorctl_api::endpoints;
use sensorctl_runtime::storage::is_in_use;
use std::process::Child;

/// How long nodes may take to leave before they are killed.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Poll interval while waiting for processes to start or exit.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Start times are in seconds, and either side may round them.
const START_SLACK_S: u64 = 2;
/// The pid file while a process is being started. It stays if the starting command is killed at that moment.
const STARTING: ProcessRef = ProcessRef { pid: 0, started: 0, since_boot: None };

/// The hidden flag of `sensorctl node` that names the file of `cluster partition`.
const PARTITION_FLAG: &str = "--partition-file";

/// The first arguments of a node's process.
fn arguments(node: &LocalNode) -> [OsString; 3] {
    ["node".into(), "--config".into(), node.config_file().into()]
}

/// Starts a node in its own process group, so that Ctrl-C reaches only this process.
pub(crate) fn spawn(node: &LocalNode, extra: &[String]) -> Result<std::process::Child, CliError> {
    let program = std::env::current_exe()?;
    let log = OpenOptions::new().create(true).append(true).open(node.log_file())?;
    let mut command = Command::new(program);
    command.args(arguments(node));
    if let Some(file) = &node.partition_file {
        command.arg(PARTITION_FLAG).arg(file);
    }
    for setting in extra {
        command.arg("--set").arg(setting);
    }

    // The client's environment variables must not configure the node.
    for name in ["SENSORCTL_NODE", "SENSORCTL_CONTEXT", "SENSORCTL_OUTPUT"] {
        command.env_remove(name);
    }
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).process_group(0);
    if let Some(namespace) = &node.namespace {
        enter(&mut command, namespace)?;
    }

    write_json(&node.pid_file(), &STARTING)?;
    let mut child = command.spawn().map_err(|error| CliError::because("a node's process cannot be started", &error))?;
    if let Err(error) = write_json(&node.pid_file(), &process_ref(child.id())) {
        // The caller does not learn of this process, and so could not end it.
        let _ = child.kill();
        return Err(error);
    }
    Ok(child)
}

/// Makes the process start in a network namespace made by `ip netns add`.
#[cfg(target_os = "linux")]
fn enter(command: &mut Command, namespace: &str) -> Result<(), CliError> {
    let path = Path::new("/run/netns").join(namespace);
    let file = fs::File::open(&path).map_err(|error| {
        CliError::because(format!("network namespace {namespace} cannot be entered"), &error)
            .hint(format!("`ip netns add {namespace}` makes it, as root"))
    })?;
    let enter = move || {
        Ok(rustix::thread::move_into_link_name_space(file.as_fd(), Some(rustix::thread::LinkNameSpaceType::Network))?)
    };
    // SAFETY: what runs between fork and exec makes one system call and allocates nothing.
    unsafe { command.pre_exec(enter) };
    Ok(())
}

#[cfg(not(target_os = "linux"))]
fn enter(_: &mut Command, namespace: &str) -> Result<(), CliError> {
    Err(CliError::usage(format!("network namespace {namespace}: there are none on this system")))
}

/// A snapshot of processes.
pub struct Processes(System);

impl Processes {
    /// Takes a snapshot of these processes.
    pub(crate) fn snapshot(pids: &[u32]) -> Self {
        let mut system = System::new().expect("creating an empty System does not fail");
        let pids: Vec<Pid> = pids.iter().map(|pid| Pid::from_u32(*pid)).collect();
        system.refresh_processes_specifics(ProcessesToUpdate::Some(&pids), true, ProcessRefreshKind::nothing());
        Self(system)
    }

    fn started(&self, pid: u32) -> Option<u64> {
        let process = self.0.process(Pid::from_u32(pid))?;
        let ended = matches!(process.status(), ProcessStatus::Zombie | ProcessStatus::Dead);
        (!ended || has_threads(pid)).then(|| process.start_time())
    }

    /// The node's pid, if it is running. A reused pid does not count.
    pub fn running(node: &LocalNode) -> Option<u32> {
        let noted: ProcessRef = read_json(&node.pid_file()).ok()??;
        if noted.pid == STARTING.pid {
            return Self::find(&arguments(node));
        }

        let started = Self::snapshot(&[noted.pid]).started(noted.pid)?;
        let is_same = match (&noted.since_boot, since_boot(noted.pid)) {
            (Some(noted), Some(found)) => *noted == found,
            _ => started.abs_diff(noted.started) <= START_SLACK_S,
        };
        is_same.then_some(noted.pid)
    }

    /// Searches all processes for one with these arguments.
    fn find(arguments: &[OsString]) -> Option<u32> {
        let mut system = System::new().ok()?;
        let commands = ProcessRefreshKind::nothing().without_tasks().with_cmd(UpdateKind::Always);
        system.refresh_processes_specifics(ProcessesToUpdate::All, true, commands);
        let mut processes = system.processes().values();
        let found =
            processes.find(|process| process.cmd().windows(arguments.len()).any(|window| window == arguments))?;
        Some(found.pid().as_u32())
    }
}

/// Whether a gateway's process was started with the file of `cluster partition`.
pub(super) fn obeys_partitions(pid: u32) -> bool {
    let Ok(mut system) = System::new() else { return false };
    let pid = Pid::from_u32(pid);
    let commands = ProcessRefreshKind::nothing().without_tasks().with_cmd(UpdateKind::Always);
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), true, commands);
    system.process(pid).is_some_and(|process| process.cmd().iter().any(|argument| argument == PARTITION_FLAG))
}

/// True while a process has threads besides the main one. The main thread may exit first, and the others keep ports and
/// files open until they exit too.
fn has_threads(pid: u32) -> bool {
    fs::read_dir(format!("/proc/{pid}/task")).is_ok_and(|threads| threads.count() > 1)
}

/// Sends a signal to the node's process; false if it does not run.
pub fn signal(node: &LocalNode, signal: Signal) -> bool {
    let Some(pid) = Processes::running(node) else { return false };
    rustix::process::Pid::from_raw(pid as i32).is_some_and(|pid| kill_process(pid, signal).is_ok())
}

/// Waits until none of these nodes runs any more; false if one still does at the end of `timeout`.
pub async fn ended(nodes: &[&LocalNode], timeout: Duration) -> bool {
    let have_ended = async || nodes.iter().all(|node| Processes::running(node).is_none()).then_some(());
    until_every(POLL_INTERVAL, timeout, have_ended).await.is_some()
}

/// Stops these nodes gracefully and kills any that do not exit in time. Returns the names of those killed.
pub async fn stop(nodes: &[&LocalNode]) -> Vec<String> {
    for node in nodes {
        signal(node, Signal::TERM);
    }

    let mut killed = Vec::new();
    if !ended(nodes, LEAVE_TIMEOUT).await {
        for node in nodes {
            if signal(node, Signal::KILL) {
                killed.push(node.id.clone());
            }
        }
        ended(nodes, LEAVE_TIMEOUT).await;
    }

    for node in nodes {
        let _ = fs::remove_file(node.pid_file());
    }
    killed
}

/// Nodes of a cluster that run now, with their process ids.
pub fn running(cluster: &LocalCluster) -> Vec<(&LocalNode, u32)> {
    cluster.nodes.iter().filter_map(|node| Some((node, Processes::running(node)?))).collect()
}

/// Whether the gateway runs in a process that no `cluster` command has started. Only the lock on its store shows
/// that. Its pid is not known, so it is never signalled.
pub(crate) fn runs_by_hand(node: &LocalNode) -> bool {
    Processes::running(node).is_none() && is_in_use(&local_address::data_dir(&node.config_file()))
}

/// Whether the gateway runs, however it was started.
pub(crate) fn runs(node: &LocalNode) -> bool {
    Processes::running(node).is_some() || is_in_use(&local_address::data_dir(&node.config_file()))
}

/// Fails if one of these gateways was started by hand. `consequence` says what the command has therefore not done.
pub(crate) fn refuse_started_by_hand<'a>(
    nodes: impl IntoIterator<Item = &'a LocalNode>,
    consequence: &str,
) -> Result<(), CliError> {
    let names: Vec<&str> = nodes.into_iter().filter(|node| runs_by_hand(node)).map(|node| node.id.as_str()).collect();
    let (verb, them) = match names.len() {
        0 => return Ok(()),
        1 => ("was started by hand or by a service manager, and still runs", "it"),
        _ => ("were started by hand or by a service manager, and still run", "them"),
    };
    Err(CliError::failed(format!("{} {verb}; {consequence}", names.join(", ")))
        .hint(format!("stop {them} there, as with Ctrl-C or `systemctl stop`")))
}

/// A client for the gateways that run now. It has no address if none does.
pub(crate) fn client(cluster: &LocalCluster) -> Client {
    cluster.client(cluster.nodes.iter().filter(|node| runs(node)))
}

/// The last lines of a file.
pub(crate) fn tail(path: &Path, lines: usize) -> String {
    let text = fs::read_to_string(path).unwrap_or_default();
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}

/// The pid file contents for a running process.
pub(crate) fn process_ref(pid: u32) -> ProcessRef {
    let started = Processes::snapshot(&[pid]).started(pid).unwrap_or_default();
    ProcessRef { pid, started, since_boot: since_boot(pid) }
}

/// A process's start time since boot: field 22 of `/proc/PID/stat`, see proc(5).
fn since_boot(pid: u32) -> Option<String> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The second field is the program's name, in parentheses, and may contain anything.
    let (_, rest) = stat.rsplit_once(')')?;
    let ticks = rest.split_whitespace().nth(22 - 3)?;
    Some(format!("{}:{ticks}", boot.trim()))
}

/// How long a started node may take to answer.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a node's process and waits until it answers.
pub async fn run_node(node: &LocalNode, set: &[String]) -> Result<Child, CliError> {
    let mut child = spawn(node, set)?;
    let client = Client::new(Target { addrs: Vec::new(), cluster: None });

    let answer = async || {
        if let Ok(Some(status)) = child.try_wait() {
            let log = tail(&node.log_file(), 5);
            return Some(Err(CliError::failed(format!("{} ended with {status}; the end of its log:\n{log}", node.id))));
        }
        client.at(&node.current_api()).get_bytes(&endpoints::LIVEZ, Duration::from_secs(1)).await.ok().map(Ok)
    };
    let in_time = until_every(POLL_INTERVAL, START_TIMEOUT, answer).await;
    in_time.ok_or_else(|| CliError::unreachable(format!("{} is running but does not answer", node.id)))??;
    Ok(child)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node_in(folder: &Path, noted: &ProcessRef) -> LocalNode {
        let (id, region, none) = ("gw-1".to_owned(), "main".to_owned(), String::new);
        let node = LocalNode {
            id,
            region,
            listen: none(),
            api: none(),
            namespace: None,
            dir: folder.to_owned(),
            partition_file: None,
        };
        write_json(&node.pid_file(), noted).unwrap();
        node
    }

    #[cfg(target_os = "linux")]
    fn is_found(noted: &ProcessRef) -> bool {
        Processes::running(&node_in(tempfile::tempdir().unwrap().path(), noted)).is_some()
    }

    #[tokio::test]
    async fn a_process_is_stopped_although_its_starter_was_killed_before_it_noted_the_pid() {
        let folder = tempfile::tempdir().unwrap();
        let [node, other] = ["gw-1", "gw-2"].map(|name| node_in(&folder.path().join(name), &STARTING));
        let mut waiting = Command::new("sh");
        let mut child = waiting.args(["-c", "read line"]).args(arguments(&node)).stdin(Stdio::piped()).spawn().unwrap();
        let found = until_every(POLL_INTERVAL, START_TIMEOUT, async || Processes::running(&node)).await;
        assert_eq!((found, Processes::running(&other)), (Some(child.id()), None));

        let _open = child.stdin.take();
        assert_eq!(stop(&[&node]).await, [""; 0]);
        assert_eq!(std::os::unix::process::ExitStatusExt::signal(&child.wait().unwrap()), Some(Signal::TERM.as_raw()));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_process_is_found_again_when_the_clock_was_set() {
        let own = process_ref(std::process::id());
        assert!(is_found(&own));
        assert!(is_found(&ProcessRef { started: own.started - 3600, ..own.clone() }));
        assert!(!is_found(&ProcessRef { since_boot: Some("another boot:1".to_owned()), ..own.clone() }));
        let by_the_clock = ProcessRef { since_boot: None, ..own };
        assert!(is_found(&by_the_clock));
        assert!(!is_found(&ProcessRef { started: by_the_clock.started - 3600, ..by_the_clock }));
    }

    #[tokio::test]
    #[cfg(target_os = "linux")]
    async fn a_gateway_started_by_hand_is_known_by_its_lock_and_an_old_pid_is_not_signalled() {
        let folder = tempfile::tempdir().unwrap();
        let mut stranger = Command::new("sh").args(["-c", "read line"]).stdin(Stdio::piped()).spawn().unwrap();
        let old = ProcessRef { since_boot: Some("another boot:1".to_owned()), ..process_ref(stranger.id()) };
        let node = node_in(folder.path(), &old);
        fs::write(node.config_file(), "[node]\ndata_dir = \"moved\"\n").unwrap();
        fs::create_dir(folder.path().join("moved")).unwrap();
        let lock = fs::File::create(folder.path().join("moved/lock")).unwrap();
        assert!(!runs_by_hand(&node), "a lock file that nobody holds");

        lock.lock().unwrap();
        assert!(refuse_started_by_hand([&node], "so").unwrap_err().message.starts_with("gw-1 was started by hand"));
        stop(&[&node]).await;
        drop(stranger.stdin.take());
        assert!(stranger.wait().unwrap().code().is_some(), "it has ended by itself");
    }
}
