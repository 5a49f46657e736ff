//! How a node joins a cluster, its region's group, and the top.
//!
//! First voters found the cluster together. Any other node joins the cluster of a peer. If its region or the top came
//! later, it joins their groups by the documents that created them.

use crate::cluster::archive::Archive;
use crate::cluster::consensus::{Documents, Group};
use crate::cluster::hierarchy::Hierarchy;
use crate::cluster::session;
use crate::cluster::session::Standing;
use crate::data::alarm::carried;
use crate::data::ledger::document::{Document, TopOrigin};
use crate::data::state::entry::Key;
use crate::data::system;
use crate::interface::cx::Cx;
use crate::interface::hard_state::{Accepted, HardState, Position, Record};
use crate::interface::message::content::Content;
use crate::interface::notice::Notice;
use crate::node::Node;
use crate::node::ledgers::Ledgers;
use crate::node::topology::{Topology, topology};
use sensorctl_values::id::{GroupId, Hash, Index, LinkId, NodeId, PersistSeq};
use sensorctl_values::vec_map::VecMap;

/// The cluster and the groups that this node is about to join.
#[derive(Debug, Default)]
pub(super) struct Joining {
    cluster: Option<JoiningCluster>,
    /// Clusters that this node declined to join, with the `Standing` of the peer that offered each, and the reason.
    declined: VecMap<Hash, (Standing, String)>,
    /// Documents by which this node joins the top, and its region's group. They may still have to be fetched.
    awaited_top: Option<Hash>,
    awaited_region: Option<Hash>,
    group: Option<JoiningGroup>,
    /// True if the cluster has been founded already, by a store that this node has lost.
    is_founding_forbidden: bool,
}

/// The cluster that this node is about to join.
#[derive(Debug)]
enum JoiningCluster {
    /// Its genesis, the first document, is being fetched.
    Fetching(Hash, Standing),
    /// The genesis is being written to disk.
    Writing { genesis: Document, founded: bool, write: PersistSeq },
}

/// A group that this node joins as soon as that is on disk.
#[derive(Debug)]
struct JoiningGroup {
    group: GroupId,
    hard: HardState,
    document: Document,
    write: PersistSeq,
}

impl Joining {
    fn on_cluster_offered(
        &mut self,
        cx: &mut Cx<'_>,
        topology: Topology<'_>,
        archive: &mut Archive,
        cluster: Hash,
        by: LinkId,
        standing: Standing,
    ) {
        let is_declined = self.declined.get(&cluster).is_some_and(|(seen, _)| standing <= *seen);
        if is_declined || has_left(topology, cluster) || matches!(self.cluster, Some(JoiningCluster::Writing { .. })) {
            return;
        }

        let Some(from) = topology.sessions.name_on(by).cloned() else { return };
        self.cluster = Some(JoiningCluster::Fetching(cluster, standing));
        archive.fetch(cx, Content::Document, cluster, None, from);
    }

    /// A document has come. If it is the genesis of the cluster, joins that.
    pub(super) fn on_maybe_genesis(
        &mut self,
        cx: &mut Cx<'_>,
        topology: Topology<'_>,
        archive: &mut Archive,
        hash: Hash,
    ) {
        let Some(JoiningCluster::Fetching(wanted, standing)) = self.cluster else { return };
        if wanted != hash {
            return;
        }
        let Some(document) = archive.document(&hash) else { return };

        let has_our_name =
            document.header().genesis.as_ref().is_some_and(|genesis| genesis.name == topology.params.cluster);
        if !has_our_name || document.header().index != Index(0) {
            self.cluster = None;
            let why = format!("the cluster {} shown by a peer is not {:?}", hash.short(), topology.params.cluster);
            cx.notice(Notice::RefusedByPeer { link: LinkId(0), why });
            return;
        }

        if let Some(why) = reason_to_decline(topology, &document, standing) {
            self.cluster = None;
            cx.notice(Notice::PeerRefused { link: LinkId(0), why: why.clone() });
            self.declined.insert(hash, (standing, why));
            return;
        }
        self.join(cx, topology, archive, document, false);
    }

    fn join(
        &mut self,
        cx: &mut Cx<'_>,
        topology: Topology<'_>,
        archive: &mut Archive,
        genesis: Document,
        founded: bool,
    ) {
        let mut records = archive.adopt(&genesis);
        records.push(Record::Cluster(genesis.hash()));
        // If the genesis lacks our region, that may have been added since then, or will be.
        let groups = groups_of(topology, &genesis);
        records.extend(groups.into_iter().map(|group| Record::Hard(group, HardState::new(genesis.hash()))));
        let write = cx.write(records);
        self.cluster = Some(JoiningCluster::Writing { genesis, founded, write });
    }

    /// The genesis of the cluster to join, and whether this node has founded it, once that is on disk.
    fn take_durable_genesis(&mut self, cx: &Cx<'_>) -> Option<(Document, bool)> {
        let Some(JoiningCluster::Writing { genesis, founded, write }) = &self.cluster else { return None };
        if !cx.writes.is_durable(*write) {
            return None;
        }
        let durable = (genesis.clone(), *founded);
        self.cluster = None;
        Some(durable)
    }

    /// A committed document of the region may say that the cluster has got a top level. If so, joins it.
    pub(super) fn join_top_if_created(
        &mut self,
        cx: &mut Cx<'_>,
        topology: Topology<'_>,
        archive: &mut Archive,
        document: &Document,
    ) {
        let origin = match document.header().top {
            Some(TopOrigin::Here) => document.hash(),
            Some(TopOrigin::At(hash)) => hash,
            None => return,
        };
        let from = document.header().proposer.clone();
        self.join_top(cx, topology, archive, origin, &from);
    }

    /// Joins the top by this document of its ledger, as soon as it is available.
    pub(super) fn join_top(
        &mut self,
        cx: &mut Cx<'_>,
        topology: Topology<'_>,
        archive: &mut Archive,
        hash: Hash,
        from: &NodeId,
    ) {
        if topology.hierarchy.is_some() || topology.sessions.cluster().is_none() {
            return;
        }
        self.awaited_top = Some(hash);
        self.resume_group_joins(cx, topology, archive, from);
    }

    /// Joins the group of our region, if the newest global document has the region: by the checkpoint that it names, or
    /// by the global document itself if it has just added the region.
    pub(super) fn join_region(&mut self, cx: &mut Cx<'_>, topology: Topology<'_>, archive: &mut Archive) {
        let region = &topology.params.region;
        if topology.group().is_some() {
            return;
        }
        let Some(document) = topology.top().and_then(Group::committed) else { return };
        // A region that was recovered is joined by the first document of its epoch.
        if document.header().has_region(region) && document.epoch_of(region) == 0 {
            let known = document.header().regions.get(region).map(|at| at.hash);
            let from = document.header().proposer.clone();
            self.awaited_region = Some(known.unwrap_or(document.hash()));
            self.resume_group_joins(cx, topology, archive, &from);
        }
    }

    /// Joins the top and the region's group if their documents are available. Otherwise fetches what is missing.
    pub(super) fn resume_group_joins(
        &mut self,
        cx: &mut Cx<'_>,
        topology: Topology<'_>,
        archive: &mut Archive,
        from: &NodeId,
    ) {
        let groups = [(GroupId::Top, self.awaited_top), (topology.region.id(), self.awaited_region)];
        for (group, sought) in groups {
            let exists = match group {
                GroupId::Top => topology.top().is_some(),
                GroupId::Region(_) => topology.group().is_some(),
            };
            if exists || self.group.is_some() {
                continue;
            }

            let Some(hash) = sought else { continue };
            let document = archive.document(&hash);
            if let Some(rules) =
                document.as_ref().and_then(Document::rules_body).filter(|rules| !archive.has_rules(rules))
            {
                archive.fetch_rules(cx, rules, from.clone());
                continue;
            }

            let missing = match &document {
                None => Some((Content::Document, hash)),
                Some(document) => {
                    let body = document.header().body.filter(|body| !archive.has_body(body));
                    if group != GroupId::Top { body.map(|body| (Content::Body, body)) } else { None }
                }
            };
            match (missing, document) {
                (Some((content, hash)), _) => archive.fetch(cx, content, hash, None, from.clone()),
                (None, Some(document)) => self.join_group_at(cx, archive, group, document),
                (None, None) => {}
            }
        }
    }

    /// Writes to disk that this node joins a group by a document that others have committed. It takes the document with
    /// ballot 0, which is below every proposal, and so promises nothing.
    fn join_group_at(&mut self, cx: &mut Cx<'_>, archive: &mut Archive, group: GroupId, document: Document) {
        let Some(index) = document.index_in(&group) else { return };
        let position = Position { index, hash: document.hash() };
        let accepted = Accepted { ballot: index.epoch_term(), index, hash: position.hash };
        let committed = (index > Index(0)).then_some(position);
        let hard = HardState { term: accepted.ballot, voted_for: None, accepted, committed, fork: None };

        let mut records = archive.adopt(&document);
        records.extend(committed.map(|position| Record::Committed(group.clone(), position)));
        records.push(Record::Hard(group.clone(), hard.clone()));
        let write = cx.write(records);
        self.group = Some(JoiningGroup { group, hard, document, write });
    }

    /// Joins the `group` of our region by the first document of its epoch.
    pub(super) fn join_epoch(&mut self, cx: &mut Cx<'_>, archive: &mut Archive, group: GroupId, first: Document) {
        if self.group.is_none() {
            self.join_group_at(cx, archive, group, first);
        }
    }

    /// Why this node declined the clusters offered to it.
    pub(super) fn declined(&self) -> Vec<String> {
        self.declined.values().map(|(_, why)| why.clone()).collect()
    }
}

impl Node {
    /// Keeps a node that has lost its store from founding its cluster again (C11). Call it before the first event.
    pub fn forbid_founding(&mut self) {
        self.joining.is_founding_forbidden = true;
    }

    /// Continues in the groups of which the store has a state.
    pub(super) fn resume(&mut self, cx: &mut Cx<'_>, hard: Vec<(GroupId, HardState)>, documents: &[Document]) {
        self.replication.gossip.on_joined();
        if hard.iter().any(|(_, hard)| hard.committed.is_some()) {
            self.sessions.on_committed();
        }

        // A node that has moved to another region joins the group there by a global document.
        let own = self.region.id();
        for (group, hard) in hard.into_iter().filter(|(id, _)| *id == own || *id == GroupId::Top) {
            self.start_group(cx, group, hard, documents);
        }

        self.joining.join_region(cx, topology!(self), &mut self.archive);
        if let Some(document) = self.region.group().and_then(Group::committed).cloned() {
            self.joining.join_top_if_created(cx, topology!(self), &mut self.archive, &document);
        }
    }

    #[inline(never)]
    pub(super) fn on_session_fact(&mut self, cx: &mut Cx<'_>, fact: session::Fact) {
        match fact {
            session::Fact::Up(peer) => self.on_peer_up(cx, peer),
            session::Fact::Down(peer) => self.on_peer_down(cx, &peer),
            session::Fact::Shown { cluster, by, standing } => {
                self.joining.on_cluster_offered(cx, topology!(self), &mut self.archive, cluster, by, standing)
            }
            session::Fact::Complete { voters } => {
                if self.joining.cluster.is_none()
                    && !self.joining.is_founding_forbidden
                    && !replaces_founder(self.topology())
                {
                    let genesis = Document::genesis(&self.params.cluster, voters);
                    let genesis = genesis.expect("configuration names every initial voter once");
                    self.joining.join(cx, topology!(self), &mut self.archive, genesis, true);
                }
            }
            session::Fact::Outdone { theirs } => self.leave_unused_cluster(cx, theirs),
            session::Fact::ClockOffset { node, offset_ms } => self.on_clock_offset(cx, node, offset_ms, None),
            session::Fact::ClockBehind { node, offset_ms, used } => {
                self.on_clock_offset(cx, node, offset_ms, Some(used))
            }
            session::Fact::SelfDialed(addr) => self.replication.gossip.on_self_dialed(&addr),
        }
    }

    /// Begins to take part in the cluster, once that is on disk.
    pub(super) fn finish_joining(&mut self, cx: &mut Cx<'_>) {
        let Some((genesis, founded)) = self.joining.take_durable_genesis(cx) else { return };
        let cluster = genesis.hash();
        for group in groups_of(self.topology(), &genesis) {
            self.start_group(cx, group, HardState::new(cluster), std::slice::from_ref(&genesis));
        }
        cx.notice(Notice::Joined { cluster, founded });
        self.replication.gossip.on_joined();
        self.sessions.join(cx, cluster);
        self.pin_voters(cx.now.wall);
    }

    /// Others have founded a cluster with the same name, and it has committed something (T8). Leaves our own cluster if
    /// this node has promised nothing in it: then nobody can depend on it.
    fn leave_unused_cluster(&mut self, cx: &mut Cx<'_>, theirs: Hash) {
        let Some(ours) = self.sessions.cluster() else { return };
        let mut groups = self.group().into_iter().chain(self.top());
        // A node without a group has not founded its cluster but joined it, and stays.
        let has_group = self.group().is_some();
        if self.joining.cluster.is_some() || !has_group || !groups.all(|group| group.hard().is_unbound()) {
            return;
        }

        cx.write(vec![Record::NoCluster]);
        self.region.let_go();
        self.hierarchy = None;
        self.ledgers = Ledgers::default();
        let why = self.topology().not_joined();
        self.clients.refuse_undecided(cx, &why);
        cx.notice(Notice::LetGo { ours, theirs });
        self.sessions.let_go(cx);
    }

    fn start_group(&mut self, cx: &mut Cx<'_>, id: GroupId, hard: HardState, documents: &[Document]) {
        let find = |hash| documents.iter().find(|document| document.hash() == hash).cloned();
        let accepted = find(hard.accepted.hash).expect("a store gives back the document it accepted");
        let committed =
            hard.committed.map(|position| find(position.hash).expect("a store returns the document it committed"));

        let me = self.me.clone();
        if id == GroupId::Top {
            let region = self.params.region.clone();
            let params = self.params.top.clone();
            let is_added_region = self.access.roster().is_closed() && !self.params.initial_voters.contains_key(&region);
            let mut hierarchy = Hierarchy::recover(cx, me, region, params, hard, accepted, committed);
            if is_added_region {
                hierarchy.yield_to_first_regions();
            }
            self.hierarchy = Some(hierarchy);
            self.replay_region_entries(cx);
        } else {
            let params = self.params.consensus.clone();
            let group = Group::recover(cx, id, me, params, hard, accepted, committed);
            self.region.take_up(group);
        }
    }

    /// Begins to take part in a group, once that is on disk.
    pub(super) fn finish_group_join(&mut self, cx: &mut Cx<'_>) {
        let taken = self.joining.group.take_if(|joining| cx.writes.is_durable(joining.write));
        let Some(JoiningGroup { group, hard, document, .. }) = taken else { return };
        let from = document.header().proposer.clone();
        let committed = hard.committed;

        self.start_group(cx, group.clone(), hard, std::slice::from_ref(&document));
        if (group != GroupId::Top || self.follows_top())
            && let Some(position) = committed
        {
            self.ledgers.on_joined(cx, &mut self.archive, group, position, &document);
        }

        self.joining.join_region(cx, topology!(self), &mut self.archive);
        self.joining.resume_group_joins(cx, topology!(self), &mut self.archive, &from);
    }
}

/// True if this node has the name of a founder, but the cluster exists already: it was restored, or this node replaces
/// its only founder and came in by a token.
fn replaces_founder(topology: Topology<'_>) -> bool {
    let is_only_founder = topology.params.initial_voters.values().flatten().count() == 1;
    let is_replacement = is_only_founder && has_used_token(topology);
    is_replacement || topology.access.roster().last_restore().is_some()
}

/// True if this node has left the cluster for a restored one. Peers that have not rejoined yet still offer it.
fn has_left(topology: Topology<'_>, cluster: Hash) -> bool {
    let key = Key::new(topology.me.node.clone(), system::channel(carried::FORMER_CLUSTER));
    topology.replica().held(&key).is_some_and(|entry| entry.value.read().is_ok_and(|former: Hash| former == cluster))
        || topology.access.roster().is_superseded(cluster)
}

fn has_used_token(topology: Topology<'_>) -> bool {
    topology
        .params
        .key
        .is_some_and(|key| topology.access.roster().lines().any(|(_, line)| line.used.contains_key(&key)))
}

/// The groups that this node joins by a genesis: its region's, and the top if there are several regions.
fn groups_of(topology: Topology<'_>, genesis: &Document) -> Vec<GroupId> {
    let regions = genesis.header().voters.regions();
    let own = regions.contains_key(&topology.params.region).then(|| topology.region.id());
    own.into_iter().chain((regions.len() > 1).then_some(GroupId::Top)).collect()
}

/// Why this node declines a cluster of the right name: its configuration lists other initial voters, and no
/// configured node belongs to the cluster (T7). A node that is not an initial voter, or came in by a token, joins the
/// cluster of its bootstrap peers.
fn reason_to_decline(topology: Topology<'_>, genesis: &Document, standing: Standing) -> Option<String> {
    let founders: Vec<&NodeId> = topology.params.initial_voters.values().flatten().collect();
    let theirs = &genesis.header().voters;
    // After a recovery, the initial voters that come with a token are those of the former cluster.
    let founds = founders.contains(&&topology.params.node) && !has_used_token(topology);
    let is_ours = standing == Standing::Named
        || topology.access.roster().restore_of(genesis.hash()).is_some()
        || (standing == Standing::Addressed && !founds)
        || founders.iter().any(|node| theirs.of_node(node).is_some());

    (!is_ours).then(|| {
        format!(
            "another cluster called {:?} was found, which {} began; the first voters in the configuration of {} are \
                 {}: correct `cluster.bootstrap`, or give one of the two clusters another name",
            topology.params.cluster,
            list_of(theirs.iter().map(|voter| &voter.node)),
            topology.params.node,
            list_of(founders.into_iter())
        )
    })
}

fn list_of<'a>(nodes: impl Iterator<Item = &'a NodeId>) -> String {
    nodes.map(NodeId::as_str).collect::<Vec<_>>().join(", ")
}
