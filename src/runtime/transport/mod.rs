//! Transport: links that carry frames of a 4-byte big-endian length and one JSON object, over TCP, or over TLS in a closed
//! cluster.
//!
//! Knows nothing of what messages mean, except that the first frame of a stranger must be a short HELLO.
//! Many nodes of one process may do without sockets among themselves ([`MemoryNet`]); nothing else is different then.
//! A peer that sends garbage, too much, or too slowly loses its connection, never more.
//!
//! Invariant: memory per link is bounded: one frame being read, and [`QUEUE_BYTES_MAX`] waiting to be sent.

mod peer_port;
mod frames;
mod join;
mod link;
mod listen;
mod memory;
mod handshake_slots;
pub mod partition;
mod reach;
mod socket;
mod tcp_info;
mod tls;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;

use crate::access::Keyring;
use crate::task;
use sensorctl_core::data::roster::{Newcomer, NotAdmitted, Welcome};
use sensorctl_core::data::system::Addr;
use sensorctl_core::interface::event::Event;
use sensorctl_core::interface::message::Message;
use sensorctl_values::id::{Hash, LinkId};

pub use join::{JoinError, identify, join};
pub use link::LinkHandle;
pub use listen::{ListenError, Listener, listen, serve};
pub use memory::{MemoryListener, MemoryNet};
pub use tcp_info::TcpInfo;

/// Longest first frame: a HELLO fits many times over.
pub(crate) const HELLO_BYTES_MAX: usize = 64 * 1024;
/// Timeout for a new peer's HELLO.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for receiving a frame, or more of a long one. Since peers send keepalives, a link that is silent for this long is dead.
const FRAME_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a host may take to answer a dial.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a write may make no progress.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a closing link may take to flush its queue.
const HANGUP_TIMEOUT: Duration = Duration::from_secs(1);
/// Bytes waiting to be sent on one link before the peer is given up as too slow.
pub(crate) const QUEUE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Why a dial has led to no link.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DialError {
    /// No gateway has answered.
    #[error("{0}")]
    Unreachable(String),
    /// A gateway has answered, and one of the two does not accept the other.
    #[error("{0}")]
    Refused(String),
}

/// Receives the events and counts of links. Implemented by the runtime.
pub trait Sink: Send + Sync + 'static {
    /// A link is established; its handle must be registered before any of its events is handled. `key` is the peer's
    /// authenticated key.
    fn up(&self, handle: LinkHandle, dialed: Option<Addr>, key: Option<Hash>) -> impl Future<Output = ()> + Send;
    /// Something happened on a link, or to a dial. Waits while the node is behind: that is the back-pressure.
    fn event(&self, event: Event) -> impl Future<Output = ()> + Send;
    /// A message was read.
    fn count_in(&self, type_name: &'static str, bytes: usize);
    /// A frame was refused; the connection ends unless `unknown`.
    fn reject(&self, link: LinkId, why: String, unknown: bool);
    /// Reports the outcome of a dial.
    fn dialed(&self, addr: &Addr, outcome: Result<(), DialError>);
    /// A number no other link of this node has had.
    fn next_link(&self) -> LinkId;
    /// Largest frame, in bytes.
    fn frame_bytes_max(&self) -> usize;
    /// The in-process network, tried before or instead of TCP.
    fn memory(&self) -> Option<&MemoryNet>;
    /// The node's own key and the known keys. Without a keyring, links carry only plaintext frames.
    fn keyring(&self) -> Option<&Arc<Keyring>>;
    /// The node's name, which tells its side of a partition.
    fn name(&self) -> &str {
        ""
    }
    /// The name of the node's cluster, for newcomers that ask.
    fn cluster_name(&self) -> Option<&str> {
        None
    }
    /// Handles a join request with a token. Does not return if the node has stopped.
    fn knock(&self, newcomer: Newcomer) -> impl Future<Output = Result<Welcome, NotAdmitted>> + Send;
    /// Resolves when the node has stopped: its links end then.
    fn stopped(&self) -> impl Future<Output = ()> + Send;
}

/// Connects to `addr` and reports how that went.
pub fn dial<S: Sink>(addr: Addr, sink: Arc<S>) {
    let dialing = async move {
        if partition::separates(sink.name(), &addr)
            && tokio::time::timeout(DIAL_TIMEOUT, partition::until_connected(sink.name(), &addr)).await.is_err()
        {
            return report_dial_timeout(addr, &*sink).await;
        }

        if let Some(net) = sink.memory() {
            match net.connect(&addr, sink.keyring().map(|keyring| keyring.key())) {
                Some((stream, key)) => return link::run_in_memory(stream, Some(addr), key, sink).await,
                None if net.stands_alone() => return sink.event(Event::DialFailed { addr, refused: true }).await,
                None => {}
            }
        }
        let connected = tokio::select! {
            connected = tokio::time::timeout(DIAL_TIMEOUT, reach::connect(&addr)) => connected,
            () = sink.stopped() => return,
        };
        match connected {
            Ok(Ok(stream)) => greet(stream, addr, sink).await,
            Ok(Err(error)) => {
                sink.dialed(&addr, Err(DialError::Unreachable(error.to_string())));
                let refused = error.kind() == io::ErrorKind::ConnectionRefused;
                sink.event(Event::DialFailed { addr, refused }).await;
            }
            Err(_) => report_dial_timeout(addr, &*sink).await,
        }
    };
    task::spawn(dialing);
}

async fn report_dial_timeout(addr: Addr, sink: &impl Sink) {
    sink.dialed(&addr, Err(DialError::Unreachable(format!("no answer within {} s", DIAL_TIMEOUT.as_secs()))));
    sink.event(Event::DialFailed { addr, refused: false }).await;
}

/// Runs an outbound link, over TLS if the cluster is or was closed.
async fn greet<S: Sink>(stream: TcpStream, addr: Addr, sink: Arc<S>) {
    let Some(keyring) = sink.keyring().filter(|keyring| keyring.roster().dials_with_key(&keyring.key())).cloned()
    else {
        return link::run_tcp(stream, Some(addr), sink).await;
    };
    // Boxed, or the future of every plain link would be as large as a handshake's.
    Box::pin(greet_by_tls(stream, addr, keyring, sink)).await;
}

async fn greet_by_tls<S: Sink>(stream: TcpStream, addr: Addr, keyring: Arc<Keyring>, sink: Arc<S>) {
    let call = tls::call(stream, keyring.identity(), tls::MEMBERS, tls::members(&keyring));
    let called = tokio::select! {
        called = tokio::time::timeout(HELLO_TIMEOUT, call) => called,
        () = sink.stopped() => return,
    };
    let why = match called {
        Ok(Ok(stream)) => {
            let (stream, session) = stream.into_inner();
            return link::run_tls(stream, session.into(), Some(addr), sink).await;
        }
        Ok(Err(error)) => match (tls::why(&error), error.kind()) {
            (Some(why), _) => DialError::Refused(why.to_owned()),
            (None, io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
                DialError::Unreachable(tls::NO_TLS.to_owned())
            }
            (None, _) => DialError::Unreachable(format!("the TLS handshake failed: {error}")),
        },
        Err(_) => DialError::Unreachable(format!("no TLS handshake within {} s", HELLO_TIMEOUT.as_secs())),
    };
    sink.dialed(&addr, Err(why));
    sink.event(Event::DialFailed { addr, refused: false }).await;
}

/// Writes one frame into `bytes`, in place of what is there: length and content.
///
/// # Errors
/// The content's size, if it is larger than `max`.
pub fn frame(message: &Message, max: usize, bytes: &mut Vec<u8>) -> Result<(), usize> {
    bytes.clear();
    bytes.extend_from_slice(&[0; 4]);
    message.encode(bytes);
    let len = bytes.len() - 4;
    if len > max {
        return Err(len);
    }
    bytes[..4].copy_from_slice(&(len as u32).to_be_bytes());
    Ok(())
}

#[cfg(test)]
mod tests;
