//! The setting `profiles` of a source: the user's own device profiles.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::config::{paths, text};
use crate::formats::profile::Profiles;

/// Profile files, and their content when the configuration was read.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ProfileFiles {
    files: Vec<String>,
    #[serde(skip)]
    pub(crate) loaded: Profiles,
}

impl ProfileFiles {
    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Reads the files and resolves their paths. The error is worded to follow the setting's name.
    pub(super) fn load(&mut self, folder: &Path) -> Result<(), String> {
        self.loaded = Profiles::default();
        for file in &mut self.files {
            let path = paths::of_source(file, folder)?;
            let text = text::read(&path).map_err(|error| format!("cannot be read: {error}"))?;
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            self.loaded.add(&name, &text).map_err(|why| format!("names {file}: {why}"))?;
            *file = path.display().to_string();
        }
        Ok(())
    }
}
