//! Connections within one process: the same frames, without sockets and without the kernel.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc;

use sensorctl_core::data::system::Addr;
use sensorctl_values::id::Hash;

/// Bytes that one direction of a connection holds before its writer waits.
const PIPE_BYTES: usize = 64 * 1024;

/// One end of a connection, and the peer's key, which needs no proof within a process.
pub(super) type Met = (DuplexStream, Option<Hash>);

/// The listener at an address.
struct Port {
    key: Option<Hash>,
    accepted: mpsc::UnboundedSender<Met>,
}

/// Addresses within this process. Clones are the same net.
#[derive(Clone, Default)]
pub struct MemoryNet {
    ports: Arc<Mutex<HashMap<Addr, Port>>>,
    /// Addresses that are not registered here are reached over TCP.
    beside_tcp: bool,
}

/// The accepting end of one address.
pub struct MemoryListener {
    net: MemoryNet,
    accepted: mpsc::UnboundedReceiver<Met>,
}

impl MemoryNet {
    /// An in-process network whose nodes also connect to other processes' nodes over TCP, in both directions.
    pub fn beside_tcp() -> Self {
        Self { beside_tcp: true, ..Self::default() }
    }

    /// Whether only in-process addresses are reachable.
    pub(crate) fn stands_alone(&self) -> bool {
        !self.beside_tcp
    }

    /// The number of addresses that are bound.
    pub fn listeners(&self) -> usize {
        self.ports.lock().len()
    }

    /// Binds an address, replacing any previous listener.
    pub fn listen(&self, addr: Addr) -> MemoryListener {
        self.listen_as(addr, None)
    }

    /// Like `listen`, for a gateway with this key.
    pub fn listen_as(&self, addr: Addr, key: Option<Hash>) -> MemoryListener {
        let (port, accepted) = mpsc::unbounded_channel();
        self.ports.lock().insert(addr, Port { key, accepted: port });
        MemoryListener { net: self.clone(), accepted }
    }

    /// Connects as the gateway with the key `own`; `None` if nobody listens there.
    pub fn connect(&self, addr: &Addr, own: Option<Hash>) -> Option<Met> {
        let (near, far) = duplex(PIPE_BYTES);
        let ports = self.ports.lock();
        let port = ports.get(addr)?;
        port.accepted.send((far, own)).ok()?;
        Some((near, port.key))
    }
}

impl MemoryListener {
    /// The net that this address is on.
    pub(crate) fn net(&self) -> &MemoryNet {
        &self.net
    }

    /// The next connection.
    pub async fn accept(&mut self) -> Met {
        self.accepted.recv().await.expect("the net holds the sending end")
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn bytes_pass_and_an_address_without_a_listener_refuses() {
        let net = MemoryNet::default();
        assert!(net.connect(&"a".into(), None).is_none());
        let (a, b) = (Some(Hash::of(b"a")), Some(Hash::of(b"b")));
        let mut listener = net.listen_as("a".into(), a);
        let (mut near, met) = net.connect(&"a".into(), b).unwrap();
        near.write_all(b"frame").await.unwrap();
        let mut bytes = [0; 5];
        let (mut far, peer) = listener.accept().await;
        far.read_exact(&mut bytes).await.unwrap();
        assert_eq!(&bytes, b"frame");
        assert_eq!((met, peer), (a, b), "each knows whom it has met");
        drop(listener);
        assert!(net.connect(&"a".into(), None).is_none(), "whoever has gone is not reached");
    }
}
