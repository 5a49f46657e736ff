//! Moves long work off a gateway's single thread.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use futures_util::future::BoxFuture;
use sensorctl_runtime::task;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinError;
use tracing::Span;

const DISK_READS_MAX: usize = 16;

/// Does work that may take long, such as writing an answer of many megabytes, on another thread.
///
/// The work holds no thread while it waits. If this future is dropped, the work ends where it next waits.
pub(crate) async fn offload<F: Future<Output: Send> + Send + 'static>(work: F) -> F::Output {
    poll_on_other_threads(Box::pin(work)).await
}

/// Reads from the disk on another thread.
///
/// A read that hangs cannot be cancelled, and name lookups and mail need the same threads. So only a few reads run at a
/// time, and the others hold no thread while they wait.
pub(crate) async fn read_disk<T: Send + 'static>(read: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    static READS: Semaphore = Semaphore::const_new(DISK_READS_MAX);

    let permit = READS.acquire().await.expect("the semaphore is never closed");
    let read = move || {
        let _permit = permit;
        read()
    };
    task::spawn_blocking(read).await
}

async fn poll_on_other_threads<T: Send + 'static>(mut work: BoxFuture<'static, T>) -> T {
    let woken = Arc::new(Woken::default());
    loop {
        let waker = Waker::from(woken.clone());
        let span = Span::current();
        let step = move || (span.in_scope(|| work.as_mut().poll(&mut Context::from_waker(&waker))), work);
        work = match task::spawn_blocking(step).await.map_err(JoinError::try_into_panic) {
            Ok((Poll::Ready(output), _)) => return output,
            Ok((Poll::Pending, work)) => work,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and will drop this task too.
            Err(Err(_)) => std::future::pending().await,
        };
        woken.0.notified().await;
    }
}

/// Signals that offloaded work can go on.
#[derive(Default)]
struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;
    use crate::test_poll::until;

    #[tokio::test]
    async fn other_tasks_go_on_while_offloaded_work_blocks_or_waits() {
        let ((begin, started), (give, given)) = (oneshot::channel(), std::sync::mpsc::channel());
        task::spawn(async move { give.send(started.await.unwrap()) });
        let work = async move {
            tokio::task::yield_now().await;
            begin.send(7).unwrap();
            given.recv_timeout(std::time::Duration::from_secs(60))
        };
        assert_eq!(offload(work).await, Ok(7));
    }

    #[tokio::test]
    async fn abandoned_reads_that_hang_hold_few_threads_and_later_reads_work() {
        let disk = Arc::new(parking_lot::RwLock::new(()));
        let begun = Arc::new(AtomicUsize::new(0));
        let hang = disk.write();
        for _ in 0..1000 {
            let (disk, begun) = (disk.clone(), begun.clone());
            read_disk(move || drop((begun.fetch_add(1, Ordering::Relaxed), disk.read()))).now_or_never();
        }
        drop(hang);

        assert_eq!(read_disk(|| 7).await.unwrap(), 7);
        until(async || (Arc::strong_count(&begun) == 1).then_some(())).await;
        assert!(begun.load(Ordering::Relaxed) <= DISK_READS_MAX);
    }

    #[tokio::test]
    async fn offloaded_work_ends_when_nobody_waits_for_it() {
        let ((begin, started), (mut give, given)) = (oneshot::channel(), oneshot::channel::<()>());
        let caller = task::spawn(offload(async move { (begin.send(()), given.await) }));
        started.await.unwrap();
        caller.abort();
        give.closed().await;
        assert!(caller.await.unwrap_err().is_cancelled());
    }
}
