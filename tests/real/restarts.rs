//! Clients and sources continue across a gateway's restart, graceful or after `kill -9`.

#![allow(clippy::disallowed_methods, reason = "programs write at their own pace")]

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;

use crate::harness::{Cluster, TIMEOUT, signal};
use crate::poll::continuously_until;

/// Time between two lines that the test program writes.
const PACE: Duration = Duration::from_millis(20);

/// A command that prints lines for as long as it runs.
pub(crate) struct Running {
    child: Child,
    lines: Receiver<String>,
    errors: tempfile::NamedTempFile,
}

impl Running {
    pub(crate) fn start(c: &Cluster, args: &[&str]) -> Self {
        let errors = tempfile::NamedTempFile::new().unwrap();
        let mut command = c.command(args);
        command.stdout(Stdio::piped()).stderr(errors.reopen().unwrap());
        let mut child = command.spawn().unwrap();
        let (out, lines) = channel();
        let printed = BufReader::new(child.stdout.take().unwrap());
        std::thread::spawn(move || printed.lines().map_while(Result::ok).try_for_each(|line| out.send(line)));
        Self { child, lines, errors }
    }

    pub(crate) fn next(&mut self) -> Value {
        let line = self.next_line();
        serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"))
    }

    pub(crate) fn next_line(&mut self) -> String {
        self.lines.recv_timeout(TIMEOUT).unwrap_or_else(|_| panic!("no line: {}", self.stderr()))
    }

    /// The lines that have been printed and not read yet.
    pub(crate) fn lines_so_far(&mut self) -> Vec<String> {
        self.lines.try_iter().collect()
    }

    /// The next lines, up to and including the first that has this text.
    pub(crate) fn lines_until(&mut self, text: &str) -> Vec<String> {
        let mut lines = Vec::new();
        continuously_until(text, String::new, || {
            lines.push(self.next_line());
            lines.last()?.contains(text).then_some(())
        });
        lines
    }

    pub(crate) fn stderr(&self) -> String {
        fs::read_to_string(self.errors.path()).unwrap()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Ends a gateway, and starts it again.
fn restart(c: &Cluster, node: &str, in_order: bool, meanwhile: impl FnOnce()) {
    if in_order {
        let status = c.until("it answers", || c.status_of(node));
        let nodes = status["nodes"].as_array().unwrap();
        let pid = nodes.iter().find(|row| row["id"] == node).unwrap()["pid"].as_u64().unwrap();
        signal(pid, Signal::TERM);
        // The lock shows the end. The process itself stays as a zombie where no init process reaps it.
        let lock = fs::File::open(c.dir(node).join("data/lock")).unwrap();
        c.until("it ends", || lock.try_lock_shared().ok());
    } else {
        c.ok(&["cluster", "kill", node]);
    }
    meanwhile();
    c.ok(&["cluster", "restart", node]);
}

#[test]
fn watch_reconnects_and_shows_only_new_readings() {
    let c = Cluster::prepare().busy().started();
    c.ok(&["put", "still", "1", "--node", "gw-1", "--ack", "disk"]);
    let mut watch = Running::start(&c, &["watch", "gw-1:*", "--node", "gw-1", "-o", "json"]);
    watch.next();
    let mut seen = BTreeSet::new();
    for in_order in [true, false] {
        restart(&c, "gw-1", in_order, || {});
        let back = jiff::Timestamp::now();
        loop {
            let row = watch.next();
            assert_eq!(row["channel"], "temp", "nothing else has changed");
            let stamp = row["stamp"].as_str().unwrap().to_owned();
            assert!(seen.insert(stamp), "twice: {row}");
            if row["time"].as_str().unwrap().parse::<jiff::Timestamp>().unwrap() > back {
                break;
            }
        }
    }
    let output = watch.stderr();
    assert_eq!(output.matches("waiting up to 60 s").count(), 2, "{output}");
}

/// The values that the history has of a channel, by time.
fn values(c: &Cluster, channel: &str, from: &str) -> Vec<u64> {
    let past = c.json(&["get", channel, "--since", "1h", "--node", from]);
    past["rows"].as_array().unwrap().iter().map(|row| row["value"].as_f64().unwrap() as u64).collect()
}

/// Waits until the history has each number below `count` once, in order.
fn has_each_once(c: &Cluster, channel: &str, from: &str, count: u64) {
    let wanted: Vec<u64> = (0..count).collect();
    let mut last = Vec::new();
    let has_all = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        c.until("the history has every line", || {
            last = values(c, channel, from);
            (last.len() as u64 >= count).then_some(())
        });
    }));
    let missing: Vec<_> = wanted.iter().filter(|value| !last.contains(value)).collect();
    let out_of_order: Vec<_> = last.windows(2).filter(|pair| pair[0] + 1 != pair[1]).collect();
    let output = format!("{} of {count}, missing {missing:?}, not in order {out_of_order:?}", last.len());
    assert!(has_all.is_ok() && last == wanted, "{channel} from {from}: {output}");
}

#[test]
#[ignore = "long"]
fn put_loses_no_line_and_counts_each_once() {
    let c = Cluster::start();
    let mut command = c.command(&["put", "--lines", "--node", "gw-1", "--ack", "disk", "-o", "json"]);
    let mut put = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut input = put.stdin.take().unwrap();
    let is_over = AtomicBool::new(false);
    let count = std::thread::scope(|scope| {
        let program = scope.spawn(|| {
            let mut count = 0u64;
            while !is_over.load(Ordering::SeqCst) {
                let now = jiff::Timestamp::now();
                writeln!(input, "{{\"channel\":\"timed\",\"value\":{count},\"time\":\"{now}\"}}").unwrap();
                writeln!(input, "{{\"channel\":\"untimed\",\"value\":{count}}}").unwrap();
                count += 1;
                std::thread::sleep(PACE);
            }
            drop(input);
            count
        });
        // `put` waits only for a gateway that it has reached before.
        c.until("the first line has arrived", || c.json(&["get", "gw-1:timed"])["readings"].get(0).cloned());
        for in_order in [true, false] {
            restart(&c, "gw-1", in_order, || {});
            c.ok(&["wait", "ready", "--node", "gw-1"]);
        }
        is_over.store(true, Ordering::SeqCst);
        program.join().unwrap()
    });
    let output = put.wait_with_output().unwrap();
    let printed: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(
        (output.status.code(), printed["taken"].as_u64(), &printed["refused"]),
        (Some(0), Some(2 * count), &0.into())
    );
    for channel in ["gw-1:timed", "gw-1:untimed"] {
        has_each_once(&c, channel, "gw-1", count);
    }
}

/// A program that adds lines to a file, 50 a second, and opens it anew for each.
fn program(path: &Path, is_over: &AtomicBool) -> u64 {
    let mut count = 0;
    while !is_over.load(Ordering::SeqCst) {
        let now = jiff::Timestamp::now();
        let lines = format!(
            "{{\"channel\":\"timed\",\"value\":{count},\"time\":\"{now}\"}}\n{{\"channel\":\"untimed\",\"value\":{count}}}\n"
        );
        fs::OpenOptions::new().create(true).append(true).open(path).unwrap().write_all(lines.as_bytes()).unwrap();
        count += 1;
        std::thread::sleep(PACE);
    }
    count
}

#[test]
#[ignore = "long"]
fn a_file_that_is_rotated_while_its_gateway_is_away_is_read_whole_and_once() {
    let c = Cluster::prepare();
    let path = c.home.path().join("readings.ndjson");
    fs::write(&path, "{\"channel\":\"timed\",\"value\":1000000}\n").unwrap();
    let source = format!("[[nodes.sources]]\nkind = \"file\"\npath = \"{}\"\n", path.display());
    fs::OpenOptions::new().append(true).open(c.file()).unwrap().write_all(source.as_bytes()).unwrap();
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    let mut watch = Running::start(&c, &["watch", "gw-3:timed", "--node", "gw-1", "-o", "json"]);
    let is_over = AtomicBool::new(false);
    let count = std::thread::scope(|scope| {
        let program = scope.spawn(|| program(&path, &is_over));
        watch.next();
        restart(&c, "gw-3", true, || fs::rename(&path, c.home.path().join("readings.ndjson.1")).unwrap());
        watch.next();
        restart(&c, "gw-3", false, || {});
        c.ok(&["wait", "ready", "--node", "gw-3"]);
        restart(&c, "gw-3", false, || fs::rename(&path, c.home.path().join("readings.ndjson.2")).unwrap());
        c.ok(&["wait", "ready", "--node", "gw-3"]);
        is_over.store(true, Ordering::SeqCst);
        program.join().unwrap()
    });
    for channel in ["gw-3:timed", "gw-3:untimed"] {
        has_each_once(&c, channel, "gw-3", count);
        has_each_once(&c, channel, "gw-1", count);
    }
    continuously_until("the last line is the latest elsewhere", String::new, || {
        (watch.next()["value"].as_f64() == Some((count - 1) as f64)).then_some(())
    });
}
