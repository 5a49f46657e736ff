//! Finds the channel of a value among those that its source, and the other sources, already have.
//!
//! An entry of a list that has an id keeps its channel. For any other value these steps apply in order. `beside` adds a
//! digest to a name.
//!
//! | if | the digest is of |
//! |---|---|
//! | another sensor of this source has the name, or had it before the source was renamed | the sensor's key |
//! | the channel is that of a position in a list, and the list has changed | the key and the list's shape |
//! | the channel is new to this source, and another source feeds it from another sensor | the source's name and the key |
//! | that channel, too, is of a position in a list that has changed | the list's shape |

use super::{Tracker, is_within};
use sensorctl_formats::names::beside;
use sensorctl_formats::payload::{Decoded, Measured};
use sensorctl_values::id::Channel;

impl Tracker {
    /// Whether a named entry of a list has channels.
    pub(crate) fn has_entry(&self, entry: &Channel) -> bool {
        let later = self.known.range(entry.clone()..);
        let mut with_prefix = later.take_while(|(channel, _)| channel.as_str().starts_with(entry.as_str()));
        with_prefix
            .any(|(channel, known)| known.identity.shape.is_empty() && is_within(channel.as_str(), entry.as_str()))
    }

    /// A value's channel, with a digest added if the name belongs to another sensor.
    pub(super) fn channel_for(&mut self, value: &Measured, message: &Decoded) -> Channel {
        if value.entry_id.is_some()
            && let Some((channel, _)) = self.known.iter().find(|(_, known)| known.identity.entry_id == value.entry_id)
        {
            return channel.clone();
        }

        // Conflicts within this source: the first two rows of the table.
        let mut channel = value.channel.clone();
        if let Some(owner) = self.known.get(&channel).filter(|owner| !owner.identity.has_key_of(value)) {
            let other = beside(&channel, &value.key);
            // A new profile may know the same sensor by another key.
            let is_renamed =
                owner.identity.profile.as_ref() != Some(&message.profile) && owner.device.name == message.topic;
            if !is_renamed || self.known.contains_key(&other) {
                channel = other;
            }
        } else if !self.known.contains_key(&channel)
            && self.claims.former_key(&channel).is_some_and(|key| key != value.key && is_within(&key, &message.topic))
        {
            channel = beside(&channel, &value.key);
        }
        if self.known.get(&channel).is_some_and(|known| known.identity.has_moved(value)) {
            channel = beside(&value.channel, &format!("{}{:?}", value.key, value.shape));
        }

        if self.known.get(&channel).is_some_and(|known| known.identity.profile.is_some()) {
            return channel;
        }

        // Conflicts with other sources: the last two rows.
        let disambiguated = beside(&channel, &format!("{}:{}", self.claims.source, value.key));
        if !self.known.contains_key(&disambiguated)
            && self.claims.claim(&channel, value.reading.device.as_ref(), Some(&value.key))
        {
            return channel;
        }

        self.known.remove(&channel);
        if self.known.get(&disambiguated).is_some_and(|known| known.identity.has_moved(value)) {
            beside(&disambiguated, &format!("{:?}", value.shape))
        } else {
            disambiguated
        }
    }
}
