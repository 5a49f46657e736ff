//! Where a gateway's settings came from, so that they can be read again while it runs.

use std::path::{Path, PathBuf};

use toml::Table;

use crate::config::overrides::Overrides;
use crate::config::text;

/// A configuration file with its overrides, and its text when it was read.
#[derive(Clone)]
pub(crate) struct Origin {
    pub path: PathBuf,
    pub(super) overrides: Overrides,
    text: String,
}

impl Origin {
    pub(super) fn new(path: &Path, overrides: &Overrides, text: String) -> Self {
        Self { path: path.to_owned(), overrides: overrides.clone(), text }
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
