//! The alarm rules of a week, and the names of their receivers.

use serde_json::{Value, json};

use super::load::{DEVICE, PROBE, SENSOR};
use super::{HOUR, MINUTE};

/// The timing settings of the temperature alarm rule.
const WARM_FOR: u64 = 5 * MINUTE;
pub(super) const REPEAT: u64 = 4 * HOUR;
pub(super) const ESCALATE_AFTER: u64 = 3 * HOUR;
pub(super) const ACKNOWLEDGED_FOR: u64 = 8 * HOUR;
/// The delay of the rule on probes, which is longer than readings are retained.
pub(super) const SILENT_FOR: u64 = 30 * HOUR;
pub(super) const WARM_RULE: &str = "warm";

/// The receiver of all alarms. It is down at times.
pub(super) const DUTY: &str = "duty";
/// The receiver of temperature alarms, during office hours only.
pub(super) const OFFICE: &str = "office";
/// The receiver of escalated alarms.
pub(super) const MANAGER: &str = "manager";

/// The rules, with this upper limit for temperatures.
pub(super) fn alarm_rules(warm_above: f64) -> [Value; 5] {
    [
        json!({
            "name": WARM_RULE, "sensor": SENSOR, "above": warm_above, "for_ms": WARM_FOR / 1000,
            "send": [DUTY, OFFICE], "repeat_ms": REPEAT / 1000, "seen_for_ms": ACKNOWLEDGED_FOR / 1000,
            "escalate": [MANAGER], "escalate_after_ms": ESCALATE_AFTER / 1000,
        }),
        json!({ "name": "device", "sensor": DEVICE, "above": 25.0, "for_ms": WARM_FOR / 1000, "send": [DUTY] }),
        json!({ "name": "silent", "sensor": PROBE, "when": "silent", "for_ms": SILENT_FOR / 1000, "send": [DUTY] }),
        json!({ "name": "gateway lost", "gateway": "*", "when": "lost", "send": [DUTY] }),
        json!({ "name": "site lost", "region": "*", "when": "lost", "send": [DUTY] }),
    ]
}
