//! Restart leases: in a rolling restart, only one gateway of a region is down at a time (U1).

use crate::oracles::OracleResult;
use sensorctl_values::id::RegionId;
use sensorctl_values::vec_map::VecMap;

/// The gateways that have taken a restart lease and are not back yet.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// Each such gateway, its region, and when it took the lease, in microseconds.
    away: VecMap<usize, (RegionId, u64)>,
}

impl Turns {
    /// A gateway gets the lease `at` this time. It expires after `longest`.
    ///
    /// # Errors
    /// If another gateway of the region is offline under its own lease.
    pub(crate) fn taken(&mut self, gateway: usize, region: &RegionId, at: u64, longest: u64) -> OracleResult {
        self.away.retain(|_, (_, since)| at < *since + longest);
        let other = self.away.iter().find(|(other, (home, _))| **other != gateway && home == region);
        let answer = match other {
            Some((other, (_, since))) => Err(format!(
                "gateway {gateway} may restart, while {other} has been away for {} ms",
                (at - since) / 1_000
            )),
            None => Ok(()),
        };
        self.away.insert(gateway, (region.clone(), at));
        answer
    }

    /// A gateway runs again.
    pub(crate) fn back(&mut self, gateway: usize) {
        self.away.remove(&gateway);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_restart_leases_in_one_region_are_detected() {
        let [main, other] = ["main", "other"].map(|region| RegionId::new(region).unwrap());
        let mut turns = Turns::default();
        assert_eq!(turns.taken(1, &main, 0, 100), Ok(()));
        assert_eq!(turns.taken(2, &other, 1, 100), Ok(()));
        assert!(turns.taken(3, &main, 2, 100).is_err());
        turns.back(3);
        turns.back(1);
        assert_eq!(turns.taken(4, &main, 3, 100), Ok(()));
        assert_eq!(turns.taken(1, &main, 103, 100), Ok(()), "the turn of 4 is over");
    }
}
