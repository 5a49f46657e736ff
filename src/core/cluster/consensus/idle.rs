//! Rare heartbeats for a group whose links are costly (H14).
//!
//! The leader starts a round every `idle_interval`, and in between resends to voters that have not responded. A
//! follower extends its timeout accordingly, until the node reports a reason to suspect the leader. Safety does not
//! depend on these timings.

use std::time::Duration;

use crate::cluster::consensus::{Fact, Group, LeaderState, RoleState};
use crate::interface::cx::Cx;
use sensorctl_values::id::{NodeId, Voter};
use sensorctl_values::time::Mono;

impl Group {
    /// Sets the time between rounds of heartbeats while this node leads. Zero is `heartbeat_interval`.
    pub(crate) fn set_idle_interval(&mut self, now: Mono, interval: Duration) {
        let shorter_by = std::mem::replace(&mut self.idle_interval, interval).saturating_sub(interval);
        if let RoleState::Leader(leading) = &mut self.role_state
            && !shorter_by.is_zero()
        {
            // `answer_timeout` shrinks with the interval. Answers that were fresh a moment ago would be overdue at
            // once, and the leader would step down before it had asked again.
            for answer in leading.last_answers.values_mut() {
                answer.at = now.min(answer.at + shorter_by);
            }
        }
    }

    /// Sets how long the current leader may be silent between rounds. Zero if it is suspected.
    pub(crate) fn set_leader_interval(&mut self, cx: &mut Cx<'_>, interval: Duration) {
        let is_shorter = interval < self.leader_interval;
        self.leader_interval = interval;

        // The running timeout may still allow for the long interval, which would delay the replacement of a suspected
        // leader. It is only ever shortened. `NEVER` stays, since that node has left or is forked.
        if is_shorter && self.election_due != Mono::NEVER {
            let due = self.election_due;
            self.rearm_election(cx);
            self.election_due = self.election_due.min(due);
        }
    }

    /// A voter has started or is reachable again: it gets every heartbeat until it responds. It may know no leader, and
    /// could time out and campaign long before the next round.
    pub(crate) fn on_voter_returned(&mut self, now: Mono, node: &NodeId) {
        let until = now + self.leader_timeout();
        let votes = self.voters().of_node(node).is_some();
        if let RoleState::Leader(leading) = &mut self.role_state
            && votes
            && !self.idle_interval.is_zero()
        {
            leading.returned.insert(node.clone(), until);
        }
    }

    /// How old the last answer of a voter may be.
    pub(super) fn answer_timeout(&self) -> Duration {
        self.leader_timeout() + self.idle_interval
    }

    /// Puts off the election if the leader's next round is not overdue yet. Returns true if it has.
    pub(super) fn wait_for_idle_leader(&mut self, cx: &mut Cx<'_>) -> bool {
        let expected = self.leader_seen_at + self.leader_interval + self.election_delay;
        let least = self.params.election_timeout;
        let most = self.params.election_timeout_max();
        let has_idle_leader = !self.leader_interval.is_zero() && self.leader.is_some() && !self.is_leader_gone();
        let waits = has_idle_leader && cx.now.mono < expected + least;
        if waits {
            self.election_due = expected + cx.rng.between(least, most);
        }
        waits
    }

    /// Between two rounds, repeats the heartbeat for those who need it. Returns false if a new round is due instead.
    pub(super) fn retry_heartbeats(&mut self, cx: &Cx<'_>) -> bool {
        let now = cx.now.mono;
        let RoleState::Leader(leading) = &self.role_state else { return false };
        // Without an idle interval this always holds, so every heartbeat begins a round.
        if leading.round_began + self.idle_interval <= now {
            return false;
        }

        let recipients = self.recipients(leading).into_iter().filter(|voter| self.needs_retry(now, leading, voter));
        let to: Vec<NodeId> = recipients.map(|voter| voter.node).collect();
        if !to.is_empty() {
            self.facts.push(Fact::Ask { to, message: self.heartbeat(leading.round) });
        }

        if let RoleState::Leader(leading) = &mut self.role_state {
            leading.heartbeat_due = now + self.params.heartbeat_interval;
            leading.returned.retain(|_, until| now < *until);
        }
        true
    }

    /// True if a voter gets the heartbeat again between two rounds.
    fn needs_retry(&self, now: Mono, leading: &LeaderState, voter: &Voter) -> bool {
        let answer = leading.last_answers.get(voter);
        let last_seen = answer.map_or(leading.since, |answer| answer.at);
        let has_returned =
            leading.returned.get(&voter.node).is_some_and(|until| last_seen + self.leader_timeout() < *until);

        // A long-silent voter gets only the regular rounds, or its region would never be idle.
        let has_missed_round = answer.is_none_or(|answer| answer.round < leading.round);
        let is_late = has_missed_round && now.since(last_seen) < self.answer_timeout();
        // A learner's vote waits for an answer that shows the newest commit, so it is asked at the short interval.
        is_late || has_returned || leading.learners.contains(voter)
    }
}
