//! Connects the history to the other components: readings to store, replica assignment, and which node has which data.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::Serialize;

use crate::cluster::consensus::Group;
use crate::data::state::entry::{Key, Value};
use crate::data::system::{self, Chains, LagReport};
use crate::history::{Durability, Fact, FlushWait, History, REPLACED_AFTER};
use crate::interface::cx::Cx;
use crate::interface::event::{Ack, RefusedCommand, Reply, Unconfirmed};
use crate::interface::keeping::TailPosition;
use crate::interface::message::HistoryMessage;
use crate::interface::message::history::Medium;
use crate::interface::view::Liveness;
use crate::node::clients::put;
use crate::node::replication::Stamped;
use crate::node::topology::Topology;
use crate::node::{Node, uplink};
use sensorctl_fusion::params::Rules;
use sensorctl_series::Sample;
use sensorctl_values::id::{Channel, LinkId, NodeId, RequestId};
use sensorctl_values::lookup::Lookup;
use sensorctl_values::reading::Reading;

/// Batches of at least this many readings are grouped by channel first, which saves a search for each.
const GROUPED_MIN: usize = 4096;

/// The value of `@history`.
#[derive(Serialize)]
struct Announcement {
    #[serde(flatten)]
    chains: Chains,
    #[serde(flatten)]
    report: LagReport,
}

impl Node {
    /// Stores valid readings of our own sensors, including out-of-order ones.
    pub(super) fn store_readings(&mut self, cx: &mut Cx<'_>, readings: &[(Channel, Reading)]) {
        self.check_limits(cx, readings);
        let Some(history) = &mut self.history else { return };
        let valid = readings.iter().filter(|(channel, reading)| !channel.is_system() && reading.check().is_ok());
        if readings.len() < GROUPED_MIN {
            for (channel, reading) in valid {
                history.take_reading(cx, channel, reading);
            }
            return;
        }

        let mut by_channel = Lookup::<&Channel, Vec<&Reading>>::default();
        for (channel, reading) in valid {
            match by_channel.get_mut(&channel) {
                Some(readings) => readings.push(reading),
                None => by_channel.insert(channel, vec![reading]),
            }
        }

        for (channel, readings) in by_channel.items() {
            let source = (self.me.node.clone(), (*channel).clone());
            history.take_samples(cx, source, readings.iter().copied().map(Sample::of_writer));
        }
    }

    /// Stores readings from sources, which cannot be refused.
    pub(super) fn store_sensed(&mut self, cx: &mut Cx<'_>, readings: &[(Channel, Reading)]) {
        if self.history.as_mut().is_some_and(|history| history.admit_sensor_readings(cx.now.mono, readings.len())) {
            self.store_readings(cx, readings);
        } else {
            self.check_limits(cx, readings);
        }
    }

    /// Defers the reply to a write until its readings, which follow the segment `after`, are as durable in the history
    /// as `ack` requires.
    pub(super) fn await_durable_readings(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        after: TailPosition,
        ack: Ack,
    ) {
        let Some(durability) = durability_for(ack, self.group()) else { return };
        if let Some(history) = &mut self.history {
            self.clients.await_history(request);
            history.await_durability(cx, request, after, durability);
        }
    }

    /// Answers a write that names no level. Past readings wait for their flush as `past_wait` says.
    pub(super) fn acknowledge_by_default(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        stamps: Stamped,
        unconfirmed: Unconfirmed,
        past_wait: FlushWait,
    ) {
        if self.history.is_none() || !self.params.history.flushes_by_default {
            return cx.reply(request, put(&stamps, Ack::Memory));
        }
        if unconfirmed.oldest.is_none() {
            return cx.reply(request, put(&stamps, Ack::History));
        }

        let is_past = unconfirmed.is_queued || unconfirmed.has_old_reading(cx.now.wall);
        self.await_flush(cx, request, stamps, if is_past { past_wait } else { FlushWait::Live });
    }

    /// Answers a write once the history has flushed all that it has taken, or `wait` is over.
    pub(super) fn await_flush(&mut self, cx: &mut Cx<'_>, request: RequestId, stamps: Stamped, wait: FlushWait) {
        let Some(history) = &mut self.history else { return cx.refuse(request, RefusedCommand::NoHistory) };
        self.clients.await_flush(request, stamps);
        history.await_flush(cx, request, wait);
    }

    /// Writes the samples of a correction, which replace the samples with the same timestamps.
    pub(super) fn on_correct(&mut self, cx: &mut Cx<'_>, request: RequestId, samples: Vec<(Channel, Vec<Sample>)>) {
        let history = if self.replication.start().is_some() { self.history.as_mut() } else { None };
        let Some(history) = history else {
            return cx.refuse(request, RefusedCommand::NotStored("this gateway keeps no history now".to_owned()));
        };
        if history.refuses_writes() {
            return cx.refuse(request, RefusedCommand::HistoryBehind);
        }

        let before = history.last_position();
        for (channel, samples) in samples {
            history.take_samples(cx, (self.me.node.clone(), channel), samples);
        }
        history.on_corrected(cx, before);

        self.await_durable_readings(cx, request, before, Ack::Mirrored);
        self.clients.acknowledge(cx, request, Reply::Done);
        // The new stamp tells all gateways that results derived from the history are outdated.
        self.publish_chains(cx);
    }

    pub(super) fn on_correct_gone(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        node: NodeId,
        samples: Vec<(Channel, Vec<Sample>)>,
    ) {
        let Some(history) = &mut self.history else {
            return cx.refuse(request, RefusedCommand::NotStored("this gateway keeps no history".to_owned()));
        };
        let samples = samples.into_iter().map(|(channel, samples)| ((node.clone(), channel), samples)).collect();
        if let Err(why) = history.correct_gone(cx, request, node, &samples) {
            return cx.refuse(request, why);
        }
        self.clients.await_history(request);
        self.clients.acknowledge(cx, request, Reply::Done);
    }

    /// Handles the facts of the history. Returns true if there were any.
    pub(super) fn route_history_facts(&mut self, cx: &mut Cx<'_>) -> bool {
        let facts = self.history.as_mut().map(History::take_facts).unwrap_or_default();
        let any = !facts.is_empty();
        let mut have_chains_changed = false;
        for fact in facts {
            match fact {
                Fact::Send { to, message } => match self.sessions.link_of(&to) {
                    Some(link) if matches!(message, HistoryMessage::HistoryTail(_)) => {
                        uplink::send_or_batch(cx, self.replication.gossip_mut(), link, message.into(), false);
                    }
                    Some(link) => cx.send(link, message),
                    // Data lost with the link is requested again.
                    None => self.replication.gossip.want(cx.now.mono, &to),
                },
                Fact::ChainsChanged => have_chains_changed = true,
                Fact::Durable { request, outcome } => self.clients.on_history_durable(cx, request, outcome),
                Fact::Flushed { request, outcome } => self.clients.on_flushed(cx, request, outcome),
            }
        }

        if have_chains_changed {
            self.publish_chains(cx);
        }
        any
    }

    /// Publishes which chains this node stores. A node that does not publish this has no history.
    pub(super) fn publish_chains(&mut self, cx: &mut Cx<'_>) {
        if let Some(history) = &self.history {
            let announcement = Announcement { chains: history.chains(), report: LagReport { lag: history.lag() } };
            self.replication.publish(cx, system::channel(system::HISTORY), Value::of(&announcement));
            uplink::send_chains_to_host(cx, &self.me.node, &self.sessions, self.replication.gossip_mut(), history);
        }
    }

    /// Whether there is a direct link to that gateway. Its tail comes by no other route.
    pub(crate) fn has_link_to(&self, node: &NodeId) -> bool {
        self.sessions.link_of(node).is_some()
    }

    /// The history is full, and its oldest data needs a rollup before it can be deleted. The rollup starts at the next
    /// `Event::Kept`.
    pub fn request_rollup(&mut self) {
        if let Some(history) = &mut self.history {
            history.request_rollup();
        }
    }

    /// The node's history, if enabled.
    pub fn history(&self) -> Option<&History> {
        self.history.as_ref()
    }
}

#[inline(never)]
pub(super) fn on_message(
    cx: &mut Cx<'_>,
    topology: Topology<'_>,
    history: Option<&mut History>,
    link: LinkId,
    message: HistoryMessage,
) {
    let Some(from) = topology.sender_on(link) else { return };
    // An outpost may only write under its own name.
    let is_relayed = matches!(&message, HistoryMessage::HistoryTail(tail) if tail.chain.node != from.node);
    if (is_relayed || matches!(message, HistoryMessage::HistoryReturn(_))) && topology.access.is_outpost_on(link) {
        return;
    }
    if let Some(history) = history {
        history.on_message(cx, &from.node, message);
    }
}

/// Recomputes the assignment of history replicas.
pub(super) fn choose_replicas(cx: &mut Cx<'_>, topology: Topology<'_>, history: &mut History, rules: Arc<Rules>) {
    history.set_retention_rules(rules, &topology.params.region);

    let replication = topology.replication;
    let mut alive = BTreeSet::new();
    let mut recently_alive = BTreeSet::new();
    let mut stores = BTreeSet::new();
    let mut without_history = BTreeSet::new();
    let mut confirming = replication.confirming();
    let voters = topology.region.group().map(|group| group.voters().iter().map(|voter| voter.node.clone()).collect());
    let mut unheard: BTreeSet<NodeId> = voters.unwrap_or_default();

    for member in replication.members_of_region(cx.now.mono) {
        unheard.remove(&member.voter.node);
        if !confirming.contains(&member.voter.node) {
            // Its `@history` may be left from before it turned its history off.
            without_history.insert(member.voter.node);
            continue;
        }

        let is_present = member.alive || member.since < REPLACED_AFTER;
        if is_present {
            stores.insert(member.voter.chain());
        } else {
            confirming.remove(&member.voter.node);
        }

        let history_key = Key::new(member.voter.node.clone(), system::channel(system::HISTORY));
        if replication.replica().get(&history_key).is_some() {
            if member.alive && replication.liveness_of(&member.voter.node) != Some(Liveness::Dead) {
                alive.insert(member.voter.node.clone());
            }
            if is_present {
                recently_alive.insert(member.voter.node);
            }
        }
    }

    let absent = confirming.iter().chain(&unheard).filter(|node| !alive.contains(*node) && **node != topology.me.node);
    let absent = if topology.region.group().is_some() { absent.count() } else { usize::MAX };
    // An outpost may only write under its own name.
    history.set_return_recipients(if topology.is_outpost(&topology.me.node) {
        BTreeSet::new()
    } else {
        confirming.clone()
    });
    history.set_confirming_gateways(confirming, absent);
    history.on_starts(cx.now.mono, |node| Some(replication.info_of(node)?.start));
    history.drop_removed_guests(topology.access.roster());

    let has_left = |node: &NodeId| without_history.contains(node) || topology.is_removed(node);
    history.on_members(cx, alive, recently_alive, |chain| !stores.contains(chain), has_left);
}

/// The copies in the history that an acknowledgement promises. `None` if it promises none, or only a flush.
fn durability_for(ack: Ack, group: Option<&Group>) -> Option<Durability> {
    match ack {
        Ack::Memory | Ack::History | Ack::Default | Ack::Peers(0) => None,
        Ack::Disk => Some(Durability { own_disk: true, copies: 0, medium: Medium::Disk }),
        Ack::Mirrored => Some(Durability { own_disk: true, copies: 1, medium: Medium::Disk }),
        Ack::Peers(peers) => Some(Durability { own_disk: false, copies: peers as usize, medium: Medium::Memory }),
        Ack::Checkpoint => {
            let minority = group.map_or(0, |group| group.voters().iter().count() / 2);
            Some(Durability { own_disk: true, copies: minority.max(1), medium: Medium::Disk })
        }
    }
}
