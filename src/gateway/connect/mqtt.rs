//! Speaks MQTT 3.1.1 with a broker.
//!
//! A [`Link`] starts a clean session on each connection: a restarted broker may have lost its state, and a message in
//! flight when a connection broke may be lost. Callers therefore republish everything after reconnecting. Sources use a
//! `Subscriber`, whose session the broker may persist.

mod subscriber;

use std::io;
use std::time::Duration;

use rumqttc::{
    AsyncClient, ClientError, ConnectReturnCode, Event, EventLoop, LastWill, MqttOptions, Packet, PublishOptions, QoS,
    Transport,
};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::tls::ca_file::{TrustError, explain};
use crate::tls::verifier::client_config;
use sensorctl_api::text::{cause, chain};
use sensorctl_config::credentials::{SecretError, SecretFormat};
use sensorctl_config::mqtt::Broker;
use sensorctl_runtime::task;

pub(crate) use subscriber::{Incoming, Receipt, Subscriber};

/// A broker detects a silently lost gateway after 1.5 times this interval.
const KEEP_ALIVE_S: u16 = 5;
/// How long a broker may take to answer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Largest message that is sent, or that a sensor may send, in bytes.
pub(crate) const MESSAGE_BYTES_MAX: usize = 256 << 10;
/// Maximum incoming message size; a larger message ends the connection. Bridges list all devices in one message.
const INCOMING_BYTES_MAX: usize = 8 << 20;
/// Messages that may wait to be sent.
const OUTBOX: usize = 64;

/// A received message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IncomingMessage {
    /// Where it was published.
    pub topic: String,
    /// The body of the message.
    pub payload: Vec<u8>,
    /// True if it is a retained message.
    pub is_retained: bool,
}

/// An open connection. Dropping it closes it, and the broker publishes the will.
pub(crate) struct Link {
    client: AsyncClient,
    incoming: mpsc::Receiver<IncomingMessage>,
    /// Changes whenever the broker answers a subscription.
    subscribed: watch::Receiver<()>,
    task: JoinHandle<String>,
}

/// The topic and payload of the retained last-will message.
pub(crate) type Will<'a> = (&'a str, &'a str);

impl Link {
    /// Connects as `id`. Up to `inbox` messages may wait to be read; then the connection waits too.
    pub(crate) async fn open(broker: &Broker, id: &str, will: Option<Will<'_>>, inbox: usize) -> Result<Self, String> {
        let mut options = options(broker, id).map_err(|error| error.to_string())?;
        if let Some((topic, payload)) = will {
            options.set_last_will(LastWill::new(topic, payload, QoS::AtLeastOnce, true));
        }
        let (client, events, _) = connect(options).await.map_err(|error| error.to_string())?;
        let (deliver, received) = mpsc::channel(inbox);
        let (on_subscribed, subscribed) = watch::channel(());
        let task = task::spawn(forward_incoming(events, deliver, on_subscribed));
        Ok(Self { client, incoming: received, subscribed, task })
    }

    /// Subscribes to a topic filter, and waits for the broker's answer: a message that is published next could overtake
    /// the subscription. Retained messages arrive first.
    ///
    /// # Errors
    /// If the connection has ended.
    pub(crate) async fn listen(&self, filter: &str) -> Result<(), Ended> {
        self.listen_with(filter, QoS::AtLeastOnce).await
    }

    /// Like `listen`, with this quality of service.
    pub(crate) async fn listen_with(&self, filter: &str, qos: QoS) -> Result<(), Ended> {
        let mut subscribed = self.subscribed.clone();
        subscribed.mark_unchanged();
        self.client.subscribe(filter, qos).await?;
        // The answer may wait behind messages that the caller has yet to read.
        timeout(CONNECT_TIMEOUT, subscribed.changed()).await.unwrap_or(Ok(())).map_err(|_| Ended)
    }

    /// Publishes a retained message. An empty payload clears it.
    ///
    /// # Errors
    /// If the connection has ended.
    pub(crate) async fn keep(&self, topic: &str, payload: impl Into<Vec<u8>>) -> Result<(), Ended> {
        Ok(self.client.publish(topic, payload.into(), PublishOptions::at_least_once().retained()).await?)
    }

    /// The next message on a subscribed topic; `None` once the connection has ended.
    pub(crate) async fn hear(&mut self) -> Option<IncomingMessage> {
        self.incoming.recv().await
    }

    /// Why the connection has ended.
    pub(crate) async fn why(mut self) -> String {
        self.incoming.close();
        (&mut self.task).await.unwrap_or_else(|_| "the connection was closed".to_owned())
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The connection has ended; [`Link::why`] says why.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the connection has ended")]
pub(crate) struct Ended;

impl From<ClientError> for Ended {
    fn from(_: ClientError) -> Self {
        Self
    }
}

/// Why there is no connection to a broker.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error("the password in {0}")]
    Password(#[from] SecretError),
    #[error("no answer in {} s", CONNECT_TIMEOUT.as_secs())]
    Timeout,
    #[error("the broker refuses the login; check user and password_file")]
    Login,
    #[error("{}", explain(.0.as_ref()))]
    Connection(Box<rumqttc::ConnectionError>),
}

impl ConnectError {
    /// Whether nothing listens at the broker's address, as while it restarts.
    pub(crate) fn is_broker_down(&self) -> bool {
        let Self::Connection(error) = self else { return false };
        let kind = cause::<io::Error>(error.as_ref()).map(io::Error::kind);
        matches!(kind, Some(io::ErrorKind::ConnectionRefused | io::ErrorKind::HostUnreachable))
    }
}

/// The options of a connection with a clean session.
fn options(broker: &Broker, id: &str) -> Result<MqttOptions, ConnectError> {
    let mut options = MqttOptions::new(id, (broker.host.as_str(), broker.port));
    options.set_keep_alive(KEEP_ALIVE_S).set_clean_session(true);
    options.set_max_packet_size(INCOMING_BYTES_MAX, MESSAGE_BYTES_MAX);
    if let Some(user) = &broker.user {
        let password = broker.password_file.as_ref().map(|file| SecretFormat::Line.read(file)).transpose()?;
        options.set_credentials(user, password.unwrap_or_default().into_bytes());
    }
    if broker.tls {
        options.set_transport(transport(broker)?);
    }
    Ok(options)
}

/// Connects, and says whether the broker has kept the session.
async fn connect(options: MqttOptions) -> Result<(AsyncClient, EventLoop, bool), ConnectError> {
    let (client, mut events) = AsyncClient::builder(options).capacity(OUTBOX).build();
    let answer = timeout(CONNECT_TIMEOUT, accepted(&mut events)).await;
    let is_resumed = answer.map_err(|_| ConnectError::Timeout)??;
    Ok((client, events, is_resumed))
}

/// Waits until the broker accepts the connection.
async fn accepted(events: &mut EventLoop) -> Result<bool, ConnectError> {
    loop {
        match events.poll().await {
            Ok(Event::Incoming(Packet::ConnAck(answer))) => return Ok(answer.session_present),
            Ok(_) => {}
            Err(rumqttc::ConnectionError::ConnectionRefused(
                ConnectReturnCode::BadUserNamePassword | ConnectReturnCode::NotAuthorized,
            )) => return Err(ConnectError::Login),
            Err(error) => return Err(ConnectError::Connection(Box::new(error))),
        }
    }
}

/// Drives a connection until it breaks, and forwards incoming messages.
async fn forward_incoming(
    mut events: EventLoop,
    deliver: mpsc::Sender<IncomingMessage>,
    subscribed: watch::Sender<()>,
) -> String {
    loop {
        match events.poll().await {
            Ok(Event::Incoming(Packet::Publish(message))) => {
                let Ok(topic) = String::from_utf8(message.topic.to_vec()) else { continue };
                let received =
                    IncomingMessage { topic, payload: message.payload.to_vec(), is_retained: message.retain };
                if deliver.send(received).await.is_err() {
                    return "the receiving task has stopped".to_owned();
                }
            }
            Ok(Event::Incoming(Packet::SubAck(_))) => subscribed.send_replace(()),
            Ok(_) => {}
            Err(error) => return chain(&error),
        }
    }
}

fn transport(broker: &Broker) -> Result<Transport, ConnectError> {
    Ok(Transport::tls_with_config(client_config(broker.ca_file.as_deref())?.into()))
}
