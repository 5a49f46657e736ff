//! The operations that derive a value from estimates.

use serde::{Deserialize, Serialize};

/// How a derived value is computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    /// The sum of all inputs.
    Sum,
    /// The first input less the second.
    Difference,
    /// The minimum of the inputs that have a value.
    Minimum,
    /// The maximum of the inputs that have a value.
    Maximum,
    /// The dew point from a temperature and a relative humidity.
    DewPoint,
}

impl Operation {
    /// The word used in JSON and in the configuration.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Sum => "sum",
            Self::Difference => "difference",
            Self::Minimum => "minimum",
            Self::Maximum => "maximum",
            Self::DewPoint => "dew-point",
        }
    }
}
