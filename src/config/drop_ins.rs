//! Drop-in files: the `*.toml` in the folder `FILE.d`, which add sources, receivers and outputs to a gateway's file.
//!
//! Invariant: only root and the owner of the gateway's file can add to it, since a source can run a program.

use std::fs::{self, Metadata};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use toml::Table;

use crate::error::ConfigError;
use crate::findings::Findings;
use crate::locator::Locator;
use crate::parse::parse;
use crate::raw::RawNode;
use crate::{access, text};

/// The lists that such a file may have.
const LISTS: [&str; 3] = ["sources", "send", "outputs"];
const FILES_MAX: usize = 256;
/// The limit of all files together.
const BYTES_MAX: usize = 2 << 20;

/// A drop-in file, or their folder if that cannot be used.
#[derive(Clone)]
pub struct DropIn {
    pub path: PathBuf,
    /// What messages call it.
    name: String,
    pub text: Result<String, ConfigError>,
}

/// The folder with the drop-in files of a gateway's file.
pub fn folder(file: &Path) -> PathBuf {
    file.with_added_extension("d")
}

/// The drop-in files of a gateway's file, in the order of their names.
pub fn read(file: &Path) -> Vec<DropIn> {
    let folder = folder(file);
    let absent = [ErrorKind::NotFound, ErrorKind::NotADirectory, ErrorKind::InvalidFilename];
    if folder.symlink_metadata().is_err_and(|error| absent.contains(&error.kind())) {
        return Vec::new();
    }

    let owner = fs::metadata(file).map_or(0, |found| found.uid());
    let paths = match list(&folder, owner) {
        Ok(paths) => paths,
        Err(error) => return vec![DropIn::new(folder, Err(error))],
    };

    let mut bytes = 0;
    let mut read_one = |path: &Path| {
        if !owned(path, owner)?.is_file() {
            return Err(mistake(path, "is not a file"));
        }
        let text = text::read(path)?;
        if bytes + text.len() > BYTES_MAX {
            return Err(mistake(path, format!("drop-in files have at most {} MiB together", BYTES_MAX >> 20)));
        }
        bytes += text.len();
        Ok(text)
    };
    paths.iter().map(|path| DropIn::new(path.clone(), read_one(path))).collect()
}

/// The gateway's file of which `path` is a drop-in file, if there is one.
pub(crate) fn gateway_file_of(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok().filter(|path| is_listed(path))?;
    let folder = path.parent().filter(|folder| folder.extension().is_some_and(|end| end == "d"))?;
    Some(folder.with_extension("")).filter(|file| file.is_file())
}

/// Whether a text has some of the lists of a drop-in file, and nothing else.
pub(crate) fn has_only_lists(text: &str) -> bool {
    text.parse::<Table>().is_ok_and(|table| !table.is_empty() && table.keys().all(|key| LISTS.contains(&key.as_str())))
}

fn is_listed(path: &Path) -> bool {
    let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
    !is_hidden && path.extension().is_some_and(|end| end == "toml")
}

fn list(folder: &Path, owner: u32) -> Result<Vec<PathBuf>, ConfigError> {
    owned(folder, owner)?;
    let entries = fs::read_dir(folder).map_err(|error| mistake(folder, error))?;
    let paths = entries.map(|entry| entry.map(|entry| entry.path()));
    let listed = paths.filter(|path| path.as_ref().map_or(true, |path| is_listed(path))).take(FILES_MAX + 1);

    let mut paths = listed.collect::<Result<Vec<_>, _>>().map_err(|error| mistake(folder, error))?;
    if paths.len() > FILES_MAX {
        return Err(mistake(folder, format!("has more than {FILES_MAX} drop-in files; join some of them")));
    }
    paths.sort();
    Ok(paths)
}

/// The metadata of a file or folder that belongs to root or to `owner`. So must a symbolic link to it.
fn owned(path: &Path, owner: u32) -> Result<Metadata, ConfigError> {
    let check = |found: std::io::Result<Metadata>| {
        let found = found.map_err(|error| mistake(path, error))?;
        if found.uid() == 0 || found.uid() == owner {
            return Ok(found);
        }
        let why =
            "belongs neither to root nor to the owner of the gateway's file; check it, then change that with chown";
        Err(mistake(path, why))
    };
    check(path.symlink_metadata())?;
    check(path.metadata())
}

fn mistake(path: &Path, why: impl std::fmt::Display) -> ConfigError {
    ConfigError::new(format!("{}: {why}", path.display()))
}

impl DropIn {
    fn new(path: PathBuf, text: Result<String, ConfigError>) -> Self {
        Self { name: path.display().to_string(), path, text }
    }

    /// Its settings without their types. `None` if it cannot be read, or is not TOML.
    pub fn table(&self) -> Option<Table> {
        self.text.as_ref().ok()?.parse().ok()
    }

    pub fn has_secrets(&self) -> bool {
        self.text.as_deref().is_ok_and(access::has_secrets)
    }

    /// Appends its lists to those of `raw`, and lets `f` name its lines for them.
    pub(crate) fn append_to<'a>(&'a self, raw: &mut RawNode, f: &mut Findings<'a>) -> Result<(), ConfigError> {
        let text = self.text.as_deref().map_err(Clone::clone)?;
        let at = Locator::new(text, &self.name);

        let mut own = Findings::new(Locator::new(text, &self.name));
        for key in self.table().unwrap_or_default().keys().filter(|key| !LISTS.contains(&key.as_str())) {
            own.add(&[key], "is not for a drop-in file, which has only [[sources]], [[send]] and [[outputs]]");
        }
        own.finish()?;
        let RawNode { sources, send, outputs, .. } = parse(text, &at)?;

        let [of_sources, of_send, of_outputs] = LISTS;
        f.append(at, [(of_sources, raw.sources.len()), (of_send, raw.send.len()), (of_outputs, raw.outputs.len())]);
        raw.sources.extend(sources);
        raw.send.extend(send);
        raw.outputs.extend(outputs);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
