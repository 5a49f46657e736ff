//! Publishes to NATS by `async-nats`, and learns what became of each message.
//!
//! A stream acknowledges each message that it stores. Subjects without a stream get no acknowledgement: their messages
//! count as delivered once the server answers a later stream lookup for that subject.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_nats::connection::State;
use async_nats::{Client, ConnectOptions, Event, HeaderMap, ServerError, StatusCode, Subscriber};
use futures_util::StreamExt as _;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::connect::login::Login;
use crate::tls::ca_file::{TrustError, explain};
use crate::tls::verifier::client_config;
use sensorctl_config::credentials::SecretError;

/// Timeouts for connecting, and for publishing one batch.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// An acknowledgement within this time makes the stream lookup unnecessary.
const QUICK_ACK: Duration = Duration::from_millis(250);
/// Maximum messages awaiting a reply. The client library buffers 128 server errors and drops further ones.
const IN_FLIGHT: usize = 100;
/// Bytes of the headers of a message, without its id.
const HEAD_BYTES: usize = 27;
/// The JetStream API subject for looking up the streams of a subject.
const STREAMS: &str = "$JS.API.STREAM.NAMES";
/// JetStream's errors if it is off, for all or for this client.
const OFF: [u32; 2] = [10_039, 10_076];
/// The class of permanent errors: the message itself is invalid.
const BAD_REQUEST: u16 = 400;

/// Where a server is.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    /// Its name or address.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// Whether it must speak TLS.
    pub is_secure: bool,
    /// The server's CA certificate, if it is not in the system's trust store.
    pub ca_file: Option<PathBuf>,
}

/// What is published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Message {
    /// The subject to publish on.
    pub subject: String,
    /// The id by which streams deduplicate messages.
    pub id: String,
    /// The body of the message.
    pub payload: String,
}

/// A temporary failure, with the index of the first unacknowledged message. The connection is unusable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PublishError(pub String, pub usize);

/// What is known of the streams behind a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Streams {
    /// No stream has responded yet.
    #[default]
    Unknown,
    /// A stream exists, so a missing response means that JetStream is down.
    Expected,
    /// No acknowledgements are awaited.
    Ignored,
}

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error(transparent)]
    UnreadableCredentials(#[from] SecretError),
    #[error("credentials_file is invalid: {0}")]
    InvalidCredentials(std::io::Error),
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error("{}", explain(.0))]
    Server(async_nats::ConnectError),
    #[error(transparent)]
    Subscribe(#[from] async_nats::SubscribeError),
}

/// Why a round of messages has to be published again.
#[derive(Debug, thiserror::Error)]
enum RoundError {
    #[error(transparent)]
    Publish(#[from] async_nats::PublishError),
    #[error("the server has closed the connection")]
    Closed,
    #[error("no answer in {} s; if its stream has no_ack, set stream = false", ANSWER_TIMEOUT.as_secs())]
    Timeout,
    #[error("the stream that takes {subject} does not answer; its cluster may lack a leader")]
    StreamSilent { subject: String },
    #[error("its stream says: {0}")]
    Stream(String),
    #[error(
        "JetStream does not answer, as behind a leaf node that has lost its hub; \
         if there is no stream any more, set stream = false"
    )]
    JetStreamSilent,
    #[error("JetStream says: {description}")]
    JetStream { description: String },
    #[error("the server says: {why}; grant this permission, so that nothing is lost while a stream has no leader")]
    LookupDenied { why: String },
    #[error("the server says: {0}")]
    Server(String),
}

/// An open connection.
pub(crate) struct Link {
    client: Client,
    answers: Subscriber,
    /// Errors from the server.
    errors: mpsc::UnboundedReceiver<String>,
    /// The prefix of reply subjects.
    inbox: String,
    /// The number of the next answer.
    number: u64,
    pub(crate) streams: Streams,
    /// Subjects that no stream takes.
    plain: BTreeSet<String>,
}

/// A reply: a stream's acknowledgement, the result of a stream lookup, or an error.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Answer {
    error: Option<JetStreamError>,
    stream: Option<String>,
    streams: Option<Vec<String>>,
}

#[derive(Debug, Deserialize)]
struct JetStreamError {
    code: u16,
    #[serde(default)]
    err_code: u32,
    #[serde(default)]
    description: String,
}

/// What is known of messages that were published together.
#[derive(Default)]
struct Round<'a> {
    /// Subjects of unacknowledged messages, by reply number.
    unacked: BTreeMap<u64, &'a str>,
    /// Subjects without subscribers.
    no_responders: BTreeSet<&'a str>,
    /// Subjects of stream lookups, by reply number.
    requests: BTreeMap<u64, &'a str>,
    /// The reason for each permanently rejected message.
    refused: Vec<String>,
}

impl Link {
    /// Connects as `name` to one of several servers. `credentials` is the text of a credentials file.
    pub(crate) async fn open(
        servers: &[Server],
        login: &Login,
        credentials: Option<&str>,
        name: &str,
    ) -> Result<Self, ConnectError> {
        let (error_sender, errors) = mpsc::unbounded_channel();
        let on_event = move |event| {
            if let Event::ServerError(ServerError::Other(why)) = event {
                let _ = error_sender.send(why);
            }
            std::future::ready(())
        };

        // Passwords go to the servers of the configuration, and to no others.
        let options = ConnectOptions::new().name(name).ignore_discovered_servers().max_reconnects(servers.len());
        let mut options = options.connection_timeout(CONNECT_TIMEOUT).event_callback(on_event);
        if let Some(secure) = servers.iter().find(|server| server.is_secure) {
            options = options.require_tls(true).tls_client_config(client_config(secure.ca_file.as_deref())?);
        }
        options = match (credentials, login.clone()) {
            (Some(text), _) => options.credentials(text).map_err(ConnectError::InvalidCredentials)?,
            (None, Login::Nobody) => options,
            (None, Login::User(user, password)) => options.user_and_password(user, password),
            (None, Login::Token(token)) => options.token(token),
        };

        let mut addrs = Vec::new();
        for Server { host, port, .. } in servers {
            addrs.push(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") });
        }
        let client = options.connect(addrs).await.map_err(ConnectError::Server)?;

        let inbox = client.new_inbox();
        let answers = client.subscribe(format!("{inbox}.*")).await?;
        Ok(Self { client, answers, errors, inbox, number: 0, streams: Streams::Unknown, plain: BTreeSet::new() })
    }

    /// Checks that the connection is still open.
    ///
    /// # Errors
    /// If the connection broke. Earlier messages may be lost, even if the client has reconnected.
    pub(crate) async fn ping(&mut self) -> Result<(), String> {
        self.check_connected().map_err(|error| error.to_string())
    }

    fn check_connected(&self) -> Result<(), RoundError> {
        let is_first = self.client.statistics().connects.load(Ordering::Relaxed) <= 1;
        if is_first && self.client.connection_state() == State::Connected { Ok(()) } else { Err(RoundError::Closed) }
    }

    /// Publishes messages in order, and waits until they are accepted. Returns the reason for each permanently rejected message.
    pub(crate) async fn publish(&mut self, messages: &[Message]) -> Result<Vec<String>, PublishError> {
        let mut refused = Vec::new();
        for (part, index) in messages.chunks(IN_FLIGHT).zip((0..).step_by(IN_FLIGHT)) {
            let mut round = Round::default();
            let first = self.number + 1;
            let published = timeout(ANSWER_TIMEOUT, self.publish_part(part, &mut round)).await;

            if let Err(error) = published.unwrap_or(Err(RoundError::Timeout)) {
                let open = round.unacked.keys().next().map_or(0, |number| number - first);
                return Err(PublishError(error.to_string(), index + open as usize));
            }
            refused.append(&mut round.refused);
        }
        Ok(refused)
    }

    async fn publish_part<'a>(&mut self, messages: &'a [Message], round: &mut Round<'a>) -> Result<(), RoundError> {
        for Message { subject, id, payload } in messages {
            let to = self.next_reply_subject();
            if HEAD_BYTES + id.len() + payload.len() > self.client.max_payload() {
                round.refused.push(format!("a message on {subject} is longer than the server's max_payload"));
                continue;
            }
            let mut headers = HeaderMap::new();
            headers.insert("Nats-Msg-Id", id.as_str());
            let published =
                self.client.publish_with_reply_and_headers(subject.clone(), to, headers, payload.clone().into());
            published.await?;
            round.unacked.insert(self.number, subject);
        }

        while round.unacked.values().any(|subject| !self.plain.contains(*subject)) {
            let Ok(received) = timeout(QUICK_ACK, self.receive(round)).await else { break };
            received?;
        }

        // Only subjects with a stream are acknowledged, so do not wait for the others.
        self.look_up_streams(round).await?;
        round.unacked.retain(|_, subject| !self.plain.contains(*subject));
        if let Some(subject) = round.no_responders.iter().find(|subject| !self.plain.contains(**subject)) {
            return Err(RoundError::StreamSilent { subject: (*subject).to_owned() });
        }

        while !round.unacked.is_empty() {
            self.receive(round).await?;
        }
        self.check_connected()
    }

    /// Looks up which unacknowledged subjects have no stream. At least one lookup is always sent: its reply proves that
    /// the server has read all messages.
    async fn look_up_streams(&mut self, round: &mut Round<'_>) -> Result<(), RoundError> {
        let unanswered = || round.unacked.values().chain(&round.no_responders).copied();
        let unknown = unanswered().filter(|subject| !self.plain.contains(*subject));
        for subject in unknown.chain(unanswered().take(1)).collect::<BTreeSet<&str>>() {
            let to = self.next_reply_subject();
            let request = json!({"subject": subject}).to_string();
            self.client.publish_with_reply(STREAMS, to, request.into()).await?;
            round.requests.insert(self.number, subject);
        }

        while !round.requests.is_empty() {
            self.receive(round).await?;
        }

        // Server errors are forwarded by another task, so let it run first.
        tokio::task::yield_now().await;
        std::iter::from_fn(|| self.errors.try_recv().ok()).try_for_each(|why| on_error(round, why))
    }

    /// Notes the next answer or error.
    async fn receive(&mut self, round: &mut Round<'_>) -> Result<(), RoundError> {
        let message = tokio::select! {
            Some(why) = self.errors.recv() => return on_error(round, why),
            message = self.answers.next() => message.ok_or(RoundError::Closed)?,
        };
        let Some(number) = message.subject.rsplit('.').next().and_then(|number| number.parse().ok()) else {
            return Ok(());
        };

        let has_responder = message.status != Some(StatusCode::NO_RESPONDERS);
        let answer = has_responder.then(|| serde_json::from_slice::<Answer>(&message.payload).unwrap_or_default());
        if let Some(subject) = round.requests.remove(&number) {
            return self.on_streams(subject, answer);
        }

        match answer {
            None => round.no_responders.extend(round.unacked.remove(&number)),
            Some(Answer { error: Some(error), .. }) if error.code == BAD_REQUEST => {
                if round.unacked.remove(&number).is_some() {
                    round.refused.push(format!("its stream says: {}", error.description));
                }
            }
            Some(Answer { error: Some(error), .. }) => return Err(RoundError::Stream(error.description)),
            Some(Answer { stream: Some(_), .. }) if self.streams != Streams::Ignored => {
                self.streams = Streams::Expected;
                if round.unacked.remove(&number).is_none_or(|subject| self.plain.contains(subject)) {
                    // A stream has been created since the last lookup, so the cached subjects are outdated.
                    self.plain.clear();
                }
            }
            Some(Answer { stream: Some(_), .. }) => drop(round.unacked.remove(&number)),
            // Another subscriber has replied.
            Some(_) => {}
        }
        Ok(())
    }

    /// Handles the result of a stream lookup; `None` if JetStream is absent.
    fn on_streams(&mut self, subject: &str, answer: Option<Answer>) -> Result<(), RoundError> {
        let is_off =
            answer.as_ref().and_then(|answer| answer.error.as_ref()).is_some_and(|error| OFF.contains(&error.err_code));
        let answer = if is_off { None } else { answer };

        let is_plain = match (answer, self.streams) {
            (_, Streams::Ignored) | (None, Streams::Unknown) => true,
            (None, Streams::Expected) => {
                return Err(RoundError::JetStreamSilent);
            }
            (Some(Answer { error: Some(error), .. }), _) => {
                return Err(RoundError::JetStream { description: error.description });
            }
            (Some(answer), _) => answer.streams.is_none_or(|streams| streams.is_empty()),
        };

        if is_plain {
            self.plain.insert(subject.to_owned())
        } else {
            self.plain.remove(subject)
        };
        Ok(())
    }

    /// The subject of the next answer.
    fn next_reply_subject(&mut self) -> String {
        self.number += 1;
        format!("{}.{}", self.inbox, self.number)
    }
}

/// Handles a server error. A forbidden subject fails only its own messages.
fn on_error(round: &mut Round<'_>, why: String) -> Result<(), RoundError> {
    // The protocol reports a denied subject only in the text of `-ERR`.
    let is_denied = why.to_lowercase().contains("violation for publish");
    let denied_subject = if is_denied { why.split('"').nth(1) } else { None };
    match denied_subject {
        Some(STREAMS) => Err(RoundError::LookupDenied { why }),
        Some(denied) => {
            let denied = round.unacked.extract_if(.., |_, subject| *subject == denied);
            round.refused.extend(denied.map(|_| format!("the server says: {why}")));
            Ok(())
        }
        None => Err(RoundError::Server(why)),
    }
}

#[cfg(test)]
mod tests;
