//! Atomic replacement of files: after a crash or a power cut there is the old file or the whole new one.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Changes a temporary file before it gets its final name.
pub type Prepare<'a> = &'a dyn Fn(&Path) -> io::Result<()>;

/// How [`replace_with`] writes.
pub struct Options<'a> {
    /// Permissions of the new file, before the umask is applied.
    pub mode: u32,
    /// Where the file is written first, on the same file system. Default: its path with `.new` appended.
    pub temporary: Option<&'a Path>,
    /// Sets the owner, for instance.
    pub prepare: Option<Prepare<'a>>,
    /// Without syncing, the replacement survives the process but not the machine.
    pub sync: bool,
}

impl Default for Options<'_> {
    fn default() -> Self {
        Self { mode: 0o666, temporary: None, prepare: None, sync: true }
    }
}

/// Writes or replaces a file, durably.
///
/// # Errors
/// See [`replace_with`].
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_with(path, bytes, &Options::default())
}

/// Writes a temporary file, syncs it, renames it to `path`, and syncs the directory.
///
/// # Errors
/// The error of the operating system. The old file is unchanged, unless only the last sync failed.
pub fn replace_with(path: &Path, bytes: &[u8], options: &Options<'_>) -> io::Result<()> {
    let temporary = options.temporary.map_or_else(|| beside(path), Path::to_owned);
    // A file left by a crash may have another owner or other permissions.
    match fs::remove_file(&temporary) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    if let Err(error) = write_new(&temporary, bytes, options).and_then(|()| fs::rename(&temporary, path)) {
        // On a full disk, half a file would keep the rest of the space.
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    if options.sync { sync_dir(dir) } else { Ok(()) }
}

/// Makes the names in a directory durable. Some network file systems cannot do that and do not need it.
///
/// # Errors
/// Any other error of the operating system.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    match File::open(dir)?.sync_all() {
        Err(error) if matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => Ok(()),
        done => done,
    }
}

fn write_new(path: &Path, bytes: &[u8], options: &Options<'_>) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(options.mode).open(path)?;
    file.write_all(bytes)?;
    options.prepare.map_or(Ok(()), |prepare| prepare(path))?;
    if options.sync { file.sync_all() } else { Ok(()) }
}

fn beside(path: &Path) -> PathBuf {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    temporary.into()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_failed_replacement_leaves_the_old_file_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        replace(&path, b"old").unwrap();
        let fails: Prepare<'_> = &|_| Err(io::ErrorKind::StorageFull.into());
        replace_with(&path, b"new", &Options { prepare: Some(fails), ..Options::default() }).unwrap_err();
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_temporary_file_of_a_crash_passes_on_neither_content_nor_permissions() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key.pem");
        fs::write(beside(&path), "much longer than the key").unwrap();
        fs::set_permissions(beside(&path), fs::Permissions::from_mode(0o666)).unwrap();
        replace_with(&path, b"key", &Options { mode: 0o600, ..Options::default() }).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"key");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
