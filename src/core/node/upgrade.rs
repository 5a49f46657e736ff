//! Finishing an upgrade. Until an operator finishes it, stores stay readable by the previous version.

use crate::cx::Cx;
use crate::event::{RefusedCommand, Reply};
use crate::hard_state::{LAYOUT, Record};
use crate::id::RequestId;
use crate::node::Node;
use crate::node::clients::refuse;
use crate::node::compat;
use crate::state::entry::Value;
use crate::system;
use crate::system::Upgrade;

impl Node {
    /// Announces to all gateways that there will be no rollback. One that has not been upgraded would be left behind.
    pub(super) fn on_finish_upgrade(&mut self, cx: &mut Cx<'_>, request: RequestId) {
        let outdated = compat::members_without_newest_layout(self.topology());
        if !outdated.is_empty() {
            return refuse(cx, request, RefusedCommand::NotUpgraded(outdated.join(", ")));
        }
        let upgrade = Upgrade { finished: LAYOUT };
        self.replication.publish(cx, system::channel(system::UPGRADE), Value::of(&upgrade));
        finish_upgrade(cx, &upgrade);
        let write = self.replication.write_own(cx);
        self.clients.await_disk(request, write, Reply::Done);
    }
}

/// An upgrade was finished. A store with the newest layout is unchanged.
pub(super) fn finish_upgrade(cx: &mut Cx<'_>, upgrade: &Upgrade) {
    if upgrade.finished >= LAYOUT {
        cx.write(vec![Record::UpgradeFinished]);
    }
}
