//! Each `source add` of the manual, against devices that are played as the real ones start.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Output;
use std::sync::mpsc;
use std::thread;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::harness::{Cluster, free, signal};

const MANUAL: &str = include_str!("../../src/docs/devices.md");

#[test]
fn the_manual_has_no_other_command_than_these() {
    let commands = MANUAL.lines().filter_map(|line| line.strip_prefix("sensorctl source add "));
    let kinds: Vec<_> = commands.filter_map(|command| command.split(' ').next()).collect();
    assert_eq!(kinds, ["http", "mqtt", "mqtt-listener"]);
}

#[test]
fn a_shelly_gives_its_room_the_probe_and_not_its_inner_temperature() {
    let c = start();
    let page = json!({
        "switch:0": {"id": 0, "output": true, "apower": 8.9, "temperature": {"tC": 46.6, "tF": 115.9}},
        "temperature:100": {"id": 100, "tC": 11.5, "tF": 52.7}, "humidity:100": {"id": 100, "rh": 71.0},
        "sys": {"cfg_rev": 9, "ram_free": 140_000}, "wifi": {"rssi": -60},
    });
    succeeds(&add(&c, "http", "192.0.2.60", &serve(&page)));
    expect_room(&c, "cellar", &["humidity 71 of 1", "temperature 11.5 of 1"]);
    assert_eq!(members(&c, "cellar"), ["shelf/humidity_100/rh", "shelf/temperature_100/tC"]);
}

#[test]
#[ignore = "long"]
fn zigbee_thermometers_join_their_room_when_they_report_after_the_door() {
    let c = start();
    let broker = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = broker.local_addr().unwrap().to_string();
    let (subscribed, subscribers) = mpsc::channel();
    thread::spawn(move || {
        for mut link in broker.incoming().map(Result::unwrap) {
            accept_subscriber(&mut link, "zigbee2mqtt/#");
            let device =
                |name, property| json!({"friendly_name": name, "definition": {"exposes": [{"property": property}]}});
            let devices = json!([device("attic_door", "contact"), device("attic_north", "temperature")]);
            publish(&mut link, "zigbee2mqtt/bridge/devices", &devices, true);
            publish(&mut link, "zigbee2mqtt/attic_north", &json!({"temperature": 3.0}), true);
            publish(&mut link, "zigbee2mqtt/hall", &json!({"temperature": 18.0}), false);
            publish(
                &mut link,
                "zigbee2mqtt/attic_door",
                &json!({"contact": true, "battery": 90, "linkquality": 80}),
                false,
            );
            let _ = subscribed.send(link);
        }
    });
    succeeds(&add(&c, "mqtt", "192.0.2.5", &addr));
    let _of_trial = subscribers.recv().unwrap();
    let mut link = subscribers.recv().unwrap();
    for name in ["attic_north", "attic_bought_later"] {
        let state = json!({"temperature": 21.5, "device_temperature": 30, "battery": 90});
        publish(&mut link, &format!("zigbee2mqtt/{name}"), &state, false);
    }
    expect_room(&c, "attic", &["temperature 21.5 of 2"]);
    assert_eq!(members(&c, "attic"), ["attic_bought_later/temperature", "attic_north/temperature"]);
}

#[test]
fn a_tasmota_gives_its_room_the_measurement_and_not_the_copy_in_its_discovery() {
    let c = start();
    let addr = free(1).remove(0);
    let _device = thread::scope(|scope| {
        let adding = scope.spawn(|| add(&c, "mqtt-listener", "0.0.0.0:1883", &addr));
        let mut link = connect_device(&c, &addr);
        let config = json!({"t": "bench", "ft": "%prefix%/%topic%/", "btn": [0, 0], "dslp": 0});
        let sensors = |value| json!({"AM2301": {"Temperature": value, "Humidity": 61.0, "DewPoint": 5.0}, "ESP32": {"Temperature": 50.0}});
        publish(&mut link, "tasmota/discovery/0A/config", &config, true);
        publish(&mut link, "tasmota/discovery/0A/sensors", &json!({"sn": sensors(12.5), "ver": 1}), true);
        publish(&mut link, "plug/status/switch:0", &json!({"apower": 5.0, "temperature": {"tC": 40.0}}), false);
        publish(&mut link, "tele/bench/SENSOR", &sensors(30.5), false);
        succeeds(&adding.join().unwrap());
        link
    });
    expect_room(&c, "garage", &["humidity 61 of 1", "temperature 30.5 of 1"]);
    assert_eq!(members(&c, "garage"), ["bench/am2301/humidity", "bench/am2301/temperature"]);

    c.ok(&["forget", "bench/**"]);
    let past = c.json(&["fuse", "temperature", "--room", "garage", "--since", "1h", "--every", "1y"]);
    assert_eq!(past["estimates"][0]["sensors_max"], 30.5, "the chip stays out without its latest reading");
}

#[test]
fn sensors_in_several_places_are_listed_and_need_a_pattern() {
    let c = start();
    let sensor = |channel, name, temp| json!({"channel": channel, "name": name, "temp": temp, "unit": "C"});
    let addr = serve(&json!({"ch_aisle": [sensor("1", "Freezer", "-18.5"), sensor("2", "Garage", "10.5")]}));
    let command = ["source", "add", "http", &addr, "--name", "hub", "--room", "garage"];
    let printed = c.fails(1, &command);
    assert!(
        printed.contains("2  hub/ch_aisle/Garage/**  (temperature 10.5") && printed.contains("--channels"),
        "{printed}"
    );
    assert_eq!(members(&c, "garage"), [""; 0]);
    c.ok(&[&command[..], &["--channels", "hub/ch_aisle/Garage/**"]].concat());
    expect_room(&c, "garage", &["temperature 10.5 of 1"]);
}

#[test]
fn a_value_from_before_a_reload_is_suspended_and_resumed() {
    let c = start();
    let addr = free(1).remove(0);
    let file = c.dir("gw-1").join("node.toml");
    let text = std::fs::read_to_string(&file).unwrap();
    let listen = |topic: &str| {
        let source = format!("\n[[sources]]\nkind = 'mqtt-listener'\nlisten = '{addr}'\ntopics = ['{topic}']\n");
        std::fs::write(&file, format!("{text}{source}")).unwrap();
        c.ok(&["reload"]);
        connect_device(&c, &addr)
    };
    let shows = |value: Value| {
        let is_shown = || c.json(&["get", "pump/t"])["readings"].get(0).is_some_and(|row| row["value"] == value);
        c.until(&format!("pump/t is {value}"), || is_shown().then_some(()));
    };
    let mut link = listen("#");
    publish(&mut link, "pump/t", &json!(4.5), false);
    shows(json!(4.5));
    let mut link = listen("pump/#");
    publish(&mut link, "pump/status", &json!("offline"), false);
    shows(Value::Null);
    publish(&mut link, "pump/status", &json!("online"), false);
    shows(json!(4.5));
}

#[test]
#[ignore = "long"]
fn a_room_takes_one_shelly_once_and_a_valve_only_without_a_thermometer() {
    let c = start();
    let addr = free(1).remove(0);
    append(&c, &format!("[[sources]]\nkind = 'mqtt-listener'\nlisten = '{addr}'"));
    c.ok(&["reload"]);
    let mut link = connect_device(&c, &addr);
    let add = |room: &[&str]| c.run(&[&["source", "add", "mqtt-listener", &addr, "--room"], room].concat());
    let parts = json!({"temperature:0": {"tC": 23.5}, "humidity:0": {"rh": 60}});
    publish(&mut link, "shellyhtg3-1/events/rpc", &json!({"params": parts}), false);
    for (part, status) in parts.as_object().unwrap() {
        publish(&mut link, &format!("shellyhtg3-1/status/{part}"), status, false);
    }
    succeeds(&add(&["bath"]));
    expect_room(&c, "bath", &["humidity 60 of 1", "temperature 23.5 of 1"]);

    publish(&mut link, "zigbee2mqtt/Guest room valve", &json!({"local_temperature": 22.5}), false);
    succeeds(&add(&["guests", "--channels", "Guest room*/**"]));
    expect_room(&c, "guests", &["temperature 22.5 of 1"]);
    publish(&mut link, "zigbee2mqtt/Guest room wall", &json!({"temperature": 19.0}), false);
    expect_room(&c, "guests", &["temperature 19 of 1"]);

    publish(&mut link, "zigbee2mqtt/plug", &json!({"power": 5}), false);
    assert_eq!(add(&["empty", "--channels", "plug/**"]).status.code(), Some(3));
}

#[test]
fn a_retained_state_may_begin_an_alarm_and_ends_none() {
    let c = start();
    let broker = TcpListener::bind("127.0.0.1:0").unwrap();
    let alarms = "[[alarm]]\nname = 'wet'\nsensor = 'e/leak*'\nabove = 0.5\n[[alarm]]\nname = 'off'\nsensor = 'e/pump'\nbelow = 0.5";
    let names = ["leak1", "leak2", "pump", "unwatched"];
    let server = broker.local_addr().unwrap();
    let rules = c.dir("gw-1").with_extension("rules").display().to_string();
    std::fs::write(&rules, alarms).unwrap();
    c.ok(&["rules", "apply", &rules]);
    append(&c, &format!("[[sources]]\nkind = 'mqtt'\nserver = '{server}'\ntopics = ['e/#']"));
    let (subscribed, subscribers) = mpsc::channel();
    thread::spawn(move || {
        for mut link in broker.incoming().map(Result::unwrap) {
            accept_subscriber(&mut link, "e/#");
            let _ = subscribed.send(link);
        }
    });
    let mut links = Vec::new();
    for (states, expected) in
        [([0, 1, 0, 1], [0.0, 1.0, 0.0, 1.0].map(Some)), ([1, 0, 1, 0], [Some(1.0), None, None, Some(0.0)])]
    {
        c.ok(&["cluster", "restart", "gw-1"]);
        let mut link = c.until("the source subscribes", || subscribers.try_iter().last());
        for (name, state) in names.iter().zip(states) {
            publish(&mut link, &format!("e/binary_sensor/{name}/state"), &json!(state), true);
        }
        publish(&mut link, "e/status", &json!("online"), true);
        let value = |name| c.json(&["get", &format!("e/{name}")])["readings"][0]["value"].as_f64();
        c.until(&format!("the states are {expected:?}"), || (names.map(value) == expected).then_some(()));
        links.push(link);
    }
}

/// Appends settings to the gateway's file.
fn append(c: &Cluster, settings: &str) {
    let file = c.dir("gw-1").join("node.toml");
    std::fs::write(&file, format!("{}\n{settings}\n", std::fs::read_to_string(&file).unwrap())).unwrap();
}

#[test]
fn a_second_gateway_reads_the_same_device_and_no_other_of_that_name() {
    let c = Cluster::of(3).started();
    let page = json!({"temperature:100": {"id": 100, "tC": 11.5}});
    let (shared, other) = (serve(&page), serve(&page));
    let add =
        |node, addr| c.run(&["--node", node, "source", "add", "http", addr, "--name", "Kühlung", "--room", "cold"]);
    succeeds(&add("gw-1", &shared));
    for node in ["gw-2", "gw-3"] {
        c.until("the reading arrives", || c.json(&["get", "Kühlung/**", "--node", node])["readings"].get(0).map(drop));
    }

    succeeds(&add("gw-2", &shared));
    expect_room(&c, "cold", &["temperature 11.5 of 1"]);
    let refused = add("gw-3", &other);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("give this device another name"));
    assert_eq!(refused.status.code(), Some(1));
}

#[test]
fn a_source_is_removed_by_ctrl_c_and_by_its_name() {
    let c = start();
    let file = c.dir("gw-1").join("node.toml");
    let text = || std::fs::read_to_string(&file).unwrap();
    let runs = || c.json(&["sensors"]).to_string().contains("mqtt-listener");
    let before = text();
    let addr = free(1).remove(0);

    let mut adding = c.command(&["source", "add", "mqtt-listener", &addr]).spawn().unwrap();
    c.until("the source runs", || runs().then_some(()));
    signal(adding.id(), Signal::INT);
    assert_eq!(adding.wait().unwrap().code(), Some(130));
    assert_eq!((text(), runs()), (before.clone(), false));

    c.ok(&["source", "add", "mqtt-listener", &addr, "--name", "Küche", "--force", "--timeout", "0"]);
    assert!(c.fails(1, &["source", "rm", "küche"]).contains("Küche"));
    c.ok(&["source", "rm", "Küche"]);
    assert_eq!((text().trim_end(), runs()), (before.trim_end(), false));
}

#[test]
fn a_broker_that_refuses_the_login_leads_to_its_options() {
    let c = start();
    let broker = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = broker.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for mut link in broker.incoming().map(Result::unwrap) {
            // CONNACK with the return code for "not authorized".
            let _ = link.read(&mut [0; 1024]).and_then(|_| link.write_all(&[0x20, 2, 0, 5]));
        }
    });
    let printed = c.fails(3, &["source", "add", "mqtt", &addr, "--timeout", "5"]);
    assert!(printed.contains("refuses the login") && printed.contains("--password-file"), "{printed}");
    assert!(!printed.contains("runs the source"), "{printed}");

    let printed = c.fails(2, &["source", "add", "mqtt", &format!("mqtt://me:geheim@{addr}")]);
    assert!(printed.contains("--password-file") && !printed.contains("geheim"), "{printed}");
}

fn start() -> Cluster {
    let c = Cluster::of(1);
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    c
}

/// Runs the manual's command for a kind of source, with a local address in place of the one that it has.
fn add(c: &Cluster, kind: &str, in_manual: &str, addr: &str) -> Output {
    let line = MANUAL.lines().find(|line| line.starts_with(&format!("sensorctl source add {kind} "))).unwrap();
    assert!(line.contains(in_manual), "{line}");
    let command = line.split("  #").next().unwrap().replace(in_manual, addr).replace('\'', "");
    c.run(&command.split_whitespace().skip(1).collect::<Vec<_>>())
}

fn succeeds(output: &Output) {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Waits until a room has just these estimates.
fn expect_room(c: &Cluster, room: &str, expected: &[&str]) {
    c.until(&format!("{room} has {expected:?}"), || {
        let fused = c.json(&["fuse"]);
        let of_room = fused["estimates"].as_array()?.iter().filter(|it| it["group"] == room);
        let line = |it: &Value| Some(format!("{} {} of {}", it["quantity"].as_str()?, it["value"].as_f64()?, it["n"]));
        let mut lines: Vec<String> = of_room.map(line).collect::<Option<_>>()?;
        lines.sort();
        (lines == expected).then_some(())
    });
}

fn members(c: &Cluster, room: &str) -> Vec<String> {
    let mut link = TcpStream::connect(&c.apis[0]).unwrap();
    write!(link, "GET /v1/rules/members HTTP/1.0\r\nhost: {}\r\n\r\n", c.apis[0]).unwrap();
    let answer = std::io::read_to_string(link).unwrap();
    let answer: Value = serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap();
    let of_room = answer["members"].as_array().unwrap().iter().filter(|member| member["group"] == room);
    of_room.map(|member| member["channel"].as_str().unwrap().to_owned()).collect()
}

/// A device that answers each request with this page. Returns its address.
fn serve(page: &Value) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let answer = format!("HTTP/1.0 200 OK\r\n\r\n{page}");
    thread::spawn(move || {
        for mut link in listener.incoming().flatten() {
            let _ = link.read(&mut [0; 4096]).and_then(|_| link.write_all(answer.as_bytes()));
        }
    });
    addr
}

/// Connects to a listener as soon as it is open.
fn connect_device(c: &Cluster, addr: &str) -> TcpStream {
    let mut link = c.until("the source listens", || TcpStream::connect(addr).ok());
    send(&mut link, 0x10, &[&text("MQTT")[..], &[4, 2, 0, 0], &text("DVES_1")].concat());
    assert_eq!(receive(&mut link), (0x20, vec![0, 0]));
    link
}

/// The address of a broker that gives each subscriber of this topic one message, and keeps its connection alive.
pub(crate) fn broker(topic: &'static str, message: Value) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let serve_subscriber = move |mut link: TcpStream| {
        accept_subscriber(&mut link, topic);
        publish(&mut link, topic, &message, false);

        while link.peek(&mut [0]).is_ok_and(|count| count > 0) {
            let is_ping = receive(&mut link).0 == 0xC0;
            if is_ping {
                send(&mut link, 0xD0, &[]);
            }
        }
    };

    thread::spawn(move || {
        for link in listener.incoming().flatten() {
            let serve_subscriber = serve_subscriber.clone();
            thread::spawn(move || serve_subscriber(link));
        }
    });
    addr
}

/// Answers as a broker until the client has subscribed to `last`.
fn accept_subscriber(link: &mut TcpStream, last: &str) {
    assert_eq!(receive(link).0, 0x10);
    send(link, 0x20, &[0, 0]);
    loop {
        let (_, subscribe) = receive(link);
        send(link, 0x90, &[subscribe[0], subscribe[1], 0]);
        if subscribe[2..].starts_with(&text(last)) {
            return;
        }
    }
}

fn publish(link: &mut TcpStream, topic: &str, message: &Value, is_retained: bool) {
    send(link, 0x30 | u8::from(is_retained), &[text(topic), message.to_string().into_bytes()].concat());
}

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

/// Sends an MQTT packet of less than 16 KiB.
fn send(link: &mut TcpStream, kind: u8, body: &[u8]) {
    let length =
        if body.len() < 128 { vec![body.len() as u8] } else { vec![body.len() as u8 | 128, (body.len() >> 7) as u8] };
    link.write_all(&[&[kind], &length[..], body].concat()).unwrap();
}

/// Receives an MQTT packet of less than 128 bytes.
fn receive(link: &mut TcpStream) -> (u8, Vec<u8>) {
    let mut head = [0; 2];
    link.read_exact(&mut head).unwrap();
    let mut body = vec![0; head[1].into()];
    link.read_exact(&mut body).unwrap();
    (head[0], body)
}
