use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::*;
use crate::config::SourceConfig;
use crate::intake::Sensed;
use sensorctl_runtime::clock::Clock;
use sensorctl_runtime::task;

/// How many connections a device has had, and how many requests.
#[derive(Default)]
struct Counters {
    connections: AtomicUsize,
    requests: AtomicUsize,
}

/// A converter with device 1 behind it. That one has input registers 0 to 9 and 12, each of which holds its own address, and
/// nothing between.
async fn device() -> (u16, Arc<Counters>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let seen = Arc::new(Counters::default());
    let shared = seen.clone();
    task::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            shared.connections.fetch_add(1, Ordering::Relaxed);
            task::spawn(serve(stream, shared.clone()));
        }
    });
    (port, seen)
}

async fn serve(mut stream: TcpStream, seen: Arc<Counters>) {
    let mut request = [0; 12];
    while stream.read_exact(&mut request).await.is_ok() {
        seen.requests.fetch_add(1, Ordering::Relaxed);
        let [n1, n0, _, _, _, _, unit, function, f1, f0, c1, c0] = request;
        let wanted = u16::from_be_bytes([f1, f0])..u16::from_be_bytes([f1, f0]) + u16::from_be_bytes([c1, c0]);
        let answer = match wanted.clone().all(|address| matches!(address, 0..=9 | 12)) {
            _ if unit != 1 => vec![function | 0x80, 11],
            true => {
                let data: Vec<u8> = wanted.flat_map(u16::to_be_bytes).collect();
                [vec![function, data.len() as u8], data].concat()
            }
            false => vec![function | 0x80, 2],
        };
        let head = [n1, n0, 0, 0, 0, answer.len() as u8 + 1, unit];
        stream.write_all(&[&head[..], &answer].concat()).await.unwrap();
    }
}

fn settings(port: u16, unit: u8, read: &str) -> ModbusSource {
    let text = format!("server = \"127.0.0.1:{port}\"\nunit = {unit}\ninterval = \"10ms\"\nread = [{read}]");
    toml::from_str(&text).unwrap()
}

/// Runs sources until each of these channels has said something.
async fn first_words(sources: Vec<ModbusSource>, channels: &[&str]) -> Vec<String> {
    let (out, mut sensed) = mpsc::channel::<Sensed>(16);
    let sources: Vec<SourceConfig> = sources.into_iter().map(SourceConfig::Modbus).collect();
    let node = sensorctl_core::id::NodeId::new("gw-1").unwrap();
    let _running = crate::sensors::start(&sources, &node, Clock::default(), &out);
    let mut words = vec![None; channels.len()];
    let all = async {
        while words.contains(&None) {
            for (channel, reading) in sensed.recv().await.unwrap().readings {
                let place = channels.iter().position(|known| *known == channel.as_str()).unwrap();
                let unit = reading.unit.unwrap_or_default();
                let said = reading.value.map(|value| format!("{value}{unit}"));
                words[place].get_or_insert(said.or(reading.note).unwrap());
            }
        }
    };
    timeout(Duration::from_secs(30), all).await.expect("every channel speaks");
    words.into_iter().flatten().collect()
}

#[tokio::test]
async fn one_register_that_is_missing_spoils_no_other() {
    let (port, seen) = device().await;
    let read = r#"
        { input = 3, channel = "temp", unit = "°C", scale = 0.1, offset = -1.0 },
        { input = 4, channel = "long", type = "u32", order = "cdab" },
        { input = 9, channel = "off", none = 9 },
        { input = 12, channel = "far" },
        { input = 30001, channel = "odd" }"#;
    let words = first_words(vec![settings(port, 1, read)], &["temp", "long", "off", "far", "odd"]).await;
    let odd = "the device has nothing at this address: input 30001; if its manual says 30001, write input = 0";
    let off = "the device says that it has no value (0x0009)";
    assert_eq!(words, ["-0.7°C", &format!("{}", (5 << 16) + 4), off, "12", odd]);
    assert_eq!(seen.connections.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn a_device_teaches_what_can_be_read_at_once() {
    let (port, seen) = device().await;
    let config = settings(port, 1, "{ input = 9, channel = \"a\" }, { input = 12, channel = \"b\" }");
    let wants: Vec<ReadRange> = config.read.iter().map(|register| want(register).unwrap().0).collect();
    let (server, mut plan) = (Server::at("127.0.0.1", port), Plan::new(&wants));
    let mut requests = 0;
    for expected in [3, 2] {
        assert_eq!(plan.read(&server, 1).await, Ok(vec![(0, Ok(vec![9])), (1, Ok(vec![12]))]));
        let now = seen.requests.load(Ordering::Relaxed);
        assert_eq!(now - requests, expected, "one across the gap the first time, and then only its parts");
        requests = now;
    }
}

#[tokio::test]
async fn devices_behind_one_server_share_a_connection() {
    let (port, seen) = device().await;
    let one = |unit, channel: &str| settings(port, unit, &format!("{{ input = 5, channel = \"{channel}\" }}"));
    let words = first_words(vec![one(1, "here"), one(7, "gone")], &["here", "gone"]).await;
    assert_eq!(words, ["5".to_owned(), format!("127.0.0.1:{port}: the server gets no answer from device 7")]);
    assert_eq!(seen.connections.load(Ordering::Relaxed), 1);
}

#[test]
fn mistakes_in_the_settings_are_named() {
    use crate::config::sources::Source as _;
    let said = |read: &str| {
        let found = settings(1, 1, read).findings().into_iter().flatten().next();
        found.map(|(key, why)| format!("{key} {why}")).unwrap_or_default()
    };
    assert_eq!(said("{ input = 0, channel = \"a\", none = 0x8000, scale = 2 }"), "");
    for (read, part) in [
        ("", "read is missing"),
        ("{ input = 0 }", "without a channel"),
        ("{ channel = \"a\" }", "without its address"),
        ("{ input = 0, holding = 0, channel = \"a\" }", "both holding and input"),
        ("{ holding = 400001, channel = \"a\" }", "write holding = 0"),
        ("{ input = 65535, channel = \"a\", type = \"f32\" }", "last address is 65535"),
        ("{ coil = 1, channel = \"a\", type = \"f32\" }", "it is 0 or 1"),
        ("{ input = 0, channel = \"a\", scale = 0 }", "always be the same"),
        ("{ input = 0, channel = \"a\" }, { input = 1, channel = \"a\" }", "a twice"),
    ] {
        assert!(said(read).contains(part), "{read}: {}", said(read));
    }
    let named: ModbusSource = toml::from_str("every = \"5s\"").unwrap();
    assert_eq!(named.interval, crate::config::Span::secs(5), "it has two names");
    let doubts = settings(1, 1, "{ holding = 40011, channel = \"a\" }").doubts(std::path::Path::new(""));
    assert_eq!(doubts, [("read", "has holding 40011; if the manual says 40011, write holding = 10".to_owned())]);
    for (text, meant) in
        [("plc", ("plc", 502)), ("plc:1502", ("plc", 1502)), ("[::1]:1502", ("::1", 1502)), ("::1", ("::1", 502))]
    {
        assert_eq!(modbus::server(text), Ok((meant.0.to_owned(), meant.1)));
    }
    assert!(["", "http://plc", "plc:", "plc:0", "a b"].iter().all(|text| modbus::server(text).is_err()));
}
