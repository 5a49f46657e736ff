//! When the addresses of a receiver are tried again after a reply of 5xx.
//!
//! This is not stored, so a start or a reload of the receivers tries each address at once.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

const FIRST_INTERVAL: Duration = Duration::from_mins(5);
const INTERVAL_MAX: Duration = Duration::from_hours(1);

/// By address.
#[derive(Default)]
pub(super) struct Retries(BTreeMap<String, Retry>);

struct Retry {
    due: Instant,
    interval: Duration,
}

impl Retries {
    /// Whether an address is not to be tried yet.
    pub(super) fn is_waiting(&self, to: &str, now: Instant) -> bool {
        self.0.get(to).is_some_and(|retry| now < retry.due)
    }

    /// Whether the wait of any address is over.
    pub(super) fn is_any_due(&self, now: Instant) -> bool {
        self.0.values().any(|retry| retry.due <= now)
    }

    /// Begins the next wait. It is longer only if the last one was over, so that a burst of mails does not prolong it.
    pub(super) fn postpone(&mut self, to: &str, now: Instant) {
        let interval = match self.0.get(to) {
            None => FIRST_INTERVAL,
            Some(retry) if now < retry.due => retry.interval,
            Some(retry) => (retry.interval * 2).min(INTERVAL_MAX),
        };
        self.0.insert(to.to_owned(), Retry { due: now + interval, interval });
    }

    pub(super) fn end(&mut self, to: &str) {
        self.0.remove(to);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TO: &str = "jörg@example.org";

    /// The minutes until the address is due.
    fn wait(retries: &Retries, now: Instant) -> u64 {
        (0..).find(|minutes| !retries.is_waiting(TO, now + Duration::from_mins(*minutes))).unwrap()
    }

    #[test]
    fn the_wait_doubles_from_five_minutes_to_an_hour_but_not_with_each_new_mail() {
        let mut retries = Retries::default();
        let mut now = Instant::now();
        for expected in [5, 10, 20, 40, 60, 60] {
            for _ in 0..3 {
                retries.postpone(TO, now);
            }
            assert_eq!(wait(&retries, now), expected);
            assert!(!retries.is_any_due(now) && !retries.is_waiting("other@example.org", now));
            now += Duration::from_mins(expected);
            assert!(retries.is_any_due(now));
        }

        retries.end(TO);
        retries.postpone(TO, now);
        assert_eq!(wait(&retries, now), 5);
    }
}
