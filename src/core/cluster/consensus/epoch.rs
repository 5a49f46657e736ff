//! Epochs in a group: the top commits the first document of one, and the region's members enter it (H17).
//!
//! Invariant: a member handles messages of its own epoch only, and enters a later one only by its first document.

use crate::cluster::consensus::{Documents, Group, RoleState};
use crate::data::ledger::document::Document;
use crate::interface::cx::Cx;
use crate::interface::hard_state::{Accepted, Position};
use crate::interface::message::AgreementMessage;
use crate::interface::notice::StepDown;
use sensorctl_values::id::RegionId;

impl Group {
    pub(crate) fn epoch(&self) -> u64 {
        self.hard.accepted.index.epoch()
    }

    /// At the top: puts the first document of a region's next epoch into the next global document.
    pub(crate) fn plan_epoch(&mut self, cx: &Cx<'_>, region: RegionId, first: &Document) {
        if let RoleState::Leader(leading) = &mut self.role_state {
            leading.epochs.insert(region, first.bytes().to_owned());
            leading.checkpoint_due = cx.now.mono;
        }
    }

    /// Continues from the first document of a later epoch, which the top has committed.
    pub fn enter_epoch(&mut self, cx: &mut Cx<'_>, documents: &mut impl Documents, first: Document) {
        let position = Position { index: first.header().index, hash: first.hash() };
        // Every later global document repeats the epoch. Entering it again would erase our vote and commits.
        if position.index.epoch() <= self.epoch() {
            return;
        }

        self.become_follower(cx, StepDown::HigherTerm);
        self.leader = None;
        self.leader_gone_at = None;
        self.catch_up_to = None;
        self.bodyless = None;
        self.learning = None;

        // The top's decision replaces the old epoch's history, so our vote, our commit and even a fork in that history
        // no longer bind us.
        self.hard.term = position.index.epoch_term();
        self.hard.voted_for = None;
        self.hard.fork = None;
        self.hard.committed = None;
        self.hard.accepted = Accepted { ballot: self.hard.term, index: position.index, hash: position.hash };
        self.accepted = first.clone();

        let records = documents.adopt(&first);
        self.commit(cx, position, first, records);
        self.term_write = self.write_hard(cx, Vec::new());
        self.accepted_write = self.term_write;
        self.rearm_election(cx);
    }

    /// True if a message belongs to an earlier or later epoch.
    pub(super) fn is_of_another_epoch(&self, message: &AgreementMessage) -> bool {
        let term = match message {
            AgreementMessage::Heartbeat(m) => m.term,
            AgreementMessage::HeartbeatAck(m) => m.term,
            AgreementMessage::ElectionRequest(m) => m.term,
            AgreementMessage::ElectionVote(m) => m.term,
            AgreementMessage::CheckpointPropose(m) => m.term,
            AgreementMessage::CheckpointAck(m) => m.term,
        };
        term.epoch() != self.epoch()
    }
}
