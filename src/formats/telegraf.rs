//! Recognizes Telegraf's messages. `payload::telegraf` reads their numbers.

use serde_json::{Map, Value};

use crate::description::clip;
use crate::line_protocol::{Point, points};
use sensorctl_values::reading::{Quality, Reading};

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

/// The field in which Telegraf's OPC UA inputs put a node's status, beside the last value that they have accepted.
pub(crate) const OPCUA_STATUS: &str = "Quality";

/// Lowers a reading's quality to that of an OPC UA status, as in `… StatusBadNoCommunication (0x80310000)`. Any other
/// text changes nothing.
pub(crate) fn apply_opcua_status(status: &str, reading: &mut Reading) {
    let Some((_, code)) = status.rsplit_once("0x") else { return };
    let Ok(code) = u32::from_str_radix(code.trim_end_matches(')'), 16) else { return };

    // The two highest bits are the severity (OPC 10000-4, StatusCode).
    match code >> 30 {
        0 => return,
        1 if reading.value.is_some() => reading.quality = Quality::Uncertain,
        _ => {
            reading.quality = Quality::Bad;
            reading.value = None;
        }
    }
    let name = status.rfind("Status").map_or(status, |at| &status[at..]);
    reading.note = Some(clip(&format!("the OPC UA server says {name}")));
}
