//! The subject of an alarm, and what was observed about that subject.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::id::{Channel, NodeId};
use crate::spelling::written;
use crate::state::entry::Key;

/// The detail of an alarm that has lost its value.
const NO_VALUE: &str = "when last known; there is no reliable value now";
/// The detail of an observation that stands for several excursions.
pub(crate) const SEVERAL_TIMES: &str = "several times";
/// The detail of an excursion of which only the earliest start and the latest end are known.
pub(crate) const DURATION_UNKNOWN: &str = "duration unknown, since the readings have waited at the broker";
/// The detail by which released versions mark an excursion whose times they have estimated.
pub(crate) const TIME_UNCERTAIN: &str = "the time is uncertain, since the readings have waited at the broker";
/// The length to which a detail is cut.
pub(crate) const DETAIL_CHARS_MAX: usize = 200;

/// The subject of an alarm. One of `group`, `sensor`, `gateway` and `other_region` is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct About {
    /// A group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The quantity that the group measures.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quantity: Option<String>,
    /// A sensor, `NODE:CHANNEL`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sensor: Option<String>,
    /// A gateway.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// A region that is monitored by another region. The alarm belongs to the monitoring region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_region: Option<String>,
}

impl About {
    pub(crate) fn of_sensor(key: &Key) -> Self {
        Self { sensor: Some(key.to_string()), ..Self::default() }
    }

    pub(crate) fn sensor_key(&self) -> Option<Key> {
        let (node, channel) = self.sensor.as_deref()?.split_once(':')?;
        Some(Key::new(NodeId::new(node).ok()?, Channel::new(channel).ok()?))
    }

    /// The subject prefixed with the alarm's region: `hamburg cold-store temp`. For a monitored region, only its name.
    pub fn within(&self, region: &str) -> String {
        match self.other_region {
            Some(_) => self.to_string(),
            None => format!("{} {self}", written(region)),
        }
    }
}

impl fmt::Display for About {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [&self.group, &self.quantity, &self.sensor, &self.gateway, &self.other_region];
        let parts: Vec<_> = parts.into_iter().flatten().map(|part| written(part)).collect();
        f.write_str(&parts.join(" "))
    }
}

/// What is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// The value is above the limit.
    Above,
    /// The value is below the limit.
    Below,
    /// The sensor sends no readings.
    Silent,
    /// Sensors contradict each other.
    Disagree,
    /// The gateway, or a majority of the region's voters, does not respond.
    Lost,
    /// There is no trustworthy value.
    CannotTell,
    /// The rule has more violations than the list can hold. The value is their number.
    Overflow,
    /// The gateway reports a problem of its own.
    Unhealthy,
    /// A cause added by a newer version.
    #[serde(other)]
    Unknown,
}

impl Cause {
    /// What is wrong, in words.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Above => "above",
            Self::Below => "below",
            Self::Silent => "silent",
            Self::Disagree => "sensors disagree",
            Self::Lost => "lost",
            Self::CannotTell => "cannot tell",
            Self::Overflow => "more are wrong than can be listed",
            Self::Unhealthy => "unhealthy",
            Self::Unknown => "something else",
        }
    }
}

/// An observation of a rule's subject.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Sight {
    /// Its value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<f64>,
    /// The standard uncertainty of the value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sigma: Option<f64>,
    /// The unit of the value and its uncertainty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// What is wrong; absent if nothing is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
    /// The limit that the value is beyond.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<f64>,
    /// More about the cause, in words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

impl Sight {
    /// How many alarms this observation stands for: one, unless it is an overflow.
    pub(crate) fn alarm_count(&self) -> f64 {
        if self.cause == Some(Cause::Overflow) { self.value.unwrap_or(1.0) } else { 1.0 }
    }

    /// How far the value is from the limit.
    pub(crate) fn excess(&self) -> Option<f64> {
        Some((self.value? - self.limit?).abs())
    }

    /// Notes that there is no value now, and why.
    pub(crate) fn mark_outdated(&mut self, why: Option<&str>) {
        self.detail = Some(why.map_or_else(|| NO_VALUE.to_owned(), |why| format!("{NO_VALUE}: {why}")));
    }

    /// Whether the value is the last one that was known, since there is none now.
    #[doc(hidden)]
    pub fn is_outdated(&self) -> bool {
        self.detail.as_ref().is_some_and(|detail| detail.starts_with(NO_VALUE))
    }

    /// Whether the times of its alarm are only bounds.
    #[doc(hidden)]
    pub fn is_undated(&self) -> bool {
        self.detail.as_deref() == Some(DURATION_UNKNOWN)
    }

    /// Whether a measured value is beyond a limit.
    pub(crate) fn is_beyond_limit(&self) -> bool {
        matches!(self.cause, Some(Cause::Above | Cause::Below))
    }
}
