//! A subscribe-only connection with manual acknowledgements. The broker keeps a message until it is acknowledged.

use std::collections::BTreeMap;

use rumqttc::{AckMode, AsyncClient, Event, EventLoop, ManualAck, Outgoing, Packet, QoS, SubscribeReasonCode};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::{ConnectError, IncomingMessage, connect, options};
use sensorctl_api::text::chain;
use sensorctl_config::mqtt::Broker;
use sensorctl_runtime::task;

/// Maximum queued messages while the node is behind. A full queue applies back-pressure to the broker.
const INBOX: usize = 1000;

/// What the broker sends.
pub(crate) enum Incoming {
    /// A message, with a receipt if the broker waits for one.
    Message(IncomingMessage, Option<Receipt>),
    /// Its answer to a subscription.
    Subscribed { filter: String, is_granted: bool },
}

/// What acknowledges a message.
pub(crate) struct Receipt {
    ack: ManualAck,
    /// Whether the broker has sent the message before.
    pub is_redelivered: bool,
}

enum Request {
    Subscribe(String, QoS),
    Unsubscribe(String),
    Acknowledge(Receipt),
}

/// An open connection. Dropping it closes it.
pub(crate) struct Subscriber {
    /// Whether the broker has kept the session, and sends what came meanwhile.
    pub is_resumed: bool,
    /// Unbounded, so that the reader of messages never waits for the connection, which waits for the reader.
    requests: mpsc::UnboundedSender<Request>,
    incoming: mpsc::Receiver<Incoming>,
    task: JoinHandle<String>,
}

impl Subscriber {
    /// Connects as `id`. If the session `is_persistent`, the broker queues messages of QoS 1 until `id` comes back.
    pub(crate) async fn open(broker: &Broker, id: &str, is_persistent: bool) -> Result<Self, ConnectError> {
        let mut options = options(broker, id)?;
        options.set_clean_session(!is_persistent).set_ack_mode(AckMode::Manual);
        let (client, events, is_resumed) = connect(options).await?;
        let (requests, to_send) = mpsc::unbounded_channel();
        let (deliver, incoming) = mpsc::channel(INBOX);
        let task = task::spawn(async move {
            let (pending_tx, pending_rx) = mpsc::unbounded_channel();
            tokio::select! {
                why = receive(events, &client, pending_rx, deliver) => why,
                () = send(&client, to_send, pending_tx) => "the connection was closed".to_owned(),
            }
        });
        Ok(Self { is_resumed, requests, incoming, task })
    }

    /// Asks for the messages of a filter. Only those that are `queued` wait at the broker while the connection is down.
    pub(crate) fn subscribe(&self, filter: &str, queued: bool) {
        self.request(Request::Subscribe(filter.to_owned(), if queued { QoS::AtLeastOnce } else { QoS::AtMostOnce }));
    }

    pub(crate) fn unsubscribe(&self, filter: &str) {
        self.request(Request::Unsubscribe(filter.to_owned()));
    }

    pub(crate) fn acknowledge(&self, receipt: Receipt) {
        self.request(Request::Acknowledge(receipt));
    }

    /// Waits for at least one item and returns all that have arrived; empty once the connection has ended. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Vec<Incoming> {
        let mut all = Vec::new();
        self.incoming.recv_many(&mut all, INBOX).await;
        all
    }

    /// Why the connection has ended.
    pub(crate) async fn why(mut self) -> String {
        (&mut self.task).await.unwrap_or_else(|_| "the connection was closed".to_owned())
    }

    fn request(&self, request: Request) {
        // The end of the connection shows in `next`.
        let _ = self.requests.send(request);
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Passes requests to the library. The filter of each subscription is sent to `pending_tx`, in order.
async fn send(
    client: &AsyncClient,
    mut requests: mpsc::UnboundedReceiver<Request>,
    pending_tx: mpsc::UnboundedSender<String>,
) {
    while let Some(request) = requests.recv().await {
        // A request fails only if the connection has failed, which `receive` reports.
        let _ = match request {
            Request::Subscribe(filter, qos) => {
                let _ = pending_tx.send(filter.clone());
                client.subscribe(filter, qos).await
            }
            Request::Unsubscribe(filter) => client.unsubscribe(filter).await,
            Request::Acknowledge(Receipt { ack, .. }) => client.manual_ack(ack).await,
        };
    }
}

/// Keeps the connection running until it breaks, and says why it has.
async fn receive(
    mut events: EventLoop,
    client: &AsyncClient,
    mut requests: mpsc::UnboundedReceiver<String>,
    deliver: mpsc::Sender<Incoming>,
) -> String {
    // The filters of the subscriptions that await their answer, by packet id.
    let mut unanswered = BTreeMap::new();
    loop {
        let incoming = match events.poll().await {
            Ok(Event::Outgoing(Outgoing::Subscribe(packet))) => {
                unanswered.extend(requests.try_recv().map(|filter| (packet, filter)));
                continue;
            }
            Ok(Event::Incoming(Packet::SubAck(answer))) => Incoming::Subscribed {
                filter: unanswered.remove(&answer.pkid).unwrap_or_default(),
                is_granted: !answer.return_codes.contains(&SubscribeReasonCode::Failure),
            },
            Ok(Event::Incoming(Packet::Publish(message))) => {
                let topic = String::from_utf8_lossy(&message.topic).into_owned();
                let received =
                    IncomingMessage { topic, payload: message.payload.to_vec(), is_retained: message.retain };
                let receipt = client.prepare_ack(&message).map(|ack| Receipt { ack, is_redelivered: message.dup });
                Incoming::Message(received, receipt)
            }
            Ok(_) => continue,
            Err(error) => return chain(&error),
        };

        if deliver.send(incoming).await.is_err() {
            return "the receiving task has stopped".to_owned();
        }
    }
}
