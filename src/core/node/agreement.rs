//! Passes messages and facts between the region's group, the archive and the links.

use crate::cluster::archive::Archive;
use crate::cluster::consensus::Group;
use crate::cluster::{archive, consensus};
use crate::data::ledger::document::Document;
use crate::data::system::CheckpointRef;
use crate::interface::cx::Cx;
use crate::interface::event::{RefusedCommand, Reply};
use crate::interface::hard_state::Position;
use crate::interface::message::content::Content;
use crate::interface::message::{AgreementMessage, ContentMessage};
use crate::interface::notice::Notice;
use crate::interface::work::Done;
use crate::node::Node;
use crate::node::alarms::queries::alarms_for_next_document;
use crate::node::news::Outbox;
use crate::node::region::TopLevel;
use crate::node::topology::topology;
use sensorctl_values::id::{GroupId, Hash, LinkId, NodeId};

impl Node {
    fn top_level(&self) -> TopLevel {
        match self.hierarchy {
            Some(_) => TopLevel::Present,
            None if self.clients.want_top() => TopLevel::Wanted,
            None => TopLevel::None,
        }
    }

    /// Hands a message to its group, if it comes from the node that it names.
    #[inline(never)]
    pub(super) fn on_agreement_message(&mut self, cx: &mut Cx<'_>, link: LinkId, message: AgreementMessage) {
        let Some(sender) = self.topology().sender_on(link) else { return };
        let is_ours = match message.group() {
            GroupId::Top => true,
            GroupId::Region(region) => *region == self.params.region,
        };
        if !is_ours || !message.is_from(&sender) {
            let why = format!("{} from {} is not of its group or not its own", message.type_name(), sender.node);
            return cx.notice(Notice::Rejected { link, why });
        }

        match message.group() {
            GroupId::Top => self.on_top_message(cx, &sender, message),
            GroupId::Region(_) => {
                if let Some(group) = self.region.group_mut() {
                    deliver_to_group(cx, group, &mut self.archive, message);
                }
            }
        }
    }

    #[inline(never)]
    pub(super) fn on_group_fact(&mut self, cx: &mut Cx<'_>, fact: consensus::Fact) {
        match fact {
            consensus::Fact::Send { to, message } => self.send_or_dial(cx, &to, message),
            consensus::Fact::Ask { to, message } => {
                for node in &to {
                    self.send_or_dial(cx, node, message.clone());
                }
            }
            consensus::Fact::Fetch { content, hash, from } => self.fetch_for_group(cx, content, hash, from),
            consensus::Fact::FetchRules { hash, from } => {
                let from = self.topology().linked_or_any_peer(cx, from);
                self.archive.fetch_rules(cx, hash, from);
            }
            consensus::Fact::WantCheckpoint => self.make_checkpoint(cx),
            consensus::Fact::Committed { position, document } => self.on_committed(cx, position, &document),
            consensus::Fact::LeadershipChanged => self.on_leadership_changed(cx),
            consensus::Fact::ReadReady { request, latest } => cx.reply(request, Reply::Latest { latest }),
            consensus::Fact::ReadFailed { request } => cx.refuse(request, RefusedCommand::Deposed),
        }
    }

    fn fetch_for_group(&mut self, cx: &mut Cx<'_>, content: Content, hash: Hash, from: NodeId) {
        let is_proposed = self.region.group().is_some_and(|group| group.awaits_proposed_body(&hash, &from));

        // New checkpoints may come faster than a slow link carries them. When the present body has arrived, the group
        // asks for the newest, which then comes as a difference. But the leader may need this voter for its proposal, so
        // that waits for no other peer: the slow link may be that peer's own.
        let is_held_back = self.archive.slow_bodies().any(|(_, source)| !is_proposed || *source == from);
        if content == Content::Body && is_held_back {
            return;
        }

        let from = self.topology().linked_or_any_peer(cx, from);
        if is_proposed {
            self.archive.redirect_slow_body(cx.now.mono, hash, &from);
        }
        let current = self.region.group().map(Group::newest);
        self.archive.fetch(cx, content, hash, current, from);
    }

    /// Sends a message of the group. If there is no link, as to a node that is about to become a voter, makes one.
    fn send_or_dial(&mut self, cx: &mut Cx<'_>, to: &NodeId, message: AgreementMessage) {
        let message = self.archive.shortened(&self.me.node, to, message.into());
        if self.sessions.link_of(to).is_none() {
            self.replication.gossip.want(cx.now.mono, to);
        }
        if let Some(link) = self.topology().any_link_of(to) {
            cx.send(link, message);
        }
    }

    #[inline(never)]
    pub(super) fn on_archive_fact(&mut self, cx: &mut Cx<'_>, fact: archive::Fact) {
        match fact {
            archive::Fact::Forked { group, ours, theirs } => {
                let lead = self.region.lead();
                let group = match &group {
                    GroupId::Region(_) => self.region.group_mut().filter(|own| *own.id() == group),
                    GroupId::Top => self.hierarchy.as_mut().map(|hierarchy| hierarchy.group_mut(cx, lead)),
                };
                if let Some(group) = group {
                    group.on_forked(cx, ours, theirs);
                }
            }
            archive::Fact::Send { to, message } => self.send_content(cx, &to, message),
            archive::Fact::Arrived { content, hash, from } => self.on_content_arrived(cx, content, hash, &from),
        }
    }

    /// A document or body has been fetched. Continues everything that may have waited for it.
    fn on_content_arrived(&mut self, cx: &mut Cx<'_>, content: Content, hash: Hash, from: &NodeId) {
        if content == Content::Document {
            self.joining.on_maybe_genesis(cx, topology!(self), &mut self.archive, hash);
            self.resume_proposal(cx, hash);
        }

        if let Some(group) = self.region.group_mut() {
            group.on_content(cx, &mut self.archive, from);
        }
        if let Some(hierarchy) = &mut self.hierarchy {
            hierarchy.group_mut(cx, self.region.lead()).on_content(cx, &mut self.archive, from);
        }
        self.joining.resume_group_joins(cx, topology!(self), &mut self.archive, from);

        let records = self.archive.fill_gaps(cx, from);
        if !records.is_empty() {
            cx.write(records);
        }
    }

    /// A document has come. Hands the group the proposal that waited for it, if there is one.
    fn resume_proposal(&mut self, cx: &mut Cx<'_>, hash: Hash) {
        let Some(propose) = self.archive.take_proposal(hash) else { return };
        let lead = self.region.lead();
        let group = match &propose.group {
            GroupId::Region(_) => self.region.group_mut(),
            GroupId::Top => self.hierarchy.as_mut().map(|hierarchy| hierarchy.group_mut(cx, lead)),
        };
        if let Some(group) = group {
            group.on_checkpoint_propose(cx, &mut self.archive, &propose);
        }
    }

    /// Sends a document or body, or a request for one, through a relay if there is no link.
    fn send_content(&mut self, cx: &mut Cx<'_>, to: &NodeId, message: ContentMessage) {
        // Send the genesis on the link of the joining node, even if a link to another node of the same name is in use
        // (T7).
        let is_genesis =
            matches!(&message, ContentMessage::CheckpointBody(chunk) if Some(chunk.hash) == self.cluster());
        let joining = is_genesis.then(|| self.sessions.known_link_of(to)).flatten();

        if let Some(link) = joining.or_else(|| self.topology().any_link_of(to)) {
            cx.send(link, message);
        } else if let Some(hierarchy) = &mut self.hierarchy {
            let sessions = &self.sessions;
            hierarchy.send_content(to, message, &|node| sessions.link_of(node).is_some());
        }
    }

    fn make_checkpoint(&mut self, cx: &mut Cx<'_>) {
        let top = self.top_level();
        let rules = self.rule_state.rules_for_document(topology!(self), &self.archive, false);
        self.pace.on_checkpoint_begun(top);
        let stops = self.stops_for_next_document();
        self.region.make_checkpoint(cx, &mut self.replication, top, rules, stops);
    }

    #[inline(never)]
    pub(super) fn on_computed(&mut self, cx: &mut Cx<'_>, done: Done) {
        match done {
            Done::Checkpoint(made) => {
                let top = self.top_level();
                let alarms = alarms_for_next_document(self.topology(), &self.alerting);
                if self.region.on_checkpoint_made(cx, made, &mut self.replication, &mut self.archive, top, alarms) {
                    self.make_checkpoint(cx);
                }
            }
            Done::Body { hash, body } => {
                let is_sound = body.is_ok();
                self.archive.on_body_made(cx, hash, body, &self.sessions.peers());

                // Writes may wait for this body, if it is that of the newest checkpoint.
                if is_sound && let Some(document) = self.region.committed_with(&self.archive, hash) {
                    self.clients.find_own_writes(cx, &mut self.archive, &self.me.node, &document);
                }
            }
            Done::Compared { base, hash, difference } => self.archive.on_compared(base, hash, difference),
            Done::Sealed { sealed } => self.on_sealed(cx, sealed),
            Done::Evaluation(evaluation) => self.on_evaluated(cx, evaluation),
            Done::Found { held: Ok(held) } => {
                self.clients.on_checkpointed(cx, held, self.replication.last_stamp());

                // Writes that are missing from this checkpoint need another checkpoint.
                if self.clients.want_checkpoint() {
                    self.pace.request_checkpoint(cx, &mut self.region, &mut self.replication);
                }
            }
            Done::Found { held: Err(_) } => {}
        }
    }

    fn on_committed(&mut self, cx: &mut Cx<'_>, position: Position, document: &Document) {
        self.ledgers.on_committed(cx, topology!(self), &mut self.archive, &self.region.id(), position, document);
        self.sessions.on_committed();
        self.region.note_committed_voters();
        self.replication.flush_own_early(cx);
        self.pin_voters(cx.now.wall);

        self.clients.find_own_writes(cx, &mut self.archive, &self.me.node, document);
        self.answer_voting(cx);
        self.joining.join_top_if_created(cx, topology!(self), &mut self.archive, document);
        self.replication.republish_self(cx, self.region.part());

        self.rule_state.use_rules_of(topology!(self), &self.archive, document);
        self.tick_alarms(cx);

        if self.is_leader() {
            if let Some(interval) = self.pace.next_interval(self.topology(), self.rule_state.fusion())
                && let Some(group) = self.region.group_mut()
            {
                group.checkpoint_within(interval);
            }

            let region = self.params.region.clone();
            let header = document.header();
            let taken_at = header.taken_at.time;
            let counts = header.counts;
            let Position { index, hash } = position;
            let observers = Some(self.region.observers_alive(&self.replication, cx.now.mono));
            let checkpoint = CheckpointRef { region, index, hash, taken_at, counts, observers };
            self.announce(cx, checkpoint, document);
            self.publish_voters(cx, position.index);
        }
    }

    fn on_leadership_changed(&mut self, cx: &mut Cx<'_>) {
        let newest_document = self.group().map(|group| group.accepted().header().taken_at.time.wall());
        self.alerting.on_leadership_changed(newest_document.unwrap_or_default(), cx.now.wall);
        self.tick_rules(cx);
        self.reports.outbox = Outbox::default();
        self.region.on_leadership_changed(cx.now.mono);
        self.publish_leader(cx);
        if !self.is_leader() {
            self.answer_voting(cx);
            return self.clients.abort_growing(cx);
        }
        self.pin_voters(cx.now.wall);
    }

    /// Replies to completed voter-change requests.
    fn answer_voting(&mut self, cx: &mut Cx<'_>) {
        if let Some(group) = self.region.group() {
            self.clients.answer_voting(cx, group);
        }
    }

    /// A gateway of our region has published a committed checkpoint.
    pub(super) fn on_checkpoint_ref(&mut self, cx: &mut Cx<'_>, from: &NodeId, checkpoint: &CheckpointRef) {
        if checkpoint.region != self.params.region {
            return;
        }
        let position = Position { index: checkpoint.index, hash: checkpoint.hash };
        if let Some(group) = self.region.group_mut() {
            group.learn(cx, &mut self.archive, position, from);
        }
    }

    pub(super) fn plan_voters(&mut self, cx: &mut Cx<'_>) {
        let roster = self.access.roster();
        self.region.set_non_voters(roster.outposts().chain(roster.removed_names()).cloned().collect());
        self.region.plan_voters(cx, &self.replication);
        self.publish_leader(cx);
        self.plan_regions(cx);
    }
}

/// Hands a message to a group. A proposal waits until its document is complete.
pub(super) fn deliver_to_group(cx: &mut Cx<'_>, group: &mut Group, archive: &mut Archive, message: AgreementMessage) {
    if let Some(message) = archive.completed(cx, message) {
        group.on_message(cx, archive, &message);
    }
}
