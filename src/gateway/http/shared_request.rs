//! A request that all open pages share, and for which none waits long.
//!
//! It runs to its end in the background, so a slow answer still serves the next poll, and crosses an uplink once.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use sensorctl_runtime::task;

/// How long after its start a request is waited for.
pub(in crate::http) const PATIENCE: Duration = Duration::from_secs(1);
/// An answer stands in for the next one only if that was asked for within this time.
const PAUSE_MAX: Duration = Duration::from_secs(6);

pub(in crate::http) struct SharedRequest<T>(Mutex<Option<Attempt<T>>>);

#[derive(Clone)]
struct Attempt<T> {
    deadline: Instant,
    /// The answer, and when it came.
    answer: watch::Receiver<Option<(T, Instant)>>,
    /// The answer to the attempt before, if that was recent.
    previous: Option<T>,
}

impl<T: Clone + Send + Sync + 'static> SharedRequest<T> {
    /// The answer of the running request, or else of this one. If that is late or fails, a recent earlier answer.
    pub(in crate::http) async fn answer(&self, request: impl Future<Output = Option<T>> + Send + 'static) -> Option<T> {
        let Attempt { deadline, mut answer, previous } = self.join(request, Instant::now());
        match timeout_at(deadline, answer.wait_for(Option::is_some)).await {
            Ok(Ok(answered)) => answered.clone().map(|(answer, _)| answer),
            _ => previous,
        }
    }

    fn join(&self, request: impl Future<Output = Option<T>> + Send + 'static, now: Instant) -> Attempt<T> {
        let mut current = self.0.lock();
        if let Some(running) = current.as_ref().filter(|attempt| attempt.answer.has_changed().is_ok()) {
            return running.clone();
        }

        let mut deadline = now + PATIENCE;
        let mut previous = None;
        if let Some(ended) = current.take()
            && let Some((answer, came)) = ended.answer.borrow().clone()
            && now < came + PAUSE_MAX
        {
            previous = Some(answer);
            if came > ended.deadline + PATIENCE {
                // It will be late again.
                deadline = now;
            }
        }

        let (sender, answer) = watch::channel(None);
        task::spawn(async move {
            if let Some(answer) = request.await {
                sender.send_replace(Some((answer, Instant::now())));
            }
        });
        current.insert(Attempt { deadline, answer, previous }).clone()
    }
}

impl<T> Default for SharedRequest<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::sync::oneshot;

    use super::*;

    /// Makes a request that the returned sender answers, and that began so long ago.
    fn begin(shared: &SharedRequest<u32>, ago: Duration) -> (oneshot::Sender<u32>, Attempt<u32>) {
        let (sender, answer) = oneshot::channel();
        (sender, shared.join(async { answer.await.ok() }, Instant::now() - ago))
    }

    async fn end((sender, mut attempt): (oneshot::Sender<u32>, Attempt<u32>), answer: u32) {
        sender.send(answer).unwrap();
        while attempt.answer.changed().await.is_ok() {}
    }

    #[tokio::test]
    async fn pages_share_a_running_request_and_none_that_has_ended() {
        let shared = SharedRequest::default();
        let first = begin(&shared, Duration::ZERO);

        assert!(shared.join(ready(Some(2)), Instant::now()).answer.same_channel(&first.1.answer));
        end(first, 1).await;
        end(begin(&shared, Duration::ZERO), 3).await;
        assert_eq!(begin(&shared, Duration::ZERO).1.previous, Some(3));
    }

    #[tokio::test]
    async fn a_late_answer_is_not_waited_for_and_serves_the_next_poll_unless_it_is_old() {
        let shared = SharedRequest::default();
        let late = begin(&shared, 5 * PATIENCE);
        assert_eq!(shared.answer(ready(Some(2))).await, None);

        end(late, 1).await;
        let next = begin(&shared, Duration::ZERO);
        assert!(next.1.deadline <= Instant::now() && next.1.previous == Some(1));

        end(next, 3).await;
        assert_eq!(shared.join(pending(), Instant::now() + PAUSE_MAX).previous, None);
    }
}
