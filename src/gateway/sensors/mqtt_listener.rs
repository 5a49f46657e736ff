//! Devices that publish by MQTT 3.1, 3.1.1 or 5 to the gateway itself.
//!
//! It is no broker: subscriptions are granted, since devices expect that, and nothing is ever sent to them. Sessions are not kept.
//!
//! Invariant: a message is acknowledged only when the node has taken its readings. `acknowledgements` says whether it
//! also waits for their flush.

mod codec;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::http::HeaderMap;
use futures_util::{SinkExt as _, StreamExt as _};
use rumqttc::mqttbytes::QoS;
use rumqttc::mqttbytes::v4::{
    ConnAck, Connect, ConnectAuth, ConnectReturnCode, Packet, PubAck, PubComp, PubRec, Publish, SubAck,
    SubscribeReasonCode, UnsubAck,
};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::codec::Framed;
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64;

use crate::connect::mqtt::IncomingMessage;
use crate::sensors::acknowledgements::{Acknowledgements, FlushWait, QUEUE_WAIT};
use crate::sensors::delivery::Delivery;
use crate::sensors::feed::Feed;
use crate::sensors::listener::{self, Admission, Connection, OPENING_TIMEOUT, Peer, PendingAdmission, Stream};
use crate::sensors::messages::Messages;
use crate::sensors::presence::{REVIEW_INTERVAL, State, Subject};
use sensorctl_config::sources::MqttListenerSource;
use sensorctl_core::interface::event::Unconfirmed;
use sensorctl_formats::description::Identity;

use codec::{Codec, CodecError};

/// Maximum packet size before and after authorization. Bridges list all their devices in one packet.
const CONNECT_BYTES_MAX: usize = 16 << 10;
const PACKET_BYTES_MAX: usize = 4 << 20;
/// Time between two checks whether a silent client still may write.
const RECHECK: Duration = Duration::from_secs(1);
/// How long a client without a keep-alive may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(24 * 3600);
/// A bridging broker's replay of retained messages counts as finished after this long without a new topic.
const REPLAY_GAP: Duration = Duration::from_secs(2);
const REPLAY_TOPICS_MAX: usize = 100_000;

pub(super) async fn run(config: MqttListenerSource, feed: Arc<Feed>, admission: PendingAdmission) {
    let broker = Identity::on_this_machine(&config.listen);
    let messages = Mutex::new(Messages::new(&config.topics, config.pick, config.profiles.loaded, broker));
    let shared = Arc::new(Shared { feed: feed.clone(), messages, clients: Mutex::default(), count: AtomicU64::new(0) });

    let reviewed = shared.clone();
    let review = async {
        loop {
            sleep(REVIEW_INTERVAL).await;
            reviewed.messages.lock().await.review(&feed).await;
        }
    };
    let on_connection = move |connection| serve(shared.clone(), connection);
    let _undrained = feed.undrained.lock().await;
    tokio::select! {
        () = listener::run(&config.listen, config.anyone, admission, &feed, on_connection) => {}
        () = review => {}
        () = feed.stopping.cancelled() => {}
    }
    reviewed.messages.lock().await.drain(&feed).await;
}

/// What all connections share.
struct Shared {
    feed: Arc<Feed>,
    messages: Mutex<Messages>,
    /// By client id: the connection's number and cancellation token.
    clients: Mutex<BTreeMap<String, (u64, CancellationToken)>>,
    count: AtomicU64,
}

/// Why a connection has ended.
enum End {
    /// The client has disconnected cleanly, or has reconnected.
    Left,
    /// The client has vanished without disconnecting.
    Lost,
    /// The client was refused, for this reason.
    Refused(String),
}

struct Client {
    link: Framed<Box<dyn Stream>, Codec>,
    peer: Peer,
    admission: Arc<dyn Admission>,
    /// The client's password, in the header where the API expects a token.
    headers: HeaderMap,
    /// Messages of QoS 2 that were read and not released yet.
    received: BTreeSet<u16>,
    /// Only a bridge has one.
    replay: Option<Replay>,
    opened: Instant,
    acknowledgements: Acknowledgements<Packet>,
}

/// The retained and queued messages that a bridging broker sends when it connects. New ones have the same flags.
struct Replay {
    last: Instant,
    /// Hashes of the topics, and of the last payload of each.
    topics: BTreeMap<u64, u64>,
}

/// What is known of the age of a message.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Age {
    New,
    Queued,
    Retained,
}

impl Replay {
    fn age(&mut self, message: &Publish, now: Instant) -> Age {
        if !message.retain || now >= self.last + REPLAY_GAP || self.topics.len() >= REPLAY_TOPICS_MAX {
            return Age::New;
        }
        let payload = xxh3_64(&message.payload);
        match self.topics.insert(xxh3_64(&message.topic), payload) {
            Some(before) if before != payload => return Age::Queued,
            Some(_) => {}
            None => self.last = now,
        }
        Age::Retained
    }
}

async fn serve(shared: Arc<Shared>, connection: Connection) {
    let Connection { stream, peer, admission } = connection;
    let link = Framed::new(stream, Codec::new(CONNECT_BYTES_MAX));
    let mut client = Client {
        link,
        peer,
        admission,
        headers: HeaderMap::new(),
        received: BTreeSet::new(),
        replay: None,
        opened: Instant::now(),
        acknowledgements: Acknowledgements::new(),
    };
    let connect = match client.accept().await {
        Ok(connect) => connect,
        // Anybody can connect, so a refused client does not make the source fail.
        Err(End::Refused(why)) => return shared.feed.skip(&format!("the client at {}", peer.addr.ip()), &why),
        Err(End::Left | End::Lost) => return,
    };

    // A new connection with the same client id replaces the earlier one.
    let number = shared.count.fetch_add(1, Ordering::Relaxed);
    let replaced = CancellationToken::new();
    let key = if connect.client_id.is_empty() { peer.addr.to_string() } else { connect.client_id.clone() };
    if let Some((_, earlier)) = shared.clients.lock().await.insert(key.clone(), (number, replaced.clone())) {
        earlier.cancel();
    }

    let name = if connect.client_id.is_empty() { peer.addr.ip().to_string() } else { connect.client_id };
    // The client itself keeps the messages that were not acknowledged.
    shared.feed.tracker().on_connected(Some(&name), true);
    shared.set_state(&name, State::Online).await;
    let end = client.answer_packets(&shared, &name, connect.keep_alive, &replaced).await;

    shared.clients.lock().await.retain(|_, (own, _)| *own != number);
    if let End::Refused(why) = &end {
        shared.feed.complain(format!("the client {name}: {why}"));
    }

    // The will of a device that has already reconnected would wrongly mark it offline.
    if replaced.is_cancelled() {
        return;
    }
    match connect.last_will {
        Some(will) if !matches!(end, End::Left) => {
            let topic = will.topic.clone();
            shared.take(will.topic, &will.message, Age::New, client.delivery(&name)).await;
            // Any will, whatever its payload, means that the client's loss should be reported.
            shared.set_state(&name, State::Offline { except: Some(topic) }).await;
        }
        _ => shared.messages.lock().await.presence.forget(&Subject::Client(name)),
    }
}

impl Shared {
    async fn set_state(&self, client: &str, state: State) {
        self.messages.lock().await.presence.set(Subject::Client(client.to_owned()), state);
    }

    async fn take(&self, topic: String, payload: &[u8], age: Age, delivery: Delivery<'_>) -> Unconfirmed {
        let message = IncomingMessage { topic, payload: payload.to_vec(), is_retained: age == Age::Retained };
        let delivery =
            if age == Age::Queued { Delivery { waited: Duration::MAX, is_queued: true, ..delivery } } else { delivery };
        self.messages.lock().await.take(&message, delivery, &self.feed).await
    }
}

impl Client {
    fn delivery<'a>(&self, name: &'a str) -> Delivery<'a> {
        Delivery { client: Some(name), is_relayed: self.replay.is_some(), ..Delivery::default() }
    }

    /// Reads the first packet, and lets the client in if it may write.
    async fn accept(&mut self) -> Result<Connect, End> {
        let connect = match timeout(OPENING_TIMEOUT, self.link.next()).await {
            Ok(Some(Ok(Packet::Connect(connect)))) => connect,
            Ok(Some(Err(error @ CodecError::Version))) => {
                self.answer(ConnectReturnCode::RefusedProtocolVersion).await?;
                return Err(End::Refused(error.to_string()));
            }
            Ok(Some(_)) => return Err(End::Refused("it does not speak MQTT".to_owned())),
            Ok(None) | Err(_) => return Err(End::Lost),
        };
        if let ConnectAuth::UsernamePassword { password, .. } = &connect.auth {
            listener::add_password(&mut self.headers, password);
        }
        if let Err(why) = self.admission.check(self.peer, &self.headers).await {
            self.answer(ConnectReturnCode::NotAuthorized).await?;
            return Err(End::Refused(why));
        }
        self.answer(ConnectReturnCode::Success).await?;
        self.opened = Instant::now();
        self.link.codec_mut().packet_bytes_max = PACKET_BYTES_MAX;
        let has_bridge_will =
            connect.last_will.as_ref().is_some_and(|will| will.topic.starts_with("$SYS/broker/connection/"));
        if self.link.codec().is_bridge || has_bridge_will {
            self.replay = Some(Replay { last: Instant::now(), topics: BTreeMap::new() });
        }
        Ok(connect)
    }

    /// Answers packets until the connection ends.
    async fn answer_packets(
        &mut self,
        shared: &Shared,
        name: &str,
        keep_alive_s: u16,
        replaced: &CancellationToken,
    ) -> End {
        // One and a half times the keep-alive: section 3.1.2.10 of the standard.
        let silence_max =
            if keep_alive_s == 0 { SILENCE_MAX } else { Duration::from_secs(keep_alive_s.into()) * 3 / 2 };

        let mut last_seen = Instant::now();
        loop {
            let next = tokio::select! {
                biased;
                due = self.acknowledgements.next() => {
                    let Some(acknowledgement) = due else { return End::Left };
                    if let Err(end) = self.send(acknowledgement).await {
                        return end;
                    }
                    // The client may have waited for this.
                    last_seen = Instant::now();
                    continue;
                }
                next = timeout(RECHECK, self.link.next()), if !self.acknowledgements.is_full() => next,
            };
            if !self.admission.is_still_allowed(self.peer, &self.headers) {
                return End::Refused("its token was removed or has expired, or the API was closed".to_owned());
            }

            let packet = match next {
                Ok(Some(Ok(packet))) => packet,
                Ok(None | Some(Err(CodecError::Lost))) => return End::Lost,
                Ok(Some(Err(error))) => return End::Refused(error.to_string()),
                // A replaced connection ends only on a read timeout, so that all packets that it has sent are processed
                // first.
                Err(_) if replaced.is_cancelled() => return End::Left,
                Err(_) if last_seen.elapsed() > silence_max && self.acknowledgements.is_empty() => return End::Lost,
                Err(_) => continue,
            };

            if let Err(end) = self.on_packet(packet, shared, name).await {
                return end;
            }
            last_seen = Instant::now();
        }
    }

    async fn on_packet(&mut self, packet: Packet, shared: &Shared, name: &str) -> Result<(), End> {
        let answer = match packet {
            Packet::Publish(message) => {
                self.on_publish(message, shared, name).await;
                return Ok(());
            }
            Packet::PubRel(release) => {
                self.received.remove(&release.pkid);
                Packet::PubComp(PubComp::new(release.pkid))
            }
            Packet::Subscribe(subscribe) => {
                let granted = vec![SubscribeReasonCode::Success(QoS::AtMostOnce); subscribe.filters.len()];
                Packet::SubAck(SubAck::new(subscribe.pkid, granted))
            }
            Packet::Unsubscribe(subscribe) => Packet::UnsubAck(UnsubAck::new(subscribe.pkid)),
            Packet::PingReq => Packet::PingResp,
            Packet::Disconnect => return Err(End::Left),
            _ => return Err(End::Refused("it sends an unexpected packet".to_owned())),
        };
        self.send(answer).await
    }

    async fn on_publish(&mut self, message: Publish, shared: &Shared, name: &str) {
        let mut unconfirmed = Unconfirmed::default();
        if message.qos != QoS::ExactlyOnce || self.received.insert(message.pkid) {
            // Devices set the retain flag on live measurements too.
            let age = self.replay.as_mut().map_or(Age::New, |replay| replay.age(&message, Instant::now()));
            let topic = String::from_utf8_lossy(&message.topic).into_owned();
            let is_at_most_once = message.qos == QoS::AtMostOnce;
            let delivery = Delivery { is_at_most_once, is_queued: message.dup, ..self.delivery(name) };
            unconfirmed = shared.take(topic, &message.payload, age, delivery).await;
        }
        let answer = match message.qos {
            QoS::AtMostOnce => return,
            QoS::AtLeastOnce => Packet::PubAck(PubAck::new(message.pkid)),
            QoS::ExactlyOnce => Packet::PubRec(PubRec::new(message.pkid)),
        };

        let is_bridge = self.replay.is_some();
        let wait = if is_bridge && self.opened.elapsed() < QUEUE_WAIT {
            // Nothing tells a bridge's queue from its live messages. So all are flushed like a queue, and none is marked.
            unconfirmed.is_queued = true;
            FlushWait::Until(self.opened + QUEUE_WAIT)
        } else if !is_bridge && unconfirmed.has_old_reading(shared.feed.now()) {
            FlushWait::Always
        } else {
            FlushWait::UntilBurst
        };
        self.acknowledgements.push(&shared.feed, unconfirmed, wait, 1, answer).await;
    }

    async fn answer(&mut self, code: ConnectReturnCode) -> Result<(), End> {
        self.send(Packet::ConnAck(ConnAck::new(code, false))).await
    }

    async fn send(&mut self, packet: Packet) -> Result<(), End> {
        timeout(OPENING_TIMEOUT, self.link.send(packet)).await.ok().and_then(Result::ok).ok_or(End::Lost)
    }
}

#[cfg(test)]
mod tests;
