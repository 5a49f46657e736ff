//! Selects the queued messages for a receiver's next request.

use std::cmp::Reverse;

use crate::alarms::message::Message;
use crate::alarms::services::line;
use sensorctl_config::SendConfig;
use sensorctl_config::receivers::Service;
use sensorctl_values::vec_map::VecMap;

/// Sorts the waiting messages, the next one first. `failures` says how often one was refused before.
///
/// Urgent alarms go first, then those of rules with few messages, so that a storm does not delay a single alarm.
/// Refused messages go last. Reordering is safe: the node queues only one message per subject at a time.
pub(super) fn sort<T>(waiting: &mut [(Message, T)], failures: impl Fn(&Message) -> u32) {
    let mut of_rule: VecMap<String, usize> = VecMap::new();
    for (message, _) in waiting.iter() {
        *of_rule.entry(message.rule.clone()).or_default() += 1;
    }

    waiting.sort_by_cached_key(|(message, _)| {
        (failures(message), message.kind, Reverse(message.severity), of_rule[&message.rule])
    });
}

/// How many of these messages go into one request: at least one, unless there is none.
pub(super) fn count_fitting<'a>(send: &SendConfig, mut waiting: impl Iterator<Item = &'a Message>) -> usize {
    let Some(first) = waiting.next() else { return 0 };
    let mut bytes = line(send.kind, first).len();
    let further = waiting.take_while(|message| {
        bytes += 1 + line(send.kind, message).len();
        bytes <= bytes_max(send) && (send.body_resolved.is_empty() || message.kind == first.kind)
    });
    1 + further.count()
}

/// Whether a receiver takes several messages as one.
pub(super) fn is_bundled(send: &SendConfig) -> bool {
    bytes_max(send) > 0
}

/// Bytes of text in one request.
fn bytes_max(send: &SendConfig) -> usize {
    match send.kind {
        // Discord takes 2,000 characters.
        Some(Service::Discord) => 2000,
        // ntfy takes 4,096 bytes, Telegram as many characters, and Slack advises 4,000.
        Some(Service::Ntfy | Service::Slack | Service::Telegram | Service::Teams) => 4000,
        Some(Service::Email) => 100_000,
        None if send.bundle => 20_000,
        Some(Service::Alertmanager) => 20_000,
        Some(Service::PagerDuty) | None => 0,
    }
}
