//! Where a gateway's settings came from, so that they can be read again while it runs.

use std::path::{Path, PathBuf};

use toml::Table;

use crate::config::{ConfigError, NodeConfig, Overrides, text};

/// A configuration file with its overrides, and its text when it was read.
#[derive(Clone)]
pub(crate) struct Origin {
    pub path: PathBuf,
    overrides: Overrides,
    text: String,
}

impl Origin {
    pub(super) fn new(path: &Path, overrides: &Overrides, text: String) -> Self {
        Self { path: path.to_owned(), overrides: overrides.clone(), text }
    }

    /// Reads and checks the file as it is now.
    pub(crate) fn load(&self) -> Result<NodeConfig, ConfigError> {
        NodeConfig::load(&self.path, &self.overrides)
    }

    /// True if more than comments and layout has changed.
    pub(crate) fn is_edited(&self) -> bool {
        // Reading a pipe again could block.
        self.path.is_file()
            && !text::read(&self.path)
                .is_ok_and(|now| now == self.text || now.parse::<Table>().ok() == self.text.parse().ok())
    }
}

/// Text and overrides may have secrets.
impl std::fmt::Debug for Origin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.path.fmt(f)
    }
}
