//! Checkpoint frequency. Each checkpoint wears the disks of all voters, so they are rare unless needed.
//!
//! Decides when the next one is due. What is in it, and who agrees to it, is decided elsewhere (see `region`).

use crate::cx::Cx;
use crate::node::{Node, compat};
use crate::state::entry::{Key, Value};
use crate::system;
use crate::system::Waiting;

impl Node {
    /// If writes of clients wait for a checkpoint, tells the leader. Called again after each checkpoint that did not
    /// contain them.
    pub(super) fn want_checkpoint(&mut self, cx: &mut Cx<'_>) {
        if !self.clients.want_checkpoint() {
            return;
        }
        let waiting = Waiting { region: self.params.region.clone() };
        if self.is_leader() {
            self.on_waiting(&waiting);
        } else {
            self.replication.publish(cx, system::channel(system::WAITING), Value::of(&waiting));
        }
    }

    /// A client of some gateway waits for a checkpoint.
    pub(super) fn on_waiting(&mut self, waiting: &Waiting) {
        let interval = self.params.consensus.checkpoint_interval_min();
        if waiting.region == self.params.region
            && let Some(group) = self.region.group_mut()
        {
            group.checkpoint_within(interval);
        }
    }

    /// An entry has changed. Other regions are to learn soon of new readings of ours, and of gateways that come or go.
    #[inline]
    pub(super) fn checkpoint_sooner_for(&mut self, key: &Key) {
        let is_news =
            || !key.channel.is_system() || key.channel.as_str() == system::NODE || system::is_forget(&key.channel);
        if self.quiet.awaits_change && is_news() && !self.replication.is_remote(&key.origin) {
            self.on_region_changed();
        }
    }

    /// The next checkpoint will differ from the last.
    pub(super) fn on_region_changed(&mut self) {
        let interval = self.params.consensus.checkpoint_interval_min();
        if let Some(group) = self.region.group_mut()
            && std::mem::take(&mut self.quiet.awaits_change)
        {
            group.checkpoint_within(interval);
        }
    }

    /// A checkpoint of the region that this node leads is committed: schedules the next by the shortest interval that
    /// any gateway wants.
    pub(super) fn schedule_next_checkpoint(&mut self) {
        let members = self.replication.local_members().filter(|(_, info)| !info.left);
        let patience = members.map(|(_, info)| compat::checkpoint_interval(&info)).min();
        // An older version considers a long-silent region stale.
        let has_news = !self.quiet.awaits_change || !(self.topology().is_quiet() || self.replication.is_metered());
        let others = (self.hierarchy.is_some() && has_news).then(|| self.params.consensus.checkpoint_interval_min());
        if let Some(interval) = patience.into_iter().chain(others).min()
            && let Some(group) = self.region.group_mut()
        {
            group.checkpoint_within(interval);
        }
    }
}
