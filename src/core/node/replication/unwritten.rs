//! The own channels whose newest entry is still to be written to disk.

use sensorctl_values::id::Channel;
use sensorctl_values::lookup::Lookup;

/// A set of channels. Each reading adds one, so it is hashed, and sorted only when it is written.
#[derive(Debug, Default)]
pub(super) struct Unwritten(Lookup<Channel, ()>);

impl Unwritten {
    pub(super) fn insert(&mut self, channel: Channel) {
        self.0.insert(channel, ());
    }

    /// Takes all channels, each once and in order.
    pub(super) fn take(&mut self) -> Vec<Channel> {
        let mut channels: Vec<Channel> =
            std::mem::take(&mut self.0).items().iter().map(|(channel, ())| channel.clone()).collect();
        channels.sort();
        channels
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn len(&self) -> usize {
        self.0.count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn channels_that_are_written_again_and_again_count_once_and_need_no_more_room() {
        let channels = ["a", "b", "c"].map(|name| Channel::new(name).unwrap());
        let mut unwritten = Unwritten::default();
        channels.iter().rev().cycle().take(1000).for_each(|channel| unwritten.insert(channel.clone()));
        assert_eq!(unwritten.len(), 3);
        assert_eq!(unwritten.take(), channels);
        assert!(unwritten.is_empty());
    }
}
