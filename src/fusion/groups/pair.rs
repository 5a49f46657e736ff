//! Compares two readings outside any group.

use crate::gross_error::distance_in_limits;
use crate::grouping::member;
use crate::member::Sensor;
use crate::params::Rules;
use crate::units::Conversion;
use sensorctl_values::id::RegionId;
use sensorctl_values::reading::Reading;

/// Whether two values are too far apart to be of the same thing. False if their units do not convert.
pub fn contradict(rules: &Rules, region: &RegionId, [first, second]: [(Sensor, &Reading); 2]) -> bool {
    let unit = first.1.unit.as_deref();
    let conversion = match (second.1.unit.as_deref(), unit) {
        (None, None) => Some(Conversion::IDENTITY),
        (Some(from), Some(to)) => Conversion::between(Some(from), to).ok(),
        (None, Some(_)) | (Some(_), None) => None,
    };
    let Some(conversion) = conversion else { return false };

    let kind = rules.kind(region, &first.0.node, &first.0.channel, unit);
    let terms = rules.terms(None).of(Some(kind), unit);
    let one = member(rules, region, first.0, first.1);
    let other = member(rules, region, second.0, second.1).converted(conversion);
    one.value.zip(other.value).is_some_and(|(a, b)| distance_in_limits((&one, a), (&other, b), &terms, unit) > 1.0)
}
