//! Fallbacks for readings of released versions, which `system::compat` names.

use sensorctl_values::id::Channel;
use sensorctl_values::reading::Reading;

/// Whether a reading is one of the machine's own metrics.
///
/// Needed for the first 0.1.0, whose readings do not say so: only the name of the channel shows it.
pub(super) fn is_of_machine(channel: &Channel, reading: &Reading) -> bool {
    reading.machine || ["hwmon/", "thermal/"].iter().any(|source| channel.as_str().starts_with(source))
}
