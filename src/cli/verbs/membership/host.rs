//! The address under which other gateways reach this machine.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

/// An IP address or a DNS name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Host {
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
            _ => Ipv4Addr::UNSPECIFIED.into(),
        }
    }

    pub(crate) fn with_port(&self, port: u16) -> String {
        match self {
            Self::Ip(ip) => SocketAddr::new(*ip, port).to_string(),
            Self::Name(name) => format!("{name}:{port}"),
        }
    }
}

/// A text that is neither an IP address nor a DNS name.
#[derive(Debug, thiserror::Error)]
#[error("write an IP address or a DNS name, without a port; --port sets that")]
pub(super) struct ParseHostError;

impl FromStr for Host {
    type Err = ParseHostError;

    fn from_str(text: &str) -> Result<Self, ParseHostError> {
        if let Ok(ip) = text.trim_matches(['[', ']']).parse() {
            return Ok(Self::Ip(ip));
        }
        let name = text.trim_end_matches('.');
        let is_label = |label: &str| {
            (1..=63).contains(&label.len()) && label.bytes().all(|c| c.is_ascii_alphanumeric() || b"-_".contains(&c))
        };
        // An all-numeric last label is a mistyped IP address (RFC 1123, section 2.1).
        let ends_in_digits = name.rsplit('.').next().is_some_and(|last| last.bytes().all(|c| c.is_ascii_digit()));
        if name.len() <= 253 && name.split('.').all(is_label) && !ends_in_digits {
            Ok(Self::Name(text.to_ascii_lowercase()))
        } else {
            Err(ParseHostError)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_an_address_or_name_without_a_port() {
        let with_port = |text: &str| text.parse::<Host>().map(|host| host.with_port(7401)).ok();
        assert_eq!(with_port("Hub.Example.org").as_deref(), Some("hub.example.org:7401"));
        assert_eq!(with_port("2001:db8::1").as_deref(), Some("[2001:db8::1]:7401"));
        for wrong in ["", "hub:7401", "10.0.0.256", "http://hub", "a..b"] {
            assert_eq!(with_port(wrong), None, "{wrong}");
        }
    }
}
