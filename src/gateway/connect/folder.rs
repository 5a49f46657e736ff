//! An output folder that other programs read, on a local or network disk.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use sensorctl_runtime::{file, task};
use tokio::sync::Semaphore;

/// Timeout for disk operations, since a network disk may be unreachable.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A folder in which files appear atomically.
pub(crate) struct Folder {
    dir: PathBuf,
    /// Where a file is written first. No other gateway uses that name.
    fresh: PathBuf,
    /// Limits a hanging disk to blocking one thread, instead of one per attempt.
    free: Arc<Semaphore>,
}

impl Folder {
    /// The folder need not exist yet. `me` must be unique among its writers.
    pub(crate) fn new(dir: PathBuf, me: &str) -> Self {
        let fresh = dir.join(format!(".{me}.new"));
        Self { dir, fresh, free: Arc::new(Semaphore::new(1)) }
    }

    /// Writes a file or replaces it, in a folder below this one. It is durable when this returns.
    pub(crate) async fn put(&self, below: &str, name: &str, bytes: Vec<u8>) -> Result<(), String> {
        let below = self.dir.join(below);
        let fresh = self.fresh.clone();
        let path = below.join(name);
        self.run(move || {
            // Do not create the root folder: its disk may be unmounted.
            match fs::create_dir(&below) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                _ => {}
            }
            file::replace_with(&path, &bytes, &file::Options { temporary: Some(&fresh), ..Default::default() })
        })
        .await
    }

    /// Asks whether files can be written.
    pub(crate) async fn find(&self) -> Result<(), String> {
        let fresh = self.fresh.clone();
        self.run(move || {
            File::create(&fresh)?.write_all(b"can this be written?")?;
            fs::remove_file(&fresh)
        })
        .await
    }

    async fn run(&self, work: impl FnOnce() -> io::Result<()> + Send + 'static) -> Result<(), String> {
        let unresponsive =
            || format!("{} does not answer; is its disk on a machine that is offline?", self.dir.display());
        let permit = self.free.clone().try_acquire_owned().map_err(|_| unresponsive())?;

        let working = task::spawn_blocking(move || {
            let done = work();
            drop(permit);
            done
        });
        match tokio::time::timeout(TIMEOUT, working).await {
            Ok(done) => done.expect("writing does not panic").map_err(|error| hint(&self.dir, &error)),
            Err(_) => Err(unresponsive()),
        }
    }
}

/// Suggests a remedy for an operating system error.
fn hint(dir: &Path, error: &io::Error) -> String {
    let is_in_home = dir.starts_with("/home") || dir.starts_with("/root");
    let dir = dir.display();
    let unit_lines = match error.kind() {
        io::ErrorKind::ReadOnlyFilesystem => Some(format!("ReadWritePaths=\"{dir}\"")),
        io::ErrorKind::PermissionDenied if is_in_home => Some(format!("ProtectHome=no and ReadWritePaths=\"{dir}\"")),
        _ => None,
    };
    if let Some(hint) = unit_lines.as_deref().and_then(crate::machine::service::edit_hint) {
        return format!("the service may not write to {dir} ({error}); {hint}");
    }

    match error.kind() {
        io::ErrorKind::NotFound => {
            format!("{dir} is not there; is its disk mounted? A new folder has to be made first")
        }
        io::ErrorKind::NotADirectory => format!("{dir} is not a folder"),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            format!("the disk of {dir} is full; make room there")
        }
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            format!("{dir} cannot be written ({error}); make it writable for the user who runs the gateway")
        }
        _ => format!("{dir} cannot be written: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn files_are_replaced_and_nothing_else_is_left() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::new(dir.path().to_owned(), "gw-1");
        folder.find().await.unwrap();
        for text in ["first", "second"] {
            folder.put("date=2026-12-24", "a.parquet", text.into()).await.unwrap();
            assert_eq!(fs::read_to_string(dir.path().join("date=2026-12-24/a.parquet")).unwrap(), text);
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        assert_eq!(fs::read_dir(dir.path().join("date=2026-12-24")).unwrap().count(), 1);
    }

    #[tokio::test]
    async fn a_missing_folder_is_not_created() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::new(dir.path().join("mounted"), "gw-1");
        for outcome in [folder.find().await, folder.put("date=2026-12-24", "a.parquet", Vec::new()).await] {
            assert!(outcome.unwrap_err().contains("is not there; is its disk mounted?"));
        }
        assert!(!dir.path().join("mounted").exists());
        fs::write(dir.path().join("mounted"), "").unwrap();
        assert!(folder.find().await.unwrap_err().contains("is not a folder"));
    }

    #[test]
    fn a_full_disk_is_reported() {
        let outcome = hint(Path::new("/srv"), &io::Error::from_raw_os_error(libc::ENOSPC));
        assert_eq!(outcome, "the disk of /srv is full; make room there");
    }
}
