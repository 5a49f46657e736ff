//! The times that messages state, and the setting `timestamps`.

use super::*;
use sensorctl_config::sources::TimeSource;
use sensorctl_values::reading::Reading;

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn only_live_messages_show_that_a_clock_is_behind_and_all_keep_their_times() {
    for (is_delayed, bad_count) in [(false, 1), (true, 0)] {
        let Reader { feed, mut sensed, .. } = Reader::new();
        let arrivals = [40, 20, 0].map(|seconds| feed.now() - Duration::from_secs(seconds));
        for now in arrivals {
            let stated = jiff::Timestamp::from_millisecond((now - HOUR).as_millis() as i64).unwrap();
            let message = serde_json::json!({ "t": 4, "time": stated.to_string() });
            let origin = Origin::named("freezer");
            let delivery = Delivery { waited: if is_delayed { HOUR } else { Duration::ZERO }, ..Delivery::default() };
            feed.send_message_with(payload::all(&origin, &message, now), times_of(delivery), now).await;
        }

        let sent = std::iter::from_fn(|| sensed.try_recv().ok()).flat_map(|sensed| sensed.readings);
        let (good, bad): (Readings, Readings) = sent.partition(|(_, reading)| reading.value.is_some());
        assert_eq!(Vec::from_iter(good.iter().map(|(_, reading)| reading.time + HOUR)), arrivals);
        assert_eq!(bad.len(), bad_count);

        let status = feed.status();
        assert_eq!(status.ok, is_delayed);
        assert_eq!(status.error.is_some_and(|it| it.starts_with("the clock of freezer is 1 h behind")), !is_delayed);
    }
}

#[tokio::test]
async fn a_live_report_with_a_link_quality_from_before_the_newest_reading_has_the_time_of_its_arrival() {
    for (field, is_queued, is_dated_anew) in
        [("linkquality", false, true), ("linkquality", true, false), ("a", false, false)]
    {
        let mut reader = Reader::new();
        let start = reader.feed.now();
        let mut time_of = async |seen: Wall, is_wet: bool, is_queued: bool| {
            let report = format!(r#"{{"{field}":9,"water_leak":{is_wet},"last_seen":{}}}"#, seen.as_millis());
            reader.delivery.is_queued = is_queued;
            let (_, leak) = reader.readings("zigbee2mqtt/Spüle", &report).await.pop().unwrap();
            assert_eq!(leak.usable_value(), Some(f64::from(is_wet)));
            leak.time
        };

        let dry_at = start - Duration::from_secs(5);
        for _ in 0..2 {
            assert_eq!(time_of(dry_at, false, false).await, dry_at);
        }
        let time = time_of(start - HOUR, true, is_queued).await;
        assert!(if is_dated_anew { time >= start } else { time == start - HOUR }, "{field} {is_queued}");
    }
}

#[tokio::test]
async fn a_repeated_report_keeps_its_time_after_its_value_was_suspended_and_resumed() {
    let mut reader = Reader::new();
    let seen = reader.feed.now() - HOUR;
    let report = format!(r#"{{"linkquality":9,"t":4,"last_seen":{}}}"#, seen.as_millis());
    reader.readings("zigbee2mqtt/a", &report).await;
    for state in ["offline", "online"] {
        let inferred = reader.readings("zigbee2mqtt/a/availability", state).await;
        reader.feed.tracker().record_inferred(&inferred);
    }
    assert_eq!(reader.readings("zigbee2mqtt/a", &report).await[1].1.time, seen);
}

#[tokio::test]
async fn a_source_can_date_messages_batches_and_polls_by_their_arrival() {
    let mut reader = Reader::new();
    reader.feed = reader.feed.with_timestamps(Some(TimeSource::Arrival));
    let start = reader.feed.now();
    let old = start - HOUR;

    let message = format!(r#"{{"last_seen":{},"t":4}}"#, old.as_millis());
    assert!(reader.readings("zigbee2mqtt/freezer", &message).await[0].1.time >= start);

    let lines = Vec::from_iter((0..100).map(|value| format!("m,a=1 v={value} {}000000", old.as_millis() + value)));
    let readings = reader.readings("telegraf/m", &lines.join("\n")).await;
    assert!(readings.len() == 100 && readings[0].1.time >= start);
    assert!(readings.is_sorted_by(|(_, earlier), (_, later)| earlier.time < later.time));

    reader.feed.send(vec![("polled".parse().unwrap(), Reading::new(1.0, old))]).await;
    assert!(reader.sensed.recv().await.unwrap().readings[0].1.time >= start);
}

#[tokio::test]
async fn a_field_that_dates_the_readings_is_not_listed_as_skipped_and_one_that_does_not_is() {
    let config = r#"{"stat_t":"listed","val_tpl":"{{ value_json.t }}","unit_of_meas":"K"}"#;
    for (topic, payload, skipped) in [
        ("m", r#"{"t":4,"time":"2024-01-01T00:00:00Z"}"#, &[][..]),
        ("m", r#"{"t":4,"time":"2024-01-01T00:00:00"}"#, &["m/time"]),
        ("m", r#"{"t":4,"time":"2024-01-01T00:00:00Z","up":{"time":"2024-01-01T00:00:00Z"}}"#, &["m/up/time"]),
        ("listed", r#"{"count":1,"t":4,"ts":1700000000}"#, &["listed/count"]),
        ("s/status/bthomesensor:200", r#"{"value":4,"last_updated_ts":1700000000}"#, &[]),
    ] {
        let mut reader = Reader::new();
        reader.readings("homeassistant/sensor/a/b/config", config).await;
        assert!(!reader.readings(topic, payload).await.is_empty(), "{payload}");
        assert_eq!(Vec::from_iter(reader.feed.status().skipped.into_iter().map(|input| input.what)), skipped);
    }
}
