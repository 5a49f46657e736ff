//! The systems: how each is started, written to and read from.

use std::cell::{OnceCell, RefCell};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::rc::Rc;
use std::time::{Duration, Instant};

use crate::measured::{Effort, System};
use crate::nats_cluster::NatsCluster;
use crate::pubsub::{PubSub, READERS};

/// Starts a system, or says why it cannot be.
pub type Start = Box<dyn FnOnce(Effort) -> Result<Box<dyn System>, String>>;

/// All of them, in the order of the table. `beside` is another build of sensorctl, to be compared with the first.
pub fn all(sensorctl: &str, beside: Option<&str>) -> Vec<(String, &'static str, Start)> {
    let mut all: Vec<(String, &'static str, Start)> = vec![
        ("plain TCP".into(), "write, until three receivers have read it", Box::new(|_| plain())),
        (
            "plain TCP, three relays".into(),
            "write to one of three processes that only copy bytes, until readers of all have it",
            Box::new(|_| relayed()),
        ),
    ];
    all.extend(ours(sensorctl, "sensorctl"));
    all.extend(beside.into_iter().flat_map(|program| ours(program, "sensorctl beside it")));
    all.push((
        "NATS".into(),
        "publish to one of three servers, until subscribers on all have it",
        Box::new(|_| nats()),
    ));
    all
}

/// The three ways through a build of sensorctl.
fn ours(sensorctl: &str, name: &str) -> [(String, &'static str, Start); 3] {
    let (one, ours) = (sensorctl.to_owned(), Rc::new(Ours::of(sensorctl)));
    let streamed = ours.clone();
    [
        (
            format!("{name}, node to node"),
            "accepted at one of three processes, until the last holds it",
            Box::new(|_| bench(one)),
        ),
        (
            format!("{name}, client to client"),
            "HTTP POST, until watchers on all three have it",
            Box::new(move |_| ours.posting()),
        ),
        (
            format!("{name}, client to client, a stream"),
            "a line of one HTTP POST, until watchers on all three have it",
            Box::new(move |_| streamed.streaming()),
        ),
    ]
}

/// Processes that end with it, and their directory.
#[derive(Default)]
pub struct Processes {
    children: Vec<Child>,
    pub dir: Option<PathBuf>,
    stop: Option<Command>,
}

impl Processes {
    pub fn pids(&self) -> Vec<u32> {
        self.children.iter().map(Child::id).collect()
    }

    pub fn run(&mut self, package: &str, program: &str, args: &[&str]) -> Result<(), String> {
        let mut command = Command::new(program);
        command.args(args).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let child =
            command.spawn().map_err(|error| format!("{program} cannot be run ({error}); apt-get install {package}"))?;
        self.children.push(child);
        Ok(())
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        if let Some(stop) = &mut self.stop {
            let _ = stop.stdout(Stdio::null()).stderr(Stdio::null()).status();
        }
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
        if let Some(dir) = &self.dir {
            let _ = std::fs::remove_dir_all(dir);
        }
    }
}

/// A writer and readers, with the processes between them.
struct Between {
    pubsub: PubSub,
    _processes: Processes,
}

impl System for Between {
    fn round(&mut self, effort: Effort) -> Result<Vec<u64>, String> {
        self.pubsub.round(effort)
    }
}

pub fn words(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// A port that was free a moment ago.
pub fn free_port() -> Result<u16, String> {
    let listener = TcpListener::bind("127.0.0.1:0").map_err(words)?;
    Ok(listener.local_addr().map_err(words)?.port())
}

/// Connects as soon as somebody listens.
pub fn connect(addr: &str) -> Result<TcpStream, String> {
    let begun = Instant::now();
    loop {
        match TcpStream::connect(addr) {
            Ok(stream) => {
                stream.set_nodelay(true).map_err(words)?;
                return Ok(stream);
            }
            Err(error) if begun.elapsed() > Duration::from_secs(10) => return Err(format!("{addr}: {error}")),
            Err(_) => std::thread::sleep(Duration::from_millis(50)),
        }
    }
}

/// Reads until the text has come.
pub fn expect(stream: &mut TcpStream, text: &[u8]) -> Result<(), String> {
    expect_within(stream, text, Duration::from_secs(10))
}

/// The same, and fails if nothing comes for `timeout`.
pub fn expect_within(stream: &mut TcpStream, text: &[u8], timeout: Duration) -> Result<(), String> {
    stream.set_read_timeout(Some(timeout)).map_err(words)?;
    let (mut all, mut chunk) = (Vec::new(), [0; 1024]);
    while !all.windows(text.len()).any(|window| window == text) {
        let n = stream.read(&mut chunk).map_err(words)?;
        if n == 0 {
            return Err(format!("the connection ended: {}", String::from_utf8_lossy(&all)));
        }
        all.extend_from_slice(&chunk[..n]);
    }
    stream.set_read_timeout(None).map_err(words)
}

fn value(number: u64, payload: usize) -> String {
    format!("v#{number}#{}", "x".repeat(payload))
}

/// One writer that writes each value to three connections itself.
fn plain() -> Result<Box<dyn System>, String> {
    struct Plain(Vec<TcpStream>, std::sync::mpsc::Receiver<Instant>);
    impl System for Plain {
        fn round(&mut self, effort: Effort) -> Result<Vec<u64>, String> {
            let begun = Instant::now();
            let mut times = Vec::new();
            for i in 0..effort.writes {
                std::thread::sleep((begun + effort.interval * i as u32).saturating_duration_since(Instant::now()));
                let frame = vec![b'x'; effort.payload + 100];
                let sent = Instant::now();
                for stream in &mut self.0 {
                    stream
                        .write_all(&(frame.len() as u32).to_be_bytes())
                        .and_then(|()| stream.write_all(&frame))
                        .map_err(words)?;
                }
                let last = (0..READERS).map(|_| self.1.recv()).collect::<Result<Vec<_>, _>>().map_err(words)?;
                times.push(last.into_iter().max().unwrap_or(sent).duration_since(sent).as_micros() as u64);
            }
            Ok(times)
        }
    }
    let listener = TcpListener::bind("127.0.0.1:0").map_err(words)?;
    let addr = listener.local_addr().map_err(words)?;
    let (sender, arrivals) = std::sync::mpsc::channel();
    let mut writers = Vec::new();
    for _ in 0..READERS {
        let writer = TcpStream::connect(addr).map_err(words)?;
        writer.set_nodelay(true).map_err(words)?;
        writers.push(writer);
        let (mut stream, _) = listener.accept().map_err(words)?;
        let sender = sender.clone();
        std::thread::spawn(move || {
            let mut length = [0; 4];
            while stream.read_exact(&mut length).is_ok() {
                let mut frame = vec![0; u32::from_be_bytes(length) as usize];
                if stream.read_exact(&mut frame).is_err() || sender.send(Instant::now()).is_err() {
                    return;
                }
            }
        });
    }
    Ok(Box::new(Plain(writers, arrivals)))
}

/// The way of a value from client to client, with a [relay](crate::relay) in the place of each gateway.
fn relayed() -> Result<Box<dyn System>, String> {
    let program = std::env::current_exe().map_err(words)?.display().to_string();
    let listener = TcpListener::bind("127.0.0.1:0").map_err(words)?;
    let reader = listener.local_addr().map_err(words)?.to_string();
    let [first, second, third] = [free_port()?, free_port()?, free_port()?].map(|port| format!("127.0.0.1:{port}"));
    let mut processes = Processes::default();
    processes.run("cargo", &program, &["--relay", &second, &reader])?;
    processes.run("cargo", &program, &["--relay", &third, &reader])?;
    processes.run("cargo", &program, &["--relay", &first, &second, &third, &reader])?;
    let writer = connect(&first)?;
    let readers = listener.incoming().take(READERS).collect::<Result<Vec<_>, _>>().map_err(words)?;
    let request = |number, payload| value(number, payload).into_bytes();
    let pubsub = PubSub::new(writer, Box::new(request), false, readers, "v#");
    Ok(Box::new(Between { pubsub, _processes: processes }))
}

/// `sensorctl bench convergence`, whose members are processes of their own.
fn bench(sensorctl: String) -> Result<Box<dyn System>, String> {
    struct Bench(String);
    impl System for Bench {
        fn round(&mut self, effort: Effort) -> Result<Vec<u64>, String> {
            let rate = (1.0 / effort.interval.as_secs_f64()).round().to_string();
            let (writes, payload) = (effort.writes.to_string(), (effort.payload + 40).to_string());
            let output = Command::new(&self.0)
                .args(["bench", "convergence", "--processes", "--no-raw", "-o", "json", "--repetitions", "1"])
                .args(["--rate", &rate, "--writes", &writes, "--payload", &payload])
                .output()
                .map_err(words)?;
            let report: serde_json::Value = serde_json::from_slice(&output.stdout)
                .map_err(|_| String::from_utf8_lossy(&output.stderr).trim().to_owned())?;
            let times = &report["runs"][0]["accepted_to_all"];
            let us = |p: &str| times[p].as_u64().ok_or_else(|| format!("no figures: {}", report["runs"][0]["failed"]));
            // Enough of the distribution for the two percentiles that are shown.
            let mut all = vec![us("p50_us")?; 97];
            all.extend([us("p99_us")?; 3]);
            Ok(all)
        }
    }
    Ok(Box::new(Bench(sensorctl)))
}

/// A cluster of three processes, written to and watched over HTTP; started when it is first needed.
pub struct Ours {
    sensorctl: String,
    started: OnceCell<Result<[u16; 3], String>>,
    processes: RefCell<Processes>,
}

impl Ours {
    /// One of this program.
    pub fn of(sensorctl: &str) -> Self {
        Self { sensorctl: sensorctl.to_owned(), started: OnceCell::new(), processes: RefCell::default() }
    }

    /// Ports of the three APIs.
    pub fn apis(&self) -> Result<[u16; 3], String> {
        self.started.get_or_init(|| self.start()).clone()
    }

    /// The gateways' processes: those that run `node` with a file in the cluster's directory.
    pub fn pids(&self) -> Result<Vec<u32>, String> {
        let dir = self.processes.borrow().dir.clone().unwrap_or_default().display().to_string();
        let is_gateway = |pid: &u32| {
            std::fs::read_to_string(format!("/proc/{pid}/cmdline"))
                .is_ok_and(|line| line.contains("\0node\0") && line.contains(&dir))
        };
        let all = std::fs::read_dir("/proc").map_err(words)?.flatten();
        let pids: Vec<u32> =
            all.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(is_gateway).collect();
        if pids.len() == READERS { Ok(pids) } else { Err(format!("{} gateways run, not {READERS}", pids.len())) }
    }

    fn start(&self) -> Result<[u16; 3], String> {
        // Its address tells it from another build's, which may run beside it.
        let dir = std::env::temp_dir().join(format!("compare-{}-{:x}", std::process::id(), &raw const *self as usize));
        std::fs::create_dir_all(&dir).map_err(words)?;
        let apis = [free_port()?, free_port()?, free_port()?];
        let mut config = "name = \"compare\"\n".to_owned();
        for (i, api) in apis.iter().enumerate() {
            let listen = free_port()?;
            config +=
                &format!("[[nodes]]\nid = \"n{i}\"\nlisten = \"127.0.0.1:{listen}\"\napi = \"127.0.0.1:{api}\"\n");
        }
        let file = dir.join("compare.toml");
        std::fs::write(&file, config).map_err(words)?;
        let command = |args: &[&str]| {
            let mut command = Command::new(&self.sensorctl);
            command.args(args).env("SENSORCTL_HOME", &dir);
            command
        };
        let stop = Some(command(&["cluster", "destroy", "--yes", "--name", "compare"]));
        let started = command(&["cluster", "start", "--detach", "--config", &file.display().to_string()])
            .output()
            .map_err(words)?;
        *self.processes.borrow_mut() = Processes { children: Vec::new(), dir: Some(dir), stop };
        if !started.status.success() {
            return Err(String::from_utf8_lossy(&started.stderr).trim().to_owned());
        }
        Ok(apis)
    }

    pub fn watchers(apis: [u16; 3], channel: &str) -> Result<Vec<TcpStream>, String> {
        let watcher = |api| {
            let mut reader = connect(&format!("127.0.0.1:{api}"))?;
            write!(reader, "GET /v1/watch?pattern={channel} HTTP/1.1\r\nHost: localhost\r\n\r\n").map_err(words)?;
            expect(&mut reader, b"\r\n\r\n")?;
            Ok(reader)
        };
        apis.into_iter().map(watcher).collect()
    }

    /// A request for each value. Like the other systems, it waits for no disk.
    fn posting(self: Rc<Self>) -> Result<Box<dyn System>, String> {
        let apis = self.apis()?;
        let readers = Self::watchers(apis, "posted")?;
        let addr = format!("127.0.0.1:{}", apis[0]);
        let request = |number: u64, payload: usize| {
            let body = reading("posted", number, payload);
            format!(
                "POST /v1/readings?ack=memory HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            )
            .into_bytes()
        };
        let pubsub = PubSub::new(connect(&addr)?, Box::new(request), true, readers, "\"value\":");
        // The API ends connections that stay idle for ten seconds, as they do while others have their turn.
        Ok(Box::new(Shared { pubsub: pubsub.reconnecting(addr, b""), _ours: self }))
    }

    /// One request for all values of a round.
    fn streaming(self: Rc<Self>) -> Result<Box<dyn System>, String> {
        let apis = self.apis()?;
        let readers = Self::watchers(apis, "streamed")?;
        let addr = format!("127.0.0.1:{}", apis[0]);
        let request = |number: u64, payload: usize| {
            let line = reading("streamed", number, payload) + "\n";
            format!("{:x}\r\n{line}\r\n", line.len()).into_bytes()
        };
        let pubsub = PubSub::new(connect(&addr)?, Box::new(request), false, readers, "\"value\":");
        let head =
            b"POST /v1/readings/stream?ack=memory HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n";
        Ok(Box::new(Shared { pubsub: pubsub.reconnecting(addr, head), _ours: self }))
    }
}

fn reading(channel: &str, number: u64, payload: usize) -> String {
    format!("{{\"channel\":\"{channel}\",\"value\":{number},\"note\":\"{}\"}}", "x".repeat(payload))
}

/// A writer and readers of a cluster that others use as well.
struct Shared {
    pubsub: PubSub,
    _ours: Rc<Ours>,
}

impl System for Shared {
    fn round(&mut self, effort: Effort) -> Result<Vec<u64>, String> {
        self.pubsub.round(effort)
    }
}

fn nats() -> Result<Box<dyn System>, String> {
    let server = NatsCluster::start(false)?;
    let (writer, readers) = server.clients()?;
    let request = |number: u64, payload: usize| {
        let value = value(number, payload);
        format!("PUB in.compare {}\r\n{value}\r\n", value.len()).into_bytes()
    };
    let pubsub = PubSub::new(writer, Box::new(request), false, readers, "v#");
    Ok(Box::new(Between { pubsub, _processes: server.processes }))
}
