mod cache;
mod descriptions;
mod encodings;
mod renewal;
mod telegraf;
mod times;

use tokio::sync::mpsc;

use super::*;
use crate::intake::Sensed;
use crate::sensors::mocks::shown;
use crate::sensors::owners::{Claims, Owners};
use sensorctl_formats::Readings;
use sensorctl_runtime::clock::Clock;
use sensorctl_values::reading::Quality;
use sensorctl_values::time::{Now, Wall};

const WAIT: &str = "(wait)";

/// A reader of all topics.
struct Reader {
    messages: Messages,
    feed: Feed,
    sensed: mpsc::Receiver<Sensed>,
    delivery: Delivery<'static>,
    is_retained: bool,
    /// How far the time of reviews is ahead of the clock.
    waited: Duration,
    /// How far the arrival of messages is ahead of the monotonic clock.
    ahead: Duration,
}

impl Reader {
    fn new() -> Self {
        let (out, sensed) = mpsc::channel(2048);
        let messages = Messages::new(&["#".to_owned()], Vec::new(), Profiles::default(), Identity::worldwide("broker"));
        let feed = Feed::new("mqtt", "mqtt", Clock::default(), out);
        Self {
            messages,
            feed,
            sensed,
            delivery: Delivery::default(),
            is_retained: false,
            waited: Duration::ZERO,
            ahead: Duration::ZERO,
        }
    }

    /// A new reader with the stored channels of this one.
    fn restarted(&self) -> Self {
        self.restarted_without(&[])
    }

    /// The same, from a file that was stored without these fields.
    fn restarted_without(&self, fields: &[&str]) -> Self {
        self.feed.tracker().mark_changed();
        let mut stored: Value = serde_json::from_slice(&self.feed.tracker().take_changed().unwrap()).unwrap();
        for sensor in stored.as_object_mut().unwrap().values_mut() {
            sensor.as_object_mut().unwrap().retain(|field, _| !fields.contains(&field.as_str()));
        }
        let reader = Self::new();
        *reader.feed.tracker() =
            Tracker::restore(serde_json::from_value(stored).unwrap(), Claims::default(), reader.feed.now());
        reader
    }

    async fn readings(&mut self, topic: &str, payload: &str) -> Readings {
        self.readings_of_bytes(topic, payload.as_bytes()).await
    }

    async fn readings_of_bytes(&mut self, topic: &str, payload: &[u8]) -> Readings {
        let message = IncomingMessage { topic: topic.into(), payload: payload.into(), is_retained: self.is_retained };
        self.messages.take_at(&message, self.delivery, self.now(self.ahead).mono, &self.feed).await;
        for message in self.messages.presence.take_retained(self.now(self.waited).mono) {
            retained::send(message, &self.feed).await;
        }
        let sent: Readings =
            std::iter::from_fn(|| self.sensed.try_recv().ok()).flat_map(|sensed| sensed.readings).collect();
        [sent, self.wait(1)].concat()
    }

    /// The readings of the reviews of so many seconds.
    fn wait(&mut self, seconds: u64) -> Readings {
        let start = self.waited;
        self.waited += Duration::from_secs(seconds);
        let mut readings = Readings::new();
        for second in 0..=seconds {
            let now = self.now(start + Duration::from_secs(second));
            readings.extend(self.messages.presence.review(&mut self.feed.tracker(), &self.feed.announced(), now));
        }
        readings
    }

    fn now(&self, ahead: Duration) -> Now {
        let mut now = self.feed.clocks();
        now.mono = now.mono + ahead;
        now.wall = now.wall + ahead;
        now
    }

    /// Checks the readings that each message yields. The topic `WAIT` lets its payload's seconds pass instead.
    async fn expect(&mut self, steps: &[(&str, &str, &str)]) {
        for (topic, payload, expected) in steps {
            let readings =
                if *topic == WAIT { self.wait(payload.parse().unwrap()) } else { self.readings(topic, payload).await };
            let rendered: Vec<_> =
                readings.iter().map(|(channel, reading)| format!("{channel} {}", shown(reading))).collect();
            assert_eq!(rendered.join(", "), *expected, "{topic} {payload}");
        }
    }
}

#[tokio::test]
async fn a_value_that_becomes_null_or_a_text_is_bad_in_the_first_two_reports() {
    let steps = [
        ("m", r#"{"a":1,"b":{"c":2},"never":null}"#, "m/a 1, m/b/c 2"),
        ("m", r#"{"a":"error","b":null}"#, "m/a bad, m/b/c bad"),
        ("m", r#"{"a":"error"}"#, "m/a bad"),
        ("m", r#"{"a":"error"}"#, ""),
        ("m", r#"{"a":3}"#, "m/a 3"),
    ];
    let mut reader = Reader::new();
    reader.expect(&steps).await;
    let status = reader.feed.status();
    assert!(status.ok && status.skipped.iter().any(|input| input.what == "m/a" && input.count == 3), "{status:?}");
}

#[tokio::test]
async fn a_failed_report_says_when_the_next_is_due_and_an_offline_device_does_not() {
    let mut reader = Reader::new();
    reader.readings("tele/h/SENSOR", r#"{"A":{"T":5}}"#).await;
    assert_eq!(reader.readings("tele/h/SENSOR", r#"{"A":{"T":null}}"#).await[0].1.retry_s, Some(300));
    let (_, offline) = reader.readings("tele/h/LWT", "Offline").await.remove(0);
    assert_eq!((offline.quality, offline.retry_s), (Quality::Bad, None));

    reader.readings("s/status/temperature:100", r#"{"tC":4}"#).await;
    let (_, on_change) = reader.readings("s/status/temperature:100", r#"{"tC":null}"#).await.remove(0);
    assert_eq!((on_change.quality, on_change.retry_s), (Quality::Bad, None));
}

#[tokio::test]
async fn only_the_first_failed_report_awaits_the_next() {
    let probes = |second: &str| format!(r#"{{"DS18B20-1":{{"Id":"A","Temperature":5}}{second}}}"#);
    let showing = |value: &str| probes(&format!(r#","DS18B20-2":{{"Id":"B","Temperature":{value}}}"#));
    for failed in [showing("null"), showing("85"), showing("-127"), probes("")] {
        let mut reader = Reader::new();
        for _ in 0..2 {
            for (message, retry_s) in [(&showing("4"), None), (&failed, Some(300)), (&failed, None)] {
                let readings = reader.readings("tele/h/SENSOR", message).await;
                let second = readings.iter().find(|(channel, _)| channel.as_str() == "h/ds18b20-b/temperature");
                assert_eq!(second.map(|(_, reading)| reading.retry_s), Some(retry_s), "{message}");
            }
        }
    }
}

#[tokio::test]
async fn without_a_stated_interval_the_next_report_is_due_after_the_last_pause() {
    let Reader { feed, mut sensed, .. } = Reader::new();
    for (second, value, retry_s) in [(1000, "4", None), (1060, "\"nan\"", Some(60))] {
        let now = Wall::from_millis(second * 1000);
        feed.send_message(payload::all(&Origin::named("m"), &value.parse().unwrap(), now), now).await;
        assert_eq!(sensed.recv().await.unwrap().readings[0].1.retry_s, retry_s);
    }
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
async fn the_cache_of_a_bridge_gives_no_new_good_reading() {
    let (fridge, hall, bridge) = ("zigbee2mqtt/fridge", "zigbee2mqtt/hall", "zigbee2mqtt/bridge/state");
    let steps = [
        (hall, r#"{"t":20}"#, "hall/t 20"),
        (bridge, r#"{"state":"offline"}"#, ""),
        (WAIT, "30", "hall/t bad"),
        (bridge, r#"{"state":"online"}"#, "hall/t 20"),
        (hall, r#"{"t":20}"#, ""),
        ("zigbee2mqtt/attic", r#"{"t":9}"#, "attic/t uncertain"),
        ("zigbee2mqtt/fridge/availability", "offline", ""),
        (fridge, r#"{"t":4}"#, "fridge/t uncertain, fridge/t bad"),
        (fridge, r#"{"t":4}"#, ""),
        (fridge, r#"{"t":5}"#, "fridge/t 5"),
        (hall, r#"{"t":21}"#, "hall/t 21"),
    ];
    Reader::new().expect(&steps).await;
}

#[tokio::test]
async fn after_the_start_of_a_bridge_a_first_message_is_good_only_with_a_later_time() {
    let (freezer, sink, bridge) = ("zigbee2mqtt/freezer", "zigbee2mqtt/sink", "zigbee2mqtt/bridge/state");
    let steps = [
        (freezer, r#"{"linkquality":9,"t":-19}"#, "freezer/linkquality 9, freezer/t -19"),
        (sink, r#"{"battery":90,"water_leak":false}"#, "sink/battery 90%, sink/water_leak 0"),
        (bridge, "online", ""),
        (freezer, r#"{"t":-19}"#, ""),
        (sink, r#"{"battery":90,"water_leak":true}"#, "sink/water_leak uncertain"),
        (bridge, "online", ""),
        (sink, r#"{"battery":90,"linkquality":null,"water_leak":false}"#, "sink/water_leak uncertain"),
        (freezer, r#"{"linkquality":8,"t":-19}"#, "freezer/linkquality uncertain"),
        (bridge, "online", ""),
        (freezer, r#"{"linkquality":null,"t":-19}"#, ""),
        (freezer, r#"{"linkquality":9,"t":-19}"#, "freezer/linkquality 9, freezer/t -19"),
    ];
    let mut reader = Reader::new();
    reader.expect(&steps).await;
    assert!(reader.feed.status().ok);

    reader.expect(&[(bridge, "online", "")]).await;
    // In the millisecond of the last reading, the report would be a repeat of it.
    let started = reader.feed.now();
    while reader.feed.now() <= started {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let seen = reader.feed.now();
    let report = format!(r#"{{"linkquality":9,"t":-19,"last_seen":{}}}"#, seen.as_millis());
    let (_, reading) = reader.readings(freezer, &report).await.remove(1);
    assert_eq!((reading.usable_value(), reading.time), (Some(-19.0), seen));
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
    let mut reader =
        Reader { delivery: Delivery { waited: Duration::from_secs(61), ..Delivery::default() }, ..Reader::new() };
    reader.expect(&[("m", "1", "m uncertain"), ("m", r#"{"a":1,"time":"2024-01-01T00:00:00Z"}"#, "m/a 1")]).await;
}

#[tokio::test]
async fn a_slow_sensor_is_good_after_a_reboot_and_uncertain_after_a_long_outage() {
    for (waited_s, expected) in [(180, "a/t 9"), (601, "a/t uncertain")] {
        let delivery = Delivery { waited: Duration::from_secs(waited_s), ..Delivery::default() };
        Reader { delivery, ..Reader::new() }.expect(&[("zigbee2mqtt/a", r#"{"t":9}"#, expected)]).await;
    }
}

#[tokio::test]
async fn a_queued_value_is_suspended_at_once_if_its_bridge_is_offline_and_resumed_with_its_mark() {
    let mut reader = Reader::new();
    reader.expect(&[("zigbee2mqtt/live", r#"{"t":4}"#, "live/t 4")]).await;
    reader.delivery.waited = Duration::from_secs(900);
    reader.expect(&[("zigbee2mqtt/queued", r#"{"t":9}"#, "queued/t uncertain")]).await;
    reader.messages.suspend_queued(&reader.feed).await;
    assert!(reader.sensed.is_empty());

    reader.expect(&[("zigbee2mqtt/bridge/state", "offline", "")]).await;
    reader.messages.suspend_queued(&reader.feed).await;
    let suspended = reader.sensed.try_recv().unwrap().readings;
    assert!(
        matches!(&suspended[..], [(channel, reading)] if channel.as_str() == "queued/t" && reading.value.is_none())
    );

    let (_, resumed) = reader.readings("zigbee2mqtt/bridge/state", "online").await.remove(0);
    assert_eq!((resumed.quality, resumed.queued_s), (Quality::Uncertain, Some(900)));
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
async fn a_profile_or_an_announcement_states_the_kind() {
    use sensorctl_values::reading::SeriesKind::{Amount, Counter};

    let mut reader = Reader::new();
    let config = r#"{"stat_t":"pv/sensor/day/state","unit_of_meas":"Wh","stat_cla":"total_increasing"}"#;
    reader.readings("homeassistant/sensor/pv/day/config", config).await;
    for (topic, payload, kind) in [
        ("pv/sensor/day/state", "5", Some(Counter)),
        ("tele/a/SENSOR", r#"{"ENERGY":{"Today":1.5}}"#, Some(Counter)),
        ("tele/b/SENSOR", r#"{"ENERGY":{"Yesterday":1.5}}"#, Some(Amount)),
        ("tele/c/SENSOR", r#"{"ENERGY":{"Total":1.5}}"#, None),
    ] {
        assert_eq!(reader.readings(topic, payload).await.remove(0).1.kind, kind, "{topic}");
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
        ("plug/online", "false", "plug/online 0, plug/status/switch_0/apower bad"),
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
    let moved = sensorctl_formats::names::beside(&"m/0".parse().unwrap(), "m/0[1]");
    reader
        .expect(&[
            ("m", "[2]", &format!("{moved} 2, m/0 bad, m/1 bad")),
            ("m", "[1,2]", &format!("m/0 1, m/1 2, {moved} bad")),
        ])
        .await;
}

#[tokio::test]
async fn a_value_from_before_an_outage_that_has_ended_is_not_resumed_after_a_restart() {
    let mut before = Reader::new();
    before.expect(&[("tele/h/SENSOR", r#"{"T":33}"#, "h/t 33"), ("tele/h/LWT", "Offline", "h/t bad")]).await;
    let during = before.feed.tracker().take_changed().unwrap();
    before.expect(&[("tele/h/SENSOR", r#"{"T":22}"#, "h/t 22")]).await;
    let after = before.feed.tracker().take_changed().unwrap();
    for (stored, resumed) in [(during, "h/t 33"), (after, "")] {
        let mut reader = Reader::new();
        *reader.feed.tracker() =
            Tracker::restore(serde_json::from_slice(&stored).unwrap(), Claims::default(), reader.feed.now());
        reader.expect(&[(WAIT, "5", resumed)]).await;
    }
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

#[tokio::test]
async fn a_reading_is_resumed_with_its_old_time_even_if_the_bridge_repeats_it() {
    let mut reader = Reader::new();
    let measured = reader.feed.now() - Duration::from_secs(600);
    let state = format!(r#"{{"t":4,"last_seen":{}}}"#, measured.as_millis());
    let bridge = "zigbee2mqtt/bridge/state";
    let steps = [
        ("zigbee2mqtt/cold", state.as_str(), "cold/t 4"),
        (bridge, "offline", ""),
        (WAIT, "20", ""),
        (bridge, "online", ""),
        (WAIT, "60", ""),
        (bridge, "offline", ""),
        (WAIT, "30", "cold/t bad"),
    ];
    reader.expect(&steps).await;
    let (_, resumed) = reader.readings("zigbee2mqtt/cold", &state).await.pop().unwrap();
    assert_eq!((resumed.value, resumed.time.millis_after(measured)), (Some(4.0), 2));
}

#[tokio::test]
async fn a_steady_value_is_repeated_only_while_its_device_is_online_and_it_has_not_expired() {
    let (status, value, bad) =
        ("s/status/temperature:100", "s/status/temperature_100/tC -18°C", "s/status/temperature_100/tC bad");
    let mut reader = Reader::new();
    reader.expect(&[(status, r#"{"tC":-18}"#, value), (WAIT, "100", "")]).await;
    reader.is_retained = true;
    let steps = [
        ("s/online", "true", value),
        (WAIT, "100", value),
        ("s/online", "false", bad),
        (WAIT, "300", ""),
        ("s/online", "true", value),
        (WAIT, "300", ""),
    ];
    reader.expect(&steps).await;
}

#[tokio::test]
async fn the_wills_of_a_broker_that_restarts_count_only_if_the_devices_stay_away() {
    let mut reader = Reader::new();
    reader.expect(&[("a/t", "1", "a/t 1"), ("b/t", "2", "b/t 2")]).await;
    reader.messages.presence.on_broker_lost(reader.now(reader.waited).mono);
    reader.expect(&[("a/status", "offline", ""), ("b/status", "offline", ""), (WAIT, "60", "")]).await;
    reader.messages.presence.on_broker_connected(reader.now(reader.waited).mono);
    reader.expect(&[(WAIT, "20", ""), ("a/status", "online", ""), (WAIT, "20", "b/t bad")]).await;
    reader.messages.presence.on_broker_lost(reader.now(reader.waited).mono);
    reader.expect(&[(WAIT, "300", "a/t bad")]).await;
    reader.messages.presence.on_broker_connected(reader.now(reader.waited).mono);
    reader.expect(&[(WAIT, "1", "a/t 1")]).await;
}

#[tokio::test]
async fn each_make_says_in_its_own_way_that_a_device_is_offline_or_sleeps() {
    let zwave = r#"{"state_topic":"zwave/n/air","value_template":"{{ value_json.value }}","availability":[
        {"topic":"zwave/n/status","payload_not_available":"false","value_template":"{{'true' if value_json.value else 'false'}}"},
        {"topic":"zwave/_CLIENTS/g/status","value_template":"{{'online' if value_json.value else 'offline'}}"}]}"#;
    let steps = [
        ("homeassistant/sensor/n/air/config", zwave, ""),
        ("zwave/n/air", r#"{"time":5,"value":21}"#, "zwave/n/air/value 21"),
        ("zwave/_CLIENTS/g/status", r#"{"value":false}"#, ""),
        ("zwave/_CLIENTS/g/status", r#"{"value":true}"#, ""),
        ("zwave/n/status", r#"{"value":false,"nodeId":2}"#, "zwave/n/air/value bad"),
        ("zigbee2mqtt/attic/temperature", "20", "attic/temperature 20"),
        ("zigbee2mqtt/attic/availability", "offline", "attic/temperature bad"),
        ("tasmota/discovery/0A/config", r#"{"t":"shed","ft":"%prefix%/%topic%/","dslp":1,"btn":[0,0]}"#, ""),
        ("tele/shed/SENSOR", r#"{"A":{"T":5}}"#, "shed/a/t 5"),
        ("tele/shed/LWT", "Offline", ""),
    ];
    Reader::new().expect(&steps).await;
}

#[tokio::test]
async fn the_shutdown_message_of_an_esphome_counts_only_if_it_is_announced() {
    for (availability, expected) in [("", ""), (r#","avty_t":"shed/status""#, "shed/t bad")] {
        let config = format!(r#"{{"stat_t":"shed/sensor/t/state","unit_of_meas":"K"{availability}}}"#);
        let steps = [
            ("homeassistant/sensor/shed/t/config", config.as_str(), ""),
            ("shed/sensor/t/state", "8", "shed/t 8K"),
            ("shed/status", "offline", expected),
        ];
        Reader::new().expect(&steps).await;
    }
}

#[tokio::test]
async fn only_what_a_bridge_lists_as_a_measurement_becomes_a_channel() {
    let devices = r#"[{"friendly_name":"a","definition":{"exposes":[
        {"property":"contact"},{"property":"temperature_calibration","unit":"°C","category":"config"}]}}]"#;
    let state = r#"{"contact":true,"elapsed":7,"humidity":40,"temperature_calibration":1}"#;
    let mut reader = Reader::new();
    reader
        .expect(&[("zigbee2mqtt/bridge/devices", devices, ""), ("zigbee2mqtt/a", state, "a/contact 1, a/humidity 40%")])
        .await;
    let skipped: Vec<_> = reader.feed.status().skipped.into_iter().map(|input| input.what).collect();
    assert_eq!(skipped, ["a/elapsed", "a/temperature_calibration"]);
    reader.messages.picks = vec![Pick { path: "elapsed".into(), channel: "elapsed".into(), unit: String::new() }];
    reader.expect(&[("zigbee2mqtt/a", state, "elapsed 7")]).await;
}

#[tokio::test]
async fn an_announced_class_is_the_quantity_whatever_the_name() {
    let mut reader = Reader::new();
    for (name, more, expected) in [
        ("bme280_temperature", "", "temperature"),
        ("chip", r#","ent_cat":"diagnostic""#, "device_temperature"),
        ("dew_point", "", "dewpoint"),
    ] {
        let topic = format!("study/sensor/{name}/state");
        let config = format!(r#"{{"dev_cla":"temperature","stat_t":"{topic}"{more}}}"#);
        reader.readings("homeassistant/sensor/study/x/config", &config).await;
        assert_eq!(reader.readings(&topic, "21").await[0].1.quantity.as_deref(), Some(expected));
    }
}

#[tokio::test]
async fn the_entities_of_gateways_are_not_offered_as_sensors() {
    let mut reader = Reader::new();
    for topic in ["sensorctl/home/attic/temperature", "attic/temperature"] {
        let config = format!(r#"{{"dev_cla":"temperature","stat_t":"{topic}"}}"#);
        reader.readings("homeassistant/sensor/a/b/config", &config).await;
    }
    assert_eq!(Vec::from_iter(reader.feed.status().quantities.into_keys()), ["attic/temperature"]);
}

#[tokio::test]
async fn the_first_shelly_thermometer_has_the_unit_of_its_info() {
    let mut reader = Reader::new();
    reader.readings("shellies/ht/info", r#"{"tmp":{"units":"F"},"bat":{}}"#).await;
    reader.expect(&[("shellies/ht/sensor/temperature", "70", "shellies/ht/sensor/temperature 70°F")]).await;
}

#[tokio::test]
async fn a_radio_sensor_is_read_in_one_form_and_a_channel_of_the_other_has_the_same_vote() {
    let (event, field) = (r#"{"model":"N","id":181,"channel":2,"humidity":71}"#, "rtl_433/pi/devices/N/2/181/humidity");
    Reader::new().expect(&[("rtl_433/pi/events", event, "N/181/2/humidity 71%"), (field, "71", "")]).await;
    let mut reader = Reader::new();
    let vote = reader.readings(field, "71").await.remove(0).1.device;
    assert_eq!(reader.readings("rtl_433/pi/events", event).await[0].1.device, vote);
    reader.expect(&[(field, "72", &format!("{field} 72%"))]).await;
}

#[tokio::test]
async fn an_entry_keeps_its_name_whatever_happens_to_its_list() {
    let mut reader = Reader::new();
    let profile = "message = [{ topic = ['m'] }]\nlist = [{ path = ['l'], key = ['name', 'slot'], id = 'slot' }]\nheaders = ['slot']";
    reader.messages.profiles.add("own", profile).unwrap();
    let steps = [
        ("m", r#"{"l":[{"slot":1,"name":"a","t":1}]}"#, "m/l/a/t 1"),
        ("m", r#"{"l":[{"slot":1,"name":"a","t":1},{"slot":2,"name":"","t":2}]}"#, "m/l/a/t 1, m/l/2/t 2"),
        ("m", r#"{"l":[{"slot":1,"name":"b","t":1},{"slot":2,"name":"b","t":2}]}"#, "m/l/a/t 1, m/l/2/t 2"),
        ("n", r#"[{"name":"x","t":1}]"#, "n/x/t 1"),
        ("n", r#"[{"name":"x","mac":"p","t":1},{"mac":"q","t":2}]"#, "n/x/t 1, n/q/t 2"),
    ];
    reader.expect(&steps).await;
}

#[tokio::test]
async fn a_series_in_senml_is_one_channel_with_the_times_of_its_records() {
    let pack = r#"[{"bn":"t","bt":1700000000,"bu":"Cel","bv":20,"t":60,"v":1},{"v":0.5}]"#;
    let readings = Reader::new().readings("lab", pack).await;
    let series: Vec<_> =
        readings.iter().map(|(name, it)| format!("{name} {} {}", shown(it), it.time.as_millis())).collect();
    assert_eq!(series, ["lab/t/v 20.5°C 1700000000000", "lab/t/v 21°C 1700000060000"]);
}

#[tokio::test]
async fn a_tasmota_announces_its_sensors_without_giving_readings() {
    let mut reader = Reader::new();
    let steps = [
        ("tasmota/discovery/0A/config", r#"{"t":"shed","ft":"%prefix%/%topic%/","btn":[0,0]}"#, ""),
        ("tasmota/discovery/0A/sensors", r#"{"sn":{"AM2301":{"Temperature":12.6}},"ver":1}"#, ""),
    ];
    reader.expect(&steps).await;
    assert_eq!(reader.feed.status().quantities["shed/am2301/temperature"], "temperature");
}
