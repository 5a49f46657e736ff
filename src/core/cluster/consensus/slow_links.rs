//! Leaders and voters behind a congested link (L11, C15). Heartbeats and votes wait there behind long frames, often for longer than an
//! election timeout. Safety does not depend on these timings.
//!
//! A follower gets no more time: if its leader is the one behind the slow link, the others do well to elect another.

use std::time::Duration;

use crate::cluster::consensus::{Group, RoleState};
use crate::data::congestion::postponed;
use crate::interface::cx::Cx;
use crate::interface::notice::StepDown;
use sensorctl_values::id::{GroupId, NodeId, Round, Voter};
use sensorctl_values::time::Mono;

/// After the leadership has changed because of congestion, the new leader does not give way for this long. If its
/// voters answer late too, the slow link was not the former leader's, and each further election would only cost time.
const HANDOVER_INTERVAL_MIN: Duration = Duration::from_secs(60);
/// A leader that has given way does not campaign for this many of its longest election timeouts.
const HOLD_BACK_FACTOR: u32 = 4;
/// An answer is slow if it takes this share of the election timeout: four times the longest round trip that the
/// timeout allows for.
const SLOW_ANSWER_PERCENT: u32 = 40;
/// A voter is late after this many slow answers in a row. A few may be due to a lost packet or a busy processor.
const SLOW_ANSWERS_MAX: u32 = 8;

/// Measures how long a voter takes to answer heartbeats, one round at a time. The time of its last answer would not
/// show that: behind a long queue, answers keep coming, but each is old.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AnswerDelay {
    /// The round that is being measured, and when it began.
    awaited: Option<(Round, Mono)>,
    slow_in_a_row: u32,
}

impl AnswerDelay {
    pub(super) fn on_round_begun(&mut self, now: Mono, round: Round) {
        self.awaited.get_or_insert((round, now));
    }

    pub(super) fn on_answer(&mut self, now: Mono, round: Round, election_timeout: Duration) {
        let Some((_, began)) = self.awaited.take_if(|(awaited, _)| *awaited <= round) else { return };
        let is_slow = now.since(began) >= election_timeout * SLOW_ANSWER_PERCENT / 100;
        self.slow_in_a_row = if is_slow { self.slow_in_a_row.saturating_add(1) } else { 0 };
    }

    /// True if an answer is overdue, or all are slow. If one connection fills the leader's own link, the others still
    /// get through, but each packet waits in the same queue.
    fn is_late(&self, now: Mono, delay_max: Duration) -> bool {
        let is_overdue = self.awaited.is_some_and(|(_, began)| now.since(began) >= delay_max);
        is_overdue || self.slow_in_a_row >= SLOW_ANSWERS_MAX
    }
}

impl Group {
    /// The link to a voter is congested, and the other voters that can be reached are no quorum.
    pub(crate) fn on_needed_voter_congested(&mut self, now: Mono) {
        // A new campaign would void the vote that is on its way, and its own request would be just as late. But if a
        // voter has refused, the vote may be split, and waiting would only prolong that.
        let is_elected_soon = matches!(&self.role_state, RoleState::Candidate(campaign) if !campaign.pre);
        if let Some(began) = self.unrefused_campaign
            && is_elected_soon
        {
            self.election_due = postponed(self.election_due, began, now);
        }
    }

    /// A link is congested. A leader steps down if its quorum answers late, and the others can do without it (C15).
    ///
    /// It cannot tell whose link is slow, but one slow link is more likely than several. `is_alive` says whether a voter
    /// has given a sign of life within the given time.
    pub(crate) fn give_way_if_slow(&mut self, cx: &mut Cx<'_>, is_alive: impl Fn(&NodeId, Duration) -> bool) {
        let now = cx.now.mono;
        let delay_max = self.leader_timeout();
        // A voter that hangs is late too, but elects nobody.
        let is_alive = |node: &NodeId| is_alive(node, delay_max);

        let has_just_changed = self.congestion_handover.is_some_and(|at| now.since(at) < HANDOVER_INTERVAL_MIN);
        if has_just_changed || !self.is_quorum_late(now, delay_max) || !self.can_others_elect(is_alive) {
            return;
        }

        self.congestion_handover = Some(now);
        self.become_follower(cx, StepDown::NoQuorum);
        // The others go first. They notice late, since heartbeats may still be on their way to them.
        self.election_due = self.election_due + delay_max * HOLD_BACK_FACTOR;
    }

    /// This node is about to replace its leader: notes if the link to that leader is congested.
    pub(super) fn note_congested_leader(&mut self, cx: &Cx<'_>) {
        let now = cx.now.mono;
        if self.leader.as_ref().is_some_and(|leader| cx.congestion.affects_peer(now, leader)) {
            self.congestion_handover = Some(now);
        }
    }

    /// True if this node leads, and no quorum answers its heartbeats promptly.
    fn is_quorum_late(&self, now: Mono, delay_max: Duration) -> bool {
        let RoleState::Leader(leading) = &self.role_state else { return false };
        let is_late = |voter: &Voter| match leading.last_answers.get(voter) {
            Some(last_answer) => last_answer.delay.is_late(now, delay_max),
            None => now.since(leading.since) >= delay_max,
        };

        let is_prompt = |voter: &Voter| *voter == self.me || !is_late(voter);
        !self.active_voter_sets().iter().all(|voters| voters.is_quorum(is_prompt))
    }

    /// True if the living voters are a quorum without this node. At the top they must be one without its whole region,
    /// for which no other gateway may campaign (H1).
    fn can_others_elect(&self, is_alive: impl Fn(&NodeId) -> bool) -> bool {
        self.active_voter_sets().iter().all(|voters| {
            let is_other = |voter: &Voter| match self.id {
                GroupId::Region(_) => *voter != self.me,
                GroupId::Top => voters.region_of(&voter.node) != voters.region_of(&self.me.node),
            };
            voters.is_quorum(|voter| is_other(voter) && is_alive(&voter.node))
        })
    }

    /// Sends the proposal again, except on congested links: there the first copy is still on its way, and may be what
    /// congests them.
    pub(super) fn resend_overdue_proposal(&mut self, cx: &Cx<'_>) {
        let now = cx.now.mono;
        let voters = self.electorate();
        let delayed: Vec<&Voter> =
            voters.iter().filter(|voter| cx.congestion.delays(now, &voter.node, self.proposed_to_all)).collect();

        // The time stays while a voter is skipped, so that `delays` runs out. A link may be congested for good, and its
        // voter may have dropped the first copy.
        if delayed.is_empty() {
            self.proposed_to_all = now;
        }
        self.resend_proposal(|voter| !delayed.contains(&voter));
    }
}
