//! The peer port.

use std::io;
use std::sync::Arc;

use tokio::net::TcpListener;
use tracing::warn;

use crate::task;
use crate::transport::peer_port::PeerPort;
use crate::transport::{MemoryListener, Sink, link};

/// Why a port could not be bound.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// Another process has the port.
    #[error(
        "{what} address {addr} is taken by another process: stop that one (`sensorctl cluster list` shows local clusters), \
         or choose another port"
    )]
    Taken { what: &'static str, addr: String },
    /// The address is not ours, or not allowed.
    #[error("{what} address {addr} cannot be listened on: {source}")]
    Refused { what: &'static str, addr: String, source: io::Error },
}

/// Where peers connect. At least one of the two listeners is set.
pub struct Listener {
    /// A port of this machine.
    pub tcp: Option<TcpListener>,
    /// An address within this process.
    pub memory: Option<MemoryListener>,
}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Self {
        Self { tcp: Some(listener), memory: None }
    }
}

impl From<MemoryListener> for Listener {
    fn from(listener: MemoryListener) -> Self {
        Self { tcp: None, memory: Some(listener) }
    }
}

/// Binds `addr`; `what` names the port in the error: `peer` or `API`.
pub async fn listen(what: &'static str, addr: &str) -> Result<TcpListener, ListenError> {
    TcpListener::bind(addr).await.map_err(|source| match source.kind() {
        io::ErrorKind::AddrInUse => ListenError::Taken { what, addr: addr.to_owned() },
        _ => ListenError::Refused { what, addr: addr.to_owned(), source },
    })
}

/// Accepts peers until the task is dropped.
pub async fn serve<S: Sink>(listener: Listener, sink: Arc<S>) {
    let Listener { tcp, memory } = listener;
    tokio::join!(serve_tcp(tcp, &sink), serve_memory(memory, &sink));
}

async fn serve_memory<S: Sink>(listener: Option<MemoryListener>, sink: &Arc<S>) {
    let Some(mut listener) = listener else { return };
    loop {
        let (stream, key) = listener.accept().await;
        task::spawn(link::run_in_memory(stream, None, key, sink.clone()));
    }
}

async fn serve_tcp<S: Sink>(listener: Option<TcpListener>, sink: &Arc<S>) {
    let Some(listener) = listener else { return };
    let peer_port = Arc::new(PeerPort::new(sink.clone()));
    loop {
        let permit = peer_port.permit().await;
        match listener.accept().await {
            Ok((stream, from)) => {
                let peer_port = peer_port.clone();
                task::spawn(async move { peer_port.open(stream, from, permit).await });
            }
            Err(error) => {
                // Usually out of descriptors; closing connections will free some.
                warn!(err = %error, "a connection could not be accepted");
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
        }
    }
}
