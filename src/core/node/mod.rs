//! The node: hands each event to the part that handles it, and the facts of one part to the next.
//!
//! The protocols are in `cluster`, `alerting` and `history`. These components keep what only their combination needs:
//! - [`replication`]: the replica with its gossip and liveness, and this node's own entries.
//! - [`region`]: the region's group and its leader.
//! - [`borders`], [`metering`] and [`shared_tree`]: which links and trees carry readings.
//! - [`restart_leases`]: whose turn it is to restart.
//! - [`clients`]: requests that wait for an answer.
//! - [`joining`]: the cluster and groups that it is about to join.
//! - [`ledgers`]: which documents are missing.
//! - [`pace`]: when the region's next checkpoint is due.
//! - [`quiet`]: how little an idle top level may send.
//! - [`region_reports`] and [`news`]: the checkpoints that regions report to the top.
//! - [`restores`]: giving way to a restored cluster.
//! - [`rules`]: the agreed rules.
//! - [`delivery`]: the progress of outputs.
//! - [`tail_readings`]: the latest readings that only the history has.
//!
//! They read the rest of the node through [`Topology`], and are passed any other part that they change. So are the
//! functions without a state: [`admission`] and [`forgetting`] check commands, [`queries`] routes requests for other
//! gateways, and [`viewing`] builds the view.
//!
//! The methods of [`Node`] connect the parts: [`agreement`] for groups and archive, [`spreading`] for gossip,
//! [`succession`] for leaders that are gone, [`access`] for the roster, [`history`] for the history, [`alarms`] for
//! alerting, [`top`] and [`epochs`] for the top level, [`reporting`], [`uplink`], [`hub_senders`] and [`hub_time`]
//! for traffic between regions, [`test_entries`] for measuring propagation, [`sharing`] for copies of receivers, and
//! [`commands`] for clients.
//!
//! Large handlers off the hot path of readings are never inlined: they would spread that path over many code pages.

pub(crate) mod replication;
pub(crate) mod region;
pub(crate) mod topology;
mod borders;
mod metering;
mod restart_leases;
mod shared_tree;
mod news;

mod access;
mod admission;
mod alarms;
mod restores;
mod rules;
mod clients;
mod congestion;
mod joining;
mod agreement;
mod ledgers;
mod epochs;
mod hub_senders;
mod hub_time;
mod reading_times;
mod uplink;
mod reporting;
mod new_disks;
mod pace;
mod quiet;
mod region_reports;
mod spreading;
mod succession;
mod top;
mod upgrade;
mod commands;
mod forgetting;
mod delivery;
mod history;
mod filling;
mod tail_readings;
mod queries;
mod sharing;
mod test_entries;
mod leadership;
mod losses;
mod viewing;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use crate::alerting::Alerting;
use crate::cluster::access::Access;
use crate::cluster::archive::Archive;
use crate::cluster::consensus::Group;
use crate::cluster::hierarchy::Hierarchy;
use crate::cluster::queries::Queries;
use crate::cluster::session::Sessions;
use crate::cluster::test_entries::TestEntries;
use crate::data::congestion::{Congestion, Direction};
use crate::data::fusion::document::Summary;
use crate::data::hlc::Hlc;
use crate::data::ledger::body::Body;
use crate::data::replica::Replica;
use crate::data::roster::Roster;
use crate::history::History;
use crate::interface::cx::Cx;
use crate::interface::effect::{Effect, StopReason};
use crate::interface::event::Event;
use crate::interface::hard_state::{Recovered, StoreIdentity};
use crate::interface::message::{AccessMessage, GossipMessage, Message, SessionMessage};
use crate::interface::notice::Notice;
use crate::interface::params::Params;
use crate::interface::writes::Writes;
use crate::node::borders::Borders;
use crate::node::metering::Metering;
use crate::node::region::Region;
use crate::node::replication::Replication;
use crate::node::restart_leases::RestartLeases;
use crate::node::shared_tree::SharedTree;
use crate::node::topology::{Topology, topology};
use sensorctl_values::id::{ClusterId, LinkId, NodeId, PersistSeq, Voter};
use sensorctl_values::rng::Rng;
use sensorctl_values::time::{Mono, Now, Wall};

use clients::Clients;
use delivery::Deliveries;
use joining::Joining;
use ledgers::Ledgers;
use pace::Pace;
use quiet::Quiet;
use region_reports::RegionReports;
use rules::RuleState;
use tail_readings::TailReadings;

pub use crate::node::restart_leases::TURN_MAX;

/// A node that leaves goes on sending for this long, so that the others learn of it.
const LEAVE_DRAIN: Duration = Duration::from_millis(300);
/// A process that misses its deadline by this much was stalled.
const STALL_MIN: Duration = Duration::from_secs(3);
/// Maximum number of remembered stalls.
const STALLS_MAX: usize = 1024;

/// One sensor gateway, without I/O.
pub struct Node {
    params: Arc<Params>,
    me: Voter,
    rng: Rng,
    writes: Writes,
    access: Access,
    sessions: Sessions,
    /// Empty during a call, for which it is in the [`Cx`].
    congestion: Congestion,
    replication: Replication,
    archive: Archive,
    ledgers: Ledgers,
    region: Region,
    /// The top level, if the cluster has one.
    hierarchy: Option<Hierarchy>,
    pace: Pace,
    quiet: Quiet,
    reports: RegionReports,
    metering: Metering,
    joining: Joining,
    clients: Clients,
    alerting: Alerting,
    last_event: Option<Mono>,
    /// When this process resumed after each of its stalls, the newest first.
    pub(crate) resumed_at: Vec<Wall>,
    estimated_times: reading_times::EstimatedTimes,
    rule_state: RuleState,
    restart_leases: RestartLeases,
    borders: Borders,
    shared_tree: SharedTree,
    queries: Queries,
    test_entries: TestEntries,
    deliveries: Deliveries,
    /// `None` if the driver keeps no history.
    history: Option<History>,
    tail_readings: TailReadings,
    /// When the node stops, once it leaves.
    leave_due: Mono,
    /// Since when the cluster has had no running leader.
    leaderless_since: Mono,
}

impl Node {
    /// Starts a node with the contents of its store, which are empty for a new node.
    ///
    /// Call [`Node::handle`] with `Event::Wake` next: it asks for the first writes and connections.
    ///
    /// # Panics
    /// If the documents are missing that the hard state names. Such a store is damaged, and the driver must not use it
    /// (C11).
    pub fn recover(params: Params, identity: StoreIdentity, recovered: Recovered, seed: u64, now: Now) -> Self {
        let mut rng = Rng::new(seed);
        let params = Arc::new(params);
        let me = Voter { node: params.node.clone(), store: identity.id };
        let sessions = Sessions::new(&params, identity.id, rng.bits() as u32, recovered.cluster);
        let documents = &recovered.documents;
        let bodies = &recovered.bodies;
        let retained = params.consensus.bodies_kept;
        let last_seen = recovered.last_seen.keys().cloned().collect();

        let mut node = Self {
            rng: rng.fork(),
            writes: Writes::default(),
            access: Access::new(recovered.roster, params.key),
            sessions,
            replication: Replication::new(&params, &me, recovered.clock_mark, now, recovered.last_seen),
            archive: Archive::recover(
                &params.region,
                retained,
                documents.clone(),
                bodies.clone(),
                &recovered.bodies_held,
            )
            .pruned_after(params.consensus.documents_kept),
            ledgers: Ledgers::default(),
            region: Region::new(&params, &me),
            hierarchy: None,
            pace: Pace::new(&params),
            quiet: Quiet::default(),
            reports: RegionReports::default(),
            metering: Metering::default(),
            joining: Joining::default(),
            clients: Clients::new(),
            alerting: Alerting::default(),
            last_event: None,
            resumed_at: Vec::new(),
            estimated_times: reading_times::EstimatedTimes::new(),
            rule_state: RuleState::new(&params),
            restart_leases: RestartLeases::new(&params),
            borders: Borders::default(),
            shared_tree: SharedTree::new(&params),
            queries: Queries::default(),
            test_entries: TestEntries::new(&params),
            deliveries: Deliveries::recover(&recovered.own),
            history: recovered.history.map(|found| History::recover(&me.chain(), params.history.clone(), found)),
            tail_readings: TailReadings::default(),
            leave_due: Mono::NEVER,
            leaderless_since: Mono::NEVER,
            congestion: Congestion::default(),
            me,
            params,
        };

        let mut writes = Writes::default();
        let mut fx = Vec::new();
        let mut cx = Cx {
            now: node.believed(now),
            raw_wall: now.wall,
            rng: &mut rng,
            writes: &mut writes,
            congestion: Congestion::default(),
            fx: &mut fx,
        };

        node.replication.keeps_history = node.history.is_some();
        node.replication.is_history_filling = node.history.as_ref().is_some_and(History::is_filling);
        for own in &recovered.own {
            node.alerting.recall(&own.channel, &own.value);
        }
        let readings =
            bodies.iter().filter(|body| documents.iter().all(|document| document.rules_body() != Some(body.hash())));
        let readings: Vec<Body> = readings.cloned().collect();
        node.replication.restore(&cx, recovered.own, &readings);
        let tail = node.history.as_ref().map(History::own_tail).unwrap_or_default();
        node.tail_readings = TailReadings::recover(&cx, &node.me.node, node.replica(), tail, last_seen);

        if recovered.cluster.is_some() {
            node.resume(&mut cx, recovered.hard, documents);
        }

        node.rule_state.recover_rules(topology!(node), &node.archive);
        node.tick_metering(&mut cx);
        node.ledgers.recover(&cx, topology!(node), &mut node.archive, &recovered.ledger, &recovered.pruned);
        node.writes = writes;
        node
    }

    /// Handles one event, and appends the effects to `fx`, in order.
    pub fn handle(&mut self, event: Event, now: Now, fx: &mut Vec<Effect>) {
        let mut rng = self.rng.clone();
        let mut writes = std::mem::take(&mut self.writes);
        let congestion = std::mem::take(&mut self.congestion);
        let before = fx.len();
        let mut cx =
            Cx { now: self.believed(now), raw_wall: now.wall, rng: &mut rng, writes: &mut writes, congestion, fx };

        self.note_if_stalled(cx.now);

        if self.replication.drop_future_entries(&mut cx) {
            self.region.retract_readings();
        }
        self.replication.announce_clock_step(&cx);

        self.dispatch(&mut cx, event);
        self.settle(&mut cx);
        if self.deadline() <= now.mono {
            self.on_deadline(&mut cx);
            self.settle(&mut cx);
        }

        for effect in &cx.fx[before..] {
            if let Effect::Send { link, message, .. } = effect {
                self.test_entries.on_sent(now.mono, *link, message);
                self.replication.liveness.on_sent(now.mono, *link);
                self.on_sent_metered(now.mono, *link, message);
            } else if let Effect::Changed { key, entry } = effect {
                self.alerting.on_changed(now.mono, key, entry);
                self.pace.on_entry_changed(&mut self.region, &self.replication, key);
            }
        }

        self.congestion = cx.congestion;
        self.rng = rng;
        self.writes = writes;
    }

    /// Records that the process has resumed, if both the last event and the deadline are long ago.
    fn note_if_stalled(&mut self, now: Now) {
        let is_long_ago = |time: Mono| time < now.mono && now.mono.since(time) > STALL_MIN;
        let last_event = self.last_event.replace(now.mono);

        if last_event.is_some_and(is_long_ago) && is_long_ago(self.deadline()) {
            self.resumed_at.insert(0, now.wall);
            self.resumed_at.truncate(STALLS_MAX);
        }
    }

    fn dispatch(&mut self, cx: &mut Cx<'_>, event: Event) {
        match event {
            Event::Wake => {}
            Event::Behind { by } => self.shared_tree.on_behind(cx, &mut self.replication, by),
            Event::LinkUp { link, dialed, key } => {
                if let Some(addr) = &dialed {
                    self.replication.gossip.on_connected(link, addr);
                }
                if self.access.on_link_up(link, key) {
                    self.sessions.restore = self.cluster().and_then(|cluster| self.access.roster().restore_of(cluster));
                    self.sessions.on_link_up(cx, link, dialed)
                } else {
                    // Unauthorized peers get no reply.
                    cx.fx.push(Effect::Hangup { link })
                }
            }
            Event::LinkDown { link } => {
                self.access.on_link_down(link);
                let awaits_first_repair = self.replication.gossip().awaits_first_repair(cx, link);
                self.sessions.on_link_down(cx, link, awaits_first_repair);
                queries::on_link_down(cx, topology!(self), &mut self.queries, link);
                self.replication.gossip.on_disconnected(cx.now.mono, link);
            }
            Event::DialFailed { addr, refused } => self.on_dial_failed(cx, &addr, refused),
            Event::LinkReady { link } => {
                self.replication.on_link_ready(cx, link);
                self.queries.on_link_ready(cx, link);
            }
            Event::Receiving { link } => self.on_receiving(cx, link),
            Event::Received { link, message } => {
                self.metering.count_frame(topology!(self), cx.now.mono, link, &message);
                self.on_message(cx, link, *message);
            }
            Event::Persisted { seq } => self.on_persisted(cx, seq),
            Event::Loaded { content, hash, bytes } => self.archive.on_loaded(cx, content, hash, bytes),
            Event::Kept { seq, outcome } => {
                if let Some(history) = &mut self.history {
                    history.on_kept(cx, seq, outcome);
                }
            }
            Event::BlockRead { chain, number, block } => {
                if let Some(history) = &mut self.history {
                    history.on_block_read(chain, number, block);
                }
            }
            Event::BlockDamaged { chain, number, id } => {
                if let Some(history) = &mut self.history {
                    history.on_damaged(cx, chain, number, id);
                }
            }
            Event::SummedUp { sums } => {
                if let Some(history) = &mut self.history {
                    history.on_rollup_done(cx, sums);
                }
            }
            Event::Computed { done } => self.on_computed(cx, *done),
            Event::Notified { notification, outcome } => self.on_notified(cx, &notification, &outcome),
            Event::Sensed { mut readings } => {
                self.adjust_times(cx, &mut readings);
                self.store_sensed(cx, &readings);
                self.replication.on_sensed(cx, readings);
            }
            Event::Problems { problems } => self.replication.publish_health(cx, problems),
            Event::Warnings { codes } => self.replication.publish_warnings(cx, codes),
            Event::Sources { names } => self.replication.publish_sources(cx, names),
            Event::Serving { channel, serving } => {
                self.deliveries.on_progress(cx, &mut self.replication, channel, serving)
            }
            Event::Asked { request, command } => self.on_request(cx, request, command),
            Event::Query { message } => self.on_own_query(cx, *message),
            Event::Leave => self.on_leave(cx),
            Event::StoreFailed => {
                if let Some(history) = &mut self.history {
                    history.store_unwritten(cx);
                }
            }
        }
    }

    /// Passes on the facts of all parts until there are no more.
    fn settle(&mut self, cx: &mut Cx<'_>) {
        loop {
            let mut idle = true;
            for fact in self.sessions.take_facts() {
                idle = false;
                self.on_session_fact(cx, fact);
            }
            for fact in self.region.group_mut().map(Group::take_facts).unwrap_or_default() {
                idle = false;
                self.on_group_fact(cx, fact);
            }
            idle &= !self.route_top_facts(cx);
            for fact in self.archive.take_facts() {
                idle = false;
                self.on_archive_fact(cx, fact);
            }
            idle &= !self.route_access_facts(cx);
            idle &= !self.route_history_facts(cx);
            idle &= !self.route_shared_facts(cx);
            if idle {
                return;
            }
        }
    }

    /// When to send `Event::Wake` next. Earlier or later does no harm.
    pub fn deadline(&self) -> Mono {
        let parts = [
            self.sessions.deadline(),
            self.access.deadline(),
            self.replication.deadline(),
            self.archive.deadline(),
            self.region.deadline(),
            self.hierarchy.as_ref().map_or(Mono::NEVER, Hierarchy::deadline),
            self.borders.deadline(),
            self.clients.deadline(),
            self.test_entries.deadline(),
            self.history.as_ref().map_or(Mono::NEVER, History::deadline),
        ];
        parts.into_iter().fold(self.leave_due, Mono::min)
    }

    #[inline(never)]
    fn on_deadline(&mut self, cx: &mut Cx<'_>) {
        self.replication.persist_watermark(cx);
        self.sessions.on_deadline(cx);
        self.access.on_deadline(cx.now.mono);

        if let Some(group) = self.region.group_mut() {
            group.on_deadline(cx);
        }
        if let Some(hierarchy) = &mut self.hierarchy {
            hierarchy.on_deadline(cx, self.region.lead());
        }
        if self.archive.deadline() <= cx.now.mono {
            self.archive.on_deadline(cx, &self.sessions.peers());
        }

        self.replication.on_deadline(cx, self.region.part());
        self.replication.supersede_retracted(cx);
        self.replication.drop_orphans(cx, self.access.roster());
        self.clients.retry_confirmation(cx, &self.sessions, &mut self.replication);
        test_entries::send_due_answers(cx, &self.sessions, &mut self.test_entries);

        if let Some(history) = self.history.as_mut().filter(|history| history.deadline() <= cx.now.mono) {
            history.on_deadline(cx);
        }

        let wants_members = self.history.as_ref().is_some_and(|history| history.wants_members(cx.now.mono));
        let is_tick_due = self.region.take_tick(cx.now.mono);
        if (wants_members || is_tick_due)
            && let Some(history) = &mut self.history
        {
            history::choose_replicas(cx, topology!(self), history, self.rule_state.fusion().clone());
            self.advance_filling(cx);
        }
        if is_tick_due {
            self.tick(cx);
        }
        if self.borders.deadline() <= cx.now.mono {
            self.update_borders(cx);
        }

        if self.leave_due <= cx.now.mono {
            self.leave_due = Mono::NEVER;
            cx.fx.push(Effect::Stop { why: StopReason::Left });
        }
    }

    /// The jobs of every second. Voters, epochs and leaders come first, since links and alarms depend on them. The shared
    /// tree's own entry is restored before anything is decided about that tree.
    fn tick(&mut self, cx: &mut Cx<'_>) {
        if self.region.is_leader() {
            self.plan_voters(cx);
        }
        self.follow_epochs(cx);
        self.watch_leader(cx.now.mono);
        self.announce_candidate(cx);
        self.share_hub_time(cx);
        self.tick_top(cx);
        self.tick_uplink(cx);
        self.queries.drop_expired(cx.now.mono);
        self.borders.tick(topology!(self));
        self.update_borders(cx);
        self.pin_voters(cx.now.wall);
        self.publish_tail_readings(cx);
        self.tick_alarms(cx);
        self.restart_leases.tick(cx, &self.region, &mut self.replication);
        self.replication.restore_shared_tree(cx);
        self.shared_tree.share_foreign(cx, &self.region, &mut self.replication);
        let border = self.borders.local_gateway(self.topology());
        self.shared_tree.tick(cx, &self.region, border.as_ref(), &mut self.replication);
    }

    #[inline(never)]
    fn on_persisted(&mut self, cx: &mut Cx<'_>, seq: PersistSeq) {
        cx.writes.on_flushed(cx.now.mono, seq);
        if let Some(start) = self.replication.on_persisted(cx, self.region.part()) {
            self.sessions.begin(cx, start);
            if let Some(history) = &mut self.history {
                history.begin(start);
            }
            self.publish_chains(cx);
            self.tick_rules(cx);
        }

        self.replication.publish_unstamped(cx);
        self.publish_tail_readings(cx);
        self.store_waiting_seals(cx);
        self.finish_joining(cx);
        if let Some(group) = self.region.group_mut() {
            group.on_persisted(cx);
        }
        if let Some(hierarchy) = &mut self.hierarchy {
            hierarchy.group_mut(cx, self.region.lead()).on_persisted(cx);
        }

        self.finish_group_join(cx);
        self.access.on_persisted(cx);
        self.clients.on_persisted(cx);
    }

    /// Hands a message to the part that handles it.
    fn on_message(&mut self, cx: &mut Cx<'_>, link: LinkId, message: Message) {
        let is_in_use = self.sessions.on_frame(cx, link);
        let kind = message.type_name();

        match message {
            Message::Session(SessionMessage::Hello(hello)) => {
                if is_in_use {
                    self.replication.on_repeated_hello(cx.now.mono, link);
                }
                self.on_hello(cx, link, hello);
            }
            Message::Session(SessionMessage::Error(error)) => self.sessions.on_error(cx, link, &error),
            Message::Session(SessionMessage::Keepalive(keepalive)) => {
                if self.accept_message(cx, link, is_in_use, kind) && keepalive.receiving {
                    self.on_congested(cx, link, Direction::Outbound);
                }
            }
            // A node that joins fetches the genesis over a link that is not in use yet.
            Message::Content(message) => {
                if let Some(from) = greeted_peer(cx, &self.sessions, link, kind) {
                    self.archive.on_message(cx, &from, message, &self.sessions.peers());
                }
            }
            // A link that a query uses is not given up (Q2).
            Message::Gossip(GossipMessage::Release(_)) if self.queries.is_in_use(link, cx.now.mono) => {}
            Message::Gossip(mut message) if self.accept_message(cx, link, is_in_use, kind) => {
                if self.access.is_outpost_on(link) {
                    self.verify_entries(cx, link, &mut message);
                }
                self.test_entries.on_gossip(&message);
                self.replication.on_message(cx, link, message);
            }
            Message::Agreement(message) if self.accept_message(cx, link, is_in_use, kind) => {
                self.on_agreement_message(cx, link, message);
            }
            Message::Relay(message) if self.accept_message(cx, link, is_in_use, kind) => {
                self.on_relay_message(cx, link, message);
            }
            Message::Access(message) if self.accept_message(cx, link, is_in_use, kind) => {
                self.on_access_message(cx, link, message);
            }
            Message::History(message) if self.accept_message(cx, link, is_in_use, kind) => {
                history::on_message(cx, topology!(self), self.history.as_mut(), link, message);
            }
            Message::Query(message) if self.accept_message(cx, link, is_in_use, kind) => {
                queries::on_message(cx, topology!(self), &mut self.queries, link, message);
            }
            Message::News(message) if self.accept_message(cx, link, is_in_use, kind) => {
                self.on_news_message(cx, link, message)
            }
            Message::Uplink(message) if self.accept_message(cx, link, is_in_use, kind) => {
                self.on_uplink_message(cx, link, message);
            }
            Message::TestEntry(message) if self.accept_message(cx, link, is_in_use, kind) => {
                test_entries::on_message(cx, &self.sessions, &mut self.test_entries, link, message);
            }
            Message::Access(AccessMessage::Roster(message)) => self.access.on_early_message(link, &message),
            // These came on a link that is no longer in use. Repair brings what they contained.
            Message::Gossip(_)
            | Message::Agreement(_)
            | Message::Relay(_)
            | Message::News(_)
            | Message::Uplink(_)
            | Message::History(_)
            | Message::TestEntry(_)
            | Message::Query(_) => {}
        }
    }

    /// True if messages on this link are handled, since it is in use. The message also shows that the peer is alive.
    fn accept_message(&mut self, cx: &mut Cx<'_>, link: LinkId, is_in_use: bool, kind: &str) -> bool {
        let is_accepted = greeted_peer(cx, &self.sessions, link, kind).is_some() && is_in_use;
        if is_accepted {
            self.replication.liveness.on_frame(cx, link);
            self.replication.gossip.on_heard(cx.now.mono, link);
        }
        is_accepted
    }

    fn on_leave(&mut self, cx: &mut Cx<'_>) {
        self.flush_alarms(cx);
        if let Some(group) = self.region.group_mut() {
            group.leave(cx);
        }
        if let Some(hierarchy) = &mut self.hierarchy {
            hierarchy.group_mut(cx, self.region.lead()).leave(cx);
        }
        self.replication.leave(cx, self.region.part());
        if let Some(history) = &mut self.history {
            history.leave(cx);
        }
        self.leave_due = cx.now.mono + LEAVE_DRAIN;
    }

    pub(crate) fn topology(&self) -> Topology<'_> {
        topology!(self)
    }

    /// The parameters with which the node was started.
    pub fn params(&self) -> &Params {
        &self.params
    }

    /// The cluster that it belongs to, once it does.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.sessions.cluster()
    }

    /// The stamp of its start, once it may issue stamps.
    pub fn start(&self) -> Option<Hlc> {
        self.replication.start()
    }

    /// `now` with the wall clock that this node trusts.
    pub fn believed(&self, now: Now) -> Now {
        self.replication.believed(now)
    }

    /// Its identity as a voter.
    pub fn identity(&self) -> &Voter {
        &self.me
    }

    /// Its replica.
    pub fn replica(&self) -> &Replica {
        self.replication.replica()
    }

    /// The newest summary of each region. Only the top-level leader has them (H13).
    pub fn summaries(&self) -> Vec<Summary> {
        self.replication.summaries(self.reports.inbox.summaries().cloned())
    }

    /// The group of its region, once it takes part in that.
    pub fn group(&self) -> Option<&Group> {
        self.region.group()
    }

    /// The top group, if the cluster has a top level.
    pub fn top(&self) -> Option<&Group> {
        self.hierarchy.as_ref().map(Hierarchy::group)
    }

    /// Who belongs to the cluster, if it is closed.
    pub fn roster(&self) -> &Roster {
        self.access.roster()
    }

    /// Peers whose links are in use, and whose keys are not on the roster: there must be none.
    pub fn uninvited(&self) -> Vec<NodeId> {
        let peers = self.sessions.peers().into_iter();
        peers.filter(|peer| self.sessions.link_of(peer).is_some_and(|link| !self.access.knows(link))).collect()
    }

    /// True while it leads its region.
    pub fn is_leader(&self) -> bool {
        self.region.is_leader()
    }
}

/// The node at the other end of a link. Messages before its HELLO are refused.
fn greeted_peer(cx: &mut Cx<'_>, sessions: &Sessions, link: LinkId, kind: &str) -> Option<NodeId> {
    let peer = sessions.name_on(link).cloned();
    // Messages on a closing link are dropped silently.
    if peer.is_none() && sessions.awaits_hello(link) {
        cx.notice(Notice::Rejected { link, why: format!("{kind} before HELLO") });
    }
    peer
}
