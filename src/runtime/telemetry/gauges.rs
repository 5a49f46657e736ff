//! Writes gauges that have a series for each sensor or room. A `Family` would copy and hash the labels of each.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{self, DescriptorEncoder, EncodeGaugeValue, EncodeLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

/// The metrics of a collector, without `# EOF`.
pub(super) fn text(collector: impl Collector) -> String {
    let mut registry = Registry::with_prefix("sensorctl");
    registry.register_collector(Box::new(collector));

    let mut text = String::new();
    encoding::text::encode_registry(&mut text, &registry).expect("writing to a string does not fail");
    text
}

/// Writes a gauge, unless it has no series. No two of them may have the same labels.
pub(super) fn encode(
    encoder: &mut DescriptorEncoder,
    name: &str,
    help: &str,
    series: impl Iterator<Item = (impl EncodeLabelSet, impl EncodeGaugeValue)>,
) -> fmt::Result {
    let mut series = series.peekable();
    if series.peek().is_none() {
        return Ok(());
    }

    let mut gauge = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    series.try_for_each(|(labels, value)| gauge.encode_family(&labels)?.encode_gauge(&value))
}
