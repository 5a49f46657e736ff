//! A closed cluster: admits gateways by token, rejects removed ones, and injects unknown peers.

use std::collections::BTreeSet;

use crate::cluster::layout::OUTPOST_SUFFIX;
use crate::cluster::state::{Cluster, Entry, Phase, key_of};
use crate::queue::SimEvent;
use sensorctl_core::data::roster::{Assignment, Change, Closed, Grant, Line, Newcomer, Roster, Welcome};
use sensorctl_core::interface::event::{Command, Event, RefusedCommand, Reply};
use sensorctl_core::interface::message::access::Roster as RosterMessage;
use sensorctl_core::interface::message::session::Hello;
use sensorctl_core::interface::message::{AccessMessage, SessionMessage};
use sensorctl_values::id::{Hash, LinkId, NodeId, RequestId};
use sensorctl_values::rng::Rng;
use sensorctl_values::time::Wall;

/// An operator tries again with another gateway after this time.
const TRY_AGAIN_US: u64 = 1_500_000;
/// A removed gateway keeps running for about this long before its machine is reinstalled.
const REINSTALL_AFTER_US: usize = 4_000_000;

impl Cluster {
    /// Gives the gateways of the scenario each other's keys, if the cluster is closed.
    pub(super) fn enroll_all(&mut self) {
        if !self.plan.scenario.closed || self.plan.scenario.begins_open {
            return;
        }

        let mut roster: Vec<Change> = Vec::new();
        for (m, member) in self.members.iter().enumerate() {
            // The tokens of a fleet's sites name their regions.
            let region = self.plan.scenario.week.then(|| member.params.region.clone());
            let assignment = Assignment { node: member.id.clone(), region };
            let grant = if self.is_outpost(m) { Grant::Outpost(assignment) } else { Grant::Gateway(assignment) };
            roster.push((member.key, Line::new(grant, &member.id, Wall::default())));
        }

        for member in &mut self.members {
            member.disk.enroll(roster.clone());
        }
    }

    /// True if the others know no key of this gateway, so that it must join first. Starts the join.
    pub(super) fn must_join(&mut self, m: usize) -> bool {
        let is_joining = self.entries.values().any(|entry| entry.member == m && entry.key == self.members[m].key);
        let is_enrolled = !self.plan.scenario.closed || self.roster_of(m).is_closed();
        if is_enrolled {
            return false;
        }

        let needs_token = !self.plan.scenario.begins_open || is_joining || self.is_shut_out(m);
        if needs_token {
            self.ask_for_token(m);
        }
        needs_token
    }

    /// The roster on a gateway's disk.
    fn roster_of(&self, m: usize) -> &Roster {
        &self.members[m].disk.store().roster
    }

    /// True if the others have closed the cluster, and none of them knows the key of this gateway.
    fn is_shut_out(&self, m: usize) -> bool {
        let running = self.members.iter().filter_map(|member| Some(member.node.as_ref()?.roster()));
        let mut closed = running.filter(|roster| roster.is_closed()).peekable();
        closed.peek().is_some() && closed.all(|roster| roster.gateway(&self.members[m].key).is_none())
    }

    /// An operator closes the cluster at a gateway that runs, or opens it again.
    pub(super) fn close_or_open(&mut self, m: usize) -> bool {
        if !self.plan.scenario.begins_open {
            return false;
        }
        let Some(node) = self.members[m].node.as_ref() else { return false };
        let closed = Closed { links: !node.roster().is_closed(), api: false };
        let id = self.request();
        self.step(m, Event::Asked { request: RequestId(id), command: Command::Close { closed } });
        true
    }

    /// An operator makes a token at a gateway that runs.
    fn ask_for_token(&mut self, m: usize) {
        let issuers: Vec<usize> =
            (0..self.members.len()).filter(|other| *other != m && self.can_issue(*other)).collect();
        let Some(issuer) = self.rng.pick(&issuers).copied() else {
            return self.queue.after(TRY_AGAIN_US, SimEvent::Start { member: m });
        };

        let token = Hash::of(&self.rng.bits().to_le_bytes());
        let at = self.queue.now();
        let until = self.members[issuer].clock.now(at).wall + std::time::Duration::from_secs(86_400);
        let node = Some(self.members[m].id.clone());
        let issuing = self.members[issuer].key;
        let outpost = self.is_outpost(m);
        let grant = Grant::Newcomers { issuer: issuing, uses: 1, until, node, region: None, outpost };

        let entry = Entry { member: m, issuer, token, key: self.members[m].key };
        self.request_join(entry, Command::Grant { token, grant });
        self.queue.after(TRY_AGAIN_US, SimEvent::Start { member: m });
    }

    /// Whether a gateway can make a token. In a fleet, only the hub's gateways do.
    fn can_issue(&self, m: usize) -> bool {
        let member = &self.members[m];
        let may_issue = !self.plan.scenario.week || self.group_of(m) == self.group_of(0);
        may_issue && member.node.is_some() && self.roster_of(m).gateway(&member.key).is_some()
    }

    /// Presents an entry's token and key to the gateway that made the token.
    fn request_admission(&mut self, entry: Entry) {
        let newcomer = Newcomer { key: entry.key, token: entry.token, node: None, region: None };
        let command = Command::Admit { newcomer, me: self.members[entry.issuer].key };
        self.request_join(entry, command);
    }

    fn request_join(&mut self, entry: Entry, command: Command) {
        let id = self.request();
        let issuer = entry.issuer;
        // Abandon this member's earlier requests.
        self.entries.retain(|_, other| other.member != entry.member);
        self.entries.insert(id, entry);
        self.step(issuer, Event::Asked { request: RequestId(id), command });
    }

    /// Handles the reply to a join request. Returns the reply if it belongs to another request.
    pub(super) fn on_join_reply(&mut self, id: u64, reply: Reply) -> Option<Reply> {
        let Some(entry) = self.entries.remove(&id) else { return Some(reply) };
        let member = entry.member;

        match reply {
            Reply::Done => self.request_admission(entry),
            Reply::Admitted(welcome) if entry.key == self.members[member].key => self.on_welcome(entry, &welcome),
            Reply::Admitted(_) if entry.key == attacker_key() => {
                let twice = Err(format!("a token for {} admitted a second key", self.members[member].id));
                self.check("tokens", twice);
            }
            // The machine has been reinstalled since the request.
            Reply::Admitted(_) | Reply::Refused { why: RefusedCommand::NotAdmitted(_) } => {}
            Reply::Refused { .. } => self.queue.after(TRY_AGAIN_US, SimEvent::Start { member }),
            Reply::Put { .. } | Reply::Latest { .. } | Reply::TestEntryArrivals { .. } | Reply::Redirect { .. } => {}
        }
        None
    }

    /// Handles a gateway's admission. Some responses are lost, and some tokens are reused.
    fn on_welcome(&mut self, entry: Entry, welcome: &Welcome) {
        let m = entry.member;
        let is_response_lost = self.phase == Phase::Faults && self.rng.chance(0.3);
        if is_response_lost {
            return self.request_admission(entry);
        }

        self.members[m].disk.enroll(welcome.roster.clone());
        self.start(m);
        self.request_admission(Entry { key: attacker_key(), ..entry });
    }

    /// An operator removes a gateway, which keeps running until its machine is reinstalled.
    pub(super) fn expel_one(&mut self, m: usize, rng: &mut Rng) -> bool {
        let others: Vec<usize> =
            (0..self.members.len()).filter(|i| *i != m && self.members[*i].node.is_some()).collect();
        if !self.plan.scenario.closed || !self.may_lose(m) || self.members[m].node.is_none() {
            return false;
        }
        let Some(at) = rng.pick(&others).copied() else { return false };

        self.lost.insert(self.members[m].voter.clone());
        self.expelled.insert(m);
        let about = vec![self.members[m].key];
        let id = self.request();
        self.step(at, Event::Asked { request: RequestId(id), command: Command::Revoke { about } });
        self.queue.after(rng.below(REINSTALL_AFTER_US) as u64, SimEvent::SetUp { member: m });
        true
    }

    /// Reinstalls the machine of a removed gateway, with an empty disk and a new key.
    pub(super) fn set_up(&mut self, m: usize) {
        if self.expelled.remove(&m) {
            // Readings measured after its removal were not replicated.
            self.oracles.history.disturbed(self.queue.now());
            self.crash(m, true);
            self.lose_disk(m);
            self.queue.after(1_000, SimEvent::Start { member: m });
        }
    }

    /// Rekeys gateways that no chain of known keys connects to the newest checkpoint: those that were down while all
    /// their peers changed keys, and those admitted by a gateway that lost its disk before spreading the admission.
    /// Only an operator can bring them back, since they and the others reject each other's keys.
    pub(super) fn rekey_stranded(&mut self) {
        if !self.plan.scenario.closed {
            return;
        }

        let has_entered = |m: &usize| self.plan.scenario.begins_open || self.roster_of(*m).is_closed();
        let inside: Vec<usize> = (0..self.members.len()).filter(has_entered).collect();

        // A stranded gateway may have the newest checkpoint too. The operator keeps the larger part.
        let parts = inside.iter().filter(|m| self.relays_keys(**m)).map(|&m| {
            let committed = self.members[m].disk.store().hard(&self.group_of(m)).and_then(|hard| hard.committed);
            (committed.map(|at| at.index), self.connected_by_keys(m, &inside))
        });
        let Some((_, met)) = parts.max_by_key(|(index, met)| (*index, met.len())) else { return };

        for m in inside.into_iter().filter(|m| !met.contains(m)) {
            self.crash(m, true);
            self.members[m].key = key_of(self.new_store());
            self.members[m].disk.forget_roster();
            self.start(m);
        }
    }

    /// The gateways among `inside` that a chain of mutually accepted keys connects to `first`.
    fn connected_by_keys(&self, first: usize, inside: &[usize]) -> BTreeSet<usize> {
        let mut met = BTreeSet::from([first]);
        let mut next = vec![first];
        while let Some(a) = next.pop() {
            for &b in inside {
                if self.accepts_key(a, b) && self.accepts_key(b, a) && met.insert(b) && self.relays_keys(b) {
                    next.push(b);
                }
            }
        }
        met
    }

    fn accepts_key(&self, m: usize, other: usize) -> bool {
        let roster = self.roster_of(m);
        !roster.is_closed() || roster.gateway(&self.members[other].key).is_some()
    }

    /// Gateways accept no roster lines from an outpost, so a chain of keys cannot lead through one.
    fn relays_keys(&self, m: usize) -> bool {
        !self.roster_of(m).is_outpost(&self.members[m].key)
    }

    /// Besides the outposts of the layout, every second gateway that joins later is one.
    pub(super) fn is_outpost(&self, m: usize) -> bool {
        let name = self.members[m].id.as_str();
        let number = name.strip_prefix("new-").and_then(|number| number.parse::<usize>().ok());
        name.ends_with(OUTPOST_SUFFIX) || number.is_some_and(|number| number % 2 == 1)
    }

    /// A stolen outpost sends its neighbours a forged admission, removal and reading.
    pub(super) fn forge_from_outpost(&mut self, rng: &mut Rng) -> bool {
        let outposts = self.members.iter().enumerate().filter(|(m, _)| self.is_outpost(*m));
        let outposts: Vec<_> = outposts.filter_map(|(m, member)| Some((m, member.node.as_ref()?))).collect();
        let Some((m, node)) = rng.pick(&outposts).copied() else { return false };

        let by = &self.members[m].id;
        let now = self.members[m].clock.now(self.queue.now()).wall;
        let victim = self.members[rng.below(self.members.len())].key;
        let mut lines = node.roster().removing([victim], by, now);
        lines.push((attacker_key(), Line::new(Grant::Gateway(Assignment { node: by.clone(), region: None }), by, now)));
        let message = AccessMessage::Roster(RosterMessage { hub_time: None, fingerprint: None, lines });

        for link in self.net.links_of(m) {
            self.send(m, link, message.clone().into(), false);
        }
        self.forge(m, rng);
        true
    }

    /// A peer with an unknown key connects and claims to be a member.
    pub(super) fn send_stranger(&mut self, m: usize, rng: &mut Rng) -> bool {
        if !self.plan.scenario.closed || self.members[m].node.is_none() {
            return false;
        }

        let claimed = &self.members[rng.below(self.members.len())];
        let now = claimed.clock.now(self.queue.now());
        let hello = Hello {
            versions: claimed.params.versions,
            cluster: claimed.disk.store().cluster,
            committed: true,
            name: claimed.params.cluster.clone(),
            node: claimed.id.clone(),
            store: claimed.voter.store,
            region: claimed.params.region.clone(),
            start: sensorctl_core::data::hlc::Hlc::new(now.wall, 0),
            incarnation: 7,
            addr: claimed.addr.clone(),
            software: "stranger".to_owned(),
            wall: now.wall,
        };

        self.members[m].next_link += 1;
        let link = LinkId(self.members[m].next_link);
        self.strangers.insert((m, link));
        self.step(m, Event::LinkUp { link, dialed: None, key: Some(Hash::of(b"stranger")) });
        self.step(m, Event::Received { link, message: Box::new(SessionMessage::Hello(hello).into()) });
        self.step(m, Event::LinkDown { link });
        true
    }

    /// Checks that a gateway uses no link whose peer key is missing from its roster.
    pub(super) fn check_access(&mut self, m: usize) {
        if !self.plan.scenario.closed {
            return;
        }
        let Some(node) = self.members[m].node.as_ref() else { return };

        if let Some(peer) = node.uninvited().first() {
            let used = Err(format!("{} uses a link to {peer}, whose key is not on its roster", self.members[m].id));
            return self.check("access", used);
        }
        if node.roster().gateway(&attacker_key()).is_some() {
            let violation = Err(format!("{} admits an unknown gateway that an outpost announced", self.members[m].id));
            return self.check("access", violation);
        }
        let is_outpost = node.roster().is_outpost(&self.members[m].key);
        if is_outpost && node.group().is_some_and(|group| group.voters().contains(&self.members[m].voter)) {
            let votes = Err(format!("{} votes, and is an outpost", self.members[m].id));
            self.check("access", votes);
        }
    }

    /// Why the gateways do not agree yet about who belongs to the cluster.
    pub(super) fn unlike_rosters(&self) -> Option<String> {
        let mut running = self.members.iter().filter_map(|member| Some((member, member.node.as_ref()?.roster())));
        // The keys that an open cluster remembers are irrelevant.
        let fingerprint = |roster: &Roster| roster.is_closed().then(|| roster.fingerprint());
        let (first, expected) = running.next()?;
        running
            .filter(|(_, roster)| fingerprint(roster) != fingerprint(expected))
            .find(|(member, roster)| !(roster.is_outpost(&member.key) && self.adds_only_lost_changes(roster, expected)))
            .map(|(member, _)| format!("the rosters of {} and {} differ", first.id, member.id))
    }

    /// Whether an outpost's roster contains all of `expected`, and otherwise only changes by gateways whose keys have
    /// been replaced. The outpost may hold the last copy of such a change, and gateways accept no lines from it.
    fn adds_only_lost_changes(&self, outpost: &Roster, expected: &Roster) -> bool {
        let was_replaced = |node: &NodeId| {
            let mut keys = outpost
                .lines()
                .filter(|(_, line)| line.assignment().is_some_and(|assignment| assignment.node == *node));
            keys.any(|(key, _)| self.members.iter().all(|member| member.key != *key))
        };

        let mut merged = expected.clone();
        let additions = merged.merge(outpost.clone().into_lines());
        let is_lost = |line: &Line| was_replaced(&line.by) || line.removed.iter().any(|(_, by)| was_replaced(by));
        merged == *outpost && additions.iter().all(|(_, line)| is_lost(line))
    }
}

/// The key of an attacker who has stolen a token.
fn attacker_key() -> Hash {
    Hash::of(b"thief")
}
