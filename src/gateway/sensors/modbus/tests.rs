use std::sync::atomic::Ordering;

use tokio::sync::mpsc;
use tokio::time::timeout;

use super::*;
use crate::intake::Sensed;
use crate::sensors::mocks::{ModbusAnswer, ModbusServer};
use sensorctl_config::SourceConfig;
use sensorctl_runtime::clock::Clock;

/// A converter with device 1 behind it. That one has the registers 0 to 9 and 12, each of which holds its own address, and
/// gives this answer for others.
async fn converter(otherwise: fn() -> ModbusAnswer) -> ModbusServer {
    ModbusServer::start(move |unit, wanted| match wanted.clone().all(|address| matches!(address, 0..=9 | 12)) {
        _ if unit != 1 => ModbusAnswer::Exception(11),
        true => ModbusAnswer::Words(unit, wanted.collect()),
        false => otherwise(),
    })
    .await
}

async fn device() -> (u16, ModbusServer) {
    let server = converter(|| ModbusAnswer::Exception(2)).await;
    (server.port, server)
}

/// The device of these settings, and the plan for them.
fn planned(config: &ModbusSource) -> (Device, Plan) {
    let wants: Vec<ReadRange> = config.read.iter().map(|register| locate(register).unwrap().0).collect();
    (super::device(config).unwrap().0, Plan::new(&wants))
}

fn settings(port: u16, unit: u8, read: &str) -> ModbusSource {
    let text = format!("server = \"127.0.0.1:{port}\"\nunit = {unit}\ninterval = \"10ms\"\nread = [{read}]");
    toml::from_str(&text).unwrap()
}

/// Runs sources until each of these channels has a reading.
async fn first_words(sources: Vec<ModbusSource>, channels: &[&str]) -> Vec<String> {
    let (out, mut sensed) = mpsc::channel::<Sensed>(16);
    let sources: Vec<SourceConfig> = sources.into_iter().map(SourceConfig::Modbus).collect();
    let node = sensorctl_values::id::NodeId::new("gw-1").unwrap();
    let _running = crate::sensors::start(&sources, &node, Clock::default(), &out);
    let mut words = vec![None; channels.len()];
    let all = async {
        while words.contains(&None) {
            for (channel, reading) in sensed.recv().await.unwrap().readings {
                let index = channels.iter().position(|known| *known == channel.as_str()).unwrap();
                let unit = reading.unit.unwrap_or_default();
                let rendered = reading.value.map(|value| format!("{value}{unit}"));
                words[index].get_or_insert(rendered.or(reading.note).unwrap());
            }
        }
    };
    timeout(Duration::from_secs(30), all).await.expect("every channel speaks");
    words.into_iter().flatten().collect()
}

#[tokio::test]
async fn a_missing_register_does_not_fail_the_others() {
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
async fn the_plan_learns_which_registers_can_be_read_together() {
    let (port, seen) = device().await;
    let config = settings(port, 1, "{ input = 9, channel = \"a\" }, { input = 12, channel = \"b\" }");
    let (device, mut plan) = planned(&config);
    let mut requests = 0;
    for expected in [3, 2] {
        assert_eq!(plan.read(&device).await, Ok(vec![Ok(vec![9]), Ok(vec![12])]));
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

#[tokio::test]
async fn a_register_without_an_answer_discards_no_other_wherever_it_stands() {
    let server = converter(|| ModbusAnswer::Exception(11)).await;
    let read = "{ holding = 500, channel = 'a' }, { holding = 501, channel = 'b' }, { input = 9, channel = 'c' }, \
                { input = 10, channel = 'd' }, { input = 12, channel = 'e' }";
    let (device, mut plan) = planned(&settings(server.port, 1, read));
    let mut rounds = Vec::new();
    for _ in 0..6 {
        let answers = plan.read(&device).await.unwrap_or_default();
        rounds.push(answers.into_iter().map(|answer| answer.ok().map(|words| words[0])).collect::<Vec<_>>());
    }
    assert!(rounds[2..].iter().all(|round| *round == [None, None, Some(9), None, Some(12)]), "{rounds:?}");
}

#[tokio::test]
async fn a_request_ends_after_the_configured_timeout() {
    let server = converter(|| ModbusAnswer::Silence).await;
    let config = settings(server.port, 1, "{ input = 500, channel = 'a' }");
    let (device, mut plan) = planned(&ModbusSource { timeout: sensorctl_config::Span::millis(20), ..config });
    assert_eq!(plan.read(&device).await, Err(ReadError::Unreachable("device 1 does not answer in 0.02 s".to_owned())));
}

#[tokio::test]
async fn an_answer_of_another_device_or_of_another_length_is_no_reading() {
    for (unit, count, part) in [(3, 1, "another device"), (2, 10, "wrong length")] {
        let server = ModbusServer::start(move |_, _| ModbusAnswer::Words(unit, vec![333; count])).await;
        let words = first_words(vec![settings(server.port, 2, "{ holding = 0, channel = 'a' }")], &["a"]).await;
        assert!(words[0].contains(part), "{words:?}");
    }
}

#[tokio::test]
async fn requests_keep_the_pause_of_the_settings() {
    let (port, _server) = device().await;
    let config = settings(port, 1, "{ input = 0, channel = 'a' }, { holding = 0, channel = 'b' }");
    let pause = sensorctl_config::Span::millis(30);
    let (device, mut plan) = planned(&ModbusSource { pause, connect_pause: pause, ..config });
    let began = tokio::time::Instant::now();
    assert_eq!(plan.read(&device).await, Ok(vec![Ok(vec![0]); 2]));
    assert!(began.elapsed() >= 2 * pause.0);
}

#[test]
fn gateways_know_a_sensor_by_its_address_whatever_they_call_it() {
    let sensor = |text: &str, register: &str| {
        let config: ModbusSource = toml::from_str(&format!("{text}\nread = [{register}]")).unwrap();
        let identity = super::device(&config).unwrap().1;
        ConfiguredRegisters::new(&config.read, &identity).failed("", Wall::default()).remove(0).1.device.unwrap()
    };
    let one = sensor("server = 'plc'", "{ input = 1, channel = 'a' }");
    assert_eq!(one, sensor("server = 'PLC:502'", "{ input = 1, channel = 'b' }"));
    assert_ne!(one, sensor("server = 'plc'", "{ input = 2, channel = 'a' }"));
    assert_ne!(one, sensor("server = 'plc'\nunit = 2", "{ input = 1, channel = 'a' }"));
    assert_ne!(one, sensor("server = 'plc'\ndevice = 'other site'", "{ input = 1, channel = 'a' }"));
}

#[test]
fn mistakes_in_the_settings_are_named() {
    use sensorctl_config::sources::Source as _;
    let rendered = |read: &str| {
        let found = settings(1, 1, read).findings().into_iter().flatten().next();
        found.map(|(key, why)| format!("{key} {why}")).unwrap_or_default()
    };

    assert_eq!(rendered("{ input = 0, channel = \"a\", none = 0x8000, scale = 2 }"), "");
    for (read, part) in [
        ("", "read is missing"),
        ("{ input = 0 }", "without a channel"),
        ("{ channel = \"a\" }", "without its address"),
        ("{ input = 0, holding = 0, channel = \"a\" }", "both holding and input"),
        ("{ holding = 400001, channel = \"a\" }", "write holding = 0"),
        ("{ input = 65535, channel = \"a\", type = \"f32\" }", "last address is 65535"),
        ("{ coil = 1, channel = \"a\", type = \"f32\" }", "it is 0 or 1"),
        ("{ input = 0, channel = \"a\", bit = 16 }", "has bits 0 to 15"),
        ("{ input = 0, channel = \"a\", scale = 0 }", "always be the same"),
        ("{ input = 0, channel = \"a\" }, { input = 1, channel = \"a\" }", "a twice"),
    ] {
        assert!(rendered(read).contains(part), "{read}: {}", rendered(read));
    }

    let named: ModbusSource = toml::from_str("every = \"5s\"").unwrap();
    assert_eq!(named.interval, sensorctl_config::Span::secs(5), "it has two names");

    let warnings = settings(1, 1, "{ holding = 40011, channel = \"a\" }").doubts(std::path::Path::new(""));
    assert_eq!(
        warnings,
        [("read", "has holding 40011; if the manual counts from 40001, write holding = 10".to_owned())]
    );
    assert_eq!(settings(1, 1, "{ holding = 32080, channel = \"a\" }").doubts(std::path::Path::new("")), []);

    for (text, expected) in
        [("plc", ("plc", 502)), ("plc:1502", ("plc", 1502)), ("[::1]:1502", ("::1", 1502)), ("::1", ("::1", 502))]
    {
        assert_eq!(modbus::server(text), Ok((expected.0.to_owned(), expected.1)));
    }
    assert!(["", "http://plc", "plc:", "plc:0", "a b"].iter().all(|text| modbus::server(text).is_err()));
}
