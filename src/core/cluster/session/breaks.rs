//! Detects flapping links to live peers.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::data::hlc::Hlc;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Mono;

/// Breaks are counted over this time.
const WINDOW: Duration = Duration::from_secs(60);
/// A restart or short outage breaks a link once or twice. This many breaks within [`WINDOW`] indicate a network fault.
const FLAPPING_MIN: usize = 5;
/// Breaks within this time count as one. If both ends dial at once, one closes every redial until the other has read the
/// HELLO on the preferred link.
const BURST: Duration = Duration::from_secs(2);

/// The recent breaks of the links to each peer.
#[derive(Debug, Default)]
pub(super) struct Breaks(BTreeMap<NodeId, VecDeque<Break>>);

/// The end of a link that was in use.
#[derive(Clone, Copy, Debug)]
pub(super) struct Break {
    pub at: Mono,
    /// When the peer's process had started.
    pub peer_start: Hlc,
    /// True if the link had carried HELLO and stayed open for a while, but never got through its first repair.
    pub has_stalled: bool,
}

impl Breaks {
    /// The link to this peer broke.
    pub(super) fn note(&mut self, peer: &NodeId, new: Break) {
        self.0.retain(|_, breaks| breaks.back().is_some_and(|last| new.at.since(last.at) < WINDOW));
        let breaks = self.0.entry(peer.clone()).or_default();
        if breaks.back().is_some_and(|last| new.at.since(last.at) < BURST) {
            return;
        }
        breaks.push_back(new);
        if breaks.len() > FLAPPING_MIN {
            breaks.pop_front();
        }
    }

    /// The peers with flapping links.
    pub(super) fn many(&self, now: Mono) -> Vec<NodeId> {
        let flapping =
            self.0.iter().filter(|(_, breaks)| breaks.len() == FLAPPING_MIN && now.since(breaks[0].at) < WINDOW);
        flapping.map(|(peer, _)| peer.clone()).collect()
    }

    /// True if most links to one process of this peer stalled. A path that drops large packets does that: HELLO is short,
    /// and the first repair brings the first long messages.
    pub(super) fn have_stalled(&self, peer: &NodeId) -> bool {
        let Some(breaks) = self.0.get(peer) else { return false };
        let has_restarted = breaks.iter().any(|other| other.peer_start != breaks[0].peer_start);
        let stalled = breaks.iter().filter(|other| other.has_stalled).count();

        !has_restarted && 2 * stalled > breaks.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reset(at: Mono) -> Break {
        Break { at, peer_start: Hlc::ZERO, has_stalled: false }
    }

    #[test]
    fn only_links_that_stall_without_a_restart_point_to_the_packet_size() {
        let peer = NodeId::new("gw-2").unwrap();
        let have_stalled = |has_stalled: bool, restarts: bool| {
            let mut breaks = Breaks::default();
            for n in 1..=5 {
                let peer_start = Hlc::from_bits(if restarts { n } else { 1 });
                breaks.note(&peer, Break { at: Mono::from_micros(n * 3_000_000), peer_start, has_stalled });
            }
            breaks.have_stalled(&peer)
        };

        assert!(have_stalled(true, false));
        assert!(!have_stalled(false, false), "resets");
        assert!(!have_stalled(true, true), "a peer that crashes after each start");
    }

    #[test]
    fn many_breaks_within_a_minute_are_reported_and_few_or_old_ones_are_not() {
        let (mut breaks, peer) = (Breaks::default(), NodeId::new("gw-2").unwrap());
        let at = |seconds: u64| Mono::from_micros(seconds * 1_000_000);
        (0..4).for_each(|n| breaks.note(&peer, reset(at(100 + n * 14))));
        assert_eq!(breaks.many(at(143)), []);
        breaks.note(&peer, reset(at(150)));
        assert_eq!(breaks.many(at(151)), std::slice::from_ref(&peer));
        assert_eq!(breaks.many(at(161)), [], "the first is a minute old");
        breaks.note(&peer, reset(at(152)));
        assert_eq!(breaks.many(at(161)), [peer]);
    }

    #[test]
    fn a_burst_of_breaks_is_reported_only_if_it_continues() {
        let (mut breaks, peer) = (Breaks::default(), NodeId::new("gw-2").unwrap());
        let at = |tenths: u64| Mono::from_micros(tenths * 100_000);
        (0..30).for_each(|tenths| breaks.note(&peer, reset(at(tenths))));
        assert_eq!(breaks.many(at(30)), []);
        (30..90).for_each(|tenths| breaks.note(&peer, reset(at(tenths))));
        assert_eq!(breaks.many(at(90)), [peer]);
    }
}
