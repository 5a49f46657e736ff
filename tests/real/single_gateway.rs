//! One gateway alone, in the foreground, and plain HTTP requests to it.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::harness::free;
use crate::poll::until_some;

pub(crate) struct SingleGateway {
    pub home: tempfile::TempDir,
    pub api: String,
    process: Child,
}

/// Status and body of an answer.
pub(crate) type Answer = (u16, String);

impl SingleGateway {
    /// A gateway that is ready. `settings` are lines of `[node]`, then sections.
    pub(crate) fn start(settings: &str) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), settings)
    }

    /// Like `start`, in a folder that holds the files of the gateway's sources.
    pub(crate) fn start_in(home: tempfile::TempDir, settings: &str) -> Self {
        let addrs = free(2);
        let (listen, api) = (&addrs[0], addrs[1].clone());
        let text = format!(
            "[cluster.voters]\nmain = [\"gw-1\"]\n[node]\nid = \"gw-1\"\nlisten = \"{listen}\"\napi = \"{api}\"\n{settings}"
        );
        let file = home.path().join("node.toml");
        std::fs::write(&file, text).unwrap();
        let log = std::fs::File::create(home.path().join("log")).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_sensorctl"));
        command.arg("node").arg("--config").arg(&file).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(log);
        let gateway = Self { home, api, process: command.spawn().unwrap() };
        gateway.until("it is ready", || ask(&gateway.api, "GET", "/readyz", &[], "").filter(|answer| answer.0 == 200));
        gateway
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.home.path().join("log")).unwrap()
    }

    /// Writes to the gateway's standard input.
    pub(crate) fn send(&self, text: &str) {
        self.process.stdin.as_ref().unwrap().write_all(text.as_bytes()).unwrap();
    }

    /// Polls until `done` returns a value.
    pub(crate) fn until<T>(&self, what: &str, done: impl FnMut() -> Option<T>) -> T {
        until_some(what, || self.log(), done)
    }

    /// Sends a request with these headers. No `Host` header is added automatically.
    pub(crate) fn ask(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Answer {
        ask(&self.api, method, path, headers, body)
            .unwrap_or_else(|| panic!("{method} {path}: no answer\n{}", self.log()))
    }
}

/// Sends a request to an API, with these headers. `None` without an answer.
pub(crate) fn ask(api: &str, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Option<Answer> {
    let mut stream = TcpStream::connect(api).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let mut head = format!("{method} {path} HTTP/1.1\r\nConnection: close\r\nContent-Length: {}\r\n", body.len());
    for (name, value) in headers {
        head += &format!("{name}: {value}\r\n");
    }
    stream.write_all(format!("{head}\r\n{body}").as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

impl Drop for SingleGateway {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
