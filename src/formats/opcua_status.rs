//! The OPC UA status in Telegraf's metrics, in JSON and in line protocol.

use crate::description::clip;
use sensorctl_values::reading::{Quality, Reading};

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
