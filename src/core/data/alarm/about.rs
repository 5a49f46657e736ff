//! The subject of an alarm, and what was observed about that subject.

use std::fmt;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

use crate::data::state::entry::Key;
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::spelling::written;

/// The length to which a detail is cut.
pub(crate) const DETAIL_CHARS_MAX: usize = 200;

/// The subject of an alarm. One of `group`, `sensor`, `gateway` and `other_region` is set, or `group` and `sensor` for a
/// member of a group that has no value.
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
        Self::key_of(self.sensor.as_deref()?)
    }

    /// Parses `NODE:CHANNEL`.
    pub(crate) fn key_of(sensor: &str) -> Option<Key> {
        let (node, channel) = sensor.split_once(':')?;
        Some(Key::new(NodeId::new(node).ok()?, Channel::new(channel).ok()?))
    }

    /// Whether the subject is one sensor of a group.
    pub fn is_member(&self) -> bool {
        self.group.is_some() && self.sensor.is_some()
    }

    /// For a member of a group, that group. Any other subject is returned unchanged.
    pub(crate) fn group_of_member(&self) -> Self {
        if self.group.is_some() { Self { sensor: None, ..self.clone() } } else { self.clone() }
    }

    pub(crate) fn gateway_id(&self) -> Option<NodeId> {
        NodeId::new(self.gateway.as_deref()?).ok()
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
    /// Whether what is wrong is that there is no value.
    pub(crate) const fn is_missing_value(self) -> bool {
        matches!(self, Self::CannotTell | Self::Silent)
    }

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
#[serde(default, rename = "Sight")]
pub struct Observation {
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
    #[cfg_attr(feature = "schemars", schemars(with = "Option<String>"))]
    pub detail: Option<Detail>,
}

impl Observation {
    /// How many alarms this observation stands for: one, unless it is an overflow.
    pub(crate) fn alarm_count(&self) -> f64 {
        if self.cause == Some(Cause::Overflow) { self.value.unwrap_or(1.0) } else { 1.0 }
    }

    /// How far the value is from the limit.
    pub(crate) fn excess(&self) -> Option<f64> {
        Some((self.value? - self.limit?).abs())
    }

    /// Whether the value is further from the limit than that of `other`. Any value is further than none.
    pub(crate) fn is_worse_than(&self, other: &Self) -> bool {
        self.excess().is_some_and(|excess| other.excess().is_none_or(|other| excess > other))
    }

    /// Notes that there is no value now, and why.
    pub(crate) fn mark_outdated(&mut self, why: Option<&str>) {
        let text = why.map_or_else(|| NO_VALUE.to_owned(), |why| format!("{NO_VALUE}: {why}"));
        self.detail = Some(Detail::Outdated(text));
    }

    /// Whether the value is the last one that was known, since there is none now.
    pub fn is_outdated(&self) -> bool {
        matches!(self.detail, Some(Detail::Outdated(_)))
    }

    /// The detail, if it names probes that are left out of the room's value.
    pub fn left_out(&self) -> Option<&str> {
        if let Some(Detail::LeftOut(text)) = &self.detail { Some(text) } else { None }
    }

    /// Whether the start and end of the alarm are only bounds, because its readings were queued.
    pub fn is_undated(&self) -> bool {
        self.detail == Some(Detail::DurationUnknown)
    }

    /// Whether the observation summarizes several excursions.
    pub(crate) fn is_summary(&self) -> bool {
        self.detail == Some(Detail::SeveralTimes)
    }

    /// Whether a measured value is beyond a limit.
    pub(crate) fn is_beyond_limit(&self) -> bool {
        matches!(self.cause, Some(Cause::Above | Cause::Below))
    }
}

/// Further information on an observation. It is stored and sent as its text, which only `From<String>` parses.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Detail {
    /// The observation stands for several excursions.
    SeveralTimes,
    /// Only the earliest start and the latest end of the excursion are known.
    DurationUnknown,
    /// The times of the excursion are estimates. Only alarms and episodes that 0.1.3 has stored have this detail.
    TimeUncertain,
    /// The value is the last one that was known. The text says so, and why there is none now.
    Outdated(String),
    /// The text names probes that are left out of the room's value.
    LeftOut(String),
    /// A text for people, on which no decision depends.
    Text(String),
}

/// The beginning of [`Detail::Outdated`].
const NO_VALUE: &str = "when last known; there is no reliable value now";

/// The beginning of [`Detail::LeftOut`].
const LEFT_OUT: &str = "left out";

impl Detail {
    /// `rest` continues the words "left out".
    pub(crate) fn left_out(rest: &str) -> Self {
        Self::LeftOut(format!("{LEFT_OUT}{rest}"))
    }
}

impl Deref for Detail {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::SeveralTimes => "several times",
            Self::DurationUnknown => "duration unknown, since the readings have waited at the broker",
            Self::TimeUncertain => "the time is uncertain, since the readings have waited at the broker",
            Self::Outdated(text) | Self::LeftOut(text) | Self::Text(text) => text,
        }
    }
}

impl From<String> for Detail {
    fn from(text: String) -> Self {
        if text.starts_with(NO_VALUE) {
            return Self::Outdated(text);
        }
        if text.starts_with(LEFT_OUT) {
            return Self::LeftOut(text);
        }

        let fixed = [Self::SeveralTimes, Self::DurationUnknown, Self::TimeUncertain];
        fixed.into_iter().find(|detail| **detail == text).unwrap_or(Self::Text(text))
    }
}

impl From<Detail> for String {
    fn from(detail: Detail) -> Self {
        detail.to_string()
    }
}

/// Whether a door or a leak sensor can show this value.
pub(super) fn is_switch_value(value: f64) -> bool {
    value == 0.0 || value == 1.0
}
