//! Asks the kernel about a TCP connection: the user at its other end within this machine, and its send queue.

#[cfg(target_os = "linux")]
mod sock_diag;

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

/// The ids of system users, and of systemd's dynamic users up to `nobody`.
const SERVICE_USERS: [RangeInclusive<u32>; 2] = [1..=999, 61184..=65535];

/// Who has the client's socket of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SocketOwner {
    /// The user with this id.
    User(u32),
    /// No process of this machine: the socket is closed, or it is elsewhere.
    #[default]
    None,
    /// This kernel does not name the owners of sockets.
    Unknown,
}

impl SocketOwner {
    /// Asks the kernel about the connection from `peer` to `own`. A client may close its socket at any time, so call this
    /// as soon as the connection is accepted.
    pub fn of(peer: SocketAddr, own: SocketAddr) -> Self {
        if is_from_here(peer.ip(), Some(own)) { ask(peer, own) } else { Self::None }
    }

    /// Whether this kernel names the owners of sockets. The first call finds that out, and needs free file descriptors.
    pub fn can_be_known() -> bool {
        let nowhere = SocketAddr::from(([127, 0, 0, 1], 0));
        ask(nowhere, nowhere) != Self::Unknown
    }

    /// Whether it is root, or the user of this process.
    pub fn is_root_or_own(self) -> bool {
        self == Self::User(0) || self == Self::User(own_user())
    }

    /// Whether it is a service account other than that of this process. A closed socket may have belonged to one.
    pub(crate) fn may_be_service(self) -> bool {
        match self {
            Self::User(user) => is_service(user, own_user),
            Self::None => true,
            Self::Unknown => false,
        }
    }
}

/// Whether a client at `peer` that has called the address `own` is on this machine.
pub(crate) fn is_from_here(peer: IpAddr, own: Option<SocketAddr>) -> bool {
    let peer = peer.to_canonical();
    peer.is_loopback() || own.is_some_and(|own| own.ip().to_canonical() == peer)
}

fn is_service(user: u32, own_user: impl Fn() -> u32) -> bool {
    SERVICE_USERS.iter().any(|ids| ids.contains(&user)) && user != own_user()
}

fn own_user() -> u32 {
    rustix::process::geteuid().as_raw()
}

#[cfg(target_os = "linux")]
static KERNEL: std::sync::LazyLock<Option<sock_diag::SockDiag>> = std::sync::LazyLock::new(sock_diag::SockDiag::open);

/// The bytes that were written to the connection from `own` to `peer` and are not acknowledged, if the kernel tells.
#[cfg(target_os = "linux")]
pub(crate) fn send_queue(own: SocketAddr, peer: SocketAddr) -> Option<u32> {
    KERNEL.as_ref()?.connected(own, peer).map(|socket| socket.send_queue)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn send_queue(_: SocketAddr, _: SocketAddr) -> Option<u32> {
    None
}

#[cfg(target_os = "linux")]
fn ask(peer: SocketAddr, own: SocketAddr) -> SocketOwner {
    let Some(kernel) = KERNEL.as_ref() else { return SocketOwner::Unknown };
    kernel.owner(peer, own).map_or(SocketOwner::None, SocketOwner::User)
}

#[cfg(not(target_os = "linux"))]
fn ask(_: SocketAddr, _: SocketAddr) -> SocketOwner {
    SocketOwner::Unknown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_accounts_are_two_ranges_of_ids_without_the_gateways_own() {
        for user in [1, 33, 999, 61184, 65532, 65534, 65535] {
            assert!(is_service(user, || 996) && !is_service(user, || user), "{user}");
        }
        for user in [0, 1000, 61183, 65536, 1_000_000] {
            assert!(!is_service(user, || 996), "{user}");
        }
        assert!(SocketOwner::None.may_be_service() && !SocketOwner::Unknown.may_be_service());
        assert!(!SocketOwner::None.is_root_or_own() && !SocketOwner::Unknown.is_root_or_own());
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_socket_has_an_owner_until_it_is_closed() {
        use std::net::{Shutdown, TcpListener, TcpStream};

        for (listens, dials) in
            [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("::", "127.0.0.1"), ("127.0.0.1", "::ffff:127.0.0.1")]
        {
            if [listens, dials].concat().contains(':') && TcpListener::bind("[::1]:0").is_err() {
                eprintln!("skipped {listens} and {dials}: this machine has no IPv6");
                continue;
            }
            let listener = TcpListener::bind((listens, 0)).unwrap();
            let client = TcpStream::connect((dials, listener.local_addr().unwrap().port())).unwrap();
            let (server, peer) = listener.accept().unwrap();
            let owner = || SocketOwner::of(peer, server.local_addr().unwrap());

            assert_eq!(owner(), SocketOwner::User(own_user()), "{listens} {dials}");
            client.shutdown(Shutdown::Write).unwrap();
            assert_eq!(owner(), SocketOwner::User(own_user()), "the client still waits for its answer");
            drop(client);
            // A process that another test is starting may hold a copy of the descriptor for a moment.
            assert!((0..1_000_000).any(|_| owner() == SocketOwner::None), "{listens} {dials}");
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_listener_on_the_clients_port_is_not_taken_for_the_client() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let owner = SocketOwner::of(listener.local_addr().unwrap(), "127.0.0.1:7501".parse().unwrap());
        assert_eq!((owner, SocketOwner::can_be_known()), (SocketOwner::None, true));
    }
}
