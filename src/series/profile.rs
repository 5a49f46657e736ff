//! How the values of a channel are aggregated. A rule counts before what a source has declared, and that before the
//! channel's name and unit.

use super::Declared;
use sensorctl_fusion::kind::Kind;
use sensorctl_fusion::params::{FusionParams, Rules};
use sensorctl_fusion::units;
use sensorctl_values::reading::SeriesKind;

/// What the rules, the name and the unit say about a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Profile {
    /// How long a value without an interval of its own is valid.
    pub ttl_ms: u64,
    /// The least `ttl` of a value with an interval. `None` if a rule or setting overrides intervals.
    pub interval_ttl_min_ms: Option<u64>,
    /// An angle is a direction in any case.
    pub kind: Kind,
    pub kind_origin: KindOrigin,
    /// True if it is a switch as long as its values are 0 and 1.
    pub may_be_switch: bool,
}

/// Where the kind of a channel comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KindOrigin {
    Rule,
    /// A device profile or an import.
    Declared,
    /// The name and the unit.
    Guessed,
}

impl Default for Profile {
    fn default() -> Self {
        let ttl_ms = FusionParams::default().ttl_ms;
        Self {
            ttl_ms,
            interval_ttl_min_ms: Some(ttl_ms),
            kind: Kind::Amount,
            kind_origin: KindOrigin::Guessed,
            may_be_switch: false,
        }
    }
}

impl Profile {
    /// The profile of a value whose source has declared this.
    pub fn with(mut self, declared: Declared) -> Self {
        if let Some((interval_s, least)) = declared.interval_s.zip(self.interval_ttl_min_ms) {
            self.ttl_ms = Rules::ttl_for_interval_ms(interval_s).max(least);
        }
        if let Some(kind) = declared.kind
            && self.kind_origin != KindOrigin::Rule
        {
            self.kind = match kind {
                SeriesKind::Amount => Kind::Amount,
                SeriesKind::Counter => Kind::Counter,
                SeriesKind::Sum => Kind::Sum,
            };
            self.kind_origin = KindOrigin::Declared;
            self.may_be_switch = false;
        }
        self
    }

    /// A full turn, if values in this unit are directions.
    pub fn turn(&self, unit: Option<&str>) -> Option<f64> {
        unit.and_then(units::find).and_then(|unit| unit.turn()).or((self.kind == Kind::Direction).then_some(360.0))
    }
}
