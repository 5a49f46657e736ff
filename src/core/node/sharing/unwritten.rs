//! The own channels whose newest entry is still to be written to disk.
//!
//! Each reading adds one, and they are needed every few seconds. So they are appended, and sorted only now and then.

use std::collections::BTreeSet;

use crate::id::Channel;

/// A set of channels.
#[derive(Debug, Default)]
pub(super) struct Unwritten(Vec<Channel>);

impl Unwritten {
    pub fn insert(&mut self, channel: Channel) {
        if self.0.len() == self.0.capacity() {
            self.tidy();
            // With room for as many again, sorting is rare.
            self.0.reserve_exact(self.0.len() + 1);
        }
        self.0.push(channel);
    }

    /// Takes all channels, each once and in order.
    pub fn take(&mut self) -> Vec<Channel> {
        self.tidy();
        std::mem::take(&mut self.0)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Counts the channels.
    pub fn len(&self) -> usize {
        self.0.iter().collect::<BTreeSet<_>>().len()
    }

    fn tidy(&mut self) {
        self.0.sort();
        self.0.dedup();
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
        assert!(unwritten.len() == 3 && unwritten.0.capacity() < 10);
        assert_eq!(unwritten.take(), channels);
        assert!(unwritten.is_empty());
    }
}
