//! Chooses the border gateway of a region, and finds from the `@border` entries of all regions which pairs have a border
//! link (rules B1 and B2 of the protocol page). Gossip decides what the links carry.
//!
//! The border gateway is not the leader, so that elections move no link, and none is needed.
//!
//! Invariant: a pair of regions has a border link only while both of its ends say so, and neither is dead.

use std::sync::Arc;
use std::time::Duration;

use crate::data::state::entry::{Key, Scope, Value};
use crate::data::system::{self, BorderClaim, Feature, Metering};
use crate::id::{NodeId, RegionId};
use crate::interface::cx::Cx;
use crate::protocol::gossip::{Border, BorderMap};
use crate::protocol::replication::Replication;
use crate::protocol::topology::Topology;
use crate::time::{Mono, Wall};
use crate::vec_map::{VecMap, VecSet};

/// With more regions than this, no further one gets a border gateway. Each of those keeps a link to all others, which
/// costs its uplink about 5 MB a day for each. Filtered and metered sites do not count.
const REGIONS_MAX: usize = 128;
/// The limit while a gateway of level 5 or below runs. Those take a time for each `@border` entry that is cubic in the
/// number of regions.
const REGIONS_MAX_WITH_OLDER_VERSIONS: usize = 16;
/// A link becomes a border link at this age. Each change makes two regions learn their trees anew, which a link that
/// keeps breaking must not cause.
const LINK_AGE_MIN: Duration = Duration::from_secs(3);
/// A link waits for younger ones until this age, so that one claim adds them all. Every claim goes to every gateway, and
/// at a power-up a hundred links come up within seconds.
const LINK_AGE_MAX: Duration = Duration::from_secs(6);
/// Among many regions, a border gateway gets its links once it has run for this long. A gateway that starts has no trees
/// yet, so each of its first entries would come back to every border gateway from a hundred others.
const UPTIME_MIN: Duration = Duration::from_secs(5);

/// The `@border` entries of all gateways.
#[derive(Debug, Default)]
pub(crate) struct Borders {
    claims: VecMap<NodeId, BorderClaim>,
}

/// The border gateways of other regions to which a border gateway keeps links.
#[derive(Default)]
pub(crate) struct GatewaysToPin {
    pub always: Vec<NodeId>,
    /// Those that may be behind NAT.
    pub if_reachable: Vec<NodeId>,
}

/// For each region, the gateway with the highest claim.
type Claimants<'a> = VecMap<&'a RegionId, (&'a NodeId, &'a BorderClaim)>;

impl Borders {
    /// Reads a gateway's claim from the replica.
    pub(crate) fn load(&mut self, replication: &Replication, node: &NodeId) {
        match replication.replica().system::<BorderClaim>(node) {
            Some(claim) if claim.term > 0 => self.claims.insert(node.clone(), sorted(claim)),
            _ => self.claims.remove(node),
        };
    }

    /// Drops the claims whose entries have expired or were forgotten.
    pub(crate) fn drop_expired(&mut self, replication: &Replication) {
        self.claims.retain(|node, _| replication.replica().get(&key_of(node)).is_some());
    }

    pub(crate) fn has_claim_of(&self, node: &NodeId) -> bool {
        self.claims.contains_key(node)
    }

    /// The claim that this node has to publish now, if any.
    pub(crate) fn claim_to_publish(&self, cx: &Cx<'_>, topology: Topology<'_>) -> Option<Value> {
        let me = &topology.me.node;
        if !self.has_claim_of(me) && !is_first_living_voter(topology) {
            return None;
        }

        let claimants = self.claimants(topology);
        let term = match claimants.get(&topology.params.region) {
            Some((node, claim)) if *node == me => claim.term,
            Some((node, _)) if !topology.is_down(node) => return None,
            // Until its first repair, a gateway that has restarted does not know the claims of others.
            _ if !is_first_living_voter(topology) || !topology.replication.is_filled() => return None,
            Some((_, claim)) => claim.term.saturating_add(1),
            None => 1,
        };
        if !may_have_border(topology, &claimants) {
            return self.has_claim_of(me).then(|| Value::of(&BorderClaim::default()));
        }

        let links = self.links_to_list(cx.now.mono, topology, &claimants);
        let claim = sorted(BorderClaim { term, links: links.into(), joined: has_joined(topology) });

        let renew_before = cx.now.wall - topology.params.retain * 2 / 5;
        let is_old = topology.replica().get(&key_of(me)).is_some_and(|entry| entry.stamp.wall() < renew_before);
        (is_old || self.claims.get(me) != Some(&claim)).then(|| Value::of(&claim))
    }

    /// The partners that this node's claim lists: those of its former claim that are still linked, and new ones.
    fn links_to_list(&self, now: Mono, topology: Topology<'_>, claimants: &Claimants<'_>) -> Vec<NodeId> {
        let former = self.claims.get(&topology.me.node).map_or(&[][..], |claim| &claim.links);
        let mut listed = Vec::new();
        let mut new = Vec::new();
        let mut has_young_link = false;
        let mut is_overdue = false;

        for (node, _) in partners(topology, claimants) {
            let Some(up) = topology.replication.gossip().linked_since(node) else { continue };
            if now < up + LINK_AGE_MIN {
                has_young_link = true;
            } else if former.binary_search(node).is_ok() {
                listed.push(node.clone());
            } else {
                is_overdue |= up + LINK_AGE_MAX <= now;
                new.push(node.clone());
            }
        }

        if is_overdue || !has_young_link {
            listed.append(&mut new);
        }
        listed
    }

    /// The border gateway of our region, unless it is dead.
    pub(crate) fn local_gateway(&self, topology: Topology<'_>) -> Option<NodeId> {
        let (node, _) = *self.claimants(topology).get(&topology.params.region)?;
        (!topology.is_down(node)).then(|| node.clone())
    }

    /// The gateways to which this node keeps links, if it is the border gateway of its region.
    pub(crate) fn gateways_to_pin(&self, now: Wall, topology: Topology<'_>) -> GatewaysToPin {
        let me = &topology.me.node;
        let mut pinned = GatewaysToPin::default();
        let Some(own) = self.claims.get(me) else { return pinned };
        if self.local_gateway(topology).as_ref() != Some(me) {
            return pinned;
        }

        let partners = partners(topology, &self.claimants(topology));
        let is_ready = |node: &NodeId| {
            // A start in the future is from a wrong clock, and must not delay anything.
            let uptime_ms = topology.replication.info_of(node).map(|info| now.millis_after(info.start.wall()));
            partners.len() < REGIONS_MAX_WITH_OLDER_VERSIONS
                || uptime_ms.is_some_and(|ms| Duration::from_millis(ms.unsigned_abs()) >= UPTIME_MIN)
        };

        for &(node, claim) in partners.iter().filter(|(node, _)| is_ready(node) && is_ready(me)) {
            if claim.joined && own.joined {
                pinned.if_reachable.push(node.clone());
            } else if !claim.joined || own.links.contains(node) {
                // Every joined region dials the first regions. So these only keep its link, and need not try to dial it.
                pinned.always.push(node.clone());
            }
        }
        pinned
    }

    /// The border links of the cluster.
    pub(crate) fn links(&self, topology: Topology<'_>) -> BorderMap {
        let mut living = Vec::new();
        for (region, (node, claim)) in &self.claimants(topology) {
            if !topology.is_down(node) {
                let border = Border { gateway: (*node).clone(), listed: claim.links.clone(), has_joined: claim.joined };
                living.push(((*region).clone(), border));
            }
        }
        BorderMap::new(&living)
    }

    fn claimants<'a>(&'a self, topology: Topology<'a>) -> Claimants<'a> {
        let mut claimants = Claimants::new();
        for (node, claim) in &self.claims {
            // The entry outlasts a return to an older version.
            let Some(info) = topology.replication.info_of(node) else { continue };
            if !info.supports(Feature::Borders) {
                continue;
            }

            // Of equal terms, the first name wins.
            let highest = claimants.entry(&info.region).or_insert((node, claim));
            if highest.1.term < claim.term {
                *highest = (node, claim);
            }
        }
        claimants
    }
}

fn key_of(node: &NodeId) -> Key {
    Key::new(node.clone(), system::channel(system::BORDER))
}

/// Sorts the links of a claim by name, so that one is found by a binary search. Older versions sort them by region.
fn sorted(mut claim: BorderClaim) -> BorderClaim {
    Arc::make_mut(&mut claim.links).sort_unstable();
    claim
}

fn is_first_living_voter(topology: Topology<'_>) -> bool {
    let Some(group) = topology.group().filter(|group| group.is_voter()) else { return false };
    let voters = group.voters();
    let first = voters.iter().find(|voter| topology.runs_in(&topology.params.region, voter));
    first == Some(topology.me)
}

/// True if this node's region is not among the first regions.
fn has_joined(topology: Topology<'_>) -> bool {
    !topology.params.initial_voters.contains_key(&topology.params.region)
}

/// True if this node's region takes part in border links (B1).
fn may_have_border(topology: Topology<'_>, claimants: &Claimants<'_>) -> bool {
    let params = topology.params;
    let has_plain_uplink = !params.uplink.metered && !params.uplink.filtered && !topology.replication.is_metered();
    if !has_plain_uplink || params.scope != Scope::Global {
        return false;
    }

    if has_joined(topology) {
        return has_room(topology, claimants) && region_supports(topology, Feature::JoinedBorders);
    }

    // A hub whose sites are all filtered or metered has nobody to link to.
    let has_partner = params.initial_voters.len() > 1 || claimants.values().any(|(_, claim)| claim.joined);
    has_partner && has_room(topology, claimants) && region_supports(topology, Feature::Borders)
}

/// True if the cluster is not too large for a border gateway in this node's region.
fn has_room(topology: Topology<'_>, claimants: &Claimants<'_>) -> bool {
    // A region keeps its border gateway when further ones join.
    if claimants.contains_key(&topology.params.region) {
        return true;
    }

    // However many sites have joined, the first regions serve those that got a border gateway in time.
    let regions = if has_joined(topology) { topology.count_regions() } else { topology.params.initial_voters.len() };
    if regions <= REGIONS_MAX_WITH_OLDER_VERSIONS {
        return true;
    }

    let members = topology.replication.members().map(|(_, info)| info);
    let without_border: VecSet<&RegionId> =
        members.filter(|info| info.metered.is_some() || info.filtered).map(|info| &info.region).collect();
    topology.count_regions().saturating_sub(without_border.len()) <= REGIONS_MAX && cluster_has_more_borders(topology)
}

/// The living border gateways with which ours may have a border link (B2).
fn partners<'a>(topology: Topology<'_>, claimants: &Claimants<'a>) -> Vec<(&'a NodeId, &'a BorderClaim)> {
    let accepts_joined = if has_joined(topology) {
        cluster_has_more_borders(topology)
    } else {
        region_supports(topology, Feature::JoinedBorders)
    };

    let mut partners = Vec::new();
    for (region, (node, claim)) in claimants {
        if **region != topology.params.region && !topology.is_down(node) && (!claim.joined || accepts_joined) {
            partners.push((*node, *claim));
        }
    }
    partners
}

/// True if no living gateway is of an older version, except behind a single uplink, where no routes are computed.
///
/// One older gateway anywhere is too many: it would take a joined region that is linked to two others for their transit
/// region. If it is the hub's border gateway, each of the two would leave those entries to the other.
fn cluster_has_more_borders(topology: Topology<'_>) -> bool {
    topology.replication.members().all(|(node, info)| {
        info.supports(Feature::MoreBorders) || info.metered == Some(Metering::On) || topology.is_down(node)
    })
}

/// True if all living gateways of this node's region have a feature. An older version would go on using spares, and its
/// neighbours would learn no tree from that.
fn region_supports(topology: Topology<'_>, feature: Feature) -> bool {
    topology.replication.local_members().all(|(node, info)| info.supports(feature) || topology.is_down(node))
}
