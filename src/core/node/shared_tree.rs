//! One gateway of a region, the root, decides when all of them use its tree for their readings (P16). The tree also
//! carries system entries of other regions (P20).
//!
//! The root is not the leader: gateways that are short of processor time often change their leader, or have none.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::cluster::consensus::Group;
use crate::cluster::gossip::SharedTreeState;
use crate::data::state::entry::Scope;
use crate::data::system::NodeInfo;
use crate::interface::cx::Cx;
use crate::interface::params::Params;
use crate::interface::view::Liveness;
use crate::node::region::Region;
use crate::node::replication::Replication;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Mono;

/// In a smaller region an origin has links to many of the others, and a shared tree would only add hops.
const MEMBERS_MIN: usize = 20;
/// Entries per second at which the shared tree helps. Lower rates cause no lag, and higher ones fill messages on any
/// tree.
const RATES: RangeInclusive<u64> = 5..=2000;
/// Entries are counted for this long, and the decision is published this often.
const INTERVAL: Duration = Duration::from_secs(1);
/// Overload begins when the root's lag, accumulated each second, reaches this.
const LATENESS_MAX: Duration = Duration::from_millis(200);
/// Any lag counts as this much, because the pauses of push keep the measured lag small by delaying readings.
const LAG_PENALTY: Duration = Duration::from_millis(100);
/// More copies per reading than this mean that trees are still forming. That phase usually ends by itself, and the
/// shared tree would prolong it.
const LEARNING_COPIES: u64 = 2;
/// Lag is divided by this while trees are forming.
const LEARNING_DISCOUNT: u32 = 4;
/// The tree is used for this long after the root was last behind.
const SHORT_HOLD: Duration = Duration::from_secs(4);
/// The hold time if the root is still behind after [`SEVERE`], or falls behind again within [`TRIAL`] after a hold.
const LONG_HOLD: Duration = Duration::from_secs(300);
const SEVERE: Duration = Duration::from_secs(3);
const TRIAL: Duration = Duration::from_secs(10);
/// The load has ended once the entry rate stays below its initial value by this factor for `QUIET`.
const RATE_DROP_FACTOR: u64 = 3;
/// How long the entry rate must stay low.
const QUIET: Duration = Duration::from_secs(3);
/// While the tree carries entries of other regions, the root publishes this often, because only the root's own entries
/// prune links that have joined the tree.
const REFRESH: Duration = Duration::from_secs(10);

/// Tells from lateness and from the rate of entries whether the shared tree is needed.
#[derive(Debug, Default)]
struct OverloadDetector {
    /// How far the node is behind, and when that was last added to `lateness`.
    behind: (Duration, Mono),
    /// Accumulated lag. Halves in each second without lag.
    lateness: Duration,
    entries: Rate,
    copies: Rate,
    hold: Option<Hold>,
    /// An overload that begins before this time gets `LONG_HOLD`.
    trial_until: Mono,
    /// When the decision to use the tree is checked and published again.
    due: Mono,
    /// The count of remote entries at the root's last refresh, and the earliest time for the next.
    refreshed: (u64, Mono),
}

/// A time in which the shared tree is needed.
#[derive(Debug)]
struct Hold {
    begun: Mono,
    is_long: bool,
    behind_at: Mono,
    /// Minimum entries per second that count as load. Last reached at `loaded_at`.
    rate_min: u64,
    loaded_at: Mono,
}

/// How fast a count grows.
#[derive(Debug, Default)]
struct Rate {
    /// When the present interval began, and the count then.
    begun: (Mono, u64),
    /// The rate per second in the previous interval.
    last: u64,
}

impl Rate {
    /// The rate per second. It rises at once, and falls within two intervals.
    fn measure(&mut self, now: Mono, count: u64) -> u64 {
        let elapsed = now.since(self.begun.0);
        let grown = count.saturating_sub(self.begun.1);
        if elapsed < INTERVAL {
            return grown.max(self.last);
        }
        *self = Self { begun: (now, count), last: (grown as f64 / elapsed.as_secs_f64()) as u64 };
        self.last
    }
}

impl OverloadDetector {
    /// Records the elapsed time and the counts so far. Returns entries per second.
    fn measure(&mut self, now: Mono, tree: SharedTreeState<'_>) -> u64 {
        let rate = self.entries.measure(now, tree.entries);
        let copies = self.copies.measure(now, tree.copies);

        let by = self.behind.0;
        let since = std::mem::replace(&mut self.behind.1, now);
        let seconds = now.since(since).min(INTERVAL).as_secs_f64();
        let discount = if copies > rate * LEARNING_COPIES { LEARNING_DISCOUNT } else { 1 };
        let counted = by.clamp(LAG_PENALTY, INTERVAL) / discount;
        self.lateness = if by.is_zero() {
            self.lateness.mul_f64(1.0 - seconds / 2.0)
        } else {
            (self.lateness + counted.mul_f64(seconds)).min(LATENESS_MAX)
        };
        rate
    }

    /// Begins to use the tree.
    fn begin(&mut self, now: Mono, rate: u64, is_long: bool) {
        let rate_min = (rate / RATE_DROP_FACTOR).max(*RATES.start());
        self.hold = Some(Hold { begun: now, is_long, behind_at: now, rate_min, loaded_at: now });
    }

    /// True if the tree is needed now that `rate` entries come in a second.
    fn is_needed(&mut self, now: Mono, rate: u64) -> bool {
        let is_behind = !self.behind.0.is_zero();
        let is_trial = now < self.trial_until;
        let is_overloaded = is_behind && (is_trial || self.lateness >= LATENESS_MAX);
        if self.hold.is_none() && is_overloaded && RATES.contains(&rate) {
            self.begin(now, rate, is_trial);
        }

        let Some(hold) = &mut self.hold else { return false };
        if is_behind {
            hold.behind_at = now;
            hold.is_long |= hold.begun + SEVERE <= now;
        }

        // A node that is behind gets fewer entries than are written.
        if rate <= *RATES.end() && (is_behind || rate >= hold.rate_min) {
            hold.loaded_at = now;
        }

        if hold.loaded_at + QUIET <= now {
            self.hold = None;
        } else if hold.behind_at + if hold.is_long { LONG_HOLD } else { SHORT_HOLD } <= now {
            self.hold = None;
            self.trial_until = now + TRIAL;
        }
        self.hold.is_some()
    }
}

/// Chooses the root of the region's shared tree, and decides as the root whether the tree is used.
pub(crate) struct SharedTree {
    me: NodeId,
    scope: Scope,
    overload: OverloadDetector,
}

impl SharedTree {
    pub(crate) fn new(params: &Params) -> Self {
        Self { me: params.node.clone(), scope: params.scope, overload: OverloadDetector::default() }
    }

    /// Records the node's scheduling lag.
    pub(crate) fn on_behind(&mut self, cx: &mut Cx<'_>, replication: &mut Replication, by: Duration) {
        replication.gossip.on_behind(by);
        let tree = replication.shared_tree(cx.now.mono);
        self.overload.measure(cx.now.mono, tree);
        self.overload.behind.0 = by;
        if tree.root == Some(&self.me) {
            self.decide(cx, replication);
        }
    }

    /// Called once a second. If there is no root, the region's `border` gateway takes over, or else the first live
    /// voter. The root decides.
    pub(crate) fn tick(
        &mut self,
        cx: &mut Cx<'_>,
        region: &Region,
        border: Option<&NodeId>,
        replication: &mut Replication,
    ) {
        let now = cx.now.mono;

        let tree = replication.shared_tree(now);
        if tree.root == Some(&self.me) {
            return self.decide(cx, replication);
        }

        let is_alive = |node: &NodeId| is_local_and_alive(replication, node);
        let voters = region.group().filter(|group| group.is_voter()).map(Group::voters);
        let first = voters.iter().flat_map(|voters| voters.iter()).map(|voter| &voter.node).find(|node| is_alive(node));
        // With the root at the border, a reading waits for one batch in each region, and not for two.
        let is_next = border.or(first) == Some(&self.me);
        let takes_over = is_next && !tree.root.is_some_and(is_alive) && count_living(replication) >= MEMBERS_MIN;

        let is_used = tree.is_used;
        self.overload.measure(now, tree);
        self.overload.hold = None;
        self.overload.due = Mono::ZERO;
        if takes_over {
            replication.publish_shared_tree(cx, is_used);
        }
    }

    /// Decides whether system entries of other regions travel on the tree, and keeps the tree in repair for them (P20).
    pub(crate) fn share_foreign(&mut self, cx: &mut Cx<'_>, region: &Region, replication: &mut Replication) {
        let now = cx.now.mono;
        let tree = replication.shared_tree(cx.now.mono);
        let is_root = tree.root == Some(&self.me);
        let is_used = tree.is_used;
        let passed = tree.foreign;
        let shares = replication.has_many_regions
            && self.scope == Scope::Region
            && !replication.is_signing()
            && tree.root.is_some_and(|root| is_local_and_alive(replication, root));
        let voters = if shares { region.group().map(Group::voters) } else { None };
        replication
            .share_foreign(voters.iter().flat_map(|voters| voters.iter()).map(|voter| voter.node.clone()).collect());

        let (passed_before, due) = self.overload.refreshed;
        if is_root && !is_used && passed != passed_before && due <= now {
            self.overload.refreshed = (passed, now + REFRESH);
            replication.publish_shared_tree(cx, false);
        }
    }

    /// Publishes periodically that the tree is to be used, and once when it is no longer needed.
    fn decide(&mut self, cx: &mut Cx<'_>, replication: &mut Replication) {
        let now = cx.now.mono;
        let tree = replication.shared_tree(now);
        let rate = self.overload.measure(now, tree);
        if tree.is_used && self.overload.due == Mono::ZERO {
            // The tree was already in use before this node restarted or became the root.
            self.overload.begin(now, rate, true);
        }

        let is_needed = self.overload.is_needed(now, rate);
        if is_needed && now < self.overload.due {
            return;
        }
        if is_needed {
            // Slightly less than an interval, so that the next call, about one interval later, finds it due.
            self.overload.due = now + INTERVAL * 3 / 4;
        }

        // A root that has started again does not know all members at first.
        let is_used = is_needed && (tree.is_used || count_living(replication) >= MEMBERS_MIN);
        if is_used || tree.is_used {
            replication.publish_shared_tree(cx, is_used);
        }
    }
}

/// The number of living gateways in the region.
fn count_living(replication: &Replication) -> usize {
    replication.local_members().filter(|(node, info)| is_alive(replication, node, info)).count()
}

fn is_local_and_alive(replication: &Replication, node: &NodeId) -> bool {
    replication.local_info_of(node).is_some_and(|info| is_alive(replication, node, info))
}

fn is_alive(replication: &Replication, node: &NodeId, info: &NodeInfo) -> bool {
    !info.left && replication.liveness_of(node) != Some(Liveness::Dead)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Seconds until a root that is a little late asks for the tree, with 100 readings a second and this many copies of each.
    fn seconds_until_needed(copies: u64) -> Option<u64> {
        let mut overload =
            OverloadDetector { behind: (Duration::from_millis(30), Mono::ZERO), ..OverloadDetector::default() };
        (1..60).find(|second| {
            let (now, entries) = (Mono::ZERO + Duration::from_secs(*second), 100 * second);
            let tree = SharedTreeState { root: None, is_used: false, entries, copies: entries * copies, foreign: 0 };
            let rate = overload.measure(now, tree);
            overload.is_needed(now, rate)
        })
    }

    #[test]
    fn learning_trees_excuses_lateness_for_a_few_seconds_only() {
        assert_eq!((seconds_until_needed(0), seconds_until_needed(4)), (Some(2), Some(8)));
    }
}
