//! What identifies a group of sensors.

use crate::estimate::Subject;
use crate::kind::Kind;
use crate::units;
use sensorctl_values::id::RegionId;

/// The group of all regions' sensors of a quantity, in edition 1.
pub const GLOBAL: &str = "global";

/// The key of a group of one region's sensors.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupKey {
    /// What is measured.
    pub quantity: String,
    /// The dimension of the units, so that °C and °F are grouped together; the unit itself if it is unknown.
    pub measures: Option<String>,
    /// The name that a rule gives it; `None` for the gateways that have the same channel.
    pub rule: Option<String>,
    /// What kind of quantity that is; absent if it must be inferred from the values.
    pub kind: Option<Kind>,
}

impl GroupKey {
    /// The subject of its estimate in `unit`, in one region or across several.
    pub fn subject(&self, region: Option<&RegionId>, unit: Option<String>) -> Subject {
        Subject { quantity: self.quantity.clone(), group: self.name(region).to_owned(), region: region.cloned(), unit }
    }

    /// The name of the group, in one region or across several.
    pub fn name<'a>(&'a self, region: Option<&'a RegionId>) -> &'a str {
        self.rule.as_deref().unwrap_or_else(|| region.map_or(GLOBAL, RegionId::as_str))
    }

    /// Whether an estimate of this group, in this region or across several, is of `subject`.
    pub fn is_of(&self, region: Option<&RegionId>, subject: &Subject) -> bool {
        let unit = subject.unit.as_deref();
        let measured = self.measures.as_deref() == unit || self.measures.as_deref() == unit.map(measures);
        measured && self.subject(region, subject.unit.clone()) == *subject
    }
}

/// A unit's dimension, or the unit itself if it is unknown.
pub fn measures(unit: &str) -> &str {
    units::find(unit).map_or(unit.trim(), |unit| unit.measures)
}
