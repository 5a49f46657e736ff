//! Readings in OpenMetrics text.

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use sensorctl_core::data::state::entry::Key;
use sensorctl_values::reading::Reading;

type Labels = Vec<(&'static str, String)>;
type Number = Family<Labels, Gauge<f64, AtomicU64>>;

/// The metrics, without `# EOF`. A sensor whose source gives no value has no `reading`.
pub fn text(readings: &[(Key, Reading)]) -> String {
    let [value, good, time] = std::array::from_fn(|_| Number::default());
    for (key, reading) in readings {
        let labels: Labels = vec![("node", key.origin.to_string()), ("channel", key.channel.to_string())];
        let unit = ("unit", reading.unit.clone().unwrap_or_default());
        if let Some(number) = reading.value {
            value.get_or_create(&[labels.clone(), vec![unit]].concat()).set(number);
        }
        good.get_or_create(&labels).set(f64::from(u8::from(reading.quality.is_good())));
        time.get_or_create(&labels).set(reading.time.as_millis() as f64 / 1000.0);
    }
    let mut registry = Registry::with_prefix("sensorctl");
    registry.register("reading", "Latest value of a sensor, in its unit", value);
    registry.register("reading_good", "1 while a sensor's reading is current, and of good quality", good);
    registry.register("reading_time_seconds", "When a sensor was read last, in seconds since 1970", time);
    let mut text = String::new();
    encode(&mut text, &registry).expect("writing to a string does not fail");
    text.trim_end_matches("# EOF\n").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::id::{Channel, NodeId};
    use sensorctl_values::reading::Quality;
    use sensorctl_values::time::Wall;

    #[test]
    fn each_reading_is_a_gauge_and_its_unit_is_escaped() {
        let key = |channel: &str| Key::new(NodeId::new("gw-1").unwrap(), Channel::new(channel).unwrap());
        let at = Wall::from_millis(1_700_000_000_500);
        let warm = Reading { unit: Some("\"°C\"\n".to_owned()), ..Reading::new(21.5, at) };
        let none = Reading { value: None, quality: Quality::Bad, ..Reading::new(0.0, at) };
        let text = text(&[(key("hall/temp"), warm), (key("door"), none)]);
        let has = |line: &str| assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        has(r#"sensorctl_reading{node="gw-1",channel="hall/temp",unit="\"°C\"\n"} 21.5"#);
        has(r#"sensorctl_reading_good{node="gw-1",channel="door"} 0.0"#);
        has(r#"sensorctl_reading_time_seconds{node="gw-1",channel="hall/temp"} 1700000000.5"#);
        assert!(!text.contains(r#"sensorctl_reading{node="gw-1",channel="door""#));
    }
}
