//! Linearizable reads of the newest committed checkpoint (C10).

use crate::cluster::consensus::{Fact, Group, LeaderState, Read, RoleState};
use crate::interface::cx::Cx;
use sensorctl_values::id::{RequestId, Round, Voter};

impl Group {
    /// Reads the newest committed checkpoint. The answer comes when a quorum has confirmed this leader in a round of
    /// heartbeats that begins after the call, and something is committed in its term.
    ///
    /// A leader that is cut off may have been replaced without knowing. Answering from its own state would then miss
    /// what its successor has committed.
    pub(crate) fn read_latest(&mut self, cx: &mut Cx<'_>, request: RequestId) {
        let RoleState::Leader(leading) = &mut self.role_state else {
            self.facts.push(Fact::ReadFailed { request });
            return;
        };
        leading.reads.push(Read { request, round: None });
        self.start_reads(cx);
    }

    /// Begins a round of heartbeats for new reads, once something is committed in this term.
    pub(super) fn start_reads(&mut self, cx: &mut Cx<'_>) {
        let RoleState::Leader(leading) = &self.role_state else { return };
        // Before its first commit, a new leader may not know that its predecessor's last document is committed, and
        // would answer with the one before.
        if !leading.current || leading.reads.iter().all(|read| read.round.is_some()) {
            return;
        }

        // Answers to the running round may have left before the read came, so they prove nothing about its time.
        self.start_heartbeat_round(cx);
        let RoleState::Leader(leading) = &mut self.role_state else { return };
        let round = leading.round;
        for read in leading.reads.iter_mut().filter(|read| read.round.is_none()) {
            read.round = Some(round);
        }
        // A sole voter gets no answers, and is a quorum by itself.
        self.answer_reads();
    }

    /// Answers the reads whose round a quorum has answered.
    pub(super) fn answer_reads(&mut self) {
        let RoleState::Leader(leading) = &self.role_state else { return };
        if leading.reads.is_empty() {
            return;
        }

        let active_voter_sets = self.active_voter_sets();
        let (ready, waiting): (Vec<Read>, Vec<Read>) = leading.reads.iter().partition(|read| {
            let Some(round) = read.round else { return false };
            active_voter_sets
                .iter()
                .all(|voters| voters.is_quorum(|voter| *voter == self.me || leading.has_answered(voter, round)))
        });

        let latest = self.hard.committed;
        let RoleState::Leader(leading) = &mut self.role_state else { return };
        leading.reads = waiting;
        self.facts.extend(ready.iter().map(|read| Fact::ReadReady { request: read.request, latest }));
    }
}

impl LeaderState {
    /// True if a voter has answered the heartbeat of `round`, or a later one.
    fn has_answered(&self, voter: &Voter, round: Round) -> bool {
        self.last_answers.get(voter).is_some_and(|last_answer| last_answer.round >= round)
    }
}
