//! An operator moves the leadership to this voter (C13).
//!
//! Raising the term deposes the leader, whether the campaign is won or not. So the voter first rehearses what an election
//! needs: a write to its disk, and the answers of a quorum. If that takes too long, nothing has changed.

use std::collections::BTreeSet;

use crate::cluster::consensus::{Campaign, Fact, Group, RoleState};
use crate::interface::cx::Cx;
use crate::interface::message::agreement::ElectionVote;
use sensorctl_values::id::{PersistSeq, Term, Voter};
use sensorctl_values::time::Mono;

/// The check before a take-over.
#[derive(Clone, Debug)]
pub(super) struct TakeOverCheck {
    /// The term in which it began.
    term: Term,
    /// Answers count until then. A later one would depose the leader after the operator was told of the failure.
    until: Mono,
    /// The write that tests the disk. `None` once it is durable, and the voters have been asked.
    write: Option<PersistSeq>,
    answered: BTreeSet<Voter>,
}

impl Group {
    /// Begins the check, unless one is under way or this node needs none.
    pub(crate) fn prepare_take_over(&mut self, cx: &mut Cx<'_>) {
        if !self.may_take_over() || self.is_preparing_take_over(cx.now.mono) {
            return;
        }

        // The state is unchanged: this write only tests the disk.
        let write = Some(self.write_hard(cx, Vec::new()));
        // The election needs the same steps, and is lost if they take longer than its timeout.
        let until = cx.now.mono + Self::allowing_for_disk(cx, self.params.election_timeout);
        self.take_over_check = Some(TakeOverCheck { term: self.hard.term, until, write, answered: BTreeSet::new() });
    }

    /// True while the check may still lead to a campaign.
    pub fn is_preparing_take_over(&self, now: Mono) -> bool {
        self.may_campaign()
            && self.take_over_check.as_ref().is_some_and(|check| check.term == self.hard.term && now < check.until)
    }

    /// Asks the voters, once the disk has answered. A pre-vote serves as the question, since it binds nobody.
    pub(super) fn ask_for_take_over(&mut self, cx: &mut Cx<'_>) {
        let Some(check) = &mut self.take_over_check else { return };
        let is_written = check.write.take_if(|write| cx.writes.is_durable(*write)).is_some();
        if !is_written || !self.is_preparing_take_over(cx.now.mono) {
            return;
        }

        let electorate = self.electorate();
        let to: Vec<_> = electorate.iter().filter(|voter| **voter != self.me).map(|voter| voter.node.clone()).collect();
        if !to.is_empty() {
            let campaign = Campaign { term: self.hard.term.next(), pre: true, granted: BTreeSet::new() };
            self.facts.push(Fact::Ask { to, message: self.election_request(&campaign) });
        }
        self.count_for_take_over(cx, self.me.clone());
    }

    /// A refused pre-vote counts too: voters refuse while they hear their leader, but would grant the real vote.
    pub(super) fn on_answer_for_take_over(&mut self, cx: &mut Cx<'_>, vote: &ElectionVote) {
        let has_asked = self.take_over_check.as_ref().is_some_and(|check| check.write.is_none());
        // An answer that comes before we have asked belongs to an earlier campaign, and the disk is not tested yet.
        if vote.pre && has_asked && self.is_preparing_take_over(cx.now.mono) {
            self.count_for_take_over(cx, vote.voter.clone());
        }
    }

    fn count_for_take_over(&mut self, cx: &mut Cx<'_>, voter: Voter) {
        let electorate = self.electorate();
        let Some(check) = &mut self.take_over_check else { return };
        check.answered.insert(voter);

        if electorate.is_quorum(|voter| check.answered.contains(voter)) {
            self.take_over_check = None;
            self.take_over(cx);
        }
    }

    /// Campaigns at once, although the voters may hear their leader. If this node is behind, the refusals make it catch up
    /// and campaign again (C3).
    pub fn take_over(&mut self, cx: &mut Cx<'_>) {
        if self.may_take_over() {
            self.catch_up_to = None;
            // This change is the operator's. If the new leader is behind a slow link, it is to give way.
            self.congestion_handover = None;
            self.start_election(cx);
        }
    }

    /// False during an election of our own: raising the term again would void the votes that are on their way.
    fn may_take_over(&self) -> bool {
        let is_elected_soon = matches!(&self.role_state, RoleState::Candidate(campaign) if !campaign.pre);
        self.may_campaign() && !self.is_leader() && !is_elected_soon
    }
}
