//! The setting `profiles` of a source: the user's own device profiles.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::error::ConfigError;
use crate::path_settings::{PathKind, PathSetting};
use crate::text;
use sensorctl_formats::profile::Profiles;
use sensorctl_formats::profile_examples::AddProfileError;

/// Profile files, and their content when the configuration was read.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ProfileFiles {
    files: Vec<String>,
    #[serde(skip)]
    pub loaded: Profiles,
}

/// Why a profile file is not loaded. The message follows the name of the setting.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    #[error("cannot be read: {0}")]
    Unreadable(ConfigError),
    #[error("names {file}: {error}")]
    Refused { file: String, error: AddProfileError },
}

impl ProfileFiles {
    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    pub(super) fn paths(&mut self) -> impl Iterator<Item = PathSetting<'_>> {
        let files = self.files.iter_mut().enumerate();
        files.map(|(index, file)| PathSetting::new("profiles", PathKind::Input, file).item(index))
    }

    /// Reads the files, once their paths are resolved.
    pub(super) fn load(&mut self) -> Result<(), LoadError> {
        self.loaded = Profiles::default();
        for file in &self.files {
            let path = Path::new(file);
            let text = text::read(path).map_err(LoadError::Unreadable)?;
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            self.loaded.add(&name, &text).map_err(|error| LoadError::Refused { file: file.clone(), error })?;
        }
        Ok(())
    }
}
