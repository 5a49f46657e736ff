//! Routes access control events between links, clients and the roster.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::cluster::access;
use crate::data::signature::Signer;
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use crate::interface::event::RefusedCommand;
use crate::interface::message::session::Hello;
use crate::interface::message::{AccessMessage, GossipMessage};
use crate::node::admission::RosterChange;
use crate::node::{Node, admission};
use sensorctl_values::id::{LinkId, NodeId, RegionId, RequestId};

impl Node {
    /// Rejects a peer whose claimed identity is false.
    #[inline(never)]
    pub(super) fn on_hello(&mut self, cx: &mut Cx<'_>, link: LinkId, hello: Hello) {
        // An unauthorized peer is already disconnected, and gets no reply.
        if !self.access.knows(link) {
            return;
        }
        match self.access.objection(link, &hello) {
            Some(why) => self.sessions.keep_out(cx, link, why),
            None => {
                self.follow_restore(cx, link, &hello);
                self.sessions.on_hello(cx, link, hello);
            }
        }
    }

    pub(super) fn on_access_message(&mut self, cx: &mut Cx<'_>, link: LinkId, message: AccessMessage) {
        let AccessMessage::Roster(roster) = message;
        if let Some(time) = roster.hub_time {
            self.on_hub_time(cx, link, time);
        }
        for answer in self.access.on_message(cx, link, roster) {
            cx.send(link, answer);
        }
    }

    /// Gives this node the means to sign its entries and to verify those of others. Call it before the first event.
    pub fn set_signer(&mut self, signer: Arc<dyn Signer>) {
        self.replication.set_signer(signer);
    }

    /// Removes entries without a signature from an outpost's message (G3).
    #[inline(never)]
    pub(super) fn verify_entries(&mut self, cx: &mut Cx<'_>, link: LinkId, message: &mut GossipMessage) {
        let entries = match message {
            GossipMessage::SensorUpdate(update) => &mut update.entries,
            GossipMessage::StateUpdate(update) => &mut update.entries,
            _ => return,
        };
        let sent = std::mem::take(entries);
        if let Some(from) = self.sessions.name_on(link) {
            *entries = self.replication.verified(cx, self.access.roster(), (link, from), sent);
        }
    }

    /// Passes on what has changed of the roster. Returns true if anything has.
    pub(super) fn route_access_facts(&mut self, cx: &mut Cx<'_>) -> bool {
        self.replication.set_signing(self.access.has_outposts());
        for origin in self.access.take_revoked() {
            self.replication.drop_revoked(cx, self.access.roster(), &origin);
        }

        let facts = self.access.take_facts();
        let any = !facts.is_empty();
        for fact in facts {
            match fact {
                access::Fact::Broadcast { message, except } => {
                    let peers = self.sessions.peers();
                    let links = peers.iter().filter_map(|peer| self.sessions.link_of(peer));
                    for link in links.filter(|link| Some(*link) != except).collect::<Vec<_>>() {
                        cx.send(link, AccessMessage::Roster(message.clone()));
                    }
                }
                access::Fact::Removed { link, node } => {
                    self.sessions.keep_out(cx, link, format!("{node} was removed from this cluster"));
                }
                access::Fact::Replace { link } => {
                    // The end that dialed redials. The new link replaces the old one immediately.
                    let dialed = self.sessions.peer_on(link).and_then(|peer| peer.dialed);
                    cx.fx.extend(dialed.map(|addr| Effect::Dial { addr }));
                }
                access::Fact::Unproved { link } => {
                    let node = self.sessions.name_on(link).map_or_else(|| "a peer".to_owned(), ToString::to_string);
                    self.sessions.keep_out(cx, link, format!("this cluster is closed, and {node} has proved no key"));
                }
                access::Fact::Closed => {
                    let members = admission::lines_of_members(self.topology());
                    self.access.take_over(cx, members, None);
                }
                access::Fact::Answer { request, reply: answer } => cx.reply(request, answer),
            }
        }
        any
    }

    /// The region of a gateway, however long it has been silent.
    pub fn region_of(&self, node: &NodeId) -> Option<RegionId> {
        self.topology().region_of(node)
    }

    /// The regions that only the roster knows, with their gateways: after a restore, the sites that have not joined again,
    /// and without a ledger all others.
    pub fn absent_regions(&self) -> BTreeMap<RegionId, Vec<NodeId>> {
        self.topology().absent_regions()
    }

    /// Applies a change of the roster that a client has requested, or refuses the request.
    pub(super) fn change_roster(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        change: Result<RosterChange, RefusedCommand>,
    ) {
        if let Err(why) = change.and_then(|change| self.access.change(cx, request, change.lines, change.reply)) {
            cx.refuse(request, why);
        }
    }
}
