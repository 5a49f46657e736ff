//! Credentials for the target of an output.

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

impl Login {
    /// Reads the files that the settings name, which may have been replaced since the last time.
    ///
    /// # Errors
    /// If one cannot be read.
    pub fn read(config: &OutputConfig) -> Result<Self, String> {
        let read = |file: &str| {
            let text = std::fs::read_to_string(file).map_err(|error| format!("{file} cannot be read: {error}"))?;
            Ok::<_, String>(text.trim().to_owned())
        };
        Ok(match config {
            _ if !config.token_file.is_empty() => Self::Token(read(&config.token_file)?),
            _ if !config.user.is_empty() => Self::User(config.user.clone(), read(&config.password_file)?),
            _ => Self::Nobody,
        })
    }
}
