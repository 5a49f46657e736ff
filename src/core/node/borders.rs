//! Chooses the border gateway of a region, and finds from the `@border` entries of all regions which pairs have a border
//! link (rules B1, B2 and B8 of the protocol page). Gossip decides what the links carry.
//!
//! The border gateway is not the leader, so that elections move no link, and none is needed.
//!
//! Invariant: a pair of regions has a border link only while both of its ends say so, and neither is dead.

mod direct_links;
mod succession;

use std::sync::Arc;
use std::time::Duration;

use crate::cluster::consensus::Group;
use crate::cluster::gossip::{Border, BorderMap};
use crate::data::state::entry::{Key, Scope};
use crate::data::system::{self, BorderClaim};
use crate::interface::cx::Cx;
use crate::node::borders::direct_links::{DirectLinks, single_uplinks};
use crate::node::borders::succession::{Incumbent, is_first_claimant};
use crate::node::replication::Replication;
use crate::node::topology::Topology;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::{Mono, Wall};
use sensorctl_values::vec_map::VecMap;

/// With more regions than this, no further one gets a border gateway. Each of those may keep a link to all others, which
/// costs its uplink about 5 MB a day for each. Filtered and metered sites do not count.
const REGIONS_MAX: usize = 128;
/// From this many partners on, border links wait for [`UPTIME_MIN`].
const MANY_PARTNERS: usize = 16;
/// The first regions have border gateways if they are at most this many, however many sites have joined.
const FIRST_REGIONS_MAX: usize = 16;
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
    direct_links: DirectLinks,
    /// The border gateway of our region, if that is another gateway.
    incumbent: Option<Incumbent>,
}

/// The gateways of other regions to which this node keeps links.
#[derive(Default)]
pub(crate) struct GatewaysToPin {
    pub always: Vec<NodeId>,
    /// Those that it can do without, and that may be behind NAT or a firewall.
    pub if_reachable: Vec<NodeId>,
}

/// For each region, the gateway with the highest claim.
type Claimants<'a> = VecMap<&'a RegionId, (&'a NodeId, &'a BorderClaim)>;

impl Borders {
    /// Reads a gateway's claim from the replica.
    pub(crate) fn load(&mut self, replication: &Replication, node: &NodeId) {
        let claim = replication.replica().system::<BorderClaim>(node).unwrap_or_default();
        self.set_claim(node, claim);
    }

    /// Notes a gateway's claim, until the next [`Borders::load`].
    pub(crate) fn set_claim(&mut self, node: &NodeId, claim: BorderClaim) {
        self.direct_links.set_setting(node, claim.direct);
        if claim.term > 0 {
            self.claims.insert(node.clone(), sorted(claim));
        } else {
            self.claims.remove(node);
        }
    }

    /// Called once a second. Drops what expired or forgotten entries have said, and counts the joined regions.
    pub(crate) fn tick(&mut self, topology: Topology<'_>) {
        let has_entry = |node: &NodeId| topology.replica().get(&key_of(node)).is_some();
        self.claims.retain(|node, _| has_entry(node));
        self.direct_links.retain_settings(has_entry);

        // Counting goes through all members, so it is left to those that may become a border gateway.
        let is_candidate = self.has_claim_of(&topology.me.node) || topology.group().is_some_and(Group::is_voter);
        if is_candidate && may_link_directly(topology) {
            self.direct_links.count_regions(topology);
        }
    }

    /// What the gateways of a region have set for direct links (B7).
    pub(crate) fn direct_links_setting(&self, topology: Topology<'_>, region: &RegionId) -> Option<bool> {
        self.direct_links.choices(topology).setting_of(region)
    }

    pub(crate) fn has_claim_of(&self, node: &NodeId) -> bool {
        self.claims.contains_key(node)
    }

    /// Takes note of the border gateway of our region. Call before [`Borders::claim_to_publish`].
    pub(crate) fn observe_incumbent(&mut self, now: Mono, topology: Topology<'_>) {
        let highest = self.claimants(topology).get(&topology.params.region).copied();
        let Some((node, term, has_link)) = highest.map(|(node, it)| (node.clone(), it.term, !it.links.is_empty()))
        else {
            return self.forget_incumbent();
        };
        if node == topology.me.node {
            return self.forget_incumbent();
        }

        self.incumbent.take_if(|incumbent| !incumbent.holds(&node, term));
        self.incumbent.get_or_insert_with(|| Incumbent::new(now, node, term)).observe(now, has_link, topology);
    }

    pub(crate) fn forget_incumbent(&mut self) {
        self.incumbent = None;
    }

    pub(crate) fn has_incumbent(&self) -> bool {
        self.incumbent.is_some()
    }

    /// When [`Borders::observe_incumbent`] is due.
    pub(crate) fn deadline(&self) -> Mono {
        self.incumbent.as_ref().map_or(Mono::NEVER, Incumbent::deadline)
    }

    /// The claim that this node has to publish now, if any.
    pub(crate) fn claim_to_publish(&self, cx: &Cx<'_>, topology: Topology<'_>) -> Option<BorderClaim> {
        let me = &topology.me.node;
        let direct = setting_to_announce(topology);
        let announced = self.direct_links.setting_of(me);

        let claim = match self.claim_of_border_gateway(cx.now.mono, topology) {
            Some(claim) => BorderClaim { direct, ..claim },
            None if direct.is_none() && announced.is_none() => return None,
            // A repair may yet return the claim of an earlier run, which must not be overwritten.
            None if !topology.replication.is_filled() => return None,
            None => BorderClaim { direct, ..BorderClaim::default() },
        };

        let without_term = BorderClaim { direct: announced, ..BorderClaim::default() };
        let is_changed = claim != *self.claims.get(me).unwrap_or(&without_term);
        let renew_before = cx.now.wall - topology.params.retain * 2 / 5;
        let is_old = topology.replica().get(&key_of(me)).is_some_and(|entry| entry.stamp.wall() < renew_before);
        let needs_renewal = is_old && claim != BorderClaim::default();
        (is_changed || needs_renewal).then_some(claim)
    }

    /// This node's claim, if it is the border gateway or is to take over. An empty one if its region may have none.
    fn claim_of_border_gateway(&self, now: Mono, topology: Topology<'_>) -> Option<BorderClaim> {
        let me = &topology.me.node;
        let takes_over = self.incumbent.as_ref().is_some_and(|incumbent| incumbent.is_to_be_replaced(now, topology));
        if !takes_over && !self.has_claim_of(me) && !topology.group().is_some_and(Group::is_voter) {
            return None;
        }

        let claimants = self.claimants(topology);
        let term = match claimants.get(&topology.params.region) {
            Some((node, claim)) if *node == me => claim.term,
            // Until its first repair, a gateway that has restarted does not know the claims of others.
            _ if !topology.replication.is_filled() => return None,
            Some((_, claim)) if takes_over => claim.term.saturating_add(1),
            None if is_first_claimant(topology) => 1,
            Some(_) | None => return None,
        };
        if !may_have_border(topology, &claimants) {
            return Some(BorderClaim::default());
        }

        let links = self.links_to_list(now, topology, &claimants);
        Some(sorted(BorderClaim { term, links: links.into(), joined: has_joined(topology), direct: None }))
    }

    /// The partners that this node's claim lists: those of its former claim that are still linked, and new ones.
    fn links_to_list(&self, now: Mono, topology: Topology<'_>, claimants: &Claimants<'_>) -> Vec<NodeId> {
        let former = self.claims.get(&topology.me.node).map_or(&[][..], |claim| &claim.links);
        let mut listed = Vec::new();
        let mut new = Vec::new();
        let mut has_young_link = false;
        let mut is_overdue = false;

        for (node, _) in self.partners(topology, claimants) {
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

    /// The gateways of other regions to which this node keeps links (B2, B8).
    pub(crate) fn gateways_to_pin(&self, now: Wall, topology: Topology<'_>) -> GatewaysToPin {
        let mut pinned = self.partners_to_pin(now, topology);
        pinned.if_reachable.extend(self.second_hub_gateway(topology));
        pinned
    }

    /// The partners to which this node keeps links, if it is the border gateway of its region.
    fn partners_to_pin(&self, now: Wall, topology: Topology<'_>) -> GatewaysToPin {
        let me = &topology.me.node;
        let mut pinned = GatewaysToPin::default();
        let Some(own) = self.claims.get(me) else { return pinned };
        if self.local_gateway(topology).as_ref() != Some(me) {
            return pinned;
        }

        let partners = self.partners(topology, &self.claimants(topology));
        let is_ready = |node: &NodeId| {
            // A start in the future is from a wrong clock, and must not delay anything.
            let uptime_ms = topology.replication.info_of(node).map(|info| now.millis_after(info.start.wall()));
            partners.len() < MANY_PARTNERS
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

    /// The living border gateways with which ours may have a border link (B2, B7).
    fn partners<'a>(&self, topology: Topology<'_>, claimants: &Claimants<'a>) -> Vec<(&'a NodeId, &'a BorderClaim)> {
        let own = &topology.params.region;
        let is_joined = has_joined(topology);
        let choices = self.direct_links.choices(topology);
        let accepts_joined = !is_joined || choices.wants_links(own);

        let mut partners = Vec::new();
        for (region, (node, claim)) in claimants {
            // A first region is the hub of the joined ones, so their choice does not apply to it.
            let is_accepted = !claim.joined || (accepts_joined && (!is_joined || choices.wants_links(region)));
            if *region != own && !topology.is_down(node) && is_accepted {
                partners.push((*node, *claim));
            }
        }
        partners
    }

    /// The gateway of the hub to which this node keeps a spare link for its site (B8). When the site's first link hangs,
    /// the news of that and of the successor comes on this one: the hub cannot dial a site behind NAT.
    fn second_hub_gateway(&self, topology: Topology<'_>) -> Option<NodeId> {
        let me = &topology.me.node;
        let may_be_responsible = self.has_claim_of(me) || topology.is_leader();
        if !may_be_responsible || !has_joined(topology) || !has_plain_uplink(topology) {
            return None;
        }

        // Among several first regions, a site has links to several of their gateways anyway.
        let hubs = topology.preferred_regions();
        let [hub] = &hubs[..] else { return None };
        if *hub == topology.params.region {
            return None;
        }

        // The first link is between the border gateways, or else between the leaders (H15).
        let first = match self.local_gateway(topology) {
            Some(border) if border == *me => self.claimants(topology).get(&hub).map(|(node, _)| (*node).clone()),
            None if topology.is_leader() => topology.hierarchy?.regions().leader(hub).map(|claim| claim.node.clone()),
            _ => return None,
        };

        // The first voter is the one to take over (B1). A hub of two has only one voter.
        let others = topology.replication.members().filter(|(_, info)| info.region == *hub);
        let mut candidates = topology.hubs().into_iter().chain(others.map(|(node, _)| node.clone()));
        candidates.find(|node| Some(node) != first.as_ref() && topology.is_alive(node) && !topology.is_outpost(node))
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
            let Some(info) = topology.replication.info_of(node) else { continue };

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

/// Sorts the links of a claim by name, so that one is found by a binary search.
fn sorted(mut claim: BorderClaim) -> BorderClaim {
    Arc::make_mut(&mut claim.links).sort_unstable();
    claim
}

/// True if this node's region is not among the first regions.
fn has_joined(topology: Topology<'_>) -> bool {
    !topology.params.initial_voters.contains_key(&topology.params.region)
}

/// True if this node's region is neither metered nor filtered.
fn has_plain_uplink(topology: Topology<'_>) -> bool {
    let uplink = &topology.params.uplink;
    !uplink.metered && !uplink.filtered && !topology.replication.is_metered()
}

/// True if the choice of direct links matters to this node's region (B7).
fn may_link_directly(topology: Topology<'_>) -> bool {
    has_joined(topology) && has_plain_uplink(topology) && topology.params.scope == Scope::Global
}

/// This node's setting for direct links, if others have a use for it.
fn setting_to_announce(topology: Topology<'_>) -> Option<bool> {
    let setting = topology.params.uplink.direct_links?;
    (may_link_directly(topology) && !topology.is_outpost(&topology.me.node)).then_some(setting)
}

/// True if this node's region takes part in border links (B1).
fn may_have_border(topology: Topology<'_>, claimants: &Claimants<'_>) -> bool {
    let params = topology.params;
    if !has_plain_uplink(topology) || params.scope != Scope::Global {
        return false;
    }

    // A hub whose sites are all filtered or metered has nobody to link to.
    let has_partner =
        has_joined(topology) || params.initial_voters.len() > 1 || claimants.values().any(|(_, claim)| claim.joined);
    has_partner && has_room(topology, claimants)
}

/// True if the cluster is not too large for a border gateway in this node's region.
fn has_room(topology: Topology<'_>, claimants: &Claimants<'_>) -> bool {
    // A region keeps its border gateway when further ones join.
    if claimants.contains_key(&topology.params.region) {
        return true;
    }

    if !has_joined(topology) && topology.params.initial_voters.len() <= FIRST_REGIONS_MAX {
        return true;
    }

    let without_border = single_uplinks(topology).values().filter(|is_single| **is_single).count();
    topology.count_regions().saturating_sub(without_border) <= REGIONS_MAX
}
