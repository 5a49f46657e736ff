//! The `[access]` section: how a gateway joins a closed cluster, and who may use its API.

use std::path::PathBuf;

use crate::declare::settings;
use crate::path_settings::{PathKind, PathSetting};
use crate::token::{RawToken, TokenSource};
use sensorctl_core::data::roster::Role;

settings! {
    /// The `[access]` section before validation.
    pub struct RawAccess {
        pub token: RawToken = RawToken::default(),
        pub local: Vec<Role> = vec![Role::Read, Role::Write, Role::Admin],
        pub anyone: Vec<Role> = Vec::new(),
        pub certificate: String = String::new(),
        pub embed_in: Vec<String> = Vec::new(),
    }
}

impl RawAccess {
    pub(crate) fn paths(&mut self) -> Vec<PathSetting<'_>> {
        let mut settings = vec![PathSetting::new("certificate", PathKind::Input, &mut self.certificate)];
        settings.extend(self.token.file().map(|file| PathSetting::new("token", PathKind::Input, file)));
        settings
    }
}

/// How a gateway joins, what clients of a closed cluster may do without a token, and the certificate they see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessConfig {
    /// The join token for the gateway's first start.
    pub token: Option<TokenSource>,
    /// Roles of programs on this machine.
    pub local: Vec<Role>,
    /// Roles of remote clients.
    pub anyone: Vec<Role>,
    /// A file with a certificate and its key, used instead of the gateway's self-signed certificate.
    pub certificate: Option<PathBuf>,
    /// Origins of other sites that may show the page in a frame.
    pub embed_in: Vec<String>,
    /// The configuration file, if it holds a token or the address of a webhook.
    pub file_with_secrets: Option<PathBuf>,
}

/// Whether a text is only an origin, such as `https://home.example.org:8123`, and so is safe in a header.
pub(crate) fn is_origin(text: &str) -> bool {
    let authority = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://")).unwrap_or_default();
    !authority.is_empty() && authority.chars().all(|c| c.is_ascii_alphanumeric() || ".-:".contains(c))
}

/// Whether the text of a configuration holds a token or the address of a webhook.
pub(crate) fn has_secrets(text: &str) -> bool {
    let mut settings = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    settings.any(|line| {
        line.contains("sctl_")
            || (line.contains("webhook") && line.contains("://"))
            || (line.contains("proxy") && line.contains('@'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_has_a_scheme_and_a_host_and_nothing_else() {
        assert!(is_origin("http://homeassistant.local:8123"));
        for wrong in ["*", "https://", "grafana:3000", "https://a/b", "https://a; script-src *", "https://a https://b"]
        {
            assert!(!is_origin(wrong), "{wrong}");
        }
    }

    #[test]
    fn comments_and_empty_settings_are_no_secrets() {
        assert!(!has_secrets("# webhook = \"https://example.org/x\"\nwebhook = \"\"\ntoken = \"/run/token\""));
        assert!(has_secrets("webhook = \"https://example.org/x\"") && has_secrets("token = \"sctl_abc\""));
        assert!(has_secrets("proxy = 'http://u:p@h'") && !has_secrets("proxy = 'http://h'"));
    }
}
