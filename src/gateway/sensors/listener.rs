//! The port of a source that devices connect to. Who may write there is decided by the API's rules, through [`Admission`].

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, HeaderValue};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::Instrument as _;

use crate::machine::socket_owner::SocketOwner;
use crate::sensors::feed::Feed;

/// Connections at a time. Further ones are closed at once.
const CONNECTIONS_MAX: usize = 512;
/// How long a device may take for a TLS handshake, and after it for its first message.
pub(crate) const OPENING_TIMEOUT: Duration = Duration::from_secs(10);
/// Wait before a port that failed is tried again.
const RETRY: Duration = Duration::from_secs(1);

/// A connection, with or without TLS.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// The two ends of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    pub addr: SocketAddr,
    pub own: SocketAddr,
    /// Who had the client's socket when the connection was accepted.
    pub user: SocketOwner,
    pub has_tls: bool,
}

/// Decides who may write readings.
pub(crate) trait Admission: Send + Sync {
    /// Opens a connection with or without TLS, as the client chooses, and returns which.
    fn open(&self, stream: TcpStream) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, bool)>>;

    /// Checks a client that has the token in these headers, or none. The error says why it may not write.
    fn check<'a>(&'a self, peer: Peer, headers: &'a HeaderMap) -> BoxFuture<'a, Result<(), String>>;

    /// Whether an admitted client would still be admitted.
    fn is_still_allowed(&self, peer: Peer, headers: &HeaderMap) -> bool;
}

/// A gateway's admission, available once its API has started.
pub(crate) type PendingAdmission = watch::Receiver<Option<Arc<dyn Admission>>>;

/// The admission of sources that run without a gateway.
pub(crate) fn everybody() -> PendingAdmission {
    watch::channel(Some(Arc::new(Everybody(None)) as Arc<dyn Admission>)).1
}

/// Needs no token. It has the TLS of the admission that it replaces.
struct Everybody(Option<Arc<dyn Admission>>);

impl Admission for Everybody {
    fn open(&self, stream: TcpStream) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, bool)>> {
        match &self.0 {
            Some(api) => api.open(stream),
            None => async { Ok((Box::new(stream) as _, false)) }.boxed(),
        }
    }

    fn check<'a>(&'a self, _: Peer, _: &'a HeaderMap) -> BoxFuture<'a, Result<(), String>> {
        async { Ok(()) }.boxed()
    }

    fn is_still_allowed(&self, _: Peer, _: &HeaderMap) -> bool {
        true
    }
}

/// A device that has connected, and has not been checked yet.
pub(crate) struct Connection {
    pub stream: Box<dyn Stream>,
    pub peer: Peer,
    pub admission: Arc<dyn Admission>,
}

/// Puts a device's password where the API looks for a token.
pub(crate) fn add_password(headers: &mut HeaderMap, password: &[u8]) {
    headers.extend(HeaderValue::from_bytes(&[b"Bearer ", password].concat()).map(|value| (AUTHORIZATION, value)));
}

/// Gives each connection to `serve`. They all end with this future.
pub(crate) async fn run<F: Future<Output = ()> + Send + 'static>(
    addr: &str,
    admits_anyone: bool,
    mut admission: PendingAdmission,
    feed: &Feed,
    serve: impl Fn(Connection) -> F + Clone + Send + 'static,
) {
    let admission = admission.wait_for(Option::is_some).await.ok().and_then(|admission| admission.clone());
    let Some(admission) = admission else {
        return feed.lose("takes its access rules from the API, and this gateway has none; set node.api");
    };
    let admission: Arc<dyn Admission> = if admits_anyone { Arc::new(Everybody(Some(admission))) } else { admission };

    let port = loop {
        match TcpListener::bind(addr).await {
            Ok(port) => break port,
            Err(error) => feed.lose(&format!("cannot listen on {addr}: {error}; free the port, or change `listen`")),
        }
        sleep(RETRY).await;
    };
    feed.find();

    let mut connections = JoinSet::new();
    loop {
        let (stream, addr, own) =
            match port.accept().await.and_then(|(stream, addr)| Ok((addr, stream.local_addr()?, stream))) {
                Ok((addr, own, stream)) => (stream, addr, own),
                Err(error) => {
                    feed.complain(format!("a connection could not be accepted: {error}"));
                    sleep(RETRY).await;
                    continue;
                }
            };

        // Reap the connections that have ended, so that they do not count.
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTIONS_MAX {
            feed.complain(format!("has {CONNECTIONS_MAX} connections, and takes no more; use several sources"));
            continue;
        }

        let user = SocketOwner::of(addr, own);
        let _ = stream.set_nodelay(true);
        let admission = admission.clone();
        let serve = serve.clone();
        let connection = async move {
            let opened = timeout(OPENING_TIMEOUT, admission.open(stream)).await;
            if let Ok(Ok((stream, has_tls))) = opened {
                serve(Connection { stream, peer: Peer { addr, own, user, has_tls }, admission }).await;
            }
        };
        connections.spawn(connection.in_current_span());
    }
}
