//! Remembers who would be refused if the API were closed, so that they can be given tokens before it is.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use sensorctl_values::time::Mono;

/// How long a caller is remembered.
const RETENTION: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of remembered addresses; more than an operator would read.
const ADDRS_MAX: usize = 1000;

/// Unauthenticated clients, with the time of their last request and their request count.
#[derive(Debug, Default)]
pub(crate) struct Callers {
    by_addr: HashMap<IpAddr, (Mono, u64)>,
}

impl Callers {
    /// Counts a request.
    pub(crate) fn note(&mut self, from: IpAddr, now: Mono) {
        if self.by_addr.len() >= ADDRS_MAX && !self.by_addr.contains_key(&from) {
            self.drop_old(now);
            if self.by_addr.len() >= ADDRS_MAX {
                return;
            }
        }
        let (last, count) = self.by_addr.entry(from).or_insert((now, 0));
        *last = now;
        *count += 1;
    }

    /// The callers of the last day, latest first: address, time since the last request, number of requests.
    pub(crate) fn recent(&mut self, now: Mono) -> Vec<(IpAddr, Duration, u64)> {
        self.drop_old(now);
        let mut all: Vec<_> =
            self.by_addr.iter().map(|(addr, (last, count))| (*addr, now.since(*last), *count)).collect();
        all.sort_by_key(|(addr, since, _)| (*since, *addr));
        all
    }

    fn drop_old(&mut self, now: Mono) {
        self.by_addr.retain(|_, (last, _)| now.since(*last) < RETENTION);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_are_retained_for_a_day_in_bounded_memory() {
        let mut callers = Callers::default();
        let at = |hours: u64| Mono::from_micros(hours * 3_600_000_000);
        for (from, hours) in [("10.0.0.1", 0), ("10.0.0.2", 5), ("10.0.0.1", 6)] {
            callers.note(from.parse().unwrap(), at(hours));
        }
        let seen = callers.recent(at(7)).into_iter().map(|(addr, since, count)| (addr.to_string(), since, count));
        let hours = |hours: u64| Duration::from_secs(3600 * hours);
        assert_eq!(seen.collect::<Vec<_>>(), [("10.0.0.1".into(), hours(1), 2), ("10.0.0.2".into(), hours(2), 1)]);
        assert_eq!(callers.recent(at(29)).len(), 1);
        (0..5000u32).for_each(|n| callers.note(std::net::Ipv4Addr::from_bits(n).into(), at(29)));
        assert_eq!(callers.recent(at(29)).len(), ADDRS_MAX);
    }
}
