//! Which gateway of a hub sends the readings of a site's only gateway (M6).
//!
//! Only the host gets them before they are sealed, so it sends. Another gateway stands in while no host does, and has
//! only the hourly blocks.

use std::collections::{BTreeMap, VecDeque};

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

        let chain = table.readings.values().find(|progress| progress.store == info.store);
        let delivered = chain.and_then(|progress| progress.newest);
        let readings = node.replica().of_origin(gateway).filter(|(key, _)| {
            !key.channel.is_system() && wanted.matches(info.region.as_str(), gateway.as_str(), &key.channel.written())
        });
        let times = readings.filter_map(|(_, entry)| Some(entry.value.reading()?.time));
        if let Some(waiting) = times.filter(|time| delivered.is_none_or(|newest| newest < *time)).min() {
            delayed.push(DelayedSite { gateway: gateway.clone(), delivered, waiting });
        }
    }
    delayed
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
