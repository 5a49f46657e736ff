//! Looks up one TCP socket with `sock_diag(7)`.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;

use netlink_packet_core::{NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::SockDiagMessage;
use netlink_packet_sock_diag::constants::{AF_INET, AF_INET6, IPPROTO_TCP};
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, InetResponseHeader, SocketId, StateFlags};
use parking_lot::Mutex;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

/// Room for a request or a reply.
const MESSAGE_BYTES_MAX: usize = 1024;
/// The index of the loopback interface in every network namespace.
const LOOPBACK: u32 = 1;
/// The cookie that matches any socket.
const ANY_COOKIE: [u8; 8] = [0xff; 8];

/// A netlink socket to a kernel that answers.
pub(super) struct SockDiag(Mutex<OwnedFd>);

impl SockDiag {
    /// `None` if the kernel does not find a connection made for this purpose. A kernel without the module for TCP gives
    /// the same error as for a socket that is gone, so only such a trial tells the two apart.
    pub(super) fn open() -> Option<Self> {
        let (family, protocol) = (AddressFamily::NETLINK, Some(netlink::SOCK_DIAG));
        let socket = rustix::net::socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol).ok()?;
        let kernel = Self(Mutex::new(socket));

        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).ok()?;
        let own = listener.local_addr().ok()?;
        let client = TcpStream::connect(own).ok()?;
        kernel.owner(client.local_addr().ok()?, own).map(|_| kernel)
    }

    /// The user who has the socket at `peer` that is connected to `own`.
    pub(super) fn owner(&self, peer: SocketAddr, own: SocketAddr) -> Option<u32> {
        // A closed socket has no inode, and may be reported as root's.
        self.connected(peer, own).filter(|found| found.inode != 0).map(|found| found.uid)
    }

    /// The socket at `local` that is connected to `remote`.
    pub(super) fn connected(&self, local: SocketAddr, remote: SocketAddr) -> Option<InetResponseHeader> {
        let found = self.find(SocketId {
            source_address: local.ip().to_canonical(),
            source_port: local.port(),
            destination_address: remote.ip().to_canonical(),
            destination_port: remote.port(),
            // Only a socket that is bound to an interface is compared with this.
            interface_id: match local {
                SocketAddr::V6(local) if local.scope_id() != 0 => local.scope_id(),
                _ => LOOPBACK,
            },
            cookie: ANY_COOKIE,
        })?;

        // Without such a connection, the kernel reports a listener on the local port.
        let ports = (found.socket_id.source_port, found.socket_id.destination_port);
        (ports == (local.port(), remote.port())).then_some(found)
    }

    fn find(&self, socket_id: SocketId) -> Option<InetResponseHeader> {
        let mut request = NetlinkMessage::from(SockDiagMessage::InetRequest(InetRequest {
            family: if socket_id.source_address.is_ipv4() { AF_INET } else { AF_INET6 },
            protocol: IPPROTO_TCP,
            extensions: ExtensionFlags::empty(),
            states: StateFlags::all(),
            socket_id,
        }));
        request.header.flags = NLM_F_REQUEST;
        request.finalize();
        let mut bytes = [0; MESSAGE_BYTES_MAX];
        let sent = &mut bytes[..request.buffer_len()];
        request.serialize(sent);

        let socket = self.0.lock();
        rustix::net::send(&*socket, sent, SendFlags::empty()).ok()?;
        // The kernel has queued its reply before `send` returns.
        let (length, _) = rustix::net::recv(&*socket, &mut bytes[..], RecvFlags::DONTWAIT).ok()?;
        drop(socket);

        match NetlinkMessage::deserialize(&bytes[..length]).ok()?.payload {
            NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(response)) => Some(response.header),
            _ => None,
        }
    }
}
