//! Sends messages as e-mail, to each address in a transaction of its own.
//!
//! Invariant: an address that is refused keeps the mail from no other, and makes no other get it twice.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use lettre::address::Envelope;
use lettre::message::{Mailbox, SinglePart};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, CertificateStore, Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{SmtpTransport, Transport as _};
use reqwest::Url;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::alarms::message::{Message, one_line};
use crate::alarms::services::{and_more, line};
use crate::config::SendConfig;
use crate::config::receivers::read_secret;
use crate::tls::ca_file;
use sensorctl_runtime::{entropy, task};

/// Once another address has a message, the notification stays due this long for one that is refused for now, which outlasts
/// greylisting. The end of the alarm waits meanwhile. Then the mail joins that address's backlog.
const DEFERRED_MAX: Duration = Duration::from_secs(15 * 60);
/// Mails in the backlog of one address. Beyond that the oldest are dropped.
const BACKLOG_MAX: usize = 1024;
/// Replies that are about the server or the login, and not about an address (RFC 5321, 4.2.3; RFC 4954, 6).
const SERVER_REPLIES: [&str; 5] = ["421", "454", "530", "534", "535"];

/// The mail of one receiver.
#[derive(Default)]
pub(super) struct Mailer(Mutex<Progress>);

#[derive(Default)]
struct Progress {
    /// The messages that some addresses have and others lack: since when, and who has them.
    partial: BTreeMap<String, (Instant, BTreeSet<String>)>,
    /// The addresses whose last mail was refused, and why.
    refused: BTreeMap<String, String>,
    /// The mails that wait for each address, oldest first. None is empty.
    backlogs: BTreeMap<String, VecDeque<lettre::Message>>,
}

enum Failure {
    /// No address would get the mail.
    Server(String),
    Address {
        why: String,
        is_permanent: bool,
    },
}

impl Mailer {
    /// Sends each address one mail with those of the messages that it lacks.
    ///
    /// # Errors
    /// If nobody has them, or an address is worth another attempt.
    pub async fn send(&self, send: &SendConfig, messages: &[&Message]) -> Result<(), String> {
        self.send_deferred(send).await;
        let Progress { partial, refused, backlogs } = &mut *self.0.lock().await;
        partial.retain(|_, (since, _)| since.elapsed() < 4 * DEFERRED_MAX);
        let mut deferred = Vec::new();
        for to in &send.to {
            let lacks =
                |message: &&Message| partial.get(&message.identity()).is_none_or(|(_, done)| !done.contains(to));
            let lacking: Vec<&Message> = messages.iter().copied().filter(lacks).collect();
            if lacking.is_empty() {
                continue;
            }
            let mail = mail(send, to, &lacking)?;
            if backlogs.contains_key(to) {
                deferred.push((to, mail));
                continue;
            }
            match submit(send, mail.clone()).await {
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
                Err(Failure::Server(why)) => return Err(why),
                Err(Failure::Address { why, is_permanent }) => {
                    if !is_permanent {
                        deferred.push((to, mail));
                    }
                    refused.insert(to.clone(), why);
                }
            }
        }
        let ages: Option<Vec<Duration>> =
            messages.iter().map(|it| Some(partial.get(&it.identity())?.0.elapsed())).collect();
        let is_deferred = deferred.iter().any(|(to, _)| !backlogs.contains_key(*to));
        if ages.is_none_or(|ages| is_deferred && ages.iter().all(|age| *age < DEFERRED_MAX)) {
            return Err(describe(refused));
        }
        for (to, mail) in deferred {
            let backlog = backlogs.entry(to.clone()).or_default();
            backlog.drain(..backlog.len().saturating_sub(BACKLOG_MAX - 1));
            backlog.push_back(mail);
        }
        for message in messages {
            partial.remove(&message.identity());
        }
        Ok(())
    }

    /// Sends each backlog in order, as far as its address takes it. Returns true if any mail was sent.
    pub async fn send_deferred(&self, send: &SendConfig) -> bool {
        let Progress { refused, backlogs, .. } = &mut *self.0.lock().await;
        let mut has_sent = false;
        for (to, backlog) in backlogs.iter_mut() {
            while let Some(mail) = backlog.front() {
                match submit(send, mail.clone()).await {
                    Ok(()) => {
                        refused.remove(to);
                        has_sent = true;
                    }
                    Err(Failure::Address { why, is_permanent: true }) => {
                        refused.insert(to.clone(), why);
                    }
                    Err(Failure::Address { why, .. } | Failure::Server(why)) => {
                        refused.insert(to.clone(), why);
                        break;
                    }
                }
                backlog.pop_front();
            }
        }
        backlogs.retain(|_, backlog| !backlog.is_empty());
        has_sent
    }

    /// Checks that all addresses got their last mail.
    ///
    /// # Errors
    /// Those that did not, and why.
    pub async fn check_addresses(&self) -> Result<(), String> {
        let refused = &self.0.lock().await.refused;
        if refused.is_empty() { Ok(()) } else { Err(describe(refused)) }
    }
}

#[cfg(test)]
impl Mailer {
    /// As if [`DEFERRED_MAX`] had passed.
    pub async fn outlast_greylisting(&self) {
        self.0.lock().await.partial.values_mut().for_each(|(since, _)| *since -= DEFERRED_MAX);
    }
}

fn describe(refused: &BTreeMap<String, String>) -> String {
    refused.iter().map(|(to, why)| format!("{to}: {why}")).collect::<Vec<_>>().join("; ")
}

async fn submit(send: &SendConfig, mail: lettre::Message) -> Result<(), Failure> {
    let send = send.clone();
    let sending = task::spawn_blocking(move || {
        let Err(error) = transport(&send).map_err(Failure::Server)?.send(&mail) else { return Ok(()) };
        let why = one_line(&format!("the mail server {}: {error}", send.server));
        if error.status().is_none_or(|code| SERVER_REPLIES.contains(&code.to_string().as_str())) {
            return Err(Failure::Server(why));
        }
        Err(Failure::Address { why, is_permanent: error.is_permanent() })
    });
    sending.await.map_err(|error| Failure::Server(error.to_string()))?
}

/// The mail for one address. Its header names all, so that people see who else knows.
fn mail(send: &SendConfig, to: &str, messages: &[&Message]) -> Result<lettre::Message, String> {
    let from = mailbox(&send.from)?;
    let envelope =
        Envelope::new(Some(from.email.clone()), vec![mailbox(to)?.email]).map_err(|error| error.to_string())?;
    let id = format!("<{:032x}@{}>", entropy::bits(), own_domain(send)?);
    let subject = and_more(&messages[0].text, messages);
    let mut mail = lettre::Message::builder().envelope(envelope).from(from).subject(subject).message_id(Some(id));
    for to in &send.to {
        mail = mail.to(mailbox(to)?);
    }
    let mut lines: Vec<String> = messages.iter().map(|message| line(send.kind, message)).collect();
    if messages[0].link.is_none() {
        lines.extend(messages[0].fields["page"].as_str().map(str::to_owned));
    }
    mail.singlepart(SinglePart::plain(lines.join("\n"))).map_err(|error| error.to_string())
}

fn mailbox(text: &str) -> Result<Mailbox, String> {
    text.parse().map_err(|error| format!("{text:?} is no e-mail address: {error}"))
}

/// The sender's domain in ASCII, for the greeting and the `Message-ID`. A gateway seldom has a name that others can resolve.
fn own_domain(send: &SendConfig) -> Result<String, String> {
    let address = mailbox(&send.from)?.email;
    let url = format!("http://{}", address.domain()).parse::<Url>().ok();
    Ok(url.as_ref().and_then(Url::domain).unwrap_or(address.domain()).to_owned())
}

fn transport(send: &SendConfig) -> Result<SmtpTransport, String> {
    let url: Url = send.server.parse().map_err(|_| "the server is no address".to_owned())?;
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let (port, tls) = match url.scheme() {
        "smtps" => (465, Tls::Wrapper(tls(host, &send.ca_file)?)),
        "smtp+plain" => (25, Tls::None),
        _ => (587, Tls::Required(tls(host, &send.ca_file)?)),
    };
    // The host is named, and the next step sets TLS.
    let mut builder = SmtpTransport::builder_dangerous(host).tls(tls).port(url.port().unwrap_or(port));
    if !send.user.is_empty() {
        builder = builder.credentials(Credentials::new(send.user.clone(), read_secret(&send.password_file)?));
    }
    Ok(builder.hello_name(ClientId::Domain(own_domain(send)?)).timeout(Some(send.attempt_timeout())).build())
}

/// Trusts the authorities of a file, or without one those of this machine.
fn tls(host: &str, authorities: &str) -> Result<TlsParameters, String> {
    let mut builder = TlsParameters::builder(host.to_owned());
    if !authorities.is_empty() {
        builder = builder.certificate_store(CertificateStore::None);
        for der in ca_file::read(authorities.as_ref())? {
            builder =
                builder.add_root_certificate(Certificate::from_der(der.to_vec()).map_err(|error| error.to_string())?);
        }
    }
    builder.build().map_err(|error| error.to_string())
}
