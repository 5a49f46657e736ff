//! Makes the [`View`] of a node: what it shows of itself and of the others.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::consensus::Group;
use crate::data::ledger::document::Document;
use crate::data::system::NodeInfo;
use crate::data::voters::Voters;
use crate::interface::hard_state::Position;
use crate::interface::view::{
    CheckpointView, Condition, Footprint, GroupView, Liveness, MemberView, RegionView, Role, View,
};
use crate::node::metering::Metering;
use crate::node::quiet::Quiet;
use crate::node::topology::Topology;
use crate::node::{Node, new_disks, rules};
use sensorctl_values::id::{GroupId, LinkId, NodeId, RegionId, Term, Voter};
use sensorctl_values::spelling::check_label;
use sensorctl_values::time::{Now, Wall};

/// A flush of the history that takes longer shows that the disk hangs, unless the disk is known to be slow.
const HISTORY_FLUSH_MAX: Duration = Duration::from_secs(10);
/// For this long after its start, a gateway calls those of which it knows nothing connecting, and not dead.
const CONNECTING_FOR: Duration = Duration::from_secs(5);

impl Node {
    /// A plain copy of what this node knows, as of now.
    pub fn view(&self, now: Now) -> View {
        let is_starting = now.mono.since(self.replication.started) < CONNECTING_FOR;
        let mut view = View {
            cluster: self.sessions.cluster(),
            waiting_for: self.sessions.waiting_for(),
            refused: self.sessions.refused().map(str::to_owned),
            declined: if self.sessions.cluster().is_none() { self.joining.declined() } else { Vec::new() },
            group: group_view(self.topology()),
            in_region: self.group().is_some(),
            top: top_view(self.topology(), &self.quiet),
            regions: region_views(self.topology(), &self.quiet, &self.metering, now),
            members: member_views(self.topology(), is_starting, now),
            cut_off_since: None,
            is_starting,
            entries: self.replica().len(),
            readings: self.replica().iter().filter(|(key, _)| !key.channel.is_system()).count(),
            converged: self.replication.gossip.converged(),
            condition: self.condition(now),
            rules: self.newest_rules().number,
            rules_reports: rules::reports(self.replica()),
            follows_top: self.follows_top(),
            metered: self.replication.is_metered(),
            border_links: self.replication.gossip().border_peers(),
            anti_entropy: self.replication.anti_entropy().clone(),
        };
        view.cut_off_since = self.cut_off_since(&view);
        view
    }

    /// Since when this region has reached no other: the first death that followed the last entry from outside. A later
    /// entry shows that some region is within reach, if only through another gateway of this one.
    fn cut_off_since(&self, view: &View) -> Option<Wall> {
        let remote = || view.members.iter().filter(|member| self.replication.is_remote(&member.node));
        let deaths = || remote().filter(|member| member.liveness == Liveness::Dead).map(|member| member.since);
        if deaths().next().is_none() || !view.is_cut_off(&self.params) {
            return None;
        }

        let last_entry = remote().filter_map(|member| self.replica().newest_of(&member.node)).max()?.wall();
        deaths().filter(|time| last_entry <= *time).min()
    }

    /// This node's own health.
    pub fn condition(&self, now: Now) -> Condition {
        let (clock_offset_ms, clock_unused) = self.replication.clock_offset();
        let groups = self.group().into_iter().chain(self.top());
        Condition {
            votes: self.group().is_some_and(Group::is_voter),
            clock_offset_ms,
            clock_unused,
            disk_wait: self.disk_wait(now),
            disk_wait_expected: self.writes.step_time(),
            usual_flush: self.writes.usual_flush(),
            refused_entries: self.replication.refusals(),
            refusals: self.sessions.refusals(now.mono),
            refused_peers: self.sessions.refused_peers(now.mono),
            // A refusal also closes links, and is reported with its own reason.
            breaking: if self.sessions.refused().is_some() { Vec::new() } else { self.sessions.breaking(now.mono) },
            stalling: self.sessions.stalling(now.mono),
            forks: groups.filter_map(|group| Some((group.id().clone(), *group.fork()?))).collect(),
            history_refuses: self.history.as_ref().is_some_and(crate::history::History::refuses_writes),
            history_lag: self.history_lag_of(&self.me.node),
            history_dropped: self.history.as_ref().map_or(0, |history| history.dropped_readings(now.mono)),
            history: self.history.as_ref().and_then(|history| history.disk_error().map(str::to_owned)),
        }
    }

    /// How long the disk has not answered. The store may be written only once a minute, so the history counts too.
    fn disk_wait(&self, now: Now) -> Duration {
        // A flush of the tail may wait for those of a seal, or of fetched blocks.
        let usual_max = HISTORY_FLUSH_MAX.max(4 * self.writes.step_time());
        let of_history = self.history.as_ref().map(|history| history.flush_wait(now.mono));
        self.writes.oldest_wait(now.mono).max(of_history.filter(|wait| *wait > usual_max).unwrap_or_default())
    }

    /// The state of another node; `None` if it is not known.
    pub fn liveness_of(&self, node: &NodeId) -> Option<Liveness> {
        self.replication.liveness_of(node)
    }

    /// The node at the other end of a link, once it has named itself.
    pub fn peer_on(&self, link: LinkId) -> Option<&NodeId> {
        self.sessions.name_on(link)
    }

    /// Whether new entries travel on the region's shared tree (P16).
    pub fn uses_shared_tree(&self, now: Now) -> bool {
        self.replication.shared_tree(now.mono).is_used
    }

    /// Number of keys that wait to be sent, on all links.
    pub fn waiting(&self) -> usize {
        self.replication.gossip.waiting()
    }

    /// Number of things of each kind that this node holds in memory.
    pub fn footprint(&self) -> Footprint {
        let groups = self.group().into_iter().chain(self.top());
        let mut footprint = Footprint {
            links: self.sessions.len(),
            requests: self.clients.len() + self.test_entries.under_way(),
            held: groups.map(Group::deferred).sum(),
            relayed: self.hierarchy.as_ref().map_or(0, |hierarchy| hierarchy.under_way()),
            ..Footprint::default()
        };
        self.replication.count(&mut footprint);
        self.archive.count(&mut footprint);
        footprint
    }
}

fn top_view(topology: Topology<'_>, quiet: &Quiet) -> Option<GroupView> {
    let group = topology.top()?;
    Some(GroupView {
        id: GroupId::Top,
        role: group.role(),
        term: topology.top_claim().map_or(group.hard().term, |claim| claim.term),
        leader: topology.top_leader().filter(|node| !topology.is_down(node)),
        voters: group.voters().iter().cloned().collect(),
        checkpoint: quiet.newest_outline(topology).map_or_else(
            || group.committed().map(|document| checkpoint_view(document, &GroupId::Top)),
            |(position, outline)| Some(CheckpointView { position, taken_at: outline.taken_at, counts: outline.counts }),
        ),
    })
}

/// All regions: our own from its group, the others from what their leaders publish and global documents name.
fn region_views(topology: Topology<'_>, quiet: &Quiet, metering: &Metering, now: Now) -> Vec<RegionView> {
    let labels = labels(topology);
    let own = group_view(topology);
    let own = RegionView {
        id: topology.params.region.clone(),
        label: labels.get(&topology.params.region).cloned(),
        leader: own.leader,
        term: own.term,
        checkpoint: own.checkpoint,
        voters: own.voters,
        top_voters: Vec::new(),
        unreplaced: new_disks::unreplaced(topology, &topology.params.region, None),
        observers: None,
        stale: false,
        metered: false,
        filtered: false,
        uplink: None,
    };
    let Some(hierarchy) = topology.hierarchy else { return vec![own] };

    let header = hierarchy.group().newest().header();
    let announced = hierarchy.regions();
    let outline = quiet.newest_outline(topology).map(|(_, outline)| outline);
    let global = if outline.is_none() { hierarchy.group().committed() } else { None };
    let mut uplinks = topology.uplinks();
    if let Some((_, report)) = uplinks.values_mut().find(|(holder, _)| *holder == topology.me.node) {
        *report = metering.own_report(topology, now.mono);
    }

    let mut regions = Vec::new();
    for (region, listed) in header.all_regions() {
        let metered = topology.is_region_metered(region);
        let filtered =
            listed.iter().any(|voter| topology.replication.info_of(&voter.node).is_some_and(|info| info.filtered));
        let uplink = uplinks.remove(region);
        let voters: Vec<Voter> = announced.voters(region).unwrap_or(listed).iter().cloned().collect();
        let top_voters = match outline {
            _ if header.metered.contains_key(region) => Vec::new(),
            // The locally stored global document may be outdated, so use the voters that the region announced.
            Some(_) => voters.clone(),
            None => listed.iter().cloned().collect(),
        };
        let unreplaced = new_disks::unreplaced(topology, region, global);
        if *region == own.id {
            regions.push(RegionView { top_voters, unreplaced, metered, filtered, uplink, ..own.clone() });
            continue;
        }

        let claim = announced.leader(region);
        let referenced = global.and_then(|document| document.header().regions.get(region));
        let last_seen = if outline.is_none() { announced.checkpoint(region) } else { None };
        let last_seen = last_seen.map(|at| (at.index, at.hash, at.taken_at, at.counts, at.observers));
        let known = [referenced.map(|at| (at.index, at.hash, at.taken_at, at.counts, at.observers)), last_seen];
        let newest = known.into_iter().flatten().max_by_key(|(index, ..)| *index);

        regions.push(RegionView {
            id: region.clone(),
            label: labels.get(region).cloned(),
            leader: claim.map(|claim| claim.node.clone()).filter(|node| can_lead(topology, node, region, &voters)),
            term: claim.map_or(Term(0), |claim| claim.term),
            checkpoint: newest.map(|(index, hash, taken_at, counts, _)| CheckpointView {
                position: Position { index, hash },
                taken_at: taken_at.wall(),
                counts,
            }),
            voters,
            top_voters,
            unreplaced,
            observers: newest.and_then(|(.., observers)| observers),
            stale: match outline {
                Some(outline) => outline.stale.contains(region),
                None => referenced.is_none_or(|at| at.stale_ms.is_some()),
            },
            metered,
            filtered,
            uplink,
        });
    }

    regions.sort_by(|one, other| one.id.cmp(&other.id));
    regions
}

/// The display label of each region. The most recently started node wins.
fn labels(topology: Topology<'_>) -> BTreeMap<RegionId, String> {
    let announced = topology
        .replica()
        .members()
        .filter_map(|(_, info)| Some((info.start, &info.region, info.region_label.as_ref()?)));
    let mut announced: Vec<_> = announced.filter(|(_, _, label)| check_label(label).is_ok()).collect();
    announced.sort();
    announced.into_iter().map(|(_, region, label)| (region.clone(), label.to_string())).collect()
}

fn checkpoint_view(document: &Document, group: &GroupId) -> CheckpointView {
    let index = document.index_in(group).unwrap_or(document.header().index);
    CheckpointView {
        position: Position { index, hash: document.hash() },
        taken_at: document.header().taken_at.time.wall(),
        counts: document.header().counts,
    }
}

/// False if a claim to lead another region cannot be true any more.
fn can_lead(topology: Topology<'_>, node: &NodeId, region: &RegionId, voters: &[Voter]) -> bool {
    !topology.is_down(node) && topology.has_majority(region, voters)
}

fn group_view(topology: Topology<'_>) -> GroupView {
    let group = topology.group();
    let own = topology.region.id();
    GroupView {
        id: own.clone(),
        role: group.map_or(Role::Observer, Group::role),
        term: topology.region.leader_term(),
        leader: topology.region.leader().filter(|node| !topology.is_down(node)).cloned(),
        voters: group.map(|group| group.voters().iter().cloned().collect()).unwrap_or_default(),
        checkpoint: group.and_then(Group::committed).map(|document| checkpoint_view(document, &own)),
    }
}

/// True if a member votes in its region. `own` are the voters of our region.
fn is_voter(topology: Topology<'_>, own: Option<&Voters>, node: &NodeId, info: &NodeInfo) -> bool {
    let identity = Voter { node: node.clone(), store: info.store };
    let is_known_here = own.is_some() && info.region == topology.params.region;
    let hierarchy = match topology.hierarchy {
        Some(hierarchy) if !is_known_here => hierarchy,
        _ => return own.is_some_and(|own| own.contains(&identity)),
    };

    // A region that was removed has no voters.
    let top = hierarchy.group().newest().header();
    if !top.has_region(&info.region) {
        return false;
    }

    // What the region's leader has published, or else what the top has committed.
    let voters = hierarchy.regions().voters(&info.region).or_else(|| top.voters_of(&info.region));
    voters.is_some_and(|voters| voters.contains(&identity))
}

fn member_views(topology: Topology<'_>, is_starting: bool, now: Now) -> Vec<MemberView> {
    let own_voters = topology.group().map(Group::voters);

    topology
        .replica()
        .members()
        .map(|(node, info)| {
            let own = *node == topology.me.node;
            let known = if own { Some(Liveness::Alive) } else { topology.replication.liveness_of(node) };
            MemberView {
                voter: is_voter(topology, own_voters.as_ref(), node, info),
                node: node.clone(),
                store: info.store,
                region: info.region.clone(),
                addr: info.addr.clone(),
                api: info.api.clone(),
                regional: info.regional,
                wants_metered: info.metered.is_some() && !info.filtered,
                wants_filtered: info.filtered,
                version: info.version.clone(),
                key: info.key,
                liveness: known.unwrap_or(if is_starting { Liveness::Suspect } else { Liveness::Dead }),
                is_connecting: is_starting && known.is_none(),
                since: topology.in_state_since(node, now).or(topology.replication.began()).unwrap_or(now.wall),
                refuses_connections: topology.replication.liveness.refuses_connections(node),
                entries: topology.replica().count_of(node),
                last_heard: topology.sessions.heard(node).map(|last_seen| now.mono.since(last_seen)),
                clock_offset_ms: topology.replication.clock_offset_of(now, node),
                holds: topology.group().and_then(|group| group.holds(node)),
                problems: topology.replica().health_of(node).into_problems(),
            }
        })
        .collect()
}
