//! Publishes and stores the delivery progress of output targets. [`crate::services::delivery`] makes the decisions.

use crate::data::state::entry::{KeyedEntry, Value};
use crate::data::system;
use crate::data::system::{OutputProgress, SenderState};
use crate::interface::cx::Cx;
use crate::node::Node;
use crate::node::replication::Replication;
use sensorctl_values::id::Channel;
use sensorctl_values::vec_map::VecMap;

/// The progress of this node's output targets.
#[derive(Debug)]
pub(super) struct Deliveries {
    /// What this node has last published of each target. Unlike the entries, it does not expire.
    published: VecMap<Channel, OutputProgress>,
}

impl Deliveries {
    /// Restores the progress that was stored before this start.
    pub(super) fn recover(own: &[KeyedEntry]) -> Self {
        let mut published = VecMap::new();
        for keyed in own.iter().filter(|keyed| keyed.channel.as_str().starts_with(system::OUTPUT)) {
            if let Ok(progress) = keyed.value.read() {
                published.insert(keyed.channel.clone(), progress);
            }
        }
        Self { published }
    }

    /// Progress is persisted with the readings, since losing it only causes duplicates. The start of a target or chain
    /// is written immediately, since losing that would lose readings.
    pub(super) fn on_progress(
        &mut self,
        cx: &mut Cx<'_>,
        replication: &mut Replication,
        channel: Channel,
        progress: OutputProgress,
    ) {
        let begins = self.published.get(&channel).is_none_or(|known| {
            known.since != progress.since
                || known.readings.len() != progress.readings.len()
                || known.acknowledges != progress.acknowledges
                || (known.state == SenderState::Replaced) != (progress.state == SenderState::Replaced)
        });

        replication.publish(cx, channel.clone(), Value::of(&progress));
        self.published.insert(channel, progress);
        if begins {
            replication.write_own(cx);
        }
    }
}

impl Node {
    /// What this node has last published of each target, also of those that are no longer configured.
    pub(crate) fn deliveries(&self) -> impl Iterator<Item = (&Channel, &OutputProgress)> {
        self.deliveries.published.iter()
    }

    /// What this node has last published of a target, also before its start.
    pub(crate) fn serving(&self, channel: &Channel) -> Option<&OutputProgress> {
        self.deliveries.published.get(channel)
    }
}
