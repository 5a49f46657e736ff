//! The setting `profiles` of a source: the user's own device profiles.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::config::error::ConfigError;
use crate::config::{paths, text};
use crate::formats::profile::Profiles;
use crate::formats::profile_examples::AddProfileError;

/// Profile files, and their content when the configuration was read.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ProfileFiles {
    files: Vec<String>,
    #[serde(skip)]
    pub(crate) loaded: Profiles,
}

/// Why a profile file is not loaded. The message follows the name of the setting.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    /// The error of [`paths::of_source`].
    #[error("{0}")]
    Path(String),
    #[error("cannot be read: {0}")]
    Unreadable(ConfigError),
    #[error("names {file}: {error}")]
    Refused { file: String, error: AddProfileError },
}

impl ProfileFiles {
    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Reads the files and resolves their paths.
    pub(super) fn load(&mut self, folder: &Path) -> Result<(), LoadError> {
        self.loaded = Profiles::default();
        for file in &mut self.files {
            let path = paths::of_source(file, folder).map_err(LoadError::Path)?;
            let text = text::read(&path).map_err(LoadError::Unreadable)?;
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            self.loaded.add(&name, &text).map_err(|error| LoadError::Refused { file: file.clone(), error })?;
            *file = path.display().to_string();
        }
        Ok(())
    }
}
