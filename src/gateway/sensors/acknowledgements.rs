//! The acknowledgements of one MQTT connection that wait for the node, so that the connection can go on reading.
//!
//! A broker sends only a few unacknowledged (*open*) messages, queues some more, and drops the rest. So a message waits
//! for its flush only while that cannot hold a broker up for long.
//!
//! Invariant: they leave in the order in which their messages came, as section 4.6 of MQTT 3.1.1 demands, and none
//! leaves before the node has taken its readings.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::intake::Progress;
use crate::sensors::feed::Feed;
use sensorctl_core::interface::event::Unconfirmed;

/// A connection stops reading while this many wait.
const WAITING_MAX: usize = 1024;
/// This many open messages are acknowledged from memory. Mosquitto stops sending at 20.
const BURST_MESSAGES: usize = 10;
/// A broker's queue waits for its flushes until its connection is this old.
pub(super) const QUEUE_WAIT: Duration = Duration::from_secs(5);

/// How long an acknowledgement waits for the flush of its readings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FlushWait {
    /// While fewer than [`BURST_MESSAGES`] are open.
    UntilBurst,
    /// Until this time, however many are open.
    Until(Instant),
    /// However many are open. A device that uploads its past drops nothing while it waits.
    Always,
}

/// Each `T` acknowledges one or more messages.
pub(super) struct Acknowledgements<T> {
    waiting: VecDeque<Waiting<T>>,
    open_messages: usize,
}

struct Waiting<T> {
    acknowledgement: T,
    messages: usize,
    wait: FlushWait,
    progress: watch::Receiver<Progress>,
}

impl<T> Acknowledgements<T> {
    pub(super) fn new() -> Self {
        Self { waiting: VecDeque::new(), open_messages: 0 }
    }

    /// Holds back the acknowledgement of so many `messages`, whose readings `feed` has sent.
    pub(super) async fn push(
        &mut self,
        feed: &Feed,
        unconfirmed: Unconfirmed,
        wait: FlushWait,
        messages: usize,
        acknowledgement: T,
    ) {
        let progress = feed.request_confirmation(unconfirmed).await;
        self.add(Waiting { acknowledgement, messages, wait, progress });
    }

    fn add(&mut self, waiting: Waiting<T>) {
        self.open_messages += waiting.messages;
        self.waiting.push_back(waiting);

        if self.open_messages >= BURST_MESSAGES {
            let now = Instant::now();
            for waiting in self.waiting.iter_mut().filter(|waiting| waiting.wait == FlushWait::UntilBurst) {
                waiting.wait = FlushWait::Until(now);
            }
        }
    }

    /// The oldest acknowledgement once it is due, or `None` if the node stops first. Never ends while there is none.
    /// Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<T> {
        let Some(oldest) = self.waiting.front_mut() else { return std::future::pending().await };
        let is_confirmed = oldest.confirmation().await;

        let oldest = self.waiting.pop_front()?;
        self.open_messages -= oldest.messages;
        is_confirmed.then_some(oldest.acknowledgement)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.waiting.len() >= WAITING_MAX
    }
}

impl<T> Waiting<T> {
    /// Waits until the acknowledgement is due. False if the node stops first.
    async fn confirmation(&mut self) -> bool {
        let FlushWait::Until(end) = self.wait else { return self.reach(Progress::Confirmed).await };
        if Instant::now() < end
            && let Ok(is_confirmed) = timeout_at(end, self.reach(Progress::Confirmed)).await
        {
            return is_confirmed;
        }
        self.reach(Progress::Taken).await
    }

    async fn reach(&mut self, needed: Progress) -> bool {
        self.progress.wait_for(|progress| *progress >= needed).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    /// A connection whose acknowledgements are the numbers of its batches.
    struct Connection {
        acknowledgements: Acknowledgements<usize>,
        batches: Vec<watch::Sender<Progress>>,
    }

    impl Connection {
        fn new() -> Self {
            Self { acknowledgements: Acknowledgements::new(), batches: Vec::new() }
        }

        /// Receives a batch, which the node takes at once.
        fn receive(&mut self, messages: usize, wait: FlushWait) {
            let (sender, progress) = watch::channel(Progress::Taken);
            self.acknowledgements.add(Waiting { acknowledgement: self.batches.len(), messages, wait, progress });
            self.batches.push(sender);
        }

        fn set(&self, batch: usize, progress: Progress) {
            self.batches[batch].send_replace(progress);
        }

        fn due(&mut self) -> Vec<usize> {
            std::iter::from_fn(|| self.acknowledgements.next().now_or_never().flatten()).collect()
        }
    }

    #[tokio::test]
    async fn nine_open_messages_wait_for_their_flush_and_the_tenth_releases_all() {
        let mut connection = Connection::new();
        connection.receive(1, FlushWait::UntilBurst);
        connection.receive(8, FlushWait::UntilBurst);
        assert!(connection.due().is_empty());
        connection.set(0, Progress::Confirmed);
        assert_eq!(connection.due(), [0]);

        connection.receive(1, FlushWait::UntilBurst);
        assert!(connection.due().is_empty());
        connection.receive(1, FlushWait::UntilBurst);
        assert_eq!(connection.due(), [1, 2, 3]);

        connection.receive(1, FlushWait::UntilBurst);
        assert!(connection.due().is_empty(), "the burst is over");
    }

    #[tokio::test]
    async fn a_burst_overtakes_no_message_that_waits() {
        for wait in [FlushWait::Always, FlushWait::Until(Instant::now() + Duration::from_secs(3600))] {
            let mut connection = Connection::new();
            connection.receive(20, wait);
            connection.receive(20, FlushWait::UntilBurst);
            assert!(connection.due().is_empty());

            connection.set(0, Progress::Confirmed);
            assert_eq!(connection.due(), [0, 1]);
        }
    }

    #[tokio::test]
    async fn a_queue_stops_waiting_when_its_time_is_over() {
        let end = Instant::now() + Duration::from_millis(30);
        let mut connection = Connection::new();
        connection.receive(1, FlushWait::Until(end));
        assert_eq!(connection.acknowledgements.next().await, Some(0));
        assert!(Instant::now() >= end);

        connection.receive(1, FlushWait::Until(end));
        assert_eq!(connection.due(), [1]);
    }

    #[tokio::test]
    async fn a_burst_is_not_acknowledged_unless_the_node_takes_it() {
        let mut connection = Connection::new();
        connection.receive(20, FlushWait::UntilBurst);
        connection.set(0, Progress::Sent);
        assert!(connection.due().is_empty());

        connection.batches.clear();
        assert_eq!(connection.acknowledgements.next().await, None);
    }
}
