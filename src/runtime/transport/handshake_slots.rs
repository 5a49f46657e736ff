//! Slots for unauthenticated connections, so that a flood of them costs little and locks no member out.
//!
//! Every connection gets a slot. If none is free, the oldest handshake is evicted: a member needs only milliseconds,
//! while an attacker must hold its slot for long.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use sensorctl_values::vec_map::VecMap;

/// Addresses whose wrong tokens are remembered.
const WRONG_ADDRS_MAX: usize = 1024;
/// Wrong tokens that an address may send in [`WRONG_WINDOW`].
const WRONG_MAX: u32 = 10;
const WRONG_WINDOW: Duration = Duration::from_secs(60);

/// The unit of rate limiting: an IPv4 address or an IPv6 /64, since one machine can have any number of IPv6 addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Origin(IpAddr);

/// Connections whose handshake is not done.
pub(super) struct HandshakeSlots {
    /// Total limit.
    all_max: usize,
    /// Limit per address.
    each_max: usize,
    taken: Mutex<Occupied>,
}

#[derive(Default)]
struct Occupied {
    next: u64,
    /// By sequence number, oldest first.
    occupied: VecMap<u64, (Origin, Arc<Notify>)>,
}

/// The slot of one connection. Dropping it frees the slot.
pub(super) struct HandshakeSlot {
    slots: Arc<HandshakeSlots>,
    number: u64,
    lost: Arc<Notify>,
}

impl From<IpAddr> for Origin {
    fn from(addr: IpAddr) -> Self {
        match addr.to_canonical() {
            IpAddr::V6(v6) => Self(Ipv6Addr::from_bits(v6.to_bits() & (!0 << 64)).into()),
            v4 => Self(v4),
        }
    }
}

impl HandshakeSlots {
    /// Creates slots with a total and a per-address limit.
    pub(super) fn new(all_max: usize, each_max: usize) -> Arc<Self> {
        Arc::new(Self { all_max, each_max, taken: Mutex::default() })
    }

    /// Takes a slot for a connection from `origin`, possibly evicting another.
    pub(super) fn take(self: &Arc<Self>, origin: Origin) -> HandshakeSlot {
        let mut taken = self.taken();
        let of_origin = taken.occupied.iter().filter(|(_, (other, _))| *other == origin);
        let oldest = if of_origin.clone().count() >= self.each_max {
            of_origin.map(|(number, _)| *number).next()
        } else if taken.occupied.len() >= self.all_max {
            taken.occupied.keys().next().copied()
        } else {
            None
        };
        if let Some((_, lost)) = oldest.and_then(|oldest| taken.occupied.remove(&oldest)) {
            lost.notify_one();
        }
        let number = taken.next;
        let lost = Arc::new(Notify::new());
        taken.next += 1;
        taken.occupied.insert(number, (origin, lost.clone()));
        HandshakeSlot { slots: self.clone(), number, lost }
    }

    fn taken(&self) -> MutexGuard<'_, Occupied> {
        self.taken.lock()
    }
}

impl HandshakeSlot {
    /// Resolves when this connection is evicted.
    pub(super) async fn lost(&self) {
        self.lost.notified().await;
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        self.slots.taken().occupied.remove(&self.number);
    }
}

/// The wrong tokens of the last minute, by address.
#[derive(Default)]
pub(super) struct WrongTokens(Mutex<VecMap<Origin, (Instant, u32)>>);

impl WrongTokens {
    /// Takes note of a wrong token.
    pub(super) fn count(&self, origin: Origin, now: Instant) {
        let mut seen = self.0.lock();
        seen.retain(|_, (since, _)| now < *since + WRONG_WINDOW);
        if seen.len() < WRONG_ADDRS_MAX || seen.contains_key(&origin) {
            seen.entry(origin).or_insert((now, 0)).1 += 1;
        }
    }

    /// True if this origin recently sent too many wrong tokens.
    pub(crate) fn is_too_many(&self, origin: Origin, now: Instant) -> bool {
        let seen = self.0.lock();
        seen.get(&origin).is_some_and(|(since, count)| *count >= WRONG_MAX && now < *since + WRONG_WINDOW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(addr: &str) -> Origin {
        Origin::from(addr.parse::<IpAddr>().unwrap())
    }

    async fn is_lost(slot: &HandshakeSlot) -> bool {
        tokio::select! { biased; () = slot.lost() => true, () = std::future::ready(()) => false }
    }

    #[tokio::test]
    async fn the_oldest_of_the_same_address_goes_first_and_then_the_oldest_of_all() {
        let slots = HandshakeSlots::new(3, 2);
        let (a, b) = (origin("10.0.0.1"), origin("10.0.0.2"));
        let (a1, b1, b2) = (slots.take(a), slots.take(b), slots.take(b));
        let b3 = slots.take(b);
        assert!(!is_lost(&a1).await && is_lost(&b1).await && !is_lost(&b2).await);
        let a2 = slots.take(a);
        assert!(is_lost(&a1).await && !is_lost(&b2).await);
        drop((a2, b2));
        let _a3 = slots.take(a);
        assert!(!is_lost(&b3).await, "there was room");
    }

    #[test]
    fn a_machine_with_many_addresses_is_one_origin() {
        assert_eq!(origin("fd00::1:2:3:4"), origin("fd00::5"));
        assert_ne!(origin("fd00:0:0:1::5"), origin("fd00::5"));
        assert_eq!(origin("::ffff:10.0.0.1"), origin("10.0.0.1"));
        assert_ne!(origin("10.0.0.1"), origin("10.0.0.2"));
    }

    #[test]
    fn ten_wrong_tokens_a_minute_are_too_many() {
        let (wrong, start) = (WrongTokens::default(), Instant::now());
        let (a, b) = (origin("10.0.0.1"), origin("10.0.0.2"));
        for _ in 0..WRONG_MAX {
            assert!(!wrong.is_too_many(a, start));
            wrong.count(a, start);
        }
        assert!(wrong.is_too_many(a, start) && !wrong.is_too_many(b, start));
        assert!(!wrong.is_too_many(a, start + WRONG_WINDOW));
    }
}
