//! Detects missing rights at an MQTT broker.
//!
//! A broker may acknowledge a message that it drops (MQTT 3.1.1, 3.3.5). So the gateway subscribes to some of its own topics,
//! and expects its messages back.

use std::time::Duration;

use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecMap;

/// A message that has not come back after this time was dropped.
const ECHO_TIMEOUT: Duration = Duration::from_secs(15);
/// Dropped messages are sent again this often.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The messages of one connection that are expected back.
#[derive(Debug, Default)]
pub(super) struct Rights {
    /// The sample topic for each kind of topic.
    samples: VecMap<String, String>,
    /// When the first and the last unanswered message of each topic was sent.
    pending: VecMap<String, (Mono, Mono)>,
    next_retry: Mono,
}

impl Rights {
    /// Makes a topic the sample of its kind, unless there is one. Returns whether it did.
    pub(crate) fn choose_sample(&mut self, kind: &str, topic: &str) -> bool {
        !self.samples.contains_key(kind) && self.samples.insert(kind.to_owned(), topic.to_owned()).is_none()
    }

    pub(crate) fn is_sample(&self, kind: &str, topic: &str) -> bool {
        self.samples.get(kind).is_some_and(|sample| sample == topic)
    }

    /// A message was sent on a topic that the gateway subscribes to.
    pub(crate) fn on_published(&mut self, topic: &str, now: Mono) {
        self.pending.entry(topic.to_owned()).or_insert((now, now)).1 = now;
    }

    pub(super) fn on_received(&mut self, topic: &str) {
        self.pending.remove(topic);
    }

    /// Whether all messages have come back.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.pending.is_empty()
    }

    /// A topic whose messages the broker drops.
    pub(crate) fn denied(&self, now: Mono) -> Option<&str> {
        self.pending.iter().find(|(_, (first, _))| now.since(*first) >= ECHO_TIMEOUT).map(|(topic, _)| topic.as_str())
    }

    /// Whether everything is to be sent again now. Topics that the last retries did not use are forgotten.
    pub(crate) fn retry_if_due(&mut self, now: Mono) -> bool {
        if now < self.next_retry {
            return false;
        }
        self.next_retry = now + RETRY_INTERVAL;
        self.pending.retain(|_, (_, last)| now.since(*last) < RETRY_INTERVAL * 2);
        self.samples.retain(|_, topic| self.pending.contains_key(topic));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_denied_from_the_timeout_until_a_message_comes_back() {
        let at = |seconds| Mono::ZERO + Duration::from_secs(seconds);
        let mut rights = Rights::default();
        rights.on_published("a", at(0));
        rights.on_published("b", at(0));
        rights.on_received("a");
        rights.on_published("b", at(10));
        assert_eq!([rights.denied(at(14)), rights.denied(at(15))], [None, Some("b")]);
        assert_eq!([15, 16, 45].map(|seconds| rights.retry_if_due(at(seconds))), [true, false, true]);
        assert_eq!(rights.denied(at(45)), Some("b"));
        rights.on_received("b");
        assert!(rights.is_confirmed());
    }
}
