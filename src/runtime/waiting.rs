//! Cheap waiting for rare events in a frequently woken task.
//!
//! A task polls all its futures on each wake-up. Polling a timer or cancellation token costs more than forwarding a
//! reading.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;

use tokio::task::coop::unconstrained;
use tokio::time::{Instant, Sleep, sleep};

/// A frequently restarted timeout. Its timer is rearmed only when it fires.
pub struct IdleTimer {
    end: Instant,
    timer: Pin<Box<Sleep>>,
    /// The task that the timer wakes.
    task: Option<Waker>,
}

impl IdleTimer {
    /// A timer that expires after `limit`.
    pub fn new(limit: Duration) -> Self {
        let timer = Box::pin(sleep(limit));
        Self { end: timer.deadline(), timer, task: None }
    }

    /// Restarts the timeout. `limit` must not be shorter than the previous limit.
    pub fn begin(&mut self, limit: Duration) {
        self.end = Instant::now() + limit;
    }
}

impl Future for IdleTimer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { end, timer, task } = &mut *self;
        if !timer.is_elapsed() && task.as_ref().is_some_and(|task| task.will_wake(cx.waker())) {
            return Poll::Pending;
        }
        *task = Some(cx.waker().clone());
        loop {
            // Otherwise the timer is not started if the task has used up its cooperative budget.
            ready!(pin!(unconstrained(timer.as_mut())).poll(cx));
            if *end <= timer.deadline() {
                return Poll::Ready(());
            }
            timer.as_mut().reset(*end);
        }
    }
}

/// A future that is polled only after its own waker was called.
pub struct PollOnWake<F> {
    future: Pin<Box<F>>,
    flag: Option<Arc<Flag>>,
}

struct Flag {
    is_woken: AtomicBool,
    task: Waker,
}

impl<F> PollOnWake<F> {
    /// Wraps a future.
    pub fn new(future: F) -> Self {
        Self { future: Box::pin(future), flag: None }
    }
}

impl<F: Future> Future for PollOnWake<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        if let Some(flag) = &self.flag
            && !flag.is_woken.load(Ordering::SeqCst)
            && flag.task.will_wake(cx.waker())
        {
            return Poll::Pending;
        }

        let flag = Arc::new(Flag { is_woken: AtomicBool::new(false), task: cx.waker().clone() });
        self.flag = Some(flag.clone());
        self.future.as_mut().poll(&mut Context::from_waker(&flag.into()))
    }
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.task.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn the_idle_timer_counts_from_its_last_reset_and_wakes_the_last_poller() {
        let mut silence = IdleTimer::new(Duration::from_millis(1));
        for limit in [20, 30].map(Duration::from_millis) {
            let begun = Instant::now();
            silence.begin(limit);
            let _ = (&mut silence).now_or_never();
            (&mut silence).await;
            assert!(begun.elapsed() >= limit);
        }
    }

    #[test]
    fn poll_on_wake_polls_initially_and_after_each_wake() {
        let (sender, mut receiver) = tokio::sync::oneshot::channel();
        let mut polls = 0;
        let mut future = PollOnWake::new(poll_fn(|cx| {
            polls += 1;
            receiver.poll_unpin(cx)
        }));
        let task = Waker::from(Arc::new(Flag { is_woken: AtomicBool::new(false), task: Waker::noop().clone() }));
        let mut cx = Context::from_waker(&task);
        assert!((0..10).all(|_| future.poll_unpin(&mut cx).is_pending()));
        sender.send(7).unwrap();
        assert_eq!(future.poll_unpin(&mut cx), Poll::Ready(Ok(7)));
        assert_eq!(polls, 2);
    }
}
