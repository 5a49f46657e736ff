//! The marks of shared receivers: a file in the data directory for each, which names the holder once there is one.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use sensorctl_config::SendConfig;
use sensorctl_runtime::file;
use sensorctl_values::id::{Hash, Voter};

const EXTENSION: &str = "shared";
const PREFIX: &str = "receiver-";

/// Marks a receiver of the gateway with this data directory as shared. Returns false if it has a mark already.
///
/// # Errors
/// That of the operating system.
pub fn mark(dir: &Path, receiver: &str) -> io::Result<bool> {
    let user = fs::metadata(dir)?.uid();
    let mark = match OpenOptions::new().write(true).create_new(true).mode(0o600).open(path(dir, receiver)) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(false),
        created => created?,
    };
    fchown(&mark, Some(user), None)?;
    file::sync_dir(dir).map(|()| true)
}

/// Deletes a receiver's mark, if it has one.
///
/// # Errors
/// That of the operating system.
pub fn unmark(dir: &Path, receiver: &str) -> io::Result<()> {
    match fs::remove_file(path(dir, receiver)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| file::sync_dir(dir)),
    }
}

/// The contents of a mark. Its file is empty until there is a holder.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Mark {
    pub receiver: String,
    pub holder: Option<Voter>,
}

pub(super) fn read(dir: &Path, receiver: &str) -> io::Result<Option<Mark>> {
    read_file(&path(dir, receiver))
}

/// The marks that name a holder.
pub(super) fn with_holders(dir: &Path) -> io::Result<Vec<Mark>> {
    let marks = list(dir)?.iter().map(|path| read_file(path)).collect::<io::Result<Vec<_>>>()?;
    Ok(marks.into_iter().flatten().filter(|mark| mark.holder.is_some()).collect())
}

fn read_file(path: &Path) -> io::Result<Option<Mark>> {
    match fs::read(path) {
        Ok(json) => Ok(Some(serde_json::from_slice(&json).unwrap_or_default())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Writes into an existing mark, so that one which was deleted meanwhile stays deleted.
pub(super) fn set_holder(dir: &Path, receiver: &str, holder: Option<&Voter>) -> io::Result<()> {
    let mut mark = OpenOptions::new().write(true).truncate(true).open(path(dir, receiver))?;
    let contents = Mark { receiver: receiver.to_owned(), holder: holder.cloned() };
    io::Write::write_all(&mut mark, &serde_json::to_vec(&contents)?)?;
    mark.sync_all()
}

/// Deletes the marks of all receivers but these. They are asked for after the marks are listed, since a receiver is marked
/// after its reload.
pub(super) fn retain(dir: &Path, receivers: impl FnOnce() -> Vec<SendConfig>) -> io::Result<()> {
    let marks = list(dir)?;
    let kept: Vec<PathBuf> = receivers().iter().map(|send| path(dir, &send.name)).collect();
    marks.iter().filter(|mark| !kept.contains(mark)).try_for_each(fs::remove_file)
}

fn list(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut marks: Vec<PathBuf> = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?;
    marks.retain(|mark| {
        let has_prefix = mark.file_name().is_some_and(|name| name.to_string_lossy().starts_with(PREFIX));
        has_prefix && mark.extension().is_some_and(|extension| extension == EXTENSION)
    });
    Ok(marks)
}

fn path(dir: &Path, receiver: &str) -> PathBuf {
    dir.join(format!("{PREFIX}{}.{EXTENSION}", stem(receiver)))
}

/// What stands for a receiver in the names of files.
pub(super) fn stem(receiver: &str) -> String {
    let readable: String = receiver.chars().filter(char::is_ascii_alphanumeric).take(32).collect();
    format!("{readable}{}{}", if readable.is_empty() { "" } else { "-" }, Hash::of(receiver.as_bytes()).short())
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::id::StoreId;

    #[test]
    fn a_mark_keeps_its_holder_and_goes_with_its_receiver() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, holder) = (dir.path(), Voter { node: "gw-2".parse().unwrap(), store: StoreId(2) });
        fs::write(dir.join("other.shared"), "").unwrap();
        assert!(mark(dir, "値班").unwrap() && mark(dir, "../夜班").unwrap());

        set_holder(dir, "値班", Some(&holder)).unwrap();
        assert!(!mark(dir, "値班").unwrap());
        retain(dir, || vec![SendConfig { name: "値班".into(), ..SendConfig::default() }]).unwrap();

        assert!(set_holder(dir, "../夜班", Some(&holder)).is_err());
        assert_eq!(read(dir, "値班").unwrap().unwrap().holder, Some(holder));
        assert!(read(dir, "../夜班").unwrap().is_none() && dir.join("other.shared").exists());

        assert!(mark(dir, "new").unwrap());
        assert_eq!(Vec::from_iter(with_holders(dir).unwrap().into_iter().map(|mark| mark.receiver)), ["値班"]);
        for _ in 0..2 {
            unmark(dir, "値班").unwrap();
        }
        assert!(read(dir, "値班").unwrap().is_none() && read(dir, "new").unwrap().is_some());
    }
}
