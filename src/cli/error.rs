//! Command errors: a kind that determines the exit code, a message with its causes, and an optional hint.

use std::error::Error;
use std::fmt::Write as _;

use sensorctl_api::text::chain;
use sensorctl_runtime::storage::OpenError;

/// What kind of failure: the exit code. The manual's reference is generated from the comments of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// No failure, even if the reader of the output has closed it, as `head` does.
    BrokenPipe = 0,
    /// General failure.
    Failed = 1,
    /// Invalid usage.
    Usage = 2,
    /// Something needs attention: the cluster is not healthy, an alarm rings, or an estimate is inconsistent.
    Unhealthy = 3,
    /// No gateway responded in time, or the answer is incomplete.
    Unreachable = 4,
    /// A threshold was missed.
    Threshold = 5,
    /// The configuration is wrong, or the data is of a newer version.
    Config = 78,
    /// Ctrl-C.
    Interrupted = 130,
}

/// Why a command failed.
#[derive(Debug)]
pub struct CliError {
    /// The exit code.
    pub kind: Kind,
    /// The message, including causes; empty if the failure has already been reported.
    pub message: String,
    /// A suggested fix.
    pub hint: Option<String>,
    /// Whether the request may have ended gateways, so that it must not be repeated.
    pub is_harmful: bool,
}

impl CliError {
    /// An error of this kind.
    pub fn new(kind: Kind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), hint: None, is_harmful: false }
    }

    /// A general failure.
    pub fn failed(message: impl Into<String>) -> Self {
        Self::new(Kind::Failed, message)
    }

    /// A usage error.
    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(Kind::Usage, message)
    }

    /// No gateway responded in time.
    pub fn unreachable(message: impl Into<String>) -> Self {
        Self::new(Kind::Unreachable, message)
    }

    /// Exits with this code and no message.
    pub fn silent(kind: Kind) -> Self {
        Self::new(kind, "")
    }

    /// Fails on any other system than Linux, and says what to do `instead`.
    pub fn require_linux(feature: &str, instead: &str) -> Result<(), Self> {
        if cfg!(target_os = "linux") {
            Ok(())
        } else {
            Err(Self::failed(format!("{feature} needs Linux")).hint(instead))
        }
    }

    /// Adds a suggested fix.
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// An error that names the failed operation and its chain of causes.
    pub fn because(what: impl Into<String>, error: &dyn Error) -> Self {
        let mut message = what.into();
        let _ = write!(message, ": {}", chain(error));
        Self::failed(message)
    }
}

impl From<std::io::Error> for CliError {
    fn from(error: std::io::Error) -> Self {
        match error.kind() {
            std::io::ErrorKind::BrokenPipe => Self::new(Kind::BrokenPipe, BROKEN_PIPE),
            _ => Self::failed(error.to_string()),
        }
    }
}

impl From<OpenError> for CliError {
    fn from(error: OpenError) -> Self {
        // As with a wrong configuration, starting again does not help, and service managers know that by the exit code.
        let kind = if matches!(error, OpenError::Newer { .. }) { Kind::Config } else { Kind::Failed };
        Self::new(kind, chain(&error))
    }
}

/// The message of [`Kind::BrokenPipe`].
pub(crate) const BROKEN_PIPE: &str = "broken pipe";
