//! Publishes and stores how far the targets of outputs have got. The decisions are those of [`crate::delivery`].

use crate::cx::Cx;
use crate::id::Channel;
use crate::node::Node;
use crate::state::entry::{KeyedEntry, Value};
use crate::system;
use crate::system::{OutputProgress, SenderState};

impl Node {
    /// Takes up the progress that was stored before this start.
    pub(super) fn recall_deliveries(&mut self, own: &[KeyedEntry]) {
        for keyed in own.iter().filter(|keyed| keyed.channel.as_str().starts_with(system::OUTPUT)) {
            if let Ok(output_progress) = keyed.value.read() {
                self.deliveries.insert(keyed.channel.clone(), output_progress);
            }
        }
    }

    /// Progress goes to disk with the readings: to lose some of it costs duplicates. Where a target or a chain begins is
    /// written at once: to lose that would cost readings.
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
