//! The program of this process, which may be replaced by a newer one while it runs.

use std::ffi::OsString;
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use tokio::runtime::{Builder, Runtime};
use tokio::sync::Notify;
use tokio::task::{JoinError, spawn_blocking};
use tracing::Span;

use crate::ports;

/// Where this process's program lies, and what lay there when it was asked.
pub struct Program {
    path: Option<PathBuf>,
    file: Option<File>,
}

/// What tells a file from another of the same name: its device, its number there, and when it was written.
type File = (u64, u64, i64);

impl Program {
    /// Call this early in `main`: after an upgrade has replaced the file, Linux reports its path as deleted.
    pub fn own() -> Self {
        let path = std::env::current_exe().ok();
        let file = path.as_deref().and_then(file);
        Self { path, file }
    }

    /// True if another program lies in its place.
    pub fn is_replaced(&self) -> bool {
        let found = self.path.as_deref().and_then(file);
        found.is_some() && found != self.file
    }

    /// Begins anew in this process, with the same arguments and the program that lies there. Returns only if that fails.
    pub fn begin_anew(&self, port: Option<BorrowedFd<'_>>) -> io::Error {
        let Some(path) = &self.path else { return io::Error::other("the system does not say where the program is") };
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

/// Frees what is left of the programs that an earlier life of this process had started.
///
/// To be called before this one starts any: it takes what the others would wait for.
pub fn forget_earlier_children() {
    // SAFETY: a plain system call that does not wait, and wants no status.
    while unsafe { libc::waitpid(-1, std::ptr::null_mut(), libc::WNOHANG) } > 0 {}
}

/// Says whether this process may have memory in pages of 2 MiB.
///
/// The allocator asks for them, and an idle gateway would use a fraction of each. A process with many gateways is quicker with
/// them. What this process starts goes by the same rule (prctl(2), `PR_SET_THP_DISABLE`).
pub fn allow_large_pages(allowed: bool) {
    let (disabled, unused): (libc::c_ulong, libc::c_ulong) = ((!allowed).into(), 0);
    // SAFETY: a plain system call. A kernel that does not know it refuses, and all goes on as before.
    unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, disabled, unused, unused, unused) };
}

/// The runtime of a process with one gateway.
///
/// A single thread takes hundreds of thousands of readings a second, and passes each on without waking another. What may take
/// long is done [`aside`].
///
/// # Errors
/// If the system gives it no threads or files.
pub fn runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

/// Does work that may take long, such as writing an answer of many megabytes, on another thread.
///
/// The work holds no thread while it waits. If this future is dropped, the work ends where it next waits.
pub async fn aside<F: Future<Output: Send> + Send + 'static>(work: F) -> F::Output {
    let (mut work, woken) = (Box::pin(work), Arc::new(Woken::default()));
    loop {
        let (waker, span) = (Waker::from(woken.clone()), Span::current());
        let step = move || (span.in_scope(|| work.as_mut().poll(&mut Context::from_waker(&waker))), work);
        work = match spawn_blocking(step).await.map_err(JoinError::try_into_panic) {
            Ok((Poll::Ready(output), _)) => return output,
            Ok((Poll::Pending, work)) => work,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime ends, and drops this task as well.
            Err(Err(_)) => std::future::pending().await,
        };
        woken.0.notified().await;
    }
}

/// Tells that work which was put aside can go on.
#[derive(Default)]
struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn other_tasks_go_on_while_work_aside_blocks_or_waits() {
        let ((begin, begun), (give, given)) = (oneshot::channel(), std::sync::mpsc::channel());
        tokio::spawn(async move { give.send(begun.await.unwrap()) });
        let work = async move {
            tokio::task::yield_now().await;
            begin.send(7).unwrap();
            given.recv_timeout(std::time::Duration::from_secs(60))
        };
        assert_eq!(aside(work).await, Ok(7));
    }

    #[tokio::test]
    async fn work_aside_ends_when_nobody_waits_for_it() {
        let ((begin, begun), (mut give, given)) = (oneshot::channel(), oneshot::channel::<()>());
        let asker = tokio::spawn(aside(async move { (begin.send(()), given.await) }));
        begun.await.unwrap();
        asker.abort();
        give.closed().await;
        assert!(asker.await.unwrap_err().is_cancelled());
    }
}
