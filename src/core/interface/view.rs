//! A node's observable state: a snapshot for status pages and tests, and single events for measurements.

mod presence;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::data::ledger::document::Counts;
use crate::data::state::entry::{Entry, Key, Value};
use crate::data::system;
use crate::data::system::{Addr, UplinkReport};
use crate::interface::hard_state::{Fork, Position};
use crate::interface::message::Message;
use crate::interface::notice::Notice;
use crate::interface::params::Params;
use sensorctl_values::id::{ClusterId, GroupId, Hash, NodeId, RegionId, StoreId, Term, Voter};
use sensorctl_values::time::{Mono, Wall};

pub use presence::{Presence, PresenceState};

/// A node's view of its cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct View {
    /// The cluster it belongs to; `None` while its store is fresh.
    pub cluster: Option<ClusterId>,
    /// First voters that have not been met yet, while the node belongs to no cluster.
    pub waiting_for: Vec<NodeId>,
    /// Why a peer refused it lately.
    pub refused: Option<String>,
    /// Clusters of the right name that it has not joined, and why.
    pub declined: Vec<String>,
    /// The group of its region.
    pub group: GroupView,
    /// False while the region in the node's configuration does not exist in the cluster.
    pub in_region: bool,
    /// The top group, if the cluster has a top level.
    pub top: Option<GroupView>,
    /// All regions as far as it knows, by name; the own one alone in a flat cluster.
    pub regions: Vec<RegionView>,
    /// Everyone it knows of, itself included, by name.
    pub members: Vec<MemberView>,
    /// Since when its region has reached no other. Gateways there may still count as alive.
    pub cut_off_since: Option<Wall>,
    /// True for the first seconds after its start, in which a gateway that it knows nothing of may well run.
    pub is_starting: bool,
    /// Entries held, all channels.
    pub entries: usize,
    /// Readings among them.
    pub readings: usize,
    /// Share of peers with which the last repair found no difference older than `settle_after`; `None` before the
    /// first.
    pub converged: Option<f64>,
    /// Its own health.
    pub condition: Condition,
    /// The number of the newest agreed rules that it knows of.
    pub rules: u64,
    /// What each gateway reports of its rules (`@rules`).
    pub rules_reports: BTreeMap<NodeId, Value>,
    /// True if it holds every global document (H16).
    pub follows_top: bool,
    /// True while its region is metered.
    pub metered: bool,
    /// What anti-entropy did last.
    pub anti_entropy: AntiEntropy,
    /// The gateways of other regions to which it has a border link (B3).
    pub border_links: Vec<NodeId>,
}

/// The last comparison of a node's replica with a neighbour's, and the last one that brought entries.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AntiEntropy {
    pub compared: Option<Comparison>,
    pub repaired: Option<Comparison>,
}

/// One exchange of anti-entropy.
#[derive(Clone, Debug, PartialEq)]
pub struct Comparison {
    pub with: NodeId,
    pub at: Mono,
    /// The number of new entries that it has brought.
    pub entries: u64,
    pub(crate) session: u64,
}

impl AntiEntropy {
    /// Notes a step of an exchange, which has brought this many new entries.
    pub(crate) fn note(&mut self, with: &NodeId, session: u64, at: Mono, entries: u64) {
        let earlier = self.repaired.as_ref().filter(|last| last.with == *with && last.session == session);
        let step =
            Comparison { with: with.clone(), at, entries: entries + earlier.map_or(0, |it| it.entries), session };
        if entries > 0 {
            self.repaired = Some(step.clone());
        }
        self.compared = Some(step);
    }
}

/// A node's own health, independent of the others.
#[derive(Clone, Debug, PartialEq)]
pub struct Condition {
    /// True if it votes in its region, with its present data directory.
    pub votes: bool,
    /// Milliseconds by which the median of its neighbours' wall clocks is ahead of its own.
    pub clock_offset_ms: Option<i64>,
    /// True if its wall clock is too wrong to be used, and stamps follow the median of its neighbours'.
    pub clock_unused: bool,
    /// Time its oldest unanswered disk write has been waiting.
    pub disk_wait: Duration,
    /// How long a write may wait on this disk, by its last flushes.
    pub disk_wait_expected: Duration,
    /// The time that most of its last flushes took at least.
    pub usual_flush: Option<Duration>,
    /// Entries refused so far, by reason, with the last refused origin.
    pub refused_entries: Vec<(&'static str, u64, NodeId)>,
    /// Peers that it refused lately, and why.
    pub refusals: Vec<String>,
    /// The names of those peers, in the same order.
    pub refused_peers: Vec<NodeId>,
    /// Peers with flapping links.
    pub breaking: Vec<NodeId>,
    /// Those of them whose links carry short messages, and stall at the first long one.
    pub stalling: Vec<NodeId>,
    /// Histories of its region and of the top that contradict what it holds.
    pub forks: Vec<(GroupId, Fork)>,
    /// Why history writes to disk currently fail, if they do.
    pub history: Option<String>,
    /// True if so many readings wait to be sealed that writes are refused.
    pub history_refuses: bool,
    /// Readings of local sensors for which the history had no room lately.
    pub history_dropped: u64,
    /// How far its blocks are behind those of other gateways.
    pub history_lag: Option<crate::data::system::HistoryLag>,
}

/// How many things of each kind a node has in memory, for everything that could grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// Entries of the replicated state.
    pub entries: usize,
    /// Keys that wait to be sent, in the outboxes of all links.
    pub outbox: usize,
    /// Origins that push keeps a parent for.
    pub origins: usize,
    /// Members that the overlay could link, and those that are watched.
    pub members: usize,
    /// Suspected members.
    pub doubted: usize,
    /// Dials in progress, pending retries, and last-seen addresses that no peer has mentioned yet.
    pub dials: usize,
    /// Connections, in use or not.
    pub links: usize,
    /// Repairs under way: opened, and answers that peers are still to be sent.
    pub repairs: usize,
    /// Documents and bodies cached in memory.
    pub documents: usize,
    /// Bodies cached in memory.
    pub bodies: usize,
    /// Documents and bodies on their way: fetched, loaded from disk, or awaited by peers.
    pub fetches: usize,
    /// Stretches of ledgers that are known to be missing.
    pub gaps: usize,
    /// Requests of clients that are not answered, and test entries that are remembered.
    pub requests: usize,
    /// Own entries that wait for the disk or the clock.
    pub unwritten: usize,
    /// Group actions deferred until a write is durable.
    pub held: usize,
    /// Requests that this node relays between regions, and stored return paths.
    pub relayed: usize,
}

/// A node's part in a group.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupView {
    /// Which group.
    pub id: GroupId,
    /// The node's role.
    pub role: Role,
    /// Its term.
    pub term: Term,
    /// The leader, as far as the node knows.
    pub leader: Option<NodeId>,
    /// The voters according to the node's accepted document.
    pub voters: Vec<Voter>,
    /// Newest committed checkpoint.
    pub checkpoint: Option<CheckpointView>,
}

/// A region as a node knows it from what the region's leader says.
#[derive(Clone, Debug, PartialEq)]
pub struct RegionView {
    /// Its name.
    pub id: RegionId,
    /// Its display label, from the most recently started of its nodes that has one.
    pub label: Option<String>,
    /// Its leader by the newest claim.
    pub leader: Option<NodeId>,
    /// That leader's term.
    pub term: Term,
    /// Its newest committed checkpoint.
    pub checkpoint: Option<CheckpointView>,
    /// Who votes there.
    pub voters: Vec<Voter>,
    /// Who votes for it at the top.
    pub top_voters: Vec<Voter>,
    /// Its gateways with a new data directory whose vote is not replaced yet, here or at the top.
    pub unreplaced: Vec<NodeId>,
    /// Live observers as its leader reported them at its newest checkpoint. `None` for the own region, and without a
    /// report.
    pub observers: Option<u64>,
    /// True if the newest global checkpoint marks it as stale, or lacks it.
    pub stale: bool,
    /// True if it is metered, and so has no vote at the top.
    pub metered: bool,
    /// True if a voter of it is configured with a filtered uplink. The filter is in use if it is also `metered`.
    pub filtered: bool,
    /// The region's gateway that has the link to the hub, and its report. A metered gateway knows this only for its own
    /// region.
    pub uplink: Option<(NodeId, UplinkReport)>,
}

impl RegionView {
    /// True if its uplink is paid by the byte, and not only filtered.
    pub fn pays_for_traffic(&self) -> bool {
        self.metered && !self.filtered
    }
}

/// A committed checkpoint in short.
#[derive(Clone, Debug, PartialEq)]
pub struct CheckpointView {
    /// Index and hash.
    pub position: Position,
    /// When it was taken, by its proposer's clock.
    pub taken_at: Wall,
    /// Number of nodes and readings covered.
    pub counts: Counts,
}

/// The part a node plays in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// The group's leader.
    Leader,
    /// Votes and follows.
    Follower,
    /// Campaigns.
    Candidate,
    /// Does not vote.
    Observer,
}

impl Role {
    /// The word used in JSON and on the screen.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Observer => "observer",
        }
    }
}

/// A node's liveness state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Liveness {
    /// The node is running.
    Alive,
    /// It is suspected, and has not refuted that yet.
    Suspect,
    /// It did not refute a suspicion in time.
    Dead,
    /// It has left on purpose.
    Left,
}

impl Liveness {
    /// The word used in JSON and on the screen.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Dead => "dead",
            Self::Left => "left",
        }
    }
}

/// What a node knows of a member.
#[derive(Clone, Debug, PartialEq)]
pub struct MemberView {
    /// Its name.
    pub node: NodeId,
    /// Its data directory.
    pub store: StoreId,
    /// Its region.
    pub region: RegionId,
    /// Where it listens for peers.
    pub addr: Addr,
    /// Where it serves clients.
    pub api: Option<Addr>,
    /// Its software version.
    pub version: String,
    /// Whether its readings stay in its region.
    pub regional: bool,
    /// Whether its settings ask for a metered uplink.
    pub wants_metered: bool,
    /// True if its uplink is configured as filtered.
    pub wants_filtered: bool,
    /// Its key, if announced.
    pub key: Option<Hash>,
    /// Its state by the viewer's failure detector, and since when. [`View::presence_of`] interprets them.
    pub liveness: Liveness,
    pub since: Wall,
    /// True if the viewer has just started, and knows nothing of it yet. It counts as suspect meanwhile.
    pub is_connecting: bool,
    /// Whether its machine has refused a connection since it was last alive.
    pub refuses_connections: bool,
    /// Whether it votes by the viewer's accepted document.
    pub voter: bool,
    /// Entries of its origin that the viewer holds.
    pub entries: usize,
    /// Time since anything was last heard on a direct link; `None` without one.
    pub last_heard: Option<Duration>,
    /// Offset of its wall clock from the viewer's in milliseconds; `None` without a direct link.
    pub clock_offset_ms: Option<i64>,
    /// Newest checkpoint it has acknowledged to the viewer, if the viewer leads.
    pub holds: Option<Position>,
    /// What is wrong with it, as it has published it.
    pub problems: Vec<system::Problem>,
}

impl MemberView {
    /// Whether it does not answer, and may still be running behind a network fault.
    pub fn is_unreachable(&self) -> bool {
        matches!(self.liveness, Liveness::Suspect | Liveness::Dead) && !self.refuses_connections
    }
}

/// Something that a node does or receives.
#[derive(Clone, Copy, Debug)]
pub enum Activity<'a> {
    /// A new entry is in its replica.
    Changed(&'a Key, &'a Entry),
    /// It writes to the log.
    Notice(&'a Notice),
    /// It sends a message.
    Sent(&'a Message),
    /// It receives a message.
    Received(&'a Message),
}

impl View {
    /// The gateways of a region of which nothing is known yet, since this one has just started.
    pub fn connecting_in<'a>(&'a self, region: &'a RegionView) -> BTreeSet<&'a NodeId> {
        if !self.is_starting {
            return BTreeSet::new();
        }

        let members = self.members.iter().filter(|member| member.is_connecting && member.region == region.id);
        let voters = region.voters.iter().map(|voter| &voter.node);
        let unseen = voters.filter(|node| self.members.iter().all(|member| member.node != **node));
        members.map(|member| &member.node).chain(unseen).collect()
    }

    /// True if the cluster has other regions, and the gateway with these settings reaches none of them.
    pub fn is_cut_off(&self, params: &Params) -> bool {
        if self.metered {
            return self.regions.iter().any(|region| region.id == params.region && region.uplink.is_none());
        }
        let Some(top) = &self.top else { return false };

        let is_alive = |member: &MemberView| member.liveness == Liveness::Alive;
        let is_remote =
            |region: &RegionId| *region != params.region && self.regions.iter().any(|known| known.id == *region);
        let remote =
            || self.members.iter().filter(|member| is_remote(&member.region) && member.liveness != Liveness::Left);
        // A top-level leader of this region proves nothing: its followers still name it after it has been cut off.
        let has_top = remote().any(|member| Some(&member.node) == top.leader.as_ref() && is_alive(member));
        if has_top || remote().any(|member| is_alive(member) && member.last_heard.is_some()) {
            return false;
        }

        // A gateway without a link from here may still count as alive. A site has links to its hub only.
        let is_site = !params.initial_voters.contains_key(&params.region);
        let lost = remote().filter(|member| !is_alive(member)).count();
        remote().any(|member| member.liveness == Liveness::Dead) && (is_site || 2 * lost > remote().count())
    }
}
