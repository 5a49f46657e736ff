//! Passes messages and facts between the top level and the other parts: what crosses regions, and what the leaders of
//! regions publish.

use crate::cluster::consensus::Group;
use crate::cluster::hierarchy::Hierarchy;
use crate::cluster::{consensus, hierarchy};
use crate::data::ledger::document::Document;
use crate::data::state::entry::Value;
use crate::data::system;
use crate::data::system::{CheckpointRef, Outline, SystemValue, TopClaim};
use crate::interface::cx::Cx;
use crate::interface::event::{RefusedCommand, Reply};
use crate::interface::hard_state::Position;
use crate::interface::message::relay::Carried;
use crate::interface::message::{AgreementMessage, RelayMessage};
use crate::interface::view::Liveness;
use crate::node::agreement::deliver_to_group;
use crate::node::replication::Replication;
use crate::node::topology::topology;
use crate::node::{Node, quiet};
use sensorctl_values::id::{GroupId, Hash, Index, LinkId, NodeId, Voter};

impl Node {
    /// A message of the top group came on a direct link from its sender.
    pub(super) fn on_top_message(&mut self, cx: &mut Cx<'_>, sender: &Voter, message: AgreementMessage) {
        let Some(hierarchy) = &mut self.hierarchy else { return };
        hierarchy.asked_directly(&sender.node, &message);
        self.deliver_to_top(cx, &sender.node, message);
    }

    /// Hands a message to the top group. `sender` is its relay or its author.
    fn deliver_to_top(&mut self, cx: &mut Cx<'_>, sender: &NodeId, message: AgreementMessage) {
        let Some(term) = self.top().map(|top| top.hard().term) else { return };
        let is_of_leader = match &message {
            AgreementMessage::Heartbeat(heartbeat) => heartbeat.term >= term,
            AgreementMessage::CheckpointPropose(propose) => propose.term >= term,
            _ => false,
        };

        if is_of_leader && let AgreementMessage::CheckpointPropose(propose) = &message {
            quiet::fetch_proposed(cx, topology!(self), &mut self.archive, sender, propose);
        }

        let Some(hierarchy) = &mut self.hierarchy else { return };
        let top = hierarchy.group_mut(cx, self.region.lead());
        deliver_to_group(cx, top, &mut self.archive, message);
        if is_of_leader {
            self.tick_top(cx);
        }
    }

    #[inline(never)]
    pub(super) fn on_relay_message(&mut self, cx: &mut Cx<'_>, link: LinkId, message: RelayMessage) {
        let Some(sender) = self.topology().sender_on(link) else { return };
        let Some(hierarchy) = &mut self.hierarchy else { return };
        match message {
            RelayMessage::Relay(relay) => {
                match hierarchy.on_relay(cx.now.mono, &sender, &relay, &|node| self.sessions.link_of(node).is_some()) {
                    Some(Carried::Agreement(message)) => self.deliver_to_top(cx, &sender.node, *message),
                    Some(Carried::Content(message)) => {
                        self.archive.on_message(cx, &relay.asker, *message, &self.sessions.peers());
                    }
                    None => {}
                }
            }
            RelayMessage::RelayAnswer(answer) => {
                for answer in hierarchy.on_relay_answer(cx.now.mono, &sender, answer) {
                    match answer {
                        Carried::Agreement(message) => self.deliver_to_top(cx, &sender.node, *message),
                        Carried::Content(message) => {
                            self.archive.on_relayed_answer(cx, *message, &self.sessions.peers())
                        }
                    }
                }
            }
        }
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
                    Some(link) => {
                        cx.send(link, quiet::shortened_for_top(topology!(self), &mut self.archive, &to, message))
                    }
                    None => self.replication.gossip.want(cx.now.mono, &to),
                },
                hierarchy::Fact::Group(fact) => self.on_top_fact(cx, fact),
            }
        }
        any
    }

    /// Records the checkpoint of a region that has not joined the top level yet, and so announces it to all gateways.
    fn note_checkpoint(&mut self, checkpoint: &CheckpointRef) {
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
                let current = self.hierarchy.as_ref().map(|hierarchy| hierarchy.group().newest());
                self.archive.fetch(cx, content, hash, current, from);
            }
            consensus::Fact::FetchRules { hash, from } => self.fetch_top_rules(cx, hash, from),
            consensus::Fact::WantCheckpoint => self.propose_global(cx),
            consensus::Fact::Committed { position, document } => self.on_global_committed(cx, position, &document),
            consensus::Fact::LeadershipChanged => self.on_top_leadership(cx),
            consensus::Fact::ReadReady { request, latest } => cx.reply(request, Reply::Latest { latest }),
            consensus::Fact::ReadFailed { request } => cx.refuse(request, RefusedCommand::Deposed),
        }
    }

    /// Fetches the rules of a global document. Without a link to the proposer, they come through our region's leader,
    /// which has relayed the proposal and fetches them too (N5).
    fn fetch_top_rules(&mut self, cx: &mut Cx<'_>, hash: Hash, from: NodeId) {
        let is_linked = |node: &NodeId| self.sessions.link_of(node).is_some();
        let leader = self.region.group().and_then(Group::leader);
        match leader.filter(|leader| is_linked(leader) && !is_linked(&from)) {
            Some(leader) => self.archive.fetch_rules_through(cx, hash, leader.clone(), from),
            None => self.archive.fetch_rules(cx, hash, from),
        }
    }

    fn on_global_committed(&mut self, cx: &mut Cx<'_>, position: Position, document: &Document) {
        self.ledgers.on_committed(cx, topology!(self), &mut self.archive, &GroupId::Top, position, document);
        self.sessions.on_committed();
        if let Some(hierarchy) = &mut self.hierarchy {
            hierarchy.regions_mut().settle_by(|region| document.header().has_region(region));
        }
        self.tick_metering(cx);
        if let Some(hierarchy) = &mut self.hierarchy {
            publish_top(cx, &self.me.node, hierarchy, &mut self.replication);
        }
        self.follow_epochs(cx);
        self.answer_regions(cx);
        self.joining.join_region(cx, topology!(self), &mut self.archive);
        self.rule_state.note_rules(&self.archive, document);
        self.tick_rules(cx);
    }

    fn on_top_leadership(&mut self, cx: &mut Cx<'_>) {
        let Some(hierarchy) = &mut self.hierarchy else { return };
        if !hierarchy.group().is_leader() {
            hierarchy.regions_mut().give_up();
        }
        self.reports.on_top_leadership_changed();
        publish_top(cx, &self.me.node, hierarchy, &mut self.replication);
        self.tick_top(cx);
        self.pin_voters(cx.now.wall);
        self.answer_regions(cx);
        self.tick_rules(cx);
    }

    /// Answers the requests for regions and for a top level that are done.
    fn answer_regions(&mut self, cx: &mut Cx<'_>) {
        if let Some(hierarchy) = &self.hierarchy {
            self.clients.answer_regions(cx, hierarchy.group());
        }
    }

    /// The leader of a region, or of the top, has published something. Documents are fetched from the neighbour that
    /// sent the entry, so that not every node asks the leader (H10).
    pub(super) fn on_region_entry(
        &mut self,
        cx: &mut Cx<'_>,
        from: &NodeId,
        origin: &NodeId,
        system_value: &SystemValue,
    ) {
        if self.hierarchy.is_none()
            && let SystemValue::Top(TopClaim { committed: Some((_, hash)), .. }) = system_value
        {
            // The cluster has a top level that this node has not joined yet.
            self.joining.join_top(cx, topology!(self), &mut self.archive, *hash, from);
            return;
        }

        let Some(hierarchy) = &mut self.hierarchy else { return };
        match system_value {
            SystemValue::Leader(claim) => self.on_leader_claim(cx, origin, claim),
            // This checkpoint is announced only within its own region (H13).
            SystemValue::Checkpoint(checkpoint) if checkpoint.region == self.params.region => {}
            SystemValue::Checkpoint(checkpoint) => self.note_checkpoint(checkpoint),
            SystemValue::Voters(voters) => hierarchy.regions_mut().voting(voters.clone()),
            SystemValue::Top(claim) => {
                hierarchy.regions_mut().claim_top(claim.term, origin);
                self.quiet.on_top_claim(claim);
                if let Some(position) = quiet::checkpoint_to_fetch(self.topology(), claim)
                    && let Some(hierarchy) = &mut self.hierarchy
                {
                    hierarchy.group_mut(cx, self.region.lead()).learn(cx, &mut self.archive, position, from);
                }
                self.tick_top(cx);
            }
            _ => {}
        }
    }

    /// Publishes the voters of our region after a commit, if this node leads it and they have changed.
    pub(super) fn publish_voters(&mut self, cx: &mut Cx<'_>, index: Index) {
        let Some(hierarchy) = &mut self.hierarchy else { return };
        let Some(announced) = self.region.voters_to_publish(index) else { return };
        hierarchy.regions_mut().voting(announced.clone());
        self.replication.publish(cx, system::channel(system::VOTERS), Value::of(&announced));
    }

    /// Lets the top's voters follow those of the regions, if this node leads the top (H9).
    pub(super) fn plan_regions(&mut self, cx: &mut Cx<'_>) {
        let Some(hierarchy) = &mut self.hierarchy else { return };
        hierarchy.yield_if_unreachable(cx, |node| {
            self.replication.liveness_of(node) == Some(Liveness::Alive) && self.sessions.link_of(node).is_none()
        });

        if hierarchy.group().is_leader() {
            let (voting, metered) = hierarchy.regions().planned(hierarchy.group().newest().header(), |region| {
                self.access.roster().may_vote(region, self.params.initial_voters.contains_key(region))
            });
            let top = hierarchy.group_mut(cx, self.region.lead());
            top.plan_regions(cx, &voting, |node| {
                *node != self.me.node
                    && matches!(self.replication.liveness_of(node), Some(Liveness::Dead | Liveness::Left))
            });
            top.plan_metered(cx, metered);
        }
    }

    /// Gives a new top level everything that the leaders of regions have published.
    pub(super) fn replay_region_entries(&mut self, cx: &mut Cx<'_>) {
        let announced: Vec<(NodeId, SystemValue)> = self
            .replication
            .replica()
            .iter()
            .filter(|(key, _)| {
                [system::LEADER, system::CHECKPOINT, system::VOTERS, system::TOP].contains(&key.channel.as_str())
            })
            .filter_map(|(key, entry)| Some((key.origin.clone(), system::understand(key.channel, &entry.value).ok()?)))
            .collect();

        for (origin, system_value) in announced {
            let from = self.topology().linked_or_any_peer(cx, origin.clone());
            self.on_region_entry(cx, &from, &origin, &system_value);
        }
        self.tick_metering(cx);
        // The top learns of the region's checkpoints from the next one on (H13).
        if let Some(group) = self.region.group_mut() {
            group.checkpoint_now(cx);
        }
    }
}

/// If this node leads the top, or has stepped down in the present term, publishes that, and the newest committed global
/// checkpoint.
fn publish_top(cx: &mut Cx<'_>, me: &NodeId, hierarchy: &mut Hierarchy, replication: &mut Replication) {
    let group = hierarchy.group();
    let has_led =
        hierarchy.regions().top_claim().is_some_and(|claim| claim.node == *me && claim.term == group.hard().term);
    if !group.is_leader() && !has_led {
        return;
    }
    let committed = group.hard().committed.map(|position| (position.index, position.hash));
    let outline = group.committed().map(|document| Box::new(Outline::of(document)));
    let claim = TopClaim { term: group.hard().term, committed, outline, resigned: !group.is_leader() };
    hierarchy.regions_mut().claim_top(claim.term, me);
    replication.publish(cx, system::channel(system::TOP), Value::of(&claim));
}
