//! Hands the notices of gateways to the oracles, and measures how updates and news of deaths spread.

use std::collections::BTreeSet;

use crate::cluster::state::{Cluster, Gateway, Phase};
use crate::oracles::Actor;
use crate::oracles::arrivals::Origin;
use crate::oracles::traffic::Party;
use crate::scenario::Expect;
use sensorctl_core::cluster::consensus::Group;
use sensorctl_core::data::state::entry::{Entry, Key};
use sensorctl_core::interface::notice::Notice;
use sensorctl_core::interface::view::Liveness;
use sensorctl_core::node::Node;
use sensorctl_values::id::NodeId;

/// For this long after a restart, others may still report the previous incarnation as dead.
const DISSEMINATION_US: u64 = 1_000_000;
/// After a longer pause, declaring a gateway dead is not a false positive.
const PAUSE_TOLERATED_US: u64 = 1_000_000;

impl Gateway {
    /// This gateway's role in the traffic counts.
    pub(super) fn party(&self) -> Party<'_> {
        let node = self.node.as_ref();
        Party {
            region: &self.params.region,
            is_metered: self.params.uplink.metered,
            is_observer: node.and_then(Node::group).is_some_and(|group| !group.is_voter()),
            leads_top: node.and_then(Node::top).is_some_and(Group::is_leader),
        }
    }
}

impl Cluster {
    /// True if messages and updates are counted now.
    pub(super) fn is_counting(&self) -> bool {
        self.plan.scenario.expect != Expect::default()
            && self.phase == Phase::Faults
            && self.queue.now() >= self.warm_at
    }

    /// True if a death at this time is measured. Excludes the warm-up, when gateways may not know each other yet, and
    /// deaths too close to the end of the faults for all others to detect.
    fn counts_death_at(&self, died: u64) -> bool {
        let scenario = &self.plan.scenario;
        let seen_by = died + scenario.expect.dead_within_ms.map_or(0, |ms| (ms * 1e3) as u64);
        self.phase == Phase::Faults && died >= self.warm_at && seen_by <= (scenario.duration_s * 1e6) as u64
    }

    /// True if `other` runs and considers `victim` alive or suspect, so that it must detect the victim's death. It
    /// cannot if it does not know the victim, or has not yet learned of its return from an earlier death.
    fn must_detect_death(&self, other: usize, victim: usize) -> bool {
        let name = &self.members[victim].id;
        let liveness = self.members[other].node.as_ref().and_then(|node| node.liveness_of(name));
        other != victim && matches!(liveness, Some(Liveness::Alive | Liveness::Suspect))
    }

    /// Notes which gateways must notice that this process has died. The dead process itself need not notice earlier
    /// deaths any more.
    pub(super) fn expect_death_seen(&mut self, m: usize) {
        for victim in 0..self.members.len() {
            if self.may_yet_be_seen(victim) {
                self.excuse_death(victim, Some(m));
            }
        }

        self.members[m].unseen.clear();
        if self.counts_death_at(self.queue.now()) {
            let others: BTreeSet<usize> =
                (0..self.members.len()).filter(|other| self.must_detect_death(*other, m)).collect();
            self.oracles.spread.deaths_expected += others.len() as u64;
            self.members[m].unseen = others;
        }
    }

    /// Handles a restart. Gateways that have not yet detected the death, and are still within the deadline, no longer
    /// have to.
    pub(super) fn excuse_short_death(&mut self, m: usize) {
        if self.may_yet_be_seen(m) {
            self.excuse_death(m, None);
        }
    }

    /// True until the deadline for detecting this gateway's last death.
    fn may_yet_be_seen(&self, m: usize) -> bool {
        let within_us = self.plan.scenario.expect.dead_within_ms.map_or(0, |ms| (ms * 1e3) as u64);
        self.queue.now() < self.members[m].died + within_us
    }

    /// From now on gateway `other` need not notice the death of `m`. With `None`, this holds for all gateways.
    fn excuse_death(&mut self, m: usize, other: Option<usize>) {
        let unseen = &mut self.members[m].unseen;
        let excused = match other {
            Some(other) => usize::from(unseen.remove(&other)),
            None => std::mem::take(unseen).len(),
        };
        self.oracles.spread.deaths_expected -= excused as u64;
    }

    /// Counts an update of a gateway itself, or the arrival of another gateway's update.
    pub(super) fn follow(&mut self, m: usize, key: &Key, entry: &Entry) {
        let now = self.queue.now();
        if key.origin != self.members[m].id {
            return self.oracles.arrivals.held(now, m, key, entry);
        }

        let start = self.members[m].node.as_ref().and_then(Node::start);
        if start.is_some_and(|start| start >= entry.stamp) {
            return; // Not new: other gateways held this entry while its origin restarted, and give it back.
        }

        self.oracles.spread.updated(&key.origin);
        if self.oracles.arrivals.is_due(now) {
            self.settle_arrivals();
        }
        self.oracles.arrivals.written(now, m, key, entry);
    }

    /// Counts the arrivals of updates that have been tracked for long enough.
    pub(super) fn settle_arrivals(&mut self) {
        let locations: Vec<Origin<'_>> = self
            .members
            .iter()
            .map(|member| Origin {
                region: member.params.region.as_str(),
                born: member.node.is_some().then_some(member.born),
            })
            .collect();
        self.oracles.arrivals.settle(self.queue.now(), &locations);
    }

    pub(super) fn on_notice(&mut self, m: usize, notice: &Notice) {
        let member = &self.members[m];
        let actor = Actor { voter: &member.voter, store: member.disk.store() };
        let answer = self.oracles.on_notice(actor, notice);

        match notice {
            Notice::BecameLeader { .. } => self.elections += 1,
            Notice::Committed { group, position, .. } => {
                let is_newest = self.newest_index(group) == Some(position.index);
                let is_counted = self.newest.get(group).is_some_and(|counted| *counted >= position.index);
                if self.phase == Phase::Faults && is_newest && !is_counted {
                    self.newest.insert(group.clone(), position.index);
                    self.oracles.spread.committed(self.queue.now(), self.warm_at, group);
                }
            }
            Notice::Died { node } => self.on_death_reported(m, node),
            Notice::FutureDropped { .. } => self.oracles.merges.reborn(m),
            Notice::RevokedDropped { origin } => self.oracles.merges.dropped(m, origin),
            Notice::TailRestored { stamps } => self.oracles.stamps.restored(&self.members[m].id, stamps),
            Notice::ClockReset => {
                // The gateway writes its entries again with lower stamps, since others refused those from the future.
                self.oracles.stamps.excuse(&member.id);
                self.oracles.acks.excuse(&member.id);
                self.oracles.merges.reborn(m);
            }
            _ => {}
        }
        self.end_on(answer);
    }

    /// Gateway `by` declares another one dead.
    fn on_death_reported(&mut self, by: usize, node: &NodeId) {
        let now = self.queue.now();
        if self.phase != Phase::Faults {
            return;
        }
        let Some(m) = self.member_by_name(node) else { return };

        let victim = &self.members[m];
        if victim.node.is_none() {
            if self.members[by].born > victim.died || !self.counts_death_at(victim.died) {
                return; // The death was before `by` started, or does not count.
            }
            let after = now - victim.died;
            if self.members[m].unseen.remove(&by) {
                self.oracles.spread.deaths_us.push(after);
            }
        } else if victim.paused_until < now + PAUSE_TOLERATED_US && victim.born + DISSEMINATION_US < now {
            self.oracles.spread.false_deaths += 1;
        }
    }
}
