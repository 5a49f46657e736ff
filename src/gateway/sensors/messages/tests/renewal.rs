//! When the value of a sensor that reports only changes gets a new time.
//!
//! Such a value is *renewed* while its device is online, unless a change may have been missed. Each step is a topic, a
//! payload, and the readings that it must yield; `WAIT` lets seconds pass instead.

use super::*;

const LEAK: &str = "sump/binary_sensor/leak/state";
const ONLINE: (&str, &str, &str) = ("sump/status", "online", "");

/// The quality of service with which a device publishes. A broker queues nothing at QoS 0.
#[derive(Clone, Copy, PartialEq)]
enum Qos {
    AtMostOnce,
    AtLeastOnce,
}

/// Whether the broker has kept the gateway's session, with the messages that it has queued.
#[derive(Clone, Copy, PartialEq)]
enum Session {
    Resumed,
    New,
}

fn reconnect(reader: &mut Reader, session: Session) {
    reader.feed.tracker().on_connected(None, session == Session::Resumed);
}

/// A reader that has heard a dry leak sensor, and has connected again since. The next messages are retained ones.
async fn reconnected(qos: Qos, session: Session) -> Reader {
    let delivery = Delivery { is_at_most_once: qos == Qos::AtMostOnce, ..Delivery::default() };
    let mut reader = Reader { delivery, ..Reader::new() };
    reader.expect(&[(LEAK, "OFF", "sump/leak 0")]).await;
    reconnect(&mut reader, session);
    Reader { is_retained: true, ..reader }
}

#[tokio::test]
async fn a_value_is_renewed_after_a_new_connection_only_if_changes_were_queued() {
    for (qos, session, renewed) in [
        (Qos::AtMostOnce, Session::Resumed, ""),
        (Qos::AtLeastOnce, Session::New, ""),
        (Qos::AtLeastOnce, Session::Resumed, "sump/leak 0"),
    ] {
        let mut reader = reconnected(qos, session).await;
        // A session that is resumed later does not bring back what was missed before.
        reconnect(&mut reader, Session::Resumed);
        reader.expect(&[ONLINE, (WAIT, "100", renewed)]).await;
    }
}

#[tokio::test]
async fn a_retained_state_counts_once_its_device_is_known_to_be_online() {
    // A retained state that differs from the last value puts that in doubt.
    for (state, until_online, value) in [("ON", "sump/leak bad", "sump/leak 1"), ("OFF", "", "sump/leak 0")] {
        let steps = [
            (LEAK, state, until_online),
            ("sump/status", "online", value),
            (WAIT, "100", value),
            ("sump/sensor/t/state", "4", ""),
        ];
        reconnected(Qos::AtMostOnce, Session::Resumed).await.expect(&steps).await;
    }
}

#[tokio::test]
async fn the_retained_state_of_an_offline_device_does_not_count_when_it_is_back() {
    let mut reader = reconnected(Qos::AtMostOnce, Session::Resumed).await;
    reader.expect(&[(LEAK, "ON", "sump/leak bad"), ("sump/status", "offline", "")]).await;
    reader.is_retained = false;
    reader.expect(&[ONLINE, (WAIT, "100", "")]).await;
}

#[tokio::test]
async fn a_retained_state_replaces_no_newer_live_value() {
    let mut reader = Reader::new();
    reader.expect(&[ONLINE, (LEAK, "ON", "sump/leak 1")]).await;
    reader.is_retained = true;
    reader.expect(&[(LEAK, "OFF", "")]).await;
    reconnect(&mut reader, Session::Resumed);
    reader.expect(&[(LEAK, "OFF", "")]).await;
}

#[tokio::test]
async fn a_retained_zigbee_state_counts_only_as_a_change_of_a_device_that_is_itself_online() {
    let sink = "zigbee2mqtt/sink";
    let mut reader = Reader::new();
    reader
        .expect(&[(sink, r#"{"water_leak":false,"tamper":false,"t":4}"#, "sink/t 4, sink/tamper 0, sink/water_leak 0")])
        .await;
    reconnect(&mut reader, Session::Resumed);
    reader.is_retained = true;
    let steps = [
        ("zigbee2mqtt/bridge/state", "online", ""),
        (sink, r#"{"water_leak":true,"tamper":false,"t":5}"#, "sink/water_leak bad"),
        ("zigbee2mqtt/sink/availability", "online", "sink/water_leak 1"),
        (WAIT, "100", ""),
    ];
    reader.expect(&steps).await;
}

#[tokio::test]
async fn a_bluetooth_sensor_has_its_own_time_and_is_not_renewed_with_its_relay() {
    let mut reader = Reader::new();
    reader.readings("s/online", "true").await;
    // The relay passes on a reading that is ten minutes old, together with the state of its own input.
    let measured = reader.feed.now().as_millis() / 1000 - 600;
    let params =
        serde_json::json!({"bthomesensor:200": {"value": 4, "last_updated_ts": measured}, "input:0": {"state": true}});
    let readings = reader.readings("s/events/rpc", &format!(r#"{{"params":{params}}}"#)).await;
    assert_eq!(readings[0].1.time.as_millis(), measured * 1000);
    reader.expect(&[(WAIT, "100", "s/events/rpc/params/input_0/state 1")]).await;
}
