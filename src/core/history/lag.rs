//! How far the blocks here are behind those of other gateways.
//!
//! A history that is [filling](super::filling) always reports its lag. Any other history reports a lag only once it has
//! lasted for a minute.

use std::time::Duration;

use crate::data::system::HistoryLag;
use crate::history::{Fact, History};
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Mono;

/// A lag of a history that is not filling is reported after this time.
const REPORTED_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct LagTracker {
    /// Since when blocks have been missing continuously.
    since: Option<Mono>,
    /// The lag that is published to the other gateways.
    reported: Option<HistoryLag>,
}

impl LagTracker {
    pub(super) fn new(is_filling: bool) -> Self {
        Self { since: None, reported: is_filling.then(HistoryLag::filling) }
    }
}

/// Numbers of blocks, summed over the chains that are to be held here.
#[derive(Clone, Copy, Default)]
pub(super) struct BlockCount {
    /// Blocks that are stored here, or were skipped because no running holder has them.
    pub stored: u64,
    /// Blocks that other gateways hold.
    pub total: u64,
}

impl BlockCount {
    pub(super) fn is_behind(self) -> bool {
        self.stored < self.total
    }
}

impl History {
    /// The lag that is reported, if any.
    pub(crate) fn lag(&self) -> Option<HistoryLag> {
        self.lag.reported.clone()
    }

    /// Recounts the missing blocks, and reports a change of the lag.
    pub(super) fn update_lag(&mut self, now: Mono) {
        let count = self.count_blocks(|holder| self.is_reachable(holder));
        let since = count.is_behind().then(|| self.lag.since.unwrap_or(now));
        self.lag.since = since;

        let is_lasting = since.is_some_and(|since| now.since(since) > REPORTED_AFTER);
        let behind = HistoryLag { blocks: count.stored, blocks_total: count.total, ..HistoryLag::default() };
        let lag = self.filling_lag(now).or(is_lasting.then_some(behind));

        if lag != self.lag.reported {
            self.lag.reported = lag;
            // The lag is published with the chains.
            self.facts.push(Fact::ChainsChanged);
        }
    }

    /// Compares the chains here with those of the holders that `is_counted` accepts.
    pub(super) fn count_blocks(&self, is_counted: impl Fn(&NodeId) -> bool) -> BlockCount {
        let mut count = BlockCount::default();
        for chain in self.fetching.chains().filter(|chain| self.replicates_chain(chain)) {
            let newest = self.fetching.greatest_length_among(chain, &is_counted);
            count.stored += self.fetched_up_to(chain).min(newest);
            count.total = count.total.saturating_add(newest);
        }
        count
    }
}
