//! Which peers are behind a congested link: one that works, but on which a single frame takes long to arrive (L11).
//!
//! Everything else on such a link waits behind that frame, in order, and is not lost. So a late answer is no reason to ask
//! again: each repetition would queue up too, and make the next answer later still.

use std::time::Duration;

use sensorctl_values::id::{LinkId, NodeId};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecMap;

/// While a frame is arriving, the driver reports that this often, and for the first time after this long.
pub const REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// A link counts as congested for this long after a report. That bridges TCP's retransmissions, and the short frames
/// between two long ones.
const CONGESTED_FOR: Duration = Duration::from_secs(3);
/// A longer pause between two long frames ends a backlog.
const BACKLOG_GAP_MAX: Duration = Duration::from_secs(1);
/// Congestion postpones a timeout by at most this. The peer may keep the link busy with other things, and never answer.
const POSTPONED_MAX: Duration = Duration::from_secs(120);
/// A message is repeated after this time in spite of congestion. A link may be congested for good, and a peer may have
/// dropped the first copy.
const REPEATED_AFTER: Duration = Duration::from_secs(30);

/// The direction in which a link is congested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Inbound,
    Outbound,
}

/// The reports about the links of one node. The node records them, and its parts read them in the context of a call.
#[derive(Debug, Default)]
pub struct Congestion {
    links: VecMap<LinkId, Reports>,
}

/// The reports about one link.
#[derive(Debug)]
struct Reports {
    peer: NodeId,
    /// The last report, in either direction.
    last: Mono,
    inbound: Backlog,
    outbound: Backlog,
}

impl Reports {
    fn is_recent(&self, now: Mono) -> bool {
        now.since(self.last) < CONGESTED_FOR
    }
}

/// The last stretch of time in which one long frame followed another, in one direction.
#[derive(Clone, Copy, Debug, Default)]
struct Backlog {
    start: Mono,
    end: Mono,
}

impl Backlog {
    fn extend(&mut self, now: Mono) {
        if self.end <= now {
            self.start = now;
        }
        self.end = now + BACKLOG_GAP_MAX;
    }
}

impl Congestion {
    /// A frame on the `link` to `peer` takes long to arrive.
    pub(crate) fn record(&mut self, now: Mono, link: LinkId, peer: &NodeId, direction: Direction) {
        let (inbound, outbound) =
            self.links.get(&link).map(|known| (known.inbound, known.outbound)).unwrap_or_default();

        let mut reports = Reports { peer: peer.clone(), last: now, inbound, outbound };
        match direction {
            Direction::Inbound => reports.inbound.extend(now),
            Direction::Outbound => reports.outbound.extend(now),
        }
        self.links.insert(link, reports);
    }

    /// Forgets the links that are closed, once their peers no longer count as congested.
    pub(crate) fn forget_closed(&mut self, now: Mono, is_open: impl Fn(LinkId) -> bool) {
        self.links.retain(|link, reports| reports.is_recent(now) || is_open(*link));
    }

    /// True if a link to `peer` is congested, in either direction.
    pub(crate) fn affects_peer(&self, now: Mono, peer: &NodeId) -> bool {
        self.links.values().any(|reports| reports.peer == *peer && reports.is_recent(now))
    }

    /// True if `link` is congested, in either direction.
    pub(crate) fn affects_link(&self, now: Mono, link: LinkId) -> bool {
        self.links.get(&link).is_some_and(|reports| reports.is_recent(now))
    }

    /// True if the open `link` has been congested at any time.
    pub(crate) fn has_affected_link(&self, link: LinkId) -> bool {
        self.links.get(&link).is_some()
    }

    /// True if a message that was `sent` to a peer, or its answer, is probably still on its way.
    pub(crate) fn delays(&self, now: Mono, peer: &NodeId, sent: Mono) -> bool {
        self.affects_peer(now, peer) && now.since(sent) < REPEATED_AFTER
    }

    /// Since when one long frame has followed another on `link`, if that is still so.
    pub(crate) fn backlog_since(&self, now: Mono, link: LinkId, direction: Direction) -> Option<Mono> {
        let backlog = self.links.get(&link).map(|reports| match direction {
            Direction::Inbound => reports.inbound,
            Direction::Outbound => reports.outbound,
        })?;
        (now < backlog.end).then_some(backlog.start)
    }
}

/// When the answer to a request from the time `asked` is overdue, if its link is congested `now`.
pub(crate) fn postponed(due: Mono, asked: Mono, now: Mono) -> Mono {
    due.max((now + CONGESTED_FOR).min(asked + POSTPONED_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINK: LinkId = LinkId(1);
    const START: Mono = Mono::from_micros(1);

    fn peer() -> NodeId {
        NodeId::new("gw-2").unwrap()
    }

    #[test]
    fn a_report_affects_only_its_peer_and_only_until_it_expires() {
        let mut congestion = Congestion::default();
        congestion.record(START, LINK, &peer(), Direction::Inbound);

        assert!(congestion.affects_peer(START, &peer()) && congestion.affects_link(START, LINK));
        assert!(!congestion.affects_peer(START, &NodeId::new("gw-3").unwrap()));
        assert!(!congestion.affects_peer(START + CONGESTED_FOR, &peer()));
    }

    #[test]
    fn a_backlog_has_one_direction_and_ends_with_a_pause() {
        let mut congestion = Congestion::default();
        let next = START + REPORT_INTERVAL;
        for now in [START, next] {
            congestion.record(now, LINK, &peer(), Direction::Inbound);
        }
        assert_eq!(congestion.backlog_since(next, LINK, Direction::Inbound), Some(START));
        assert_eq!(congestion.backlog_since(next, LINK, Direction::Outbound), None);

        let later = next + BACKLOG_GAP_MAX;
        assert_eq!(congestion.backlog_since(later, LINK, Direction::Inbound), None);
        congestion.record(later, LINK, &peer(), Direction::Inbound);
        assert_eq!(congestion.backlog_since(later, LINK, Direction::Inbound), Some(later));
    }

    #[test]
    fn only_a_closed_link_is_forgotten_and_only_after_its_report_has_expired() {
        let mut congestion = Congestion::default();
        congestion.record(START, LINK, &peer(), Direction::Outbound);

        congestion.forget_closed(START, |_| false);
        congestion.forget_closed(START + CONGESTED_FOR, |_| true);
        assert!(congestion.has_affected_link(LINK));

        congestion.forget_closed(START + CONGESTED_FOR, |_| false);
        assert!(!congestion.has_affected_link(LINK));
    }
}
