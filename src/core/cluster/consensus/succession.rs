//! Elections that wait for no timeout: the leader is known to be gone (C12, H19).
//!
//! These rules only choose when a campaign begins, and whether a pre-vote is granted. Safety depends on neither.

use std::time::Duration;

use crate::cluster::consensus::{Group, RoleState};
use crate::interface::message::agreement::ElectionRequest;
use sensorctl_values::id::GroupId;
use sensorctl_values::time::Mono;

/// The shortest pause before a pre-vote is repeated is this fraction of `heartbeat_interval`.
const RETRY_DIVISOR: u32 = 20;

impl Group {
    /// The node knows that the leader is gone. It campaigns after the `rank` candidates that go before it.
    pub(crate) fn on_leader_gone(&mut self, now: Mono, rank: usize) {
        if self.is_leader() {
            return;
        }
        self.leader_gone_at.get_or_insert(now);

        // Voters learn of the loss at about the same time, and would split the votes without their ranks. A region that
        // lets others campaign first keeps its delay, since it may lack the links that a leader needs (H11, H15).
        if self.may_campaign() && self.election_delay.is_zero() {
            self.election_due = self.election_due.min(now + self.rank_step() * rank as u32);
        }
    }

    /// True from the evidence that the leader is gone until a leader is heard, or the next term begins.
    pub(crate) fn is_leader_gone(&self) -> bool {
        self.leader_gone_at.is_some()
    }

    /// Time between the campaigns of two ranks. It exceeds a round trip, so the first candidate is heard in time.
    fn rank_step(&self) -> Duration {
        match self.id {
            GroupId::Region(_) => self.params.heartbeat_interval / 2,
            GroupId::Top => self.params.heartbeat_interval,
        }
    }

    /// A voter has refused our pre-vote, since it still hears the leader. If that leader is gone, our request has
    /// probably overtaken the voter's own evidence, so it is repeated soon.
    pub(super) fn retry_pre_vote(&mut self, now: Mono) {
        let Some(gone_at) = self.leader_gone_at else { return };
        let is_asking = matches!(&self.role_state, RoleState::Candidate(campaign) if campaign.pre);
        let waited = now.since(gone_at);

        // A voter that still refuses after an election timeout really hears the leader.
        if is_asking && waited < self.params.election_timeout {
            // Pausing for as long as we have waited doubles the pause each time, up to a heartbeat interval.
            let longest = self.params.heartbeat_interval;
            self.election_due = self.election_due.min(now + waited.clamp(longest / RETRY_DIVISOR, longest));
        }
    }

    /// True if a request at the top shows that the leader has lost its region (H19): only a region's leader campaigns
    /// there (H1), and this one is of the leader's region, and knows the leader's term.
    ///
    /// The entry that announces the region's new leader may be stuck on a hung link. Voters that waited for it would
    /// refuse the successor until their own timeout.
    pub(super) fn is_from_successor(&self, request: &ElectionRequest) -> bool {
        if self.id != GroupId::Top {
            return false;
        }
        let Some(leader) = &self.leader else { return false };
        let voters = self.voters();
        let is_of_same_region =
            voters.region_of(leader).is_some_and(|home| voters.region_of(&request.candidate.node) == Some(home));

        is_of_same_region && request.term > self.hard.term
    }
}
