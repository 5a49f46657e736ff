//! The address under which other gateways reach this machine.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use sysinfo::Networks;

use sensorctl_gateway::own_address::default_route_address;

/// An IP address or a DNS name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Host {
    Ip(IpAddr),
    Name(String),
}

impl Host {
    /// The address to bind: the host if it is loopback, else all interfaces, since a name may resolve to a router in
    /// front of this machine.
    pub(crate) fn listens_on(&self) -> IpAddr {
        match self {
            Self::Ip(ip) if ip.is_loopback() => *ip,
            Self::Name(name) if name == "localhost" => Ipv4Addr::LOCALHOST.into(),
            _ => self.all_interfaces(),
        }
    }

    /// The wildcard address of the host's family. For a name, that is the family of this machine's address.
    pub(crate) fn all_interfaces(&self) -> IpAddr {
        match self {
            Self::Ip(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
            Self::Name(_) if own_address().is_some_and(|ip| ip.is_ipv6()) => Ipv6Addr::UNSPECIFIED.into(),
            _ => Ipv4Addr::UNSPECIFIED.into(),
        }
    }

    /// The value of `node.listen`.
    pub(crate) fn listen(&self, port: u16) -> String {
        SocketAddr::new(self.listens_on(), port).to_string()
    }

    pub(crate) fn with_port(&self, port: u16) -> String {
        match self {
            Self::Ip(ip) => SocketAddr::new(*ip, port).to_string(),
            Self::Name(name) => format!("{name}:{port}"),
        }
    }
}

/// Why a text is not the address of a machine.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ParseHostError {
    #[error("other gateways cannot connect to this address: give the one that they use")]
    Unspecified,
    #[error("write an IP address or a DNS name, without a port")]
    Malformed,
}

impl FromStr for Host {
    type Err = ParseHostError;

    fn from_str(text: &str) -> Result<Self, ParseHostError> {
        let text = text.trim();
        if let Ok(ip) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
            return if ip.is_unspecified() { Err(ParseHostError::Unspecified) } else { Ok(Self::Ip(ip)) };
        }

        let name = text.trim_end_matches('.');
        // An all-numeric last label is a mistyped IP address (RFC 1123, section 2.1).
        let ends_in_digits = name.rsplit('.').next().is_some_and(|last| last.bytes().all(|c| c.is_ascii_digit()));
        if name.len() <= 253 && name.split('.').all(is_label) && !ends_in_digits {
            Ok(Self::Name(text.to_ascii_lowercase()))
        } else {
            Err(ParseHostError::Malformed)
        }
    }
}

/// Whether this can be a part of a DNS name.
fn is_label(label: &str) -> bool {
    (1..=63).contains(&label.len()) && label.bytes().all(|c| c.is_ascii_alphanumeric() || b"-_".contains(&c))
}

/// The address under which others most likely reach this machine: that of its default route, or else of a network that
/// is no bridge for containers.
pub(super) fn own_address() -> Option<IpAddr> {
    default_route_address().filter(is_reachable).or_else(|| {
        let networks = Networks::new_with_refreshed_list().ok()?;
        let all =
            networks.iter().flat_map(|(name, network)| network.ip_networks().iter().map(move |net| (name, net.addr)));
        let reachable = all.filter(|(name, ip)| is_reachable(ip) && !is_container_bridge(&name.to_string_lossy()));
        reachable.min_by_key(|(name, ip)| (ip.is_ipv6(), *name, *ip)).map(|(_, ip)| ip)
    })
}

fn is_reachable(ip: &IpAddr) -> bool {
    !ip.is_loopback() && !ip.is_unspecified() && !is_link_local(ip)
}

/// Such a bridge has the same address on every machine.
fn is_container_bridge(interface: &str) -> bool {
    ["docker", "br-", "virbr", "podman", "cni", "lxcbr", "lxdbr"].iter().any(|prefix| interface.starts_with(prefix))
}

fn is_link_local(ip: &IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_listens_in_the_family_of_its_address() {
        let listen =
            ["192.0.2.1", "[2001:db8::1]", "::1", "localhost"].map(|it| it.parse::<Host>().unwrap().listen(7401));
        assert_eq!(listen, ["0.0.0.0:7401", "[::]:7401", "[::1]:7401", "127.0.0.1:7401"]);
    }

    #[test]
    fn a_host_is_an_address_or_name_without_a_port() {
        let with_port = |text: &str| text.parse::<Host>().map(|host| host.with_port(7401)).ok();
        assert_eq!(with_port("Hub.Example.org").as_deref(), Some("hub.example.org:7401"));
        assert_eq!(with_port("2001:db8::1").as_deref(), Some("[2001:db8::1]:7401"));
        for wrong in ["", "hub:7401", "10.0.0.256", "http://hub", "a..b", "0.0.0.0", "::", "192.0.2.1.5"] {
            assert_eq!(with_port(wrong), None, "{wrong}");
        }
    }
}
