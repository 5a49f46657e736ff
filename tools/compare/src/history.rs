//! The past: what a gateway and Prometheus store, and write to the disk, for the same readings.
//!
//! 1. A recording is given to both as a whole, and the bytes of their finished blocks are divided by their readings.
//! 2. Sensors with a reading a second are given to both for some minutes. What the two processes have the kernel write
//!    is compared, in whole pages, from when both have started. A gateway that keeps no history gets them too, and shows
//!    what the history takes.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::io::{BufRead, BufReader, BufWriter, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The start makes stores, and is not counted.
const START: Duration = Duration::from_secs(30);
const USAGE: &str = "usage: tools/compare/run history [--recording FILE.csv.gz] [--minutes N] [--channels N]";

struct Options {
    recording: Option<PathBuf>,
    minutes: u64,
    channels: usize,
}

/// Measures, and returns a table.
pub fn run(sensorctl: &str, args: impl Iterator<Item = String>) -> Result<String, String> {
    let asked = asked(args)?;
    let dir = Folder::new()?;
    let mut text = String::from("| what | Prometheus | sensorctl | sensorctl without history |\n|---|---|---|---|\n");
    if let Some(recording) = &asked.recording {
        eprintln!("{}", recording.display());
        let theirs = blocks_of_prometheus(recording, &dir.0)?;
        let ours = blocks_of_gateway(sensorctl, recording, &dir.0)?;
        let _ = writeln!(text, "| bytes a reading of the recording | {theirs:.2} | {ours:.2} | |");
    }
    if asked.minutes > 0 {
        let used = used(sensorctl, &asked, &dir.0)?;
        let a_day = |bytes: u64| bytes as f64 / 1e6 * 1440.0 / asked.minutes as f64;
        let what = format!("written in {} min for {} channels, a reading a second", asked.minutes, asked.channels);
        let shown = |of: &Usage| format!("{:.1} MB ({:.0} MB a day)", of.written as f64 / 1e6, a_day(of.written));
        let row = |cell: &dyn Fn(&Usage) -> String| used.iter().map(cell).collect::<Vec<_>>().join(" | ");
        let _ = writeln!(text, "| {what} | {} |", row(&shown));
        let _ =
            writeln!(text, "| memory then | {} |", row(&|of| format!("{:.1} MB", of.rss_kib as f64 * 1024.0 / 1e6)));
    }
    Ok(text)
}

fn asked(mut args: impl Iterator<Item = String>) -> Result<Options, String> {
    let mut asked = Options { recording: None, minutes: 5, channels: 1000 };
    while let Some(name) = args.next() {
        let value = args.next().ok_or(USAGE)?;
        let number = || value.parse::<u64>().map_err(|_| format!("{name} {value}: not a number; {USAGE}"));
        match name.as_str() {
            "--recording" => asked.recording = Some(value.into()),
            "--minutes" => asked.minutes = number()?,
            "--channels" => asked.channels = number()? as usize,
            _ => return Err(USAGE.to_owned()),
        }
    }
    Ok(asked)
}

/// A directory on the disk of the build, gone in the end. That of temporary files may be in memory.
struct Folder(PathBuf);

impl Folder {
    fn new() -> Result<Self, String> {
        let dir = std::env::current_dir().map_err(words)?.join(format!("tools/compare/target/{}", std::process::id()));
        fs::create_dir_all(&dir).map_err(words)?;
        Ok(Self(dir))
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A process that ends with this.
struct Running(Child);

impl Running {
    fn start(program: &str, args: &[&str], log: &Path) -> Result<Self, String> {
        let log = fs::File::create(log).map_err(words)?;
        let mut command = Command::new(program);
        command.args(args).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        command.spawn().map(Self).map_err(|error| format!("{program}: {error}"))
    }

    /// What the kernel has written for it, and its memory: see proc(5).
    fn usage(&self) -> Result<Usage, String> {
        let field = |file: &str, name: &str| {
            let text = fs::read_to_string(format!("/proc/{}/{file}", self.0.id())).map_err(words)?;
            let value = text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok());
            value.ok_or_else(|| format!("/proc/{}/{file} says no {name}", self.0.id()))
        };
        Ok(Usage { written: field("io", "write_bytes:")?, rss_kib: field("status", "VmRSS:")? })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

struct Usage {
    written: u64,
    rss_kib: u64,
}

/// Has promtool make blocks of the recording. Returns their bytes a reading.
fn blocks_of_prometheus(recording: &Path, dir: &Path) -> Result<f64, String> {
    let (text, blocks) = (dir.join("recording.om"), dir.join("blocks"));
    let readings = open_metrics(recording, &text)?;
    let made = Command::new("promtool")
        .args(["tsdb", "create-blocks-from", "openmetrics", "--quiet"])
        .args([&text, &blocks])
        .output()
        .map_err(|error| format!("promtool: {error}"))?;
    if !made.status.success() {
        return Err(format!("promtool: {}", String::from_utf8_lossy(&made.stderr).trim()));
    }
    Ok(bytes_in(&blocks)? as f64 / readings as f64)
}

/// Writes a recording with the columns timestamp, node, sensor and value as OpenMetrics. Returns its number of readings.
fn open_metrics(recording: &Path, to: &Path) -> Result<u64, String> {
    let mut unpacked = Command::new("gzip").arg("-dcf").arg(recording).stdout(Stdio::piped()).spawn().map_err(words)?;
    let lines = BufReader::new(unpacked.stdout.take().expect("it is piped")).lines();
    // Each series stands as a whole.
    let mut series: BTreeMap<(String, String), Vec<String>> = BTreeMap::new();
    for line in lines.skip(1) {
        let line = line.map_err(words)?;
        let fields: Vec<&str> = line.trim().split(',').collect();
        let [time, node, sensor, value] = fields[..] else { return Err(format!("{line:?} has not four columns")) };
        let time = seconds(time).ok_or_else(|| format!("{time:?} is no time such as 2004-03-04T00:00:00.154Z"))?;
        series.entry((node.to_owned(), sensor.to_owned())).or_default().push(format!("{value} {time}"));
    }
    unpacked.wait().map_err(words)?;
    let mut out = BufWriter::new(fs::File::create(to).map_err(words)?);
    writeln!(out, "# TYPE reading gauge").map_err(words)?;
    for ((node, sensor), samples) in &series {
        for sample in samples {
            writeln!(out, "reading{{node=\"{node}\",sensor=\"{sensor}\"}} {sample}").map_err(words)?;
        }
    }
    writeln!(out, "# EOF").and_then(|()| out.flush()).map_err(words)?;
    Ok(series.values().map(|samples| samples.len() as u64).sum())
}

/// Seconds since 1970 of `2004-03-04T00:00:00.154Z`.
fn seconds(text: &str) -> Option<String> {
    let number = |from: usize, to: usize| text.get(from..to)?.parse::<i64>().ok();
    let (year, month, day) = (number(0, 4)?, number(5, 7)?, number(8, 10)?);
    // Years begin in March, so that a leap day is the last of its year.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let days = year * 365 + year / 4 - year / 100 + year / 400 + (month * 153 + 2) / 5 + day - 719_469;
    let whole = days * 86_400 + number(11, 13)? * 3600 + number(14, 16)? * 60 + number(17, 19)?;
    Some(format!("{whole}{}", text.get(19..)?.strip_suffix('Z')?))
}

fn bytes_in(dir: &Path) -> Result<u64, String> {
    let mut bytes = 0;
    for entry in fs::read_dir(dir).map_err(words)? {
        let entry = entry.map_err(words)?;
        let meta = entry.metadata().map_err(words)?;
        bytes += if meta.is_dir() { bytes_in(&entry.path())? } else { meta.len() };
    }
    Ok(bytes)
}

/// Imports the recording. Returns the bytes a reading of the blocks that the gateway has sealed.
fn blocks_of_gateway(sensorctl: &str, recording: &Path, dir: &Path) -> Result<f64, String> {
    let (_gateway, api, data) = gateway(sensorctl, dir, "imported", true)?;
    let import = Command::new(sensorctl).arg("import").arg(recording).args(["--node", &api]).output().map_err(words)?;
    if !import.status.success() {
        return Err(format!("import: {}", String::from_utf8_lossy(&import.stderr).trim()));
    }
    let headers = fs::read_to_string(data.join("history/headers")).map_err(words)?;
    let (mut bytes, mut readings) = (headers.len() as u64, 0);
    for line in headers.lines() {
        let (_, json) = line.split_once(' ').ok_or("a header is not one")?;
        let header = &serde_json::from_str::<serde_json::Value>(json).map_err(words)?["block"]["header"];
        let number = |name: &str| header[name].as_u64().ok_or_else(|| format!("a header has no {name}"));
        bytes += number("len")?;
        readings += number("count")?;
    }
    if readings == 0 {
        Err("the recording is too short to fill a block".to_owned())
    } else {
        Ok(bytes as f64 / readings as f64)
    }
}

/// Starts a gateway that is alone in its cluster, with the defaults. Returns the address of its API and its data.
fn gateway(sensorctl: &str, dir: &Path, name: &str, history: bool) -> Result<(Running, String, PathBuf), String> {
    let (api, data, config) = (free_addr()?, dir.join(name), dir.join(format!("{name}.toml")));
    let text = format!(
        "[node]\nid = \"gw-1\"\nlisten = \"{}\"\napi = \"{api}\"\ndata_dir = \"{}\"\n[cluster]\nbootstrap = []\n\
         [cluster.voters]\nmain = [\"gw-1\"]\n[history]\nkeep = {history}\n",
        free_addr()?,
        data.display()
    );
    fs::write(&config, text).map_err(words)?;
    let args = ["node", "--config", &config.display().to_string()];
    let running = Running::start(sensorctl, &args, &dir.join(format!("{name}.log")))?;
    reachable(&api)?;
    Ok((running, api, data))
}

/// Gives all the same readings. Returns what Prometheus and both gateways have used in that time.
fn used(sensorctl: &str, asked: &Options, dir: &Path) -> Result<Vec<Usage>, String> {
    let values = Arc::new(Mutex::new(Values::new(asked.channels)));
    let exporter = TcpListener::bind("127.0.0.1:0").map_err(words)?;
    let (target, shown) = (exporter.local_addr().map_err(words)?, values.clone());
    std::thread::spawn(move || exporter.incoming().flatten().for_each(|stream| drop(export(stream, &shown))));
    let (addr, config) = (free_addr()?, dir.join("prometheus.yml"));
    let text = format!(
        "global: {{scrape_interval: 1s, scrape_timeout: 1s}}\n\
         scrape_configs: [{{job_name: sensors, static_configs: [{{targets: ['{target}']}}]}}]\n"
    );
    fs::write(&config, text).map_err(words)?;
    let config = format!("--config.file={}", config.display());
    let data = format!("--storage.tsdb.path={}", dir.join("prometheus").display());
    let listen = format!("--web.listen-address={addr}");
    let theirs = Running::start("prometheus", &[&config, &data, &listen], &dir.join("prometheus.log"))?;
    reachable(&addr)?;
    let (mut running, mut streams) = (vec![theirs], Vec::new());
    for (name, history) in [("with", true), ("without", false)] {
        let (gateway, api, _) = gateway(sensorctl, dir, name, history)?;
        let mut stream = TcpStream::connect(&api).map_err(words)?;
        let head = "POST /v1/readings/stream HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n";
        stream.write_all(head.as_bytes()).map_err(words)?;
        running.push(gateway);
        streams.push(stream);
    }
    let usages = || running.iter().map(Running::usage).collect::<Result<Vec<_>, _>>();
    let (begun, length) = (Instant::now(), START + Duration::from_secs(asked.minutes * 60));
    let mut before = None;
    for second in 0.. {
        let due = Duration::from_secs(second);
        std::thread::sleep(due.saturating_sub(begun.elapsed()));
        if due >= START && before.is_none() {
            before = Some(usages()?);
        }
        if due >= length {
            break;
        }
        let lines = {
            let mut values = values.lock().expect("no holder panics");
            values.step();
            values.lines()
        };
        for stream in &mut streams {
            write!(stream, "{:x}\r\n{lines}\r\n", lines.len()).map_err(words)?;
        }
    }
    let before = before.ok_or("the time is too short")?;
    let since = |(now, first): (Usage, Usage)| Usage { written: now.written - first.written, ..now };
    Ok(usages()?.into_iter().zip(before).map(since).collect())
}

/// Temperatures with two decimals that wander, the same in each run.
struct Values {
    hundredths: Vec<i64>,
    state: u64,
}

impl Values {
    fn new(channels: usize) -> Self {
        Self { hundredths: vec![2000; channels], state: 1 }
    }

    fn step(&mut self) {
        for value in &mut self.hundredths {
            // Knuth's MMIX generator.
            self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            *value += (self.state >> 60) as i64 % 5 - 2;
        }
    }

    fn lines(&self) -> String {
        let line =
            |(i, value): (usize, &i64)| format!("{{\"channel\":\"s{i}\",\"value\":{}}}\n", *value as f64 / 100.0);
        self.hundredths.iter().enumerate().map(line).collect()
    }

    fn metrics(&self) -> String {
        let line = |(i, value): (usize, &i64)| format!("reading{{sensor=\"s{i}\"}} {}\n", *value as f64 / 100.0);
        self.hundredths.iter().enumerate().map(line).collect()
    }
}

/// Answers requests of one connection until it ends.
fn export(mut stream: TcpStream, values: &Mutex<Values>) -> std::io::Result<()> {
    let (mut request, mut chunk) = (Vec::new(), [0; 4096]);
    loop {
        let n = stream.read(&mut chunk)?;
        if n == 0 {
            return Ok(());
        }
        request.extend_from_slice(&chunk[..n]);
        if request.ends_with(b"\r\n\r\n") {
            request.clear();
            let body = values.lock().expect("no holder panics").metrics();
            let head = format!("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: {}\r\n\r\n", body.len());
            stream.write_all((head + &body).as_bytes())?;
        }
    }
}

fn free_addr() -> Result<String, String> {
    let listener = TcpListener::bind("127.0.0.1:0").map_err(words)?;
    Ok(listener.local_addr().map_err(words)?.to_string())
}

fn reachable(addr: &str) -> Result<(), String> {
    let begun = Instant::now();
    while let Err(error) = TcpStream::connect(addr) {
        if begun.elapsed() > Duration::from_secs(30) {
            return Err(format!("{addr}: {error}"));
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

fn words(error: impl std::fmt::Display) -> String {
    error.to_string()
}
