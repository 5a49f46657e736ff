//! The phases of a run. First faults are injected. Then a random quorum of each group is healed and must commit, while
//! the other gateways stay broken. Finally everything is healed, and all gateways must converge.

use std::collections::BTreeSet;

use crate::cluster::state::{Cluster, Goal, Phase};
use crate::oracles::is_quorum;
use crate::oracles::written::Written;
use crate::queue::SimEvent;
use sensorctl_core::data::ledger::document::Document;
use sensorctl_values::id::{GroupId, Index, Voter};

/// A quorum that works again must commit within this many election timeouts. That leaves time for elections, for new
/// links, for clocks to be trusted again, and for fetching what a replaced leader left unfinished.
const QUORUM_TIMEOUTS: u64 = 60;
/// With several regions, this many election timeouts of the top are added.
const TOP_TIMEOUTS: u64 = 20;
/// Time limit for convergence after healing, in microseconds.
const EQUAL_WITHIN_US: u64 = 120_000_000;
/// Time between two checks of the goal, in microseconds.
const POLL_US: u64 = 100_000;
/// Histories are compared less often, since that unpacks all of them.
const HISTORY_POLL_US: u64 = 700_000;

impl Cluster {
    pub(super) fn start_phases(&mut self) {
        let end = (self.plan.scenario.duration_s * 1e6) as u64;
        self.queue.at(end, SimEvent::Look);
    }

    /// Checks whether the present phase has reached its goal, and begins the next one if so.
    pub(super) fn check_phase(&mut self) {
        if matches!(self.phase, Phase::Quorum | Phase::Healed) {
            self.rekey_stranded();
            self.recover_last_region();
        }

        match self.phase {
            Phase::Faults => {
                self.end_counting();
                if self.plan.scenario.broken_rest { self.begin_quorum() } else { self.begin_healed() }
            }
            Phase::Quorum => self.check_quorum_goal(),
            Phase::Healed => self.check_healed_goal(),
            Phase::Done => {}
        }
    }

    /// Ends the phase once every group with a healthy quorum has committed.
    fn check_quorum_goal(&mut self) {
        if self.is_outvoted() {
            // The newest voters are among the broken gateways: draw another quorum.
            self.open_all();
            return self.begin_quorum();
        }

        if self.has_committed(1) {
            self.begin_healed();
        } else if self.is_late() {
            let stuck = Err(format!("a quorum works and does not commit; {}", self.describe()));
            return self.check("liveness", stuck);
        }
        self.queue.after(POLL_US, SimEvent::Look);
    }

    /// Ends the run once all final checks pass.
    fn check_healed_goal(&mut self) {
        let unmet = self
            .divergence()
            .map(|why| ("equal", why))
            .or_else(|| self.unlike_rosters().map(|why| ("access", why)))
            .or_else(|| self.history_violation())
            .or_else(|| self.notification_violation())
            .or_else(|| self.too_much_memory())
            .or_else(|| self.unanswered_queries());
        let Some((oracle, why)) = unmet else {
            self.oracles.spread.equal_us = Some(self.queue.now() - self.goal.begun);
            self.phase = Phase::Done;
            return;
        };

        if self.is_late() {
            let late = Err(format!("{why}; {}", self.describe()));
            return self.check(oracle, late);
        }
        self.queue.after(if self.plan.scenario.history { HISTORY_POLL_US } else { POLL_US }, SimEvent::Look);
    }

    /// The faults are over: checks what was measured against the expectations of the scenario.
    fn end_counting(&mut self) {
        let expect = self.plan.scenario.expect.clone();
        let now = self.queue.now();
        self.settle_arrivals();

        let warm_at = (expect.warm_up_s * 1e6) as u64;
        // A run that was cut short ends before anything is measured.
        let Some(counted_us) = now.checked_sub(warm_at).filter(|us| *us > 0) else { return };
        for group in self.groups() {
            self.oracles.spread.committed(now, warm_at, &group);
        }

        let spread = &mut self.oracles.spread;
        spread.near = self.oracles.arrivals.near.clone();
        spread.far = self.oracles.arrivals.far.clone();
        spread.counted_us = counted_us;
        spread.nodes = self.members.len() as u64;
        spread.traffic.observers = self.members.iter().filter(|member| member.party().is_observer).count() as u64;
        let answer = spread.check(&expect);
        self.check("spreading", answer);
    }

    pub(super) fn groups(&self) -> BTreeSet<GroupId> {
        let regions = (0..self.members.len()).map(|m| self.group_of(m));
        regions.chain(self.is_hierarchical().then_some(GroupId::Top)).collect()
    }

    fn set_goal(&mut self, phase: Phase, within_us: u64) {
        self.phase = phase;
        let begun = self.queue.now();
        self.goal = Goal {
            begun,
            deadline: begun + within_us,
            committed_before: self.groups().into_iter().map(|g| (g.clone(), self.newest_index(&g))).collect(),
            healthy: BTreeSet::new(),
            written: Written::default(),
        };
        self.trace.remark(begun, "sim", format_args!("{phase:?}"));
    }

    pub(super) fn newest_index(&self, group: &GroupId) -> Option<Index> {
        self.oracles.ledger.newest(group).map(|at| at.index)
    }

    /// The documents of a group that may be in force: its newest committed one, and all later ones.
    pub(super) fn current_documents(&self, group: &GroupId) -> impl Iterator<Item = &Document> {
        self.oracles.quorums.documents_from(group, self.newest_index(group).unwrap_or(Index(0)))
    }

    fn is_late(&self) -> bool {
        self.queue.now() > self.goal.deadline
    }

    /// True if every group has committed this many checkpoints since the phase began.
    pub(super) fn has_committed(&self, more: u64) -> bool {
        self.goal.committed_before.iter().all(|(group, before)| match (self.newest_index(group), before) {
            (Some(newest), Some(before)) => newest.get() >= before.get() + more,
            (newest, None) => newest.is_some(),
            (None, Some(_)) => false,
        })
    }

    fn begin_quorum(&mut self) {
        let scenario = &self.plan.scenario;
        let mut within_ms = QUORUM_TIMEOUTS * scenario.timing.election_timeout_ms;
        if self.is_hierarchical() {
            within_ms += TOP_TIMEOUTS * scenario.top.election_timeout_ms;
        }
        self.set_goal(Phase::Quorum, within_ms * 1000);

        self.undo_all();
        self.net.calm(&mut self.queue);
        for m in 0..self.members.len() {
            self.set_up(m);
        }
        for m in 0..self.members.len() {
            // Replace a damaged store before the quorum is drawn. Otherwise the next start would replace it, and the
            // gateway would lose its vote.
            if self.members[m].disk.is_damaged() && self.members[m].node.is_none() {
                self.lose_disk(m);
            }
        }

        let healthy = self.draw_healthy();
        let at = self.queue.now();
        for m in 0..self.members.len() {
            self.members[m].paused_until = 0;
            self.members[m].dials_fail_until = 0;
            self.members[m].clock.correct(at);
            self.members[m].disk.hurry(at);
            if let Some(due) = self.members[m].disk.next_due() {
                self.queue.at(due, SimEvent::Disk { member: m, incarnation: self.members[m].incarnation });
            }
            if healthy.contains(&m) {
                self.start(m);
            } else {
                self.leave_broken(m, &healthy);
            }
        }

        self.goal.healthy = healthy;
        self.queue.after(POLL_US, SimEvent::Look);
    }

    /// Draws the gateways that work in the quorum phase, and limits the goal to their groups.
    fn draw_healthy(&mut self) -> BTreeSet<usize> {
        let mut groups: Vec<GroupId> = self.groups().into_iter().filter(|group| *group != GroupId::Top).collect();
        if self.is_hierarchical() {
            if !self.is_founded() {
                return (0..self.members.len()).collect();
            }

            // H5: a minority of the regions may be lost. Only the others, and the top, must commit.
            self.rng.shuffle(&mut groups);
            groups.truncate(groups.len() / 2 + 1);
            self.goal.committed_before.retain(|(group, _)| *group == GroupId::Top || groups.contains(group));
        }

        groups.iter().flat_map(|group| self.draw_quorum(group)).collect()
    }

    /// True if a majority of the voters of each region takes part in the top. Before that every gateway is needed: the
    /// first global checkpoint names the stores of all voters, so all of them must have met.
    fn is_founded(&self) -> bool {
        let known = self.oracles.quorums.documents_from(&GroupId::Top, Index(0));
        let Some(newest) = known.max_by_key(|document| document.index_in(&GroupId::Top)) else { return false };

        let takes_part = |voter: &Voter| {
            let here = self.members.iter().find(|member| member.voter == *voter);
            here.is_some_and(|member| member.disk.store().hard(&GroupId::Top).is_some())
        };
        let regions = newest.header().voters.regions();
        regions.values().all(|voters| 2 * voters.iter().filter(|v| takes_part(v)).count() > voters.len())
    }

    /// True if the healthy members are not a quorum of a newer document's voters, but all gateways together are. If
    /// lost stores leave no quorum at all, the document cannot be in force, and searching for another quorum would
    /// never end.
    fn is_outvoted(&self) -> bool {
        let healthy = |voter: &Voter| self.goal.healthy.iter().any(|m| self.members[*m].voter == *voter);
        let present = |voter: &Voter| self.members.iter().any(|member| member.voter == *voter);
        self.goal.committed_before.iter().map(|(group, _)| group).any(|group| {
            let mut voters = self.current_documents(group).filter_map(|document| document.voters_in(group));
            voters.any(|voters| !is_quorum(&voters, healthy) && is_quorum(&voters, present))
        })
    }

    /// Opens all blocked paths.
    fn open_all(&mut self) {
        for (from, to) in self.net.blocked() {
            while self.net.is_blocked(from, to) {
                self.net.unblock(&mut self.queue, from, to);
            }
        }
    }

    /// Draws random members of a group that are a quorum, whichever of the known documents is in force. Before there is
    /// a document, that is all members.
    fn draw_quorum(&mut self, group: &GroupId) -> Vec<usize> {
        let mut present: Vec<usize> = (0..self.members.len()).filter(|m| self.group_of(*m) == *group).collect();
        let mut voters: Vec<_> =
            self.current_documents(group).filter_map(|document| document.voters_in(group)).collect();
        if self.is_hierarchical() {
            // The members must also be a quorum of the voters that this region has at the top.
            voters.extend(self.current_documents(&GroupId::Top).filter_map(|document| document.voters_in(group)));
        }
        if voters.is_empty() {
            return present;
        }

        self.rng.shuffle(&mut present);
        let mut quorum: Vec<usize> = Vec::new();
        for m in present {
            let is_drawn = |voter: &Voter| quorum.iter().any(|q| self.members[*q].voter == *voter);
            if voters.iter().all(|voters| is_quorum(voters, is_drawn)) {
                break;
            }
            if voters.iter().any(|voters| voters.contains(&self.members[m].voter)) {
                quorum.push(m);
            }
        }
        quorum
    }

    /// Draws what happens to a gateway outside the quorum: it is dead, cut off, cut off in one direction, or works.
    fn leave_broken(&mut self, m: usize, healthy: &BTreeSet<usize>) {
        match self.rng.below(5) {
            0 => self.crash(m, true),
            1 => {
                self.cut_from_quorum.insert(m);
                for other in (0..self.members.len()).filter(|other| *other != m) {
                    self.net.block(m, other);
                    self.net.block(other, m);
                }
            }
            // A one-way partition between the quorum and the gateway, in either direction.
            way @ (2 | 3) => {
                self.cut_from_quorum.insert(m);
                for other in healthy {
                    let path = if way == 2 { (m, *other) } else { (*other, m) };
                    self.net.block(path.0, path.1);
                }
            }
            _ => self.start(m),
        }
    }

    fn begin_healed(&mut self) {
        let within_us = self.plan.scenario.expect.equal_within_ms.map_or(EQUAL_WITHIN_US, |ms| (ms * 1e3) as u64);
        let from_faults = self.phase == Phase::Faults;
        self.set_goal(Phase::Healed, within_us);

        self.undo_all();
        self.open_all();
        self.net.calm(&mut self.queue);
        self.redirect_strangers();
        for m in 0..self.members.len() {
            self.members[m].paused_until = 0;
            self.members[m].dials_fail_until = 0;
            self.start(m);
        }

        if from_faults {
            self.queue.after(POLL_US, SimEvent::Look);
        }
    }
}
