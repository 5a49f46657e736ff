//! Credentials for the target of an output.

use std::io;

use crate::config::outputs::OutputConfig;

/// The credentials that a gateway sends to a target.
#[derive(Clone, PartialEq, Eq)]
pub enum Login {
    /// No credentials.
    Nobody,
    /// A name and its password.
    User(String, String),
    /// A token.
    Token(String),
}

/// A file with a password, a token or other credentials that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{file} cannot be read: {error}")]
pub(crate) struct CredentialsError {
    file: String,
    error: io::Error,
}

impl Login {
    /// Reads the files that the settings name, which may have been replaced since the last time.
    ///
    /// # Errors
    /// If one cannot be read.
    pub(crate) fn from_config(config: &OutputConfig) -> Result<Self, CredentialsError> {
        let read = |file: &str| read_credentials(file).map(|text| text.trim().to_owned());
        Ok(match config {
            _ if !config.token_file.is_empty() => Self::Token(read(&config.token_file)?),
            _ if !config.user.is_empty() => Self::User(config.user.clone(), read(&config.password_file)?),
            _ => Self::Nobody,
        })
    }
}

/// The whole text of a file with credentials.
pub(crate) fn read_credentials(file: &str) -> Result<String, CredentialsError> {
    std::fs::read_to_string(file).map_err(|error| CredentialsError { file: file.to_owned(), error })
}
