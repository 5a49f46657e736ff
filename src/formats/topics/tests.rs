use super::*;
use crate::Readings;
use crate::payload::Decoded;
use crate::profile::{Availability, Content, Envelope, Origin, Profiles, Transport};
use sensorctl_values::id::Channel;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// The content of a message.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Message {
    /// These readings of a device.
    Readings(String, Readings),
    /// This device does not answer its bridge.
    Gone(String),
    /// Nothing about sensors.
    Other,
}

/// A message as the built-in profiles read it.
///
/// # Errors
/// What is wrong with the message, if nothing of it can be read.
pub(crate) fn read(topic: &str, payload: &[u8], now: Wall) -> Result<Message, String> {
    let parsed = parse(topic, &crate::text::decode(payload)).map_err(|error| error.to_string());
    match Profiles::default().classify(&Envelope::new(Transport::Mqtt, topic), parsed.as_ref().unwrap_or(&Value::Null))
    {
        (Some(Availability { name, is_bridge: false, is_online: false }), _) => Ok(Message::Gone(name)),
        (_, Content::Data(origin)) => message(payload::all(&origin, &parsed?, now)),
        (_, Content::Ignored(..) | Content::Nothing) => Ok(Message::Other),
    }
}

fn message(decoded: Decoded) -> Result<Message, String> {
    let Decoded { device, values, refused, .. } = decoded;
    if values.is_empty() {
        return refused.into_iter().next().map_or(Ok(Message::Other), Err);
    }
    Ok(Message::Readings(device, values.into_iter().map(|value| (value.channel, value.reading)).collect()))
}

fn pick(picks: &[Pick], open: &[&str], topic: &str, payload: &[u8], now: Wall) -> Result<Message, String> {
    message(payload::pick(
        picks,
        open,
        &Origin::named(topic),
        topic,
        &parse(topic, &crate::text::decode(payload)).unwrap(),
        now,
    ))
}

fn render(message: Result<Message, String>) -> Vec<String> {
    let one = |(channel, reading): &(Channel, Reading)| {
        let value = reading.value.map_or_else(|| reading.quality.as_str().to_owned(), |value| value.to_string());
        format!("{channel} {value}{}", reading.unit.as_deref().unwrap_or_default())
    };
    match message {
        Ok(Message::Readings(_, readings)) => readings.iter().map(one).collect(),
        Ok(Message::Gone(device)) => vec![format!("{device} is gone")],
        Ok(Message::Other) => Vec::new(),
        Err(why) => vec![why],
    }
}

#[test]
fn devices_are_read_as_their_bridges_write_them() {
    for (topic, payload, expected) in [
        (
            "zigbee2mqtt/Living room/north",
            r#"{"temperature":21.4,"battery":86,"voltage":3005,"update":{"installed_version":3},"contact":true}"#,
            &[
                "Living_room/north/battery 86%",
                "Living_room/north/contact 1",
                "Living_room/north/temperature 21.4°C",
                "Living_room/north/voltage 3005mV",
            ][..],
        ),
        ("zigbee2mqtt/plug", r#"{"voltage":231}"#, &["plug/voltage 231V"]),
        ("zigbee2mqtt/bridge/info", r#"{"x":1}"#, &[]),
        ("zigbee2mqtt/lamp/set", r#"{"brightness":1}"#, &[]),
        ("zigbee2mqtt/lamp/availability", r#"{"state":"offline"}"#, &["lamp is gone"]),
        (
            "tele/attic/SENSOR",
            r#"{"Time":"2018-03-02T18:25:03","AM2301":{"Temperature":72.6},"TempUnit":"F"}"#,
            &["attic/am2301/temperature 72.6°F"],
        ),
        ("tele/attic/LWT", "Offline", &["attic is gone"]),
        ("tele/attic/LWT", "Online", &[]),
        ("pool/sensor/water/state", "21.4", &["pool/water 21.4"]),
        ("pool/sensor/water/state", "nan", &["pool/water bad"]),
        ("pool/binary_sensor/door/state", "ON", &["pool/door 1"]),
        (
            "rtl_433/garage/events",
            r#"{"time":"2026-05-04 10:00:00","model":"Bresser-3CH","id":7,"channel":1,"temperature_C":21.3,"wind_avg_km_h":4}"#,
            &["Bresser-3CH/7/1/temperature 21.3°C", "Bresser-3CH/7/1/wind_avg 4km/h"],
        ),
        ("lobby/temp", "21,5 °C", &["lobby/temp 21.5°C"]),
        ("lobby/note", "all is well", &[]),
        ("lobby", r#"{"a":{"b":[1],"c":2.5}}"#, &["lobby/a/b/0 1", "lobby/a/c 2.5"]),
    ] {
        assert_eq!(render(read(topic, payload.as_bytes(), Wall::from_millis(1))), expected, "{topic} {payload}");
    }
}

#[test]
fn anything_in_json_can_be_picked() {
    let open = matched("plant/+/data", "plant/hall 1/data").unwrap();
    assert_eq!(open, ["hall 1"]);
    let one = |path: &str| Pick { path: path.into(), channel: "{1}/temp".into(), unit: "°C".into() };
    let read = |path| render(pick(&[one(path)], &open, "t", br#"{"room":{"t":["21.5",3]}}"#, Wall::from_millis(1)));
    assert_eq!(read("room.t.0"), ["hall_1/temp 21.5°C"]);
    assert_eq!(read("room.x"), ["t has no \"room.x\""]);
    assert_eq!(read("room"), ["t: \"room\" is not a number"]);
}

#[test]
fn wildcards_capture_topic_levels() {
    for (filter, topic, open) in [
        ("a/#", "a/b/c", Some(vec!["b/c"])),
        ("a/#", "a", Some(vec![])),
        ("+/b/+", "a/b/c", Some(vec!["a", "c"])),
        ("+/b", "a/b/c", None),
        ("a/b", "a/b", Some(vec![])),
    ] {
        assert_eq!(matched(filter, topic), open, "{filter} {topic}");
    }
}

fn decoded(topic: &str, payload: &str) -> Decoded {
    let profiles = Profiles::default();
    let message = payload::parse(payload).unwrap();
    let (_, Content::Data(origin)) = profiles.classify(&Envelope::new(Transport::Mqtt, topic), &message) else {
        panic!("{topic} has no data")
    };
    payload::all(&origin, &message, NOW)
}

const NOW: Wall = Wall::from_millis(1_800_000_000_000);

#[test]
fn no_number_is_lost_or_gets_a_unit_that_nobody_gave_it() {
    for (topic, payload, expected) in [
        ("m", r#"{"current_A":5,"current_B":6,"current_C":7}"#, "m/current_A 5, m/current_B 6, m/current_C 7"),
        ("m", r#"{"current_C":7,"temp_C":3,"p_hPa":990}"#, "m/current_C 7, m/p 990hPa, m/temp 3°C"),
        ("m", r#"{"temp_C":10,"temp_F":50}"#, "m/temp_C 10°C, m/temp_F 50°F"),
        ("tele/m/SENSOR", r#"{"SML":{"Total_in":12.5}}"#, "m/sml/total_in 12.5"),
        ("tele/m/SENSOR", r#"{"A":{"Temperature":null}}"#, "m/a/temperature bad°C"),
        ("tele/m/SENSOR", r#"{"A":{"T":16.5},"B":{"T":nan},"C":{"T":-inf}}"#, "m/a/t 16.5, m/b/t bad, m/c/t bad"),
        ("tele/m/SENSOR", r#"{"ENERGY":{"Power":[24,67]}}"#, "m/energy/power/0 24W, m/energy/power/1 67W"),
        ("tele/m/SENSOR", r#"{"DS18B20-2":{"Id":"00A1","Temperature":5}}"#, "m/ds18b20-00a1/temperature 5°C"),
        ("m/tele/SENSOR", r#"{"A":{"Humidity":5}}"#, "m/tele/SENSOR/A/Humidity 5%"),
        ("m/tele/LWT", "Offline", "m is gone"),
        ("zigbee2mqtt/p", r#"{"state":"ON","noise":35,"mode":"eco"}"#, "p/noise 35, p/state 1"),
        ("zigbee2mqtt/trv/set/occupied_heating_setpoint", "25", ""),
        ("m", r#"{"h":"41.5","p":"3 bar","serial":"1234","code":"12AB"}"#, "m/h 41.5, m/p 3bar"),
        ("m", r#"[{"id":"b","t":1},{"id":"a","t":2}]"#, "m/b/t 1, m/a/t 2"),
        ("pump/status", r#"{"flow":11.2}"#, "pump/status/flow 11.2"),
        ("m", r#"{"a":,"b":[1,],"c":"x,}",}"#, "m/b/0 1"),
        ("m", "[INFO] started", ""),
        ("pump/status", "offline", "pump is gone"),
        ("m", r#"{"t":1"#, "m holds broken JSON: EOF while parsing an object at line 1 column 6"),
    ] {
        assert_eq!(render(read(topic, payload.as_bytes(), NOW)).join(", "), expected, "{topic} {payload}");
    }
}

#[test]
fn skipped_fields_are_listed_with_the_reason() {
    let skipped = decoded("m", r#"{"mode":"eco","sum":"1,234","t":1}"#).skipped;
    assert_eq!(skipped[0], ("m/mode".to_owned(), "it is not a number".to_owned()));
    assert!(skipped[1].1.contains("may mean"), "{skipped:?}");
    let list = |count: usize| decoded("m", &format!("{:?}", vec![1; count]));
    assert_eq!((list(250).values.len(), list(250).refused.len()), (250, 0));
    assert!(list(1001).refused[0].contains("more than 1000 numbers"));
    assert!(decoded("m", &format!("{}1{}", "[".repeat(12), "]".repeat(12))).refused[0].contains("deeper"));
}

#[test]
fn each_physical_sensor_has_one_identity() {
    let ids = |topic: &str, payload: &str| -> Vec<_> {
        decoded(topic, payload).values.into_iter().map(|value| value.reading.device.unwrap()).collect()
    };
    let probes = ids("tele/a/SENSOR", r#"{"AM2301":{"Temperature":1},"BME280":{"Temperature":2}}"#);
    assert_ne!(probes[0], probes[1]);
    let lora = |end| ids(&format!("application/{}/device/00aa00bb0000000{end}/event/up", "1".repeat(36)), r#"{"t":1}"#);
    assert_ne!(lora(1), lora(2));
    let ble = |receiver| ids(&format!("home/{receiver}/BTtoMQTT/A4C138AABBCC"), r#"{"tempc":20,"tempf":68}"#);
    assert_eq!(ble("hall"), ble("attic"));
    assert_eq!(ble("hall")[0], ble("hall")[1], "one thermometer in two units");
}

#[test]
fn a_time_in_the_message_counts_if_it_is_unambiguous() {
    let age = |topic, payload| NOW.millis_after(decoded(topic, payload).values[0].reading.time) / 1000;
    assert_eq!(age("m", r#"{"a":1,"time":"2027-01-15T07:59:00Z"}"#), 60);
    assert_eq!(age("m", r#"{"a":1,"timestamp":1799999990}"#), 10);
    assert_eq!(age("zigbee2mqtt/m", r#"{"a":1,"last_seen":1799999000000}"#), 1000);
    for other in [r#"{"a":1,"time":"2027-01-15T07:00:00"}"#, r#"{"a":1,"time":812}"#, r#"{"a":1,"ts":1900000000}"#] {
        assert_eq!(age("m", other), 0, "{other}");
    }
}

#[test]
fn a_pick_takes_the_keys_that_a_message_has() {
    let picks = ["t", "air.PM2.5"].map(|path| Pick { path: path.into(), channel: path.into(), unit: String::new() });
    assert_eq!(render(pick(&picks, &[], "m", br#"{"air":{"PM2.5":7},"x":nan}"#, NOW)), ["air.PM2.5 7"]);
    assert_eq!(render(pick(&picks, &[], "m", br#"{"t":null}"#, NOW)), ["t bad"]);
}
