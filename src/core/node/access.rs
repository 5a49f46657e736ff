//! Routes access control events between links, clients and the roster.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::access;
use crate::access::USES_MAX;
use crate::cx::Cx;
use crate::effect::Effect;
use crate::event::{RefusedCommand, Reply};
use crate::id::{Hash, LinkId, NodeId, RegionId, RequestId};
use crate::message::session::Hello;
use crate::message::{AccessMessage, GossipMessage};
use crate::node::Node;
use crate::node::clients::{refuse, reply};
use crate::roster::{Assignment, Change, Closed, Grant, Line, Naming, Newcomer, TOKEN_NAME_MAX, Welcome};
use crate::signature::Signer;
use crate::system::NodeInfo;
use crate::view::Liveness as Life;

/// Gateways that a newcomer is told to contact first.
const WELCOME_PEERS_MAX: usize = 5;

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
            None => self.sessions.on_hello(cx, link, hello),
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
    #[doc(hidden)]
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
                access::Fact::Tell { message, except } => {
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
                    let members = self.lines_of_members();
                    self.access.take_over(cx, members, None);
                }
                access::Fact::Answer { request, reply: answer } => reply(cx, request, answer),
            }
        }
        any
    }

    /// Lets in a newcomer that has a token. `me` is the key of this node.
    pub(super) fn on_admit(&mut self, cx: &mut Cx<'_>, request: RequestId, newcomer: &Newcomer, me: Hash) {
        let is_known = |node: &_| *node == self.me.node || self.replication.info_of(node).is_some();
        let roster = self.access.roster();
        let is_founder = self.params.initial_voters.values().flatten().min() == Some(&self.me.node);
        let naming = if is_founder { Naming::Number } else { Naming::Key };
        let newcomer = &Newcomer { region: self.region_to_bind(newcomer), ..newcomer.clone() };
        let admitted = roster.admit_naming(newcomer, me, &self.me.node, cx.now.wall, is_known, naming);
        match admitted {
            Ok((assignment, changes)) => {
                let welcome = self.welcome(assignment, changes.clone());
                self.change_roster(cx, request, changes, Reply::Admitted(Box::new(welcome)));
            }
            Err(why) => refuse(cx, request, RefusedCommand::NotAdmitted(why)),
        }
    }

    /// The region of a newcomer's key, unless its token names one. A replacement keeps that of the key that it replaces.
    fn region_to_bind(&self, newcomer: &Newcomer) -> Option<RegionId> {
        let roster = self.access.roster();
        newcomer.region.clone().or_else(|| match &roster.line(&newcomer.token)?.grant {
            Grant::Newcomers { node: Some(node), region: None, .. } => roster.last_region_of(node).cloned(),
            _ => None,
        })
    }

    /// The region of a gateway, however long it has been silent.
    #[doc(hidden)]
    pub fn region_of(&self, node: &NodeId) -> Option<RegionId> {
        self.topology().region_of(node)
    }

    /// The regions that only the roster knows, with their gateways: after a restore, the sites that have not joined again.
    #[doc(hidden)]
    pub fn absent_regions(&self) -> BTreeMap<RegionId, Vec<NodeId>> {
        self.topology().absent_regions()
    }

    /// All that a newcomer needs to run.
    fn welcome(&self, assignment: Assignment, changes: Vec<Change>) -> Welcome {
        let mut roster = self.access.roster().clone();
        roster.merge(changes);
        let newcomer = &assignment.node;
        let is_dialed = |info: &NodeInfo| info.metered.is_none() || Some(&info.region) == assignment.region.as_ref();
        let known =
            self.replication.members().filter(|(node, info)| !info.left && *node != newcomer && is_dialed(info));
        let own = std::iter::once(self.params.addr.to_string());
        let others = known.map(|(_, info)| info.addr.to_string()).filter(|addr| **addr != *self.params.addr);
        let peers = own.chain(others).take(WELCOME_PEERS_MAX).collect();
        Welcome {
            cluster: self.params.cluster.clone(),
            peers,
            cluster_id: self.cluster(),
            region: assignment
                .region
                .clone()
                .or_else(|| self.region_of(newcomer))
                .unwrap_or_else(|| self.params.region.clone()),
            node: assignment.node,
            voters: self.params.initial_voters.clone(),
            roster: roster.lines().map(|(about, line)| (*about, line.clone())).collect(),
        }
    }

    /// Records a token.
    pub(super) fn on_grant(&mut self, cx: &mut Cx<'_>, request: RequestId, token: Hash, grant: Grant) {
        let objection = match &grant {
            Grant::Closed(_) | Grant::Outpost(_) => Some("this is not a token".to_owned()),
            // An admitted gateway may get a second key, to replace the first.
            Grant::Gateway(assignment) if self.access.roster().keys_of(&assignment.node).next().is_none() => {
                Some("a gateway comes in by a token".to_owned())
            }
            Grant::Client { name, .. } if name.is_empty() || name.chars().count() > TOKEN_NAME_MAX => {
                Some(format!("a token has a name of 1 to {TOKEN_NAME_MAX} characters"))
            }
            Grant::Newcomers { uses, .. } if !(1..=USES_MAX).contains(uses) => {
                Some(format!("a token lets in 1 to {USES_MAX} gateways"))
            }
            Grant::Gateway(_) | Grant::Client { .. } | Grant::Newcomers { .. } => None,
        };
        if let Some(why) = objection {
            return refuse(cx, request, RefusedCommand::Token(why));
        }
        let line = Line::new(grant, &self.me.node, cx.now.wall);
        self.change_roster(cx, request, vec![(token, line)], Reply::Done);
    }

    /// Removes keys and tokens for good.
    pub(super) fn on_revoke(&mut self, cx: &mut Cx<'_>, request: RequestId, about: Vec<Hash>) {
        let changes = self.access.roster().removing(about, &self.me.node, cx.now.wall);
        self.change_roster(cx, request, changes, Reply::Done);
    }

    /// Closes the cluster, or parts of it, or opens them again.
    pub(super) fn on_close(&mut self, cx: &mut Cx<'_>, request: RequestId, closed: Closed) {
        let roster = self.access.roster();
        let mut changes = Vec::new();
        if closed.links && !roster.is_closed() {
            let Some(group) = self.group() else { return refuse(cx, request, self.topology().not_joined()) };
            let voters = group.voters();
            let unheard = voters.iter().filter(|voter| self.replication.info_of(&voter.node).is_none());
            let unheard: Vec<&str> = unheard.map(|voter| voter.node.as_str()).collect();
            if !unheard.is_empty() {
                return refuse(cx, request, RefusedCommand::Unheard(unheard.join(", ")));
            }
            let is_alive =
                |node: &NodeId| *node == self.me.node || self.replication.liveness_of(node) == Some(Life::Alive);
            let keyless =
                self.replication.members().filter(|(node, info)| info.key.is_none() && !info.left && is_alive(node));
            let keyless: Vec<String> = keyless.map(|(node, _)| node.to_string()).collect();
            if !keyless.is_empty() {
                return refuse(cx, request, RefusedCommand::NoKey(keyless.join(", ")));
            }
            changes = self.lines_of_members();
            // Keys from when the cluster was closed before.
            let others = changes.iter().filter_map(|(key, line)| Some((key, line.place()?)));
            let others = others
                .flat_map(|(key, assignment)| roster.keys_of(&assignment.node).filter(move |existing| existing != key));
            let others: Vec<Hash> = others.collect();
            changes.extend(roster.removing(others, &self.me.node, cx.now.wall));
        }
        if closed.api && !closed.links {
            return refuse(cx, request, RefusedCommand::LinksOpen);
        }
        changes.push(roster.closing(closed, &self.me.node, cx.now.wall));
        self.change_roster(cx, request, changes, Reply::Done);
    }

    /// Roster lines for known gateways that are not listed yet, with their announced keys. All gateways write the same
    /// lines.
    fn lines_of_members(&self) -> Vec<Change> {
        let alive = self.replication.members().filter(|(_, info)| !info.left);
        let line = |(node, info): (&NodeId, NodeInfo)| {
            let grant = Grant::Gateway(Assignment { node: node.clone(), region: None });
            let key = info.key.filter(|key| !self.access.roster().mentions(key))?;
            Some((key, Line::new(grant, node, info.start.wall())))
        };
        alive.filter_map(line).collect()
    }

    fn change_roster(&mut self, cx: &mut Cx<'_>, request: RequestId, changes: Vec<Change>, answer: Reply) {
        if let Err(why) = self.access.change(cx, request, changes, answer) {
            refuse(cx, request, why);
        }
    }
}
