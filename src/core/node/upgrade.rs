//! Finishing an upgrade. Until an operator finishes it, stores keep their layout, so that the version that created them
//! can still open them.

use crate::data::state::entry::Value;
use crate::data::system;
use crate::data::system::Upgrade;
use crate::interface::cx::Cx;
use crate::interface::hard_state::{LAYOUT, Record};
use crate::node::replication::Replication;
use sensorctl_values::id::PersistSeq;

/// Announces to all gateways that there will be no rollback.
///
/// Returns the disk write for which the reply waits.
pub(super) fn announce_finish(cx: &mut Cx<'_>, replication: &mut Replication) -> PersistSeq {
    let upgrade = Upgrade { finished: LAYOUT };
    replication.publish(cx, system::channel(system::UPGRADE), Value::of(&upgrade));
    finish_upgrade(cx, &upgrade);
    replication.write_own(cx)
}

/// An upgrade was finished. A store with the newest layout is unchanged.
pub(super) fn finish_upgrade(cx: &mut Cx<'_>, upgrade: &Upgrade) {
    if upgrade.finished >= LAYOUT {
        cx.write(vec![Record::UpgradeFinished]);
    }
}
