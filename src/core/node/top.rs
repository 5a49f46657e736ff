//! Passes messages and facts between the top level and the other parts: what crosses regions, and what the leaders of
//! regions publish.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::consensus::{Contents, Snapshot};
use crate::cx::Cx;
use crate::event::{RefusedCommand, Reply};
use crate::hard_state::Position;
use crate::hierarchy::Hierarchy;
use crate::hlc::Stamp;
use crate::id::{GroupId, Index, LinkId, NodeId, RegionId, Voter};
use crate::ledger::document::Document;
use crate::message::relay::Carried;
use crate::message::{AgreementMessage, RelayMessage};
use crate::node::Node;
use crate::node::agreement::hear;
use crate::node::clients::{refuse, reply};
use crate::state::entry::Value;
use crate::system::{CheckpointRef, Meaning, TopClaim};
use crate::view::Liveness;
use crate::{consensus, hierarchy, system};

/// A global document marks a region's checkpoint as stale if the region has missed this many since.
const STALE_AFTER: u32 = 3;

impl Node {
    /// A message of the top group came on a direct link from its sender.
    pub(super) fn on_top_message(&mut self, cx: &mut Cx<'_>, sender: &Voter, message: AgreementMessage) {
        let Some(hierarchy) = &mut self.hierarchy else { return };
        hierarchy.asked_directly(&sender.node, &message);
        let top = hierarchy.group_mut(cx, self.region.lead());
        hear(cx, top, &mut self.archive, message);
    }

    #[inline(never)]
    pub(super) fn on_relay_message(&mut self, cx: &mut Cx<'_>, link: LinkId, message: RelayMessage) {
        let Some(sender) = self.sender_on(link) else { return };
        let Some(hierarchy) = &mut self.hierarchy else { return };
        let (sessions, archive, lead) = (&self.sessions, &mut self.archive, self.region.lead());
        match message {
            RelayMessage::Relay(relay) => {
                let reaches = |node: &NodeId| sessions.link_of(node).is_some();
                match hierarchy.on_relay(cx.now.mono, &sender, &relay, &reaches) {
                    Some(Carried::Agreement(message)) => {
                        let top = hierarchy.group_mut(cx, lead);
                        hear(cx, top, archive, *message);
                    }
                    Some(Carried::Content(message)) => {
                        archive.on_message(cx, &relay.asker, *message, &sessions.peers());
                    }
                    None => {}
                }
            }
            RelayMessage::RelayAnswer(answer) => {
                for answer in hierarchy.on_relay_answer(cx.now.mono, &sender, answer) {
                    match answer {
                        Carried::Agreement(message) => {
                            let top = hierarchy.group_mut(cx, lead);
                            hear(cx, top, archive, *message);
                        }
                        Carried::Content(message) => archive.on_relayed_answer(cx, *message, &sessions.peers()),
                    }
                }
            }
        }
    }

    pub(super) fn sender_on(&self, link: LinkId) -> Option<Voter> {
        self.sessions.peer_on(link).map(|peer| Voter { node: peer.node, store: peer.store })
    }

    /// Handles the facts of the top level. Returns true if there were any.
    pub(super) fn route_top_facts(&mut self, cx: &mut Cx<'_>) -> bool {
        let Some(hierarchy) = &mut self.hierarchy else { return false };
        let sessions = &self.sessions;
        let facts = hierarchy.take_facts(cx, self.region.lead(), &|node| sessions.link_of(node).is_some());
        let any = !facts.is_empty();
        for fact in facts {
            match fact {
                hierarchy::Fact::Send { to, message } => match self.sessions.link_of(&to) {
                    Some(link) => cx.send(link, self.archive.shortened(&self.me.node, &to, message)),
                    None => self.sharing.want_link(cx.now.mono, &to),
                },
                hierarchy::Fact::Group(fact) => self.on_top_fact(cx, fact),
            }
        }
        any
    }

    /// A region has committed a checkpoint.
    pub(super) fn note_checkpoint(&mut self, checkpoint: &CheckpointRef) {
        if let Some(hierarchy) = &mut self.hierarchy {
            hierarchy.regions_mut().committed(checkpoint.clone());
            self.archive.hear_checkpoint(checkpoint);
        }
    }

    #[inline(never)]
    fn on_top_fact(&mut self, cx: &mut Cx<'_>, fact: consensus::Fact) {
        match fact {
            consensus::Fact::Send { .. } | consensus::Fact::Ask { .. } => {
                unreachable!("the hierarchy sends by itself")
            }
            consensus::Fact::Fetch { content, hash, from } => {
                let held = self.hierarchy.as_ref().map(|hierarchy| hierarchy.group().newest());
                self.archive.fetch(cx, content, hash, held, from);
            }
            consensus::Fact::WantCheckpoint => self.propose_global(cx),
            consensus::Fact::Committed { position, document } => self.on_global_committed(cx, position, &document),
            consensus::Fact::LeadershipChanged => self.on_top_leadership(cx),
            consensus::Fact::ReadReady { request, latest } => reply(cx, request, Reply::Latest { latest }),
            consensus::Fact::ReadFailed { request } => refuse(cx, request, RefusedCommand::Deposed),
        }
    }

    /// Proposes a global document with the newest checkpoints of all regions (H4).
    fn propose_global(&mut self, cx: &mut Cx<'_>) {
        let stamp = self.sharing.issue(cx);
        let wall = cx.now.wall;
        let Some(hierarchy) = &mut self.hierarchy else { return };
        let parent = hierarchy.group().accepted().clone();
        let before = parent.header().taken_at.time;
        let time = self.sharing.checkpoint_time(cx, stamp, before);
        let fresh = self.params.consensus.checkpoint_interval_min() * STALE_AFTER + Duration::from_secs(2);
        let regions = hierarchy.regions().contents(&parent, wall, fresh);
        let counts = hierarchy::total(&regions);
        let taken_at = Stamp { time, node: self.me.node.clone() };
        let present = parent.header().voters.regions().keys().cloned().collect();
        let rules = self.rules_for_document(true);
        let fused = self.sharing.fuse_regions(&present, &regions, &rules.fusion, taken_at.time.wall());
        let snapshot = Snapshot { taken_at, counts, contents: Contents::Regions { regions, fused }, rules: rules.set };
        let Some(hierarchy) = &mut self.hierarchy else { return };
        hierarchy.group_mut(cx, self.region.lead()).propose(cx, &mut self.archive, snapshot);
    }

    fn on_global_committed(&mut self, cx: &mut Cx<'_>, position: Position, document: &Document) {
        self.note_committed(cx, &GroupId::Top, position, document);
        if let Some(hierarchy) = &mut self.hierarchy {
            hierarchy.regions_mut().settle(&document.header().voters);
        }
        self.publish_top(cx);
        self.answer_regions(cx);
        self.seek_region(cx);
        self.note_rules(document);
        self.mind_rules(cx);
    }

    fn on_top_leadership(&mut self, cx: &mut Cx<'_>) {
        let Some(hierarchy) = &mut self.hierarchy else { return };
        if !hierarchy.group().is_leader() {
            hierarchy.regions_mut().give_up();
        }
        self.publish_top(cx);
        self.answer_regions(cx);
        self.mind_rules(cx);
    }

    /// Answers the requests for regions and for a top level that are done.
    fn answer_regions(&mut self, cx: &mut Cx<'_>) {
        if let Some(hierarchy) = &self.hierarchy {
            self.clients.answer_regions(cx, hierarchy.group());
        }
    }

    /// Publishes that this node leads the top, and the newest committed global checkpoint.
    fn publish_top(&mut self, cx: &mut Cx<'_>) {
        let Some(group) = self.hierarchy.as_ref().map(Hierarchy::group).filter(|group| group.is_leader()) else {
            return;
        };
        let committed = group.hard().committed.map(|position| (position.index, position.hash));
        let claim = TopClaim { term: group.hard().term, committed };
        if let Some(hierarchy) = &mut self.hierarchy {
            hierarchy.regions_mut().claim_top(claim.term, &self.me.node);
        }
        self.sharing.publish(cx, system::channel(system::TOP), Value::of(&claim));
    }

    /// The leader of a region, or of the top, has published something. Documents are fetched from the neighbour that
    /// sent the entry, so that not every node asks the leader (H10).
    pub(super) fn on_region_said(&mut self, cx: &mut Cx<'_>, from: &NodeId, origin: &NodeId, meaning: &Meaning) {
        if let (Meaning::Top(TopClaim { committed: Some((_, hash)), .. }), None) = (meaning, &self.hierarchy) {
            // The cluster has a top level that this node has not joined yet.
            return self.seek_top(cx, *hash, from);
        }
        let Some(hierarchy) = &mut self.hierarchy else { return };
        match meaning {
            Meaning::Leader(claim) => hierarchy.on_region_leader(&claim.region, claim.term, origin),
            Meaning::Checkpoint(checkpoint) => self.note_checkpoint(checkpoint),
            Meaning::Voters(voters) => hierarchy.regions_mut().voting(voters.clone()),
            Meaning::Top(claim) => {
                hierarchy.regions_mut().claim_top(claim.term, origin);
                if let Some((index, hash)) = claim.committed {
                    let position = Position { index, hash };
                    hierarchy.group_mut(cx, self.region.lead()).learn(cx, &mut self.archive, position, from);
                }
            }
            _ => {}
        }
    }

    /// Publishes the voters of our region after a commit, if this node leads it and they have changed.
    pub(super) fn say_region(&mut self, cx: &mut Cx<'_>, index: Index) {
        let Some(hierarchy) = &mut self.hierarchy else { return };
        let Some(said) = self.region.voters_to_say(index) else { return };
        hierarchy.regions_mut().voting(said.clone());
        self.sharing.publish(cx, system::channel(system::VOTERS), Value::of(&said));
    }

    /// Lets the top's voters follow those of the regions, if this node leads the top (H9).
    pub(super) fn plan_regions(&mut self, cx: &mut Cx<'_>) {
        let Some(hierarchy) = &mut self.hierarchy else { return };
        let (sharing, sessions) = (&self.sharing, &self.sessions);
        let is_unreachable =
            |node: &NodeId| sharing.life_of(node) == Some(Liveness::Alive) && sessions.link_of(node).is_none();
        hierarchy.yield_if_unreachable(cx, is_unreachable);
        if hierarchy.group().is_leader() {
            let wanted = hierarchy.regions().wanted(&hierarchy.group().voters());
            hierarchy.group_mut(cx, self.region.lead()).plan_regions(cx, &wanted);
        }
    }

    /// Gives a new top level everything that the leaders of regions have published.
    pub(super) fn tell_top(&mut self, cx: &mut Cx<'_>) {
        let said: Vec<(NodeId, Meaning)> = self
            .sharing
            .replica()
            .iter()
            .filter(|(key, _)| {
                [system::LEADER, system::CHECKPOINT, system::VOTERS, system::TOP].contains(&key.channel.as_str())
            })
            .filter_map(|(key, entry)| Some((key.origin.clone(), system::understand(key.channel, &entry.value).ok()?)))
            .collect();
        for (origin, meaning) in said {
            let from = self.within_reach(cx, origin.clone());
            self.on_region_said(cx, &from, &origin, &meaning);
        }
    }

    /// All regions, and whether each one is lost: so many of its voters are dead that nobody leads it, and so nobody there
    /// judges alarms.
    pub(super) fn regions_lost(&self) -> BTreeMap<RegionId, bool> {
        let home = &self.params.region;
        let Some(hierarchy) = &self.hierarchy else { return BTreeMap::from([(home.clone(), false)]) };
        let is_lost = |region: &RegionId, voters: &BTreeSet<Voter>| {
            let voters = hierarchy.regions().voters(region).unwrap_or(voters);
            let lives = || voters.iter().filter_map(|voter| self.sharing.life_of(&voter.node));
            let gone = lives().filter(|life| matches!(life, Liveness::Dead | Liveness::Left)).count();
            // Whoever was stopped in order is not lost.
            region != home && 2 * gone >= voters.len() && lives().any(|life| life == Liveness::Dead)
        };
        let present = hierarchy.group().voters();
        present.regions().iter().map(|(region, voters)| (region.clone(), is_lost(region, voters))).collect()
    }

    /// The leader of the top, as far as this node knows.
    pub(super) fn top_leader(&self) -> Option<&NodeId> {
        let hierarchy = self.hierarchy.as_ref()?;
        let claimed = || hierarchy.regions().top_leader().filter(|_| !hierarchy.group().is_voter());
        hierarchy.group().leader().or_else(claimed)
    }
}
