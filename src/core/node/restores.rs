//! Decides whether this node's cluster gives way to one that was restored from it (A10).
//!
//! Invariant: a cluster that has a leader never gives way on the word of the restored gateway alone. So trying out a
//! backup beside a running fleet changes nothing.

use std::time::Duration;

use crate::interface::cx::Cx;
use crate::interface::message::session::Hello;
use crate::node::Node;
use sensorctl_values::id::LinkId;
use sensorctl_values::time::Mono;

/// How long a cluster must have had no leader to give way. Elections and restarts take less.
const LEADERLESS_MIN: Duration = Duration::from_secs(10);

impl Node {
    /// Notes since when the cluster has had no running leader. Called every second.
    pub(super) fn watch_leader(&mut self, now: Mono) {
        let topology = self.topology();
        let leader = if self.hierarchy.is_some() { topology.top_leader() } else { self.region.leader().cloned() };
        let has_leader = leader.is_some_and(|leader| leader == self.me.node || topology.is_running(&leader));
        self.leaderless_since = if has_leader { Mono::NEVER } else { self.leaderless_since.min(now) };
    }

    /// If a member's HELLO shows a later restore, puts that on the roster, which spreads it.
    pub(super) fn follow_restore(&mut self, cx: &mut Cx<'_>, link: LinkId, hello: &Hello) {
        let (Some(ours), Some(restore)) = (self.sessions.cluster(), hello.restore()) else { return };
        let roster = self.access.roster();
        let is_later = restore.cluster != ours && roster.last_restore().is_none_or(|last| last < restore);
        let is_leaderless =
            self.leaderless_since <= cx.now.mono && cx.now.mono.since(self.leaderless_since) >= LEADERLESS_MIN;
        // Another gateway has followed only because it had no leader.
        let is_needed = is_leaderless || hello.node != restore.by;
        if is_later && is_needed && hello.name == self.params.cluster && self.access.may_change_roster(link) {
            let notes = roster.superseding(ours, &restore);
            self.access.take_over(cx, notes, None);
        }
    }

    /// True if a restored cluster continues this node's. The driver then sets the store aside, and starts the node again.
    pub fn is_superseded(&self) -> bool {
        self.sessions.cluster().is_some_and(|cluster| self.access.roster().is_superseded(cluster))
    }
}
