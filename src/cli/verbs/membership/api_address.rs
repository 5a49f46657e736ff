//! The option `--api`: where a new gateway listens for clients.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use crate::error::CliError;
use sensorctl_gateway::own_address::is_assigned;

/// Offset of the API port from the peer port.
const PORT_OFFSET: u16 = 100;

/// An IP address, and perhaps a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ApiAddress {
    ip: IpAddr,
    pub port: Option<u16>,
}

/// Why a text is no address to listen on.
#[derive(Debug, thiserror::Error)]
#[error("write an IP address of this machine, or 0.0.0.0 for all, and perhaps a port: 0.0.0.0:7501")]
pub(crate) struct ParseApiError;

impl ApiAddress {
    /// The address for a gateway that has this port for its peers.
    pub(super) fn beside(self, peer_port: u16) -> SocketAddr {
        SocketAddr::new(self.ip, self.port.unwrap_or(peer_port.saturating_add(PORT_OFFSET)))
    }

    /// Whether a gateway that listens at `addr` fulfils this option.
    pub(super) fn matches(self, addr: SocketAddr) -> bool {
        self.ip == addr.ip() && self.port.is_none_or(|port| port == addr.port())
    }

    /// Fails unless this machine has the IP address.
    pub(super) fn check(self) -> Result<(), CliError> {
        if is_assigned(self.ip) {
            return Ok(());
        }
        Err(CliError::usage(format!("--api: this machine does not have the address {}", self.ip))
            .hint("0.0.0.0 stands for all its addresses"))
    }
}

impl Default for ApiAddress {
    fn default() -> Self {
        Self { ip: Ipv4Addr::LOCALHOST.into(), port: None }
    }
}

impl FromStr for ApiAddress {
    type Err = ParseApiError;

    fn from_str(text: &str) -> Result<Self, ParseApiError> {
        match text.parse::<SocketAddr>() {
            Ok(addr) if addr.port() == 0 => Err(ParseApiError),
            Ok(addr) => Ok(Self { ip: addr.ip(), port: Some(addr.port()) }),
            Err(_) => Ok(Self { ip: text.trim_matches(['[', ']']).parse().map_err(|_| ParseApiError)?, port: None }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_port_the_api_is_a_hundred_above_the_peers() {
        let beside = |text: &str| text.parse().ok().map(|api: ApiAddress| api.beside(7403).to_string());
        for (text, addr) in [("0.0.0.0", "0.0.0.0:7503"), ("[::]", "[::]:7503"), ("[::1]:8000", "[::1]:8000")] {
            assert_eq!(beside(text).as_deref(), Some(addr));
        }
        for wrong in ["", "7501", "kühlraum:7501", "0.0.0.0:0", "0.0.0.0:70000"] {
            assert_eq!(beside(wrong), None, "{wrong}");
        }
    }
}
