//! How far the blocks here are behind those of other gateways.
//!
//! A history that begins empty is *filling* until it has once caught up with its region's living gateways. Meanwhile their
//! disks are still needed, so its gateway is unhealthy. Any other lag is reported only once it lasts.
//!
//! Invariant: filling does not end for lack of knowledge about the other gateways.

use std::time::Duration;

use crate::data::system::HistoryLag;
use crate::id::NodeId;
use crate::interface::cx::Cx;
use crate::protocol::history::{Fact, History};
use crate::time::Mono;

/// A lag of a history that is not filling is reported after this time.
const REPORTED_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Lagging {
    is_filling: bool,
    /// Since when blocks are missing without a break.
    since: Option<Mono>,
    /// What the other gateways are told.
    reported: Option<HistoryLag>,
}

impl Lagging {
    pub(super) fn new(is_filling: bool) -> Self {
        Self { is_filling, since: None, reported: None }
    }
}

/// The blocks of the chains that are to be held here, and that some other gateways have.
#[derive(Clone, Copy, Default)]
struct BlockCount {
    stored: u64,
    total: u64,
}

impl BlockCount {
    fn is_behind(self) -> bool {
        self.stored < self.total
    }
}

impl History {
    /// The lag that is reported, if any.
    pub(crate) fn lag(&self) -> Option<HistoryLag> {
        self.lagging.reported
    }

    /// True while the history is filling, and what it lacks may not be counted yet. `is_informed` once the entries of the
    /// other gateways have arrived.
    pub(crate) fn may_lack_blocks(&self, is_informed: bool) -> bool {
        let has_uncounted_holder = self.members_due != Mono::NEVER && self.fetching.chains().next().is_some();
        self.lagging.is_filling && (!is_informed || has_uncounted_holder)
    }

    /// Ends the filling if nothing is missing. Call it only once the entries of the other gateways have arrived, and
    /// after [`on_members`](Self::on_members).
    pub(crate) fn finish_filling(&mut self, cx: &mut Cx<'_>) {
        if !self.lagging.is_filling || !self.ring.has(&self.me.node) {
            return;
        }

        // A gateway that has just died may be restarting, and one that was not heard yet may have the only copy.
        let count = self.count_blocks(|holder| self.steady.has(holder));
        let awaits_first_holder = count.total == 0 && self.writers.absent > 0;
        if count.is_behind() || awaits_first_holder {
            return;
        }

        self.lagging.is_filling = false;
        self.store_filled(cx);
    }

    /// Counts the missing blocks anew.
    pub(super) fn update_lag(&mut self, now: Mono) {
        // A site's copy at the hub does not count for filling: its link is slow, and may be metered.
        let of_region = self.count_blocks(|holder| self.ring.has(holder));
        let of_all = self.count_blocks(|holder| self.is_reachable(holder));
        let Lagging { is_filling, since, reported } = &mut self.lagging;
        *since = of_all.is_behind().then(|| since.unwrap_or(now));

        let lag = if *is_filling && of_region.is_behind() {
            Some(HistoryLag { is_filling: true, blocks: of_region.stored, blocks_total: of_region.total })
        } else if since.is_some_and(|since| now.since(since) > REPORTED_AFTER) {
            Some(HistoryLag { is_filling: false, blocks: of_all.stored, blocks_total: of_all.total })
        } else {
            None
        };

        if lag != *reported {
            *reported = lag;
            // The lag is published with the chains.
            self.facts.push(Fact::Grown);
        }
    }

    fn count_blocks(&self, counts: impl Fn(&NodeId) -> bool) -> BlockCount {
        let mut count = BlockCount::default();
        for chain in self.fetching.chains().filter(|chain| self.replicates_chain(chain)) {
            let newest = self.fetching.newest_among(chain, &counts);
            count.stored += self.number_of(chain).min(newest);
            count.total = count.total.saturating_add(newest);
        }
        count
    }
}
