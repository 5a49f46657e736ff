//! What profiles and announcements state of a sensor: its quantity, meaning, interval and vote.

use serde_json::json;

use super::*;
use sensorctl_fusion::params::Rules;
use sensorctl_values::reading::{Meaning, Reading};

impl Reader {
    async fn first(&mut self, topic: &str, payload: &str) -> Reading {
        self.readings(topic, payload).await.remove(0).1
    }

    /// Announces a field of the Zigbee device `a` with the class `temperature`.
    async fn announce(&mut self, platform: &str, field: &str, category: Option<&str>) {
        let template = format!("{{{{ value_json.{field} }}}}");
        let config =
            json!({"stat_t": "zigbee2mqtt/a", "dev_cla": "temperature", "val_tpl": template, "ent_cat": category});
        self.readings(&format!("homeassistant/{platform}/1/{field}/config"), &config.to_string()).await;
    }
}

#[tokio::test]
async fn only_a_thermometer_states_a_temperature() {
    for (platform, field, category, expected) in [
        ("sensor", "probe", None, &[Some("temperature")][..]),
        ("sensor", "dew_point", None, &[Some("dewpoint")]),
        ("sensor", "wind_chill", None, &[Some("windchill")]),
        ("number", "external", None, &[None]),
        ("number", "temp", None, &[Some("temp_setting")]),
        ("number", "comfort", Some("config"), &[]),
    ] {
        let mut reader = Reader::new();
        reader.announce(platform, field, category).await;
        let devices = json!([{"friendly_name": "a", "definition": {"exposes": [{"property": field}]}}]);
        reader.readings("zigbee2mqtt/bridge/devices", &devices.to_string()).await;
        let readings = reader.readings("zigbee2mqtt/a", &json!({field: 19}).to_string()).await;
        assert_eq!(readings.iter().map(|(_, it)| it.quantity.as_deref()).collect::<Vec<_>>(), expected, "{field}");
    }
}

#[tokio::test]
async fn a_setting_that_was_taken_for_a_thermometer_keeps_its_channel_and_loses_its_quantity() {
    let mut reader = Reader::new();
    for (platform, category, expected) in [("sensor", None, Some("temperature")), ("number", Some("config"), None)] {
        reader.announce(platform, "comfort", category).await;
        assert_eq!(reader.first("zigbee2mqtt/a", r#"{"comfort":19}"#).await.quantity.as_deref(), expected);
    }
}

#[tokio::test]
async fn a_zigbee_state_is_valid_for_25_hours_unless_it_is_offline_and_a_temperature_for_two() {
    let mut reader = Reader::new();
    let readings = reader.readings("zigbee2mqtt/a", r#"{"temperature":4,"water_leak":false}"#).await;
    let minutes = readings.iter().map(|(_, it)| Rules::ttl_for_interval_ms(it.interval_s.unwrap()) / 60_000);
    assert_eq!(minutes.collect::<Vec<_>>(), [121, 25 * 60]);
    reader.expect(&[("zigbee2mqtt/a/availability", "offline", "a/temperature bad, a/water_leak bad")]).await;
}

#[tokio::test]
async fn an_esphome_sleeps_only_if_it_announces_no_will() {
    for (more, expected) in [("", Some(3600)), (r#","exp_aft":900"#, Some(450)), (r#","avty_t":"e/status""#, None)] {
        let mut reader = Reader::new();
        reader.readings("homeassistant/sensor/e/t/config", &format!(r#"{{"stat_t":"e/sensor/t/state"{more}}}"#)).await;
        assert_eq!(reader.first("e/sensor/t/state", "4").await.interval_s, expected);
    }
}

#[tokio::test]
async fn a_door_keeps_its_value_and_states_what_that_means() {
    let mut reader = Reader::new();
    let config = r#"{"stat_t":"e/binary_sensor/contact/state","dev_cla":"door"}"#;
    reader.readings("homeassistant/binary_sensor/e/contact/config", config).await;
    for (topic, payload, meaning) in [
        ("zigbee2mqtt/a", r#"{"contact":true}"#, Some(Meaning::Closed)),
        ("e/binary_sensor/contact/state", "ON", Some(Meaning::Open)),
        ("unknown/contact", "true", None),
    ] {
        let reading = reader.first(topic, payload).await;
        assert_eq!((reading.value, reading.meaning), (Some(1.0), meaning), "{topic}");
    }
}

#[tokio::test]
async fn the_forms_of_a_first_shelly_keep_their_channels_and_have_one_vote() {
    let mut reader = Reader::new();
    let vote = reader.first("shellies/a/info", r#"{"tmp":{"tC":4},"bat":{},"mac":"0A"}"#).await.device;
    assert_eq!(reader.first("shellies/a/sensor/temperature", "4").await.device, vote);
    assert_ne!(reader.first("shellies/b/sensor/temperature", "4").await.device, vote);
    assert_eq!(reader.feed.status().copies, ["shellies/a/sensor/temperature"]);
}

#[tokio::test]
async fn a_shelly_with_a_battery_sleeps_whatever_its_prefix() {
    let mut reader = Reader::new();
    reader.readings("bath/status/devicepower:0", r#"{"battery":{"percent":90}}"#).await;
    assert_eq!(reader.first("bath/status/humidity:0", r#"{"rh":40}"#).await.interval_s, Some(7200));
    assert_eq!(reader.first("bath2/status/humidity:0", r#"{"rh":40}"#).await.interval_s, None);
    reader.expect(&[("bath/online", "false", "bath/online 0")]).await;
}
