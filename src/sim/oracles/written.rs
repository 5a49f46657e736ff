//! Entries written during the convergence phase. Regions keep committing and publish that, so with many regions some
//! entry is always in flight. Gateways that lack only such an entry count as converged.

use std::collections::{BTreeMap, VecDeque};

use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::state::entry::Key;

/// Time that an entry may need to reach all gateways, in microseconds.
const PROPAGATION_US: u64 = 1_000_000;

/// For each key its writes in their order, each with stamp and time.
#[derive(Debug, Default)]
pub(crate) struct Written(BTreeMap<Key, VecDeque<(Hlc, u64)>>);

impl Written {
    /// An origin writes an entry.
    pub(crate) fn note(&mut self, now: u64, key: &Key, stamp: Hlc) {
        let writes = self.0.entry(key.clone()).or_default();
        writes.push_back((stamp, now));
        // Of the writes that must have arrived by now, only the newest matters.
        while writes.get(1).is_some_and(|(_, at)| at + PROPAGATION_US <= now) {
            writes.pop_front();
        }
    }

    /// True if a gateway may still hold this stamp of a key (or `None`, no entry) while others hold a newer one: the
    /// newer entry has not had the time to arrive everywhere.
    pub(crate) fn may_lag(&self, now: u64, key: &Key, stored: Option<Hlc>) -> bool {
        let Some(writes) = self.0.get(key) else { return false };
        let settled = writes.iter().rev().find(|(_, at)| at + PROPAGATION_US <= now);
        settled.is_none_or(|(stamp, _)| stored.is_some_and(|stored| stored >= *stamp))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::id::{Channel, NodeId};
    use sensorctl_values::time::Wall;

    #[test]
    fn a_gateway_may_lack_what_was_written_within_the_last_second() {
        let key = Key::new(NodeId::new("gw-1").unwrap(), Channel::new("@checkpoint").unwrap());
        let stamp = |n: u64| Hlc::new(Wall::from_millis(n), 0);
        let mut written = Written::default();
        assert!(!written.may_lag(0, &key, Some(stamp(1))), "nothing was written");
        written.note(0, &key, stamp(10));
        assert!(written.may_lag(999_999, &key, None));
        assert!(!written.may_lag(1_000_000, &key, None) && !written.may_lag(1_000_000, &key, Some(stamp(9))));
        written.note(900_000, &key, stamp(20));
        written.note(1_800_000, &key, stamp(30));
        assert!(written.may_lag(1_850_000, &key, Some(stamp(10))));
        assert!(!written.may_lag(1_900_000, &key, Some(stamp(10))));
        assert!(written.may_lag(1_900_000, &key, Some(stamp(20))));
    }
}
