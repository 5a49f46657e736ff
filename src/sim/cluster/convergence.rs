//! Final checks after healing: the gateways have converged, each group has one leader and commits, and no gateway uses
//! more memory than needed.

use crate::cluster::load::CLIENT_CHANNELS;
use crate::cluster::state::{Cluster, Phase};
use crate::oracles::memory;
use sensorctl_core::cluster::consensus::Group;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::replica::{Replica, Share};
use sensorctl_core::data::signature::SIGNED;
use sensorctl_core::data::state::entry::{Entry, Key, Scope};
use sensorctl_core::data::system;
use sensorctl_core::data::system::SystemValue;
use sensorctl_core::interface::view::Liveness;
use sensorctl_core::node::Node;
use sensorctl_values::id::{GroupId, Index, RegionId};
use sensorctl_values::vec_map::VecMap;

/// Each group must commit this many checkpoints after everything works again.
const COMMITS_AFTER: u64 = 2;
/// Maximum gateways whose membership view is checked. Checking all would take too long in a large cluster.
const VIEWS_CHECKED_MAX: usize = 128;
/// With more regions than this, observers fetch no global documents (H16).
const FEW_REGIONS: usize = 8;
/// Number of gateways described in the report of a broken rule.
const DESCRIBED_GATEWAYS_MAX: usize = 12;

impl Cluster {
    /// True if a member takes part in a group.
    fn belongs(&self, m: usize, group: &GroupId) -> bool {
        *group == GroupId::Top || self.group_of(m) == *group
    }

    /// The first reason why the cluster has not converged or does not work.
    pub(super) fn divergence(&self) -> Option<String> {
        if !self.has_committed(COMMITS_AFTER) {
            return Some("commits do not go on".to_owned());
        }

        let nodes: Vec<(usize, &Node)> =
            self.members.iter().enumerate().filter_map(|(m, member)| Some((m, member.node.as_ref()?))).collect();
        if let Some(why) = self.differing(&nodes) {
            return Some(why);
        }
        if let Some((m, _)) = nodes.iter().find(|(_, node)| node.waiting() > 0) {
            return Some(format!("{} still has unsent updates", self.members[*m].id));
        }
        if let Some(why) = self.false_suspicion(&nodes).or_else(|| self.stale_forgotten_entry(&nodes)) {
            return Some(why);
        }
        if let Some((m, other)) = self.net.half_open() {
            let stored_by = &self.members[m].id;
            let gone = &self.members[other].id;
            return Some(format!("{stored_by} keeps a link to {gone}, and {gone} has lost its end"));
        }

        if let Some(why) = self.lacking_acknowledged_entry(&nodes) {
            return Some(why);
        }
        for group in self.groups() {
            let newest = self.newest_index(&group)?;
            if let Some(why) = self.group_violation(&nodes, &group, newest) {
                return Some(why);
            }
        }
        self.metering_violation(&nodes)
    }

    /// A gateway that lacks an acknowledged entry whose scope includes it.
    fn lacking_acknowledged_entry(&self, nodes: &[(usize, &Node)]) -> Option<String> {
        for (key, stamp, level) in self.oracles.acks.lasting() {
            let home = self.member_by_name(&key.origin).map(|m| self.group_of(m));
            for &(m, node) in nodes {
                let gets_all = self.plan.scenario.scope == Scope::Global && !self.is_metered(m);
                let is_in_scope = gets_all || Some(self.group_of(m)) == home;
                if is_in_scope && node.replica().get(key).is_none_or(|stored| stored.stamp < stamp) {
                    return Some(format!("{} lacks {key} at {stamp}, acknowledged as {level}", self.members[m].id));
                }
            }
        }
        None
    }

    /// Why a group does not have one leader, and its whole ledger up to about `newest` on every gateway.
    fn group_violation(&self, nodes: &[(usize, &Node)], group: &GroupId, newest: Index) -> Option<String> {
        let leads = |node: &Node| match group {
            GroupId::Top => node.top().is_some_and(Group::is_leader),
            GroupId::Region(_) => node.is_leader(),
        };
        let leaders = nodes.iter().filter(|(m, node)| self.belongs(*m, group) && leads(node)).count();
        if leaders != 1 {
            return Some(format!("{leaders} nodes lead {group}"));
        }

        // Metered gateways, and observers in a cluster of many regions, store only part of the top's ledger (H16).
        let is_top = *group == GroupId::Top;
        let mut followers = nodes.iter().filter(|(m, node)| !is_top || self.follows_top(*m, node));
        for &(m, node) in followers.clone() {
            let consensus = if is_top { node.top() } else { node.group() };
            let committed = consensus.and_then(|consensus| consensus.hard().committed);
            if self.belongs(m, group) && committed.is_none_or(|at| at.index.get() + COMMITS_AFTER < newest.get()) {
                return Some(format!("{} does not follow the ledger of {group}", self.members[m].id));
            }
        }

        followers.find_map(|&(m, _)| {
            let index = self.members[m].disk.store().lacks_of_ledger(group)?;
            Some(format!("{} lacks {index} in the ledger of {group}", self.members[m].id))
        })
    }

    fn is_metered(&self, m: usize) -> bool {
        self.members[m].params.uplink.metered
    }

    fn follows_top(&self, m: usize, node: &Node) -> bool {
        let votes = node.group().is_some_and(Group::is_voter);
        !self.is_metered(m) && (votes || self.plan.scenario.regions <= FEW_REGIONS)
    }

    /// Finds a metered region that votes at the top, has any link besides one to a hub, or shares too little with the
    /// others.
    fn metering_violation(&self, nodes: &[(usize, &Node)]) -> Option<String> {
        let (sites, others): (Vec<_>, Vec<_>) = nodes.iter().partition(|(m, _)| self.is_metered(*m));
        let (_, hub): &(usize, &Node) = others.first()?;
        let global = hub.top()?.committed()?.header();

        let mut uplinks = VecMap::new();
        for (m, node) in sites {
            let id = &self.members[m].id;
            let region = &self.members[m].params.region;
            let is_named = global.regions.get(region).is_some_and(|at| at.stale_ms.is_none());
            if !global.metered.contains_key(region) || !is_named {
                return Some(format!("the region of {id} is not metered, or its checkpoints are not named"));
            }

            let peers = self.net.links_of(m).into_iter().filter_map(|link| self.net.peer(m, link));
            *uplinks.entry(region).or_insert(0) +=
                peers.filter(|peer| self.members[*peer].params.region != *region).count();

            let up = node.replica().of_origin(id).filter(|(_, entry)| entry.scope == Scope::Global);
            let down = hub.replica().iter().filter(|(key, entry)| {
                entry.scope == Scope::Global && [system::NODE, system::LEADER].contains(&key.channel.as_str())
            });
            let mut shared = up.map(|entry| (entry, *hub)).chain(down.map(|entry| (entry, node)));
            if let Some(((key, _), other)) =
                shared.find(|((key, entry), other)| other.replica().held(&key.to_key()) != Some(entry))
            {
                return Some(format!("{} lacks {key}, which is to cross the uplink of {id}", other.params().node));
            }
            if hub.liveness_of(id) != Some(Liveness::Alive) {
                return Some(format!("the hub considers {id} {:?}", hub.liveness_of(id)));
            }
        }

        let (region, links) = uplinks.into_iter().find(|(_, links)| *links != 1)?;
        Some(format!("{region} has {links} links to other regions"))
    }

    /// Two gateways whose replicas differ. All gateways of a region must hold the same entries, and all gateways of the
    /// cluster the same global ones, unless they are metered.
    fn differing(&self, nodes: &[(usize, &Node)]) -> Option<String> {
        let mut firsts: VecMap<GroupId, usize> = VecMap::new();
        let unmetered = nodes.iter().position(|(m, _)| !self.is_metered(*m)).unwrap_or(0);
        for (i, (m, node)) in nodes.iter().enumerate() {
            let of_region = *firsts.entry(self.group_of(*m)).or_insert(i);
            let of_cluster = if self.is_metered(*m) { i } else { unmetered };
            for (other, share) in [(of_region, Share::All), (of_cluster, Share::Global)] {
                let first = nodes[other].1.replica();
                let this = node.replica();
                if first.summary_of(share) == this.summary_of(share) {
                    continue;
                }

                let differ = this.fingerprints(share).find(|(_, key, entry)| self.differs(first, &key.to_key(), entry));
                let lacks = first.fingerprints(share).find(|(_, key, entry)| self.differs(this, &key.to_key(), entry));
                if differ.is_none() && lacks.is_none() {
                    continue;
                }

                let id = &self.members[*m].id;
                let other = &self.members[nodes[other].0].id;
                return Some(format!("{id} differs from {other}: it has {differ:?}, the other {lacks:?}"));
            }
        }
        None
    }

    /// True if a replica lacks an entry that another gateway holds, and the entry has had the time to arrive.
    fn differs(&self, replica: &Replica, key: &Key, entry: &Entry) -> bool {
        let stored = replica.held(key);
        if stored == Some(entry) {
            return false;
        }

        // If the stamps differ, the older entry is the one that may still be replaced.
        let older = stored.map(|stored| stored.stamp.min(entry.stamp));
        !self.goal.written.may_lag(self.queue.now(), key, older)
    }

    /// Records that an origin has written an entry. Other gateways get some time to receive it.
    pub(super) fn note_written(&mut self, key: &Key, stamp: Hlc) {
        if self.phase == Phase::Healed {
            self.goal.written.note(self.queue.now(), key, stamp);
        }
    }

    /// A gateway that holds more in memory than the size of the cluster explains.
    pub(super) fn too_much_memory(&self) -> Option<(&'static str, String)> {
        let scenario = &self.plan.scenario;
        let channels = scenario.load.channels + CLIENT_CHANNELS + self.slowdown.channels;
        let mut by_region: VecMap<&RegionId, usize> = VecMap::new();
        for member in &self.members {
            *by_region.entry(&member.params.region).or_default() += 1;
        }
        let region = by_region.into_values().max().unwrap_or(0);
        let size = memory::ClusterSize { nodes: self.members.len(), channels, regions: scenario.regions, region };

        self.members.iter().find_map(|member| {
            let node = member.node.as_ref()?;
            let mut stored = node.footprint();
            // A signature batch is retained while an entry that it signs is stored, so allow one batch per other entry.
            let batches = node.replica().iter().filter(|(key, _)| key.channel.as_str().starts_with(SIGNED)).count();
            stored.entries -= batches.min(stored.entries / 2);
            let why = memory::within(size, &stored).err()?;
            Some(("memory", format!("{} {why}", member.id)))
        })
    }

    /// A gateway that considers another of its region suspect or dead, or does not know it, although all are running.
    fn false_suspicion(&self, nodes: &[(usize, &Node)]) -> Option<String> {
        for (m, node) in nodes.iter().take(VIEWS_CHECKED_MAX) {
            let region = &self.members[*m].params.region;
            let others = self.members.iter().filter(|other| other.id != self.members[*m].id);
            for other in others.filter(|other| other.node.is_some() && other.params.region == *region) {
                let liveness = node.liveness_of(&other.id);
                if liveness != Some(Liveness::Alive) {
                    return Some(format!("{} considers {} {liveness:?}", self.members[*m].id, other.id));
                }
            }
        }
        None
    }

    /// A gateway that still holds entries of another one, although it knows that those are to be forgotten.
    fn stale_forgotten_entry(&self, nodes: &[(usize, &Node)]) -> Option<String> {
        nodes.iter().take(VIEWS_CHECKED_MAX).find_map(|(m, node)| {
            let mut forgotten = node.replica().iter().filter_map(|(key, entry)| {
                let is_forget = key.channel.as_str().starts_with(system::FORGET);
                match is_forget.then(|| system::understand(key.channel, &entry.value)) {
                    Some(Ok(SystemValue::Forget(origin, forget))) => Some((origin, forget.up_to)),
                    _ => None,
                }
            });
            let stored = forgotten.find_map(|(origin, up_to)| {
                let mut entries = node.replica().of_origin(&origin);
                entries.find(|(_, entry)| entry.stamp <= up_to).map(|(key, _)| key.to_key())
            });
            stored.map(|key| format!("{} keeps {key}, which is forgotten", self.members[*m].id))
        })
    }

    /// State of the first gateways, for the report of a broken rule.
    pub(super) fn describe(&self) -> String {
        let count = self.members.len().min(DESCRIBED_GATEWAYS_MAX);
        (0..count).map(|m| self.describe_gateway(m)).collect::<Vec<_>>().join(", ")
    }

    fn describe_gateway(&self, m: usize) -> String {
        let member = &self.members[m];
        let Some(node) = &member.node else { return format!("{} down", member.id) };

        let view = node.view(member.clock.now(self.queue.now()));
        let at = view.group.checkpoint.map(|checkpoint| checkpoint.position.index.get());
        let top = node.top().map(|top| {
            let role = top.role().as_str();
            let hard = top.hard();
            format!(", top {role} term {} checkpoint {:?}", hard.term, hard.committed.map(|at| at.index.get()))
        });
        let top = top.unwrap_or_default();
        format!("{} {} term {} checkpoint {at:?}{top}", member.id, view.group.role.as_str(), view.group.term)
    }
}
