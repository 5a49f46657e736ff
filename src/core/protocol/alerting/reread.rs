//! Recognizes the readings that a source reads again after a restart, and that were checked before it (W11).

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::alerting::finder::came_late;
use crate::id::{Channel, NodeId};
use crate::reading::Reading;
use crate::replica::Replica;
use crate::state::entry::Key;
use crate::time::Wall;

#[derive(Debug, Default)]
pub(super) struct Reread {
    /// When the entries of their sensors were written, before such readings replaced them.
    written: BTreeMap<Channel, Wall>,
}

impl Reread {
    /// The readings that are still to be checked.
    pub(super) fn unchecked<'a>(
        &mut self,
        me: &NodeId,
        replica: &Replica,
        readings: &'a [(Channel, Reading)],
    ) -> Cow<'a, [(Channel, Reading)]> {
        if readings.iter().all(|(_, reading)| reading.first_read.is_none()) {
            return Cow::Borrowed(readings);
        }
        readings.iter().filter(|(channel, reading)| !self.was_checked(me, replica, channel, reading)).cloned().collect()
    }

    /// Episodes are stored with the sensor's entry, so those up to its reading are known. A late reading may have come
    /// after that one.
    fn was_checked(&mut self, me: &NodeId, replica: &Replica, channel: &Channel, reading: &Reading) -> bool {
        let Some(read) = reading.first_read else { return false };
        let entry = replica.get(&Key::new(me.clone(), channel.clone()));
        let stamped = || entry.map(|entry| entry.stamp.wall()).unwrap_or_default();
        let written = *self.written.entry(channel.clone()).or_insert_with(stamped);
        let newest = entry.and_then(|entry| entry.value.reading()).map(|newest| newest.time);
        Some(reading.time) <= newest && (read <= written || !came_late(reading, read))
    }
}
