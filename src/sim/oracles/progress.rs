//! While a majority of the voters works, a write at one of them is committed in time: in its region, and at the top.
//!
//! Its confirmation may take longer: the gateway first needs the checkpoint, which may come over the slow link.

use std::collections::BTreeMap;

use crate::oracles::OracleResult;
use sensorctl_core::data::state::entry::Key;
use sensorctl_values::id::{Index, NodeId, RegionId};

/// The time within which a write must be confirmed, in microseconds.
const CONFIRMATION_LIMIT_US: u64 = 60_000_000;

/// The time within which a write must be committed, in microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Limits {
    pub region_us: u64,
    /// `None` without a top level.
    pub top_us: Option<u64>,
}

#[derive(Debug)]
struct Write {
    /// No other write has this key.
    key: Key,
    region: RegionId,
    asked_at: u64,
    /// The first checkpoint of the region that has the write.
    committed_in: Option<Index>,
    awaits_confirmation: bool,
}

/// The writes that are not confirmed, or not committed at all levels, by request.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    open: BTreeMap<u64, Write>,
}

impl Progress {
    /// A client writes with `ack=checkpoint`.
    pub(crate) fn asked(&mut self, request: u64, key: Key, region: RegionId, now: u64) {
        self.open.insert(request, Write { key, region, asked_at: now, committed_in: None, awaits_confirmation: true });
    }

    /// A region has committed a checkpoint, which `has` these keys.
    pub(crate) fn committed(&mut self, region: &RegionId, index: Index, has: impl Fn(&Key) -> bool) {
        for write in self.open.values_mut().filter(|write| write.region == *region && has(&write.key)) {
            write.committed_in.get_or_insert(index);
        }
    }

    pub(crate) fn confirmed(&mut self, request: u64) {
        if let Some(write) = self.open.get_mut(&request) {
            write.awaits_confirmation = false;
        }
    }

    /// A write is refused with a good reason.
    pub(crate) fn excuse(&mut self, request: u64) {
        self.open.remove(&request);
    }

    /// A gateway has died, so its clients get no answers.
    pub(crate) fn died(&mut self, node: &NodeId) {
        self.open.retain(|_, write| write.key.origin != *node || !write.awaits_confirmation);
    }

    pub(crate) fn is_done(&self) -> bool {
        self.open.is_empty()
    }

    /// Checks all open writes. `at_top` gives the checkpoint of a region that the newest global one names.
    pub(crate) fn check(
        &mut self,
        now: u64,
        limits: Limits,
        at_top: impl Fn(&RegionId) -> Option<Index>,
    ) -> OracleResult {
        let next_step = |write: &Write| match (write.committed_in, limits.top_us) {
            (None, _) => Some(("committed in its region", limits.region_us)),
            (index, Some(top_us)) if at_top(&write.region) < index => Some(("committed at the top", top_us)),
            _ => write.awaits_confirmation.then_some(("confirmed", CONFIRMATION_LIMIT_US)),
        };
        self.open.retain(|_, write| next_step(write).is_some());

        for write in self.open.values() {
            if let Some((step, limit_us)) = next_step(write)
                && now > write.asked_at + limit_us
            {
                return Err(format!("a write at {} is not {step} after {} s", write.key.origin, limit_us / 1_000_000));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::id::Channel;

    const SECOND: u64 = 1_000_000;
    const LIMITS: Limits = Limits { region_us: 15 * SECOND, top_us: Some(30 * SECOND) };

    #[test]
    fn a_write_that_is_late_at_any_step_is_detected() {
        let region = RegionId::new("main").unwrap();
        let mut progress = Progress::default();
        progress.asked(1, Key::new(NodeId::new("a").unwrap(), Channel::new("door").unwrap()), region.clone(), 0);
        let is_late = |progress: &mut Progress, seconds: u64, at_top: u64| {
            progress.check(seconds * SECOND, LIMITS, |_| Some(Index(at_top))).is_err()
        };

        progress.committed(&region, Index(3), |_| false);
        assert!(!is_late(&mut progress, 15, 3) && is_late(&mut progress, 16, 3));

        progress.committed(&region, Index(4), |_| true);
        assert!(!is_late(&mut progress, 30, 3) && is_late(&mut progress, 31, 3));
        assert!(!is_late(&mut progress, 60, 4) && is_late(&mut progress, 61, 4));

        progress.confirmed(1);
        assert!(!is_late(&mut progress, 61, 4) && progress.is_done());
    }
}
