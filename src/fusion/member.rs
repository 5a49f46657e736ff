//! The inputs of an estimate: the members of a group, and the parameters of the estimator.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::edition::Edition;
use crate::interval::Method;
use crate::kind::{Kind, Measure};
use crate::rejection::Rejection;
use crate::units::Conversion;
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::reading::note::Note;
use sensorctl_values::time::Wall;

/// Larger values are not real measurements, and their squares would overflow: such a sensor is faulty.
pub(crate) const NUMBER_MAX: f64 = 1e100;

/// One sensor: its gateway and its channel there.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Sensor {
    /// The gateway.
    pub node: NodeId,
    /// The channel.
    pub channel: Channel,
}

/// A sensor's contribution, in the unit of its group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Member {
    /// The sensor.
    #[serde(flatten)]
    pub sensor: Sensor,
    /// What it measured; absent if it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<f64>,
    /// Standard uncertainty at the time of the reading, if stated or configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sigma: Option<f64>,
    /// The real difference from the group's value due to the sensor's location, as a standard deviation.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub spread: f64,
    /// The smallest difference between values that it has shown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<f64>,
    /// The measuring device, if several gateways may receive it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<Arc<str>>,
    /// When it was read.
    pub time: Wall,
    /// What is wrong with it, in a word, if its gateway or the group's rule says so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// The standard uncertainty that it has in common with the others, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_sigma: Option<f64>,
    /// Whether it is a reference instrument.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reference: bool,
    /// The reading's TTL in milliseconds, if it overrides the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// If `sigma` comes from a calibration record: the sensor's sigma without that record, or 0 if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stated_sigma: Option<f64>,
    /// The gain of that record, if it is below 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gain: Option<f64>,
    /// How much higher its corrected value would be if the scale had no upper end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clipped: Option<f64>,
    /// Whether it is stale whatever its age, since its gateway is or was lost. Documents never have such a member.
    #[serde(skip)]
    pub has_stopped: bool,
}

fn is_zero(value: &f64) -> bool {
    *value == 0.0
}

impl Member {
    /// A good value of a sensor, with its standard uncertainty if it states one.
    pub fn new(sensor: Sensor, value: f64, sigma: Option<f64>, time: Wall) -> Self {
        Self {
            sensor,
            value: Some(value),
            sigma,
            spread: 0.0,
            step: None,
            device: None,
            time,
            fault: None,
            shared_sigma: None,
            reference: false,
            ttl_ms: None,
            stated_sigma: None,
            gain: None,
            clipped: None,
            has_stopped: false,
        }
    }

    /// Whether its reading has expired or stopped as of `at`.
    pub(super) fn is_stale(&self, terms: &Terms, at: Wall) -> bool {
        self.has_stopped || at.millis_after(self.time) > self.ttl_ms.unwrap_or(terms.ttl_ms) as i64
    }

    /// The sigma that it has without a calibration record.
    pub(super) fn own_sigma(&self) -> Option<f64> {
        self.stated_sigma.or(self.sigma).filter(|sigma| *sigma > 0.0)
    }

    /// Whether its sigma tells its accuracy. A record without a shared sigma tells only how well it agrees with its peers.
    pub(super) fn states_accuracy(&self, edition: Edition) -> bool {
        let is_fitted_to_peers = self.stated_sigma.is_some() && self.shared_sigma.is_none();
        self.sigma.is_some() && !(is_fitted_to_peers && edition >= Edition::PEER_RECORDS)
    }

    /// The member with at least its uncalibrated uncertainty. Calibration is done side by side, and ignores differences
    /// between locations.
    #[must_use]
    pub(super) fn apart(&self) -> Self {
        let Some((stated, scatter)) = self.stated_sigma.zip(self.sigma) else { return self.clone() };
        if stated > 0.0 {
            Self { sigma: Some(stated.max(scatter)), ..self.clone() }
        } else {
            Self { sigma: None, spread: self.spread.max(scatter), ..self.clone() }
        }
    }

    /// Its value, if that is marked as out of range.
    pub(super) fn out_of_range(&self) -> Option<f64> {
        if self.fault.as_deref().map(Rejection::parse) == Some(Rejection::Range) { self.value } else { None }
    }

    /// Whether the member has a value, and its only fault is a statistical one.
    pub(super) fn is_only_marked(&self) -> bool {
        self.value.is_some()
            && self.is_computable()
            && self.fault.as_deref().map(Note::parse).is_some_and(Note::is_statistical)
    }

    /// Whether the member has a value that its gateway doubts, but that may be true.
    pub(super) fn is_suspect(&self) -> bool {
        let is_stuck = self.value.is_some() && self.is_computable() && self.fault.as_deref() == Some("stuck");
        is_stuck || self.is_only_marked()
    }

    /// Whether its numbers are small enough to compute with.
    pub(super) fn is_computable(&self) -> bool {
        let numbers = [self.value, self.sigma, Some(self.spread), self.shared_sigma, self.stated_sigma, self.clipped];
        numbers.into_iter().flatten().all(|number| number.abs() <= NUMBER_MAX)
    }

    /// A copy converted to another unit.
    #[must_use]
    pub(super) fn converted(self, conversion: Conversion) -> Self {
        if conversion == Conversion::IDENTITY {
            return self;
        }
        Self {
            value: self.value.map(|value| conversion.value(value)).filter(|value| value.is_finite()),
            sigma: self.sigma.map(|sigma| conversion.sigma(sigma)),
            stated_sigma: self.stated_sigma.map(|sigma| conversion.sigma(sigma)),
            clipped: self.clipped.map(|clipped| conversion.sigma(clipped)),
            spread: conversion.sigma(self.spread),
            shared_sigma: self.shared_sigma.map(|sigma| conversion.sigma(sigma)),
            step: self.step.map(|step| conversion.sigma(step)),
            ..self
        }
    }
}

/// How estimates of a group are computed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Terms {
    /// The algorithm version.
    pub edition: Edition,
    /// What is known of the quantity.
    pub measure: Measure,
    /// A reading older than this is stale and takes no part, in milliseconds.
    pub ttl_ms: u64,
    /// A reading's variance grows by this squared, times its own variance, every second.
    pub walk: f64,
    /// Whether all readings count with their mean age, so that a new one does not outweigh the others.
    pub shares_age: bool,
    /// A sensor's interval is its value give or take this many standard uncertainties.
    pub coverage: f64,
    /// Faulty sensors to tolerate; as many as their number allows if absent.
    pub tolerate: Option<u64>,
    /// The interval fusion method.
    pub method: Method,
}

impl Terms {
    /// These parameters for a quantity of this kind and unit.
    #[must_use]
    pub fn of(self, kind: Option<Kind>, unit: Option<&str>) -> Self {
        let measure = if self.edition == Edition::FIRST { Measure::default() } else { Measure::of(kind, unit) };
        Self { measure, ..self }
    }
}
