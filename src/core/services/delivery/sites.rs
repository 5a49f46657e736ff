//! Which gateway of a hub sends the readings of a site's only gateway (M6).
//!
//! Only the host gets them before they are sealed, so it sends. Another gateway stands in while no host does, and has
//! only the hourly blocks.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::delivery::Table;
use crate::history::History;
use crate::id::{NodeId, StoreId};
use crate::node::Node;
use crate::pattern::Pattern;
use crate::state::entry::Key;
use crate::system;
use crate::system::{ChainProgress, NodeInfo, UplinkReport};
use crate::time::Wall;
use crate::view::Liveness;

/// Progress is remembered for this many incarnations of a site's gateway.
const INCARNATIONS_MAX: usize = 4;
/// A site that has grown is reported for this long after its last delivered reading. Later it is like any larger site.
const GROWN_REPORTED_FOR: Duration = Duration::from_secs(3600);

/// A site's gateway whose readings reach the target only with its blocks, since its host does not send there.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct DelayedSite {
    pub gateway: NodeId,
    /// The time of its newest reading that the target has.
    pub delivered: Option<Wall>,
    /// The earliest time among its latest readings that the target lacks.
    pub waiting: Wall,
}

/// A site's gateway that sends its history here no more, since the site has got a second gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct GrownSite {
    pub gateway: NodeId,
    /// True if the target has just begun to lack its readings, and it has no output of its own.
    pub is_missed: bool,
}

/// The last progress in each recent incarnation of the sites' gateways.
///
/// A former host adopts its copy of a tail. If the site has restarted, only this says that the target has those readings.
#[derive(Debug, Default)]
pub(super) struct Incarnations(BTreeMap<StoreId, VecDeque<ChainProgress>>);

impl Incarnations {
    pub(super) fn note(&mut self, progress: &ChainProgress) {
        let known = self.0.entry(progress.store).or_default();
        known.retain(|earlier| earlier.life != progress.life);
        if known.len() == INCARNATIONS_MAX {
            known.pop_front();
        }
        known.push_back(progress.clone());
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &ChainProgress> {
        self.0.values().flatten()
    }
}

pub(super) fn is_of_other_region(node: &Node, history: &History, owner: &NodeId) -> bool {
    history.is_guest(owner) || node.replica().member(owner).is_some_and(|info| info.region != node.params().region)
}

/// Whether this gateway, which is not the host, is to send a site's chain. `has_claim` if it did so far.
pub(super) fn stands_in(history: &History, table: &Table, me: &NodeId, owner: &NodeId, has_claim: bool) -> bool {
    if table.other_senders(me).any(|other| other.claims.contains(owner)) {
        return false;
    }

    // The last host has the tail, and knows which of its readings were sent.
    let is_last_host = has_claim && history.is_guest(owner);
    is_last_host || history.keepers_of(owner).find(|keeper| table.reaching.contains(*keeper)) == Some(me)
}

/// The running sites with wanted readings that the target lacks, and for whose host this gateway stands in.
#[doc(hidden)]
pub fn delayed_sites(node: &Node, table: &Table, wanted: &Pattern) -> Vec<DelayedSite> {
    let Some(history) = node.history() else { return Vec::new() };
    let me = &node.params().node;

    let mut delayed = Vec::new();
    for (gateway, info) in node.replica().members() {
        let has_claim = table.entries.get(me).is_some_and(|own| own.claims.contains(gateway));
        let is_ours = info.region != node.params().region
            && !history.is_host_of(gateway)
            && stands_in(history, table, me, gateway, has_claim);
        if !is_ours || !has_host_in_our_region(node, gateway, info) {
            continue;
        }

        let delivered = progress_of(table, info).and_then(|progress| progress.newest);
        if let Some(waiting) = earliest_wanted_after(node, (gateway, info), wanted, delivered) {
            delayed.push(DelayedSite { gateway: gateway.clone(), delivered, waiting });
        }
    }
    delayed
}

/// The sites whose chains this gateway claims, although they no longer consist of one gateway.
#[doc(hidden)]
pub fn grown_sites(node: &Node, table: &Table, wanted: &Pattern, now: Wall) -> Vec<GrownSite> {
    let Some(own) = table.entries.get(&node.params().node) else { return Vec::new() };

    let mut grown = Vec::new();
    for gateway in &own.claims {
        let Some(info) = node.replica().member(gateway) else { continue };
        if info.region == node.params().region || node.topology().is_alone_in(&info.region, gateway) {
            continue;
        }

        // While a larger site is set up, its first gateway is alone for less than a block.
        let progress = progress_of(table, info).filter(|progress| progress.block > 0);
        let delivered = progress.and_then(|progress| progress.newest);
        let is_recent = delivered.is_some_and(|newest| now < newest + GROWN_REPORTED_FOR);
        let is_lacking = earliest_wanted_after(node, (gateway, info), wanted, delivered).is_some();
        let has_output =
            node.replica().of_origin(gateway).any(|(key, _)| key.channel.as_str().starts_with(system::OUTPUT));

        grown.push(GrownSite { gateway: gateway.clone(), is_missed: is_recent && is_lacking && !has_output });
    }
    grown
}

fn progress_of<'a>(table: &'a Table, info: &NodeInfo) -> Option<&'a ChainProgress> {
    table.readings.values().find(|progress| progress.store == info.store)
}

/// The earliest time among a gateway's latest wanted readings that are newer than `delivered`.
fn earliest_wanted_after(
    node: &Node,
    (gateway, info): (&NodeId, &NodeInfo),
    wanted: &Pattern,
    delivered: Option<Wall>,
) -> Option<Wall> {
    let readings = node.replica().of_origin(gateway).filter(|(key, _)| {
        !key.channel.is_system() && wanted.matches(info.region.as_str(), gateway.as_str(), &key.channel.written())
    });
    let times = readings.filter_map(|(_, entry)| Some(entry.value.reading()?.time));
    times.filter(|time| delivered.is_none_or(|newest| newest < *time)).min()
}

/// Whether a gateway of another region runs, and sends its history to a gateway of ours.
fn has_host_in_our_region(node: &Node, gateway: &NodeId, info: &NodeInfo) -> bool {
    let topology = node.topology();
    let home = &node.params().region;
    let pays_for_traffic = info.metered.is_some() && !info.filtered;
    let has_history = node.replica().get(&Key::new(gateway.clone(), system::channel(system::HISTORY))).is_some();
    let sends_history = has_history
        && node.liveness_of(gateway) == Some(Liveness::Alive)
        && node.roster().has_copy_at_hub(&info.region, pays_for_traffic)
        && topology.is_alone_in(&info.region, gateway);
    if !sends_history {
        return false;
    }

    match node.replica().system(gateway).and_then(|report: UplinkReport| report.hub) {
        Some((host, _)) => node.replica().member(&host).is_some_and(|host| host.region == *home),
        // A site without an uplink does not announce its host.
        None => info.metered.is_none() && topology.preferred_regions() == [home.clone()],
    }
}
