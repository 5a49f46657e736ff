use tokio::sync::mpsc;

use super::*;
use crate::formats::Readings;
use crate::intake::Sensed;
use crate::sensors::stand_ins::shown;
use sensorctl_runtime::clock::Clock;

/// A reader of all topics.
struct Reader {
    messages: Messages,
    feed: Feed,
    sensed: mpsc::Receiver<Sensed>,
    delivery: Delivery<'static>,
    is_retained: bool,
}

impl Reader {
    fn new() -> Self {
        let (out, sensed) = mpsc::channel(16);
        let messages = Messages::new(&["#".to_owned()], Vec::new(), Channels::default());
        let feed = Feed::new("mqtt", "mqtt", Clock::default(), out);
        Self { messages, feed, sensed, delivery: Delivery::default(), is_retained: false }
    }

    async fn readings(&mut self, topic: &str, payload: &str) -> Readings {
        let message = IncomingMessage { topic: topic.into(), payload: payload.into(), is_retained: self.is_retained };
        self.messages.take(&message, self.delivery, &self.feed).await;
        self.sensed.try_recv().map(|sensed| sensed.readings).unwrap_or_default()
    }

    /// Checks what comes of each message in turn.
    async fn expect(&mut self, steps: &[(&str, &str, &str)]) {
        for (topic, payload, expected) in steps {
            let readings = self.readings(topic, payload).await;
            let shown: Vec<_> =
                readings.iter().map(|(channel, reading)| format!("{channel} {}", shown(reading))).collect();
            assert_eq!(shown.join(", "), *expected, "{topic} {payload}");
        }
    }
}

#[tokio::test]
async fn a_value_that_becomes_null_or_a_text_is_bad_once() {
    let steps = [
        ("m", r#"{"a":1,"b":{"c":2},"never":null}"#, "m/a 1, m/b/c 2"),
        ("m", r#"{"a":"error","b":null}"#, "m/a bad, m/b/c bad"),
        ("m", r#"{"a":"error"}"#, ""),
        ("m", r#"{"a":3}"#, "m/a 3"),
    ];
    let mut reader = Reader::new();
    reader.expect(&steps).await;
    let status = reader.feed.status();
    assert!(status.ok && status.skipped.iter().any(|input| input.what == "m/a" && input.count == 2), "{status:?}");
}

#[tokio::test]
async fn a_probe_that_drops_out_is_bad_and_its_neighbour_keeps_its_channel() {
    let both = r#"{"DS18B20-1":{"Id":"A","Temperature":55},"DS18B20-2":{"Id":"B","Temperature":12}}"#;
    let steps = [
        ("tele/h/SENSOR", both, "h/ds18b20-a/temperature 55°C, h/ds18b20-b/temperature 12°C"),
        ("tele/h/SENSOR", r#"{"ENERGY":{"Power":1}}"#, "h/energy/power 1W"),
        (
            "tele/h/SENSOR",
            r#"{"DS18B20":{"Id":"B","Temperature":13}}"#,
            "h/ds18b20-b/temperature 13°C, h/ds18b20-a/temperature bad",
        ),
    ];
    Reader::new().expect(&steps).await;
}

#[tokio::test]
async fn the_cache_of_a_bridge_is_never_good() {
    let (fridge, hall, bridge) = ("zigbee2mqtt/fridge", "zigbee2mqtt/hall", "zigbee2mqtt/bridge/state");
    let steps = [
        (hall, r#"{"t":20}"#, "hall/t 20"),
        (bridge, r#"{"state":"offline"}"#, "hall/t bad"),
        (bridge, r#"{"state":"online"}"#, ""),
        (hall, r#"{"t":20}"#, ""),
        ("zigbee2mqtt/attic", r#"{"t":9}"#, "attic/t uncertain"),
        ("zigbee2mqtt/fridge/availability", "offline", ""),
        (fridge, r#"{"t":4}"#, ""),
        (fridge, r#"{"t":4}"#, ""),
        (fridge, r#"{"t":5}"#, "fridge/t 5"),
        (hall, r#"{"t":21}"#, "hall/t 21"),
    ];
    Reader::new().expect(&steps).await;
}

#[tokio::test]
async fn a_retained_message_is_no_reading_and_may_call_a_device_offline() {
    let mut reader = Reader::new();
    reader
        .expect(&[
            ("z/bridge/info", "{}", ""),
            ("z/a", r#"{"humidity":40}"#, "z/a/humidity 40%"),
            ("pump/t", "1", "pump/t 1"),
        ])
        .await;
    reader.is_retained = true;
    reader
        .expect(&[
            ("pump/t", "2", ""),
            ("pump/status", "offline", "pump/t bad"),
            ("z/a/availability", "offline", "z/a/humidity bad"),
        ])
        .await;
}

#[tokio::test]
async fn a_message_that_has_waited_is_uncertain_unless_it_has_a_time() {
    let mut reader = Reader { delivery: Delivery { is_late: true, client: None }, ..Reader::new() };
    reader.expect(&[("m", "1", "m uncertain"), ("m", r#"{"a":1,"time":"2024-01-01T00:00:00Z"}"#, "m/a 1")]).await;
}

#[tokio::test]
async fn names_that_become_one_channel_stay_apart() {
    let mut reader = Reader::new();
    let mut channels = Vec::new();
    for topic in ["hall 1/t", "hall_1/t", "hall 1/t", "hall_1/t"] {
        channels.push(reader.readings(topic, "1").await.remove(0).0.to_string());
    }
    assert!(channels[0] == "hall_1/t" && channels[1] != channels[0] && channels[1].ends_with("/t"), "{channels:?}");
    assert_eq!(channels[..2], channels[2..]);
}

#[tokio::test]
async fn devices_on_one_topic_or_with_one_name_stay_apart() {
    let mut reader = Reader::new();
    let mut channels = BTreeSet::new();
    for (topic, payload) in [
        ("attic", r#"{"device_id":"a","t":1}"#),
        ("attic", r#"{"device_id":"b","t":1}"#),
        ("attic", r#"{"device_id":"a","t":2}"#),
        ("zigbee2mqtt/attic", r#"{"t":1}"#),
        ("attic/sensor/t/state", "1"),
    ] {
        channels.insert(reader.readings(topic, payload).await.remove(0).0);
    }
    assert_eq!(channels.len(), 4, "{channels:?}");
}

#[tokio::test]
async fn values_that_state_the_same_time_do_not_replace_each_other() {
    let Reader { feed, mut sensed, .. } = Reader::new();
    let (mut channels, second) = (Channels::default(), 1_800_000_000);
    // The value, when it arrives, and the time that it gets, in milliseconds after the stated one.
    for (value, arrival, expected) in [(1, 100, 0), (1, 200, 0), (2, 300, 1), (3, 60_000, 60_000)] {
        let now = Wall::from_millis(second * 1000 + arrival);
        let message = serde_json::json!({"a": value, "ts": second});
        channels
            .send(payload::all(&Origin::named("m", Family::Unknown), &message, now), Sender::default(), now, &feed)
            .await;
        assert_eq!(sensed.recv().await.unwrap().readings[0].1.time.as_millis(), second * 1000 + expected);
    }
}

#[tokio::test]
async fn messages_that_come_at_once_get_times_of_their_own() {
    let mut reader = Reader::new();
    let mut times = BTreeSet::new();
    for _ in 0..100 {
        times.insert(reader.readings("m", "1").await[0].1.time);
    }
    assert_eq!(times.len(), 100);
}

#[tokio::test]
async fn a_full_source_says_so_until_a_channel_has_been_silent_for_an_hour() {
    let Reader { feed, sensed: _sensed, .. } = Reader::new();
    let mut channels = Channels::default();
    for (name, count, minute, is_ok) in [("cars", CHANNELS_MAX, 1, true), ("own", 1, 2, false), ("own", 1, 62, true)] {
        let now = Wall::from_millis(minute * 60_000);
        let decoded = payload::all(&Origin::named(name, Family::Unknown), &vec![1; count].into(), now);
        channels.send(decoded, Sender::default(), now, &feed).await;
        assert_eq!((feed.status().ok, feed.status().channels.len()), (is_ok, CHANNELS_MAX), "minute {minute}");
    }
}
