//! Credentials for the target of an output.

use sensorctl_config::credentials::SecretError;
use sensorctl_config::outputs::OutputConfig;

/// The credentials that a gateway sends to a target.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Login {
    /// No credentials.
    Nobody,
    /// A name and its password.
    User(String, String),
    /// A token.
    Token(String),
}

impl Login {
    /// Reads the files that the settings name, which may have been replaced since the last time.
    pub(crate) fn from_config(config: &OutputConfig) -> Result<Self, SecretError> {
        let credentials = config.credentials();
        Ok(match credentials.token()? {
            Some(token) => Self::Token(token),
            None if credentials.user.is_empty() => Self::Nobody,
            None => Self::User(config.user.clone(), credentials.password()?),
        })
    }
}
