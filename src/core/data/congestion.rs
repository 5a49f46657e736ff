//! Which peers are behind a congested link: one that works, but on which a single frame takes long to arrive (L11).
//!
//! Everything else on such a link waits behind that frame, in order, and is not lost. So a late answer is no reason to ask
//! again: each repetition would queue up too, and make the next answer later still.

use std::time::Duration;

use crate::id::NodeId;
use crate::time::Mono;
use crate::vec_map::VecMap;

/// While a frame is arriving, the driver reports that this often, and for the first time after this long.
pub const REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// A link counts as congested for this long after a report. That bridges TCP's retransmissions, and the short frames
/// between two long ones.
pub(crate) const CONGESTED_FOR: Duration = Duration::from_secs(3);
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

/// The peers whose links are congested, in either direction, and the last report about each.
#[derive(Clone, Debug, Default)]
pub(crate) struct CongestedPeers(VecMap<NodeId, Mono>);

impl CongestedPeers {
    pub(crate) fn note(&mut self, now: Mono, peer: &NodeId) {
        self.0.retain(|_, reported| now.since(*reported) < CONGESTED_FOR);
        self.0.insert(peer.clone(), now);
    }

    pub(crate) fn contains(&self, now: Mono, peer: &NodeId) -> bool {
        self.0.get(peer).is_some_and(|reported| now.since(*reported) < CONGESTED_FOR)
    }

    /// True if a message that was `sent` to a peer, or its answer, is probably still on its way.
    pub(crate) fn delays(&self, now: Mono, peer: &NodeId, sent: Mono) -> bool {
        self.contains(now, peer) && now.since(sent) < REPEATED_AFTER
    }
}

/// When the answer to a request from the time `asked` is overdue, if its link is congested `now`.
pub(crate) fn postponed(due: Mono, asked: Mono, now: Mono) -> Mono {
    due.max((now + CONGESTED_FOR).min(asked + POSTPONED_MAX))
}
