//! Sends messages as e-mail, to each address in a transaction of its own.
//!
//! Decides which address gets what, and when. `smtp` submits a mail, `backlog` stores those that have to wait, and
//! `retries` says until when.
//!
//! Invariant: a refused address neither delays nor duplicates the mail to other addresses. The code of a refusal sets
//! only the pace, since servers answer a limit of the sender like an unknown address.

mod smtp;
mod backlog;
mod retries;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::Instant;

use crate::alarms::Refusal;
use crate::alarms::message::Message;
use crate::alarms::services::{and_more, line};
use sensorctl_api::text::chain;
use sensorctl_config::SendConfig;

use backlog::{Deferred, Partial, Progress};
use retries::Retries;
use smtp::{Failure, Mail, mailbox};

pub(super) use backlog::Backlog;

/// How long it is remembered which addresses have a message that failed for the others.
const PARTIAL_RETAINED: Duration = Duration::from_secs(3600);
/// A mail of this age is dropped if its address still gets a reply of 5xx.
const REFUSED_RETAINED: Duration = Duration::from_hours(48);
/// A backlog is sent for this long at a time, since new mail to other addresses waits meanwhile.
const TURN_MAX: Duration = Duration::from_secs(5);

/// The mail of one receiver.
pub(super) struct Mailer {
    /// Locked while any mail is sent.
    sending: AsyncMutex<()>,
    backlog: Backlog,
    retries: Mutex<Retries>,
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
        Self { sending: AsyncMutex::default(), backlog, retries: Mutex::default() }
    }

    /// Sends each address one mail with those of the messages that it lacks.
    ///
    /// # Errors
    /// If no address got the messages, or the backlog cannot be written.
    pub(super) async fn send(&self, send: &SendConfig, messages: &[&Message]) -> Result<(), Refusal> {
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

        // The addresses that have refused their last mail come last, so that they delay no other.
        let refused = self.check_addresses(send).await.err().map(|refused| refused.0).unwrap_or_default();
        let mut addresses = Vec::from_iter(&send.to);
        addresses.sort_by_key(|to| refused.contains_key(*to));

        let mut deferred = Vec::new();
        let mut is_permanent = true;
        let mut refusal_of_all = None;
        for to in addresses {
            let mut lacking = messages.to_vec();
            lacking.retain(|message| partial.get(&message.identity()).is_none_or(|sent| !sent.reached.contains(to)));
            if lacking.is_empty() {
                continue;
            }

            let mail = compose(send, &lacking);
            let outcome = match refusal_of_all.clone() {
                Some(failure) => Err(failure),
                None => self.deliver(send, to, Some(&mail), Instant::now()).await,
            };
            match outcome {
                Ok(()) => {
                    for message in lacking {
                        let first = Partial { since_s: now_s, reached: BTreeSet::new() };
                        partial.entry(message.identity()).or_insert(first).reached.insert(to.clone());
                    }
                }
                Err(Failure::Server(refusal)) if !refused.contains_key(to) => return Err(refusal),
                Err(failure) => {
                    is_permanent &= failure.refusal().is_permanent;
                    deferred.push(Deferred { to: to.clone(), mail, refusal: failure.refusal().why.clone() });
                    refusal_of_all = Some(failure).filter(Failure::refuses_all);
                }
            }
        }

        let has_reached_somebody = messages.iter().all(|message| partial.contains_key(&message.identity()));
        if !has_reached_somebody {
            // The notification stays due and may go to another gateway, so this one would not learn of a recovery.
            let refused = RefusedAddresses(deferred.into_iter().map(|mail| (mail.to, mail.refusal)).collect());
            return Err(Refusal { is_permanent, ..refused.to_string().into() });
        }

        self.backlog.push(&send.name, deferred).await.map_err(|error| chain(&error))?;
        for message in messages {
            partial.remove(&message.identity());
        }
        Ok(())
    }

    /// Whether an address has waited long enough after a reply of 5xx.
    pub(super) fn is_retry_due(&self, now: Instant) -> bool {
        self.retries.lock().is_any_due(now)
    }

    /// Sends their backlog to the addresses that need not wait at this time. Returns true if one has got all of it.
    pub(super) async fn send_deferred(&self, send: &SendConfig, now: Instant) -> bool {
        let _only_sender = self.sending.lock().await;
        let mut has_sent = false;
        for to in &send.to {
            if self.backlog.front(&send.name, to).await.is_none() {
                self.retries.lock().end(to);
            } else if !self.retries.lock().is_waiting(to, now) {
                has_sent |= self.deliver(send, to, None, now).await.is_ok();
            }
        }

        self.backlog.flush().await;
        has_sent
    }

    /// Sends an address its backlog and then the `new` mail. After a refusal, it notes when to try again, and drops the
    /// mails that have been refused for too long.
    async fn deliver(&self, send: &SendConfig, to: &str, new: Option<&Mail>, now: Instant) -> Result<(), Failure> {
        let Err(failure) = self.submit_in_order(send, to, new, now + TURN_MAX).await else { return Ok(()) };
        let Refusal { why, is_permanent, .. } = failure.refusal();
        self.backlog.set_refusal(&send.name, to, why.clone()).await;

        if failure.refuses_all() {
            // A wrong password is not to be tried once for each address.
            let mut retries = self.retries.lock();
            send.to.iter().for_each(|to| retries.postpone(to, now));
        } else if *is_permanent {
            self.retries.lock().postpone(to, now);
            let oldest_s = (Timestamp::now() - REFUSED_RETAINED).as_second();
            let is_expired = |mail: &Mail| i64::from(mail.date_s) < oldest_s;
            if self.backlog.drop_oldest(&send.name, to, is_expired, "it is still refused after two days").await {
                self.backlog.set_rejection(&send.name, to, Some(why.clone())).await;
            }
        } else {
            self.retries.lock().end(to);
        }
        Err(failure)
    }

    /// After `turn_end`, it submits only one mail of the backlog.
    async fn submit_in_order(
        &self,
        send: &SendConfig,
        to: &str,
        new: Option<&Mail>,
        turn_end: Instant,
    ) -> Result<(), Failure> {
        let mut is_first = true;
        while let Some(oldest) = self.backlog.front(&send.name, to).await {
            if !std::mem::take(&mut is_first) && turn_end <= Instant::now() {
                return Err(Failure::Address("its earlier mails are still being sent".to_owned().into()));
            }
            match self.submit(send, to, &oldest).await {
                Ok(()) => self.backlog.remove(&send.name, to, &oldest).await,
                Err(Failure::Content(refusal)) if refusal.is_permanent => {
                    return self.submit_newest(send, to, new).await.unwrap_or(Err(Failure::Content(refusal)));
                }
                Err(failure) => return Err(failure),
            }
        }
        match new {
            Some(mail) => self.submit(send, to, mail).await,
            None => Ok(()),
        }
    }

    /// Tries the newest mail, since a spam filter may refuse only the oldest. If the address accepts it, the older ones
    /// are dropped: they would arrive out of order. `None` if there is only one mail.
    async fn submit_newest(&self, send: &SendConfig, to: &str, new: Option<&Mail>) -> Option<Result<(), Failure>> {
        let mut mails = self.backlog.mails(&send.name, to).await;
        let mut newest = new.cloned().or_else(|| mails.pop())?;
        if mails.is_empty() {
            return None;
        }
        newest.count_as_dropped(&mails);

        let outcome = self.submit(send, to, &newest).await;
        if outcome.is_ok() {
            self.backlog.remove(&send.name, to, &newest).await;
            self.backlog.drop_oldest(&send.name, to, |_| true, "the address has accepted only a newer one").await;
        }
        Some(outcome)
    }

    /// Submits one mail. If the address accepts it, its refusals are over.
    async fn submit(&self, send: &SendConfig, to: &str, mail: &Mail) -> Result<(), Failure> {
        smtp::submit(send, to, mail).await?;
        self.retries.lock().end(to);
        self.backlog.set_rejection(&send.name, to, None).await;
        Ok(())
    }

    /// Checks that all addresses got their last mail.
    ///
    /// # Errors
    /// The addresses that did not get it, with the reasons.
    pub(super) async fn check_addresses(&self, send: &SendConfig) -> Result<(), RefusedAddresses> {
        let mut refusals = self.backlog.rejections(&send.name).await;
        for (to, (why, dropped)) in self.backlog.refusals(&send.name).await {
            let why = if dropped > 0 { format!("{why} (mails dropped: {dropped})") } else { why };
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
