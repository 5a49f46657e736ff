//! Elects one sender among the gateways that reach the same broker.
//!
//! The broker arbitrates. It retains one message that names the sender, and publishes `offline` for each gateway that
//! disconnects. A gateway that sees the sender gone claims the role. Concurrent claims reach all gateways in the same
//! order, and the last one wins. So there is one sender even while gateways are partitioned from each other.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use sensorctl_values::time::Mono;

/// Time allowed for retained messages to arrive.
const RETAINED_WAIT: Duration = Duration::from_secs(1);
/// Interval at which the sender renews its claim.
pub(super) const CLAIM_INTERVAL: Duration = Duration::from_secs(10);
/// A sender that is silent for this long is gone: a broker that was down cannot report that.
const SILENT: Duration = Duration::from_secs(30);
/// A gateway that sees more of the cluster than the sender takes over after this time.
const TAKEOVER_DELAY: Duration = Duration::from_secs(10);

/// The message that names the sender.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    /// The gateway that sends.
    pub gateway: String,
    /// The number of gateways that it sees, itself included.
    pub hears: usize,
}

/// The state of the gateways, as the broker reports it.
#[derive(Debug)]
pub(super) struct Table {
    me: String,
    connected: Mono,
    online: BTreeMap<String, bool>,
    claim: Option<(Claim, Mono)>,
    /// Since when this gateway has seen more gateways than the sender.
    better_since: Option<Mono>,
}

impl Table {
    /// The initial state for a new connection of gateway `me`.
    pub(super) fn new(me: &str, now: Mono) -> Self {
        let online = BTreeMap::from([(me.to_owned(), true)]);
        Self { me: me.to_owned(), connected: now, online, claim: None, better_since: None }
    }

    /// A gateway has come or gone.
    pub(super) fn on_status(&mut self, gateway: &str, is_online: bool) {
        self.online.insert(gateway.to_owned(), is_online);
    }

    /// Handles a sender's claim; `None` if the sender is no longer known.
    pub(super) fn on_claim(&mut self, claim: Option<Claim>, now: Mono) {
        self.claim = claim.map(|claim| (claim, now));
    }

    /// The gateways that have ever reached this broker.
    pub(super) fn gateways(&self) -> impl Iterator<Item = &str> {
        self.online.keys().map(String::as_str)
    }

    /// Whether this gateway sends.
    pub(crate) fn is_mine(&self) -> bool {
        self.claim.as_ref().is_some_and(|(claim, _)| claim.gateway == self.me)
    }

    /// The claim to publish now, if this gateway is or should be the sender. It sees `hears` gateways.
    pub(super) fn claims(&mut self, hears: usize, now: Mono) -> Option<Claim> {
        let own = Claim { gateway: self.me.clone(), hears };
        let has_waited_for_retained = now.since(self.connected) >= RETAINED_WAIT;
        let Some((claim, published)) = &self.claim else {
            return has_waited_for_retained.then_some(own);
        };
        if claim.gateway == self.me {
            return (*claim != own || now.since(*published) >= CLAIM_INTERVAL).then_some(own);
        }

        let is_gone = self.online.get(&claim.gateway) == Some(&false) || now.since(*published) >= SILENT;
        let is_vacant = is_gone && has_waited_for_retained;

        self.better_since = (hears > claim.hears).then(|| self.better_since.unwrap_or(now));
        let is_better = self.better_since.is_some_and(|since| now.since(since) >= TAKEOVER_DELAY);
        (is_vacant || is_better).then_some(own)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Mono {
        Mono::ZERO + Duration::from_millis(ms)
    }

    fn claim(gateway: &str, hears: usize) -> Claim {
        Claim { gateway: gateway.into(), hears }
    }

    #[test]
    fn no_gateway_publishes_before_the_broker_delivers_the_current_claim() {
        let mut table = Table::new("gw-1", at(0));
        assert_eq!(table.claims(3, at(100)), None);
        assert!(table.gateways().eq(["gw-1"]), "its first discovery names the gateway itself");
        assert_eq!(table.claims(3, at(1000)), Some(claim("gw-1", 3)));
        assert!(!table.is_mine(), "not before the broker has passed it on");
        table.on_claim(Some(claim("gw-1", 3)), at(1010));
        assert!(table.is_mine());
        assert_eq!(table.claims(3, at(1100)), None);
        assert_eq!(table.claims(3, at(11_010)), Some(claim("gw-1", 3)), "it says so again and again");
    }

    #[test]
    fn the_last_of_two_claims_counts() {
        let mut table = Table::new("gw-1", at(0));
        table.on_claim(Some(claim("gw-1", 3)), at(1000));
        table.on_claim(Some(claim("gw-2", 3)), at(1001));
        assert!(!table.is_mine());
        table.on_status("gw-2", true);
        assert_eq!(table.claims(3, at(5000)), None, "the sender lives");
    }

    #[test]
    fn a_sender_that_is_gone_is_replaced_at_once() {
        let mut table = Table::new("gw-1", at(0));
        table.on_claim(Some(claim("gw-2", 3)), at(100));
        table.on_status("gw-2", true);
        assert_eq!(table.claims(3, at(9000)), None);
        table.on_status("gw-2", false);
        assert_eq!(table.claims(2, at(9001)), Some(claim("gw-1", 2)));
        // A broker that was off when the sender died still calls it online.
        table.on_status("gw-2", true);
        assert_eq!(table.claims(3, at(30_000)), None);
        assert_eq!(table.claims(3, at(30_100)), Some(claim("gw-1", 3)));
    }

    #[test]
    fn the_gateway_that_sees_more_members_takes_over() {
        let mut table = Table::new("gw-1", at(0));
        table.on_status("gw-2", true);
        table.on_claim(Some(claim("gw-2", 1)), at(0));
        assert_eq!(table.claims(2, at(2000)), None);
        assert_eq!(table.claims(1, at(6000)), None, "it was better for a moment");
        assert_eq!(table.claims(2, at(8000)), None);
        table.on_claim(Some(claim("gw-2", 1)), at(10_000));
        assert_eq!(table.claims(2, at(18_000)), Some(claim("gw-1", 2)));
    }
}
