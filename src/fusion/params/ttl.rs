//! The `ttl` of a group or a sensor, as rules write it: `"90s"`, `"2h"`, `"1h 30m"`.

use serde::{Deserialize, Serialize};

use crate::params::{DEFAULT_TTL_MS, Edition, FusionParams, Rules};
use sensorctl_values::id::{Channel, NodeId, RegionId};

/// How long a reading takes part in estimates: 10 ms to 365 days.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Ttl(u64);

/// Units in milliseconds, the largest first, each with its spellings.
const UNITS: [(u64, &[&str]); 5] = [
    (86_400_000, &["d", "day", "days"]),
    (3_600_000, &["h", "hr", "hour", "hours"]),
    (60_000, &["m", "min", "minute", "minutes"]),
    (1000, &["s", "sec", "second", "seconds"]),
    (1, &["ms"]),
];

impl Ttl {
    /// In milliseconds.
    pub fn as_millis(self) -> u64 {
        self.0
    }
}

/// Why a text is not a [`Ttl`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TtlError {
    #[error("ttl is {text}; it must be between 10ms and 365d")]
    OutOfRange { text: String },
    #[error("{text:?} is not a duration; write for instance \"90s\", \"2h\" or \"7d\"")]
    Malformed { text: String },
}

impl TryFrom<String> for Ttl {
    type Error = TtlError;

    fn try_from(text: String) -> Result<Self, TtlError> {
        match millis(&text) {
            Some(ms) if (10.0..=365.0 * 86_400_000.0).contains(&ms) => Ok(Self(ms.round() as u64)),
            Some(_) => Err(TtlError::OutOfRange { text }),
            None => Err(TtlError::Malformed { text }),
        }
    }
}

impl From<Ttl> for String {
    fn from(Ttl(ms): Ttl) -> Self {
        let (size, names) = UNITS.into_iter().find(|(size, _)| ms.is_multiple_of(*size)).expect("1 divides all");
        format!("{}{}", ms / size, names[0])
    }
}

fn millis(text: &str) -> Option<f64> {
    let mut rest = text.trim();
    let mut sum = None;
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c: char| c.is_ascii_alphabetic())?);
        let (unit, after) = after.split_at(after.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(after.len()));
        let (size, _) = UNITS.iter().find(|(_, names)| names.contains(&unit))?;
        let number = number.trim().parse::<f64>().ok().filter(|number| *number >= 0.0)?;
        *sum.get_or_insert(0.0) += number * *size as f64;
        rest = after;
    }
    sum
}

impl Rules {
    /// A sensor's TTL in milliseconds: from its own rule, else the longest `ttl` of its groups, else the default. The
    /// default allows for one missed report, if the sensor states its interval.
    pub fn ttl_of(&self, region: &RegionId, node: &NodeId, channel: &Channel, interval_s: Option<u32>) -> u64 {
        let mut ttl = self.first_with((region, node, channel), |rule| rule.ttl.is_some()).and_then(|rule| rule.ttl);
        if ttl.is_none() && self.has_group_ttl {
            ttl = self.groups_of(node, channel).filter_map(|(_, rule)| rule.ttl).max();
        }
        ttl.map_or_else(|| self.general_ttl_ms(interval_s), Ttl::as_millis)
    }

    /// The `ttl` of a sensor that no rule gives one. A general `ttl` below the default is a limit for all sensors.
    pub fn general_ttl_ms(&self, interval_s: Option<u32>) -> u64 {
        let FusionParams { edition, ttl_ms, .. } = *self.params;
        match interval_s {
            Some(seconds) if edition >= Edition::DESCRIBED_SENSORS && ttl_ms >= DEFAULT_TTL_MS => {
                ttl_ms.max(Self::ttl_for_interval_ms(seconds))
            }
            _ => ttl_ms,
        }
    }

    /// The `ttl` that allows for one missed report of a sensor with this interval.
    pub fn ttl_for_interval_ms(interval_s: u32) -> u64 {
        (2 * u64::from(interval_s) + 60) * 1000
    }

    /// The longest time for which any reading counts, in milliseconds.
    pub fn longest_ttl_ms(&self) -> u64 {
        self.longest_ttl_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ttl_is_read_and_written_in_its_largest_unit() {
        let again = |text: &str| Ttl::try_from(text.to_owned()).map(String::from).map_err(|error| error.to_string());
        for (text, written) in [("2h", "2h"), ("1h 30m", "90m"), ("1.5 days", "36h"), ("1250ms", "1250ms")] {
            assert_eq!(again(text).as_deref(), Ok(written));
        }
        for text in ["", "5", "h", "-1h", "2 weeks", "1h5", "ü"] {
            assert!(again(text).unwrap_err().contains("is not a duration"), "{text}");
        }
        assert!(["0s", "366d"].iter().all(|text| again(text).unwrap_err().contains("between 10ms and 365d")));
    }
}
