//! File permissions, locks, and atomic replacement: a power cut leaves either the old file or the complete new one.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

const LOCK_ATTEMPTS: u32 = 2000;
const LOCK_PAUSE: Duration = Duration::from_millis(5);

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
    /// Without syncing, the replacement survives a process crash but not a power failure.
    pub sync: bool,
}

impl Default for Options<'_> {
    fn default() -> Self {
        Self { mode: 0o666, temporary: None, prepare: None, sync: true }
    }
}

/// Writes or replaces a file, durably.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_with(path, bytes, &Options::default())
}

/// Writes a temporary file, syncs it, renames it to `path`, and syncs the directory.
///
/// # Errors
/// The error of the operating system. The old file is unchanged, unless only the last sync failed.
pub fn replace_with(path: &Path, bytes: &[u8], options: &Options<'_>) -> io::Result<()> {
    let temporary = options.temporary.map_or_else(|| temporary_path(path), Path::to_owned);
    // A file left by a crash may have another owner or other permissions.
    if_exists(fs::remove_file(&temporary))?;

    if let Err(error) = write_new(&temporary, bytes, options).and_then(|()| fs::rename(&temporary, path)) {
        // On a full disk, a partial file would occupy the remaining space.
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }

    let dir = path.parent().filter(|dir| !dir.is_empty()).unwrap_or(Path::new("."));
    if options.sync { sync_dir(dir) } else { Ok(()) }
}

/// Takes a file's exclusive lock, unless somebody has that. It waits for shared locks, which others hold for a moment to
/// find out whether the file is locked.
///
/// # Errors
/// `WouldBlock` if the file is locked exclusively, or if shared locks last for ten seconds.
pub fn try_lock_exclusive(file: &File) -> Result<(), TryLockError> {
    for _ in 0..LOCK_ATTEMPTS {
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => file.try_lock_shared()?,
            done => return done,
        }

        file.unlock().map_err(TryLockError::Error)?;
        #[expect(clippy::disallowed_methods, reason = "a blocking lock would also wait for an exclusive one")]
        std::thread::sleep(LOCK_PAUSE);
    }
    Err(TryLockError::WouldBlock)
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

/// Takes a missing file for success.
pub(crate) fn if_exists(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

fn write_new(path: &Path, bytes: &[u8], options: &Options<'_>) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(options.mode).open(path)?;
    file.write_all(bytes)?;
    options.prepare.map_or(Ok(()), |prepare| prepare(path))?;
    if options.sync { file.sync_all() } else { Ok(()) }
}

fn temporary_path(path: &Path) -> PathBuf {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    temporary.into()
}

/// Creates an owner-only directory. An existing empty directory is restricted too, if permitted.
pub fn create_private_dir(dir: &Path) -> io::Result<()> {
    if let Some(parent) = dir.parent() {
        fs::create_dir_all(parent)?;
    }
    match fs::DirBuilder::new().mode(0o700).create(dir) {
        Err(_) if dir.is_empty() || dir.is_dir() => {
            if let (Ok(true), Ok(found)) = (fs::read_dir(dir).map(|mut all| all.next().is_none()), fs::metadata(dir)) {
                let _ = fs::set_permissions(dir, fs::Permissions::from_mode(found.permissions().mode() & !0o007));
            }
            Ok(())
        }
        made => made,
    }
}

/// True if every user of the machine can read this file, or the files in this directory.
pub fn is_public(path: &Path) -> bool {
    let Ok(path) = path.canonicalize() else { return false };
    let needed = if path.is_dir() { 0o001 } else { 0o004 };
    has_permission(&path, needed) && path.ancestors().skip(1).all(|dir| has_permission(dir, 0o001))
}

fn has_permission(path: &Path, bits: u32) -> bool {
    fs::metadata(path).is_ok_and(|found| found.permissions().mode() & bits != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_or_empty_directory_is_closed_to_others_and_a_used_one_stays_as_it_is() {
        let root = tempfile::tempdir().unwrap();
        let [new, empty, used] = ["a/new", "empty", "used"].map(|name| root.path().join(name));
        for dir in [&empty, &used] {
            fs::create_dir(dir).unwrap();
            fs::set_permissions(dir, fs::Permissions::from_mode(0o755)).unwrap();
        }
        fs::write(used.join("file"), "").unwrap();
        let mode = |dir: PathBuf| {
            create_private_dir(&dir).and_then(|()| fs::metadata(dir)).unwrap().permissions().mode() & 0o777
        };
        assert_eq!([new, empty, used].map(mode), [0o700, 0o750, 0o755]);
        assert!(create_private_dir(&root.path().join("used/file")).is_err());
    }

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
        fs::write(temporary_path(&path), "much longer than the key").unwrap();
        fs::set_permissions(temporary_path(&path), fs::Permissions::from_mode(0o666)).unwrap();
        replace_with(&path, b"key", &Options { mode: 0o600, ..Options::default() }).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"key");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
