//! Finds the user behind a loopback connection in the kernel's socket table.

use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt;

/// Whether a connection comes from this process's own user, or from root, who may do everything anyway.
pub(super) fn is_own(peer: SocketAddr) -> bool {
    let list = std::fs::read_to_string("/proc/net/tcp").unwrap_or_default();
    let own = std::fs::metadata("/proc/self").map(|process| process.uid()).ok();
    owner(&list, peer).is_some_and(|uid| Some(uid) == own || uid == 0)
}

/// The owner of the socket with this local address.
fn owner(list: &str, peer: SocketAddr) -> Option<u32> {
    let IpAddr::V4(ip) = peer.ip() else { return None };
    // The kernel writes an address as a number whose bytes are in network order.
    let wanted = format!("{:08X}:{:04X}", u32::from_ne_bytes(ip.octets()), peer.port());
    list.lines().find_map(|line| {
        let mut words = line.split_whitespace().skip(1);
        (words.next()? == wanted).then(|| words.nth(5)?.parse().ok())?
    })
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn the_kernel_knows_whose_connection_it_is() {
        use std::net::{TcpListener, TcpStream};

        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (_, peer) = listener.accept().unwrap();
        assert!(is_own(peer));
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn the_other_end_of_a_connection_does_not_count() {
        let list = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n   \
            0: 0100007F:1F90 0100007F:C350 01 00000000:00000000 00:00000000 00000000     0        0 1 1\n   \
            1: 0100007F:C350 0100007F:1F90 01 00000000:00000000 00:00000000 00000000  1000        0 2 1\n";
        let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        assert_eq!(owner(list, at(0xC350)), Some(1000));
        assert_eq!(owner(list, at(0x1F90)), Some(0));
        assert_eq!(owner(list, at(1)), None);
    }
}
