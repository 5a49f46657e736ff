//! Stand-ins for the node, for Modbus devices and for the other end of MQTT, for the tests of sources.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _};
use rumqttc::mqttbytes::QoS;
use rumqttc::mqttbytes::v4::{
    Codec, ConnAck, Connect, ConnectReturnCode, Packet, Publish, SubAck, SubscribeReasonCode,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::codec::Framed;

use crate::intake::Sensed;
use crate::sensors::listener::{PendingAdmission, everybody};
use crate::sensors::{Positions, Sources, start_guarded};
use crate::test_poll::until;
use sensorctl_api::model::SourceStatus;
use sensorctl_config::load;
use sensorctl_runtime::clock::Clock;
use sensorctl_runtime::task;
use sensorctl_values::id::NodeId;
use sensorctl_values::reading::Reading;

pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// A reading as its value and unit, or its quality.
pub(super) fn shown(reading: &Reading) -> String {
    if reading.quality.is_good()
        && let Some(value) = reading.value
    {
        format!("{value}{}", reading.unit.as_deref().unwrap_or_default())
    } else {
        reading.quality.as_str().to_owned()
    }
}

/// A running source, and the last reading of each of its channels.
pub(super) struct Running {
    sources: Sources,
    last: watch::Receiver<BTreeMap<String, String>>,
}

impl Running {
    /// Starts the sources of a file that is written into `dir`, which is the data folder too.
    pub(super) fn start(dir: &tempfile::TempDir, toml: &str) -> Self {
        Self::guarded(dir, toml, &everybody())
    }

    pub(super) fn guarded(dir: &tempfile::TempDir, toml: &str, admission: &PendingAdmission) -> Self {
        let file = dir.path().join("sources.toml");
        std::fs::write(&file, toml).unwrap();
        let (out, mut sensed) = mpsc::channel(16);
        let (sender, last) = watch::channel(BTreeMap::new());
        task::spawn(async move {
            while let Some(Sensed { readings, question, .. }) = sensed.recv().await {
                let lines = readings.iter().map(|(name, reading)| {
                    let note = if reading.quality.is_good() && reading.may_be_cached() { " cached" } else { "" };
                    (name.to_string(), shown(reading) + note)
                });
                sender.send_modify(|last| last.extend(lines));
                if let Some(question) = question {
                    question.answer_without_node();
                }
            }
        });
        let configs = load::sources(&file).unwrap().0;
        let positions = Positions::open(dir.path(), TIMEOUT);
        let sources =
            start_guarded(admission, &positions, &configs, &NodeId::new("gw-1").unwrap(), Clock::default(), &out);
        Self { sources, last }
    }

    /// Waits until the channels' last readings match `expected`. Each entry is a channel, a space, and the output of
    /// `shown`, with ` cached` for a good value that may be from a bridge's cache.
    pub(super) async fn expect(&mut self, expected: &[&str]) {
        let shows = |last: &BTreeMap<String, String>, line: &str| {
            last.iter().any(|(name, last_value)| line == format!("{name} {last_value}"))
        };
        let all = self.last.wait_for(|last| expected.iter().all(|line| shows(last, line)));
        let has_arrived = timeout(TIMEOUT, all).await.is_ok();
        assert!(has_arrived, "{expected:?} are not in {:?}; {:?}", *self.last.borrow(), self.sources.status());
    }

    /// Waits for a status.
    pub(super) async fn status(&self, predicate: impl Fn(&SourceStatus) -> bool) -> SourceStatus {
        until(async || Some(self.sources.status().remove(0)).filter(&predicate)).await
    }
}

pub(super) async fn port() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    (listener, addr)
}

/// An address for a source to listen on. Its port is reserved while the returned socket lives.
pub(super) fn free_address() -> (TcpSocket, String) {
    // With SO_REUSEADDR, Linux lets another socket listen on the port since this one never listens, and BSD since this
    // one has the wildcard address.
    let reservation = TcpSocket::new_v4().unwrap();
    reservation.set_reuseaddr(true).unwrap();
    reservation.bind(([0, 0, 0, 0], 0).into()).unwrap();

    let port = reservation.local_addr().unwrap().port();
    (reservation, format!("127.0.0.1:{port}"))
}

/// Connects as soon as the port is open.
pub(super) async fn connect(addr: &str) -> TcpStream {
    until(async || TcpStream::connect(addr).await.ok()).await
}

/// What a Modbus device does with a request.
pub(super) enum ModbusAnswer {
    /// The device with this number sends these registers.
    Words(u8, Vec<u16>),
    Exception(u8),
    Silence,
}

/// A server of Modbus TCP, with how many connections it has had, and how many requests.
pub(super) struct ModbusServer {
    pub port: u16,
    pub connections: Arc<AtomicUsize>,
    pub requests: Arc<AtomicUsize>,
}

impl ModbusServer {
    /// `answer` is given the unit and the addresses of each request.
    pub(super) async fn start(answer: impl Fn(u8, Range<u16>) -> ModbusAnswer + Clone + Send + 'static) -> Self {
        let (listener, _) = port().await;
        let server =
            Self { port: listener.local_addr().unwrap().port(), connections: Arc::default(), requests: Arc::default() };
        let connections = server.connections.clone();
        let requests = server.requests.clone();
        task::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                connections.fetch_add(1, Ordering::Relaxed);
                task::spawn(serve_modbus(stream, requests.clone(), answer.clone()));
            }
        });
        server
    }
}

async fn serve_modbus(
    mut stream: TcpStream,
    requests: Arc<AtomicUsize>,
    answer: impl Fn(u8, Range<u16>) -> ModbusAnswer,
) {
    let mut request = [0; 12];
    while stream.read_exact(&mut request).await.is_ok() {
        requests.fetch_add(1, Ordering::Relaxed);
        let [n1, n0, _, _, _, _, unit, function, f1, f0, c1, c0] = request;
        let first = u16::from_be_bytes([f1, f0]);
        let body = match answer(unit, first..first + u16::from_be_bytes([c1, c0])) {
            ModbusAnswer::Words(unit, words) => [unit, function, 2 * words.len() as u8]
                .into_iter()
                .chain(words.into_iter().flat_map(u16::to_be_bytes))
                .collect(),
            ModbusAnswer::Exception(code) => vec![unit, function | 0x80, code],
            ModbusAnswer::Silence => continue,
        };
        let _ = stream.write_all(&[&[n1, n0, 0, 0, 0, body.len() as u8][..], &body].concat()).await;
    }
}

/// The other end of an MQTT connection.
pub(super) struct MqttPeer(Framed<TcpStream, Codec>);

impl MqttPeer {
    pub(super) fn new(stream: TcpStream) -> Self {
        Self(Framed::new(stream, Codec { max_incoming_size: 1 << 20, max_outgoing_size: 1 << 20 }))
    }

    /// As a broker, lets the next client in.
    pub(super) async fn accept(listener: &TcpListener, has_session: bool) -> (Self, Connect) {
        let mut peer = Self::new(timeout(TIMEOUT, listener.accept()).await.unwrap().unwrap().0);
        let Some(Packet::Connect(connect)) = peer.next().await else { panic!("a client begins with CONNECT") };
        peer.send(Packet::ConnAck(ConnAck::new(ConnectReturnCode::Success, has_session))).await;
        (peer, connect)
    }

    /// As a broker, answers subscriptions up to the one to `last`, and grants all but that to `refused`.
    pub(super) async fn grant(&mut self, last: &str, refused: &str) {
        loop {
            let Packet::Subscribe(subscribe) = self.next().await.unwrap() else { continue };
            let filter = &subscribe.filters[0];
            let code = if filter.path == refused {
                SubscribeReasonCode::Failure
            } else {
                SubscribeReasonCode::Success(filter.qos)
            };
            self.send(Packet::SubAck(SubAck::new(subscribe.pkid, vec![code]))).await;
            if filter.path == last {
                return;
            }
        }
    }

    /// As a device, connects, and says what the answer is.
    pub(super) async fn connect(addr: &str, first: Connect) -> (Self, ConnectReturnCode) {
        let mut peer = Self::new(connect(addr).await);
        peer.send(Packet::Connect(first)).await;
        let Some(Packet::ConnAck(answer)) = peer.next().await else { panic!("a server begins with CONNACK") };
        (peer, answer.code)
    }

    /// Publishes with the packet id 1, if the QoS has ids.
    pub(super) async fn publish(&mut self, topic: &str, payload: &str, qos: QoS) {
        self.send(Packet::Publish(Publish {
            pkid: u16::from(qos != QoS::AtMostOnce),
            ..Publish::new(topic, qos, payload)
        }))
        .await;
    }

    pub(super) async fn send(&mut self, packet: Packet) {
        self.0.send(packet).await.unwrap();
    }

    /// The next packet that is no ping; `None` when the connection has ended.
    pub(super) async fn next(&mut self) -> Option<Packet> {
        loop {
            match timeout(TIMEOUT, self.0.next()).await.expect("a packet comes in time")?.ok()? {
                Packet::PingReq => self.send(Packet::PingResp).await,
                packet => return Some(packet),
            }
        }
    }
}
