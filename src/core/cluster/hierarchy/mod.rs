//! The top level: the voters of all regions agree on global checkpoints (rules H1 to H11 of the protocol page).
//!
//! It uses the same [`Group`] as a region. This module adds the cross-region parts: which node may campaign, routing of
//! requests and responses, and the state of all regions. A region's leader relays requests. A stale or dead relay can
//! delay a response but never change it.
//!
//! Invariant: each message that reaches the group comes from the voter, leader or candidate that it names.
//!
//! Source: majorities of groups, each by its own majority, as in ZooKeeper's hierarchical quorums.

mod regions;
mod relay;

pub(crate) use regions::total;
pub use regions::{Claim, Regions};

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::consensus;
use crate::cluster::consensus::Group;
use crate::data::ledger::document::Document;
use crate::interface::cx::Cx;
use crate::interface::hard_state::HardState;
use crate::interface::message::relay::{Carried, Relay, RelayAnswer};
use crate::interface::message::{AgreementMessage, ContentMessage, Message, RelayMessage};
use crate::interface::params::ConsensusParams;
use sensorctl_values::id::{GroupId, NodeId, RegionId, Term, Voter};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecMap;

use relay::Relays;

/// Election delay of regions that were added later. Long enough for a founding region to elect a new leader, and for
/// that leader to win the top-level election.
const LATER_REGION_DELAY: Duration = Duration::from_secs(10);
/// Among many regions, each campaigns this much later than the one before it.
const RANK_DELAY: Duration = Duration::from_millis(200);

/// Something that the node has to do for the top level.
#[derive(Clone, Debug, PartialEq)]
pub enum Fact {
    /// Send this on the direct link to that node.
    Send { to: NodeId, message: Message },
    /// Something that the group needs, except messages.
    Group(consensus::Fact),
}

/// Whether this node leads its region, which decides whether it may lead the top (H1).
#[derive(Clone, Copy, Debug)]
pub struct Lead {
    /// True if it does.
    pub leads: bool,
    /// The term of its region.
    pub term: Term,
}

/// Request kinds. A response takes the return path of the latest request of its kind: a vote may wait for the disk
/// while a later heartbeat comes through another relay, which expects no vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RequestKind {
    Heartbeat,
    Election,
    Proposal,
    Content,
}

/// The return path to a requester.
#[derive(Clone, Debug)]
struct ReturnPath {
    /// The relay, which may be this node.
    via: NodeId,
    /// The requester's sequence number.
    seq: u64,
}

/// The state of our requests to another region.
#[derive(Clone, Debug, Default)]
struct Route {
    /// Requests sent since the region last responded.
    unanswered: u32,
}

/// After this many unanswered requests, another voter of the region relays (H8). Otherwise one hung relay would silence
/// a region whose majority is well.
const UNANSWERED_MAX: u32 = 4;
/// After this many unanswered requests to a region to which it has no link, a leader from a later-added region steps
/// down (H11).
const UNANSWERED_LEADING_MAX: u32 = 20;
/// Maximum number of stored return paths. Only region leaders send requests, and few at a time.
const RETURN_PATHS_MAX: usize = 256;

/// One node's part in the top level.
#[derive(Clone, Debug)]
pub struct Hierarchy {
    me: Voter,
    region: RegionId,
    /// Our region's term, which responses carry (H2).
    region_term: Term,
    /// True if our region was added to a closed cluster (H11).
    is_later: bool,
    group: Group,
    relays: Relays,
    regions: Regions,
    routes: VecMap<RegionId, Route>,
    return_paths: VecMap<(NodeId, RequestKind), ReturnPath>,
    seq: u64,
    facts: Vec<Fact>,
}

impl Hierarchy {
    /// Continues from the state on disk; see [`Group::recover`].
    pub(crate) fn recover(
        cx: &mut Cx<'_>,
        me: Voter,
        region: RegionId,
        params: ConsensusParams,
        hard: HardState,
        accepted: Document,
        committed: Option<Document>,
    ) -> Self {
        let group = Group::recover(cx, GroupId::Top, me, params, hard, accepted, committed);
        Self::around(region, group)
    }

    /// Starts with a group and no requests in flight. A relay may lose those at any time.
    pub fn around(region: RegionId, group: Group) -> Self {
        Self {
            me: group.me().clone(),
            region,
            region_term: Term(0),
            is_later: false,
            group,
            relays: Relays::default(),
            regions: Regions::default(),
            routes: VecMap::new(),
            return_paths: VecMap::new(),
            seq: 0,
            facts: Vec::new(),
        }
    }

    /// The top group.
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// The top group, mutably. `lead` is applied first (H1).
    pub fn group_mut(&mut self, cx: &mut Cx<'_>, lead: Lead) -> &mut Group {
        self.evaluate(cx, lead);
        &mut self.group
    }

    /// Lets the cluster's first regions campaign before this one, which may be a site that reaches only them (H11).
    pub(crate) fn yield_to_first_regions(&mut self) {
        self.is_later = true;
        self.group.set_election_delay(LATER_REGION_DELAY);
    }

    /// Lets this node campaign later than those of lower ranks (H15). Each candidate needs links to most regions, so if
    /// all campaigned at once, every leader would dial every other.
    pub(crate) fn set_rank(&mut self, rank: Option<usize>) {
        let later = rank.map(|rank| LATER_REGION_DELAY + RANK_DELAY * rank as u32);
        self.group.set_election_delay(later.or(self.is_later.then_some(LATER_REGION_DELAY)).unwrap_or_default());
    }

    /// Steps down if this leader belongs to a later-added region, another region does not respond, and `is_unreachable`
    /// returns true for that region's running leader. A founding region wins the next election (H11).
    pub(crate) fn yield_if_unreachable(&mut self, cx: &mut Cx<'_>, is_unreachable: impl Fn(&NodeId) -> bool) {
        // Two later regions may both be behind NAT, and unable to dial each other. A leader in one can keep its quorum,
        // and so would go on leading while the other never gets its heartbeats.
        let silent = self.routes.iter().filter(|(_, route)| route.unanswered >= UNANSWERED_LEADING_MAX);
        let mut leaders = silent.filter_map(|(region, _)| self.regions.leader(region));
        if self.is_later && self.group.is_leader() && leaders.any(|claim| is_unreachable(&claim.node)) {
            // With the old counts, this node would step down again as soon as it was next elected.
            self.routes = VecMap::new();
            self.group.step_down(cx);
        }
    }

    /// Lets this node campaign at the top only while it leads a region that takes part (H1). It may not be a voter of
    /// the top yet. Then it can lead without counting itself (H9).
    fn evaluate(&mut self, cx: &mut Cx<'_>, lead: Lead) {
        self.region_term = lead.term;
        // Only a region's leader is a candidate, since it keeps the links to other regions' leaders. A region that is
        // not among the voters, such as a metered one, only observes.
        let eligible = lead.leads && self.group.newest().header().voters.regions().contains_key(&self.region);
        self.group.set_eligible(cx, eligible);
    }

    /// The state of all regions.
    pub fn regions(&self) -> &Regions {
        &self.regions
    }

    /// The state of all regions, mutably.
    pub(crate) fn regions_mut(&mut self) -> &mut Regions {
        &mut self.regions
    }

    /// Takes the facts since the last call, in order. `reaches` says whether there is a direct link to a node.
    pub fn take_facts(&mut self, cx: &mut Cx<'_>, lead: Lead, reaches: &impl Fn(&NodeId) -> bool) -> Vec<Fact> {
        self.evaluate(cx, lead);
        for fact in self.group.take_facts() {
            match fact {
                consensus::Fact::Send { to, message } => self.answer(to, message.into()),
                consensus::Fact::Ask { to, message } => self.ask(&to, message, reaches),
                other => self.facts.push(Fact::Group(other)),
            }
        }
        std::mem::take(&mut self.facts)
    }

    /// A region has a new leader. If this node leads or campaigns at the top, it asks the voters there again at once,
    /// through the new leader (H8).
    pub(crate) fn on_region_leader(&mut self, region: &RegionId, term: Term, leader: &NodeId) {
        // The voters of our own region are asked directly, so their leader makes no difference.
        if !self.regions.claim(region, term, leader) || *region == self.region {
            return;
        }
        // The count of unanswered requests selects the relay. Back at zero, it selects the new leader.
        self.routes.remove(region);
        let voters = self.group.voters();
        let Some(in_region) = voters.regions().get(region) else { return };
        self.group.remind(|voter| in_region.contains(voter));
    }

    /// There is a new link to a peer. If that one relays for its region, the voters there are asked again at once.
    pub fn on_peer_up(&mut self, peer: &NodeId) {
        let Some(region) = self.home(peer) else { return };
        let voters = self.group.voters();
        let Some(in_region) = voters.regions().get(&region) else { return };
        let own = region == self.region;
        let relays = self.regions.leader(&region).is_none_or(|claim| claim.node == *peer);
        self.group.remind(|voter| if own { voter.node == *peer } else { relays && in_region.contains(voter) });
    }

    /// Number of requests being relayed and of stored return paths.
    pub(crate) fn under_way(&self) -> usize {
        self.relays.len() + self.return_paths.len()
    }

    /// The top level's next deadline.
    pub fn deadline(&self) -> Mono {
        self.group.deadline().min(self.relays.deadline())
    }

    /// Acts on whatever is due.
    pub fn on_deadline(&mut self, cx: &mut Cx<'_>, lead: Lead) {
        self.evaluate(cx, lead);
        if self.group.deadline() <= cx.now.mono {
            self.group.on_deadline(cx);
        }
        self.pass_back_due(cx.now.mono);
    }

    /// Sends back our region's responses whose collection deadline has passed.
    pub fn pass_back_due(&mut self, now: Mono) {
        self.relays.on_deadline(now);
        self.relay_response();
    }

    /// A request arrived directly from the requester. The response uses the same link.
    pub(crate) fn asked_directly(&mut self, asker: &NodeId, message: &AgreementMessage) {
        if let Direction::Request(question, _) = agreement_direction(message) {
            // The path of an earlier request would send the response to a relay that no longer waits for it.
            self.return_paths.remove(&(asker.clone(), question));
        }
    }

    /// Relays a request, and returns it if this node must respond too. Returns `None` also if the sender is not the
    /// stated requester.
    pub fn on_relay(
        &mut self,
        now: Mono,
        from: &Voter,
        relay: &Relay,
        reaches: &impl Fn(&NodeId) -> bool,
    ) -> Option<Carried> {
        let Direction::Request(question, named) = direction(&relay.message) else { return None };
        // The group trusts the names in a message, so a node must not ask in another's name. A voter that gets the
        // request from a relay can only check that the names in it agree.
        let is_from_asker = from.node == relay.asker;
        let names_another = named.is_some_and(|named| *named != relay.asker);
        let is_forged = names_another || (is_from_asker && !relay.message.is_from(from));
        if is_forged || relay.asker == self.me.node {
            return None;
        }

        let is_addressed = relay.to.contains(&self.me.node);
        // Only the node that the requester has chosen relays, so a request cannot circle. It goes to the voters that it
        // names, since our own list may be stale (H7). Those without a link are left out, or the responses of the
        // others would wait for them.
        if is_from_asker {
            let others = relay.to.iter().filter(|to| **to != self.me.node && reaches(to));
            let others: Vec<NodeId> = others.cloned().collect();
            for to in &others {
                let message = RelayMessage::Relay(Relay { to: vec![to.clone()], ..relay.clone() }).into();
                self.facts.push(Fact::Send { to: to.clone(), message });
            }
            let waiting = others.into_iter().chain(is_addressed.then(|| self.me.node.clone()));
            self.relays.on_forwarded(now, &relay.asker, relay.seq, waiting.collect());
        }

        if !is_addressed {
            return None;
        }

        // Any path may be dropped: the response is then sent directly, and the next request stores the path again.
        while self.return_paths.len() >= RETURN_PATHS_MAX {
            self.return_paths.pop_first_if(|_| true);
        }
        let via = if is_from_asker { &self.me.node } else { &from.node };
        self.return_paths.insert((relay.asker.clone(), question), ReturnPath { via: via.clone(), seq: relay.seq });
        Some(relay.message.clone())
    }

    /// Handles responses to a relayed request. Returns those to our own request, and collects the others for their
    /// requester. A voter can respond to a relay only for itself.
    pub fn on_relay_answer(&mut self, now: Mono, from: &Voter, answer: RelayAnswer) -> Vec<Carried> {
        if answer.asker == self.me.node {
            // Any response shows that the route works. The group counts each by its voter, never by the relay (H3).
            self.routes.entry(answer.region).or_default().unanswered = 0;
            return answer.answers;
        }
        let own = answer.answers.into_iter().filter(|message| message.is_from(from));
        for message in own {
            self.relays.gather(now, &answer.asker, answer.seq, &from.node, message);
        }
        self.relay_response();
        Vec::new()
    }

    /// Sends a document or body, or a request for one, to a node without a direct link. Returns false if there is no
    /// relay either.
    pub(crate) fn send_content(
        &mut self,
        to: &NodeId,
        message: ContentMessage,
        reaches: &impl Fn(&NodeId) -> bool,
    ) -> bool {
        match &message {
            ContentMessage::CheckpointFetch(_) => match self.home(to).filter(|region| *region != self.region) {
                Some(region) => self.ask_region(&region, vec![to.clone()], message.into(), reaches),
                None => false,
            },
            // A relay passes on only responses that it waits for, so a body needs the path of its request.
            ContentMessage::CheckpointBody(_) => {
                let was_requested = self.return_paths.contains_key(&(to.clone(), RequestKind::Content));
                if was_requested {
                    self.answer(to.clone(), message.into());
                }
                was_requested
            }
        }
    }

    /// Sends a request to voters: directly in our region, otherwise through their region's leader.
    fn ask(&mut self, to: &[NodeId], message: AgreementMessage, reaches: &impl Fn(&NodeId) -> bool) {
        let mut remote: BTreeMap<RegionId, Vec<NodeId>> = BTreeMap::new();
        for node in to {
            match self.home(node).filter(|region| *region != self.region) {
                Some(region) => remote.entry(region).or_default().push(node.clone()),
                None => self.facts.push(Fact::Send { to: node.clone(), message: message.clone().into() }),
            }
        }
        for (region, to) in remote {
            self.ask_region(&region, to, message.clone().into(), reaches);
        }
    }

    fn ask_region(
        &mut self,
        region: &RegionId,
        to: Vec<NodeId>,
        message: Carried,
        reaches: &impl Fn(&NodeId) -> bool,
    ) -> bool {
        let voters = self.group.voters();
        let route = self.routes.entry(region.clone()).or_default();
        let leader = self.regions.leader(region).map(|claim| &claim.node);

        // The leader of the region relays. If none is known or it is silent, any voter there does, even one that the
        // request is not for, since it may be the only one with a link. Nodes that vote in the region and not at the
        // top yet relay as well.
        let at_top = voters.regions().get(region).into_iter().flatten();
        let in_region = at_top.chain(self.regions.voters(region).into_iter().flatten()).map(|voter| &voter.node);
        let all = leader.into_iter().chain(&to).chain(in_region);
        let mut relays: Vec<&NodeId> = all.filter(|node| reaches(node)).collect();
        // The lists overlap, and a silent relay that appeared twice would get two turns.
        let mut seen = BTreeSet::new();
        relays.retain(|node| seen.insert((*node).clone()));

        let turn = (route.unanswered / UNANSWERED_MAX) as usize;
        // Hand the message to the node even without a link. It then opens one, which the next request can use.
        let unlinked = leader.or(to.first());
        let Some(relay) = relays.get(turn % relays.len().max(1)).copied().or(unlinked).cloned() else { return false };

        route.unanswered = route.unanswered.saturating_add(1);
        self.seq += 1;
        let question = RelayMessage::Relay(Relay { asker: self.me.node.clone(), seq: self.seq, to, message });
        self.facts.push(Fact::Send { to: relay, message: question.into() });
        true
    }

    /// Sends a response along the request's return path.
    fn answer(&mut self, to: NodeId, message: Carried) {
        let back = match direction(&message) {
            Direction::Response(question) => self.return_paths.get(&(to.clone(), question)).cloned(),
            Direction::Request(..) => None,
        };
        match back {
            None => self.facts.push(Fact::Send { to, message: message.into() }),
            Some(back) if back.via == self.me.node => {
                // We relay this request ourselves, so our response is batched with the others.
                self.relays.gather(Mono::ZERO, &to, back.seq, &self.me.node.clone(), message);
                self.relay_response();
            }
            Some(back) => {
                let message = self.answers(to, back.seq, vec![message]);
                self.facts.push(Fact::Send { to: back.via, message });
            }
        }
    }

    /// Sends the collected responses to their requesters.
    fn relay_response(&mut self) {
        for (asker, seq, answers) in self.relays.take_ready() {
            let message = self.answers(asker.clone(), seq, answers);
            self.facts.push(Fact::Send { to: asker, message });
        }
    }

    fn answers(&self, asker: NodeId, seq: u64, answers: Vec<Carried>) -> Message {
        let region = self.region.clone();
        let region_term = self.region_term;
        RelayMessage::RelayAnswer(RelayAnswer { asker, seq, region, region_term, answers }).into()
    }

    /// The region in which a node votes, or will vote soon.
    fn home(&self, node: &NodeId) -> Option<RegionId> {
        let voters = self.group.voters();
        // A voter whose removal is not committed yet still gets heartbeats, and so does one that is about to be added.
        let at_top = voters.region_of(node).or_else(|| self.group.committed()?.header().voters.region_of(node));
        at_top.cloned().or_else(|| self.regions.home(node))
    }
}

/// A message, as a relay sees it.
enum Direction<'a> {
    /// A request, and the requester if the message names it.
    Request(RequestKind, Option<&'a NodeId>),
    /// A response.
    Response(RequestKind),
}

fn direction(message: &Carried) -> Direction<'_> {
    match message {
        Carried::Agreement(message) => agreement_direction(message),
        Carried::Content(message) => match **message {
            ContentMessage::CheckpointFetch(_) => Direction::Request(RequestKind::Content, None),
            ContentMessage::CheckpointBody(_) => Direction::Response(RequestKind::Content),
        },
    }
}

fn agreement_direction(message: &AgreementMessage) -> Direction<'_> {
    match message {
        AgreementMessage::Heartbeat(m) => Direction::Request(RequestKind::Heartbeat, Some(&m.leader)),
        AgreementMessage::ElectionRequest(m) => Direction::Request(RequestKind::Election, Some(&m.candidate.node)),
        AgreementMessage::CheckpointPropose(m) => Direction::Request(RequestKind::Proposal, Some(&m.leader)),
        AgreementMessage::HeartbeatAck(_) => Direction::Response(RequestKind::Heartbeat),
        AgreementMessage::ElectionVote(_) => Direction::Response(RequestKind::Election),
        AgreementMessage::CheckpointAck(_) => Direction::Response(RequestKind::Proposal),
    }
}

#[cfg(test)]
mod tests;
