//! Publishes and stores the delivery progress of output targets. [`crate::delivery`] makes the decisions.

use crate::cx::Cx;
use crate::id::Channel;
use crate::node::Node;
use crate::state::entry::{KeyedEntry, Value};
use crate::system;
use crate::system::{OutputProgress, SenderState};

impl Node {
    /// Restores the progress that was stored before this start.
    pub(super) fn restore_deliveries(&mut self, own: &[KeyedEntry]) {
        for keyed in own.iter().filter(|keyed| keyed.channel.as_str().starts_with(system::OUTPUT)) {
            if let Ok(output_progress) = keyed.value.read() {
                self.deliveries.insert(keyed.channel.clone(), output_progress);
            }
        }
    }

    /// Progress is persisted with the readings, since losing it only causes duplicates. The start of a target or chain
    /// is written immediately, since losing that would lose readings.
    pub(super) fn on_output_progress(&mut self, cx: &mut Cx<'_>, channel: Channel, output_progress: OutputProgress) {
        let beginning = |output_progress: &OutputProgress| {
            (
                output_progress.since,
                output_progress.readings.len(),
                output_progress.acknowledges,
                output_progress.state == SenderState::Replaced,
            )
        };
        let begins = self.deliveries.get(&channel).is_none_or(|known| beginning(known) != beginning(&output_progress));
        self.replication.publish(cx, channel.clone(), Value::of(&output_progress));
        self.deliveries.insert(channel, output_progress);
        if begins {
            self.replication.write_own(cx);
        }
    }

    /// What this node has last published of each target, also of those that are no longer configured.
    pub(crate) fn deliveries(&self) -> impl Iterator<Item = (&Channel, &OutputProgress)> {
        self.deliveries.iter()
    }

    /// What this node has last published of a target, also before its start.
    pub(crate) fn serving(&self, channel: &Channel) -> Option<&OutputProgress> {
        self.deliveries.get(channel)
    }
}
