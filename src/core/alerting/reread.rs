//! Skips the readings that a source delivers again after a restart, if they were checked before it (W11).
//!
//! Such a reading has `first_read`, the time at which this gateway first got it. Checking it twice would report its
//! excursion twice. The open episodes are stored together with the sensor's entry, so that entry shows how far the
//! checks had come.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::alerting::upload::came_late;
use crate::data::replica::Replica;
use crate::data::state::entry::{Entry, Key};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

#[derive(Debug, Default)]
pub(super) struct RereadFilter {
    /// Each channel's last write before the restart. It is remembered, since repeated readings replace the entry.
    last_writes: BTreeMap<Channel, Wall>,
    /// The entries that a start has replaced by readings from the history's tail. Readings from the tail do not show
    /// how far the checks had come.
    replaced: BTreeMap<Channel, Option<Entry>>,
}

impl RereadFilter {
    /// A start is about to publish these readings from the tail.
    pub(super) fn on_tail_readings(&mut self, me: &NodeId, replica: &Replica, readings: &[(Channel, Reading)]) {
        for (channel, _) in readings {
            self.replaced.insert(channel.clone(), replica.get(&Key::new(me.clone(), channel.clone())).cloned());
        }
    }

    /// The readings that are still to be checked.
    pub(super) fn unchecked<'a>(
        &mut self,
        me: &NodeId,
        replica: &Replica,
        readings: &'a [(Channel, Reading)],
    ) -> Cow<'a, [(Channel, Reading)]> {
        let has_repeated = readings.iter().any(|(_, reading)| reading.first_read.is_some());
        if !has_repeated {
            return Cow::Borrowed(readings);
        }

        readings.iter().filter(|(channel, reading)| !self.was_checked(me, replica, channel, reading)).cloned().collect()
    }

    /// Whether the stored episodes include a reading.
    fn was_checked(&mut self, me: &NodeId, replica: &Replica, channel: &Channel, reading: &Reading) -> bool {
        let Some(first_read) = reading.first_read else { return false };

        let entry = match self.replaced.get(channel) {
            Some(replaced) => replaced.as_ref(),
            None => replica.get(&Key::new(me.clone(), channel.clone())),
        };
        let entry_written = entry.map(|entry| entry.stamp.wall()).unwrap_or_default();
        let last_write = *self.last_writes.entry(channel.clone()).or_insert(entry_written);

        let newest = entry.and_then(|entry| entry.value.reading());
        let is_stored = newest.is_some_and(|newest| reading.time <= newest.time);
        // A late reading is older than the entry's reading, but may have arrived only after the entry was written.
        let came_after_write = came_late(reading, first_read) && last_write < first_read;

        is_stored && !came_after_write
    }
}
