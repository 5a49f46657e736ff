//! Changes of voters (C7). Each document adds or removes one voter, and only a leader that has committed something in
//! its term changes any.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::consensus::{Group, RoleState};
use crate::data::voters::Voters;
use crate::interface::cx::Cx;
use crate::interface::notice::Notice;
use sensorctl_values::id::{GroupId, NodeId, RegionId, Voter};
use sensorctl_values::time::Mono;

/// A change of one voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum VoterChange {
    /// This observer becomes a voter.
    Add(Voter),
    /// This voter becomes an observer, or is dead.
    Remove(Voter),
}

/// A node of the region as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its name and its present data directory.
    pub voter: Voter,
    /// True if it is alive.
    pub alive: bool,
    /// For how long it has been alive, or dead.
    pub since: Duration,
}

impl Member {
    /// True if this node was `voter`, and that voter is lost: the node is dead, or runs on another data directory.
    fn is_gone(&self, voter: &Voter) -> bool {
        self.voter.node == voter.node && (!self.alive || self.voter != *voter)
    }
}

impl Group {
    /// Plans the next change of voters, which the next checkpoint makes. The aim is an odd number of live voters, at
    /// most `voters_max`. An operator has removed the `unwanted` nodes.
    pub fn plan_voters(&mut self, cx: &mut Cx<'_>, members: &[Member], unwanted: &BTreeSet<NodeId>) {
        let now = cx.now.mono;
        let step = self.wanted_step(now, members, unwanted);
        let voters = self.voters_of(&self.accepted);
        let ready = step.as_ref().is_some_and(|step| self.is_ready(now, &voters, step));

        let RoleState::Leader(leading) = &mut self.role_state else { return };
        // A new voter gets heartbeats before it votes. Its answers tell which documents it holds.
        leading.learners = match &step {
            Some(VoterChange::Add(newcomer)) => BTreeSet::from([newcomer.clone()]),
            _ => BTreeSet::new(),
        };
        // A change waits until the previous document is committed in our term. Two open changes, such as ours and an
        // unknown one of our predecessor, could have quorums that share no voter.
        if leading.settled && ready && leading.change.is_none() {
            leading.change = step;
            leading.checkpoint_due = now;
        }
    }

    /// Drops a planned change that is no longer wanted, just before the next checkpoint. For example, the lost voter
    /// that it removes may have returned.
    pub(crate) fn reconsider(&mut self, now: Mono, members: &[Member], unwanted: &BTreeSet<NodeId>) {
        let step = self.wanted_step(now, members, unwanted);
        let RoleState::Leader(leading) = &mut self.role_state else { return };
        leading.change.take_if(|change| step.as_ref() != Some(change));
    }

    fn wanted_step(&self, now: Mono, members: &[Member], unwanted: &BTreeSet<NodeId>) -> Option<VoterChange> {
        let voters = self.voters_of(&self.accepted);
        // A voter that answered a moment ago may be known to be dead by now. Removing `a` from `a, b, c` just after `c`
        // has died would leave `b` without a majority.
        let is_present = |voter: &Voter| !members.iter().any(|member| member.is_gone(voter));
        self.next_step(&voters, members, unwanted, |voter| {
            self.is_ready(now, &voters, &VoterChange::Remove(voter.clone()))
                && voters.without(voter).is_some_and(|next| next.is_quorum(is_present))
        })
    }

    /// At the top: plans the next change of voters, so that they follow those of the regions (H9). A document changes
    /// at most one voter of each region, and adds or removes at most one region. `wanted` has all regions with their
    /// voters. It relies on no voter that `is_down`, however recent its last answer is.
    pub(crate) fn plan_regions(
        &mut self,
        cx: &mut Cx<'_>,
        wanted: &BTreeMap<RegionId, BTreeSet<Voter>>,
        is_down: impl Fn(&NodeId) -> bool,
    ) {
        let voters = self.voters_of(&self.accepted);
        let now = cx.now.mono;
        let RoleState::Leader(leading) = &mut self.role_state else { return };
        // New voters get heartbeats before they vote. Their answers tell which documents they hold.
        leading.learners = wanted.values().flatten().filter(|voter| !voters.contains(voter)).cloned().collect();

        let RoleState::Leader(leading) = &self.role_state else { return };
        // As in a region, only one change is open at a time, so that successive quorums share a voter.
        if !leading.settled || leading.next.is_some() {
            return;
        }

        let Some(next) = self.next_regions(now, &voters, wanted, is_down) else { return };
        let added = next.iter().filter(|voter| !voters.contains(voter)).last().cloned();
        let removed = voters.iter().filter(|voter| !next.contains(voter)).last().cloned();
        cx.notice(Notice::VotersChanging { group: self.id.clone(), added, removed });
        let RoleState::Leader(leading) = &mut self.role_state else { return };
        leading.next = Some(next);
        leading.checkpoint_due = now;
    }

    /// At the top: plans which regions the next documents list as metered (M2). Those of them that still vote are
    /// listed by the document that takes their vote.
    pub(crate) fn plan_metered(&mut self, cx: &Cx<'_>, metered: BTreeMap<RegionId, BTreeSet<Voter>>) {
        let header = self.accepted.header();
        let RoleState::Leader(leading) = &mut self.role_state else { return };
        let voters = leading.next.as_ref().unwrap_or(&header.voters);
        let listed = without_voting(metered, voters);
        // Only a region that comes or goes is worth a document of its own. New voters within one have no vote here, and
        // wait for the next document.
        if !listed.keys().eq(header.metered.keys()) {
            leading.checkpoint_due = cx.now.mono;
        }
        leading.metered = Some(listed).filter(|listed| *listed != header.metered);
    }

    /// The voters of the next global document: one step from `voters` towards `wanted`, if one can be made now.
    fn next_regions(
        &self,
        now: Mono,
        voters: &Voters,
        wanted: &BTreeMap<RegionId, BTreeSet<Voter>>,
        is_down: impl Fn(&NodeId) -> bool,
    ) -> Option<Voters> {
        // The new voters count as soon as the document is accepted. If no quorum of them answered, neither this
        // document nor one that takes the change back could be committed.
        let if_possible = |regions: BTreeMap<RegionId, BTreeSet<Voter>>| {
            let next = Voters::try_from(regions).ok()?;
            let is_step = next != *voters && voters.may_become(&next);
            (is_step && next.is_quorum(|voter| self.answers(now, voter) && !is_down(&voter.node))).then_some(next)
        };

        let mut next = voters.regions().clone();
        for (region, have) in next.iter_mut() {
            let Some(want) = wanted.get(region) else { continue };
            // A replacement takes two documents. The lost voter is removed first, since it raises the majority without
            // answering. But a region cannot be empty, so its only voter stays until a second is added.
            if have.len() > 1
                && let Some(gone) = have.difference(want).next().cloned()
            {
                have.remove(&gone);
                continue;
            }
            // A node that is back on another data directory waits until its old identity is removed: it has one vote.
            let mut free = want.difference(have).filter(|new| voters.of_node(&new.node).is_none());
            if let Some(new) = free.find(|new| self.is_up_to_date(now, new)).cloned() {
                have.insert(new);
            }
        }

        // A new region may raise the number of regions that a quorum needs. So it joins only once it can count itself:
        // when a majority of its voters is up to date.
        let arriving = wanted.iter().filter(|(region, _)| !voters.regions().contains_key(*region)).find(|(_, all)| {
            let up_to_date = all.iter().filter(|voter| self.is_up_to_date(now, voter)).count();
            2 * up_to_date > all.len() && all.iter().all(|voter| voters.of_node(&voter.node).is_none())
        });
        let mut leaving = voters.regions().keys().filter(|region| !wanted.contains_key(*region));

        // One region at a time. If `a, b, c` became `a, b, d`, the quorums `a, c` and `b, d` would share no voter.
        if let Some((region, all)) = arriving {
            next.insert(region.clone(), all.clone());
            return if_possible(next);
        }

        // A region that the quorum needs has to wait, and must not hold up the other changes meanwhile.
        let without_one = leaving.find_map(|region| {
            let mut others = next.clone();
            others.remove(region);
            if_possible(others)
        });
        without_one.or_else(|| if_possible(next))
    }

    fn is_up_to_date(&self, now: Mono, newcomer: &Voter) -> bool {
        let RoleState::Leader(leading) = &self.role_state else { return false };
        if *newcomer == self.me {
            return true;
        }

        let holds = leading.last_answers.get(newcomer).and_then(|last_answer| last_answer.holds);
        let Some(holds) = holds else { return false };
        self.hard.committed.is_none_or(|committed| holds >= committed) && self.answers(now, newcomer)
    }

    fn answers(&self, now: Mono, voter: &Voter) -> bool {
        let RoleState::Leader(leading) = &self.role_state else { return false };
        *voter == self.me
            || leading.last_answers.get(voter).is_some_and(|answer| now.since(answer.at) < self.answer_timeout())
    }

    /// The next change of a region's voters, if one is wanted. `may_go` says whether an unwanted voter can be spared.
    pub(super) fn next_step(
        &self,
        voters: &Voters,
        members: &[Member],
        unwanted: &BTreeSet<NodeId>,
        may_go: impl Fn(&Voter) -> bool,
    ) -> Option<VoterChange> {
        let remove = |voter: &Voter| (voters.len() > 1).then(|| VoterChange::Remove(voter.clone()));

        // An unwanted voter stays as long as the others have no quorum without it, since its removal would stop the
        // region. Meanwhile lost voters are replaced below.
        if let Some(voter) = voters.iter().find(|voter| unwanted.contains(&voter.node) && may_go(voter)) {
            return remove(voter);
        }

        let is_even = voters.len().is_multiple_of(2);
        let spares: Vec<&Voter> = members
            .iter()
            .filter(|m| m.alive && voters.of_node(&m.voter.node).is_none() && !unwanted.contains(&m.voter.node))
            .map(|m| &m.voter)
            .collect();

        // A voter counts as lost only after a while, or each reboot would change the voters.
        let replace_after = self.params.voter_replace_after;
        let mut lost =
            voters.iter().filter(|voter| members.iter().any(|m| m.is_gone(voter) && m.since >= replace_after));
        if let Some(voter) = lost.next() {
            let are_several_lost = lost.next().is_some();
            let has_new_store = members.iter().any(|m| m.alive && m.voter.node == voter.node && m.voter != *voter);
            // A lost voter is removed only if that gains something. Four voters with one lost tolerate no further
            // failure, and three do; the same holds for five with two lost. A spare, or the node on its new data
            // directory, can take the seat. Otherwise it stays, as it may return: two voters are no better than three
            // with one lost.
            if is_even || are_several_lost || !spares.is_empty() || has_new_store {
                // Two voters tolerate no failure. So if one of three is lost, its replacement is added first.
                let adds_first = voters.len() == 3 && self.params.voters_max > 3;
                return match spares.first() {
                    Some(&spare) if adds_first => Some(VoterChange::Add(spare.clone())),
                    _ => remove(voter),
                };
            }
        }

        // Voters are added only if the next odd number can be reached: four tolerate one failure, as three do, but need
        // one more answer for each commit.
        let missing = if is_even { 1 } else { 2 };
        let has_room = voters.len() + missing <= self.params.voters_max.max(1);
        (has_room && spares.len() >= missing).then(|| VoterChange::Add(spares[0].clone()))
    }

    /// True if a change can be made (C7): a quorum of the new voters answers, and a new voter holds everything that is
    /// committed. The new voters count as soon as the document is accepted, so without their quorum the region could
    /// neither commit the change nor take it back.
    fn is_ready(&self, now: Mono, voters: &Voters, change: &VoterChange) -> bool {
        let held = match change {
            VoterChange::Add(newcomer) => self.is_up_to_date(now, newcomer),
            VoterChange::Remove(_) => true,
        };
        held && self.changed(voters, change).is_some_and(|next| next.is_quorum(|voter| self.answers(now, voter)))
    }

    fn changed(&self, voters: &Voters, change: &VoterChange) -> Option<Voters> {
        match change {
            VoterChange::Add(voter) => voters.with(&self.region_of(voters)?, voter.clone()),
            VoterChange::Remove(voter) => voters.without(voter),
        }
    }

    /// The voters of the next document, after the planned change if it can still be made.
    pub(super) fn next_voters(&self, cx: &mut Cx<'_>, change: Option<VoterChange>) -> Voters {
        let voters = self.voters_of(&self.accepted);
        // Something may have been committed, or a voter lost, since the change was planned.
        let ready = change.as_ref().filter(|change| self.is_ready(cx.now.mono, &voters, change));
        let Some(next) = ready.and_then(|change| self.changed(&voters, change)) else { return voters };
        assert!(voters.may_become(&next), "a document changes one voter");

        let (added, removed) = match change {
            Some(VoterChange::Add(voter)) => (Some(voter), None),
            Some(VoterChange::Remove(voter)) => (None, Some(voter)),
            None => (None, None),
        };
        cx.notice(Notice::VotersChanging { group: self.id.clone(), added, removed });
        next
    }

    fn region_of(&self, voters: &Voters) -> Option<RegionId> {
        match &self.id {
            GroupId::Region(region) => Some(region.clone()),
            GroupId::Top => voters.regions().keys().next().cloned(),
        }
    }
}

/// The regions that have no voter among `voters`.
pub(super) fn without_voting(
    mut regions: BTreeMap<RegionId, BTreeSet<Voter>>,
    voters: &Voters,
) -> BTreeMap<RegionId, BTreeSet<Voter>> {
    regions.retain(|region, _| !voters.regions().contains_key(region));
    regions
}
