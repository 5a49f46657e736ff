//! The way of a shared receiver's copy (Q6).
//!
//! Invariant: a copy crosses only the direct link of two gateways of one region, which have proved their keys to each
//! other and are no outposts.

use serde::Serialize;

use crate::data::state::entry::Value;
use crate::data::system;
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use crate::interface::event::Reply;
use crate::interface::message::QueryMessage;
use crate::interface::message::query::{Ask, Outcome, Query, QueryAnswer};
use crate::node::topology::topology;
use crate::node::{Node, queries};
use sensorctl_values::id::RequestId;

impl Node {
    /// Publishes `@shares` or `@copies`.
    pub(super) fn publish_for_driver(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        name: &str,
        value: &impl Serialize,
    ) {
        self.replication.publish(cx, system::channel(name), Value::of(value));
        cx.reply(request, Reply::Done);
    }

    /// Routes a query or an answer of this node's driver.
    pub(super) fn on_own_query(&mut self, cx: &mut Cx<'_>, message: QueryMessage) {
        match message {
            QueryMessage::Query(query @ Query { ask: Ask::Hold(_), .. }) => self.send_copy(cx, query),
            other => queries::route(cx, topology!(self), &mut self.queries, other),
        }
    }

    /// Without a link, the query fails, and one is made for the next attempt.
    fn send_copy(&mut self, cx: &mut Cx<'_>, query: Query) {
        let (id, me) = (query.id, self.me.node.clone());
        let link = self.sessions.link_of(&query.to);
        if link.is_none() {
            self.replication.gossip.want(cx.now.mono, &query.to);
        }

        // The `@node` of an earlier start says nothing about the version that runs now.
        let peer = link.and_then(|link| self.sessions.peer_on(link));
        let info = peer.and_then(|peer| self.replication.info_of(&peer.node).filter(|info| info.start == peer.start));
        let holds_copies = info.is_some_and(|info| info.holds_copies());

        let message = QueryMessage::Query(Query { route: vec![me.clone()], ..query });
        let why = match link {
            None => "there is no direct link",
            Some(link) if !holds_copies || !self.topology().may_carry_secrets(link) => "it may not hold a copy",
            Some(link) if !self.queries.has_room(link, &message) => "too many requests wait",
            Some(link) => {
                self.queries.on_forwarded(cx.now.mono, (me, id), link, Vec::new());
                return self.queries.send(cx, link, message);
            }
        };

        let answer = QueryAnswer { id, by: me, route: Vec::new(), outcome: Outcome::Failed(why.to_owned()) };
        cx.fx.push(Effect::Query { message: Box::new(QueryMessage::QueryAnswer(answer)) });
    }
}
