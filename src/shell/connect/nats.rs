//! Publishes by NATS' text protocol: <https://docs.nats.io/reference/nats-protocol/nats-protocol>.
//!
//! A stream answers each message that it has taken. Where no stream takes a subject nobody answers, and a message has arrived once
//! the server has read it: it answers a `PING` after all that came before. So a subject that nobody answers for is asked about once.

mod reply;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;

use crate::connect::login::Login;
use sensorctl_runtime::entropy;

use reply::ServerReply;
use wire::Wire;

/// How long a server may take to let a client in, and to take what is published at a time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// A stream that answers within this time need not be asked about.
const QUICK_ACK: Duration = Duration::from_millis(250);
/// Messages that may wait for their answers.
const IN_FLIGHT: usize = 500;
/// Where JetStream says which streams take a subject.
const STREAMS: &str = "$JS.API.STREAM.NAMES";
/// The status of an answer that nobody gives, since nobody listens.
const NOBODY: u16 = 503;
/// JetStream's errors if it is off, for all or for this client.
const OFF: [u32; 2] = [10_039, 10_076];
/// The class of errors that stay: the message itself is wrong.
const WRONG: u16 = 400;

/// Where a server is.
#[derive(Clone, Debug)]
pub struct Server {
    /// Its name or address.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// Whether it must speak TLS.
    pub is_secure: bool,
    /// The authority that vouches for it, if this machine does not know it.
    pub ca_file: Option<PathBuf>,
}

/// What is published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The subject to publish on.
    pub subject: String,
    /// A text by which streams know a message that comes again.
    pub id: String,
    /// The body of the message.
    pub payload: String,
}

/// Why messages were not taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PublishError {
    /// They may be another time. At this place is the first without an answer. The connection is of no more use.
    Later(String, usize),
    /// At least one of them never will be.
    Refused(String),
}

/// A connection that stands.
pub struct Link {
    wire: Wire,
    /// With what subjects begin on which others answer.
    inbox: String,
    /// The number of the next answer.
    number: u64,
    max_payload: usize,
    /// Subjects that no stream takes.
    plain: BTreeSet<String>,
}

/// What may come of a request. A stream has taken a message, or takes a subject; or there is an error.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Answer {
    error: Option<Objection>,
    stream: Option<String>,
    streams: Option<Vec<String>>,
}

#[derive(Debug, Deserialize)]
struct Objection {
    code: u16,
    #[serde(default)]
    err_code: u32,
    #[serde(default)]
    description: String,
}

/// What is known of messages that were published together.
#[derive(Default)]
struct Round<'a> {
    /// Subjects of those without an answer, by its number.
    silent: BTreeMap<u64, &'a str>,
    /// Subjects that nobody listens to.
    unheard: BTreeSet<&'a str>,
    /// Why the first of those was refused that will never be taken.
    refused: Option<String>,
}

impl Link {
    /// Connects as `name`.
    ///
    /// # Errors
    /// Why there is no connection.
    pub async fn open(server: &Server, login: &Login, name: &str) -> Result<Self, String> {
        let opened = timeout(CONNECT_TIMEOUT, Self::enter(server, login, name)).await;
        opened.map_err(|_| format!("no answer in {} s", CONNECT_TIMEOUT.as_secs()))?
    }

    async fn enter(server: &Server, login: &Login, name: &str) -> Result<Self, String> {
        let mut wire = Wire::open(server).await?;
        let ServerReply::Info(info) = wire.hear().await? else {
            return Err("the server does not say what it is".to_owned());
        };
        if !info.headers {
            return Err("the server is too old; it takes no headers before version 2.2".to_owned());
        }
        if server.is_secure && !info.tls_required && !info.tls_available {
            return Err("the server speaks no TLS".to_owned());
        }
        let is_secure = server.is_secure || info.tls_required;
        if is_secure {
            wire = wire.secured(server).await?;
        }
        let mut hello = json!({
            "verbose": false, "pedantic": false, "tls_required": is_secure, "protocol": 1, "headers": true,
            "no_responders": true, "name": name, "lang": "rust", "version": env!("CARGO_PKG_VERSION"),
        });
        match login {
            Login::Nobody => {}
            Login::User(user, password) => (hello["user"], hello["pass"]) = (json!(user), json!(password)),
            Login::Token(token) => hello["auth_token"] = json!(token),
        }
        let inbox = format!("_INBOX.{:032x}", entropy::bits());
        wire.write(&format!("CONNECT {hello}\r\nSUB {inbox}.* 1\r\n")).await?;
        let mut link = Self { wire, inbox, number: 0, max_payload: info.max_payload, plain: BTreeSet::new() };
        link.ping().await?;
        Ok(link)
    }

    /// Asks whether the server is there.
    ///
    /// # Errors
    /// If it is not, or does not agree with what was said before.
    pub async fn ping(&mut self) -> Result<(), String> {
        let pong = async {
            self.wire.write("PING\r\n").await?;
            while let Some((_, answer)) = self.answer().await? {
                if answer.is_some_and(|answer| answer.stream.is_some()) {
                    // A stream has been made since the last messages.
                    self.plain.clear();
                }
            }
            Ok(())
        };
        timeout(CONNECT_TIMEOUT, pong).await.map_err(|_| format!("no answer in {} s", CONNECT_TIMEOUT.as_secs()))?
    }

    /// Publishes messages in their order, and waits until they are taken.
    ///
    /// # Errors
    /// If a message was not accepted.
    pub async fn publish(&mut self, messages: &[Message]) -> Result<(), PublishError> {
        let is_long = |message: &&Message| head(message).len() + message.payload.len() > self.max_payload;
        if let Some(message) = messages.iter().find(is_long) {
            let why = format!("a message on {} is longer than the server's max_payload", message.subject);
            return Err(PublishError::Refused(why));
        }
        for (part, place) in messages.chunks(IN_FLIGHT).zip((0..).step_by(IN_FLIGHT)) {
            let (mut round, first) = (Round::default(), self.number + 1);
            let published = timeout(ANSWER_TIMEOUT, self.publish_part(part, &mut round)).await;
            if let Err(why) = published.unwrap_or_else(|_| Err(format!("no answer in {} s", ANSWER_TIMEOUT.as_secs())))
            {
                let open = round.silent.keys().next().map_or(0, |number| number - first);
                return Err(PublishError::Later(why, place + open as usize));
            }
            if let Some(why) = round.refused {
                return Err(PublishError::Refused(why));
            }
        }
        Ok(())
    }

    /// Publishes messages at once.
    async fn publish_part<'a>(&mut self, messages: &'a [Message], round: &mut Round<'a>) -> Result<(), String> {
        let mut text = String::new();
        for message in messages {
            let (to, head) = (self.answer_to(), head(message));
            let (subject, whole) = (&message.subject, head.len() + message.payload.len());
            let _ = write!(text, "HPUB {subject} {to} {} {whole}\r\n{head}{}\r\n", head.len(), message.payload);
            round.silent.insert(self.number, subject);
        }
        self.wire.write(&format!("{text}PING\r\n")).await?;
        while let Some((number, answer)) = self.answer().await? {
            self.note(round, number, answer)?;
        }
        while round.silent.values().any(|subject| !self.plain.contains(*subject)) {
            let Ok(answer) = timeout(QUICK_ACK, self.answer()).await else { break };
            let Some((number, answer)) = answer? else { continue };
            self.note(round, number, answer)?;
        }
        self.ask_streams(round).await?;
        round.silent.retain(|_, subject| !self.plain.contains(*subject));
        if let Some(subject) = round.unheard.iter().find(|subject| !self.plain.contains(**subject)) {
            return Err(format!("the stream that takes {subject} does not answer; its cluster may lack a leader"));
        }
        while !round.silent.is_empty() {
            let Some((number, answer)) = self.answer().await? else { continue };
            self.note(round, number, answer)?;
        }
        Ok(())
    }

    /// Finds out which of those subjects no stream takes that nobody has answered for.
    async fn ask_streams(&mut self, round: &mut Round<'_>) -> Result<(), String> {
        let open = round.silent.values().chain(&round.unheard).copied();
        let open: BTreeSet<&str> = open.filter(|subject| !self.plain.contains(*subject)).collect();
        let (mut asked, mut text) = (BTreeMap::new(), String::new());
        for subject in open {
            let (to, question) = (self.answer_to(), json!({"subject": subject}).to_string());
            let _ = write!(text, "PUB {STREAMS} {to} {}\r\n{question}\r\n", question.len());
            asked.insert(self.number, subject);
        }
        self.wire.write(&text).await?;
        while !asked.is_empty() {
            let Some((number, answer)) = self.answer().await.map_err(allowed)? else { continue };
            let Some(subject) = asked.remove(&number) else {
                self.note(round, number, answer)?;
                continue;
            };
            let is_plain = match answer {
                None => true,
                Some(Answer { error: Some(error), .. }) if OFF.contains(&error.err_code) => true,
                Some(Answer { error: Some(error), .. }) => {
                    return Err(format!("JetStream says: {}", error.description));
                }
                Some(answer) => answer.streams.is_none_or(|streams| streams.is_empty()),
            };
            if is_plain {
                self.plain.insert(subject.to_owned());
            }
        }
        Ok(())
    }

    /// Notes an answer to a message; `None` if nobody listens.
    fn note(&mut self, round: &mut Round<'_>, number: u64, answer: Option<Answer>) -> Result<(), String> {
        match answer {
            None => round.unheard.extend(round.silent.remove(&number)),
            Some(Answer { error: Some(error), .. }) if error.code == WRONG => {
                round.silent.remove(&number);
                round.refused.get_or_insert(format!("its stream says: {}", error.description));
            }
            Some(Answer { error: Some(error), .. }) => return Err(format!("its stream says: {}", error.description)),
            Some(Answer { stream: Some(_), .. }) => {
                if round.silent.remove(&number).is_none_or(|subject| self.plain.contains(subject)) {
                    // A stream has been made since.
                    self.plain.clear();
                }
            }
            // Somebody else who listens has answered.
            Some(_) => {}
        }
        Ok(())
    }

    /// The subject of the next answer.
    fn answer_to(&mut self) -> String {
        self.number += 1;
        format!("{}.{}", self.inbox, self.number)
    }

    /// The next answer and its number, or `None` once the server has read all before a `PING`.
    async fn answer(&mut self) -> Result<Option<(u64, Option<Answer>)>, String> {
        loop {
            let (subject, status, payload) = match self.wire.hear().await? {
                ServerReply::Pong => return Ok(None),
                ServerReply::Message { subject, status, payload } => (subject, status, payload),
                _ => continue,
            };
            let number = subject.rsplit('.').next().and_then(|number| number.parse().ok());
            let Some(number) = number else { continue };
            let answer = (status != Some(NOBODY)).then(|| serde_json::from_slice(&payload).unwrap_or_default());
            return Ok(Some((number, answer)));
        }
    }
}

/// Tells somebody who may not ask about streams why he should.
fn allowed(why: String) -> String {
    match why.contains(STREAMS) {
        true => format!("{why}; allow it, so that nothing is lost while a stream has no leader"),
        false => why,
    }
}

/// The headers of a message.
fn head(message: &Message) -> String {
    format!("NATS/1.0\r\nNats-Msg-Id: {}\r\n\r\n", message.id)
}

#[cfg(test)]
mod tests;
