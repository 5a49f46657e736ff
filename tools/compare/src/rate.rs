//! How many values a second three receivers get, as fast as it goes: gateways and NATS in turns.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::thread::{JoinHandle, spawn};
use std::time::{Duration, Instant};

use crate::median;
use crate::pubsub::READERS;
use crate::systems::{Nats, Ours, connect};

/// Values of a round.
const VALUES: usize = 200_000;
/// Bytes of a value: a reading with its names and times takes as many between gateways.
const VALUE_BYTES: usize = 130;
/// How long a subscriber waits for more.
const PATIENCE: Duration = Duration::from_secs(20);

/// All in turns; a table.
pub fn run(sensorctl: &str, rounds: Option<String>) -> Result<String, String> {
    let rounds = rounds.map_or(Ok(5), |text| text.parse::<usize>()).map_err(|_| "ROUNDS is a number".to_owned())?;
    let server = Nats::start()?;
    let (mut ours, mut posted, mut theirs) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..=rounds {
        eprintln!("round {round} of {rounds}");
        let (gateways, nats, client) = (gateways(sensorctl)?, nats(&server)?, from_client(sensorctl)?);
        // The first warms up.
        if round > 0 {
            ours.push(gateways);
            posted.push(client);
            theirs.push(nats);
        }
    }
    let (ours, posted, theirs) = (median(ours), median(posted), median(theirs));
    Ok(format!(
        "| system | values a second that all three have |\n|---|---|\n| NATS | {theirs:.0} |\n| sensorctl | {ours:.0} |\n\
         | sensorctl, from a client | {posted:.0} |\n\n\
         Medians of {rounds} rounds in turns, {VALUES} values of {VALUE_BYTES} bytes each."
    ))
}

/// Distinct readings a second that all of three gateways come to hold.
fn gateways(sensorctl: &str) -> Result<f64, String> {
    let keys = VALUES.to_string();
    let args =
        ["bench", "throughput", "--repetitions", "1", "--hot-ms", "0", "--history=false", "-o", "json", "--keys"];
    let output = Command::new(sensorctl).args(args).arg(keys).output().map_err(|error| error.to_string())?;
    let report: serde_json::Value = serde_json::from_slice(&output.stdout)
        .map_err(|_| String::from_utf8_lossy(&output.stderr).trim().to_owned())?;
    report["updates_per_s"].as_f64().ok_or_else(|| "the benchmark gave no rate".to_owned())
}

/// The same on the way that users go: one HTTP stream into a new cluster, which checks for faulty sensors, keeps a history
/// and speaks TLS.
fn from_client(sensorctl: &str) -> Result<f64, String> {
    let cluster = Ours::of(sensorctl);
    let apis = cluster.apis()?;
    let lines: String = (0..VALUES).map(|n| format!("{{\"channel\":\"room-{n}/temp\",\"value\":21.5}}\n")).collect();
    let begun = Instant::now();
    let answer = ask(apis[0], "POST /v1/readings/stream", &lines)?;
    if !answer.contains(&format!("\"taken\":{VALUES},")) {
        return Err(format!("not all readings were taken: {answer}"));
    }
    let all = entries_at(apis[0])?;
    for api in &apis[1..] {
        while entries_at(*api)? < all {
            if begun.elapsed() > PATIENCE {
                return Err("not all readings reached all gateways".to_owned());
            }
        }
    }
    Ok(VALUES as f64 / begun.elapsed().as_secs_f64())
}

/// Number of entries that a gateway holds.
fn entries_at(api: u16) -> Result<usize, String> {
    let answer = ask(api, "GET /v1/node", "")?;
    let node = answer.split_once("\r\n\r\n").and_then(|(_, body)| body.parse::<serde_json::Value>().ok());
    let count = node.and_then(|node| node["entries"].as_u64());
    count.map(|count| count as usize).ok_or_else(|| format!("no number of entries in {answer}"))
}

/// The answer to an HTTP request, with its head.
fn ask(api: u16, what: &str, body: &str) -> Result<String, String> {
    let (mut stream, mut answer) = (connect(&format!("127.0.0.1:{api}"))?, String::new());
    let limited = stream.set_read_timeout(Some(PATIENCE)).and(stream.set_write_timeout(Some(PATIENCE)));
    let sent = limited.and_then(|()| write!(stream, "{what} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len()));
    sent.and_then(|()| stream.read_to_string(&mut answer)).map_err(|error| error.to_string())?;
    Ok(answer)
}

/// Messages a second that all subscribers of a server get.
fn nats(server: &Nats) -> Result<f64, String> {
    let words = |error: std::io::Error| error.to_string();
    let message = format!("PUB compare {VALUE_BYTES}\r\n{}\r\n", "x".repeat(VALUE_BYTES));
    let readers = (0..READERS).map(|_| server.client(true)).collect::<Result<Vec<_>, _>>()?;
    let readers: Vec<JoinHandle<Result<Instant, String>>> =
        readers.into_iter().map(|reader| spawn(move || read_all(reader).map_err(words))).collect();
    let mut writer = server.client(false)?;
    let some = message.repeat(100);
    let begun = Instant::now();
    for _ in 0..VALUES / 100 {
        writer.write_all(some.as_bytes()).map_err(words)?;
    }
    let mut last = begun;
    for reader in readers {
        last = last.max(reader.join().map_err(|_| "a subscriber panicked".to_owned())??);
    }
    Ok(VALUES as f64 / last.duration_since(begun).as_secs_f64())
}

/// When the last of all messages has come.
fn read_all(mut reader: TcpStream) -> std::io::Result<Instant> {
    reader.set_read_timeout(Some(PATIENCE))?;
    let mut left = VALUES * format!("MSG compare 1 {VALUE_BYTES}\r\n\r\n").len() + VALUES * VALUE_BYTES;
    let mut chunk = vec![0; 64 * 1024];
    while left > 0 {
        match reader.read(&mut chunk)? {
            0 => return Err(std::io::ErrorKind::UnexpectedEof.into()),
            n => left = left.saturating_sub(n),
        }
    }
    Ok(Instant::now())
}
