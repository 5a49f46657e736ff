//! Elections on slow disks (C14). A vote leaves only when it is on disk, which may take longer than an election timeout.
//! Safety does not depend on these timings.
//!
//! Only the waits for a disk grow. Heartbeats need none, so a follower misses its leader as early as on a fast disk.

use std::time::Duration;

use crate::cluster::consensus::Group;
use crate::interface::cx::Cx;
use crate::interface::message::agreement::ElectionVote;
use crate::interface::writes::STEP_TIME_MAX;
use sensorctl_values::id::Term;
use sensorctl_values::time::Mono;

impl Group {
    /// A timeout for a step that needs this node's disk.
    pub(super) fn allowing_for_disk(cx: &Cx<'_>, timeout: Duration) -> Duration {
        timeout.max(cx.writes.step_time())
    }

    /// True if the oldest write has waited for `timeout`, and for longer than the last flushes explain.
    pub(super) fn is_disk_hung(cx: &Cx<'_>, timeout: Duration) -> bool {
        cx.writes.oldest_wait(cx.now.mono) >= Self::allowing_for_disk(cx, timeout)
    }

    /// This node has voted, for itself or for another: gives that election the time that its votes take.
    pub(super) fn wait_for_votes(&mut self, cx: &mut Cx<'_>) {
        self.rearm_election(cx);

        // The next vote may have to wait for a flush that is under way, and so take twice as long as the last.
        let for_voters = (self.late_vote_delay * 2).min(STEP_TIME_MAX);
        let needed = Self::allowing_for_disk(cx, for_voters);
        self.election_due = self.election_due + needed.saturating_sub(self.params.election_timeout);
    }

    /// Measures a vote that comes after its campaign has timed out. Nothing else tells a candidate with a fast disk that
    /// it needs a voter with a slow one.
    pub(super) fn measure_late_vote(&mut self, now: Mono, vote: &ElectionVote) {
        let is_for_last_campaign =
            vote.granted && !vote.pre && vote.term == self.hard.term && self.hard.voted_for.as_ref() == Some(&self.me);
        let has_failed = self.leader.is_none() && self.is_leader_silent;

        if let Some(began) = self.unrefused_campaign
            && is_for_last_campaign
            && has_failed
        {
            self.late_vote_delay = now.since(began);
        }
    }

    /// This node has granted a pre-vote for `term`, and so waits for the candidate's request.
    ///
    /// That request leaves only after the candidate's own vote is on disk, which is probably as slow as ours. If all
    /// voters began a campaign meanwhile, each would have voted for itself.
    pub(super) fn wait_for_candidate_disk(&mut self, cx: &Cx<'_>, term: Term) {
        // Once for each term: a candidate that hears no answers asks again and again, and would hold back all others.
        let is_first = self.awaited_term.replace(term) != Some(term);
        if is_first && self.is_disk_slow(cx) {
            self.election_due = self.election_due.max(cx.now.mono + cx.writes.step_time());
        }
    }

    /// True while a slow disk writes this node's vote. A pre-vote would arrive together with that vote, and depose the
    /// leader that the vote elects.
    pub(super) fn is_vote_delayed(&self, cx: &Cx<'_>) -> bool {
        self.hard.voted_for.is_some() && !cx.writes.is_durable(self.term_write) && self.is_disk_slow(cx)
    }

    fn is_disk_slow(&self, cx: &Cx<'_>) -> bool {
        cx.writes.step_time() > self.params.election_timeout
    }
}
