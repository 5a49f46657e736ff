//! Finds a partly read file again after a rename, as in log rotation.

use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use crate::sensors::file::positions::FilePosition;
use sensorctl_values::id::Hash;

/// An existing file.
#[derive(Clone, Debug)]
pub(super) struct ExistingFile {
    pub path: PathBuf,
    /// Device and inode.
    pub id: (u64, u64),
    pub length: u64,
    pub modified: SystemTime,
}

impl ExistingFile {
    /// Looks for a file.
    pub(crate) async fn inspect_path(path: &Path) -> io::Result<Self> {
        Self::new(path, &tokio::fs::metadata(path).await?)
    }

    fn new(path: &Path, metadata: &Metadata) -> io::Result<Self> {
        let id = (metadata.dev(), metadata.ino());
        Ok(Self { path: path.to_owned(), id, length: metadata.len(), modified: metadata.modified()? })
    }

    /// Whether this is the file that a position refers to, even if it has grown.
    fn is(&self, position: &FilePosition) -> bool {
        let is_known = position.head.0 > 0 || self.id == position.id;
        is_known
            && self.length >= position.offset
            && head(&self.path, position.head.0).is_ok_and(|head| head == position.head)
    }
}

/// The length and SHA-256 of a file's first bytes, at most `length` of them.
pub(super) fn head(path: &Path, length: u64) -> io::Result<(u64, String)> {
    let mut bytes = Vec::new();
    File::open(path)?.take(length).read_to_end(&mut bytes)?;
    Ok((bytes.len() as u64, Hash::of(&bytes).to_string()))
}

/// Finds the files to read when resuming from `positions`, oldest first, each with its position if it has one. The last
/// is the file at `path`, if it exists. `is_other` means that this file is known to match no position.
pub(crate) fn files_since(
    path: &Path,
    positions: &[FilePosition],
    is_other: bool,
) -> Vec<(ExistingFile, Option<FilePosition>)> {
    let current = fs::metadata(path).ok().and_then(|metadata| ExistingFile::new(path, &metadata).ok());
    let rotated = rotated(path);

    let mut files: Vec<(ExistingFile, Option<FilePosition>)> = Vec::new();
    for position in positions {
        let candidate = if is_other { None } else { current.as_ref() };
        let known = candidate.into_iter().chain(&rotated);
        let mut known =
            known.filter(|file| files.iter().all(|(taken, _)| taken.path != file.path) && file.is(position));
        // A copy has another inode.
        let same = known.clone().find(|file| file.id == position.id);
        files.extend(same.or_else(|| known.next()).map(|file| (file.clone(), Some(position.clone()))));
    }

    // Files that were rotated after the last known one have not been read at all.
    if let Some((last, _)) = files.last()
        && last.path != path
    {
        let mut later: Vec<ExistingFile> = rotated.into_iter().filter(|file| file.modified > last.modified).collect();
        later.retain(|file| files.iter().all(|(taken, _)| taken.path != file.path));
        later.sort_by_key(|file| file.modified);
        files.extend(later.into_iter().map(|file| (file, None)));
    }

    if files.last().is_none_or(|(file, _)| file.path != path) {
        files.extend(current.map(|file| (file, None)));
    }
    files
}

/// Sibling files named like this one plus a number or date, newest first.
fn rotated(path: &Path) -> Vec<ExistingFile> {
    let Some(name) = path.file_name() else { return Vec::new() };
    let dir = path.parent().filter(|dir| !dir.is_empty()).unwrap_or(Path::new("."));

    let beside = fs::read_dir(dir).into_iter().flatten().flatten().filter(|entry| {
        let other = entry.file_name();
        let suffix = other.as_encoded_bytes().strip_prefix(name.as_encoded_bytes()).unwrap_or_default();
        suffix.len() > 1 && suffix.iter().all(|byte| byte.is_ascii_digit() || b".-_".contains(byte))
    });
    let mut files: Vec<ExistingFile> =
        beside.filter_map(|entry| ExistingFile::new(&entry.path(), &entry.metadata().ok()?).ok()).collect();
    files.sort_by_key(|file| std::cmp::Reverse(file.modified));
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names of the files that are to be read, and from where.
    fn names(path: &Path, saved_position: &FilePosition, is_other: bool) -> Vec<(String, u64)> {
        let files = files_since(path, std::slice::from_ref(saved_position), is_other);
        let name = |file: &ExistingFile| file.path.file_name().unwrap().to_str().unwrap().to_owned();
        files
            .iter()
            .map(|(file, saved_position)| {
                (name(file), saved_position.as_ref().map_or(0, |saved_position| saved_position.offset))
            })
            .collect()
    }

    #[test]
    fn a_file_is_found_again_after_it_was_rotated() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let path = at("log");
        fs::write(&path, "first\nsecond\n").unwrap();
        let inspect_path = |path: &Path| ExistingFile::new(path, &fs::metadata(path).unwrap()).unwrap();
        let saved_position =
            FilePosition { id: inspect_path(&path).id, head: head(&path, 6).unwrap(), offset: 6, chunks: Vec::new() };
        assert_eq!(names(&path, &saved_position, false), [("log".into(), 6)]);
        // Unrelated and compressed files.
        fs::write(at("log.bak"), "first\nsecond\n").unwrap();
        fs::write(at("log.2.gz"), "first\nsecond\n").unwrap();

        fs::rename(&path, at("log.1")).unwrap();
        assert_eq!(names(&path, &saved_position, false), [("log.1".into(), 6)]);
        fs::write(&path, "third, longer than before\n").unwrap();
        assert_eq!(names(&path, &saved_position, false), [("log.1".into(), 6), ("log".into(), 0)]);
        assert_eq!(names(&path, &saved_position, true), [("log.1".into(), 6), ("log".into(), 0)]);

        // Copied and truncated, and rotated once more.
        fs::remove_file(at("log.1")).unwrap();
        fs::write(at("log-20261224"), "first\nsecond\n").unwrap();
        let later = inspect_path(&at("log-20261224")).modified + std::time::Duration::from_secs(1);
        fs::write(at("log-20261225"), "other\n").unwrap();
        File::options().write(true).open(at("log-20261225")).unwrap().set_modified(later).unwrap();
        let all = [("log-20261224".into(), 6), ("log-20261225".into(), 0), ("log".into(), 0)];
        assert_eq!(names(&path, &saved_position, false), all);

        // Gone for good.
        fs::remove_file(at("log-20261224")).unwrap();
        assert_eq!(names(&path, &saved_position, false), [("log".into(), 0)]);
    }
}
