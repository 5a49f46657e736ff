//! Exporters that are made for Prometheus.

use std::path::Path;

use glob::Pattern;
use serde::{Deserialize, Serialize};

use crate::config::Span;
use crate::config::mqtt::Broker;
use crate::config::sources::{Finding, ReadingDefaults, Source, WebSettings, http, interval, prefix};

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
    /// The user name for logging in.
    pub user: String,
    /// The file that holds the password.
    pub password_file: String,
    /// The file that holds a bearer token.
    pub token_file: String,
    /// The metrics that are taken; `*` stands for anything.
    pub metrics: Vec<String>,
    /// The prefix of all channels.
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
            user: String::new(),
            password_file: String::new(),
            token_file: String::new(),
            metrics: Vec::new(),
            prefix: String::new(),
            interval: Span::secs(10),
            unit: None,
            sigma: None,
        }
    }
}

impl ScrapeSource {
    /// Where the exporter is, and how to log in.
    pub(crate) fn web(&self) -> WebSettings<'_> {
        let Self { url, ca_file, user, password_file, token_file, .. } = self;
        WebSettings { url, ca_file, user, password_file, token_file }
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
        let missing = || "is missing; write [\"node_hwmon_temp_celsius\"], or [\"*\"] for everything".to_owned();
        let wrong =
            self.metrics.iter().find_map(|text| Some(format!("has {text:?}: {}", Pattern::new(text).err()?.msg)));
        let metrics = self.metrics.is_empty().then(missing).or(wrong).map(|why| ("metrics", why));
        let web = self.web();
        vec![interval(self.interval), web.url("http://HOST:PORT/metrics"), metrics, prefix(&self.prefix), web.login()]
    }

    fn meet(&mut self, _usual: Option<&Broker>, folder: &Path, add: &mut dyn FnMut(&'static str, String)) {
        http::find_files(&self.url, [&mut self.ca_file, &mut self.password_file, &mut self.token_file], folder, add);
    }
}
