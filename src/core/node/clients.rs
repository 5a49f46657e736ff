//! Pending client requests: writes awaiting the requested durability, and operator changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::archive::Archive;
use crate::cluster::consensus::Group;
use crate::cluster::session::Sessions;
use crate::data::hlc::Hlc;
use crate::data::ledger::document::Document;
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use crate::interface::event::{Ack, RefusedCommand, Reply};
use crate::interface::message::gossip::Confirm;
use crate::interface::work::Work;
use crate::node::replication::{Replication, Retracted, Stamped};
use sensorctl_values::id::{Channel, Index, NodeId, PersistSeq, RegionId, RequestId};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::{VecMap, VecSet};

/// All peers are asked again to confirm an entry after this time. A peer that got it by repair, or refused it at first
/// as one from the future, confirms only when it is asked.
const CONFIRM_RETRY: Duration = Duration::from_secs(2);

/// Requests that wait for the disk, for peers or for a committed document.
#[derive(Debug)]
pub(super) struct Clients {
    disk: Vec<DiskAck>,
    /// Writes that also wait for the history, each with its reply if the history is all that it still waits for.
    history: BTreeMap<RequestId, Option<Reply>>,
    /// Writes that wait for a flush of the history alone.
    flush: BTreeMap<RequestId, Stamped>,
    peers: BTreeMap<RequestId, PeersAck>,
    confirm_due: Mono,
    /// When all peers were last asked for the confirmations that are missing.
    all_asked: Mono,
    checkpoint: Vec<(RequestId, Stamped)>,
    /// Requests that wait until a committed document says which nodes may vote.
    voting: Vec<Voting>,
    /// Requests that wait until the top has committed a change of a region.
    regions: Vec<(RequestId, RegionId, RegionChange)>,
    /// Requests that wait for a top level.
    growing: Vec<RequestId>,
}

/// What an operator wants the top to do with a region.
#[derive(Clone, Copy, Debug)]
pub(super) enum RegionChange {
    Add,
    Remove,
    BeginEpoch(u64),
}

/// A request that waits for the disk.
#[derive(Debug)]
struct DiskAck {
    write: PersistSeq,
    request: RequestId,
    reply: Reply,
}

/// A write that waits until enough peers hold it.
#[derive(Debug)]
struct PeersAck {
    /// Number of peers.
    wanted: usize,
    stamps: Stamped,
    /// The channels that each peer has confirmed.
    confirmed: BTreeMap<NodeId, BTreeSet<Channel>>,
}

/// A request that takes the vote of a node away, or allows it one.
#[derive(Debug)]
struct Voting {
    request: RequestId,
    node: NodeId,
    /// False if the node is to vote no more.
    may_vote: bool,
    /// The accepted document at the time of the request. Only later ones reflect the change.
    after: Index,
}

impl Voting {
    /// True if the group's committed document fulfils this request.
    fn is_committed_in(&self, group: &Group) -> bool {
        let Some(document) = group.committed() else { return false };
        if document.index_in(group.id()).is_none_or(|index| index <= self.after) {
            return false;
        }

        self.may_vote || document.voters_in(group.id()).is_none_or(|voters| voters.of_node(&self.node).is_none())
    }
}

impl Clients {
    pub(super) fn new() -> Self {
        Self {
            disk: Vec::new(),
            history: BTreeMap::new(),
            flush: BTreeMap::new(),
            peers: BTreeMap::new(),
            confirm_due: Mono::NEVER,
            all_asked: Mono::ZERO,
            checkpoint: Vec::new(),
            voting: Vec::new(),
            regions: Vec::new(),
            growing: Vec::new(),
        }
    }
}

/// The answer to a write with these stamps, which has reached the level `ack`.
pub(super) fn put(stamps: &Stamped, ack: Ack) -> Reply {
    Reply::Put { stamps: stamps.iter().map(|(_, stamp)| *stamp).collect(), ack }
}

impl Clients {
    /// When confirmation requests are next resent.
    pub(super) fn deadline(&self) -> Mono {
        self.confirm_due
    }

    /// Number of requests that wait.
    pub(super) fn len(&self) -> usize {
        let agreed = self.checkpoint.len() + self.voting.len() + self.regions.len() + self.growing.len();
        self.disk.len() + self.flush.len() + self.peers.len() + self.history.values().flatten().count() + agreed
    }

    /// Answers as soon as this write is durable.
    pub(crate) fn await_disk(&mut self, request: RequestId, write: PersistSeq, reply: Reply) {
        self.disk.push(DiskAck { write, request, reply });
    }

    /// Replies `Done` once the command's write is on disk, or refuses a command that has written nothing.
    pub(super) fn await_disk_or_refuse(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        write: Result<PersistSeq, RefusedCommand>,
    ) {
        match write {
            Ok(write) => self.await_disk(request, write, Reply::Done),
            Err(why) => cx.refuse(request, why),
        }
    }

    /// Holds back the answer to a write until [`on_history_durable`](Self::on_history_durable).
    pub(crate) fn await_history(&mut self, request: RequestId) {
        self.history.insert(request, None);
    }

    /// A write's readings are durable in the history, or storing them has failed.
    pub(crate) fn on_history_durable(&mut self, cx: &mut Cx<'_>, request: RequestId, outcome: Result<(), String>) {
        let held = self.history.remove(&request).flatten();
        let Err(why) = outcome else { return held.map_or((), |held| cx.reply(request, held)) };

        let before = self.len();
        self.disk.retain(|ack| ack.request != request);
        self.peers.remove(&request);
        self.checkpoint.retain(|(other, _)| *other != request);
        // A request that is no longer pending was already refused for another reason.
        if held.is_some() || self.len() < before {
            cx.refuse(request, RefusedCommand::NotStored(why));
        }
    }

    /// Holds back the answer to a write until [`on_flushed`](Self::on_flushed).
    pub(super) fn await_flush(&mut self, request: RequestId, stamps: Stamped) {
        self.flush.insert(request, stamps);
    }

    /// A write has reached a level in the history, or has failed.
    pub(super) fn on_flushed(&mut self, cx: &mut Cx<'_>, request: RequestId, outcome: Result<Ack, String>) {
        let Some(stamps) = self.flush.remove(&request) else { return };
        match outcome {
            Ok(ack) => cx.reply(request, put(&stamps, ack)),
            Err(why) => cx.refuse(request, RefusedCommand::NotStored(why)),
        }
    }

    /// Answers a write, or has it wait for the history.
    pub(super) fn acknowledge(&mut self, cx: &mut Cx<'_>, request: RequestId, answer: Reply) {
        match self.history.get_mut(&request) {
            Some(held) => *held = Some(answer),
            None => cx.reply(request, answer),
        }
    }

    /// Answers as soon as `wanted` peers have confirmed all entries of a write.
    pub(crate) fn await_peers(&mut self, now: Mono, request: RequestId, wanted: u32, stamps: Stamped) {
        if self.peers.is_empty() {
            self.all_asked = now;
        }
        self.peers.insert(request, PeersAck { wanted: wanted as usize, stamps, confirmed: BTreeMap::new() });
        self.confirm_due = self.confirm_due.min(now + CONFIRM_RETRY);
    }

    /// Answers as soon as a committed checkpoint contains a write.
    pub(crate) fn await_checkpoint(&mut self, request: RequestId, stamps: Stamped) {
        self.checkpoint.push((request, stamps));
    }

    /// Answers as soon as a committed document after the index `after` says that `node` may vote, or that it does not.
    pub(crate) fn await_voting(&mut self, request: RequestId, node: NodeId, may_vote: bool, after: Index) {
        self.voting.push(Voting { request, node, may_vote, after });
    }

    /// Answers as soon as the top has committed the change.
    pub(crate) fn await_region(&mut self, request: RequestId, region: RegionId, change: RegionChange) {
        self.regions.push((request, region, change));
    }

    /// Answers as soon as the cluster has a top level.
    pub(crate) fn await_top(&mut self, request: RequestId) {
        self.growing.push(request);
    }

    /// True if a request waits for a top level.
    pub(crate) fn want_top(&self) -> bool {
        !self.growing.is_empty()
    }

    /// True if a write waits for a checkpoint.
    pub(crate) fn want_checkpoint(&self) -> bool {
        !self.checkpoint.is_empty()
    }

    /// Own channels that too few peers have confirmed.
    pub(super) fn unconfirmed(&self) -> BTreeSet<Channel> {
        self.peers.values().flat_map(|ack| &ack.stamps).map(|(channel, _)| channel.clone()).collect()
    }

    /// Asks all peers again to confirm entries that too few of them have confirmed, if that is due.
    pub(super) fn retry_confirmation(&mut self, cx: &mut Cx<'_>, sessions: &Sessions, replication: &mut Replication) {
        if self.confirm_due > cx.now.mono {
            return;
        }
        let channels = self.unconfirmed();
        if channels.is_empty() {
            self.confirm_due = Mono::NEVER;
            return;
        }

        self.confirm_due = cx.now.mono + CONFIRM_RETRY;
        let now = cx.now.mono;
        // A peer behind a congested link is not asked again, since the first request is still on its way.
        let (delayed, asked): (Vec<NodeId>, Vec<NodeId>) =
            sessions.peers().into_iter().partition(|peer| cx.congestion.delays(now, peer, self.all_asked));
        if delayed.is_empty() {
            self.all_asked = now;
        }
        for link in asked.iter().filter_map(|peer| sessions.link_of(peer)) {
            replication.confirm_with(cx, link, &channels);
        }
    }

    /// If writes wait for a checkpoint, searches a committed one for the entries of this node.
    pub(super) fn find_own_writes(&self, cx: &mut Cx<'_>, archive: &mut Archive, me: &NodeId, document: &Document) {
        if !self.want_checkpoint() {
            return;
        }
        let body = document.header().body.and_then(|hash| archive.body_or_load(cx, &hash));
        if let Some(body) = body.cloned() {
            let origin = me.clone();
            cx.fx.push(Effect::Compute { work: Work::Find { body, origin } });
        }
    }

    /// A write is durable: answers the requests that waited for it.
    pub(super) fn on_persisted(&mut self, cx: &mut Cx<'_>) {
        let done: Vec<DiskAck> = self.disk.extract_if(.., |ack| cx.writes.is_durable(ack.write)).collect();
        for ack in done {
            self.acknowledge(cx, ack.request, ack.reply);
        }
    }

    /// A neighbour has confirmed that it holds entries of ours.
    pub(crate) fn on_confirm(&mut self, cx: &mut Cx<'_>, from: &NodeId, confirm: &Confirm) {
        let mut done = Vec::new();
        for (request, ack) in &mut self.peers {
            for (channel, stamp) in &confirm.entries {
                // A newer entry of the channel counts as well.
                if ack.stamps.iter().any(|(requested, at)| requested == channel && stamp >= at) {
                    ack.confirmed.entry(from.clone()).or_default().insert(channel.clone());
                }
            }
            let channels: VecSet<&Channel> = ack.stamps.iter().map(|(channel, _)| channel).collect();
            if ack.confirmed.values().filter(|held| held.len() == channels.len()).count() >= ack.wanted {
                done.push(*request);
            }
        }

        for request in done {
            if let Some(ack) = self.peers.remove(&request) {
                self.acknowledge(cx, request, put(&ack.stamps, Ack::Peers(ack.wanted as u32)));
            }
        }
    }

    /// A committed checkpoint contains the entries `held` of this node: answers the writes that they cover. `last` is
    /// the newest stamp of this node.
    pub(crate) fn on_checkpointed(&mut self, cx: &mut Cx<'_>, held: Stamped, last: Hlc) {
        // Entries with later stamps were written while our clock was ahead. They cover nothing that was written since.
        let held: VecMap<Channel, Hlc> = held.into_iter().filter(|(_, stamp)| *stamp <= last).collect();
        let covered = self.checkpoint.extract_if(.., |(_, stamps)| {
            stamps.iter().all(|(channel, stamp)| held.get(channel).is_some_and(|held| held >= stamp))
        });

        for (request, stamps) in covered.collect::<Vec<_>>() {
            self.acknowledge(cx, request, put(&stamps, Ack::Checkpoint));
        }
    }

    /// Fails the writes whose entries were retracted. These get new, lower stamps, so the old ones will never be
    /// confirmed. The same applies to entries that they had replaced.
    pub(crate) fn on_retracted(&mut self, cx: &mut Cx<'_>, taken: &Retracted) {
        let replaced = taken.channels();
        let is_retracted =
            |stamps: &Stamped| stamps.iter().any(|(channel, stamp)| *stamp > taken.bound || replaced.contains(channel));

        for (request, _) in self.peers.extract_if(.., |_, ack| is_retracted(&ack.stamps)) {
            cx.refuse(request, RefusedCommand::ClockSetBack);
        }
        for (request, _) in self.checkpoint.extract_if(.., |(_, stamps)| is_retracted(stamps)) {
            cx.refuse(request, RefusedCommand::ClockSetBack);
        }
    }

    /// Answers the requests about the votes of nodes that a committed document fulfils, and refuses the others if another
    /// node leads.
    pub(crate) fn answer_voting(&mut self, cx: &mut Cx<'_>, group: &Group) {
        for requested in self.voting.extract_if(.., |requested| requested.is_committed_in(group)) {
            cx.reply(requested.request, Reply::Done);
        }

        if !group.is_leader() {
            for requested in self.voting.drain(..) {
                cx.refuse(requested.request, RefusedCommand::Deposed);
            }
        }
    }

    /// Called once a top level exists. Answers the requests to create it, and those for region changes that are
    /// committed. Refuses the remaining region requests if this node no longer leads the top.
    pub(crate) fn answer_regions(&mut self, cx: &mut Cx<'_>, top: &Group) {
        for request in self.growing.drain(..) {
            cx.reply(request, Reply::Done);
        }

        if let Some(document) = top.committed() {
            let done = self.regions.extract_if(.., |(_, region, change)| match *change {
                RegionChange::Add => document.header().has_region(region),
                RegionChange::Remove => !document.header().has_region(region),
                RegionChange::BeginEpoch(epoch) => document.epoch_of(region) >= epoch,
            });
            for (request, ..) in done {
                cx.reply(request, Reply::Done);
            }
        }

        if !top.is_leader() {
            for (request, ..) in self.regions.drain(..) {
                cx.refuse(request, RefusedCommand::Deposed);
            }
        }
    }

    /// Refuses the requests for a top level, since this node no longer leads. They have to go to the next leader.
    pub(crate) fn abort_growing(&mut self, cx: &mut Cx<'_>) {
        for request in self.growing.drain(..) {
            cx.refuse(request, RefusedCommand::Deposed);
        }
    }

    /// Refuses all requests that wait for a committed document, since this node has left its cluster.
    pub(crate) fn refuse_undecided(&mut self, cx: &mut Cx<'_>, why: &RefusedCommand) {
        let checkpoint = self.checkpoint.drain(..).map(|(request, _)| request);
        let voting = self.voting.drain(..).map(|requested| requested.request);
        let regions = self.regions.drain(..).map(|(request, ..)| request);
        for request in checkpoint.chain(voting).chain(regions).chain(self.growing.drain(..)) {
            cx.refuse(request, why.clone());
        }
    }
}
