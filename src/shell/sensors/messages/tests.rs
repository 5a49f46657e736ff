use tokio::sync::mpsc;

use super::*;
use crate::formats::Readings;
use crate::intake::Sensed;
use crate::sensors::mocks::shown;
use crate::sensors::owners::{Claims, Owners};
use crate::sensors::tracker::Tracker;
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
        let messages = Messages::new(&["#".to_owned()], Vec::new(), Profiles::default(), Identity::worldwide("broker"));
        let feed = Feed::new("mqtt", "mqtt", Clock::default(), out);
        Self { messages, feed, sensed, delivery: Delivery::default(), is_retained: false }
    }

    async fn readings(&mut self, topic: &str, payload: &str) -> Readings {
        let message = IncomingMessage { topic: topic.into(), payload: payload.into(), is_retained: self.is_retained };
        self.messages.take(&message, self.delivery, &self.feed).await;
        std::iter::from_fn(|| self.sensed.try_recv().ok()).flat_map(|sensed| sensed.readings).collect()
    }

    /// Checks the readings that each message yields.
    async fn expect(&mut self, steps: &[(&str, &str, &str)]) {
        for (topic, payload, expected) in steps {
            let readings = self.readings(topic, payload).await;
            let rendered: Vec<_> =
                readings.iter().map(|(channel, reading)| format!("{channel} {}", shown(reading))).collect();
            assert_eq!(rendered.join(", "), *expected, "{topic} {payload}");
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
async fn colliding_names_get_distinct_channels() {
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
    let second = 1_800_000_000;
    // The value, when it arrives, and the time that it gets, in milliseconds after the stated one.
    for (value, arrival, expected) in [(1, 100, 0), (1, 200, 0), (2, 300, 1), (3, 60_000, 60_000)] {
        let now = Wall::from_millis(second * 1000 + arrival);
        let message = serde_json::json!({"a": value, "ts": second});
        feed.send_message(payload::all(&Origin::named("m"), &message, now), now).await;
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
    for (name, count, minute, is_ok) in [("cars", CHANNELS_MAX, 1, true), ("own", 1, 2, false), ("own", 1, 62, true)] {
        let now = Wall::from_millis(minute * 60_000);
        let decoded = payload::all(&Origin::named(name), &vec![1; count].into(), now);
        feed.send_message(decoded, now).await;
        assert_eq!((feed.status().ok, feed.status().channels.len()), (is_ok, CHANNELS_MAX), "minute {minute}");
    }
}

#[tokio::test]
async fn a_name_is_scoped_to_its_broker_and_a_bluetooth_address_is_global() {
    let mut here = Reader::new();
    let mut other_reader = Reader::new();
    other_reader.messages.broker = Identity::worldwide("another");
    other_reader.delivery.client = Some("receiver");
    for (topic, is_same) in [("zigbee2mqtt/fridge", false), ("hall/BTtoMQTT/A4C1", true)] {
        let one = here.readings(topic, r#"{"t":4}"#).await.remove(0).1;
        let other = other_reader.readings(topic, r#"{"t":4}"#).await.remove(0).1;
        assert_eq!(one.device == other.device, is_same, "{topic}");
        assert_eq!(one.interval_s, (!is_same).then_some(3600));
    }
}

#[tokio::test]
async fn the_last_probe_and_a_dead_plug_are_missed_and_a_sleeping_sensor_is_not() {
    let steps = [
        ("tele/h/SENSOR", r#"{"DS":{"Id":"A","T":5},"E":{"P":1}}"#, "h/ds-a/t 5, h/e/p 1"),
        ("tele/h/SENSOR", r#"{"E":{"P":2}}"#, "h/e/p 2, h/ds-a/t bad"),
        ("plug/status/switch:0", r#"{"apower":1200}"#, "plug/status/switch_0/apower 1200W"),
        ("plug/online", "false", "plug/status/switch_0/apower bad, plug/online 0"),
        ("shellyhtg3-1/status/humidity:0", r#"{"rh":40}"#, "shellyhtg3-1/status/humidity_0/rh 40%"),
        ("shellyhtg3-1/online", "false", "shellyhtg3-1/online 0"),
    ];
    Reader::new().expect(&steps).await;
}

#[tokio::test]
async fn a_list_of_another_length_gives_no_values_under_old_names_even_after_a_restart() {
    let mut before = Reader::new();
    before.expect(&[("m", "[1,2]", "m/0 1, m/1 2")]).await;
    let stored = before.feed.tracker().take_changed().unwrap();
    let mut reader = Reader::new();
    *reader.feed.tracker() =
        Tracker::restore(serde_json::from_slice(&stored).unwrap(), Claims::default(), reader.feed.now());
    let moved = crate::formats::names::beside(&"m/0".parse().unwrap(), "m/0[1]");
    reader
        .expect(&[
            ("m", "[2]", &format!("{moved} 2, m/0 bad, m/1 bad")),
            ("m", "[1,2]", &format!("m/0 1, m/1 2, {moved} bad")),
        ])
        .await;
}

#[tokio::test]
async fn a_pick_by_a_field_follows_its_entry_and_one_by_position_fails() {
    let mut reader = Reader::new();
    let pick = |(path, channel): (&str, &str)| Pick { path: path.into(), channel: channel.into(), unit: String::new() };
    reader.messages.picks = [("k=b.v", "b"), ("0.v", "first"), ("1.v", "second")].map(pick).into();
    let steps = [
        ("m", r#"[{"k":"a","v":1},{"k":"b","v":2}]"#, "b 2, first 1, second 2"),
        ("m", r#"[{"k":"b","v":3}]"#, "b 3, first bad, second bad"),
    ];
    reader.expect(&steps).await;
}

#[tokio::test]
async fn a_channel_of_a_released_version_stays_with_the_first_device_on_its_topic() {
    let stored = r#"{"m/t":{"device":"m","bridge":null,"named":"m/t","sensor":"m/t","vote":"m/t","unit":null,"is_listed":false}}"#;
    let mut reader = Reader::new();
    *reader.feed.tracker() =
        Tracker::restore(serde_json::from_str(stored).unwrap(), Claims::default(), reader.feed.now());
    reader.expect(&[("m", r#"{"id":"fridge","t":4}"#, "m/t 4")]).await;
    assert_ne!(reader.readings("m", r#"{"id":"oven","t":180}"#).await[0].0.as_str(), "m/t");
}

#[tokio::test]
async fn announcements_give_units_and_say_what_is_offline() {
    let device = r#"{"~":"homeassistant/x","stat_t":"~/s","avty":[{"t":"link","pl_not_avail":"down"}],
        "cmps":{"p":{"p":"sensor","unit_of_meas":"W","val_tpl":"{{ value_json.p }}"}}}"#;
    let steps = [
        ("homeassistant/device/x/config", device, ""),
        ("homeassistant/x/s", r#"{"p":5}"#, "homeassistant/x/s/p 5W"),
        ("link", "down", "homeassistant/x/s/p bad"),
        ("homeassistant/x/s", r#"{"p":5}"#, "homeassistant/x/s/p bad"),
        ("link", "up", ""),
        ("homeassistant/x/s", r#"{"p":6}"#, "homeassistant/x/s/p 6W"),
        ("homie/a/n/t/$unit", "°C", ""),
        ("homie/a/n/t", "4", "homie/a/n/t 4°C"),
        ("homie/a/$state", "lost", "homie/a/n/t bad"),
        ("homie/5/b/$description", r#"{"nodes":{"n":{"properties":{"t":{"unit":"°F"}}}}}"#, ""),
        ("homie/5/b/n/t", "40", "homie/5/b/n/t 40°F"),
    ];
    Reader::new().expect(&steps).await;
}

#[tokio::test]
async fn numeric_ids_are_message_counters_until_one_repeats() {
    let mut reader = Reader::new();
    for (id, expected) in [(1, "4"), (1, "4"), (2, "4"), (1, "uncertain"), (2, "uncertain")] {
        assert_eq!(shown(&reader.readings("m", &format!(r#"{{"id":{id},"t":4}}"#)).await[1].1), expected);
    }
}

#[tokio::test]
async fn two_sources_share_a_channel_only_for_the_same_sensor() {
    let owners = Owners::default();
    let mut running = Vec::new();
    for (source, broker, is_shared) in [("a", "one", true), ("b", "other", false), ("c", "one", true)] {
        let mut reader = Reader::new();
        reader.messages.broker = Identity::worldwide(broker);
        *reader.feed.tracker() =
            Tracker::restore(BTreeMap::new(), Claims::new(owners.clone(), source), reader.feed.now());
        assert_eq!(reader.readings("fridge/t", "4").await[0].0.as_str() == "fridge/t", is_shared, "{source}");
        running.push(reader);
    }
}

#[tokio::test]
async fn announcements_survive_a_restart_and_a_renamed_device_leaves_its_channels() {
    let list = "zigbee2mqtt/bridge/devices";
    let mut before = Reader::new();
    before.expect(&[("a/t/$unit", "K", ""), (list, r#"[{"ieee_address":"1","friendly_name":"old"}]"#, "")]).await;
    let mut reader = Reader::new();
    *reader.feed.announced() = serde_json::from_slice(&before.feed.announced().take_changed().unwrap()).unwrap();
    let steps = [
        ("a/t", "4", "a/t 4K"),
        ("zigbee2mqtt/old", r#"{"t":4}"#, "old/t 4"),
        (list, r#"[{"ieee_address":"1","friendly_name":"new"}]"#, "old/t bad"),
    ];
    reader.expect(&steps).await;
}

#[tokio::test]
async fn a_position_fails_when_its_entry_has_another_type_or_gets_a_name() {
    for changed in [r#"[{"type":"hum","v":50}]"#, r#"[{"name":"x","v":50}]"#] {
        let mut reader = Reader::new();
        reader.expect(&[("m", r#"[{"type":"temp","v":20}]"#, "m/0/v 20")]).await;
        let (channel, reading) = reader.readings("m", changed).await.remove(1);
        assert_eq!((channel.as_str(), reading.value), ("m/0/v", None));
    }
}
