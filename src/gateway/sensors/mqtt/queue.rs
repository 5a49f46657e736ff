//! Tells the messages that a broker has queued from live ones. MQTT marks neither them nor the end of the queue.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use crate::connect::mqtt::{IncomingMessage, Receipt};
use crate::sensors::acknowledgements::{FlushWait, QUEUE_WAIT};
use crate::sensors::delivery::Delivery;

/// After a shorter outage, the arrival of a message is close enough to its time.
const OUTAGE_MIN: Duration = Duration::from_secs(15);
/// The queue counts as drained after this long without a message.
const GAP: Duration = Duration::from_millis(500);
/// A busy broker has no such pause. Its queue is given half the time of the outage, within these bounds.
const DRAIN_TIME_MIN: Duration = Duration::from_secs(5);
const DRAIN_TIME_MAX: Duration = Duration::from_secs(30);

/// The queue with which one connection begins.
pub(super) struct Queue {
    is_resumed: bool,
    is_draining: bool,
    outage: Duration,
    opened: Instant,
    /// When a message has last come, or was acknowledged.
    last_activity: Instant,
    /// How long no message has come while others were not acknowledged yet. Up to [`QUEUE_WAIT`] of that
    /// prolongs the queue.
    stalled: Duration,
    /// The topics whose retained message has come with QoS 1. A broker keeps the order within a topic and QoS, so it has
    /// nothing older of these.
    drained_topics: BTreeSet<String>,
}

impl Queue {
    /// `is_resumed` says whether the broker has kept the session during the `outage`.
    pub(super) fn new(is_resumed: bool, outage: Duration) -> Self {
        let opened = Instant::now();
        Self {
            is_resumed,
            is_draining: is_resumed,
            outage,
            opened,
            last_activity: opened,
            stalled: Duration::ZERO,
            drained_topics: BTreeSet::new(),
        }
    }

    /// Whether messages are arriving that may have waited for long.
    pub(super) fn is_late(&self) -> bool {
        self.is_draining && self.outage > OUTAGE_MIN
    }

    /// When the queue counts as drained unless another message comes; `None` if it is.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.is_draining.then_some(self.last_activity + GAP)
    }

    pub(super) fn end(&mut self) {
        self.is_draining = false;
        self.drained_topics.clear();
    }

    pub(super) fn before_batch(&mut self, now: Instant) {
        let drain_time = (self.outage / 2).clamp(DRAIN_TIME_MIN, DRAIN_TIME_MAX);
        if now >= self.opened + drain_time + self.stalled.min(QUEUE_WAIT) {
            self.end();
        }
    }

    pub(super) fn after_batch(&mut self, now: Instant) {
        self.last_activity = now;
    }

    pub(super) fn on_acknowledged(&mut self, now: Instant) {
        self.stalled += now - self.last_activity;
        self.last_activity = now;
    }

    /// Takes note of a message, and returns how it has come. Only one with a receipt can have been queued.
    pub(super) fn delivery(&mut self, message: &IncomingMessage, receipt: Option<&Receipt>) -> Delivery<'static> {
        let live = Delivery { is_new_session: !self.is_resumed, ..Delivery::default() };
        let Some(receipt) = receipt else { return Delivery { is_at_most_once: true, ..live } };

        if self.is_draining && message.is_retained {
            self.drained_topics.insert(message.topic.clone());
        }
        let waited = if self.is_late() { self.outage + self.opened.elapsed() } else { Duration::ZERO };
        Delivery { waited, is_queued: self.contains(message) || receipt.is_redelivered, ..live }
    }

    /// How long a message of the queue waits for its flush; `None` for a live message.
    pub(super) fn flush_wait(&self, message: &IncomingMessage) -> Option<FlushWait> {
        self.contains(message).then_some(FlushWait::Until(self.opened + QUEUE_WAIT))
    }

    fn contains(&self, message: &IncomingMessage) -> bool {
        self.is_draining && !self.drained_topics.contains(&message.topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For how many seconds messages count as queued, if each is acknowledged `flush_ms` after it came, and the next comes
    /// `pause_ms` after that.
    fn seconds_of_queue(flush_ms: u64, pause_ms: u64) -> u64 {
        let mut queue = Queue::new(true, Duration::from_secs(20));
        let mut now = queue.opened;
        while queue.is_late() {
            queue.after_batch(now);
            now += Duration::from_millis(flush_ms);
            queue.on_acknowledged(now);
            now += Duration::from_millis(pause_ms);
            queue.before_batch(now);
        }
        (now - queue.opened).as_secs()
    }

    #[test]
    fn waiting_for_flushes_prolongs_a_queue_by_at_most_five_seconds() {
        assert_eq!(seconds_of_queue(5, 200), 10);
        assert_eq!(seconds_of_queue(50, 200), 12);
        assert_eq!(seconds_of_queue(150, 17), 15);
        assert_eq!(seconds_of_queue(600, 0), 15);
    }
}
