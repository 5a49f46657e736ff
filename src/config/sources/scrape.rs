//! Exporters that are made for Prometheus.

use super::http::WebSettings;
use super::shared::{shared_accessors, source_settings};
use super::source::{Finding, ReadingDefaults, Source, TimeSource, interval, prefix};
use crate::credentials::{Credentials, SecretFormat};
use crate::duration::Span;
use crate::path_settings::{self, PathSetting};
use glob::Pattern;

source_settings! {
    /// An exporter, and the metrics to scrape from it.
    pub struct ScrapeSource(name = "scrape") {
        /// Where the exporter answers.
        pub url: String = String::new(),
        /// The authority that has signed its certificate.
        pub ca_file: String = String::new(),
        /// The user name for logging in.
        pub user: String = String::new(),
        /// The file that holds the password.
        pub password_file: String = String::new(),
        /// The file that holds a bearer token.
        pub token_file: String = String::new(),
        /// The metrics that are taken; `*` stands for anything.
        pub metrics: Vec<String> = Vec::new(),
        /// The prefix of all channels.
        pub prefix: String = String::new(),
        /// Time between readings.
        pub interval: Span = Span::secs(10),
        shared unit,
        shared sigma,
        shared timestamps,
        shared encoding,
    }
}

impl ScrapeSource {
    /// Where the exporter is, and how to log in.
    pub fn web(&self) -> WebSettings<'_> {
        let Self { url, ca_file, user, password_file, token_file, .. } = self;
        WebSettings {
            url,
            credentials: Credentials { user, password_file, token_file, ca_file, format: SecretFormat::Line },
        }
    }
}

impl Source for ScrapeSource {
    shared_accessors!(unit, sigma);

    fn findings(&self) -> Vec<Finding> {
        let wrong = if self.metrics.is_empty() {
            Some("is missing; write [\"node_hwmon_temp_celsius\"], or [\"*\"] for everything".to_owned())
        } else {
            self.metrics.iter().find_map(|text| Some(format!("has {text:?}: {}", Pattern::new(text).err()?.msg)))
        };
        let metrics = wrong.map(|why| ("metrics", why));

        let web = self.web();
        vec![interval(self.interval), web.url("http://HOST:PORT/metrics"), metrics, prefix(&self.prefix), web.login()]
    }

    fn paths(&mut self) -> Vec<PathSetting<'_>> {
        path_settings::of_credentials(&mut self.password_file, Some(&mut self.token_file), &mut self.ca_file)
    }
}
