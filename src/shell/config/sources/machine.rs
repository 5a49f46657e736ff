//! Sources that need no device: this machine, and invented sensors.

use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::shared::{shared_accessors, source_settings};
use super::{Finding, ReadingDefaults, Setting, Source, channel, interval, not_negative};
use crate::config::duration::Span;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SystemSource {
    /// Shown in status.
    pub name: String,
    /// Time between readings.
    pub interval: Span,
    /// Unit of readings that have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// Standard uncertainty of readings that state none, in their unit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sigma: Option<f64>,
}

impl Default for SystemSource {
    fn default() -> Self {
        Self { name: "system".into(), interval: Span::secs(1), unit: None, sigma: None }
    }
}

impl Source for SystemSource {
    shared_accessors!(unit, sigma);

    fn findings(&self) -> Vec<Finding> {
        vec![interval(self.interval)]
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SimulatedSource {
    /// Shown in status.
    pub name: String,
    /// The channel it feeds.
    pub channel: String,
    /// Its unit.
    pub unit: String,
    /// Time between readings.
    pub interval: Span,
    /// Mean of the daily curve.
    pub mean: f64,
    /// Half of what the daily curve spans.
    pub amplitude: f64,
    /// Length of a day.
    pub period: Span,
    /// Standard deviation of each reading.
    pub noise: f64,
    /// Constant error.
    pub bias: f64,
    /// Error that grows, per hour.
    pub drift: f64,
    /// The error at which the drift ends; it goes on for ever if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drift_max: Option<f64>,
    /// Probability that a reading is a spike.
    pub spike_rate: f64,
    /// Size of a spike.
    pub spike: f64,
    /// Probability that a reading is missing.
    pub dropout_rate: f64,
    /// Probability, per reading, that the sensor begins to stick at its value for a minute.
    pub stuck_rate: f64,
    /// Seed; the node's name and the channel if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seed: Option<u64>,
    /// Standard uncertainty of readings that state none, in their unit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sigma: Option<f64>,
}

impl Default for SimulatedSource {
    fn default() -> Self {
        Self {
            name: "simulated".into(),
            channel: "temp".into(),
            unit: "°C".into(),
            interval: Span::secs(1),
            mean: 21.0,
            amplitude: 2.0,
            period: Span::secs(24 * 3600),
            noise: 0.1,
            bias: 0.0,
            drift: 0.0,
            drift_max: None,
            spike_rate: 0.0,
            spike: 10.0,
            dropout_rate: 0.0,
            stuck_rate: 0.0,
            seed: None,
            sigma: None,
        }
    }
}

impl Source for SimulatedSource {
    shared_accessors!(sigma);

    fn findings(&self) -> Vec<Finding> {
        let rates =
            [("spike_rate", self.spike_rate), ("dropout_rate", self.dropout_rate), ("stuck_rate", self.stuck_rate)];
        let rate = |(key, rate): (&'static str, f64)| {
            let why = || (key, format!("is {rate}; a probability lies between 0 and 1"));
            (!(0.0..=1.0).contains(&rate)).then(why)
        };
        let period = self.period;
        let is_short = period.0 < Duration::from_secs(1);
        let others = [
            interval(self.interval),
            channel(&self.channel),
            not_negative("noise", self.noise),
            self.drift_max.and_then(|most| not_negative("drift_max", most)),
            is_short.then(|| ("period", format!("is {period}; it must be a second or more"))),
        ];
        rates.into_iter().map(rate).chain(others).collect()
    }

    fn channels(&self) -> Vec<(String, String)> {
        vec![(self.channel.clone(), self.unit.clone())]
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HwmonSource {
    /// Shown in status.
    pub name: String,
    /// Where sysfs is.
    pub root: String,
    /// Time between readings.
    pub interval: Span,
    /// Unit of readings that have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// Standard uncertainty of readings that state none, in their unit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sigma: Option<f64>,
}

impl Default for HwmonSource {
    fn default() -> Self {
        Self { name: "hwmon".into(), root: "/sys".into(), interval: Span::secs(1), unit: None, sigma: None }
    }
}

impl Source for HwmonSource {
    shared_accessors!(unit, sigma);

    fn findings(&self) -> Vec<Finding> {
        vec![interval(self.interval)]
    }

    fn place(&mut self) -> Option<(&'static str, &mut String)> {
        Some(("root", &mut self.root))
    }

    fn doubts(&self, _folder: &Path) -> Vec<Setting> {
        let why = || ("root", format!("names {:?}, and there is no such folder", self.root));
        (!Path::new(&self.root).is_dir()).then(why).into_iter().collect()
    }
}
