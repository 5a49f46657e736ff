//! The settings with which a gateway logs in to a server: `user`, `password_file`, `token_file` and `ca_file`.
//!
//! Secrets are read at each use, so that their files can be replaced. Settings hold only the names of those files.

use std::path::{Path, PathBuf};
use std::{fs, io};

use sensorctl_formats::text;

/// The credentials of a source, an output or a receiver. An empty string means that the setting is unset.
#[derive(Clone, Copy, Default)]
pub struct Credentials<'a> {
    pub user: &'a str,
    pub password_file: &'a str,
    pub token_file: &'a str,
    pub ca_file: &'a str,
    pub format: SecretFormat,
}

/// Which part of a file is the secret. A byte order mark never is.
///
/// Stored passwords depend on the differences: one that ends with a blank works at a broker, and not at a database.
#[derive(Clone, Copy, Debug, Default)]
pub enum SecretFormat {
    /// All but the line ends at its end: for sources and brokers.
    #[default]
    Line,
    /// All but the white space around it: for outputs.
    Trimmed,
    /// Like `Trimmed`, and it must not be empty: for receivers.
    NonEmpty,
    /// All of it: for files that a library parses.
    Whole,
}

/// Why a file yields no secret.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error("{file} cannot be read: {error}")]
    Unreadable { file: PathBuf, error: io::Error },
    #[error("{file} is empty")]
    Empty { file: PathBuf },
}

/// A setting's name, and what is wrong with it.
type Mistake = (&'static str, String);

impl Credentials<'_> {
    /// The password of `user`; empty if no file is named.
    pub fn password(&self) -> Result<String, SecretError> {
        if self.password_file.is_empty() { Ok(String::new()) } else { self.format.read(self.password_file) }
    }

    /// The token, if a file is named. A token has no blanks around it in any format.
    pub fn token(&self) -> Result<Option<String>, SecretError> {
        if self.token_file.is_empty() {
            return Ok(None);
        }
        Ok(Some(self.format.read(self.token_file)?.trim().to_owned()))
    }

    /// Checks that a password has a user.
    pub(crate) fn check_user(&self) -> Option<Mistake> {
        let is_missing = self.user.is_empty() && !self.password_file.is_empty();
        is_missing.then(|| ("user", "is missing; password_file requires it".to_owned()))
    }

    /// Checks that user and password come together.
    pub(crate) fn check_pair(&self) -> Option<Mistake> {
        if !self.user.is_empty() && self.password_file.is_empty() {
            return Some(("password_file", "is missing; name a file with the password of user".to_owned()));
        }
        self.check_user()
    }

    /// Checks that there is at most one way to log in, and that it is complete.
    pub(crate) fn check_login(&self) -> Option<Mistake> {
        let has_user_login = !self.user.is_empty() || !self.password_file.is_empty();
        if has_user_login && !self.token_file.is_empty() {
            return Some(("token_file", "conflicts with a user or a password; use only one way to log in".to_owned()));
        }
        self.check_pair()
    }

    /// Checks that `ca_file` is set only with TLS, which `scheme` in the setting `key` turns on.
    pub(crate) fn check_tls(&self, has_tls: bool, key: &str, scheme: &str) -> Option<Mistake> {
        let is_unused = !self.ca_file.is_empty() && !has_tls;
        is_unused.then(|| ("ca_file", format!("requires a {key} that begins with {scheme}://")))
    }
}

impl SecretFormat {
    /// Reads the secret in a file.
    pub fn read(self, file: impl AsRef<Path>) -> Result<String, SecretError> {
        let file = file.as_ref();
        let unreadable = |error| SecretError::Unreadable { file: file.to_owned(), error };
        let bytes = fs::read(file).map_err(unreadable)?;
        let text = text::utf8(&bytes).map_err(|error| unreadable(io::Error::other(error)))?;
        let secret = match self {
            Self::Line => text.trim_end_matches(['\r', '\n']),
            Self::NonEmpty if text.trim().is_empty() => return Err(SecretError::Empty { file: file.to_owned() }),
            Self::Trimmed | Self::NonEmpty => text.trim(),
            Self::Whole => text,
        };
        Ok(secret.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outputs::OutputConfig;
    use crate::receivers::SendConfig;
    use crate::sources::HttpSource;
    use crate::sources::opcua::OpcuaSource;

    /// The passwords that a device, an OPC UA server, an output and a receiver get from a file with this text.
    fn passwords(text: &str) -> [Option<String>; 4] {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, text).unwrap();
        let login = format!("user = 'me'\npassword_file = {:?}\n", file.path());
        let device: HttpSource = toml::from_str(&login).unwrap();
        let server: OpcuaSource = toml::from_str(&login).unwrap();
        let output: OutputConfig = toml::from_str(&format!("{login}kind = 'influx'\nurl = 'http://h'")).unwrap();
        let receiver: SendConfig = toml::from_str(&login).unwrap();
        [device.web().credentials, server.credentials(), output.credentials(), receiver.credentials()]
            .map(|credentials| credentials.password().ok())
    }

    #[test]
    fn a_password_file_of_any_editor_gives_everyone_the_same_password() {
        for text in ["p w", "p w\n", "p w\r\n\r\n", "\u{FEFF}p w\r\n"] {
            assert_eq!(passwords(text).each_ref().map(Option::as_deref), [Some("p w"); 4], "{text:?}");
        }
    }

    #[test]
    fn only_sources_keep_blanks_and_only_receivers_refuse_an_empty_password() {
        let blanks = [Some(" pw "), Some(" pw "), Some("pw"), Some("pw")];
        assert_eq!(passwords(" pw \n").each_ref().map(Option::as_deref), blanks);
        assert_eq!(passwords("\n").each_ref().map(Option::as_deref), [Some(""), Some(""), Some(""), None]);
    }
}
