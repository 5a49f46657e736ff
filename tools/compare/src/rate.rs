//! Three gateways with default settings beside three NATS servers: rate, processor time and latency, from client to client.
//!
//! A client writes readings of known sensors to one process. A reading counts once a subscriber on each of the three has it.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use crate::median;
use crate::nats_cluster::NatsCluster;
use crate::pubsub::{READERS, answer};
use crate::systems::{Ours, connect, words};

/// Readings in a batch. Two batches are in flight, so that no reading is replaced before it has arrived.
const BATCH: usize = 500;
/// The length of one measurement, which spans a gateway's periodic work of every two and three seconds.
const DURATION: Duration = Duration::from_secs(6);
/// Readings a second of a client that does not write as fast as it can.
const PACE: u32 = 25_000;
const TIMEOUT: Duration = Duration::from_secs(30);
/// The unit of processor times in `/proc`.
const TICK_US: f64 = 10_000.0;
const ROWS: [&str; 8] = [
    "median latency at 100 a second, µs",
    "processor µs for a single reading",
    "median latency at 800 a second, µs",
    "values a second, 1,000 sensors",
    "processor µs for a reading, 1,000 sensors",
    "values a second, 10,000 sensors",
    "processor µs for a reading, 10,000 sensors",
    "the same at 25,000 a second",
];

/// Plain NATS stores nothing. Its key-value store does the job of gateways whose writer waits for a second copy.
const SYSTEMS: [&str; 5] = [DEFAULT, MEMORY, "NATS", SECOND_COPY, "JetStream KV"];
const DEFAULT: &str = "sensorctl, default (ack=history)";
const MEMORY: &str = "sensorctl, ack=memory";
const SECOND_COPY: &str = "sensorctl, ack=peers=1";

enum Cluster {
    /// With the path to which readings are posted.
    Gateways(Box<Ours>, &'static str),
    Nats(Box<NatsCluster>),
}

/// A writer and three subscribers.
struct Clients<'a> {
    cluster: &'a Cluster,
    writer: TcpStream,
    /// What a NATS server sends to the writer.
    acknowledgements: BufReader<TcpStream>,
    readers: Vec<TcpStream>,
    /// A subscriber's index, and how many readings it has had.
    progress: Receiver<(usize, usize)>,
    received: [usize; READERS],
    sent: usize,
}

/// Measures the systems in turns, each round with new clusters, and returns a table.
pub fn run(sensorctl: &str, rounds: Option<String>) -> Result<String, String> {
    let rounds = rounds.map_or(Ok(5), |text| text.parse::<usize>()).map_err(|_| "ROUNDS is a number".to_owned())?;
    let beside = std::env::var("BESIDE").unwrap_or_default();
    let only = std::env::var("ONLY").unwrap_or_default();
    let mut names = SYSTEMS.to_vec();
    if !beside.is_empty() {
        names.push("sensorctl beside it, its default");
    }
    names.retain(|name| only.split(',').any(|prefix| name.starts_with(prefix)));
    let mut results = vec![Vec::new(); names.len()];
    for round in 1..=rounds {
        for (name, results) in names.iter().zip(&mut results) {
            eprintln!("round {round} of {rounds}: {name}");
            let cluster = match *name {
                "NATS" | "JetStream KV" => Cluster::Nats(Box::new(NatsCluster::start(*name != "NATS")?)),
                DEFAULT => Cluster::Gateways(Box::new(Ours::of(sensorctl)), "/v1/readings"),
                MEMORY => Cluster::Gateways(Box::new(Ours::of(sensorctl)), "/v1/readings?ack=memory"),
                SECOND_COPY => Cluster::Gateways(Box::new(Ours::of(sensorctl)), "/v1/readings?ack=peers%3D1"),
                _ => Cluster::Gateways(Box::new(Ours::of(&beside)), "/v1/readings"),
            };
            results.push(measure(&cluster).map_err(|why| format!("{name}: {why}"))?);
        }
    }
    let mut table = format!("| | {} |\n|---|{}\n", names.join(" | "), "---|".repeat(names.len()));
    for (row, title) in ROWS.iter().enumerate() {
        let medians = results.iter().map(|rounds| median(rounds.iter().map(|figures| figures[row]).collect()));
        let cells: String = medians.map(|figure| format!(" {figure:.0$} |", usize::from(figure < 100.0))).collect();
        table += &format!("| {title} |{cells}\n");
    }
    Ok(format!("{table}\nMedians of {rounds} rounds in turns. Processor time is that of all three processes."))
}

/// One figure for each of [`ROWS`].
fn measure(cluster: &Cluster) -> Result<[f64; ROWS.len()], String> {
    let mut clients = Clients::connect(cluster)?;
    let slow = clients.with_cost(|clients| clients.latency(100))?;
    let fast = clients.latency(800)?;
    let mut batches = |sensors| {
        clients.rate(sensors, Duration::ZERO)?;
        clients.with_cost(|clients| clients.rate(sensors, DURATION))
    };
    let few = batches(1_000)?;
    let many = batches(10_000)?;
    let ((), paced) = clients.with_cost(|clients| clients.paced(10_000))?;
    Ok([slow.0, slow.1, fast, few.0, few.1, many.0, many.1, paced])
}

impl Cluster {
    fn processor_us(&self) -> Result<f64, String> {
        let pids = match self {
            Self::Gateways(ours, _) => ours.pids()?,
            Self::Nats(nats) => nats.processes.pids(),
        };
        let mut ticks = 0.0;
        for pid in pids {
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).map_err(words)?;
            // `utime` and `stime`, see proc_pid_stat(5).
            for field in stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(11).take(2) {
                ticks += field.parse::<f64>().map_err(words)?;
            }
        }
        Ok(ticks * TICK_US)
    }
}

impl<'a> Clients<'a> {
    fn connect(cluster: &'a Cluster) -> Result<Self, String> {
        let (writer, readers) = match cluster {
            Cluster::Gateways(ours, _) => {
                let apis = ours.apis()?;
                (connect(&format!("127.0.0.1:{}", apis[0]))?, Ours::watchers(apis, "**")?)
            }
            Cluster::Nats(nats) => nats.clients()?,
        };
        let (report, progress) = channel();
        for (index, reader) in readers.iter().enumerate() {
            let reader = reader.try_clone().map_err(words)?;
            let report = report.clone();
            std::thread::spawn(move || count_readings(reader, index, &report));
        }
        let acknowledgements = BufReader::new(writer.try_clone().map_err(words)?);
        Ok(Self { cluster, writer, acknowledgements, readers, progress, received: [0; READERS], sent: 0 })
    }

    /// The result of a measurement, and the processor µs for each of its readings.
    fn with_cost<T>(&mut self, measure: impl Fn(&mut Self) -> Result<T, String>) -> Result<(T, f64), String> {
        let used = self.cluster.processor_us()?;
        let sent = self.sent;
        let result = measure(self)?;
        Ok((result, (self.cluster.processor_us()? - used) / (self.sent - sent) as f64))
    }

    /// The median µs until all subscribers have a single reading.
    fn latency(&mut self, per_second: u32) -> Result<f64, String> {
        let begun = Instant::now();
        let mut times = Vec::new();
        while begun.elapsed() < DURATION {
            let sent = Instant::now();
            self.send(1, 10)?;
            self.wait_for(self.sent)?;
            times.push(sent.elapsed().as_secs_f64() * 1e6);
            self.read_answer(1)?;
            std::thread::sleep((Duration::from_secs(1) / per_second).saturating_sub(sent.elapsed()));
        }
        Ok(median(times))
    }

    /// Readings a second in batches, for `duration` and at least once for each sensor.
    fn rate(&mut self, sensors: usize, duration: Duration) -> Result<f64, String> {
        let begun = Instant::now();
        let first = self.sent;
        while begun.elapsed() < duration || self.sent < first + sensors {
            self.send(BATCH, sensors)?;
            self.read_answer(BATCH)?;
            self.wait_for(self.sent - BATCH)?;
        }
        self.wait_for(self.sent)?;
        Ok((self.sent - first) as f64 / begun.elapsed().as_secs_f64())
    }

    /// Writes batches at [`PACE`], so that a gateway's periodic work is shared by fewer readings.
    fn paced(&mut self, sensors: usize) -> Result<(), String> {
        let begun = Instant::now();
        let mut due = Duration::ZERO;
        while begun.elapsed() < DURATION * 2 {
            self.send(BATCH, sensors)?;
            self.read_answer(BATCH)?;
            self.wait_for(self.sent)?;
            due += Duration::from_secs(1) * BATCH as u32 / PACE;
            std::thread::sleep(due.saturating_sub(begun.elapsed()));
        }
        Ok(())
    }

    fn send(&mut self, count: usize, sensors: usize) -> Result<(), String> {
        let readings = (self.sent..self.sent + count).map(|number| {
            let sensor = number % sensors;
            let hundredths = 10 + number % 7;
            (sensor, format!(r#"{{"channel":"room-{sensor}/temp","value":21.{hundredths},"unit":"°C"}}"#))
        });
        let request: String = match self.cluster {
            Cluster::Gateways(_, path) => {
                let body = format!("[{}]", readings.map(|(_, json)| json).collect::<Vec<_>>().join(","));
                format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len())
            }
            Cluster::Nats(nats) => readings.map(|(sensor, json)| nats.publication(sensor, &json)).collect(),
        };
        self.sent += count;
        self.writer.write_all(request.as_bytes()).map_err(words)
    }

    /// Waits until the last `count` readings are acknowledged, if the system acknowledges any.
    fn read_answer(&mut self, count: usize) -> Result<(), String> {
        match self.cluster {
            Cluster::Gateways(..) => answer(&mut self.writer).map_err(words),
            Cluster::Nats(nats) if nats.has_stream => {
                let lines = (&mut self.acknowledgements).lines().map_while(Result::ok);
                let stored = lines.filter(|line| line.contains("\"seq\"")).take(count).count();
                if stored == count { Ok(()) } else { Err(format!("{stored} of {count} readings are acknowledged")) }
            }
            Cluster::Nats(_) => Ok(()),
        }
    }

    fn wait_for(&mut self, count: usize) -> Result<(), String> {
        while self.received.iter().any(|received| *received < count) {
            let lost = |_| format!("of {count} readings the subscribers have {:?}", self.received);
            let (index, received) = self.progress.recv_timeout(TIMEOUT).map_err(lost)?;
            self.received[index] = received;
        }
        Ok(())
    }
}

impl Drop for Clients<'_> {
    fn drop(&mut self) {
        for reader in &self.readers {
            let _ = reader.shutdown(Shutdown::Both);
        }
    }
}

/// Reports the number of readings whenever all that has arrived is read.
fn count_readings(stream: TcpStream, index: usize, report: &Sender<(usize, usize)>) {
    let mut lines = BufReader::with_capacity(256 * 1024, stream);
    let mut line = String::new();
    let mut count = 0;
    while lines.read_line(&mut line).is_ok_and(|length| length > 0) {
        count += usize::from(line.contains("\"room-"));
        line.clear();
        if lines.buffer().is_empty() && report.send((index, count)).is_err() {
            return;
        }
    }
}
