//! Finishing an upgrade. This version migrates a store when it opens it, but 0.3.0 waits for this announcement.

use crate::data::state::entry::Value;
use crate::data::system;
use crate::data::system::Upgrade;
use crate::interface::cx::Cx;
use crate::interface::hard_state::LAYOUT;
use crate::node::replication::Replication;
use sensorctl_values::id::PersistSeq;

/// Announces to all gateways that there will be no rollback.
///
/// Returns the disk write for which the reply waits.
pub(super) fn announce_finish(cx: &mut Cx<'_>, replication: &mut Replication) -> PersistSeq {
    let upgrade = Upgrade { finished: LAYOUT };
    replication.publish(cx, system::channel(system::UPGRADE), Value::of(&upgrade));
    replication.write_own(cx)
}
