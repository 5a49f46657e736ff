//! Admission of connections at the peer port.
//!
//! The first byte distinguishes plain frames from TLS. An open cluster accepts both. A closed one accepts only TLS,
//! from keys on its roster and from joining gateways with a token, and reveals nothing to others.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::server::Acceptor;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use crate::access::Keyring;
use crate::transport::handshake_slots::{HandshakeSlot, HandshakeSlots, Origin, WrongTokens};
use crate::transport::join::Request;
use crate::transport::{HANGUP_TIMEOUT, HELLO_TIMEOUT, Sink, join, link, tls};
use sensorctl_values::id::LinkId;
use sensorctl_values::vec_map::VecMap;

/// Maximum concurrent inbound connections.
const ACCEPTED_MAX: usize = 1024;
/// Limits on pending handshakes from unknown addresses: total and per address.
const STRANGERS: (usize, usize) = (64, 8);
/// The same limits for addresses with an established link. Many gateways may share one address.
const NEIGHBOURS: (usize, usize) = (256, 64);
/// Refusals are reported without a link id: there is no link yet, and identical log lines are deduplicated.
const NO_LINK: LinkId = LinkId(0);

/// Accepts the connections of one gateway.
pub(super) struct PeerPort<S> {
    sink: Arc<S>,
    links: Arc<Semaphore>,
    keys: Option<Keys>,
}

/// The state needed to authenticate peers.
struct Keys {
    keyring: Arc<Keyring>,
    members: Arc<ServerConfig>,
    newcomers: Arc<ServerConfig>,
    strangers: Arc<HandshakeSlots>,
    neighbours: Arc<HandshakeSlots>,
    /// Number of established links, by address.
    known: Arc<Mutex<VecMap<Origin, usize>>>,
    wrong_tokens: WrongTokens,
}

/// A peer that has completed its handshake.
enum Peer {
    Member(Box<TlsStream<TcpStream>>),
    Newcomer(Box<TlsStream<TcpStream>>, Request),
}

/// Why a peer was refused during its handshake.
#[derive(Debug, thiserror::Error)]
enum HandshakeError {
    #[error("it speaks no TLS, and this cluster is closed")]
    NoTls,
    #[error("its key is not on the roster")]
    UnknownKey,
    #[error("it has sent too many wrong tokens")]
    TooManyWrongTokens,
    #[error("{0}")]
    Io(#[from] io::Error),
}

impl<S: Sink> PeerPort<S> {
    pub(super) fn new(sink: Arc<S>) -> Self {
        let keys = sink.keyring().map(|keyring| Keys {
            keyring: keyring.clone(),
            members: tls::server(keyring.identity(), tls::MEMBERS, tls::members(keyring)),
            newcomers: tls::server(keyring.identity(), tls::NEWCOMERS, Box::new(|_| Ok(()))),
            strangers: HandshakeSlots::new(STRANGERS.0, STRANGERS.1),
            neighbours: HandshakeSlots::new(NEIGHBOURS.0, NEIGHBOURS.1),
            known: Arc::default(),
            wrong_tokens: WrongTokens::default(),
        });
        Self { sink, links: Arc::new(Semaphore::new(ACCEPTED_MAX)), keys }
    }

    /// Waits until another connection may be accepted. A closed cluster accepts all, and checks their keys afterwards.
    pub(super) async fn permit(&self) -> Option<OwnedSemaphorePermit> {
        if self.keys.as_ref().is_some_and(|keys| keys.keyring.is_closed()) {
            return None;
        }
        Some(self.links.clone().acquire_owned().await.expect("the semaphore is never closed"))
    }

    /// Identifies the peer and runs the link until it ends.
    pub(super) async fn open(&self, stream: TcpStream, from: SocketAddr, permit: Option<OwnedSemaphorePermit>) {
        let Some(keys) = &self.keys else { return link::run_tcp(stream, None, self.sink.clone()).await };
        let is_open = permit.is_some() && !keys.keyring.is_closed();
        if is_open {
            match timeout(HELLO_TIMEOUT, speaks_tls(&stream)).await {
                Ok(Ok(true)) => {}
                Ok(Ok(false)) => {
                    // Remember the address: once the cluster is closed, this neighbour reconnects with its key and
                    // needs the higher handshake limits, since many neighbours may share an address.
                    let _known = LinkGuard::new(&keys.known, Origin::from(from.ip()));
                    return link::run_tcp(stream, None, self.sink.clone()).await;
                }
                Ok(Err(_)) => return,
                Err(_) => return self.refuse(from, "no frame within 5 s"),
            }
        }
        // Boxed, or the future of every plain link would be as large as a handshake's.
        Box::pin(self.open_by_tls(keys, stream, from, permit)).await;
    }

    async fn open_by_tls(
        &self,
        keys: &Keys,
        stream: TcpStream,
        from: SocketAddr,
        permit: Option<OwnedSemaphorePermit>,
    ) {
        let origin = Origin::from(from.ip());
        let slot = keys.take_slot(origin);
        let peer = tokio::select! {
            peer = timeout(HELLO_TIMEOUT, keys.handshake(stream, origin)) => peer,
            () = slot.lost() => return self.refuse(from, "its unfinished handshake was evicted by newer connections"),
            () = self.sink.stopped() => return,
        };
        drop(slot);

        match peer {
            Ok(Ok(Peer::Member(stream))) => {
                let permit = permit.or_else(|| self.links.clone().try_acquire_owned().ok());
                let Some(_permit) = permit else { return self.refuse(from, "there are too many links") };
                let _known = LinkGuard::new(&keys.known, origin);
                let (stream, session) = stream.into_inner();
                link::run_tls(stream, session.into(), None, self.sink.clone()).await;
            }
            Ok(Ok(Peer::Newcomer(stream, request))) => {
                let is_valid = tokio::select! {
                    is_valid = join::answer(*stream, request, &*self.sink) => is_valid,
                    () = self.sink.stopped() => return,
                };
                if !is_valid {
                    keys.wrong_tokens.count(origin, Instant::now());
                    self.refuse(from, "it has no valid token");
                }
            }
            Ok(Err(error)) => self.refuse(from, &error.to_string()),
            Err(_) => self.refuse(from, "its handshake took longer than 5 s"),
        }
    }

    fn refuse(&self, from: SocketAddr, why: &str) {
        self.sink.reject(NO_LINK, format!("{} was refused: {why}", from.ip().to_canonical()), false);
    }
}

impl Keys {
    fn take_slot(&self, origin: Origin) -> HandshakeSlot {
        let is_known = self.known.lock().contains_key(&origin);
        if is_known { self.neighbours.take(origin) } else { self.strangers.take(origin) }
    }

    /// Performs the handshake and reads a join request, if any.
    async fn handshake(&self, stream: TcpStream, origin: Origin) -> Result<Peer, HandshakeError> {
        if !speaks_tls(&stream).await? {
            return Err(HandshakeError::NoTls);
        }

        let hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let is_newcomer =
            hello.client_hello().alpn().is_some_and(|mut protocols| protocols.any(|one| one == tls::NEWCOMERS));
        let config = if is_newcomer { &self.newcomers } else { &self.members };
        let mut stream = match hello.into_stream(config.clone()).into_fallible().await {
            Ok(stream) => Box::new(stream),
            Err((error, stream)) => {
                linger(stream).await;
                let is_stranger = tls::is_stranger(&error);
                return Err(if is_stranger { HandshakeError::UnknownKey } else { error.into() });
            }
        };
        if !is_newcomer {
            return Ok(Peer::Member(stream));
        }

        if self.wrong_tokens.is_too_many(origin, Instant::now()) {
            return Err(HandshakeError::TooManyWrongTokens);
        }
        let request = join::request(&mut stream).await?;
        Ok(Peer::Newcomer(stream, request))
    }
}

/// Peeks whether the first byte begins a TLS handshake.
async fn speaks_tls(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    match stream.peek(&mut first).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(first[0] == tls::HANDSHAKE),
    }
}

/// Lets the peer read the refusal: closing a socket with unread input resets it and discards sent data.
async fn linger(mut stream: TcpStream) {
    let _ = stream.shutdown().await;
    let end = Instant::now() + HANGUP_TIMEOUT;
    let mut unread = [0; 1024];
    while let Ok(Ok(1..)) = timeout_at(end, stream.read(&mut unread)).await {}
}

/// Counts a link while it is open.
struct LinkGuard(Arc<Mutex<VecMap<Origin, usize>>>, Origin);

impl LinkGuard {
    fn new(known: &Arc<Mutex<VecMap<Origin, usize>>>, origin: Origin) -> Self {
        *known.lock().entry(origin).or_default() += 1;
        Self(known.clone(), origin)
    }
}

impl Drop for LinkGuard {
    fn drop(&mut self) {
        let mut known = self.0.lock();
        if let Some(links) = known.get_mut(&self.1) {
            *links -= 1;
            if *links == 0 {
                known.remove(&self.1);
            }
        }
    }
}
