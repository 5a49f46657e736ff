//! Voters behind a congested link (L11). Heartbeats and votes wait there behind long frames, often for longer than an
//! election timeout. Safety does not depend on these timings.
//!
//! A follower gets no more time: if its leader is the one behind the slow link, the others do well to elect another.

use crate::data::congestion::postponed;
use crate::id::{NodeId, Voter};
use crate::protocol::consensus::{Group, RoleState};
use crate::time::Mono;

impl Group {
    /// The link to `peer` is congested. It `is_needed` if the other voters that can be reached are no quorum.
    pub(crate) fn on_congested(&mut self, now: Mono, peer: &NodeId, is_needed: bool) {
        self.congested.note(now, peer);

        // A new campaign would void the vote that is on its way, and its own request would be just as late. But if
        // other voters can decide, or one has refused, the vote may be split, and waiting would only prolong that.
        let is_elected_soon = matches!(&self.role_state, RoleState::Candidate(campaign) if !campaign.pre);
        if let Some(began) = self.unrefused_campaign
            && is_elected_soon
            && is_needed
        {
            self.election_due = postponed(self.election_due, began, now);
        }
    }

    /// Sends the proposal again, except on congested links: there the first copy is still on its way, and may be what
    /// congests them.
    pub(super) fn resend_overdue_proposal(&mut self, now: Mono) {
        let voters = self.electorate();
        let delayed: Vec<&Voter> =
            voters.iter().filter(|voter| self.congested.delays(now, &voter.node, self.proposed_to_all)).collect();

        // The time stays while a voter is skipped, so that `delays` runs out. A link may be congested for good, and its
        // voter may have dropped the first copy.
        if delayed.is_empty() {
            self.proposed_to_all = now;
        }
        self.resend_proposal(|voter| !delayed.contains(&voter));
    }
}
