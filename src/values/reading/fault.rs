//! The faults that diagnosis finds in a sensor.

use serde::{Deserialize, Serialize};

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Fault {
    /// An impossible value, or a sentinel for "nothing measured".
    Range,
    /// The same value again and again, while its peers move.
    Stuck,
    /// Jumps away and returns immediately.
    Spike,
    /// Scatters far more than it used to and than it claims to.
    Noise,
    /// Has moved away from its peers.
    Drift,
    /// No longer reports.
    Silent,
    /// Its battery is low, so its readings will soon be wrong.
    Battery,
}

impl Fault {
    /// All kinds.
    pub const ALL: [Self; 7] =
        [Self::Range, Self::Stuck, Self::Spike, Self::Noise, Self::Drift, Self::Silent, Self::Battery];

    /// Whether this fault is only a statistical suspicion. Readings marked with such a fault keep their value.
    pub fn is_statistical(self) -> bool {
        matches!(self, Self::Drift | Self::Spike | Self::Noise)
    }

    /// The word used in JSON, in notes and on the screen.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::Stuck => "stuck",
            Self::Spike => "spike",
            Self::Noise => "noise",
            Self::Drift => "drift",
            Self::Silent => "silent",
            Self::Battery => "battery",
        }
    }
}
