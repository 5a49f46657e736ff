//! Turns: the gateways of a region restart one after another, although all are asked to in the same minute.
//!
//! Who wants to restart says so under a number, and the region's leader gives the turn to one at a time (U1), while the other
//! voters suffice without it (U2). A number counts for a while only, and a new leader waits for longer than that, since it does
//! not know to whom the one before gave the turn (U3). Nothing of this is written to disk: whoever has forgotten its turn
//! asks again.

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

/// A turn ends after this time, also if its gateway has not come back. So long is a missing voter waited for.
pub const TURN_MAX: Duration = Duration::from_secs(120);
/// Who gets no turn within this time is refused, and runs on. It begins anew whenever another gets one.
const TURN_TIMEOUT: Duration = Duration::from_secs(300);
/// The following are in election timeouts: a number is replaced by a new one.
const RENEWED: u32 = 4;
/// It counts no more.
const VALID: u32 = 10;
/// A new leader gives its first turn.
const BEGINS: u32 = 16;

/// What this node knows of turns.
#[derive(Debug, Default)]
pub(super) struct Turns {
    /// The clients that wait for ours, and since when.
    waiting: Vec<(RequestId, Mono)>,
    /// The numbers under which we asked for it lately, and when.
    requests: Vec<(u32, Mono)>,
    /// Who had it when we looked last.
    last: Option<(NodeId, u32)>,
    /// When we got it, until others know that we are back, or have not used it.
    took: Option<Mono>,
    /// What we know as the region's leader.
    lead: Option<Lead>,
}

/// What the leader of a region knows of its turns.
#[derive(Debug)]
struct Lead {
    since: Mono,
    /// Who has the turn, under which number, and since when.
    given: Option<(NodeId, u32, Mono)>,
    /// Since when each voter is offline, and each other gateway that went offline while it asked for a turn.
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

    /// Does what is due about turns: called every second.
    pub(super) fn tick_restart_leases(&mut self, cx: &mut Cx<'_>) {
        self.tick_own_restart_lease(cx);
        if !self.is_leader() {
            self.turns.lead = None;
            return;
        }
        self.give_turns(cx);
        // The leader need not wait for news of its own turn.
        self.tick_own_restart_lease(cx);
    }

    fn turn_of(&self, node: &NodeId) -> Turn {
        let entry = self.replica().get(&Key::new(node.clone(), system::channel(system::TURN)));
        entry.and_then(|entry| entry.value.read().ok()).unwrap_or_default()
    }

    /// The gateways of this region that wait for a turn or have one.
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
            // Who has just begun anew is equal to the others first.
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
        // A requester that is offline may have got its turn from an earlier leader.
        let away = voters.iter().map(|voter| &voter.node).chain(&requesters).filter(|node| !is_alive(node));
        let away = away.map(|node| (node.clone(), lead.missing.get(node).copied().unwrap_or(now)));
        lead.missing = away.collect();
        let since = lead.since;
        let given = lead.given.clone();
        let is_awaited = lead.missing.values().any(|since| now < *since + TURN_MAX);
        let missing = voters.iter().filter(|voter| !is_alive(&voter.node)).count();
        let own = self.turn_of(&self.me.node);
        if let Some((to, number, at)) = given {
            // It may have asked again before it heard of its turn, and can take that while the first number is valid.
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
        // Without the one that restarts, the others must still be most. Where they are too few even when all are there, no order
        // helps.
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
