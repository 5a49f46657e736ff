//! The copy of a receiver, as it is sent and stored.

use std::fs;

use jiff::tz::TimeZone;
use reqwest::Url;
use serde::{Deserialize, Serialize};

use crate::connect::http::is_local;
use sensorctl_config::SendConfig;
use sensorctl_config::credentials::SecretFormat;
use sensorctl_config::receivers::is_web_address;
use sensorctl_core::cluster::queries::PART_BYTES_MAX;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_values::id::{Hash, Voter};

/// The rest of a query's body is for the owner and the stamp.
const SETTINGS_BYTES_MAX: usize = PART_BYTES_MAX - 1024;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct ReceiverCopy {
    pub owner: Voter,
    /// The stamp of the owner's `@shares` that names the holder. Only a later one withdraws the copy.
    pub stamp: Hlc,
    pub settings: Packed,
}

/// The settings of a receiver, with the contents of each file in place of its path. So a holder never opens a path that
/// another gateway has chosen.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Packed(SendConfig);

/// Why a receiver yields no copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PackError {
    /// It is not for another machine.
    Unshareable,
    /// A file cannot be read, or is half written. That may pass.
    Unreadable,
}

impl Packed {
    pub(super) fn of(send: &SendConfig) -> Result<Self, PackError> {
        let mut packed = send.clone();
        let mut is_complete = true;
        for (key, file) in files(&mut packed) {
            let contents = match key.as_str() {
                "ca" => fs::read(&*file).ok().map(|pem| String::from_utf8_lossy(&pem).into_owned()),
                _ => SecretFormat::NonEmpty.read(&*file).ok(),
            };
            *file = contents.filter(|text| key != "webhook" || is_web_address(text)).unwrap_or_default();
            is_complete &= !file.is_empty();
        }

        // The holder's machine may have another time zone.
        if send.time_zone.is_empty() && (send.active_hours().is_some() || !send.test_at.is_empty()) {
            TimeZone::system().iana_name().unwrap_or_default().clone_into(&mut packed.time_zone);
        }

        match Self(packed) {
            packed if !packed.is_shareable() => Err(PackError::Unshareable),
            _ if !is_complete => Err(PackError::Unreadable),
            packed => Ok(packed),
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.0.name
    }

    /// Whether this machine can use it.
    pub(super) fn is_usable(&self) -> bool {
        self.is_shareable() && self.0.is_valid()
    }

    /// A heartbeat is not: it says that its own gateway works.
    fn is_shareable(&self) -> bool {
        let SendConfig { command, heartbeat, webhook, webhook_file, server, proxy, .. } = &self.0;
        command.is_empty()
            && heartbeat.is_none()
            && ![webhook, webhook_file, server, proxy].into_iter().any(|address| is_local_address(address))
            && serde_json::to_vec(self).is_ok_and(|json| json.len() <= SETTINGS_BYTES_MAX)
    }

    /// Ordinary settings. `path_of` gets a key and the contents of each file.
    pub(super) fn unpack(&self, mut path_of: impl FnMut(&str, &str) -> String) -> SendConfig {
        let mut send = self.0.clone();
        for (key, file) in files(&mut send) {
            *file = path_of(&key, file);
        }
        send
    }
}

/// The settings that name a file, each with a key that suits a file's name.
fn files(send: &mut SendConfig) -> impl Iterator<Item = (String, &mut String)> {
    let single = [
        ("ca", &mut send.ca_file),
        ("webhook", &mut send.webhook_file),
        ("token", &mut send.token_file),
        ("password", &mut send.password_file),
    ];
    let headers = send.header_files.iter_mut().map(|(name, file)| (Hash::of(name.as_bytes()).short(), file));
    single.into_iter().map(|(key, file)| (key.to_owned(), file)).chain(headers).filter(|(_, file)| !file.is_empty())
}

/// Whether a URL has a loopback or link-local host, which is another one for each machine.
pub fn is_local_address(url: &str) -> bool {
    // The hosts of schemes like `smtp` are not normalized.
    let as_http = |url: Url| format!("http://{}", url.host_str()?).parse::<Url>().ok();
    url.parse().ok().and_then(as_http).is_some_and(|url| is_local(&url))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packed(text: &str) -> Result<Packed, PackError> {
        Packed::of(&toml::from_str(&format!("name = 'Büro'\n{text}")).unwrap())
    }

    #[test]
    fn a_copy_has_the_contents_of_files_and_no_path() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            fs::write(dir.path().join(name), text).unwrap();
            format!("{:?}", dir.path().join(name))
        };
        let (url, key) = (file("url", "\u{FEFF}https://example.org/a\r\n"), file("key", "geheim\n"));
        let text = format!("webhook_file = {url}\ntoken_file = {key}\nca_file = {key}\nheader_files.x = {key}");

        let copy = packed(&text).unwrap();
        let json = serde_json::to_string(&copy).unwrap();
        assert!(!json.contains(dir.path().to_str().unwrap()) && json.contains("\"https://example.org/a\""), "{json}");
        assert!(copy.is_usable() && json.matches("geheim").count() == 3, "{json}");

        for (contents, error) in
            [("", PackError::Unreadable), ("http", PackError::Unreadable), ("http://[::1]/a", PackError::Unshareable)]
        {
            file("url", contents);
            assert_eq!(packed(&text).err(), Some(error), "{contents}");
        }
    }

    #[test]
    fn commands_heartbeats_and_local_addresses_are_neither_sent_nor_taken() {
        for text in [
            "command = ['sh']",
            "webhook = 'http://example.org'\nheartbeat = '1m'",
            "webhook = 'http://127.0.0.1:80'\ntoken_file = '/no/such/file'",
            "webhook = 'http://169.254.1.1'",
            "webhook = 'http://[fe80::1]'",
            "webhook = 'http://example.org'\nproxy = 'http://localhost:3128'",
            "kind = 'email'\nserver = 'smtp://LocalHost'",
            "kind = 'email'\nserver = 'smtp://127.1:25'",
        ] {
            assert_eq!(packed(text).err(), Some(PackError::Unshareable), "{text}");
            assert!(!Packed(toml::from_str(&format!("name = 'n'\n{text}")).unwrap()).is_usable(), "{text}");
        }
        for url in ["https://ntfy.sh/localhost", "smtps://10.0.0.1", "http://[fd00::1]", "", "1234"] {
            assert!(!is_local_address(url), "{url}");
        }
    }
}
