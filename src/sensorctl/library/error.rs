//! The error of the supported API.

use std::fmt;

/// Why a call failed. Its text has the cause and, if known, a fix.
#[derive(Clone, Debug)]
pub struct Error {
    kind: ErrorKind,
    message: String,
}

/// What a caller can do about an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// An argument or the configuration is wrong. Calling again does not help.
    Invalid,
    /// A gateway did not answer, or not in time. A write may have been stored all the same, and may be repeated.
    Unavailable,
    /// Anything else, such as a refusal or a port that is taken.
    Failed,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl fmt::Display) -> Self {
        Self { kind, message: message.to_string() }
    }

    pub(crate) fn invalid(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    #[cfg(feature = "gateway")]
    pub(crate) fn of_command(error: sensorctl_cli::error::CliError) -> Self {
        use sensorctl_cli::error::Kind;
        let kind = match error.kind {
            Kind::Usage | Kind::Config => ErrorKind::Invalid,
            Kind::Unreachable => ErrorKind::Unavailable,
            _ => ErrorKind::Failed,
        };
        match error.hint {
            Some(hint) => Self::new(kind, format!("{}; {hint}", error.message)),
            None => Self::new(kind, error.message),
        }
    }

    /// What a caller can do about it.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}
