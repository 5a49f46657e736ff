//! Access control for a closed cluster: authorizes links and admits new gateways.
//!
//! Owns the roster. Members exchange its changes, and compare the full roster when a link comes up.
//!
//! An open cluster can be closed while running: existing links stay in use until mutually authenticated ones replace
//! them.
//!
//! Invariants: a new gateway is announced only once the use of its token is on disk, so a crash cannot allow a token to
//! be reused. A removal takes effect as soon as it is known.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::data::roster::{Change, Grant, Roster};
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use crate::interface::event::{RefusedCommand, Reply};
use crate::interface::hard_state::Record;
use crate::interface::message::AccessMessage;
use crate::interface::message::access::Roster as RosterMessage;
use crate::interface::message::session::Hello;
use sensorctl_values::id::{Hash, LinkId, NodeId, PersistSeq, RequestId};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::{VecMap, VecSet};

/// Maximum lines per message, well below the frame limit. Each use of a token counts as an extra line.
const LINES_SENT: usize = 2000;
/// How long links that predate the closing of the cluster may stay in use.
const REPLACED_WITHIN: Duration = Duration::from_secs(10);
/// Maximum number of uses of one token.
pub const USES_MAX: u32 = 1000;

/// Who may use the links of one node.
#[derive(Debug)]
pub struct Access {
    roster: Roster,
    /// True if the roster has an outpost.
    has_outposts: bool,
    /// Gateways whose keys have changed since the node last asked. Only an outpost collects them.
    revoked: Vec<NodeId>,
    /// The key of this node.
    me: Option<Hash>,
    /// All links, with each peer's authenticated key.
    keys: VecMap<LinkId, Option<Hash>>,
    /// Links that predate the closing of the cluster and must be replaced by `old_due`.
    old: BTreeSet<LinkId>,
    old_due: Mono,
    /// Roster lines received while the cluster is open and this node is not yet among them.
    offered: Roster,
    /// Fingerprints that came on links which the peer already used, but this node did not yet (T9).
    early_fingerprints: VecMap<LinkId, Hash>,
    /// Own changes that are not on disk yet, with the request that waits for them.
    pending: Vec<PendingChanges>,
    facts: Vec<Fact>,
}

#[derive(Debug)]
struct PendingChanges {
    write: PersistSeq,
    changes: Vec<Change>,
    request: RequestId,
    reply: Reply,
}

/// Something that the node has to act on.
#[derive(Clone, Debug, PartialEq)]
pub enum Fact {
    /// Send this to all peers but `except`.
    Broadcast { message: RosterMessage, except: Option<LinkId> },
    /// This gateway was removed from the cluster: its link ends.
    Removed { link: LinkId, node: NodeId },
    /// This link predates the closing of the cluster: replace it with an authenticated one.
    Replace { link: LinkId },
    /// This link was not replaced in time: it ends.
    Unproved { link: LinkId },
    /// A peer has closed the cluster. Add the members that only this node knows.
    Closed,
    /// A change that is on disk answers this request.
    Answer { request: RequestId, reply: Reply },
}

impl Access {
    /// Starts with the persisted roster, which is empty for an open cluster. `me` is this node's key.
    pub fn new(roster: Roster, me: Option<Hash>) -> Self {
        let has_outposts = roster.outposts().next().is_some();
        Self {
            roster,
            has_outposts,
            me,
            keys: VecMap::new(),
            old: BTreeSet::new(),
            old_due: Mono::NEVER,
            offered: Roster::default(),
            early_fingerprints: VecMap::new(),
            pending: Vec::new(),
            revoked: Vec::new(),
            facts: Vec::new(),
        }
    }

    /// Takes what happened since the last call, in order.
    pub fn take_facts(&mut self) -> Vec<Fact> {
        std::mem::take(&mut self.facts)
    }

    /// Who belongs to the cluster.
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// True if the roster has an outpost.
    pub(crate) fn has_outposts(&self) -> bool {
        self.has_outposts
    }

    /// Takes the gateways whose signatures this outpost can no longer pass on.
    pub(crate) fn take_revoked(&mut self) -> Vec<NodeId> {
        std::mem::take(&mut self.revoked)
    }

    /// True if the peer on this link has proved the key of an outpost.
    pub(crate) fn is_outpost_on(&self, link: LinkId) -> bool {
        self.has_outposts && self.key_on(link).is_some_and(|key| self.roster.is_outpost(&key))
    }

    /// True if the peer on this link has proved the key of a gateway of a closed cluster that is no outpost.
    pub(crate) fn may_change_roster(&self, link: LinkId) -> bool {
        self.roster.is_closed() && self.is_proved(link) && !self.is_outpost_on(link)
    }

    /// True if the roster says that this node's key was removed.
    pub(crate) fn is_removed(&self) -> bool {
        self.me.is_some_and(|me| self.roster.mentions(&me) && self.roster.line(&me).is_none())
    }

    /// A connection is established, and the peer has authenticated with this key. True if it may send HELLO.
    pub fn on_link_up(&mut self, link: LinkId, key: Option<Hash>) -> bool {
        self.keys.insert(link, key);
        self.knows(link)
    }

    /// A connection is gone.
    pub fn on_link_down(&mut self, link: LinkId) {
        self.keys.remove(&link);
        self.early_fingerprints.remove(&link);
        self.old.remove(&link);
    }

    /// True if the peer on this link may use it.
    pub fn knows(&self, link: LinkId) -> bool {
        !self.roster.is_closed() || self.old.contains(&link) || self.is_proved(link)
    }

    fn is_proved(&self, link: LinkId) -> bool {
        self.key_on(link).is_some_and(|key| self.roster.gateway(&key).is_some())
    }

    fn key_on(&self, link: LinkId) -> Option<Hash> {
        self.keys.get(&link).copied().flatten()
    }

    /// The reason to reject a member's HELLO, if any.
    pub(crate) fn objection(&self, link: LinkId, hello: &Hello) -> Option<String> {
        if !self.roster.is_closed() {
            return None;
        }
        let key = self.key_on(link)?;
        let assignment = self.roster.gateway(&key)?;
        if assignment.node != hello.node {
            return Some(format!(
                "{} holds the key of {} and says that it is {}",
                hello.addr, assignment.node, hello.node
            ));
        }

        let region = assignment.region.as_ref().filter(|region| **region != hello.region)?;
        let Hello { node, region: claimed, .. } = hello;
        Some(format!(
            "{node} was let in for region {region}, and says that it is of {claimed}. To move it, run `sensorctl token \
             gateway --name {node} --region {claimed}` on another gateway, and on {node} the line that this prints"
        ))
    }

    /// This link is ready for use. If it began before the cluster was closed, it is to be replaced like the others.
    pub fn on_peer_up(&mut self, link: LinkId) {
        if self.old.contains(&link) {
            self.facts.push(Fact::Replace { link });
        }
    }

    /// The message that starts a roster comparison on a link that is ready for use. A peer without a key may not
    /// support rosters, and gets only the losses of an open cluster, if there are any.
    pub(crate) fn greeting(&self, link: LinkId) -> Option<AccessMessage> {
        if self.key_on(link).is_none() {
            return self.losses_of_open_cluster();
        }
        let fingerprint = Some(self.roster.fingerprint());
        Some(AccessMessage::Roster(RosterMessage { hub_time: None, fingerprint, lines: Vec::new() }))
    }

    fn losses_of_open_cluster(&self) -> Option<AccessMessage> {
        if self.roster.is_closed() || !self.roster.lines().any(|(_, line)| line.is_loss()) {
            return None;
        }
        let wanted = self.roster.lines().filter(|(_, line)| line.is_loss() || matches!(line.grant, Grant::Closed(_)));
        let lines = chunks(wanted.map(|(about, line)| (*about, line.clone())).collect()).into_iter().next()?;
        Some(AccessMessage::Roster(RosterMessage { hub_time: None, fingerprint: None, lines }))
    }

    /// Merges a peer's roster message, and returns what the peer lacks.
    pub fn on_message(&mut self, cx: &mut Cx<'_>, link: LinkId, message: RosterMessage) -> Vec<AccessMessage> {
        let was_closed = self.roster.is_closed();
        // A stolen outpost must not be able to admit or remove members.
        let message = if self.is_outpost_on(link) { RosterMessage { lines: Vec::new(), ..message } } else { message };
        let lines = if was_closed { message.lines } else { self.wanted(message.lines) };
        self.take_over(cx, lines, Some(link));

        if !was_closed && self.roster.is_closed() {
            self.facts.push(Fact::Closed);
        }
        self.answer_fingerprint(message.fingerprint)
    }

    /// Remembers the fingerprint of a message on a link that is not in use. A peer sends it only once.
    pub(crate) fn on_early_message(&mut self, link: LinkId, message: &RosterMessage) {
        if let Some(fingerprint) = message.fingerprint
            && self.key_on(link).is_some()
        {
            self.early_fingerprints.insert(link, fingerprint);
        }
    }

    /// What the peer lacks, if its fingerprint came before the link was in use.
    pub(crate) fn answer_early_message(&mut self, link: LinkId) -> Vec<AccessMessage> {
        let fingerprint = self.early_fingerprints.remove(&link);
        self.answer_fingerprint(fingerprint)
    }

    fn answer_fingerprint(&self, fingerprint: Option<Hash>) -> Vec<AccessMessage> {
        match fingerprint {
            Some(theirs) if theirs != self.roster.fingerprint() => self.full_roster(),
            _ => Vec::new(),
        }
    }

    /// Merges changes, and forwards those that had an effect to the peers.
    pub fn take_over(&mut self, cx: &mut Cx<'_>, changes: Vec<Change>, except: Option<LinkId>) {
        let merged = self.take(cx, changes);
        if !merged.is_empty() {
            self.write(cx, &merged);
            self.publish(cx, merged, except);
        }
    }

    /// The roster lines to accept while the cluster is open: none until this node is listed, or the others would lock
    /// it out.
    fn wanted(&mut self, lines: Vec<Change>) -> Vec<Change> {
        self.offered.merge(lines);
        let mut after = self.roster.clone();
        after.merge(self.offered.lines().map(|(about, line)| (*about, line.clone())));
        let is_listed = self.me.is_some_and(|me| after.gateway(&me).is_some());
        if after.is_closed() && !is_listed {
            Vec::new()
        } else {
            std::mem::take(&mut self.offered).into_lines().collect()
        }
    }

    /// Admits a token holder, records a token, or removes lines. Replies once the change is on disk.
    ///
    /// # Errors
    /// If the cluster is open before and after, and nobody can be kept out; or if this node is an outpost.
    pub(crate) fn change(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        changes: Vec<Change>,
        reply: Reply,
    ) -> Result<(), RefusedCommand> {
        let is_closing = changes.iter().any(|(_, line)| matches!(line.grant, Grant::Closed(_)));
        let is_about_losses = !changes.is_empty() && changes.iter().all(|(_, line)| line.is_loss());
        if !self.roster.is_closed() && !is_closing && !is_about_losses {
            return Err(RefusedCommand::IsOpen);
        }
        if self.me.is_some_and(|me| self.roster.is_outpost(&me)) {
            return Err(RefusedCommand::OutpostAsked);
        }

        let changes = self.take(cx, changes);
        let write = self.write(cx, &changes);
        self.pending.push(PendingChanges { write, changes, request, reply });
        Ok(())
    }

    /// Publishes the changes that are now durable.
    pub fn on_persisted(&mut self, cx: &mut Cx<'_>) {
        let done = self.pending.extract_if(.., |pending| cx.writes.is_durable(pending.write)).collect::<Vec<_>>();
        for PendingChanges { changes, request, reply, .. } in done {
            if !changes.is_empty() {
                self.publish(cx, changes, None);
            }
            self.facts.push(Fact::Answer { request, reply });
        }
    }

    /// When to call [`Access::on_deadline`] next.
    pub fn deadline(&self) -> Mono {
        self.old_due
    }

    /// Ends links that should have been replaced by now.
    pub fn on_deadline(&mut self, now: Mono) {
        if self.old_due <= now {
            self.old_due = Mono::NEVER;
            self.facts.extend(std::mem::take(&mut self.old).into_iter().map(|link| Fact::Unproved { link }));
        }
    }

    /// Merges changes, and ends the links of keys that they remove.
    fn take(&mut self, cx: &Cx<'_>, changes: Vec<Change>) -> Vec<Change> {
        let was_closed = self.roster.is_closed();
        let merged = self.roster.merge(changes);
        if merged.iter().any(|(_, line)| matches!(line.grant, Grant::Outpost(_))) {
            self.has_outposts = self.roster.outposts().next().is_some();
        }

        if !self.roster.is_closed() {
            self.old.clear();
            return merged;
        }
        if !was_closed {
            self.old = self.keys.keys().copied().filter(|link| !self.is_proved(*link)).collect();
            self.old_due = cx.now.mono + REPLACED_WITHIN;
        }

        for (key, line) in &merged {
            let Some(assignment) = line.assignment() else { continue };
            // A new key counts too. This outpost may have been alone to know of the old one's removal (A8), and then has
            // received batches of that key since.
            if self.me.is_some_and(|me| self.roster.is_outpost(&me)) {
                self.revoked.push(assignment.node.clone());
            }
            if line.holds() {
                continue;
            }

            let links = self.keys.iter().filter(|(_, existing)| existing.as_ref() == Some(key)).map(|(link, _)| *link);
            self.facts.extend(links.map(|link| Fact::Removed { link, node: assignment.node.clone() }));
        }
        merged
    }

    fn write(&self, cx: &mut Cx<'_>, changes: &[Change]) -> PersistSeq {
        cx.write(changes.iter().map(|(about, line)| Record::Roster(*about, line.clone())).collect())
    }

    /// Tells the driver and the peers.
    fn publish(&mut self, cx: &mut Cx<'_>, changes: Vec<Change>, except: Option<LinkId>) {
        cx.fx.push(Effect::Roster { changes: changes.clone() });
        // Replace old links only now, because the driver has only just learned to authenticate links by key.
        if changes.iter().any(|(_, line)| matches!(line.grant, Grant::Closed(_))) {
            self.facts.extend(self.old.iter().map(|link| Fact::Replace { link: *link }));
        }
        for lines in chunks(changes) {
            self.facts
                .push(Fact::Broadcast { message: RosterMessage { hub_time: None, fingerprint: None, lines }, except });
        }
    }

    fn full_roster(&self) -> Vec<AccessMessage> {
        let pending: VecSet<&Hash> = self.pending.iter().flat_map(|u| &u.changes).map(|(about, _)| about).collect();
        let lines = self.roster.lines().filter(|(about, _)| !pending.contains(about));
        let lines = lines.map(|(about, line)| (*about, line.clone())).collect();
        let messages =
            chunks(lines).into_iter().map(|lines| RosterMessage { hub_time: None, fingerprint: None, lines });
        messages.map(AccessMessage::Roster).collect()
    }
}

/// Splits lines into messages. The line that specifies which interfaces are closed goes first, because a roster without
/// it closes all of them.
fn chunks(mut lines: Vec<Change>) -> Vec<Vec<Change>> {
    lines.sort_by_key(|(_, line)| !matches!(line.grant, Grant::Closed(_)));
    let mut all: Vec<Vec<Change>> = Vec::new();
    let mut room = 0;
    for line in lines {
        let weight = 1 + line.1.used.len();
        if room < weight {
            all.push(Vec::new());
            room = LINES_SENT;
        }
        room = room.saturating_sub(weight);
        if let Some(last) = all.last_mut() {
            last.push(line);
        }
    }
    all
}
