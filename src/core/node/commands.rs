//! Carries out the commands of clients and operators, or refuses them with a reason.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::cluster::consensus::Group;
use crate::data::roster::NotAdmitted;
use crate::data::state::entry::Key;
use crate::data::system;
use crate::history::{FlushWait, History};
use crate::interface::cx::Cx;
use crate::interface::event::{Ack, Command, RefusedCommand, Reply, Unconfirmed};
use crate::node::clients::{RegionChange, put};
use crate::node::topology::Topology;
use crate::node::{Node, admission, forgetting, upgrade};
use sensorctl_values::id::{Channel, Index, NodeId, RegionId, RequestId, Voter};
use sensorctl_values::lookup::Lookup;
use sensorctl_values::reading::Reading;

type Readings = Vec<(Channel, Reading)>;

impl Node {
    pub(super) fn on_request(&mut self, cx: &mut Cx<'_>, request: RequestId, command: Command) {
        match command {
            Command::Put { mut readings, ack } => {
                self.adjust_times(cx, &mut readings);
                self.on_put(cx, request, readings, ack, |all| all);
            }
            Command::ConfirmSensed { unconfirmed } => {
                self.acknowledge_by_default(cx, request, Vec::new(), unconfirmed, FlushWait::WhileDiskWorks)
            }
            Command::Import { readings } => self.on_put(cx, request, readings, Ack::Mirrored, newest_of_each),
            Command::Latest { linearizable, top: false } => self.on_latest(cx, request, linearizable),
            Command::Latest { linearizable, top: true } => self.on_latest_global(cx, request, linearizable),
            Command::CorrectGone { node, samples } => self.on_correct_gone(cx, request, node, samples),
            Command::Correct { samples } => self.on_correct(cx, request, samples),
            Command::Forget { node } => {
                let write = forgetting::forget_node(cx, &self.me.node, &self.region, &mut self.replication, &node);
                self.clients.await_disk_or_refuse(cx, request, write);
            }
            Command::ForgetChannels { keys } => {
                let unpublished = |key: &Key| self.tail_readings.time_of(&self.me.node, key);
                let write = forgetting::forget_channels(cx, &mut self.replication, keys, unpublished);
                self.clients.await_disk_or_refuse(cx, request, write);
            }
            Command::RemoveVoter { node } => self.on_remove_voter(cx, request, node),
            Command::AllowVoter { node } => self.on_allow_voter(cx, request, node),
            Command::TakeOver { top } => self.on_take_over(cx, request, top),
            Command::Grow => self.on_grow(cx, request),
            Command::AddRegion { region, voters } => self.on_add_region(cx, request, region, &voters),
            Command::RemoveRegion { region } => self.on_remove_region(cx, request, region),
            Command::RecoverRegion { region } => self.on_recover_region(cx, request, region),
            Command::SetReceivers { names } => {
                Arc::make_mut(&mut self.params).alarms.sends = names;
                self.tick_alarms(cx);
                cx.reply(request, Reply::Done);
            }
            Command::PublishShares { shares } => self.publish_for_driver(cx, request, system::SHARES, &shares),
            Command::PublishCopies { copies } => self.publish_for_driver(cx, request, system::COPIES, &copies),
            Command::Admit { newcomer, me } => {
                self.change_roster(cx, request, admission::admit(self.topology(), cx.now.wall, &newcomer, me))
            }
            Command::Grant { token, grant } => {
                self.change_roster(cx, request, admission::grant(self.topology(), cx.now.wall, token, grant))
            }
            Command::Revoke { about } => {
                self.change_roster(cx, request, Ok(admission::revoke(self.topology(), cx.now.wall, about)))
            }
            Command::SeeAlarm { number } => self.on_acknowledge_alarm(cx, request, number, None),
            Command::AcknowledgeAlarm { lost_region: None, number, by } => {
                self.on_acknowledge_alarm(cx, request, number, by)
            }
            Command::AcknowledgeAlarm { lost_region: Some(region), number, by } => {
                self.acknowledge_unconfirmed(cx, request, &region, number, by)
            }
            Command::ApplyRules { set } => self.on_apply_rules(cx, request, set),
            Command::OffHours { receivers } => {
                self.update_alerting(cx, request, |alerting| alerting.set_off_hours(receivers))
            }
            Command::ReceiverWorks { name } => {
                let now = cx.now;
                self.update_alerting(cx, request, |alerting| alerting.on_receiver_works(now, &name));
            }
            Command::Close { closed } => {
                self.change_roster(cx, request, admission::close(self.topology(), cx.now.wall, closed))
            }
            Command::TestEntry { timeout, awaited } => self.on_test_entry_request(cx, request, timeout, awaited),
            Command::TakeTurn => self.restart_leases.on_request(cx, &self.region, &mut self.replication, request),
            Command::FinishUpgrade => {
                let write = upgrade::announce_finish(cx, &mut self.replication);
                self.clients.await_disk(request, write, Reply::Done);
            }
        }
    }

    /// Stores all readings, and publishes those that `published` selects. Not inlined, to keep its code apart from the
    /// rare commands.
    #[inline(never)]
    fn on_put(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        readings: Readings,
        ack: Ack,
        published: fn(Readings) -> Readings,
    ) {
        if let Some(why) = write_refusal(self.topology(), self.history.as_ref(), &readings, ack) {
            return cx.refuse(request, why);
        }

        let before = self.history.as_ref().map(History::last_position).unwrap_or_default();
        let unconfirmed = if ack == Ack::Default { Unconfirmed::of(&readings) } else { Unconfirmed::default() };
        self.store_readings(cx, &readings);
        let Some(stamps) = self.replication.put(cx, published(readings), matches!(ack, Ack::Peers(_))) else {
            return cx.refuse(request, RefusedCommand::DiskBehind);
        };

        self.await_durable_readings(cx, request, before, ack);
        match ack {
            Ack::Memory | Ack::Peers(0) => cx.reply(request, put(&stamps, ack)),
            Ack::History => self.await_flush(cx, request, stamps, FlushWait::Always),
            Ack::Default => self.acknowledge_by_default(cx, request, stamps, unconfirmed, FlushWait::Always),
            Ack::Disk | Ack::Mirrored => {
                let write = self.replication.write_own(cx);
                self.clients.await_disk(request, write, put(&stamps, ack));
            }
            Ack::Peers(wanted) => self.clients.await_peers(cx.now.mono, request, wanted, stamps),
            Ack::Checkpoint => {
                self.clients.await_checkpoint(request, stamps);
                self.pace.request_checkpoint(cx, &mut self.region, &mut self.replication);
            }
        }
    }

    fn on_latest(&mut self, cx: &mut Cx<'_>, request: RequestId, linearizable: bool) {
        let leader = self.region.leader().cloned();
        let Some(group) = self.region.group_mut() else {
            let why = self.topology().not_joined();
            return cx.refuse(request, why);
        };
        read(cx, request, group, linearizable, leader);
    }

    fn on_latest_global(&mut self, cx: &mut Cx<'_>, request: RequestId, linearizable: bool) {
        let leader = self.topology().top_leader();
        if !self.follows_top() {
            return redirect(cx, request, leader);
        }
        let Some(hierarchy) = &mut self.hierarchy else { return cx.refuse(request, RefusedCommand::IsFlat) };
        let top = hierarchy.group_mut(cx, self.region.lead());
        read(cx, request, top, linearizable, leader);
    }

    /// Takes a node's vote away. A node without a vote will not get one.
    fn on_remove_voter(&mut self, cx: &mut Cx<'_>, request: RequestId, node: NodeId) {
        let Some(after) = index_or_redirect(cx, self.topology(), request) else { return };
        let voters = self.region.group().map(Group::voters);
        let voting = voters.as_ref().and_then(|voters| voters.of_node(&node)).cloned();
        if voting.is_some() && voters.is_some_and(|voters| voters.len() == 1) {
            return cx.refuse(request, RefusedCommand::LastVoter(node));
        }

        let voter =
            voting.or_else(|| Some(Voter { node: node.clone(), store: self.replication.info_of(&node)?.store }));
        let Some(voter) = voter else { return cx.reply(request, Reply::Done) };
        self.region.take_out(voter);
        self.publish_voter_change(cx, request, node, false, after);
    }

    /// Lets a node vote again.
    fn on_allow_voter(&mut self, cx: &mut Cx<'_>, request: RequestId, node: NodeId) {
        let Some(after) = index_or_redirect(cx, self.topology(), request) else { return };
        if self.replication.info_of(&node).is_none() {
            return cx.refuse(request, RefusedCommand::UnknownNode(node));
        }
        if self.access.roster().outposts().any(|outpost| *outpost == node) {
            return cx.refuse(request, RefusedCommand::IsOutpost(node));
        }

        self.region.allow_voter(node.clone());
        self.publish_voter_change(cx, request, node, true, after);
    }

    /// Schedules a document that records the change of voters, and replies once that document is committed.
    fn publish_voter_change(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        node: NodeId,
        may_vote: bool,
        after: Index,
    ) {
        self.clients.await_voting(request, node, may_vote, after);
        self.plan_voters(cx);
        if let Some(group) = self.region.group_mut() {
            group.checkpoint_now(cx);
        }
    }

    /// Gives a cluster without regions a top level.
    fn on_grow(&mut self, cx: &mut Cx<'_>, request: RequestId) {
        if self.hierarchy.is_some() {
            return cx.reply(request, Reply::Done);
        }
        let leader = self.region.leader().cloned();
        match self.region.group_mut() {
            Some(group) if !group.is_leader() => redirect(cx, request, leader),
            Some(group) => {
                group.checkpoint_now(cx);
                self.clients.await_top(request);
            }
            None => {
                let why = self.topology().not_joined();
                cx.refuse(request, why);
            }
        }
    }

    /// Adds a region with these first voters. Their nodes must be known as nodes of that region.
    fn on_add_region(&mut self, cx: &mut Cx<'_>, request: RequestId, region: RegionId, nodes: &[NodeId]) {
        if let Some(why) = region_refusal(self.topology(), &region) {
            return refuse_or_redirect_top(cx, self.topology(), request, why);
        }
        if let Some(outpost) = self.access.roster().outposts().find(|outpost| nodes.contains(outpost)).cloned() {
            return cx.refuse(request, RefusedCommand::IsOutpost(outpost));
        }

        let mut voters = BTreeSet::new();
        let mut is_metered = true;
        for node in nodes {
            let Some(info) = self.replication.info_of(node).filter(|info| info.region == region) else {
                return cx.refuse(request, RefusedCommand::NotOfRegion(node.clone(), region));
            };
            is_metered &= info.metered.is_some() && !info.filtered;
            voters.insert(Voter { node: node.clone(), store: info.store });
        }

        let hierarchy = if voters.is_empty() { None } else { self.hierarchy.as_mut() };
        let Some(hierarchy) = hierarchy else {
            return cx.refuse(request, RefusedCommand::NoVoters(region));
        };

        hierarchy.regions_mut().add(region.clone(), voters);
        hierarchy.regions_mut().set_wants_metering(region.clone(), is_metered);
        self.clients.await_region(request, region, RegionChange::Add);
        self.plan_regions(cx);
    }

    /// Removes a region.
    fn on_remove_region(&mut self, cx: &mut Cx<'_>, request: RequestId, region: RegionId) {
        let present = self.top().map(|top| top.newest().header());
        let why = match present {
            None => Some(RefusedCommand::IsFlat),
            Some(_) if !self.topology().leads_top() => Some(RefusedCommand::NoLeader),
            Some(present) if !present.has_region(&region) => {
                return cx.reply(request, Reply::Done);
            }
            Some(present) if present.voters.regions().keys().eq([&region]) => {
                Some(RefusedCommand::LastRegion(region.clone()))
            }
            Some(_) => None,
        };
        if let Some(why) = why {
            return refuse_or_redirect_top(cx, self.topology(), request, why);
        }

        if let Some(hierarchy) = &mut self.hierarchy {
            hierarchy.regions_mut().remove(region.clone());
        }
        self.clients.await_region(request, region, RegionChange::Remove);
        self.plan_regions(cx);
    }
}

/// Why these readings cannot be written with this acknowledgement, if they cannot.
fn write_refusal(
    topology: Topology<'_>,
    history: Option<&History>,
    readings: &[(Channel, Reading)],
    ack: Ack,
) -> Option<RefusedCommand> {
    if topology.is_excluded() {
        return Some(RefusedCommand::NotAdmitted(NotAdmitted::Removed));
    }
    if history.is_some_and(History::refuses_writes) {
        return Some(RefusedCommand::HistoryBehind);
    }

    for (channel, reading) in readings {
        if channel.is_system() {
            return Some(RefusedCommand::SystemChannel(channel.clone()));
        }
        if let Err(error) = reading.check() {
            return Some(RefusedCommand::Reading { channel: channel.clone(), why: error.to_string() });
        }
    }

    match ack {
        Ack::History if history.is_none() => Some(RefusedCommand::NoHistory),
        Ack::Checkpoint if topology.group().is_none() => Some(topology.not_joined()),
        Ack::Peers(wanted) => {
            let peers = topology.sessions.peers().len() as u32;
            (wanted > peers).then_some(RefusedCommand::TooFewPeers { wanted, there: peers })
        }
        _ => None,
    }
}

/// The index of the last accepted document if this node leads its region. Otherwise replies with the leader.
pub(super) fn index_or_redirect(cx: &mut Cx<'_>, topology: Topology<'_>, request: RequestId) -> Option<Index> {
    match topology.region.group() {
        None => cx.refuse(request, topology.not_joined()),
        Some(group) if !group.is_leader() => redirect(cx, request, topology.region.leader().cloned()),
        Some(group) => return Some(group.hard().accepted.index),
    }
    None
}

/// Redirects a top-level request if `why` is `NoLeader` and another gateway is known to lead. Otherwise refuses it.
pub(super) fn refuse_or_redirect_top(cx: &mut Cx<'_>, topology: Topology<'_>, request: RequestId, why: RefusedCommand) {
    match topology.top_leader().filter(|leader| *leader != topology.me.node) {
        Some(leader) if why == RefusedCommand::NoLeader => {
            cx.reply(request, Reply::Redirect { leader });
        }
        _ => cx.refuse(request, why),
    }
}

/// Answers with the newest committed checkpoint that this node knows. With `linearizable`, only the leader can answer,
/// and its answer is the newest in the whole group.
fn read(cx: &mut Cx<'_>, request: RequestId, group: &mut Group, linearizable: bool, leader: Option<NodeId>) {
    if !linearizable {
        return cx.reply(request, Reply::Latest { latest: group.hard().committed });
    }
    if group.is_leader() { group.read_latest(cx, request) } else { redirect(cx, request, leader) }
}

fn redirect(cx: &mut Cx<'_>, request: RequestId, leader: Option<NodeId>) {
    match leader {
        Some(leader) => cx.reply(request, Reply::Redirect { leader }),
        None => cx.refuse(request, RefusedCommand::NoLeader),
    }
}

/// The newest reading of each channel.
fn newest_of_each(readings: Readings) -> Readings {
    let mut newest = Lookup::<&Channel, &Reading>::default();
    for (channel, reading) in readings.iter().rev() {
        if newest.get(&channel).is_none_or(|known| known.time < reading.time) {
            newest.insert(channel, reading);
        }
    }
    newest.items().iter().map(|(channel, reading)| ((*channel).clone(), (*reading).clone())).collect()
}

fn region_refusal(topology: Topology<'_>, region: &RegionId) -> Option<RefusedCommand> {
    let Some(hierarchy) = topology.hierarchy else { return Some(RefusedCommand::IsFlat) };
    if !topology.leads_top() {
        return Some(RefusedCommand::NoLeader);
    }
    let document = hierarchy.group().accepted().header();
    let known = document.has_region(region) || document.regions.contains_key(region);
    known.then(|| RefusedCommand::KnownRegion(region.clone()))
}
