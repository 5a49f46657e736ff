//! Follows this machine's address when it changes, as with DHCP behind a new router.
//!
//! `advertise` may also be the address of a router, a container's host or a VPN, and those must stay. So it is replaced
//! only if it was once the address of this machine's default route, and the machine no longer has it.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use tracing::warn;

use sensorctl_config::NodeConfig;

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
        choose(ip, is_assigned(ip), default_route_address(), &self.file)
    }
}

/// Whether an advertised address is that of this machine's default route, or once was.
pub(crate) fn is_own(addr: &str, data_dir: Option<&Path>) -> bool {
    let Ok(ip) = addr.parse().map(|addr: SocketAddr| addr.ip()) else { return false };
    default_route_address() == Some(ip) || data_dir.is_some_and(|dir| is_recorded(ip, &dir.join(FILE)))
}

/// Records that an address was that of the default route of the machine on which the gateway ran before a restore.
///
/// # Errors
/// If the data directory cannot be written.
pub fn record_restored(ip: IpAddr, data_dir: &Path) -> io::Result<()> {
    record(ip, &data_dir.join(FILE))
}

/// Whether this machine has an address.
pub fn is_assigned(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

fn record(ip: IpAddr, file: &Path) -> io::Result<()> {
    sensorctl_runtime::file::replace(file, format!("{ip}\n").as_bytes())
}

fn is_recorded(ip: IpAddr, file: &Path) -> bool {
    fs::read_to_string(file).is_ok_and(|text| text.trim().parse() == Ok(ip))
}

/// The address to advertise; `None` if there is no reason to change the one in use.
fn choose(configured: IpAddr, is_assigned: bool, default_route: Option<IpAddr>, file: &Path) -> Option<IpAddr> {
    let was_own = is_recorded(configured, file);
    if !was_own && default_route == Some(configured) {
        // It is tried again at the next poll.
        let _ = record(configured, file);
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

    #[test]
    fn a_restore_replaces_the_address_of_the_former_machine_and_keeps_a_name_or_a_router() {
        let dir = tempfile::tempdir().unwrap();
        let [former, spare]: [IpAddr; 2] = ["198.51.100.2", "198.51.100.9"].map(|ip| ip.parse().unwrap());
        record_restored(former, dir.path()).unwrap();

        assert_eq!(choose(former, false, Some(spare), &dir.path().join(FILE)), Some(spare));
        let addrs = ["198.51.100.2:7401", "hub.example.org:7401", "203.0.113.77:7401"];
        assert_eq!(addrs.map(|addr| is_own(addr, Some(dir.path()))), [true, false, false]);
    }
}
