//! The folder in which a holder keeps its copies.
//!
//! Each copy is one JSON file. Receivers read their secrets from files, so those are written beside it, and go with it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use tracing::debug;

use crate::sharing::copy::ReceiverCopy;
use crate::sharing::marks::stem;
use sensorctl_config::SendConfig;
use sensorctl_runtime::file;

const FOLDER: &str = "receivers";

/// The copies by the names of their receivers.
pub(super) type Held = BTreeMap<String, ReceiverCopy>;

/// The file of a copy, relative to the data directory.
pub(super) fn file_of(receiver: &str) -> PathBuf {
    Path::new(FOLDER).join(format!("{}.json", stem(receiver)))
}

/// A damaged copy counts as lost, so its owner sends it again.
pub(super) fn read(dir: &Path) -> io::Result<Held> {
    let mut held = Held::new();
    for path in list(dir)?.into_iter().filter(|path| is_copy(path)) {
        match serde_json::from_slice::<ReceiverCopy>(&fs::read(&path)?) {
            Ok(copy) if copy.settings.is_usable() && path == dir.join(file_of(copy.settings.name())) => {
                held.insert(copy.settings.name().to_owned(), copy);
            }
            _ => debug!(path = %path.display(), "this is no usable copy of a receiver"),
        }
    }
    Ok(held)
}

/// The receivers that these copies stand for.
pub(super) fn settings(dir: &Path, held: &Held) -> BTreeMap<String, SendConfig> {
    let unpack =
        |name, copy: &ReceiverCopy| copy.settings.unpack(|key, _| secret(dir, name, key).display().to_string());
    held.iter().map(|(name, copy)| (name.clone(), unpack(name, copy))).collect()
}

pub(super) fn write(dir: &Path, copy: &ReceiverCopy) -> io::Result<()> {
    file::create_private_dir(&dir.join(FOLDER))?;
    write_if_changed(&dir.join(file_of(copy.settings.name())), &serde_json::to_vec(copy)?)?;
    file::sync_dir(dir)
}

/// Writes the files with the secrets of these copies, and deletes all others.
pub(super) fn update_secrets(dir: &Path, held: &Held) -> io::Result<()> {
    let mut wanted = BTreeMap::new();
    for (name, copy) in held {
        copy.settings.unpack(|key, contents| {
            wanted.insert(secret(dir, name, key), contents.to_owned());
            String::new()
        });
    }

    list(dir)?.iter().filter(|path| !is_copy(path) && !wanted.contains_key(*path)).try_for_each(fs::remove_file)?;
    wanted.iter().try_for_each(|(path, contents)| write_if_changed(path, contents.as_bytes()))
}

fn secret(dir: &Path, receiver: &str, key: &str) -> PathBuf {
    dir.join(file_of(receiver)).with_extension(key)
}

fn is_copy(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "json")
}

fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(dir.join(FOLDER)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}

fn write_if_changed(path: &Path, bytes: &[u8]) -> io::Result<()> {
    if fs::read(path).is_ok_and(|present| present == bytes) {
        return Ok(());
    }
    file::replace_with(path, bytes, &file::Options { mode: 0o600, ..file::Options::default() })
}
