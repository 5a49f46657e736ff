//! Exporters that are made for Prometheus.

use std::path::Path;

use glob::Pattern;
use serde::{Deserialize, Serialize};

use crate::config::mqtt::Broker;
use crate::config::sources::{Finding, ReadingDefaults, Source, interval};
use crate::config::{Span, paths};
use crate::tls::ca_file;
use sensorctl_core::id::Channel;

/// An exporter, and what is taken of it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ScrapeSource {
    /// Shown in status.
    pub name: String,
    /// Where the exporter answers.
    pub url: String,
    /// The authority that has signed its certificate.
    pub ca_file: String,
    /// The metrics that are taken; `*` stands for anything.
    pub metrics: Vec<String>,
    /// With what all channels begin.
    pub prefix: String,
    /// Time between readings.
    pub interval: Span,
    /// Unit of readings that have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// Standard uncertainty of readings that state none, in their unit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sigma: Option<f64>,
}

impl Default for ScrapeSource {
    fn default() -> Self {
        Self {
            name: "scrape".into(),
            url: String::new(),
            ca_file: String::new(),
            metrics: Vec::new(),
            prefix: String::new(),
            interval: Span::secs(10),
            unit: None,
            sigma: None,
        }
    }
}

impl Source for ScrapeSource {
    fn name(&self) -> &str {
        &self.name
    }

    fn defaults(&self) -> ReadingDefaults {
        ReadingDefaults { unit: self.unit.clone(), sigma: self.sigma }
    }

    fn findings(&self) -> Vec<Finding> {
        let url = match self.url.parse::<reqwest::Url>() {
            _ if self.url.is_empty() => Some("is missing; write http://HOST:PORT/metrics".to_owned()),
            Ok(url) if !url.username().is_empty() || url.password().is_some() => {
                // The text may hold a password: it is not repeated.
                Some("holds a user or a password, which would be shown to others; leave them out".to_owned())
            }
            Ok(url) if matches!(url.scheme(), "http" | "https") && url.has_host() => None,
            _ => Some("is no address; write http://HOST:PORT/metrics".to_owned()),
        };
        let missing = || "is missing; write [\"node_hwmon_temp_celsius\"], or [\"*\"] for everything".to_owned();
        let wrong =
            self.metrics.iter().find_map(|text| Some(format!("has {text:?}: {}", Pattern::new(text).err()?.msg)));
        let prefix = (!self.prefix.is_empty()).then(|| Channel::new(&self.prefix));
        let prefix = prefix.and_then(Result::err).map(|why| format!("is refused: {why}"));
        vec![
            interval(self.interval),
            url.map(|why| ("url", why)),
            self.metrics.is_empty().then(missing).or(wrong).map(|why| ("metrics", why)),
            prefix.map(|why| ("prefix", why)),
        ]
    }

    fn meet(&mut self, _usual: Option<&Broker>, folder: &Path, add: &mut dyn FnMut(&'static str, String)) {
        if self.ca_file.is_empty() {
            return;
        }
        if !self.url.parse().is_ok_and(|url: reqwest::Url| url.scheme() == "https") {
            return add("ca_file", "belongs to a url that begins with https://".to_owned());
        }
        let found = paths::of_source(&self.ca_file, folder);
        match found.and_then(|path| ca_file::read(&path).map(|_| path)) {
            Ok(path) => self.ca_file = path.display().to_string(),
            Err(why) => add("ca_file", why),
        }
    }
}
