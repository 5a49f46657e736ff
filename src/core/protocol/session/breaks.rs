//! Detects flapping links to live peers.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::id::NodeId;
use crate::time::Mono;

/// Breaks are counted over this time.
const WINDOW: Duration = Duration::from_secs(60);
/// A restart or short outage breaks a link once or twice. This many breaks within [`WINDOW`] indicate a network fault.
const FLAPPING_MIN: usize = 5;
/// Breaks within this time count as one. If both ends dial at once, one closes every redial until the other has read the
/// HELLO on the preferred link.
const BURST: Duration = Duration::from_secs(2);

/// When the links to each peer broke lately.
#[derive(Debug, Default)]
pub(super) struct Breaks(BTreeMap<NodeId, VecDeque<Mono>>);

impl Breaks {
    /// The link to this peer broke.
    pub(super) fn note(&mut self, now: Mono, peer: &NodeId) {
        self.0.retain(|_, breaks| breaks.back().is_some_and(|last| now.since(*last) < WINDOW));
        let breaks = self.0.entry(peer.clone()).or_default();
        if breaks.back().is_some_and(|last| now.since(*last) < BURST) {
            return;
        }
        breaks.push_back(now);
        if breaks.len() > FLAPPING_MIN {
            breaks.pop_front();
        }
    }

    /// The peers with flapping links.
    pub(super) fn many(&self, now: Mono) -> Vec<NodeId> {
        let flapping =
            self.0.iter().filter(|(_, breaks)| breaks.len() == FLAPPING_MIN && now.since(breaks[0]) < WINDOW);
        flapping.map(|(peer, _)| peer.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_breaks_within_a_minute_are_reported_and_few_or_old_ones_are_not() {
        let (mut breaks, peer) = (Breaks::default(), NodeId::new("gw-2").unwrap());
        let at = |seconds: u64| Mono::from_micros(seconds * 1_000_000);
        (0..4).for_each(|n| breaks.note(at(100 + n * 14), &peer));
        assert_eq!(breaks.many(at(143)), []);
        breaks.note(at(150), &peer);
        assert_eq!(breaks.many(at(151)), std::slice::from_ref(&peer));
        assert_eq!(breaks.many(at(161)), [], "the first is a minute old");
        breaks.note(at(152), &peer);
        assert_eq!(breaks.many(at(161)), [peer]);
    }

    #[test]
    fn a_burst_of_breaks_is_reported_only_if_it_continues() {
        let (mut breaks, peer) = (Breaks::default(), NodeId::new("gw-2").unwrap());
        let at = |tenths: u64| Mono::from_micros(tenths * 100_000);
        (0..30).for_each(|tenths| breaks.note(at(tenths), &peer));
        assert_eq!(breaks.many(at(30)), []);
        (30..90).for_each(|tenths| breaks.note(at(tenths), &peer));
        assert_eq!(breaks.many(at(90)), [peer]);
    }
}
