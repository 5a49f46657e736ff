//! Runs the examples of the manual's page on devices, with mocks in place of their addresses.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use axum::Router;
use axum::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse as _;
use rumqttc::mqttbytes::QoS;
use rumqttc::mqttbytes::v4::Connect;
use rustix::fs::{Mode, OFlags};
use tempfile::tempdir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_serial::{SerialPort as _, SerialStream};

use crate::gateway::Gateway;
use crate::sensors::mocks::{ModbusAnswer, ModbusServer, MqttPeer, Running, TIMEOUT, connect, free_address, port};
use sensorctl_config::{NodeConfig, Overrides};
use sensorctl_formats::names::digest;
use sensorctl_runtime::task;

const MANUAL: &str = include_str!("../../docs/devices.md");

/// The example that contains a text, with that text replaced.
fn example(text: &str, instead: &str) -> String {
    let mut examples = MANUAL.split("```toml\n").skip(1).filter_map(|rest| rest.split("```").next());
    examples.find(|example| example.contains(text)).expect("the manual has it").replace(text, instead)
}

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

/// The answer to a request.
async fn request(addr: &str, head: &str, body: &str) -> String {
    let (mut stream, mut answer) = (connect(addr).await, String::new());
    let request =
        format!("{head}\r\nhost: {addr}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

#[tokio::test]
async fn a_rule_gives_its_unit_to_readings_of_the_api_and_of_sources() {
    let ((_api, api), (_port, addr)) = (free_address(), free_address());
    let node = format!(
        "[node]\nlisten = '127.0.0.1:0'\napi = '{api}'\ndata_dir = ':memory:'\n[cluster.voters]\nmain = ['gw-1']\n"
    );
    let text = node + &example("[[units]]", "[[units]]") + &example("0.0.0.0:1883", &addr);
    let _gateway =
        Gateway::start(NodeConfig::parse(&text, "node.toml", &Overrides::default()).unwrap(), None).await.unwrap();
    assert!(request(&api, "POST /write?db=home HTTP/1.1", "cpu,host=a temp=40").await.contains(" 204 "));
    let (mut device, _) = MqttPeer::connect(&addr, Connect::new("shelly")).await;
    device.publish("shelly/hall", r#"{"tC":21,"tF":69.8}"#, QoS::AtLeastOnce).await;
    device.next().await.expect("it is acknowledged");
    let stored = request(&api, "GET /v1/readings?pattern=** HTTP/1.1", "").await;
    assert_eq!((stored.matches("°C").count(), stored.contains("69.8")), (2, true), "{stored}");
}

#[tokio::test]
async fn the_mqtt_messages_of_the_table_become_its_channels() {
    let (dir, (broker, addr)) = (tempdir().unwrap(), port().await);
    let mut source = Running::start(&dir, &example("192.0.2.5\"", &format!("{addr}\"")));
    let (mut broker, _) = MqttPeer::accept(&broker, false).await;
    broker.grant("rtl_433/+/events", "").await;
    let table = MANUAL.split("| device | publishes | becomes |").nth(1).unwrap().lines().skip(2).take(5);
    for (topic, payload) in table.filter_map(|row| row.split('`').nth(1)?.split_once(' ')) {
        broker.publish(topic, payload, QoS::AtMostOnce).await;
    }
    let expected = [
        "attic/temperature 21.4°C",
        "attic/battery 86%",
        "attic/am2301/temperature 22.6°C",
        "tank/ds18b20-0316a2/temperature 55°C",
        "attic/water 21.4",
        "Bresser-3CH/7/temperature 21.3°C",
    ];
    source.expect(&expected).await;
}

#[tokio::test]
async fn a_modbus_device_is_read_with_scales_and_bits() {
    let words: [(u16, i16); 5] = [(0, -55), (10, 1250), (20, 23456), (21, -2), (22, 0b1000)];
    let register = move |address| words.iter().find(|(at, _)| *at == address).map_or(0, |(_, word)| *word as u16);
    let server =
        ModbusServer::start(move |unit, wanted| ModbusAnswer::Words(unit, wanted.map(register).collect())).await;
    let dir = tempdir().unwrap();
    let mut source = Running::start(&dir, &example("192.0.2.30", &format!("127.0.0.1:{}", server.port)));
    source.expect(&["boiler/temp -5.5°C", "boiler/power 1250W", "boiler/flow 234.56l/min", "boiler/burner 1"]).await;
}

#[tokio::test]
async fn a_meter_is_read_on_a_serial_port() {
    let (mut line, mut port) = SerialStream::pair().unwrap();
    let path = port.name().unwrap();
    // The line stays up, and the port is not locked.
    port.set_exclusive(false).unwrap();
    let _held = rustix::fs::open(&path, OFlags::RDONLY | OFlags::NOCTTY | OFlags::CLOEXEC, Mode::empty()).unwrap();
    drop(port);
    let dir = tempdir().unwrap();
    let mut source = Running::start(&dir, &example("/dev/ttyUSB0", &path));
    let mut request = [0; 8];
    tokio::time::timeout(TIMEOUT, line.read_exact(&mut request)).await.unwrap().unwrap();
    assert_eq!(request, [2, 4, 0, 0, 0, 2, 0x71, 0xF8]);
    line.write_all(&[2, 4, 4, 0x43, 0x66, 0x80, 0, 0x5C, 0xDF]).await.unwrap();
    source.expect(&["meter/voltage 230.5V"]).await;
}

#[tokio::test]
async fn an_echo_is_ignored_and_an_answer_for_another_client_fails_the_device() {
    let dir = tempdir().unwrap();
    let (converter, addr) = port().await;
    let server = format!("server = '{addr}'\nframing = 'rtu'\ninterval = '10ms'\ntimeout = '1m'");
    let mut source = Running::start(&dir, &example("serial = \"/dev/ttyUSB0\"", &server));
    let (mut line, _) = converter.accept().await.unwrap();
    let answer = [2, 4, 4, 0x43, 0x66, 0x80, 0, 0x5C, 0xDF];
    let mut request = [0; 8];
    line.read_exact(&mut request).await.unwrap();
    line.write_all(&[&request[..], &answer].concat()).await.unwrap();
    source.expect(&["meter/voltage 230.5V"]).await;
    line.read_exact(&mut request).await.unwrap();
    line.write_all(&answer.repeat(2)).await.unwrap();
    source.expect(&["meter/voltage bad"]).await;
    assert!(source.status(|status| !status.ok).await.error.unwrap().contains("another client"));
}

#[tokio::test]
async fn sunspec_models_are_found() {
    let (mut common, mut inverter) = ([0; 66], [0x8000; 50]);
    common[48..52].copy_from_slice(&[0x3745, 0x3132, 0x3334, 0x3536]);
    (inverter[12], inverter[13]) = (23456, -2_i16 as u16);
    let map = [&[0x5375, 0x6E53, 1, 66][..], &common, &[64_001, 1, 0, 103, 50], &inverter, &[0xFFFF, 0]].concat();
    let server = ModbusServer::start(move |unit, wanted| {
        let words = wanted.map(|address| map.get(usize::from(address.checked_sub(50_000)?)).copied());
        words.collect::<Option<_>>().map_or(ModbusAnswer::Exception(2), |words| ModbusAnswer::Words(unit, words))
    });
    let dir = tempdir().unwrap();
    let mut source = Running::start(&dir, &example("192.0.2.31", &format!("127.0.0.1:{}", server.await.port)));
    source.expect(&["roof/7E123456/inverter/W 234.56W"]).await;
    assert_eq!(source.status(|status| status.ok).await.skipped[0].what, "SunSpec model 64001");
}

#[tokio::test]
async fn json_is_polled_with_a_login_and_vanished_fields_become_bad() {
    let (dir, (listener, addr)) = (tempdir().unwrap(), port().await);
    let (change, page) = tokio::sync::watch::channel(r#"{"switch:0":{"apower":8.9,"temperature":{"tC":41.5}}}"#);
    let device = async move |headers: HeaderMap| match headers.get(AUTHORIZATION) {
        Some(login) if login.as_bytes().starts_with(b"Digest username=\"admin\"") => page.borrow().into_response(),
        _ => (StatusCode::UNAUTHORIZED, [(WWW_AUTHENTICATE, "Digest realm=\"s\", nonce=\"1\", algorithm=SHA-256")])
            .into_response(),
    };
    task::spawn(async { axum::serve(listener, Router::new().fallback(device)).await });
    write(&dir.path().join("shelly.secret"), "pw");
    let mut source = Running::start(&dir, &(example("192.0.2.60", &addr) + "interval = '10ms'"));
    source.expect(&["plug/power 8.9W", "plug/temp 41.5°C"]).await;
    change.send_replace(r#"{"switch:0":{"apower":9}}"#);
    source.expect(&["plug/power 9W", "plug/temp bad"]).await;
    assert!(source.status(|status| !status.ok).await.error.unwrap().contains("tC\" of the page is missing"));
    change.send_replace("<html>");
    source.expect(&["plug/power bad"]).await;
}

#[tokio::test]
async fn an_exporter_is_scraped() {
    let (dir, (listener, addr)) = (tempdir().unwrap(), port().await);
    let page = async || "node_hwmon_temp_celsius{chip=\"cpu\",sensor=\"temp1\"} 45\n";
    task::spawn(async move { axum::serve(listener, Router::new().fallback(page)).await });
    let mut source = Running::start(&dir, &example("192.0.2.40:9100", &addr));
    source.expect(&["office/node_hwmon_temp_celsius/cpu/temp1 45°C"]).await;
}

#[tokio::test]
async fn one_wire_probes_keep_their_channels_when_one_drops_out() {
    let dir = tempdir().unwrap();
    let probe = |serial: &str| dir.path().join("bus/w1/devices").join(serial);
    for (index, (serial, value)) in [("28-0301a2791321", 23_125), ("28-0301a279e7d9", 4000)].into_iter().enumerate() {
        write(&probe(serial).join("w1_slave"), &format!("72 01 4b 46 7f ff 0e 10 57 : crc=57 YES\n72 01 t={value}\n"));
        let chip = dir.path().join(format!("class/hwmon/hwmon{index}"));
        write(&chip.join("name"), "w1_slave_temp");
        write(&chip.join("temp1_input"), &value.to_string());
        symlink(probe(serial), chip.join("device")).unwrap();
    }
    let settings = format!("root = {:?}\ninterval = '10ms'\n", dir.path());
    let w1 = example("\"w1\"", "\"w1\"");
    let mut source = Running::start(&dir, &format!("{w1}{settings}[[sources]]\nkind = 'hwmon'\n{settings}"));
    source.expect(&["w1/28-0301a2791321/temperature 23.125°C", "hwmon/w1_slave_temp/28-0301a279e7d9 4°C"]).await;
    fs::remove_dir_all(probe("28-0301a2791321")).unwrap();
    source.expect(&["w1/28-0301a2791321/temperature bad", "w1/28-0301a279e7d9/temperature 4°C"]).await;
}

#[tokio::test]
async fn iio_inputs_are_named_by_their_bus_address_and_scaled() {
    let dir = tempdir().unwrap();
    let device = dir.path().join("devices/i2c-1/1-0076/iio:device3");
    for (file, text) in [
        ("name", "bme280"),
        ("in_temp_input", "21370"),
        ("in_pressure_input", "101.5"),
        ("in_humidityrelative_input", "none"),
        ("in_voltage0_raw", "1000"),
        ("in_voltage0_offset", "24"),
        ("in_voltage_scale", "0.5"),
        ("in_current1_raw", "7"),
    ] {
        write(&device.join(file), text);
    }
    fs::create_dir_all(dir.path().join("bus/iio/devices")).unwrap();
    symlink(&device, dir.path().join("bus/iio/devices/iio:device3")).unwrap();
    let mut source = Running::start(&dir, &example("\"iio\"", &format!("'iio'\nroot = {:?}", dir.path())));
    let expected = ["temp 21.37°C", "pressure 1015hPa", "humidityrelative bad", "voltage0 0.512V", "current1 7"];
    source.expect(&expected.map(|rest| format!("iio/bme280/1-0076/{rest}")).each_ref().map(String::as_str)).await;
}

#[tokio::test]
async fn weather_stations_upload_in_both_protocols_and_browsers_do_not() {
    let (dir, (_port, addr)) = (tempdir().unwrap(), free_address());
    let mut source = Running::start(&dir, &example("0.0.0.0:7580", &addr));
    let ecowitt = async |form: &str| request(&addr, "POST  HTTP/1.1", &format!("PASSKEY=K&dateutc=now&{form}")).await;
    assert!(ecowitt("tempf=50.5&soilmoisture1=31").await.contains(" 200 "));
    assert!(ecowitt("tempf=51").await.contains(" 200 "));
    let [temp, soil] = ["tempf 51°F", "soilmoisture1 bad"].map(|rest| format!("weather/{}/{rest}", digest("K")));
    for head in
        ["GET /weatherstation/updateweatherstation.php?ID=roof&tempf=40 HTTP/1.1", "GET data/ID=shed&tempf=41 HTTP/1.0"]
    {
        assert!(request(&addr, head, "").await.contains("success"), "{head}");
    }
    assert!(
        request(&addr, "GET /?ID=roof&tempf=99 HTTP/1.1\r\nreferer: http://elsewhere/", "").await.contains(" 403 ")
    );
    source.expect(&[&temp, &soil, "weather/roof/tempf 40°F", "weather/shed/tempf 41°F"]).await;
}
