//! Counts wrong tokens by the address that they come from.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use sensorctl_values::time::Mono;

/// Wrong tokens that an address may send in a [`WINDOW`].
const TRIES_MAX: u32 = 10;
pub(crate) const WINDOW: Duration = Duration::from_secs(60);
/// Addresses that are remembered. Beyond that, wrong tokens are refused without being counted.
const ADDRS_MAX: usize = 10_000;

/// When the first wrong token of a window came, and how many there were since.
#[derive(Debug, Default)]
pub(crate) struct AuthFailures {
    by_addr: HashMap<IpAddr, (Mono, u32)>,
}

impl AuthFailures {
    /// Counts a wrong token. False if there were too many.
    pub(crate) fn record_failure(&mut self, from: IpAddr, now: Mono) -> bool {
        let addr = network(from);
        if self.by_addr.len() >= ADDRS_MAX && !self.by_addr.contains_key(&addr) {
            self.by_addr.retain(|_, (began, _)| now.since(*began) < WINDOW);
            if self.by_addr.len() >= ADDRS_MAX {
                return true;
            }
        }
        let (began, count) = self.by_addr.entry(addr).or_insert((now, 0));
        if now.since(*began) >= WINDOW {
            *began = now;
            *count = 0;
        }
        *count = count.saturating_add(1);
        *count <= TRIES_MAX
    }
}

/// One subscriber's network: an IPv4 address, or an IPv6 /64 prefix.
fn network(addr: IpAddr) -> IpAddr {
    match addr.to_canonical() {
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() & (u128::MAX << 64)).into(),
        v4 @ IpAddr::V4(_) => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_network_is_limited_to_ten_wrong_tokens_a_minute() {
        let mut tries = AuthFailures::default();
        let mut count = |from: &str, at: u64| {
            let (from, at) = (from.parse().unwrap(), Mono::from_micros(at * 1_000_000));
            (0..12).filter(|_| tries.record_failure(from, at)).count()
        };
        assert_eq!(count("10.0.0.1", 0), 10);
        assert_eq!(count("::ffff:10.0.0.1", 59), 0, "the same address");
        assert_eq!(count("10.0.0.2", 59), 10);
        assert_eq!(count("10.0.0.1", 60), 10);
        assert_eq!(count("fd00::1:0:0:0:1", 0), 10);
        assert_eq!(count("fd00::1:ffff:0:0:9", 0), 0, "the same /64");
        assert_eq!(count("fd00::2:0:0:0:1", 0), 10);
    }

    #[test]
    fn the_number_of_tracked_addresses_is_bounded() {
        let mut tries = AuthFailures::default();
        for addr in 0..ADDRS_MAX as u32 + 100 {
            tries.record_failure(std::net::Ipv4Addr::from_bits(addr).into(), Mono::ZERO);
        }
        assert_eq!(tries.by_addr.len(), ADDRS_MAX);
        tries.record_failure("10.0.0.1".parse().unwrap(), Mono::ZERO + WINDOW);
        assert_eq!(tries.by_addr.len(), 1, "who is silent is forgotten");
    }
}
