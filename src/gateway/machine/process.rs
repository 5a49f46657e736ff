//! The program of this process, which may be replaced by a newer one while it runs.

use std::ffi::OsString;
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::{WaitOptions, wait};
use tokio::runtime::{Builder, Runtime};

use crate::machine::ports;

/// The path of this process's executable, and the identity of the file that was there initially.
pub struct Program {
    path: Option<PathBuf>,
    file: Option<File>,
}

/// A file's identity: device, inode and modification time.
type File = (u64, u64, i64);

impl Program {
    /// Call this early in `main`: after an upgrade has replaced the file, Linux reports its path as deleted.
    pub fn own() -> Self {
        let path = std::env::current_exe().ok();
        let file = path.as_deref().and_then(file);
        Self { path, file }
    }

    /// True if the executable has been replaced.
    pub(crate) fn is_replaced(&self) -> bool {
        let found = self.path.as_deref().and_then(file);
        found.is_some() && found != self.file
    }

    /// True if the currently installed executable accepts this configuration file.
    pub(crate) async fn accepts(&self, config: &Path) -> bool {
        let Some(path) = &self.path else { return false };
        let checked = tokio::process::Command::new(path).args(["config", "show"]).arg(config).output().await;
        checked.is_ok_and(|output| output.status.success())
    }

    /// Replaces this process with the installed executable, using the same arguments. Returns only on failure.
    pub fn begin_anew(&self, port: Option<BorrowedFd<'_>>) -> io::Error {
        let Some(path) = &self.path else { return io::Error::other("the path of the running program is unknown") };
        let mut args = std::env::args_os();
        let name = args.next().unwrap_or_else(|| OsString::from("sensorctl"));
        let mut command = Command::new(path);
        std::os::unix::process::CommandExt::arg0(&mut command, name);
        command.args(args);
        ports::hand_over(command, port)
    }
}

fn file(path: &Path) -> Option<File> {
    let found = std::fs::metadata(path).ok()?;
    Some((found.dev(), found.ino(), found.mtime()))
}

/// Reaps the children that this process started before it re-executed itself.
///
/// Call this before spawning any child, since it would consume that child's exit status.
pub fn forget_earlier_children() {
    while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
}

/// Allows or disables transparent huge pages (2 MiB) for this process.
///
/// The allocator requests them, but an idle gateway would use only a fraction of each. A process with many gateways is
/// faster with them. Child processes inherit the setting (prctl(2), `PR_SET_THP_DISABLE`).
#[cfg(target_os = "linux")]
pub fn allow_large_pages(allowed: bool) {
    // A kernel that does not know the call refuses it, which does no harm.
    let _ = rustix::thread::disable_transparent_huge_pages(!allowed);
}

/// Only Linux has transparent huge pages.
#[cfg(not(target_os = "linux"))]
pub fn allow_large_pages(_allowed: bool) {}

/// The runtime of a process with one gateway.
///
/// A single thread takes hundreds of thousands of readings a second, and passes each on without waking another. What may take
/// long goes to [`crate::offload`].
///
/// # Errors
/// If the system cannot provide threads or file descriptors.
pub fn runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}
