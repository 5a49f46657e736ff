//! Makes the [`View`] of a node: what it shows of itself and of the others.

use std::collections::{BTreeMap, BTreeSet};

use crate::consensus::Group;
use crate::hard_state::Position;
use crate::id::{GroupId, NodeId, RegionId, Term, Voter};
use crate::ledger::document::Document;
use crate::node::Node;
use crate::spelling::check_label;
use crate::system::NodeInfo;
use crate::time::Now;
use crate::view::{CheckpointView, Condition, Footprint, GroupView, Liveness, MemberView, RegionView, Role, View};

impl Node {
    /// A plain copy of what this node knows, as of now.
    pub fn view(&self, now: Now) -> View {
        let members: Vec<(&NodeId, NodeInfo)> = self.sharing.members().collect();
        View {
            cluster: self.sessions.cluster(),
            waiting_for: self.sessions.waiting_for(),
            refused: self.sessions.refused().map(str::to_owned),
            declined: if self.sessions.cluster().is_none() { self.declined() } else { Vec::new() },
            group: self.group_view(),
            in_region: self.group().is_some(),
            top: self.top_view(),
            regions: self.region_views(&labels(&members)),
            members: self.member_views(now, members),
            entries: self.replica().len(),
            readings: self.replica().iter().filter(|(key, _)| !key.channel.is_system()).count(),
            converged: self.sharing.converged(),
            condition: self.condition(now),
            rules: self.newest_rules().number,
            rules_reports: self.rules_reports(),
        }
    }

    /// How this node is doing itself.
    pub fn condition(&self, now: Now) -> Condition {
        let (clock_offset_ms, clock_unused) = self.sharing.clock_offset();
        let groups = self.group().into_iter().chain(self.top());
        Condition {
            votes: self.group().is_some_and(Group::is_voter),
            clock_offset_ms,
            clock_unused,
            disk_wait: self.writes.oldest_wait(now.mono),
            refused_entries: self.sharing.refusals(),
            refusals: self.sessions.refusals(now.mono),
            breaking: self.sessions.breaking(now.mono),
            forks: groups.filter_map(|group| Some((group.id().clone(), *group.fork()?))).collect(),
            history: self.history.as_ref().and_then(|history| history.trouble().map(str::to_owned)),
        }
    }

    /// The state of another node; `None` if it is not known.
    pub fn life_of(&self, node: &NodeId) -> Option<Liveness> {
        self.sharing.life_of(node)
    }

    /// Number of keys that wait to be sent, on all links.
    pub fn waiting(&self) -> usize {
        self.sharing.waiting()
    }

    /// Number of things of each kind that this node holds in memory.
    pub fn footprint(&self) -> Footprint {
        let groups = self.group().into_iter().chain(self.top());
        let mut footprint = Footprint {
            links: self.sessions.len(),
            requests: self.clients.len(),
            held: groups.map(Group::deferred).sum(),
            relayed: self.hierarchy.as_ref().map_or(0, |hierarchy| hierarchy.under_way()),
            ..Footprint::default()
        };
        self.sharing.count(&mut footprint);
        self.archive.count(&mut footprint);
        footprint
    }

    fn top_view(&self) -> Option<GroupView> {
        let group = self.top()?;
        Some(GroupView {
            id: GroupId::Top,
            role: group.role(),
            term: group.hard().term,
            leader: self.top_leader().cloned(),
            voters: group.voters().iter().cloned().collect(),
            checkpoint: group.committed().map(|document| checkpoint_view(document, &GroupId::Top)),
        })
    }

    /// All regions: our own from its group, the others from what their leaders publish.
    fn region_views(&self, labels: &BTreeMap<RegionId, String>) -> Vec<RegionView> {
        let own = self.group_view();
        let own = RegionView {
            id: self.params.region.clone(),
            label: labels.get(&self.params.region).cloned(),
            leader: own.leader,
            term: own.term,
            checkpoint: own.checkpoint,
            voters: own.voters,
            top_voters: Vec::new(),
            observers: None,
        };
        let Some(hierarchy) = &self.hierarchy else { return vec![own] };
        let present = hierarchy.group().voters();
        let said = hierarchy.regions();
        let view = |(region, voters): (&RegionId, &BTreeSet<Voter>)| {
            let top_voters = voters.iter().cloned().collect();
            if *region == own.id {
                return RegionView { top_voters, ..own.clone() };
            }
            let claim = said.leader(region);
            let checkpoint = said.checkpoint(region).map(|known| CheckpointView {
                position: Position { index: known.index, hash: known.hash },
                taken_at: known.taken_at.wall(),
                counts: known.counts,
            });
            RegionView {
                id: region.clone(),
                label: labels.get(region).cloned(),
                leader: claim.map(|claim| claim.node.clone()),
                term: claim.map_or(Term(0), |claim| claim.term),
                checkpoint,
                voters: said.voters(region).unwrap_or(voters).iter().cloned().collect(),
                top_voters,
                observers: said.checkpoint(region).and_then(|known| known.observers),
            }
        };
        present.regions().iter().map(view).collect()
    }

    fn group_view(&self) -> GroupView {
        let (group, own) = (self.group(), self.region.id());
        GroupView {
            id: own.clone(),
            role: group.map_or(Role::Observer, Group::role),
            term: group.map_or(Term(0), |group| group.hard().term),
            leader: self.region.leader().cloned(),
            voters: group.map(|group| group.voters().iter().cloned().collect()).unwrap_or_default(),
            checkpoint: group.and_then(Group::committed).map(|document| checkpoint_view(document, &own)),
        }
    }

    fn member_views(&self, now: Now, members: Vec<(&NodeId, NodeInfo)>) -> Vec<MemberView> {
        // For other regions: what their leaders have published, or else what the top has committed.
        let top = self.top().map(Group::voters);
        let own = self.group().map(Group::voters);
        let votes = |node: &NodeId, info: &NodeInfo| {
            let identity = Voter { node: node.clone(), store: info.store };
            match (&own, &self.hierarchy) {
                (Some(own), _) if info.region == self.params.region => own.contains(&identity),
                // A region that was removed has no voters.
                (_, Some(_)) if !top.as_ref().is_some_and(|top| top.regions().contains_key(&info.region)) => false,
                (_, Some(hierarchy)) => match hierarchy.regions().voters(&info.region) {
                    Some(said) => said.contains(&identity),
                    None => top.as_ref().is_some_and(|top| top.contains(&identity)),
                },
                (own, None) => own.as_ref().is_some_and(|own| own.contains(&identity)),
            }
        };
        members
            .into_iter()
            .map(|(node, info)| {
                let own = *node == self.me.node;
                let state = self.sharing.life_of(node).unwrap_or(Liveness::Dead);
                MemberView {
                    voter: votes(node, &info),
                    node: node.clone(),
                    store: info.store,
                    region: info.region,
                    addr: info.addr,
                    api: info.api,
                    queries: info.queries,
                    regional: info.regional,
                    version: info.version,
                    key: info.key,
                    liveness: if own { Liveness::Alive } else { state },
                    entries: self.replica().count_of(node),
                    last_heard: self.sessions.heard(node).map(|heard| now.mono.since(heard)),
                    clock_offset_ms: self.sharing.clock_offset_of(now, node),
                    holds: self.group().and_then(|group| group.holds(node)),
                    ails: self.sharing.ailments_of(node),
                }
            })
            .collect()
    }
}

/// What people call each region: the word of the node that started last counts.
fn labels(members: &[(&NodeId, NodeInfo)]) -> BTreeMap<RegionId, String> {
    let said = members.iter().filter_map(|(_, info)| Some((info.start, &info.region, info.region_label.as_ref()?)));
    let mut said: Vec<_> = said.filter(|(_, _, label)| check_label(label).is_ok()).collect();
    said.sort();
    said.into_iter().map(|(_, region, label)| (region.clone(), label.to_string())).collect()
}

fn checkpoint_view(document: &Document, group: &GroupId) -> CheckpointView {
    let index = document.index_in(group).unwrap_or(document.header().index);
    CheckpointView {
        position: Position { index, hash: document.hash() },
        taken_at: document.header().taken_at.time.wall(),
        counts: document.header().counts,
    }
}
