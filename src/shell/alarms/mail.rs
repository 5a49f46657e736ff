//! Sends messages as e-mail, to each address in a transaction of its own.
//!
//! Decides which address gets what, and when. `smtp` submits a mail, and `backlog` stores those that have to wait.
//!
//! Invariant: a refused address neither blocks nor duplicates the mail to other addresses.

mod smtp;
mod backlog;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;
use tracing::warn;

use crate::alarms::message::Message;
use crate::alarms::services::{and_more, line};
use crate::config::SendConfig;
use crate::text::chain;

use backlog::{Deferred, WriteError};
use smtp::{Failure, Mail, mailbox, submit};

pub(super) use backlog::Backlog;

/// Once another address has a message, the notification stays due this long for a temporarily refused address, which
/// outlasts greylisting. The alarm's resolution waits meanwhile. Then the mail joins that address's backlog.
const DEFERRED_MAX: Duration = Duration::from_secs(15 * 60);

/// The mail of one receiver.
pub(super) struct Mailer {
    progress: Mutex<Progress>,
    backlog: Backlog,
}

#[derive(Default)]
struct Progress {
    /// Partly delivered messages: since when, and which addresses have received them.
    partial: BTreeMap<String, (Instant, BTreeSet<String>)>,
    /// The addresses whose last mail was refused, and why.
    refused: BTreeMap<String, String>,
}

/// Why messages have to be sent again.
#[derive(Debug, thiserror::Error)]
pub(super) enum MailError {
    /// A failure that affects all addresses.
    #[error("{0}")]
    Server(String),
    #[error(transparent)]
    Addresses(RefusedAddresses),
    #[error("{}", chain(.0))]
    Backlog(WriteError),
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
        Self { progress: Mutex::default(), backlog }
    }

    /// Sends each address one mail with those of the messages that it lacks.
    ///
    /// # Errors
    /// If no address got the messages, an address should be retried, or the backlog cannot be written.
    pub(super) async fn send(&self, send: &SendConfig, messages: &[&Message]) -> Result<(), MailError> {
        self.send_deferred(send).await;
        let Progress { partial, refused } = &mut *self.progress.lock().await;
        partial.retain(|_, (since, _)| since.elapsed() < 4 * DEFERRED_MAX);
        let waiting = self.backlog.refusals(&send.name).await;
        let mut deferred = Vec::new();
        for to in &send.to {
            let lacks =
                |message: &&Message| partial.get(&message.identity()).is_none_or(|(_, done)| !done.contains(to));
            let lacking: Vec<&Message> = messages.iter().copied().filter(lacks).collect();
            if lacking.is_empty() {
                continue;
            }
            let mail = compose(send, &lacking);
            if let Some((refusal, _)) = waiting.get(to) {
                deferred.push(Deferred { to: to.clone(), mail, refusal: refusal.clone() });
                continue;
            }
            match submit(send, to, &mail).await {
                Ok(()) => {
                    refused.remove(to);
                    for message in lacking {
                        partial
                            .entry(message.identity())
                            .or_insert((Instant::now(), BTreeSet::new()))
                            .1
                            .insert(to.clone());
                    }
                }
                Err(Failure::Server(why)) => return Err(MailError::Server(why)),
                Err(Failure::Address { why, is_permanent }) => {
                    if !is_permanent {
                        deferred.push(Deferred { to: to.clone(), mail, refusal: why.clone() });
                    }
                    refused.insert(to.clone(), why);
                }
            }
        }
        let ages: Option<Vec<Duration>> =
            messages.iter().map(|it| Some(partial.get(&it.identity())?.0.elapsed())).collect();
        let is_deferred = deferred.iter().any(|it| !waiting.contains_key(&it.to));
        if ages.is_none_or(|ages| is_deferred && ages.iter().all(|age| *age < DEFERRED_MAX)) {
            return Err(MailError::Addresses(self.refusals(send, refused).await));
        }
        self.backlog.push(&send.name, deferred).await.map_err(MailError::Backlog)?;
        for message in messages {
            partial.remove(&message.identity());
        }
        Ok(())
    }

    /// Sends each address its backlog in order, until a mail is refused. Returns true if any mail was sent.
    pub(crate) async fn send_deferred(&self, send: &SendConfig) -> bool {
        let refused = &mut self.progress.lock().await.refused;
        let mut has_sent = false;
        for to in &send.to {
            while let Some(mail) = self.backlog.front(&send.name, to).await {
                match submit(send, to, &mail).await {
                    Ok(()) => {
                        refused.remove(to);
                        has_sent = true;
                    }
                    Err(Failure::Address { why, is_permanent: true }) => {
                        warn!(to = send.name, address = to, err = %why, "deferred mail is dropped: permanently refused");
                        refused.insert(to.clone(), why);
                    }
                    Err(Failure::Address { why, .. } | Failure::Server(why)) => {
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
        let refused = &self.progress.lock().await.refused;
        let refusals = self.refusals(send, refused).await;
        if refusals.0.is_empty() { Ok(()) } else { Err(refusals) }
    }

    /// The addresses that are in `refused` or have a backlog.
    async fn refusals(&self, send: &SendConfig, refused: &BTreeMap<String, String>) -> RefusedAddresses {
        let mut refusals = refused.clone();
        for (to, (why, dropped)) in self.backlog.refusals(&send.name).await {
            let why = if dropped > 0 { format!("{why} (its backlog is full; mails dropped: {dropped})") } else { why };
            refusals.insert(to, why);
        }
        RefusedAddresses(refusals)
    }
}

#[cfg(test)]
impl Mailer {
    /// Simulates that [`DEFERRED_MAX`] has passed.
    pub(super) async fn outlast_greylisting(&self) {
        self.progress.lock().await.partial.values_mut().for_each(|(since, _)| *since -= DEFERRED_MAX);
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
    backlog.reassign(successor).await;
    backlog.flush().await;
}

fn compose(send: &SendConfig, messages: &[&Message]) -> Mail {
    let mut lines: Vec<String> = messages.iter().map(|message| line(send.kind, message)).collect();
    if messages[0].link.is_none() {
        lines.extend(messages[0].fields["page"].as_str().map(str::to_owned));
    }
    Mail::new(and_more(&messages[0].text, messages), lines.join("\n"))
}
