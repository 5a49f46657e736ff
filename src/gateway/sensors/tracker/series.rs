//! What the channels of a source say about the series of Telegraf. `sensors::telegraf` decides by it.

use super::{TrackedSensor, Tracker, is_within};
use crate::sensors::succession::Succession;
use sensorctl_formats::payload::telegraf::untagged_series;
use sensorctl_formats::profile::Origin;

impl Tracker {
    /// Whether any series of a topic has channels.
    pub(crate) fn has_channels_of(&self, origin: &Origin<'_>) -> bool {
        self.known.values().any(|known| known.is_of_topic(origin))
    }

    /// The id of the series that a topic's channels without tags were made for.
    pub(crate) fn untagged_series(&self, origin: &Origin<'_>) -> Option<String> {
        let of_topic = self.known.iter().filter(|(_, known)| known.is_of_topic(origin));
        let untagged = of_topic.filter_map(|(channel, known)| Some((channel, known, known.untagged_series()?)));
        // A later series that has no tags to name it by gets a digest instead.
        let rank = |channel, known: &TrackedSensor| {
            (known.telegraf.succession.is_some(), known.identity.plain_channel.as_ref() == Some(channel))
        };
        untagged.max_by_key(|(channel, known, _)| rank(*channel, known)).map(|(.., series)| series.to_owned())
    }

    pub(crate) fn has_tagged_channels(&self, series: &str) -> bool {
        self.known.values().any(|known| known.identity.key.as_ref().is_some_and(|key| is_within(key, series)))
    }

    /// Lets `update` change the state of the topic whose channels were made for the series `first`, if it has any.
    pub(crate) fn update_succession<T>(&mut self, first: &str, update: impl FnOnce(&mut Succession) -> T) -> Option<T> {
        let sensors = self.known.values_mut().filter(|known| known.untagged_series() == Some(first));
        let sensor = sensors.max_by_key(|known| known.telegraf.succession.is_some())?;
        let succession = sensor.telegraf.succession.get_or_insert_default();
        let result = update(succession);
        self.is_changed |= succession.take_changed();
        Some(result)
    }
}

impl TrackedSensor {
    fn is_of_topic(&self, origin: &Origin<'_>) -> bool {
        self.device.name == origin.device && self.identity.profile.as_ref() == Some(&origin.profile.name)
    }

    fn untagged_series(&self) -> Option<&str> {
        untagged_series(self.identity.key.as_ref()?)
    }
}
