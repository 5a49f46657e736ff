//! Estimates and faults of sensors in OpenMetrics text.

use std::collections::BTreeSet;
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeGaugeValue};

use crate::telemetry::gauges;
use sensorctl_fusion::diagnosis::Verdict;
use sensorctl_fusion::estimate::{Estimate, Status, Subject};
use sensorctl_fusion::kind::Kind;
use sensorctl_values::id::Channel;
use sensorctl_values::spelling::written;

/// A current fault of one of this gateway's sensors.
#[derive(Clone, Debug)]
pub struct StandingFault {
    /// The sensor.
    pub channel: Channel,
    /// What is wrong, since when, and how sure that is.
    pub verdict: Verdict,
}

#[derive(Debug)]
struct Fusion {
    /// In the order of their labels.
    estimates: Vec<Estimate>,
    /// Channels and their faults.
    faults: BTreeSet<(String, String)>,
}

type Labels<'a> = [(&'static str, &'a str); 4];

/// The metrics, without `# EOF`. Only current series are included.
pub fn text(mut estimates: Vec<Estimate>, active_faults: &[StandingFault]) -> String {
    for estimate in &mut estimates {
        estimate.subject.quantity = written(&estimate.subject.quantity).into_owned();
    }
    estimates.sort_by(|a, b| labels(a).cmp(&labels(b)));

    let faults = active_faults.iter().map(|it| (it.channel.to_string(), it.verdict.fault.as_str().to_owned()));
    gauges::text(Fusion { estimates, faults: faults.collect() })
}

fn labels(estimate: &Estimate) -> Labels<'_> {
    let Subject { quantity, group, region, unit } = &estimate.subject;
    let region = region.as_ref().map_or("", |region| region.as_str());
    [("quantity", quantity), ("group", group), ("region", region), ("unit", unit.as_deref().unwrap_or_default())]
}

impl Fusion {
    /// One value for each set of labels. Estimates can share theirs, such as those of a room that is named like its
    /// region. The last one with a value then counts.
    fn series<V>(&self, value: impl Fn(&Estimate) -> Option<V>) -> impl Iterator<Item = (Labels<'_>, V)> {
        let alike = self.estimates.chunk_by(|a, b| labels(a) == labels(b));
        alike.filter_map(move |alike| Some((labels(&alike[0]), alike.iter().rev().find_map(&value)?)))
    }

    fn encode_gauge<V: EncodeGaugeValue>(
        &self,
        encoder: &mut DescriptorEncoder,
        name: &str,
        help: &str,
        value: fn(&Estimate) -> Option<V>,
    ) -> fmt::Result {
        gauges::encode(encoder, name, help, self.series(value))
    }
}

impl Collector for Fusion {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let encoder = &mut encoder;

        let help = "Fused value; for states the number that are on, for alarms the highest.";
        self.encode_gauge(encoder, "estimate", help, |it| it.value)?;
        self.encode_gauge(encoder, "estimate_sigma", "Standard uncertainty of the fused value.", |it| it.sigma)?;

        let help = "Lower end of the interval that holds the truth while no more sensors are wrong than are tolerated.";
        self.encode_gauge(encoder, "estimate_lower", help, |it| Some(it.interval?.lo))?;
        let help = "Upper end of the fault-tolerant interval.";
        self.encode_gauge(encoder, "estimate_upper", help, |it| Some(it.interval?.hi))?;
        let help = "By how much sensors disagree more than they claim.";
        self.encode_gauge(encoder, "estimate_inflation", help, |it| Some(it.inflation))?;

        // Counters have no estimate, and that is no fault.
        let is_ok = |it: &Estimate| (it.kind != Kind::Counter).then_some(i64::from(it.status == Status::Ok));
        self.encode_gauge(encoder, "estimate_ok", "1 while the estimate is trustworthy.", is_ok)?;
        self.encode_gauge(encoder, "estimate_tolerates", "Sensors that may be wrong.", |it| Some(it.tolerates as i64))?;

        let counts = self.series(|it| Some([("used", it.used), ("rejected", it.n - it.used), ("stale", it.stale)]));
        let sensors = counts.flat_map(|([quantity, group, region, unit], counts)| {
            counts.map(|(state, count)| ([quantity, group, region, unit, ("state", state)], count as i64))
        });
        gauges::encode(encoder, "estimate_sensors", "Sensors by the state of their readings in fusion.", sensors)?;

        let faults = self.faults.iter().map(|(channel, fault)| ([("channel", &**channel), ("fault", &**fault)], 1));
        gauges::encode(encoder, "sensor_fault", "1 while a local sensor has this fault.", faults)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_fusion::groups::Groups;
    use sensorctl_fusion::params::Rules;
    use sensorctl_values::reading::Reading;
    use sensorctl_values::time::Wall;

    fn estimate(channel: &str, value: f64) -> Estimate {
        let now = Wall::from_millis(1_700_000_000_000);
        let mut groups = Groups::new(Rules::default());
        let (region, node) = ("main".parse().unwrap(), "gw-1".parse().unwrap());
        groups.put(&region, &node, &channel.parse().unwrap(), &Reading::new(value, now));
        groups.estimate(&groups.subjects()[0].0, Some(&region), now)
    }

    #[test]
    fn estimates_with_the_same_labels_give_each_series_once() {
        let without_value = Estimate { value: None, ..estimate("küche/temp", 0.0) };
        let estimates = [("küche/temp", 1.0), ("hall/temp", 2.0), ("küche/temp", 3.0)];
        let text = text(
            estimates.map(|(name, value)| estimate(name, value)).into_iter().chain([without_value]).collect(),
            &[],
        );

        let values: Vec<&str> = text.lines().filter(|line| line.starts_with("sensorctl_estimate{")).collect();
        let expected = [
            r#"sensorctl_estimate{quantity="hall/temp",group="main",region="main",unit=""} 2.0"#,
            r#"sensorctl_estimate{quantity="küche/temp",group="main",region="main",unit=""} 3.0"#,
        ];
        assert_eq!(values, expected);

        let series: Vec<&str> = text.lines().filter_map(|line| Some(line.rsplit_once("} ")?.0)).collect();
        assert_eq!(series.len(), BTreeSet::from_iter(&series).len(), "{text}");
        assert!(!text.contains("sensor_fault"), "a metric without series is not described: {text}");
    }
}
