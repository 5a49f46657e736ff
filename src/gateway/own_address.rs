//! Follows this machine's address when it changes, as with DHCP behind a new router.
//!
//! `advertise` may also be the address of a router, a container's host or a VPN, and those must stay. So it is replaced
//! only if it was once the address of this machine's default route, and the machine no longer has it.

use std::fs;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tracing::warn;

use crate::config::NodeConfig;

/// The file in the data directory that holds `advertise`, once that was the address of the default route.
const FILE: &str = "own-address";
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The advertised address of a gateway that listens on all interfaces.
pub struct OwnAddress {
    configured: SocketAddr,
    in_use: IpAddr,
    file: PathBuf,
}

impl OwnAddress {
    /// Puts the machine's present address into `config`. Returns `None` if the address is one that is never replaced.
    pub fn apply(config: &mut NodeConfig) -> Option<Self> {
        config.listen.parse::<SocketAddr>().ok().filter(|listen| listen.ip().is_unspecified())?;
        let configured: SocketAddr = config.params.addr.parse().ok()?;
        let mut own = Self { configured, in_use: configured.ip(), file: config.data_dir.as_ref()?.join(FILE) };
        if let Some(ip) = own.present().filter(|ip| *ip != configured.ip()) {
            warn!(%configured, %ip, "this machine no longer has the address in `advertise`, so it advertises its new one");
            own.in_use = ip;
            config.params.addr = SocketAddr::new(ip, configured.port()).to_string().into();
            let api = config.params.api.as_ref().and_then(|api| api.parse::<SocketAddr>().ok());
            if let Some(api) = api.filter(|api| api.ip() == configured.ip()) {
                config.params.api = Some(SocketAddr::new(ip, api.port()).to_string().into());
            }
        }
        Some(own)
    }

    /// Waits until another address should be advertised.
    pub async fn changed(&self) {
        while self.present().is_none_or(|ip| ip == self.in_use) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn present(&self) -> Option<IpAddr> {
        let ip = self.configured.ip();
        choose(ip, UdpSocket::bind((ip, 0)).is_ok(), default_route_address(), &self.file)
    }
}

/// The address to advertise; `None` if there is no reason to change the one in use.
fn choose(configured: IpAddr, is_assigned: bool, default_route: Option<IpAddr>, file: &Path) -> Option<IpAddr> {
    let was_own = fs::read_to_string(file).is_ok_and(|text| text.trim().parse() == Ok(configured));
    if !was_own && default_route == Some(configured) {
        // It is tried again at the next poll.
        let _ = sensorctl_runtime::file::replace(file, format!("{configured}\n").as_bytes());
    }
    if is_assigned {
        Some(configured)
    } else {
        default_route.filter(|ip| was_own && ip.is_ipv4() == configured.is_ipv4())
    }
}

/// The source address of the default route.
///
/// Connecting a UDP socket only looks up the route; no packet is sent. The targets are addresses for documentation.
pub fn default_route_address() -> Option<IpAddr> {
    [("0.0.0.0:0", "203.0.113.1:9"), ("[::]:0", "[2001:db8::1]:9")].into_iter().find_map(|(any, target)| {
        let socket = UdpSocket::bind(any).ok()?;
        socket.connect(target).ok()?;
        Some(socket.local_addr().ok()?.ip())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_former_address_of_the_default_route_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(FILE);
        let [old, new, vpn]: [IpAddr; 3] = ["192.168.1.2", "192.168.7.9", "10.8.0.2"].map(|ip| ip.parse().unwrap());
        assert_eq!(choose(vpn, true, Some(old), &file), Some(vpn));
        assert_eq!(choose(vpn, false, Some(old), &file), None, "a VPN that is down");
        assert_eq!(choose(old, true, Some(old), &file), Some(old));
        assert_eq!(choose(old, false, None, &file), None, "a cable that is unplugged");
        assert_eq!(choose(old, false, Some(new), &file), Some(new));
        assert_eq!(choose(old, true, Some(new), &file), Some(old));
    }
}
