//! How long updates take from their origin to the other gateways, within a region and across regions. Only gateways
//! that run all the time count.
//!
//! For speed, only some updates are tracked: a new one whenever a slot is free.

use std::collections::BTreeMap;

use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::state::entry::{Entry, Key, Scope};

/// Maximum updates tracked at the same time, per scope.
const FOLLOWED_MAX: usize = 64;
/// How long an update is tracked, in microseconds.
const FOLLOW_US: u64 = 10_000_000;

/// Times of arrival, and the number of gateways that were not reached in time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Times {
    /// Times from the write until another gateway held the update, or a newer one of the same key, in microseconds.
    pub all_us: Vec<u32>,
    /// How often an update came too late or not at all, to a gateway that ran all the time.
    pub missed: u64,
}

impl Times {
    /// Time within which this share of the gateways was reached, in milliseconds; `None` if fewer were.
    pub fn within_ms(&mut self, share: f64) -> Option<f64> {
        self.all_us.sort_unstable();
        let wanted = ((self.all_us.len() as u64 + self.missed) as f64 * share).ceil() as usize;
        self.all_us.get(wanted.max(1) - 1).map(|us| f64::from(*us) / 1e3)
    }

    /// Adds the times of another run.
    pub fn add(&mut self, other: &Self) {
        self.all_us.extend(&other.all_us);
        self.missed += other.missed;
    }
}

/// The gateway state that this oracle needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin<'a> {
    pub region: &'a str,
    /// When its process started; `None` if it does not run.
    pub born: Option<u64>,
}

/// An update that is being tracked.
#[derive(Clone, Debug)]
struct Followed {
    stamp: Hlc,
    scope: Scope,
    origin: usize,
    /// When it was written.
    at: u64,
    /// Time of arrival at each gateway, counted from the write.
    arrived: BTreeMap<usize, u64>,
}

/// Updates that are being tracked, and the times of earlier ones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Arrivals {
    followed: BTreeMap<Key, Followed>,
    /// Arrivals in the region of the origin.
    pub near: Times,
    /// Arrivals in other regions, of updates that are meant for them.
    pub far: Times,
}

impl Arrivals {
    /// A gateway writes an entry.
    pub(crate) fn written(&mut self, now: u64, origin: usize, key: &Key, entry: &Entry) {
        let same = self.followed.values().filter(|followed| followed.scope == entry.scope).count();
        if same < FOLLOWED_MAX && !self.followed.contains_key(key) {
            let followed =
                Followed { stamp: entry.stamp, scope: entry.scope, origin, at: now, arrived: BTreeMap::new() };
            self.followed.insert(key.clone(), followed);
        }
    }

    /// An entry of another gateway arrives.
    pub(crate) fn held(&mut self, now: u64, by: usize, key: &Key, entry: &Entry) {
        if let Some(followed) = self.followed.get_mut(key)
            && entry.stamp >= followed.stamp
        {
            followed.arrived.entry(by).or_insert(now - followed.at);
        }
    }

    /// True if one of the updates has been tracked for long enough.
    pub(crate) fn is_due(&self, now: u64) -> bool {
        self.followed.values().any(|followed| followed.at + FOLLOW_US <= now)
    }

    /// Records the arrival times of all updates that have been tracked for long enough.
    pub(crate) fn settle(&mut self, now: u64, locations: &[Origin<'_>]) {
        let due: Vec<Key> =
            self.followed.iter().filter(|(_, f)| f.at + FOLLOW_US <= now).map(|(k, _)| k.clone()).collect();
        for followed in due.iter().filter_map(|key| self.followed.remove(key)) {
            let home = locations[followed.origin].region;
            for (i, location) in locations.iter().enumerate().filter(|(i, _)| *i != followed.origin) {
                let near = location.region == home;
                if location.born.is_none_or(|born| born > followed.at) || (!near && followed.scope == Scope::Region) {
                    continue;
                }
                let times = if near { &mut self.near } else { &mut self.far };
                match followed.arrived.get(&i) {
                    Some(us) if *us <= FOLLOW_US => times.all_us.push(*us as u32),
                    _ => times.missed += 1,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::data::state::entry::Value;
    use sensorctl_values::id::{Channel, NodeId};
    use sensorctl_values::reading::Reading;
    use sensorctl_values::time::Wall;

    #[test]
    fn only_gateways_count_that_ran_all_the_time_and_that_the_update_is_for() {
        let node = NodeId::new("a1").unwrap();
        let key = |channel: &str| Key { origin: node.clone(), channel: Channel::new(channel).unwrap() };
        let entry = |time, scope| Entry {
            value: Value::of(&Reading::new(1.0, Wall::from_millis(1))),
            stamp: Hlc::from_bits(time),
            scope,
        };
        let mut arrivals = Arrivals::default();
        arrivals.written(1_000, 0, &key("far"), &entry(5, Scope::Global));
        arrivals.written(1_000, 0, &key("near"), &entry(5, Scope::Region));
        arrivals.held(3_000, 1, &key("near"), &entry(4, Scope::Region));
        arrivals.held(4_000, 1, &key("near"), &entry(6, Scope::Region));
        arrivals.held(5_000, 1, &key("near"), &entry(7, Scope::Region));
        arrivals.held(9_000, 2, &key("far"), &entry(5, Scope::Global));
        let origin = |region, born| Origin { region, born };
        let origins = [origin("a", Some(0)), origin("a", Some(0)), origin("b", Some(0)), origin("b", None)];
        arrivals.settle(2_000_000, &origins);
        assert_eq!(arrivals.near, Times::default(), "too early to count");
        arrivals.settle(20_000_000, &origins);
        assert_eq!(
            arrivals.near,
            Times { all_us: vec![3_000], missed: 1 },
            "a newer update counts as well; one never came"
        );
        assert_eq!(arrivals.far, Times { all_us: vec![8_000], missed: 0 });
        assert_eq!((arrivals.near.within_ms(0.5), arrivals.near.within_ms(0.99)), (Some(3.0), None));
    }
}
