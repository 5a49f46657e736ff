//! Which gateway of a hub sends the readings of a site's only gateway (M6), and which sites no output sends.
//!
//! Only the host gets them before they are sealed, so it sends. Another gateway stands in while no host does, and has
//! only the hourly blocks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::data::state::entry::Key;
use crate::data::system;
use crate::data::system::{ChainProgress, NodeInfo, OutputProgress, SenderState, UplinkReport};
use crate::history::History;
use crate::interface::view::Liveness;
use crate::node::Node;
use crate::services::delivery::Table;
use sensorctl_values::id::{NodeId, RegionId, StoreId};
use sensorctl_values::pattern::Pattern;
use sensorctl_values::time::Wall;

/// Progress is remembered for this many incarnations of a site's gateway.
const INCARNATIONS_MAX: usize = 4;

/// A site's gateway whose readings reach the target only with its blocks, since its host does not send there.
#[derive(Clone, Debug, PartialEq, Eq)]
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
        known.retain(|earlier| earlier.incarnation != progress.incarnation);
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
    history.hosting().is_guest(owner)
        || node.replica().member(owner).is_some_and(|info| info.region != node.params().region)
}

/// Whether this gateway, which is not the host, is to send a site's chain. `has_claim` if it did so far.
pub(super) fn stands_in(history: &History, table: &Table, me: &NodeId, owner: &NodeId, has_claim: bool) -> bool {
    if table.other_senders(me).any(|other| other.claims.contains(owner)) {
        return false;
    }

    // The last host has the tail, and knows which of its readings were sent.
    let is_last_host = has_claim && history.hosting().is_guest(owner);
    is_last_host || history.replicas_of(owner).find(|replica| table.reaching.contains(*replica)) == Some(me)
}

/// The running sites with wanted readings that the target lacks, and for whose host this gateway stands in.
pub fn delayed_sites(node: &Node, table: &Table, wanted: &Pattern) -> Vec<DelayedSite> {
    let Some(history) = node.history() else { return Vec::new() };
    let me = &node.params().node;

    let mut delayed = Vec::new();
    for (gateway, info) in node.replica().members() {
        let has_claim = table.entries.get(me).is_some_and(|own| own.claims.contains(gateway));
        let is_ours = info.region != node.params().region
            && !history.hosting().is_host_of(gateway)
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

/// The gateways whose chains this one claims, although it sends no further readings of them: they were removed, their
/// site has got a second gateway, or the output's pattern leaves their site out.
pub fn idle_claims(node: &Node, table: &Table, wanted: Option<&Pattern>) -> Vec<NodeId> {
    let Some(own) = table.entries.get(&node.params().node) else { return Vec::new() };
    let removed = node.roster().removed_names();

    let mut idle = Vec::new();
    for gateway in &own.claims {
        let site = node.replica().member(gateway).map(|info| &info.region).filter(|it| **it != node.params().region);
        let has_site_changed =
            site.is_some_and(|site| !is_in_cluster(node, site) || !node.topology().is_alone_in(site, gateway));
        let is_unwanted =
            site.zip(wanted).is_some_and(|(site, wanted)| !wanted.matches_node(site.as_str(), gateway.as_str()));
        if has_site_changed || is_unwanted || removed.contains(gateway) {
            idle.push(gateway.clone());
        }
    }
    idle
}

/// The sites whose readings an output of this hub leaves out, and that have no output of their own. `wanted` is `None`
/// for an output that sends only estimates, which are those of its own region.
pub fn missing_sites(node: &Node, wanted: Option<&Pattern>) -> BTreeSet<RegionId> {
    let home = &node.params().region;
    if node.topology().is_site(home) {
        return BTreeSet::new();
    }

    let mut missing = BTreeSet::new();
    let mut with_output = BTreeSet::new();
    for (gateway, info) in node.replica().members().filter(|(_, info)| info.region != *home) {
        if has_output(node, gateway, info) {
            with_output.insert(&info.region);
        } else if !missing.contains(&info.region) && has_unsent_reading(node, gateway, info, wanted) {
            missing.insert(info.region.clone());
        }
    }
    missing.retain(|site| !with_output.contains(site) && is_in_cluster(node, site));
    missing
}

/// False for a removed region, whose entries outlast it.
fn is_in_cluster(node: &Node, region: &RegionId) -> bool {
    node.topology().top().is_some_and(|top| top.newest().header().has_region(region))
}

/// Whether a gateway has an output, or had one when it last ran. The entry of a deleted output stays for a while.
fn has_output(node: &Node, gateway: &NodeId, info: &NodeInfo) -> bool {
    let runs = node.liveness_of(gateway) == Some(Liveness::Alive);
    let entries = node.replica().of_origin(gateway).filter(|(key, _)| key.channel.as_str().starts_with(system::OUTPUT));
    let mut outputs = entries.filter_map(|(_, entry)| entry.value.read::<OutputProgress>().ok());
    outputs
        .any(|output| !runs || (output.state != SenderState::Stopped && output.start.is_none_or(|at| at == info.start)))
}

/// Whether a gateway of another region shares a reading that an output here would want of its own gateways, and does not
/// send of that one. A site with `scope = "region"` shares none.
fn has_unsent_reading(node: &Node, gateway: &NodeId, info: &NodeInfo, wanted: Option<&Pattern>) -> bool {
    // Readings that it shared before its scope was changed stay here until they expire.
    if info.regional {
        return false;
    }

    let mut readings = node.replica().of_origin(gateway).filter(|(key, _)| !key.channel.is_system());
    let Some(wanted) = wanted else { return readings.next().is_some() };

    let has_copy = has_copy_at_hub(node, gateway, info);
    readings.any(|(key, _)| {
        let channel = key.channel.written();
        if wanted.matches(info.region.as_str(), gateway.as_str(), &channel) {
            !has_copy
        } else {
            // A pattern that names the hub's region leaves each site to an output of its own.
            wanted.matches(node.params().region.as_str(), gateway.as_str(), &channel)
        }
    })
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

/// Whether a gateway of another region sends its history to a hub while it runs.
fn has_copy_at_hub(node: &Node, gateway: &NodeId, info: &NodeInfo) -> bool {
    let pays_for_traffic = info.metered.is_some() && !info.filtered;
    let has_history = node.replica().get(&Key::new(gateway.clone(), system::channel(system::HISTORY))).is_some();
    has_history
        && node.roster().has_copy_at_hub(&info.region, pays_for_traffic)
        && node.topology().is_alone_in(&info.region, gateway)
}

/// Whether a gateway of another region runs, and sends its history to a gateway of ours.
fn has_host_in_our_region(node: &Node, gateway: &NodeId, info: &NodeInfo) -> bool {
    let topology = node.topology();
    let home = &node.params().region;
    if node.liveness_of(gateway) != Some(Liveness::Alive) || !has_copy_at_hub(node, gateway, info) {
        return false;
    }

    match node.replica().system(gateway).and_then(|report: UplinkReport| report.hub) {
        Some((host, _)) => node.replica().member(&host).is_some_and(|host| host.region == *home),
        // A site without an uplink does not announce its host.
        None => info.metered.is_none() && topology.preferred_regions() == [home.clone()],
    }
}
