//! The `keep` of a sensor rule: for how long the history retains its readings when it is full.

use serde::{Deserialize, Serialize};

use crate::params::Rules;
use sensorctl_values::id::{Channel, NodeId, RegionId};

/// A retention period in days, as rules write it: `"90d"`, `"18mo"`, `"5y"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Retention(u32);

/// Units in days, each at its longest, with its spellings.
const UNITS: [(u32, [&str; 3]); 4] = [
    (366, ["y", "year", "years"]),
    (31, ["mo", "month", "months"]),
    (7, ["w", "week", "weeks"]),
    (1, ["d", "day", "days"]),
];
const DAYS_MAX: u32 = 100 * 366;

impl Retention {
    pub(super) fn as_millis(self) -> u64 {
        u64::from(self.0) * 86_400_000
    }
}

/// A text that is not a retention period.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a period of 1d to 100y; write for instance \"90d\", \"18mo\" or \"5y\"")]
pub struct RetentionError {
    text: String,
}

impl TryFrom<String> for Retention {
    type Error = RetentionError;

    fn try_from(text: String) -> Result<Self, RetentionError> {
        let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(0));
        let size = UNITS.iter().find(|(_, names)| names.contains(&unit.trim()));
        match size.and_then(|(size, _)| size.checked_mul(number.trim().parse().ok()?)) {
            Some(days @ 1..=DAYS_MAX) => Ok(Self(days)),
            _ => Err(RetentionError { text }),
        }
    }
}

impl From<Retention> for String {
    fn from(Retention(days): Retention) -> Self {
        let (size, names) = UNITS.into_iter().find(|(size, _)| days.is_multiple_of(*size)).expect("1 divides all");
        format!("{}{}", days / size, names[0])
    }
}

impl Rules {
    /// For how long a channel's readings are retained, in milliseconds. Correction records get the longest retention.
    pub fn keep_ms(&self, region: &RegionId, node: &NodeId, channel: &Channel) -> Option<u64> {
        if channel.is_system() {
            return self.longest_keep_ms();
        }
        self.first_with((region, node, channel), |rule| rule.keep.is_some())?.keep.map(Retention::as_millis)
    }

    /// The longest retention of any rule, in milliseconds.
    pub fn longest_keep_ms(&self) -> Option<u64> {
        self.longest_keep_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_is_whole_days_weeks_months_or_years() {
        let again = |text: &str| Retention::try_from(text.to_owned()).map(String::from).ok();
        assert_eq!(["5 years", "18mo", "90d"].map(|text| again(text).unwrap()), ["5y", "18mo", "90d"]);
        assert!(["", "5", "5m", "0d", "101y", "4000000000y", "ü"].iter().all(|text| again(text).is_none()));
    }
}
