//! Finds out whether a topic of Telegraf has one series or several, which decides the names of its channels.
//!
//! Telegraf sends all series of an interval at once. So the first message of a topic waits for the second, or for a short
//! time. Afterwards the source's stored channels tell, and none of them is renamed.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::connect::mqtt::IncomingMessage;
use sensorctl_core::time::Mono;

/// How long the first message of a topic waits for another series.
const WAIT: Duration = Duration::from_secs(2);
/// Messages that may wait at once. The channels of further topics get their tags.
const WAITING_MAX: usize = 256;

/// The first message of a topic, and how it has come.
pub(super) struct FirstMessage {
    pub message: IncomingMessage,
    /// The id of its series.
    pub series: String,
    pub arrived: Mono,
    pub waited: Duration,
    pub client: Option<String>,
    pub is_relayed: bool,
    pub is_at_most_once: bool,
}

/// The waiting messages, by topic.
#[derive(Default)]
pub(super) struct FirstMessages(BTreeMap<String, FirstMessage>);

impl FirstMessages {
    pub(super) fn has_room(&self) -> bool {
        self.0.len() < WAITING_MAX
    }

    pub(super) fn hold(&mut self, first: FirstMessage) {
        self.0.insert(first.message.topic.clone(), first);
    }

    /// Takes out the message that waits on a topic.
    pub(super) fn take(&mut self, topic: &str) -> Option<FirstMessage> {
        self.0.remove(topic)
    }

    /// Takes out the messages that no other has followed in time.
    pub(super) fn take_due(&mut self, now: Mono) -> Vec<FirstMessage> {
        self.0.extract_if(.., |_, first| now.since(first.arrived) >= WAIT).map(|(_, first)| first).collect()
    }
}
