//! Routes queries to the target gateway, and responses back along the same path (Q1, Q2, Q4).
//!
//! A query carries its route, so an answer needs no state on its way. Gateways remember a query only to report a link
//! that breaks behind it.

use crate::cluster::queries::{HOPS_MAX, Queries, is_within_limits};
use crate::data::roster::Role;
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use crate::interface::message::QueryMessage;
use crate::interface::message::query::{Ask, Outcome, Query, QueryAnswer};
use crate::interface::notice::Notice;
use crate::node::topology::Topology;
use sensorctl_values::id::{LinkId, NodeId};

/// Routes a query or an answer: one of this node's driver, or one of a peer that has passed the checks.
#[inline(never)]
pub(super) fn route(cx: &mut Cx<'_>, topology: Topology<'_>, queries: &mut Queries, message: QueryMessage) {
    match message {
        QueryMessage::Query(query) => route_query(cx, topology, queries, query),
        QueryMessage::QueryAnswer(answer) => route_answer(cx, topology, queries, answer),
    }
}

#[inline(never)]
pub(super) fn on_message(
    cx: &mut Cx<'_>,
    topology: Topology<'_>,
    queries: &mut Queries,
    link: LinkId,
    mut message: QueryMessage,
) {
    let Some(peer) = topology.sessions.name_on(link) else { return };
    // An outpost may only send on its own behalf, and may only read.
    let is_allowed = !topology.is_outpost(peer)
        || match &mut message {
            QueryMessage::Query(query) => {
                query.role = Role::Read;
                query.route == [peer.clone()]
            }
            QueryMessage::QueryAnswer(answer) => answer.by == *peer,
        };
    if !is_allowed || !is_within_limits(&message) {
        let why = format!("{} is too large, or an outpost sent it in another's name", message.type_name());
        return cx.notice(Notice::Rejected { link, why });
    }

    if let QueryMessage::Query(Query { ask: Ask::Hold(_), to, route, .. }) = &message
        && !(*to == topology.me.node && *route == [peer.clone()] && topology.may_carry_secrets(link))
    {
        let why = "the copy of a receiver is taken only directly from a gateway of this region".to_owned();
        return cx.notice(Notice::Rejected { link, why });
    }

    queries.on_used(link, cx.now.mono);
    route(cx, topology, queries, message);
}

/// Tells the requesters of the queries that a closed link leaves unanswered (Q2).
pub(super) fn on_link_down(cx: &mut Cx<'_>, topology: Topology<'_>, queries: &mut Queries, link: LinkId) {
    for (id, route) in queries.on_link_down(link) {
        route_answer(cx, topology, queries, QueryAnswer::interruption(id, topology.me.node.clone(), route));
    }
}

/// Passes a query on. From a dead end it goes back one step, to try another way from there.
fn route_query(cx: &mut Cx<'_>, topology: Topology<'_>, queries: &mut Queries, query: Query) {
    let me = topology.me.node.clone();
    if query.to == me {
        return cx.fx.push(Effect::Query { message: Box::new(QueryMessage::Query(query)) });
    }

    let key = (query.route.first().unwrap_or(&me).clone(), query.id);
    queries.forget(&key);

    let mut onward = query.clone();
    // A link that we have asked to close would drop the query, so it is the last choice.
    let released = topology.replication.gossip().released_peers(cx.now.mono);
    let hop = |avoid: &[NodeId]| next_hop(topology, &query.to, &query.route, avoid);
    let link = match hop(&[&query.avoid[..], &released].concat()).or_else(|| hop(&query.avoid)) {
        _ if query.route.len() + query.avoid.len() >= HOPS_MAX => None,
        Some(link) => {
            queries.on_forwarded(cx.now.mono, key, link, query.route.clone());
            onward.route.push(me.clone());
            Some(link)
        }
        None => {
            onward.avoid.push(me.clone());
            onward.route.pop().and_then(|previous| topology.sessions.link_of(&previous))
        }
    };

    let onward = QueryMessage::Query(onward);
    let why = match link {
        Some(link) if queries.has_room(link, &onward) => return queries.send(cx, link, onward),
        Some(_) => format!("too many requests wait at {me}"),
        None => "no link leads there".to_owned(),
    };
    route_answer(
        cx,
        topology,
        queries,
        QueryAnswer { id: query.id, by: me, route: query.route, outcome: Outcome::Failed(why) },
    );
}

/// Forwards a response. If the link back is gone, the gateway at its other end has told the requester.
fn route_answer(cx: &mut Cx<'_>, topology: Topology<'_>, queries: &mut Queries, mut answer: QueryAnswer) {
    queries.forget(&(answer.route.first().unwrap_or(&topology.me.node).clone(), answer.id));

    let Some(previous) = answer.route.pop() else {
        return cx.fx.push(Effect::Query { message: Box::new(QueryMessage::QueryAnswer(answer)) });
    };
    let answer = QueryMessage::QueryAnswer(answer);
    if let Some(link) = topology.sessions.link_of(&previous).filter(|link| queries.has_room(*link, &answer)) {
        queries.send(cx, link, answer);
    }
}

/// The link that most likely leads to the gateway `to`. Peers in `route` or `avoid` are excluded.
pub(super) fn next_hop(topology: Topology<'_>, to: &NodeId, route: &[NodeId], avoid: &[NodeId]) -> Option<LinkId> {
    let region = topology.replication.info_of(to).map(|info| &info.region);
    // Use an uplink only for queries to a gateway on its other side.
    let site = if topology.replication.is_metered() { Some(&topology.params.region) } else { region };
    let crosses = region != Some(&topology.params.region);
    let uplink = if crosses { site.and_then(|site| topology.replication.gossip().uplink_of(site)) } else { None };

    let is_usable = |link: &LinkId| {
        let is_wrong_uplink = Some(*link) != uplink && topology.replication.gossip().is_uplink(*link);
        !is_wrong_uplink
            && topology.sessions.name_on(*link).is_some_and(|peer| {
                !route.contains(peer) && !avoid.contains(peer) && takes_queries_for(topology, peer, to)
            })
    };
    // A gateway's entries arrive from the parent in its push tree, so that link leads to the gateway, even behind NAT.
    let towards = |node: &NodeId| {
        let direct = topology.sessions.link_of(node).filter(is_usable);
        direct.or_else(|| topology.replication.parent_of(node).filter(is_usable))
    };

    // Our leader keeps a link to the top's (H15), while the parent may be a border link whose other end hangs.
    let is_for_top_leader = crosses && topology.top_leader().as_ref() == Some(to);
    let own_leader = if is_for_top_leader { topology.region.leader() } else { None };

    let remote_site = if crosses { site } else { None };
    let known_link = (topology.sessions.link_of(to).filter(is_usable))
        .or_else(|| uplink.filter(is_usable))
        .or_else(|| towards(&topology.uplink_end(remote_site?)?))
        .or_else(|| topology.sessions.link_of(own_leader?).filter(is_usable))
        .or_else(|| towards(to));
    if known_link.is_some() {
        return known_link;
    }

    // A leader has links to all voters of its region, and the top-level leader to all regions.
    let peers = topology.sessions.peers();
    let regions = topology.hierarchy.map(|hierarchy| hierarchy.regions());
    let their_leader = regions.zip(region).and_then(|(regions, region)| regions.leader(region));
    let waypoints = (their_leader.map(|claim| &claim.node).into_iter())
        .chain(if crosses { None } else { topology.region.leader() })
        .chain(peers.iter().filter(|peer| topology.replication.info_of(peer).map(|info| &info.region) == region))
        .chain(regions.and_then(|regions| regions.top_leader()))
        .chain(topology.region.leader())
        .chain(&peers);
    waypoints.filter(|node| **node != topology.me.node).find_map(towards)
}

/// True if `peer` can answer or pass on a query for the gateway `to`. An outpost passes none on.
fn takes_queries_for(topology: Topology<'_>, peer: &NodeId, to: &NodeId) -> bool {
    (peer == to || !topology.is_outpost(peer)) && topology.replication.info_of(peer).is_some()
}
