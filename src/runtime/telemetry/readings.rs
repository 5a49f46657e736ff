//! Readings in OpenMetrics text.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

use crate::telemetry::gauges;
use sensorctl_core::data::state::entry::Key;
use sensorctl_values::reading::Reading;

/// One reading for each sensor.
#[derive(Debug)]
struct Readings(Vec<(Key, Reading)>);

/// The metrics of one reading for each sensor, without `# EOF`. A sensor whose source gives no value has no `reading`.
pub fn text(readings: Vec<(Key, Reading)>) -> String {
    gauges::text(Readings(readings))
}

impl Collector for Readings {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let channels: Vec<_> = self.0.iter().map(|(key, _)| key.channel.written()).collect();
        let sensors = || {
            let all = self.0.iter().zip(&channels);
            all.map(|((key, reading), channel)| ([("node", key.origin.as_str()), ("channel", &**channel)], reading))
        };

        let values = sensors().filter_map(|([node, channel], reading)| {
            Some(([node, channel, ("unit", reading.unit.as_deref().unwrap_or_default())], reading.value?))
        });
        gauges::encode(&mut encoder, "reading", "Latest value of a sensor, in its unit.", values)?;

        let good = sensors().map(|(labels, reading)| (labels, f64::from(u8::from(reading.quality.is_good()))));
        let help = "1 while a sensor's reading is current, and of good quality.";
        gauges::encode(&mut encoder, "reading_good", help, good)?;

        let times = sensors().map(|(labels, reading)| (labels, reading.time.as_millis() as f64 / 1000.0));
        let help = "When a sensor was read last, in seconds since 1970.";
        gauges::encode(&mut encoder, "reading_time_seconds", help, times)
    }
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
        let text = text(vec![(key("hall/temp"), warm), (key("door"), none)]);
        let has = |line: &str| assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        has(r#"sensorctl_reading{node="gw-1",channel="hall/temp",unit="\"°C\"\n"} 21.5"#);
        has(r#"sensorctl_reading_good{node="gw-1",channel="door"} 0.0"#);
        has(r#"sensorctl_reading_time_seconds{node="gw-1",channel="hall/temp"} 1700000000.5"#);
        assert!(!text.contains(r#"sensorctl_reading{node="gw-1",channel="door""#));
    }
}
