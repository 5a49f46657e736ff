//! Fork detection: this node and its group have committed different documents at the same index.
//!
//! This cannot happen while disks retain their writes. It can if a majority of voters is restored from older copies,
//! and then decides differently. A node that detects a fork stops participating in the group until an operator has
//! chosen one history (C9).

use crate::cluster::consensus::{Group, RoleState};
use crate::data::ledger::document::Document;
use crate::interface::cx::Cx;
use crate::interface::hard_state::{Fork, Position};
use crate::interface::notice::{Notice, StepDown};
use sensorctl_values::time::Mono;

impl Group {
    /// The two histories, if this node has noticed that there are two.
    pub fn fork(&self) -> Option<&Fork> {
        self.hard.fork.as_ref()
    }

    /// Our committed document at the same index, if it is another one.
    pub(super) fn contradicted_by(&self, position: Position) -> Option<Position> {
        self.hard.committed.filter(|ours| ours.index == position.index && ours.hash != position.hash)
    }

    /// Our committed document, if `document` has the next index but another parent. A document is only proposed or
    /// committed after its parent is committed.
    pub(super) fn bypassed_by(&self, document: &Document) -> Option<Position> {
        let ours = self.hard.committed?;
        let is_next = document.index_in(&self.id) == Some(ours.index.next());
        (is_next && document.header().parent != Some(ours.hash)).then_some(ours)
    }

    /// Notes that `ours` is committed here while the group has committed `theirs`, and takes part no more.
    pub(crate) fn on_forked(&mut self, cx: &mut Cx<'_>, ours: Position, theirs: Position) {
        if self.hard.fork.is_some() {
            return;
        }

        self.become_follower(cx, StepDown::Forked);
        self.role_state = RoleState::Follower;
        self.catch_up_to = None;
        self.bodyless = None;
        self.learning = None;
        self.election_due = Mono::NEVER;

        // The fork is stored, or a restart would let this node vote again with its contradicting history.
        self.hard.fork = Some(Fork { ours, theirs });
        self.write_hard(cx, Vec::new());
        cx.notice(Notice::Forked { group: self.id.clone(), ours, theirs });
    }
}
