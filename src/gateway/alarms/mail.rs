//! Sends messages as e-mail, to each address in a transaction of its own.
//!
//! Decides which address gets what, and when. `smtp` submits a mail, and `backlog` stores those that have to wait.
//!
//! Invariant: a refused address neither delays nor duplicates the mail to other addresses.

mod smtp;
mod backlog;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::Mutex;
use tracing::warn;

use crate::alarms::Refusal;
use crate::alarms::message::Message;
use crate::alarms::services::{and_more, line};
use crate::config::SendConfig;
use sensorctl_api::text::chain;

use backlog::{Deferred, Partial, Progress};
use smtp::{Failure, Mail, mailbox, submit};

pub(super) use backlog::Backlog;

/// How long it is remembered which addresses have a message that failed for the others.
const PARTIAL_RETAINED: Duration = Duration::from_secs(3600);

/// The mail of one receiver.
pub(super) struct Mailer {
    /// Locked while any mail is sent.
    sending: Mutex<()>,
    backlog: Backlog,
}

/// The addresses that did not get their last mail, each with the reason.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) struct RefusedAddresses(BTreeMap<String, String>);

impl fmt::Display for RefusedAddresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let refusals: Vec<String> = self.0.iter().map(|(to, why)| format!("{to}: {why}")).collect();
        f.write_str(&refusals.join("; "))
    }
}

impl Mailer {
    pub(super) fn new(backlog: Backlog) -> Self {
        Self { sending: Mutex::default(), backlog }
    }

    /// Sends each address one mail with those of the messages that it lacks.
    ///
    /// # Errors
    /// If no address got the messages, or the backlog cannot be written.
    pub(super) async fn send(&self, send: &SendConfig, messages: &[&Message]) -> Result<(), Refusal> {
        self.send_deferred(send).await;
        let _only_sender = self.sending.lock().await;
        let mut progress = self.backlog.progress(&send.name).await;
        let outcome = self.send_lacking(send, messages, &mut progress).await;
        self.backlog.set_progress(&send.name, progress).await;
        self.backlog.flush().await;
        outcome
    }

    async fn send_lacking(
        &self,
        send: &SendConfig,
        messages: &[&Message],
        progress: &mut Progress,
    ) -> Result<(), Refusal> {
        let partial = &mut progress.partial;
        let now_s = Timestamp::now().as_second();
        partial.retain(|_, message| Duration::from_secs(now_s.abs_diff(message.since_s)) < PARTIAL_RETAINED);

        let waiting = self.backlog.refusals(&send.name).await;
        let mut deferred = Vec::new();
        let mut rejected = BTreeMap::new();
        for to in &send.to {
            let mut lacking = messages.to_vec();
            lacking.retain(|message| partial.get(&message.identity()).is_none_or(|sent| !sent.reached.contains(to)));
            if lacking.is_empty() {
                continue;
            }

            let mail = compose(send, &lacking);
            // An address gets its mail in order, so this one waits behind its backlog.
            if let Some((refusal, _)) = waiting.get(to) {
                deferred.push(Deferred { to: to.clone(), mail, refusal: refusal.clone() });
                continue;
            }

            match submit(send, to, &mail).await {
                Ok(()) => {
                    self.backlog.set_rejection(&send.name, to, None).await;
                    for message in lacking {
                        let first = Partial { since_s: now_s, reached: BTreeSet::new() };
                        partial.entry(message.identity()).or_insert(first).reached.insert(to.clone());
                    }
                }
                Err(Failure::Server(refusal)) => return Err(refusal),
                Err(Failure::Address { why, is_permanent: true }) => {
                    rejected.insert(to.clone(), why);
                }
                Err(Failure::Address { why, .. }) => deferred.push(Deferred { to: to.clone(), mail, refusal: why }),
            }
        }

        let has_reached_somebody = messages.iter().all(|message| partial.contains_key(&message.identity()));
        if !has_reached_somebody {
            let is_permanent = deferred.is_empty();
            // The notification stays due and may go to another gateway, so this one would not learn of a recovery.
            rejected.extend(deferred.into_iter().map(|mail| (mail.to, mail.refusal)));
            return Err(Refusal { is_permanent, ..RefusedAddresses(rejected).to_string().into() });
        }

        for (to, why) in rejected {
            self.backlog.set_rejection(&send.name, &to, Some(why)).await;
        }
        self.backlog.push(&send.name, deferred).await.map_err(|error| chain(&error))?;
        for message in messages {
            partial.remove(&message.identity());
        }
        Ok(())
    }

    /// Sends each address its backlog in order, until a mail is refused. Returns true if any mail was sent.
    pub(crate) async fn send_deferred(&self, send: &SendConfig) -> bool {
        let _only_sender = self.sending.lock().await;
        let mut has_sent = false;
        for to in &send.to {
            while let Some(mail) = self.backlog.front(&send.name, to).await {
                match submit(send, to, &mail).await {
                    Ok(()) => {
                        self.backlog.set_rejection(&send.name, to, None).await;
                        has_sent = true;
                    }
                    Err(Failure::Address { why, is_permanent: true }) => {
                        warn!(to = send.name, address = to, err = %why, "deferred mail is dropped: permanently refused");
                        self.backlog.set_rejection(&send.name, to, Some(why)).await;
                    }
                    Err(Failure::Address { why, .. } | Failure::Server(Refusal { why, .. })) => {
                        self.backlog.set_refusal(&send.name, to, why).await;
                        break;
                    }
                }
                self.backlog.remove(&send.name, to, &mail).await;
            }
        }

        self.backlog.flush().await;
        has_sent
    }

    /// Checks that all addresses got their last mail.
    ///
    /// # Errors
    /// The addresses that did not get it, with the reasons.
    pub(super) async fn check_addresses(&self, send: &SendConfig) -> Result<(), RefusedAddresses> {
        let mut refusals = self.backlog.rejections(&send.name).await;
        for (to, (why, dropped)) in self.backlog.refusals(&send.name).await {
            let why = if dropped > 0 { format!("{why} (its backlog is full; mails dropped: {dropped})") } else { why };
            refusals.insert(to, why);
        }
        if refusals.is_empty() { Ok(()) } else { Err(RefusedAddresses(refusals)) }
    }
}

/// Adapts the backlog to the current receivers. Mail stays with its receiver if that still lists the address.
/// Otherwise, as after a rename, it moves to the first receiver that does, or is dropped if there is none.
pub(super) async fn adopt_backlog(backlog: &Backlog, sends: &[&SendConfig]) {
    let address = |text: &str| mailbox(text).ok().map(|mailbox| mailbox.email);
    let successor = |receiver: &str, to: &str| {
        let all = sends.iter().flat_map(|send| send.to.iter().map(|to| (send.name.as_str(), to.as_str())));
        let same = all.filter(|(_, other)| address(other) == address(to));
        same.min_by_key(|(name, other)| (*name != receiver, *other != to))
    };

    backlog.retain_progress(|receiver| sends.iter().any(|send| send.name == receiver)).await;
    backlog.reassign(successor).await;
    backlog.flush().await;
}

fn compose(send: &SendConfig, messages: &[&Message]) -> Mail {
    let lines: Vec<String> = messages.iter().map(|message| line(send.kind, message)).collect();
    Mail::new(and_more(&messages[0].title, messages), lines.join("\n"))
}
