//! Memory: in a quiet cluster where everything works, what a gateway holds is bounded by the size of the cluster,
//! whatever has happened before.
//!
//! The bounds follow from the number of gateways, channels and regions alone. All queues must be empty.

use crate::oracles::OracleResult;
use sensorctl_core::interface::view::Footprint;

/// Size of a cluster, from which the bounds follow.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterSize {
    /// Number of gateways that ever took part.
    pub nodes: usize,
    /// Number of channels with readings on each gateway.
    pub channels: usize,
    /// Number of regions.
    pub regions: usize,
    /// Number of gateways that ever took part in the largest region.
    pub region: usize,
}

/// Channels on which a gateway publishes something about itself or its region. Further ones are about one other gateway
/// each.
const OWN_SYSTEM_CHANNELS: usize = 6;
/// Maximum links of a gateway within its region: 12 neighbours, if many chose it, and 4 to other voters.
const LINKS_NEAR: usize = 12 + 4;
/// Maximum links of a voter to other regions, besides those among region leaders.
const REMOTE_LINKS: usize = 6;
/// Temporary links.
const LINKS_WANTED: usize = 4;
/// Documents kept in memory.
const DOCUMENTS: usize = 64;
/// Bodies kept in memory.
const BODIES: usize = 6;
/// Messages of one group that wait for the disk: a vote, an acceptance, and commits.
const MESSAGES_AWAITING_DISK_MAX: usize = 8;

/// Compares what one gateway holds with the bounds.
///
/// # Errors
/// The first number that is above its bound.
pub(crate) fn within(size: ClusterSize, footprint: &Footprint) -> OracleResult {
    let ClusterSize { nodes, channels, regions, region } = size;
    let groups = if regions > 1 { 2 } else { 1 };
    // Every gateway may publish a suspicion and a removal of every other one.
    let entries = nodes * (channels + OWN_SYSTEM_CHANNELS + 2 * nodes);
    let remote = if regions > 1 { regions + REMOTE_LINKS } else { 0 };
    let links = region.min(LINKS_NEAR) + remote + LINKS_WANTED;

    let bounds = [
        ("entries", footprint.entries, entries),
        ("keys in outboxes", footprint.outbox, 0),
        ("origins", footprint.origins, nodes),
        ("members", footprint.members, nodes),
        ("doubted members", footprint.doubted, 0),
        // For each gateway, one dial to one of its addresses, and one wait until the next.
        ("dials and waits", footprint.dials, 2 * nodes),
        // In a small cluster, one link to each other gateway, and one that is about to replace that.
        ("links", footprint.links, links.min(2 * nodes)),
        ("repairs", footprint.repairs, 2 * footprint.links),
        ("documents", footprint.documents, DOCUMENTS),
        ("bodies", footprint.bodies, BODIES),
        // The newest document of each region and of the top may be on its way to this gateway, and from it to others.
        ("fetches", footprint.fetches, (regions + 1) * (2 + nodes)),
        ("gaps in ledgers", footprint.gaps, 0),
        ("unanswered requests", footprint.requests, 0),
        ("unwritten entries", footprint.unwritten, channels + nodes),
        ("held messages", footprint.held, MESSAGES_AWAITING_DISK_MAX * groups),
        // For each requester, its newest request of each of four kinds, and the response.
        ("relayed questions", footprint.relayed, 8 * nodes),
    ];

    match bounds.iter().find(|(_, is, most)| is > most) {
        Some((what, is, most)) => Err(format!("holds {is} {what}, {most} at most")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: ClusterSize = ClusterSize { nodes: 3, channels: 2, regions: 1, region: 3 };

    #[test]
    fn a_quiet_gateway_is_within_bounds() {
        let footprint = Footprint {
            entries: 20,
            origins: 3,
            members: 2,
            links: 2,
            documents: 64,
            bodies: 2,
            ..Footprint::default()
        };
        assert_eq!(within(SIZE, &footprint), Ok(()));
    }

    #[test]
    fn whatever_grows_beyond_its_bound_is_reported() {
        type Grow = fn(&mut Footprint, usize);
        let all: [(&str, Grow); 16] = [
            ("entries", |footprint, n| footprint.entries = n),
            ("outboxes", |footprint, n| footprint.outbox = n),
            ("origins", |footprint, n| footprint.origins = n),
            ("members", |footprint, n| footprint.members = n),
            ("doubted", |footprint, n| footprint.doubted = n),
            ("dials", |footprint, n| footprint.dials = n),
            ("links", |footprint, n| footprint.links = n),
            ("repairs", |footprint, n| footprint.repairs = n),
            ("documents", |footprint, n| footprint.documents = n),
            ("bodies", |footprint, n| footprint.bodies = n),
            ("fetches", |footprint, n| footprint.fetches = n),
            ("gaps", |footprint, n| footprint.gaps = n),
            ("requests", |footprint, n| footprint.requests = n),
            ("unwritten", |footprint, n| footprint.unwritten = n),
            ("held messages", |footprint, n| footprint.held = n),
            ("relayed", |footprint, n| footprint.relayed = n),
        ];
        for (what, grow) in all {
            let mut footprint = Footprint::default();
            grow(&mut footprint, 1_000);
            let verdict = within(SIZE, &footprint).unwrap_err();
            assert!(verdict.contains(what), "{what}: {verdict}");
        }
    }
}
