//! Restart leases: the gateways of a region restart one at a time, even if all are asked to in the same minute.
//!
//! A gateway publishes a numbered request, and the region's leader grants the lease to one at a time (U1), provided the
//! other voters form a quorum (U2). A number expires, and a new leader waits longer than that, since it does not know
//! which lease its predecessor granted (U3). Nothing is persisted: a gateway that has lost its lease requests it again.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::consensus::Group;
use crate::data::state::entry::Value;
use crate::data::system;
use crate::data::system::Turn;
use crate::interface::cx::Cx;
use crate::interface::event::{RefusedCommand, Reply};
use crate::interface::params::Params;
use crate::node::region::Region;
use crate::node::replication::Replication;
use sensorctl_values::id::{NodeId, RequestId};
use sensorctl_values::time::Mono;

/// A lease expires after this time, even if its gateway has not returned. Also how long to wait for a missing voter.
pub const TURN_MAX: Duration = Duration::from_secs(120);
/// A request not granted within this time is refused, and the gateway keeps running. Each grant to another gateway
/// resets the timer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// When a request number is renewed. This and the following constants are in election timeouts.
const RENEW_AFTER: u32 = 4;
/// When a request number expires.
const EXPIRES_AFTER: u32 = 10;
/// When a new leader grants its first lease.
const FIRST_GRANT_AFTER: u32 = 16;

/// This node's restart lease state.
#[derive(Debug)]
pub(crate) struct RestartLeases {
    me: NodeId,
    election_timeout: Duration,
    /// The clients waiting for our lease, and since when.
    waiting: Vec<(RequestId, Mono)>,
    /// The numbers and times of our recent requests.
    requests: Vec<(u32, Mono)>,
    /// The lease holder at the last check.
    last_grant: Option<(NodeId, u32)>,
    /// When we got the lease. Set until peers know that we are back or have not used it.
    acquired_at: Option<Mono>,
    /// What we know as the region's leader.
    leader: Option<LeaderState>,
}

/// The region leader's lease state.
#[derive(Debug)]
struct LeaderState {
    since: Mono,
    /// The lease holder, its request number, and the time of the grant.
    given: Option<(NodeId, u32, Mono)>,
    /// Since when each voter, and each other gateway with a pending request, has been offline.
    missing: BTreeMap<NodeId, Mono>,
}

impl RestartLeases {
    pub(crate) fn new(params: &Params) -> Self {
        Self {
            me: params.node.clone(),
            election_timeout: params.consensus.election_timeout,
            waiting: Vec::new(),
            requests: Vec::new(),
            last_grant: None,
            acquired_at: None,
            leader: None,
        }
    }

    /// Handles a client's request to restart this gateway. The reply is sent once the gateway has the lease.
    pub(crate) fn on_request(
        &mut self,
        cx: &mut Cx<'_>,
        region: &Region,
        replication: &mut Replication,
        request: RequestId,
    ) {
        let has_lease =
            self.acquired_at.is_some_and(|acquired_at| cx.now.mono < acquired_at + self.timeouts(RENEW_AFTER));
        // Nobody relies on a gateway without a cluster.
        if has_lease || region.group().is_none() {
            return cx.reply(request, Reply::Done);
        }
        self.waiting.push((request, cx.now.mono));
        self.tick(cx, region, replication);
    }

    /// Does the due work on restart leases. Called every second.
    pub(crate) fn tick(&mut self, cx: &mut Cx<'_>, region: &Region, replication: &mut Replication) {
        self.tick_own_lease(cx, region, replication);
        if !region.is_leader() {
            self.leader = None;
            return;
        }
        self.grant_next(cx, region, replication);
        // The leader need not wait to be notified of its own lease.
        self.tick_own_lease(cx, region, replication);
    }

    fn publish(&self, cx: &mut Cx<'_>, replication: &mut Replication, lease: &Turn) {
        if *lease != lease_of(replication, &self.me) {
            replication.publish(cx, system::channel(system::TURN), Value::of(lease));
        }
    }

    /// A multiple of the time after which a silent leader is replaced.
    fn timeouts(&self, count: u32) -> Duration {
        self.election_timeout * count
    }

    /// Requests, takes or releases the lease of this gateway.
    fn tick_own_lease(&mut self, cx: &mut Cx<'_>, region: &Region, replication: &mut Replication) {
        let now = cx.now.mono;
        let own = lease_of(replication, &self.me);
        let lifetime = self.timeouts(EXPIRES_AFTER);
        self.requests.retain(|(_, at)| now < *at + lifetime);

        // A grant to anybody shows that the queue moves, so the timeouts of our clients begin again.
        let given = region.leader().and_then(|leader| lease_of(replication, leader).given);
        if given.is_some() && given != self.last_grant {
            for (_, since) in &mut self.waiting {
                *since = now;
            }
            self.last_grant.clone_from(&given);
        }
        for (request, _) in self.waiting.extract_if(.., |(_, since)| now >= *since + REQUEST_TIMEOUT) {
            cx.refuse(request, RefusedCommand::NoTurn);
        }

        if self.acquired_at.is_some_and(|acquired_at| now < acquired_at + lifetime) {
            // This gateway has the lease, and is about to shut down.
            return;
        }
        if self.waiting.is_empty() {
            // A gateway that has just restarted must first catch up with its peers.
            let is_back =
                replication.gossip.converged().is_none_or(|part| part >= 1.0) && replication.start().is_some();
            if own.asks.is_some() && is_back {
                self.publish(cx, replication, &Turn { asks: None, ..own });
            }
            return;
        }

        if let Some((to, number)) = given
            && to == self.me
            && self.requests.iter().any(|(requested, _)| *requested == number)
        {
            self.requests.clear();
            self.acquired_at = Some(now);
            // A newer request may be in flight, but the granted number is the valid one.
            self.publish(cx, replication, &Turn { asks: Some(number), ..own });
            for (request, _) in self.waiting.drain(..) {
                cx.reply(request, Reply::Done);
            }
            return;
        }

        if self.requests.last().is_none_or(|(_, at)| now >= *at + self.timeouts(RENEW_AFTER)) {
            let number = cx.rng.bits() as u32;
            self.requests.push((number, now));
            self.publish(cx, replication, &Turn { asks: Some(number), ..own });
        }
    }

    /// As the leader, grants the lease to the next gateway once its last holder is done with it (U1, U2).
    fn grant_next(&mut self, cx: &mut Cx<'_>, region: &Region, replication: &mut Replication) {
        let now = cx.now.mono;
        let members = replication.members_of_region(now);
        let requesters = requesters(replication);
        let Some(voters) = region.group().map(Group::voters) else { return };

        let leader =
            self.leader.get_or_insert_with(|| LeaderState { since: now, given: None, missing: BTreeMap::new() });
        let is_alive = |node: &NodeId| members.iter().any(|member| member.alive && member.voter.node == *node);
        // An offline requester may have a lease from an earlier leader.
        let offline = voters.iter().map(|voter| &voter.node).chain(&requesters).filter(|node| !is_alive(node));
        let offline = offline.map(|node| (node.clone(), leader.missing.get(node).copied().unwrap_or(now)));
        leader.missing = offline.collect();

        if let Some((to, number, at)) = leader.given.clone() {
            // The gateway may have renewed its request before it saw the grant. It can still use the grant until the
            // original request number expires.
            let asks = lease_of(replication, &to).asks;
            let may_take = asks.is_some() && now < at + self.election_timeout * EXPIRES_AFTER;
            // With wrong clocks, the entry of a gateway that is offline may be dropped, or replaced by an older one.
            let is_held = asks == Some(number) || may_take || !is_alive(&to);
            if is_held && now < at + TURN_MAX {
                return;
            }
        }

        let awaits_offline_gateway = leader.missing.values().any(|since| now < *since + TURN_MAX);
        let is_alone = members.len() == 1;
        let have_earlier_grants_expired = now >= leader.since + self.election_timeout * FIRST_GRANT_AFTER;
        let may_grant = !awaits_offline_gateway && (is_alone || have_earlier_grants_expired);

        // The remaining voters must form a majority. If they cannot even when all are alive, the order does not matter.
        let alive = voters.iter().filter(|voter| is_alive(&voter.node)).count();
        let leaves_quorum = |node: &NodeId| {
            let is_voter = voters.iter().any(|voter| voter.node == *node);
            alive == voters.len() || 2 * (alive - usize::from(is_voter)) > voters.len()
        };

        let candidates = members.iter().filter(|member| member.alive).map(|member| &member.voter.node);
        let mut candidates: Vec<(bool, NodeId, u32)> = candidates
            .filter(|node| may_grant && leaves_quorum(node))
            .filter_map(|node| Some((*node == self.me, node.clone(), lease_of(replication, node).asks?)))
            .collect();
        // The flag sorts the leader last, so that it hands over only once.
        candidates.sort();
        let next = candidates.into_iter().next().map(|(_, to, number)| (to, number));

        leader.given = next.clone().map(|(to, number)| (to, number, now));
        let own = lease_of(replication, &self.me);
        if own.given != next {
            self.publish(cx, replication, &Turn { given: next, ..own });
        }
    }
}

fn lease_of(replication: &Replication, node: &NodeId) -> Turn {
    replication.replica().system(node).unwrap_or_default()
}

/// The gateways of this region that await or hold a restart lease.
fn requesters(replication: &Replication) -> Vec<NodeId> {
    let requesting = replication.replica().system_values::<Turn>().filter(|(_, lease)| lease.asks.is_some());
    requesting.map(|(node, _)| node).filter(|node| replication.local_info_of(node).is_some()).cloned().collect()
}
