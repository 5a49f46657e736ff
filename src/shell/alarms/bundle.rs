//! Which of the messages that wait for a receiver go into its next request.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::alarms::message::Message;
use crate::alarms::services::line;
use crate::config::SendConfig;
use crate::config::receivers::Service;

/// The places of the next messages. `failures` says how often one was refused before.
///
/// Urgent ones go first, and then those of rules with few messages, so that a storm does not hold back a single alarm. One that
/// was refused goes last. The node lets only one message about a thing wait at a time, so their order is free.
pub(super) fn next(send: &SendConfig, waiting: &[&Message], failures: impl Fn(&Message) -> u32) -> Vec<usize> {
    let mut of_rule: BTreeMap<&str, usize> = BTreeMap::new();
    waiting.iter().for_each(|message| *of_rule.entry(&message.rule).or_default() += 1);
    let mut places: Vec<usize> = (0..waiting.len()).collect();
    places.sort_by_key(|at| {
        (failures(waiting[*at]), Reverse(waiting[*at].severity), of_rule[waiting[*at].rule.as_str()])
    });
    let mut bytes = 0;
    let fitting = places.iter().take_while(|at| {
        bytes += line(send.kind, waiting[**at]).len() + 1;
        bytes <= bytes_max(send)
    });
    let count = fitting.count().max(1);
    places.truncate(count);
    places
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
        None => 0,
    }
}
