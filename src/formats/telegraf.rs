//! Recognizes Telegraf's messages. `payload::telegraf` reads their numbers.

use serde_json::{Map, Value};

use crate::line_protocol::{Point, points};

/// Whether a message is line protocol, a metric in JSON, or a batch of such metrics.
pub(crate) fn is_message(message: &Value) -> bool {
    // A line of a log, such as `wifi rssi=-70`, has neither tags nor a time.
    let is_metric = |point: Point| !point.measurement.contains('=') && (point.time.is_some() || !point.tags.is_empty());
    match message {
        Value::String(text) => points(text).next().is_some_and(|point| point.is_ok_and(is_metric)),
        _ => json_metrics(message).first().and_then(parts).is_some(),
    }
}

/// The entries of a batch, or else the object itself.
pub(crate) fn json_metrics(message: &Value) -> &[Value] {
    match message.get("metrics") {
        Some(Value::Array(batch)) => batch,
        _ if message.is_object() => std::slice::from_ref(message),
        _ => &[],
    }
}

/// The name, the tags and the object of fields of a metric in JSON.
pub(crate) fn parts(metric: &Value) -> Option<(&str, &Map<String, Value>, &Value)> {
    let fields = metric.get("fields").filter(|fields| fields.is_object())?;
    Some((metric.get("name")?.as_str()?, metric.get("tags")?.as_object()?, fields))
}
