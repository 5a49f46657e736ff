//! Sources that need no device: this machine, and invented sensors.

use std::path::Path;
use std::time::Duration;

use super::shared::{shared_accessors, source_settings};
use super::source::{Finding, ReadingDefaults, Setting, Source, channel, interval, missing_root, not_negative};
use crate::duration::Span;

source_settings! {
    pub struct SystemSource(name = "system") {
        /// Time between readings.
        pub interval: Span = Span::secs(1),
        shared unit,
        shared sigma,
    }
}

impl Source for SystemSource {
    shared_accessors!(unit, sigma);

    fn findings(&self) -> Vec<Finding> {
        vec![interval(self.interval)]
    }
}

source_settings! {
    pub struct SimulatedSource(name = "simulated") {
        /// The channel it feeds.
        pub channel: String = "temp".into(),
        /// Its unit.
        pub unit: String = "°C".into(),
        /// Time between readings.
        pub interval: Span = Span::secs(1),
        /// Mean of the daily curve.
        pub mean: f64 = 21.0,
        /// Half of the daily curve's peak-to-peak range.
        pub amplitude: f64 = 2.0,
        /// Length of a day.
        pub period: Span = Span::secs(24 * 3600),
        /// Standard deviation of each reading.
        pub noise: f64 = 0.1,
        /// Constant error.
        pub bias: f64 = 0.0,
        /// Error that grows, per hour.
        pub drift: f64 = 0.0,
        /// The error at which the drift ends; it goes on for ever if absent.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub drift_max: Option<f64> = None,
        /// Probability that a reading is a spike.
        pub spike_rate: f64 = 0.0,
        /// Size of a spike.
        pub spike: f64 = 10.0,
        /// Probability that a reading is missing.
        pub dropout_rate: f64 = 0.0,
        /// Probability, per reading, that the sensor begins to stick at its value for a minute.
        pub stuck_rate: f64 = 0.0,
        /// The random seed; derived from the node's name and the channel if absent.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub seed: Option<u64> = None,
        shared sigma,
    }
}

impl Source for SimulatedSource {
    shared_accessors!(sigma);

    fn findings(&self) -> Vec<Finding> {
        let rates =
            [("spike_rate", self.spike_rate), ("dropout_rate", self.dropout_rate), ("stuck_rate", self.stuck_rate)];
        let rates = rates.map(|(key, rate)| {
            (!(0.0..=1.0).contains(&rate)).then(|| (key, format!("is {rate}; a probability is between 0 and 1")))
        });

        let period = self.period;
        let is_short = period.0 < Duration::from_secs(1);
        let others = [
            interval(self.interval),
            channel(&self.channel),
            not_negative("noise", self.noise),
            self.drift_max.and_then(|most| not_negative("drift_max", most)),
            is_short.then(|| ("period", format!("is {period}; it must be a second or more"))),
        ];
        rates.into_iter().chain(others).collect()
    }

    fn channels(&self) -> Vec<(String, String)> {
        vec![(self.channel.clone(), self.unit.clone())]
    }
}

source_settings! {
    pub struct HwmonSource(name = "hwmon") {
        /// Where sysfs is.
        pub root: String = "/sys".into(),
        /// Time between readings.
        pub interval: Span = Span::secs(1),
        shared unit,
        shared sigma,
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
        missing_root(&self.root)
    }
}
