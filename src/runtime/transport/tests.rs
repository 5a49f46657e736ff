//! Links by TLS, on real sockets.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::sync::{Mutex, mpsc};
use tokio_util::task::AbortOnDropHandle;

use super::*;
use crate::access::{Identity, Kind, Token};
use crate::task;
use sensorctl_core::data::roster::{Assignment, Change, Closed, Grant, Line, Roster};
use sensorctl_core::interface::message::SessionMessage;
use sensorctl_core::interface::message::session::{ErrorCode, ErrorMessage};
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::Wall;

/// Generous for slow machines; a passing test never waits this long.
const TIMEOUT: Duration = Duration::from_secs(60);
const FRAME_MAX: usize = 16 * 1024 * 1024;

enum SinkEvent {
    Up(LinkHandle, Option<Hash>),
    Message(Message),
    Down,
    DialFailed,
    Ready,
    Rejected(String),
    Dialed(Result<(), String>),
}

/// A sink that records its events.
struct RecordingSink {
    keyring: Option<Arc<Keyring>>,
    received: mpsc::UnboundedSender<SinkEvent>,
    next: AtomicU64,
    /// The join token that it accepts.
    token: OnceLock<Hash>,
}

impl Sink for RecordingSink {
    async fn up(&self, handle: LinkHandle, _: Option<Addr>, key: Option<Hash>) {
        let _ = self.received.send(SinkEvent::Up(handle, key));
    }

    async fn event(&self, event: Event) {
        let received = match event {
            Event::Received { message, .. } => SinkEvent::Message(*message),
            Event::LinkDown { .. } => SinkEvent::Down,
            Event::LinkReady { .. } => SinkEvent::Ready,
            Event::DialFailed { .. } => SinkEvent::DialFailed,
            // A long frame may take long enough for that.
            Event::Receiving { .. } => return,
            other => panic!("no link says {other:?}"),
        };
        let _ = self.received.send(received);
    }

    fn count_in(&self, _: &'static str, _: usize) {}

    fn reject(&self, _: LinkId, why: String, _: bool) {
        let _ = self.received.send(SinkEvent::Rejected(why));
    }

    fn dialed(&self, _: &Addr, outcome: Result<(), DialError>) {
        let _ = self.received.send(SinkEvent::Dialed(outcome.map_err(|error| error.to_string())));
    }

    fn next_link(&self) -> LinkId {
        LinkId(self.next.fetch_add(1, Ordering::Relaxed))
    }

    fn frame_bytes_max(&self) -> usize {
        FRAME_MAX
    }

    fn memory(&self) -> Option<&MemoryNet> {
        None
    }

    fn keyring(&self) -> Option<&Arc<Keyring>> {
        self.keyring.as_ref()
    }

    async fn knock(&self, newcomer: Newcomer) -> Result<Welcome, NotAdmitted> {
        if Some(&newcomer.token) != self.token.get() {
            return Err(NotAdmitted::Unknown);
        }
        let (node, region) = (newcomer.node.unwrap_or_else(|| name("gw-2")), RegionId::new("main").unwrap());
        let roster = vec![member(newcomer.key, node.as_str())];
        Ok(Welcome {
            cluster_id: None,
            sources: None,
            cluster: "lab".into(),
            node,
            region,
            peers: Vec::new(),
            voters: Default::default(),
            roster,
        })
    }

    async fn stopped(&self) {
        std::future::pending().await
    }
}

struct Gateway {
    sink: Arc<RecordingSink>,
    received: Mutex<mpsc::UnboundedReceiver<SinkEvent>>,
    addr: Addr,
    _serving: AbortOnDropHandle<()>,
}

fn name(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

fn member(key: Hash, node: &str) -> Change {
    let grant = Grant::Gateway(Assignment { node: name(node), region: None });
    (key, Line::new(grant, &name("gw-1"), Wall::from_millis(1)))
}

fn keyring() -> Arc<Keyring> {
    Arc::new(Keyring::new(Identity::in_memory(), Roster::default()))
}

/// Keyrings of gateways that know each other and nobody else.
fn closed<const N: usize>() -> [Arc<Keyring>; N] {
    let keyrings = std::array::from_fn(|_| keyring());
    let roster: Roster = keyrings.iter().enumerate().map(|(i, one)| member(one.key(), &format!("gw-{i}"))).collect();
    let roster = Arc::new(roster);
    keyrings.iter().for_each(|one| one.set(roster.clone()));
    keyrings
}

impl Gateway {
    async fn start(keyring: Option<Arc<Keyring>>) -> Self {
        let listener = listen("peer", "127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap().to_string().into();
        let (sender, received) = mpsc::unbounded_channel();
        let sink =
            Arc::new(RecordingSink { keyring, received: sender, next: AtomicU64::new(1), token: OnceLock::new() });
        let serving = AbortOnDropHandle::new(task::spawn(serve(listener.into(), sink.clone())));
        Self { sink, received: Mutex::new(received), addr, _serving: serving }
    }

    fn dial(&self, other: &Self) {
        dial(other.addr.clone(), self.sink.clone());
    }

    /// The next event for which `wanted` returns a value.
    async fn next_event<T>(&self, mut wanted: impl FnMut(SinkEvent) -> Option<T>) -> T {
        let mut received = self.received.lock().await;
        let wait = async {
            loop {
                if let Some(found) = wanted(received.recv().await.unwrap()) {
                    return found;
                }
            }
        };
        tokio::time::timeout(TIMEOUT, wait).await.expect("it is heard in time")
    }

    async fn up(&self) -> (LinkHandle, Option<Hash>) {
        self.next_event(|received| if let SinkEvent::Up(handle, key) = received { Some((handle, key)) } else { None })
            .await
    }

    async fn message(&self) -> Message {
        self.next_event(|received| if let SinkEvent::Message(message) = received { Some(message) } else { None }).await
    }

    /// The error of the next failed dial.
    async fn why(&self) -> String {
        self.next_event(|received| if let SinkEvent::Dialed(Err(why)) = received { Some(why) } else { None }).await
    }

    async fn rejected(&self) -> String {
        self.next_event(|received| if let SinkEvent::Rejected(why) = received { Some(why) } else { None }).await
    }
}

/// A message that is valid as a link's first frame, with a text of this length.
fn message(len: usize) -> Message {
    SessionMessage::Error(ErrorMessage { code: ErrorCode::UnknownType, message: "a".repeat(len) }).into()
}

fn framed(message: &Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame(message, FRAME_MAX, &mut bytes).unwrap();
    bytes
}

#[tokio::test]
async fn gateways_of_a_closed_cluster_prove_their_keys_and_frames_of_any_length_pass_both_ways() {
    let [a, b] = closed();
    let keys = (a.key(), b.key());
    let (a, b) = (Gateway::start(Some(a)).await, Gateway::start(Some(b)).await);
    a.dial(&b);
    let ((to_b, key_b), (to_a, key_a)) = (a.up().await, b.up().await);
    assert_eq!((key_a, key_b), (Some(keys.0), Some(keys.1)));
    // The last length exceeds the socket buffers, so both sides have to buffer part of the frame.
    for len in [0, 10, 20_000, 12 * 1024 * 1024] {
        let sent = message(len);
        let at_once = [&to_a, &to_b].map(|link| link.send(&framed(&sent), true));
        for (gateway, mut is_out) in [&a, &b].into_iter().zip(at_once) {
            let mut peer = None;
            let both = |received| {
                match received {
                    SinkEvent::Ready => is_out = true,
                    SinkEvent::Message(message) => peer = Some(message),
                    _ => {}
                }
                is_out.then(|| peer.take()).flatten()
            };
            assert!(gateway.next_event(both).await == sent, "{len} bytes arrive as they were");
        }
    }
    to_a.hang_up();
    a.next_event(|received| matches!(received, SinkEvent::Down).then_some(())).await;
}

#[tokio::test]
async fn an_open_cluster_takes_plain_frames_and_tls() {
    let (open, older) = (Gateway::start(Some(keyring())).await, Gateway::start(None).await);
    for (from, to) in [(&open, &older), (&older, &open)] {
        from.dial(to);
        let (link, key) = from.up().await;
        link.send(&framed(&message(5)), false);
        assert_eq!((key, to.up().await.1), (None, None));
        assert!(to.message().await == message(5));
    }
    // A peer that already knows that the cluster is closed.
    let ahead = keyring();
    ahead.set(Arc::new(
        [member(ahead.key(), "gw-3"), member(open.sink.keyring().unwrap().key(), "gw-1")].into_iter().collect(),
    ));
    let (key, ahead) = (ahead.key(), Gateway::start(Some(ahead)).await);
    ahead.dial(&open);
    assert_eq!(open.up().await.1, Some(key));
}

#[tokio::test]
async fn a_member_of_a_reopened_cluster_dials_by_tls() {
    let [reopened, closed_again] = closed();
    let key = reopened.key();
    let opening = reopened.roster().closing(Closed { links: false, api: false }, &name("gw-1"), Wall::from_millis(2));
    reopened.set(Arc::new([member(key, "gw-0"), member(closed_again.key(), "gw-1"), opening].into_iter().collect()));
    let reopened = Gateway::start(Some(reopened)).await;

    let closed_again = Gateway::start(Some(closed_again)).await;
    reopened.dial(&closed_again);
    assert_eq!(closed_again.up().await.1, Some(key));
    assert!(reopened.up().await.1.is_some());
}

#[tokio::test]
async fn a_closed_cluster_sends_nothing_to_a_plaintext_peer() {
    let [a] = closed();
    let a = Gateway::start(Some(a)).await;
    let mut stream = TcpStream::connect(&*a.addr).await.unwrap();
    stream.write_all(&framed(&message(5))).await.unwrap();
    let mut answer = Vec::new();
    // A socket that is closed with something unread ends with an error.
    let _ = stream.read_to_end(&mut answer).await;
    assert_eq!(answer, b"");
    assert_eq!(a.rejected().await, "127.0.0.1 was refused: it speaks no TLS, and this cluster is closed");
    let older = Gateway::start(None).await;
    older.dial(&a);
    older.up().await.0.send(&framed(&message(5)), false);
    assert!(older.why().await.contains("a closed cluster"), "it says what may be the matter");
}

#[tokio::test]
async fn a_dial_to_the_wrong_peer_reports_the_reason() {
    let [a, removed] = closed();
    let (plain, stranger) = (Gateway::start(None).await, Gateway::start(Some(keyring())).await);
    let a_key = a.key();
    let (a, removed) = (Gateway::start(Some(a)).await, Gateway::start(Some(removed)).await);
    a.dial(&plain);
    assert!(a.why().await.contains("speaks no TLS"));
    a.dial(&stranger);
    assert!(a.why().await.contains("its key is not on the roster"));
    a.next_event(|received| matches!(received, SinkEvent::DialFailed).then_some(())).await;

    // A gateway that does not know yet that it was removed.
    a.sink.keyring().unwrap().set(Arc::new([member(a_key, "gw-0")].into_iter().collect()));
    removed.dial(&a);
    assert!(removed.why().await.contains("does not know the key of this one"));
    assert_eq!(a.rejected().await, "127.0.0.1 was refused: its key is not on the roster");
    a.dial(&removed);
    assert!(a.why().await.contains("its key is not on the roster"));
}

#[tokio::test]
async fn many_unfinished_handshakes_do_not_block_members() {
    let [a, b, c] = closed();
    let (a, b, c) = (Gateway::start(Some(a)).await, Gateway::start(Some(b)).await, Gateway::start(Some(c)).await);
    b.dial(&a);
    let (link, _) = b.up().await;
    a.up().await;
    // All of loopback belongs to this machine: strangers come from other addresses than members.
    let mut connections = Vec::new();
    for n in 0..200 {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::from(([127, 0, 1 + n / 20, 1], 0))).unwrap();
        let mut stream = socket.connect(a.addr.parse().unwrap()).await.unwrap();
        stream.write_all(&[tls::HANDSHAKE, 3, 1, 0, 200, 1]).await.unwrap();
        connections.push(stream);
    }
    assert!(a.rejected().await.contains("evicted by newer connections"));
    c.dial(&a);
    assert!(a.up().await.1 == Some(c.sink.keyring().unwrap().key()));
    link.send(&framed(&message(5)), false);
    assert!(a.message().await == message(5), "links that stand go on");
}

#[tokio::test]
async fn an_unfinished_handshake_is_disconnected() {
    let [a] = closed();
    let a = Gateway::start(Some(a)).await;
    let mut slow = TcpStream::connect(&*a.addr).await.unwrap();
    slow.write_all(&[tls::HANDSHAKE, 3, 1]).await.unwrap();
    assert!(a.rejected().await.contains("its handshake took longer than 5 s"));
    assert!(!matches!(slow.read(&mut [0]).await, Ok(1..)));
}

#[tokio::test]
async fn a_joining_gateway_sends_its_secret_only_to_the_token_issuer() {
    let [a, b] = closed();
    let key = a.key();
    let stranger = Gateway::start(Some(b)).await;
    let gone = listen("peer", "127.0.0.1:0").await.unwrap().local_addr().unwrap().to_string();
    let token = |addrs: &[&str]| Token::new(Kind::Gateway, &key, addrs.iter().map(|addr| Addr::from(*addr)));
    let identity = Identity::in_memory();

    let error = join(&token(&[&stranger.addr]), None, None, &identity).await.unwrap_err().to_string();
    let expected = format!("{} is not the gateway this token names; no secret was sent to it", stranger.addr);
    assert!(error.starts_with(&expected), "{error}");
    let error = join(&token(&[&gone]), None, None, &identity).await.unwrap_err().to_string();
    assert!(error.contains(&gone) && error.contains("refused"), "{error}");

    let a = Gateway::start(Some(a)).await;
    let valid = token(&[&gone, &stranger.addr, &a.addr]);
    a.sink.token.set(valid.id()).unwrap();
    let (welcome, through, local) = join(&valid, Some(name("gw-7")), None, &identity).await.unwrap();
    assert_eq!((welcome.roster, through), (vec![member(identity.key(), "gw-7")], a.addr.clone()));
    assert!(local.ip().is_loopback());

    let wrong = token(&[&a.addr]);
    for _ in 0..10 {
        let error = join(&wrong, None, None, &identity).await.unwrap_err();
        assert!(matches!(error, JoinError::NotAdmitted(NotAdmitted::Unknown)), "{error}");
    }
    let error = join(&wrong, None, None, &identity).await.unwrap_err();
    assert!(matches!(error, JoinError::Broken(..)), "{error}");
}
