//! Devices that answer with JSON over HTTP, and the settings that all sources have which fetch a page.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{Finding, ProfileFiles, ReadingDefaults, Source, interval, picked_channels, picks, prefix, timeout};
use crate::config::mqtt::Broker;
use crate::config::{Span, paths};
use crate::formats::topics::Pick;
use crate::tls::ca_file;

/// A JSON endpoint and the values to extract from it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HttpSource {
    /// Shown in status.
    pub name: String,
    /// Where the device answers.
    pub url: String,
    /// Its certificate, or the authority that has signed that.
    pub ca_file: String,
    /// The user name for logging in.
    pub user: String,
    /// The file that holds the password.
    pub password_file: String,
    /// The file that holds a bearer token.
    pub token_file: String,
    /// The numbers that are taken; every one if there are none.
    pub pick: Vec<Pick>,
    /// The channel prefix if nothing is picked; the source's name if empty.
    pub prefix: String,
    /// The device's identity across gateways; its address if empty.
    pub device: String,
    /// Time between readings.
    pub interval: Span,
    /// How long the device may take to answer.
    pub timeout: Span,
    /// Unit of readings that have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// Standard uncertainty of readings that state none, in their unit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sigma: Option<f64>,
    /// Files with device profiles, which go before the built-in ones.
    #[serde(skip_serializing_if = "ProfileFiles::is_empty")]
    pub profiles: ProfileFiles,
}

impl Default for HttpSource {
    fn default() -> Self {
        let (url, ca_file, user, password_file, token_file, pick, prefix, device) = Default::default();
        let name = "http".into();
        let interval = Span::secs(10);
        let timeout = Span::secs(10);
        let unit = None;
        let sigma = None;
        Self {
            name,
            url,
            ca_file,
            user,
            password_file,
            token_file,
            pick,
            prefix,
            device,
            interval,
            timeout,
            unit,
            sigma,
            profiles: ProfileFiles::default(),
        }
    }
}

impl HttpSource {
    /// Where the page is, and how to log in.
    pub(crate) fn web(&self) -> WebSettings<'_> {
        let Self { url, ca_file, user, password_file, token_file, .. } = self;
        WebSettings { url, ca_file, user, password_file, token_file }
    }
}

impl Source for HttpSource {
    fn name(&self) -> &str {
        &self.name
    }

    fn defaults(&self) -> ReadingDefaults {
        ReadingDefaults { unit: self.unit.clone(), sigma: self.sigma }
    }

    fn findings(&self) -> Vec<Finding> {
        let of_topic = self.pick.iter().find(|pick| pick.channel.contains('{'));
        let of_topic =
            of_topic.map(|pick| ("pick", format!("has {:?}; only MQTT has topics to fill in", pick.channel)));
        let is_twice =
            |(index, pick): &(usize, &Pick)| self.pick[..*index].iter().any(|other| other.channel == pick.channel);
        let twice = self.pick.iter().enumerate().find(is_twice);
        let twice =
            twice.map(|(_, pick)| ("pick", format!("has {} twice; each needs a channel of its own", pick.channel)));
        vec![
            interval(self.interval),
            timeout(self.timeout),
            self.web().url("http://HOST/PATH"),
            self.web().login(),
            prefix(&self.prefix),
            picks(&self.pick).or(of_topic).or(twice),
        ]
    }

    fn meet(&mut self, _usual: Option<&Broker>, folder: &Path, add: &mut dyn FnMut(&'static str, String)) {
        find_files(&self.url, [&mut self.ca_file, &mut self.password_file, &mut self.token_file], folder, add);
    }

    fn channels(&self) -> Vec<(String, String)> {
        picked_channels(&self.pick)
    }
}

/// Where a page is, and how to log in. What is empty is not set.
#[derive(Clone, Copy, Default)]
pub(crate) struct WebSettings<'a> {
    pub url: &'a str,
    pub ca_file: &'a str,
    pub user: &'a str,
    pub password_file: &'a str,
    pub token_file: &'a str,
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
            _ => format!("is no address; write {example}"),
        };
        Some(("url", why))
    }

    pub(super) fn login(&self) -> Finding {
        let (key, why) = match [self.user, self.password_file, self.token_file].map(|text| !text.is_empty()) {
            [true, _, true] | [_, true, true] => ("token_file", "stands beside a user or a password; write one login"),
            [true, false, _] => ("password_file", "is missing; name the file that holds the user's password"),
            [false, true, _] => ("user", "is missing; a password belongs to one"),
            _ => return None,
        };
        Some((key, why.to_owned()))
    }
}

/// Resolves `ca_file`, `password_file` and `token_file` to full paths. Errors go to `add`.
pub(super) fn find_files(url: &str, files: [&mut String; 3], folder: &Path, add: &mut dyn FnMut(&'static str, String)) {
    let has_tls = url.parse().is_ok_and(|url: reqwest::Url| url.scheme() == "https");
    for (key, text) in
        ["ca_file", "password_file", "token_file"].into_iter().zip(files).filter(|(_, text)| !text.is_empty())
    {
        let found = paths::of_source(text, folder).and_then(|path| match key {
            "ca_file" if !has_tls => Err("belongs to a url that begins with https://".to_owned()),
            "ca_file" => ca_file::read(&path).map(|_| path),
            _ if path.is_file() => Ok(path),
            _ => Err(format!("names {}, and there is no such file", path.display())),
        });
        match found {
            Ok(path) => *text = path.display().to_string(),
            Err(why) => add(key, why),
        }
    }
}
