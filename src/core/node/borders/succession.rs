//! When the border gateway of this node's region has failed, and who succeeds it (B1).

use std::time::Duration;

use crate::interface::view::Liveness;
use crate::node::topology::Topology;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Mono;

/// A gateway that wakes from a pause suspects all its neighbours, and withdraws that once it has reached them again.
const LONE_SUSPICION_MIN: Duration = Duration::from_millis(500);
/// An observer that lists no border link for this long may have no way to other regions. A link takes up to 6 s to be listed.
const UNLINKED_MAX: Duration = Duration::from_secs(15);

/// What this node has seen of another gateway that holds the highest claim of its region.
#[derive(Debug)]
pub(super) struct Incumbent {
    node: NodeId,
    term: u64,
    claim_seen: Mono,
    /// True if it was heard on a direct link after its claim. Without that rule, two gateways that cannot reach each
    /// other would take the border from each other for ever.
    was_linked: bool,
    suspicion: OwnSuspicion,
    /// When its claim was last seen to list a border link, or else first seen.
    had_border_link: Mono,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OwnSuspicion {
    None,
    /// It counts alone from this time on.
    Young(Mono),
    Lasting,
}

impl Incumbent {
    pub(super) fn new(now: Mono, node: NodeId, term: u64) -> Self {
        Self { node, term, claim_seen: now, was_linked: false, suspicion: OwnSuspicion::None, had_border_link: now }
    }

    pub(super) fn holds(&self, node: &NodeId, term: u64) -> bool {
        self.node == *node && self.term == term
    }

    /// Takes note of its border links, of our link to it, and of our suspicion.
    pub(super) fn observe(&mut self, now: Mono, has_border_link: bool, topology: Topology<'_>) {
        if has_border_link {
            self.had_border_link = now;
        }
        self.was_linked |= topology.sessions.heard(&self.node).is_some_and(|at| at > self.claim_seen);

        self.suspicion = match self.suspicion {
            _ if !self.is_accused_by_us(topology) => OwnSuspicion::None,
            OwnSuspicion::None => OwnSuspicion::Young(now + LONE_SUSPICION_MIN),
            OwnSuspicion::Young(until) if now < until => self.suspicion,
            OwnSuspicion::Young(_) | OwnSuspicion::Lasting => OwnSuspicion::Lasting,
        };
    }

    /// When [`Incumbent::observe`] is due.
    pub(super) fn deadline(&self) -> Mono {
        if let OwnSuspicion::Young(until) = self.suspicion { until } else { Mono::NEVER }
    }

    /// True if this node is to take over now.
    pub(super) fn is_to_be_replaced(&self, now: Mono, topology: Topology<'_>) -> bool {
        (self.has_failed(topology) || self.is_to_yield_to_voter(now, topology))
            && successor(topology, Some(&self.node)).as_ref() == Some(&topology.me.node)
    }

    /// True if we vote, and it is an observer without border links. Other regions need not be able to reach observers.
    fn is_to_yield_to_voter(&self, now: Mono, topology: Topology<'_>) -> bool {
        self.had_border_link + UNLINKED_MAX <= now
            && topology
                .group()
                .is_some_and(|group| group.is_voter() && group.voters().iter().all(|voter| voter.node != self.node))
    }

    /// A gateway that is cut off suspects all others, and a bad uplink makes other regions suspect it. So it takes two
    /// accusers of the region, as long as there can be two.
    fn has_failed(&self, topology: Topology<'_>) -> bool {
        let replication = topology.replication;
        let is_down = topology.is_down(&self.node);
        if !is_down && !self.is_accused_by_us(topology) {
            return false;
        }

        let others = || replication.accusers_of(&self.node).filter(|accuser| **accuser != topology.me.node);
        if running_gateways(topology).any(|node| *node != topology.me.node && *node != self.node) {
            let is_second = |accuser| replication.local_info_of(accuser).is_some() && !topology.is_outpost(accuser);
            return is_down || others().any(is_second);
        }

        // A death that rests on our suspicion alone may be a broken cable too.
        let is_gone = replication.liveness_of(&self.node) == Some(Liveness::Left)
            || (is_down && (others().next().is_some() || replication.liveness.refuses_connections(&self.node)));
        is_gone || (self.was_linked && self.suspicion == OwnSuspicion::Lasting)
    }

    fn is_accused_by_us(&self, topology: Topology<'_>) -> bool {
        topology.replication.accusers_of(&self.node).any(|accuser| *accuser == topology.me.node)
    }
}

/// True if this node is to make the first claim of its region.
pub(super) fn is_first_claimant(topology: Topology<'_>) -> bool {
    topology.group().is_some_and(|group| group.is_voter())
        && successor(topology, None).as_ref() == Some(&topology.me.node)
}

/// The first running voter of our region apart from the `former` border gateway, or else the first such observer by name.
fn successor(topology: Topology<'_>, former: Option<&NodeId>) -> Option<NodeId> {
    let voters = topology.group()?.voters();
    let running = voters.iter().filter(|voter| topology.runs_in(&topology.params.region, voter));
    let is_other = |node: &&NodeId| Some(*node) != former;

    let voter = running.map(|voter| &voter.node).find(is_other);
    voter.or_else(|| running_gateways(topology).filter(is_other).min()).cloned()
}

/// The gateways of our region that are alive or merely suspected, this one included, without outposts.
fn running_gateways(topology: Topology<'_>) -> impl Iterator<Item = &NodeId> {
    let members = topology.replication.local_members().map(|(node, _)| node);
    members.filter(move |node| (**node == topology.me.node || topology.is_running(node)) && !topology.is_outpost(node))
}
