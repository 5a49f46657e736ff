//! Restart leases: the gateways of a region restart one at a time, even if all are asked to in the same minute.
//!
//! A gateway publishes a numbered request, and the region's leader grants the lease to one at a time (U1), provided the
//! other voters form a quorum (U2). A number expires, and a new leader waits longer than that, since it does not know
//! which lease its predecessor granted (U3). Nothing is persisted: a gateway that has lost its lease requests it again.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::consensus::Group;
use crate::cx::Cx;
use crate::event::{RefusedCommand, Reply};
use crate::id::{NodeId, RequestId};
use crate::node::Node;
use crate::node::clients::{refuse, reply};
use crate::state::entry::{Key, Value};
use crate::system;
use crate::system::{NodeInfo, Turn};
use crate::time::Mono;

/// A lease expires after this time, even if its gateway has not returned. Also how long to wait for a missing voter.
pub const TURN_MAX: Duration = Duration::from_secs(120);
/// A request not granted within this time is refused, and the gateway keeps running. Each grant to another gateway
/// resets the timer.
const TURN_TIMEOUT: Duration = Duration::from_secs(300);
/// When a request number is renewed. This and the following constants are in election timeouts.
const RENEWED: u32 = 4;
/// When a request number expires.
const VALID: u32 = 10;
/// When a new leader grants its first lease.
const BEGINS: u32 = 16;

/// This node's restart lease state.
#[derive(Debug, Default)]
pub(super) struct Turns {
    /// The clients waiting for our lease, and since when.
    waiting: Vec<(RequestId, Mono)>,
    /// The numbers and times of our recent requests.
    requests: Vec<(u32, Mono)>,
    /// The lease holder at the last check.
    last: Option<(NodeId, u32)>,
    /// When we got the lease. Set until peers know that we are back or have not used it.
    took: Option<Mono>,
    /// What we know as the region's leader.
    lead: Option<Lead>,
}

/// The region leader's lease state.
#[derive(Debug)]
struct Lead {
    since: Mono,
    /// The lease holder, its request number, and the time of the grant.
    given: Option<(NodeId, u32, Mono)>,
    /// Since when each voter, and each other gateway with a pending request, has been offline.
    missing: BTreeMap<NodeId, Mono>,
}

impl Node {
    pub(super) fn on_take_turn(&mut self, cx: &mut Cx<'_>, request: RequestId) {
        let has_turn = self.turns.took.is_some_and(|took| cx.now.mono < took + self.timeouts(RENEWED));
        // Nobody relies on a gateway without a cluster.
        if has_turn || self.region.group().is_none() {
            return reply(cx, request, Reply::Done);
        }
        self.turns.waiting.push((request, cx.now.mono));
        self.tick_restart_leases(cx);
    }

    /// Does the due work on restart leases. Called every second.
    pub(super) fn tick_restart_leases(&mut self, cx: &mut Cx<'_>) {
        self.tick_own_restart_lease(cx);
        if !self.is_leader() {
            self.turns.lead = None;
            return;
        }
        self.give_turns(cx);
        // The leader need not wait to be notified of its own lease.
        self.tick_own_restart_lease(cx);
    }

    fn turn_of(&self, node: &NodeId) -> Turn {
        let entry = self.replica().get(&Key::new(node.clone(), system::channel(system::TURN)));
        entry.and_then(|entry| entry.value.read().ok()).unwrap_or_default()
    }

    /// The gateways of this region that await or hold a restart lease.
    fn turn_requesters(&self) -> Vec<NodeId> {
        let is_in_region = |node: &NodeId| {
            let entry = self.replica().get(&Key::new(node.clone(), system::node_channel()));
            let info = entry.and_then(|entry| entry.value.read::<NodeInfo>().ok());
            info.is_some_and(|info| info.region == self.params.region)
        };
        let writers = self.replica().of_channel(system::TURN).map(|(node, _)| node);
        writers.filter(|node| self.turn_of(node).asks.is_some() && is_in_region(node)).cloned().collect()
    }

    fn publish_restart_lease(&mut self, cx: &mut Cx<'_>, turn: &Turn) {
        if *turn != self.turn_of(&self.me.node) {
            self.replication.publish(cx, system::channel(system::TURN), Value::of(turn));
        }
    }

    /// A multiple of the time after which a silent leader is replaced.
    fn timeouts(&self, count: u32) -> Duration {
        self.params.consensus.election_timeout * count
    }

    fn tick_own_restart_lease(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        let own = self.turn_of(&self.me.node);
        let valid = self.timeouts(VALID);
        self.turns.requests.retain(|(_, at)| now < *at + valid);
        let given = self.region.leader().and_then(|leader| self.turn_of(leader).given);
        if given.is_some() && given != self.turns.last {
            self.turns.waiting.iter_mut().for_each(|(_, since)| *since = now);
            self.turns.last.clone_from(&given);
        }
        let late = self.turns.waiting.extract_if(.., |(_, since)| now >= *since + TURN_TIMEOUT).collect::<Vec<_>>();
        late.into_iter().for_each(|(request, _)| refuse(cx, request, RefusedCommand::NoTurn));
        if self.turns.took.is_some_and(|took| now < took + valid) {
            // It is about to leave.
            return;
        }
        if self.turns.waiting.is_empty() {
            // A gateway that has just restarted must first catch up with its peers.
            let is_back =
                self.replication.converged().is_none_or(|part| part >= 1.0) && self.replication.start().is_some();
            if own.asks.is_some() && is_back {
                self.publish_restart_lease(cx, &Turn { asks: None, ..own });
            }
            return;
        }
        let is_ours = |(to, number): &(NodeId, u32)| {
            *to == self.me.node && self.turns.requests.iter().any(|(requested, _)| requested == number)
        };
        if let Some((_, number)) = given.filter(is_ours) {
            self.turns.requests.clear();
            self.turns.took = Some(now);
            // A newer number may be under way by now, and this one is what counts.
            self.publish_restart_lease(cx, &Turn { asks: Some(number), ..own });
            return self.turns.waiting.drain(..).for_each(|(request, _)| reply(cx, request, Reply::Done));
        }
        if self.turns.requests.last().is_none_or(|(_, at)| now >= *at + self.timeouts(RENEWED)) {
            let number = cx.rng.bits() as u32;
            self.turns.requests.push((number, now));
            self.publish_restart_lease(cx, &Turn { asks: Some(number), ..own });
        }
    }

    fn give_turns(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        let members = self.replication.members_of_region(now);
        let requesters = self.turn_requesters();
        let Some(voters) = self.region.group().map(Group::voters) else { return };
        let lead = self.turns.lead.get_or_insert_with(|| Lead { since: now, given: None, missing: BTreeMap::new() });
        let is_alive = |node: &NodeId| members.iter().any(|member| member.alive && member.voter.node == *node);
        // An offline requester may have a lease from an earlier leader.
        let away = voters.iter().map(|voter| &voter.node).chain(&requesters).filter(|node| !is_alive(node));
        let away = away.map(|node| (node.clone(), lead.missing.get(node).copied().unwrap_or(now)));
        lead.missing = away.collect();
        let since = lead.since;
        let given = lead.given.clone();
        let is_awaited = lead.missing.values().any(|since| now < *since + TURN_MAX);
        let missing = voters.iter().filter(|voter| !is_alive(&voter.node)).count();
        let own = self.turn_of(&self.me.node);
        if let Some((to, number, at)) = given {
            // The gateway may have renewed its request before it saw the grant, which it can use while the first number
            // is valid.
            let asks = self.turn_of(&to).asks;
            let may_take = asks.is_some() && now < at + self.timeouts(VALID);
            // With wrong clocks, the entry of a gateway that is offline may be dropped, or replaced by an older one.
            if now < at + TURN_MAX && (asks == Some(number) || may_take || !is_alive(&to)) {
                return;
            }
            self.turns.lead.as_mut().expect("it is there").given = None;
        }
        let is_alone = members.len() == 1;
        let may_give = !is_awaited && (is_alone || now >= since + self.timeouts(BEGINS));
        // The remaining voters must form a majority. If they cannot even when all are alive, the order does not matter.
        let suffice = |node: &NodeId| {
            let alive = voters.len() - missing;
            let votes = voters.iter().any(|voter| voter.node == *node);
            missing == 0 || 2 * (alive - usize::from(votes)) > voters.len()
        };
        let wants = members.iter().filter(|member| member.alive).map(|member| &member.voter.node);
        let mut wants: Vec<(bool, NodeId, u32)> = wants
            .filter(|node| may_give && suffice(node))
            .filter_map(|node| Some((*node == self.me.node, node.clone(), self.turn_of(node).asks?)))
            .collect();
        // The leader comes last, so that it hands over once.
        wants.sort();
        let next = wants.into_iter().next().map(|(_, to, number)| (to, number));
        if let Some((to, number)) = next.clone() {
            self.turns.lead.as_mut().expect("it is there").given = Some((to, number, now));
        }
        if own.given != next {
            self.publish_restart_lease(cx, &Turn { given: next, ..own });
        }
    }
}
