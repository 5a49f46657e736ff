//! Chooses the border gateway of a region, and finds from the `@border` entries of all regions which pairs have a border
//! link (rules B1 and B2 of the protocol page). Gossip decides what the links carry.
//!
//! The border gateway is not the leader, so that elections move no link, and none is needed.
//!
//! Invariant: a pair of regions has a border link only while both of its ends say so, and neither is dead.

use std::time::Duration;

use crate::data::state::entry::{Key, Scope, Value};
use crate::data::system::{self, BorderClaim, Feature};
use crate::id::{NodeId, RegionId};
use crate::interface::cx::Cx;
use crate::protocol::gossip::{Border, BorderMap};
use crate::protocol::replication::Replication;
use crate::protocol::topology::Topology;
use crate::vec_map::{VecMap, VecSet};

/// More first regions than this get no border links, since their number grows with the square. Nor does a region that
/// joins beyond this number, so that no border gateway has a link to each of hundreds of sites.
const REGIONS_MAX: usize = 16;
/// A link becomes a border link at this age. Each change makes two regions learn their trees anew, which a link that
/// keeps breaking must not cause.
const LINK_AGE_MIN: Duration = Duration::from_secs(3);

/// The `@border` entries of all gateways.
#[derive(Debug, Default)]
pub(crate) struct Borders {
    claims: VecMap<NodeId, BorderClaim>,
}

/// For each region, the gateway with the highest claim.
type Claimants<'a> = VecMap<&'a RegionId, (&'a NodeId, &'a BorderClaim)>;

impl Borders {
    /// Reads a gateway's claim from the replica.
    pub(crate) fn load(&mut self, replication: &Replication, node: &NodeId) {
        match replication.replica().system::<BorderClaim>(node) {
            Some(claim) if claim.term > 0 => self.claims.insert(node.clone(), claim),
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

        let gossip = topology.replication.gossip();
        let mut links = Vec::new();
        for (node, _) in partners(topology, &claimants) {
            if gossip.linked_since(node).is_some_and(|up| up + LINK_AGE_MIN <= cx.now.mono) {
                links.push(node.clone());
            }
        }
        let claim = BorderClaim { term, links, joined: has_joined(topology) };

        let renew_before = cx.now.wall - topology.params.retain * 2 / 5;
        let is_old = topology.replica().get(&key_of(me)).is_some_and(|entry| entry.stamp.wall() < renew_before);
        (is_old || self.claims.get(me) != Some(&claim)).then(|| Value::of(&claim))
    }

    /// The border gateway of our region, unless it is dead.
    pub(crate) fn local_gateway(&self, topology: Topology<'_>) -> Option<NodeId> {
        let (node, _) = *self.claimants(topology).get(&topology.params.region)?;
        (!topology.is_down(node)).then(|| node.clone())
    }

    /// The gateways to which this node keeps links, if it is the border gateway of its region.
    pub(crate) fn gateways_to_pin(&self, topology: Topology<'_>) -> Vec<NodeId> {
        let me = &topology.me.node;
        let Some(own) = self.claims.get(me) else { return Vec::new() };
        if self.local_gateway(topology).as_ref() != Some(me) {
            return Vec::new();
        }

        // A joined region may be behind NAT. So its link is kept once it is there, and is not dialed from here.
        let mut pinned = partners(topology, &self.claimants(topology));
        pinned.retain(|(node, claim)| !claim.joined || own.links.contains(node));
        pinned.into_iter().map(|(node, _)| node.clone()).collect()
    }

    /// The border links of the cluster.
    pub(crate) fn links(&self, topology: Topology<'_>) -> BorderMap {
        let mut living = self.claimants(topology);
        living.retain(|_, (node, _)| !topology.is_down(node));

        let mut borders = BorderMap::new();
        for (region, (node, claim)) in &living {
            let mut linked = VecSet::new();
            for (other_region, (other, other_claim)) in &living {
                if other_region != region && claim.links.contains(other) && other_claim.links.contains(node) {
                    linked.insert((*other_region).clone());
                }
            }
            if !linked.is_empty() {
                borders
                    .insert((*region).clone(), Border { gateway: (*node).clone(), linked, has_joined: claim.joined });
            }
        }
        borders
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
        // A region keeps its border gateway when further ones join.
        let has_room = topology.count_regions() <= REGIONS_MAX || claimants.contains_key(&params.region);
        return has_room && region_supports(topology, Feature::JoinedBorders);
    }

    // A hub whose sites are all filtered or metered has nobody to link to.
    let first_regions = params.initial_voters.len();
    let has_partner = first_regions > 1 || claimants.values().any(|(_, claim)| claim.joined);
    has_partner && first_regions <= REGIONS_MAX && region_supports(topology, Feature::Borders)
}

/// The living border gateways with which ours may have a border link (B2). Two joined regions have none, since both may
/// be behind NAT.
fn partners<'a>(topology: Topology<'_>, claimants: &Claimants<'a>) -> Vec<(&'a NodeId, &'a BorderClaim)> {
    let accepts_joined = !has_joined(topology) && region_supports(topology, Feature::JoinedBorders);

    let mut partners = Vec::new();
    for (region, (node, claim)) in claimants {
        if **region != topology.params.region && !topology.is_down(node) && (!claim.joined || accepts_joined) {
            partners.push((*node, *claim));
        }
    }
    partners
}

/// True if all living gateways of this node's region have a feature. An older version would go on using spares, and its
/// neighbours would learn no tree from that.
fn region_supports(topology: Topology<'_>, feature: Feature) -> bool {
    topology.replication.local_members().all(|(node, info)| info.supports(feature) || topology.is_down(node))
}
