//! Finishing an upgrade. Until an operator finishes it, stores stay readable by the previous version.

use crate::data::state::entry::Value;
use crate::data::system;
use crate::data::system::Upgrade;
use crate::id::PersistSeq;
use crate::interface::cx::Cx;
use crate::interface::event::RefusedCommand;
use crate::interface::hard_state::{LAYOUT, Record};
use crate::node::compat;
use crate::protocol::replication::Replication;

/// Announces to all gateways that there will be no rollback. Refuses while any gateway has not been upgraded.
///
/// Returns the disk write for which the reply waits.
pub(super) fn announce_finish(cx: &mut Cx<'_>, replication: &mut Replication) -> Result<PersistSeq, RefusedCommand> {
    let outdated = compat::members_without_newest_layout(replication);
    if !outdated.is_empty() {
        return Err(RefusedCommand::NotUpgraded(outdated.join(", ")));
    }
    let upgrade = Upgrade { finished: LAYOUT };
    replication.publish(cx, system::channel(system::UPGRADE), Value::of(&upgrade));
    finish_upgrade(cx, &upgrade);
    Ok(replication.write_own(cx))
}

/// An upgrade was finished. A store with the newest layout is unchanged.
pub(super) fn finish_upgrade(cx: &mut Cx<'_>, upgrade: &Upgrade) {
    if upgrade.finished >= LAYOUT {
        cx.write(vec![Record::UpgradeFinished]);
    }
}
