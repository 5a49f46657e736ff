//! Devices that serve JSON over HTTP, and the settings common to all sources that fetch a page.

use super::profiles::ProfileFiles;
use super::shared::{shared_accessors, source_settings};
use super::source::{
    Finding, ReadingDefaults, Source, TimeSource, channel_twice, interval, picked_channels, picks, prefix, timeout,
};
use crate::credentials::{Credentials, SecretFormat};
use crate::duration::Span;
use crate::path_settings::{self, PathSetting};
use sensorctl_formats::topics::Pick;

source_settings! {
    /// A JSON endpoint and the values to extract from it.
    pub struct HttpSource(name = "http") {
        /// Where the device answers.
        pub url: String = String::new(),
        /// Its certificate, or the authority that has signed that.
        pub ca_file: String = String::new(),
        /// The user name for logging in.
        pub user: String = String::new(),
        /// The file that holds the password.
        pub password_file: String = String::new(),
        /// The file that holds a bearer token.
        pub token_file: String = String::new(),
        /// The values to extract; all numbers if empty.
        pub pick: Vec<Pick> = Vec::new(),
        /// The channel prefix if nothing is picked; the source's name if empty.
        pub prefix: String = String::new(),
        /// The device's identity across gateways; its address if empty.
        pub device: String = String::new(),
        /// Time between readings.
        pub interval: Span = Span::secs(10),
        /// How long the device may take to answer.
        pub timeout: Span = Span::secs(10),
        shared unit,
        shared sigma,
        shared profiles,
        shared timestamps,
        shared encoding,
    }
}

impl HttpSource {
    /// Where the page is, and how to log in.
    pub fn web(&self) -> WebSettings<'_> {
        let Self { url, ca_file, user, password_file, token_file, .. } = self;
        WebSettings {
            url,
            credentials: Credentials { user, password_file, token_file, ca_file, format: SecretFormat::Line },
        }
    }
}

impl Source for HttpSource {
    shared_accessors!(unit, sigma);

    fn findings(&self) -> Vec<Finding> {
        let of_topic = self.pick.iter().find(|pick| pick.channel.contains('{'));
        let of_topic = of_topic
            .map(|pick| ("pick", format!("has {:?}; topic placeholders work only in MQTT sources", pick.channel)));
        let twice = channel_twice("pick", self.pick.iter().map(|pick| &pick.channel));

        vec![
            interval(self.interval),
            timeout(self.timeout),
            self.web().url("http://HOST/PATH"),
            self.web().login(),
            prefix(&self.prefix),
            picks(&self.pick).or(of_topic).or(twice),
        ]
    }

    fn paths(&mut self) -> Vec<PathSetting<'_>> {
        let mut settings =
            path_settings::of_credentials(&mut self.password_file, Some(&mut self.token_file), &mut self.ca_file);
        settings.extend(self.profiles.paths());
        settings
    }

    fn channels(&self) -> Vec<(String, String)> {
        picked_channels(&self.pick)
    }
}

/// A page's URL and credentials.
#[derive(Clone, Copy, Default)]
pub struct WebSettings<'a> {
    pub url: &'a str,
    pub credentials: Credentials<'a>,
}

impl WebSettings<'_> {
    pub(super) fn url(&self, example: &str) -> Finding {
        let why = match self.url.parse::<reqwest::Url>() {
            _ if self.url.is_empty() => format!("is missing; write {example}"),
            // Do not quote the text: it may contain a password.
            Ok(url) if !url.username().is_empty() || url.password().is_some() => {
                "holds a user or a password, which would be shown to others; write user and password_file".to_owned()
            }
            Ok(url) if matches!(url.scheme(), "http" | "https") && url.has_host() => return None,
            _ => format!("is not a valid address; write {example}"),
        };
        Some(("url", why))
    }

    pub(super) fn login(&self) -> Finding {
        let has_tls = self.url.parse().is_ok_and(|url: reqwest::Url| url.scheme() == "https");
        self.credentials.check_login().or(self.credentials.check_tls(has_tls, "url", "https"))
    }
}
