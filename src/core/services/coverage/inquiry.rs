//! Which gateways to query for one gateway's history, and what may still be missing. The driver makes the requests.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use crate::data::system::{self, NodeInfo};
use crate::history::replicas_among;
use crate::interface::keeping::Watermark;
use crate::interface::view::Liveness;
use crate::node::Node;
use crate::services::coverage::{self, Answered, Holders};
use sensorctl_values::id::NodeId;
use sensorctl_values::pattern::Pattern;
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;

/// A reading reaches the replicas within this time.
const COPIED_WITHIN: Duration = Duration::from_secs(3);
/// A running replica returns or adopts the tail of a lost disk within this time.
const HANDED_OVER_WITHIN: Duration = Duration::from_secs(15);

/// A gateway of this region for whose readings others have to be asked.
pub struct Source {
    pub origin: NodeId,
    /// Other gateways that store its history. Those that should have all of it come first.
    replicas: Vec<NodeId>,
    holders: Holders,
    pub info: Option<NodeInfo>,
    /// The time up to which the local gateway has the source's tail.
    synced: Option<Wall>,
    /// How far the local copy reaches, also if it dates from before this gateway's start.
    watermark: Option<Watermark>,
    /// The time of its newest entry here.
    last_seen: Option<Wall>,
    /// When it wrote its newest reading that is known here. Gossip also brings those that miss its replicas.
    last_reading: Option<Wall>,
    lost_disk: Option<LostDisk>,
    /// True if it was removed before it sealed a block, so that only the roster remembers it.
    is_forgotten: bool,
    is_linked: bool,
    /// True if it shut down cleanly or no longer belongs to the cluster.
    has_stopped: bool,
    /// True if only other regions remember it. Its replicas may then have been down while it took readings.
    is_known_indirectly: bool,
    /// True if it was declared dead for its silence, or died unobserved. It may have taken readings before its process
    /// ended.
    was_cut_off: bool,
    /// False while this gateway belongs to no cluster.
    has_joined: bool,
    /// True if this gateway holds its history, as far as it knows.
    is_held: bool,
    is_alive: bool,
    /// True if this gateway is one of its history replicas.
    is_kept: bool,
}

/// The disk of a gateway that was replaced or removed.
struct LostDisk {
    at: Wall,
    /// The replicas that are not known to have run since. They may have the only copy of a part of its tail.
    unseen: Vec<NodeId>,
    /// So may the running ones, whose link to the replacement may be broken.
    running: Vec<NodeId>,
}

impl Source {
    /// Whether a copy of the tail from this time lacks a reading that is known to exist.
    fn is_stale(&self, synced: Wall) -> bool {
        self.last_reading.is_some_and(|written| synced + COPIED_WITHIN < written)
    }
}

/// The gateways of this region whose history the pattern can match, also if they have no current reading.
pub fn sources(node: &Node, pattern: &Pattern) -> Vec<Source> {
    let Some(history) = node.history() else { return Vec::new() };
    let me = &node.params().node;
    let home = &node.params().region;
    let announcing: VecSet<NodeId> =
        node.replica().of_channel(system::HISTORY).map(|(origin, _)| origin.clone()).collect();
    let members = members_with_history(node, &announcing);

    let mut stored = BTreeMap::<NodeId, Vec<_>>::new();
    for (holder, chain) in coverage::held(node) {
        stored.entry(chain.node.clone()).or_default().push((holder, chain));
    }

    // A member may have no `@history`.
    let known = node.replica().members().map(|(origin, _)| origin);
    let mut origins: BTreeSet<NodeId> = members.iter().chain(known).chain(stored.keys()).cloned().collect();
    let removed = node.roster().removed_names();
    let mut forgotten = removed.clone();
    forgotten
        .retain(|origin| !origins.contains(*origin) && node.region_of(origin).is_none_or(|region| region == *home));
    origins.extend(forgotten.iter().copied().cloned());
    let origins: Vec<NodeId> = origins
        .into_iter()
        .filter(|origin| coverage::is_near(node, origin) && pattern.matches_node(home.as_str(), origin.as_str()))
        .collect();
    let usual_replicas = replicas_among(members.iter().cloned(), &origins);

    let mut last_seen = BTreeMap::<&NodeId, Wall>::new();
    let mut last_reading = BTreeMap::<&NodeId, Wall>::new();
    for (key, entry) in node.replica().iter() {
        let time = last_seen.entry(key.origin).or_default();
        *time = entry.stamp.wall().max(*time);
        if !key.channel.is_system() {
            let time = last_reading.entry(key.origin).or_default();
            *time = entry.stamp.wall().max(*time);
        }
    }

    let watermarks = history.watermarks();
    let mut disk_losses = node.roster().disk_losses();
    // Other removed gateways count as stopped.
    disk_losses.retain(|origin, _| forgotten.contains(origin) || !removed.contains(origin));

    let sources = origins.into_iter().zip(usual_replicas).map(|(origin, default_replicas)| {
        let mut replicas: Vec<NodeId> = Vec::new();
        for replica in history.replicas_of(&origin).cloned().chain(history.holders_of(&origin)) {
            if replica != *me && replica != origin && !replicas.contains(&replica) {
                replicas.push(replica);
            }
        }

        let liveness = node.liveness_of(&origin);
        let is_kept = history.replicas_of(&origin).any(|replica| replica == me);
        let info = node.replica().member(&origin).cloned();
        let lost_disk = disk_losses.get(&origin).map(|&at| {
            let unseen = default_replicas.iter().filter(|replica| {
                let seen = last_seen.get(replica).copied().max(watermarks.get(*replica).map(|mark| mark.time));
                seen.is_none_or(|seen| seen < at + HANDED_OVER_WITHIN)
            });
            let running = default_replicas
                .iter()
                .filter(|replica| replicas.contains(replica) && node.liveness_of(replica) == Some(Liveness::Alive));
            LostDisk { at, unseen: unseen.cloned().collect(), running: running.cloned().collect() }
        });

        Source {
            replicas,
            last_reading: last_reading.get(&origin).copied(),
            lost_disk,
            is_forgotten: forgotten.contains(&origin),
            is_linked: node.has_link_to(&origin),
            holders: Holders::new(stored.get(&origin).map_or(&[], Vec::as_slice), default_replicas),
            synced: history.sync_times().get(&origin).copied(),
            watermark: watermarks.get(&origin).copied(),
            last_seen: last_seen.get(&origin).copied(),
            // Liveness cannot be used here: it also reports a gateway as left if only suspicions of it are known.
            has_stopped: info.as_ref().is_some_and(|info| info.left) || !members.contains(&origin),
            // Its `@node` may expire before the entry that gives `last_seen`.
            is_known_indirectly: info.as_ref().map_or(members.contains(&origin), |info| info.confirms)
                && !announcing.contains(&origin),
            was_cut_off: liveness == Some(Liveness::Dead)
                && (fell_silent(node, &origin, info.as_ref()) || died_during_stall(node, &origin)),
            info,
            has_joined: node.group().is_some(),
            is_held: history.holds_all_of(&origin),
            is_alive: liveness == Some(Liveness::Alive),
            is_kept,
            origin,
        }
    });
    sources.collect()
}

/// The gateways of this region that have a history, or may have one. `announcing` are those with a `@history` entry.
fn members_with_history(node: &Node, announcing: &VecSet<NodeId>) -> BTreeSet<NodeId> {
    let home = &node.params().region;
    let mut members: BTreeSet<NodeId> =
        announcing.iter().filter(|origin| coverage::is_near(node, origin)).cloned().collect();

    // A voter not seen since this gateway started may have a history.
    if let Some(group) = node.group() {
        let voters = group.voters();
        members.extend(
            voters.iter().map(|voter| voter.node.clone()).filter(|voter| node.replica().member(voter).is_none()),
        );
    }

    // The same holds for the other gateways of a closed cluster, whose roster does not expire.
    let is_flat = node.topology().count_regions() <= 1 && node.params().initial_voters.contains_key(home);
    for (gateway, region) in node.roster().members() {
        if region.map_or(is_flat, |region| region == home) && node.replica().member(gateway).is_none() {
            members.insert(gateway.clone());
        }
    }

    // After a restart, other regions give back the `@node` of a gateway that is cut off, but not its `@history`.
    let described = node.replica().members().filter(|(_, info)| info.region == *home && info.confirms && !info.left);
    members.extend(described.map(|(gateway, _)| gateway.clone()));

    // Until a gateway has joined, it does not know whether its disk is new or has replaced a lost one.
    if node.group().is_none() {
        members.extend(node.params().initial_voters.get(home).into_iter().flatten().cloned());
    }
    members
}

/// Whether a gateway's latest incarnation is suspected, and no suspicion is due to a refused connection.
fn fell_silent(node: &Node, origin: &NodeId, info: Option<&NodeInfo>) -> bool {
    let Some(info) = info else { return false };
    let channel = system::suspect_channel(origin);
    let all = node.replica().of_channel(channel.as_str()).filter_map(|(_, entry)| entry.value.read().ok());
    let suspicions: Vec<system::Suspicion> =
        all.filter(|suspicion: &system::Suspicion| suspicion.of >= info.start).collect();
    !suspicions.is_empty() && suspicions.iter().all(|suspicion| !suspicion.refused)
}

/// Whether a gateway was suspected just as this one resumed from a stall, in which it could not take copies.
fn died_during_stall(node: &Node, origin: &NodeId) -> bool {
    const MARGIN: Duration = Duration::from_secs(10);
    let channel = system::suspect_channel(origin);
    let mut suspicions = node.replica().of_channel(channel.as_str());
    suspicions
        .any(|(_, entry)| node.resumed_at.iter().any(|at| (*at - MARGIN..*at + MARGIN).contains(&entry.stamp.wall())))
}

/// Whether the answers have all readings of a gateway.
///
/// A time may lie after the requested range. Then only late readings can be missing, which the gateway has taken since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    Complete,
    MissingSince(Wall),
    /// Complete only if its process has ended. One that is cut off goes on taking readings.
    MissingIfRunning(Wall),
}

/// The requests for the readings of one gateway in a range of time.
pub struct Inquiry<'a> {
    source: &'a Source,
    me: &'a NodeId,
    times: Range<Wall>,
    /// True if this gateway's own copy is enough.
    is_local: bool,
    unasked: VecDeque<&'a NodeId>,
    answered: Answered,
    /// Whether the gateway itself has given its tail, as it does even with damaged blocks.
    has_tail: bool,
    /// The gateways that have deleted readings of this time without leaving summaries.
    deleting: BTreeSet<NodeId>,
    /// The furthest watermark among the answers.
    watermark: Option<Watermark>,
    /// The replicas of the source that have run since it lost its disk, as answers show.
    handed_over: BTreeSet<NodeId>,
}

impl<'a> Inquiry<'a> {
    /// `is_damaged` if the asking gateway has lost blocks of the source.
    pub fn new(source: &'a Source, me: &'a NodeId, times: Range<Wall>, is_damaged: bool) -> Self {
        let Source { origin, holders, .. } = source;
        let is_usable = !is_damaged && holders.is_corrected_at(me);
        let mut unasked: VecDeque<_> =
            source.replicas.iter().filter(|replica| holders.is_corrected_at(replica)).collect();
        // A suspect would delay the answer by the whole timeout.
        if origin != me && (source.is_alive || !source.is_held) {
            unasked.push_front(origin);
        }

        let answered = Answered::from_iter(is_usable.then(|| (me.clone(), source.synced)));
        let mut inquiry = Self {
            source,
            me,
            times,
            is_local: false,
            unasked,
            answered,
            has_tail: origin == me,
            deleting: BTreeSet::new(),
            watermark: if is_usable { source.watermark } else { None },
            handed_over: BTreeSet::new(),
        };

        // A new disk gets the blocks before the tail.
        let is_current = source.is_alive && source.is_linked && source.synced.is_some_and(|at| !source.is_stale(at));
        let has_copy = is_usable && source.is_held && is_current && !inquiry.lacks_lost_tail();
        let is_unrecoverable = source.is_forgotten && inquiry.lost_disk().is_none();
        inquiry.is_local = has_copy || is_unrecoverable;
        inquiry
    }

    /// The next gateway to ask for its own copy, and up to which time.
    pub fn next_request(&mut self) -> Option<(&'a NodeId, Wall)> {
        if self.lacks_deleted() {
            return Some((self.unasked.pop_front()?, self.times.end));
        }
        if self.is_local || self.until() <= self.times.start {
            return None;
        }
        Some((self.unasked.pop_front()?, self.until()))
    }

    /// Records that a gateway has deleted readings of this time without leaving summaries. Call it before `on_answer`.
    pub fn on_deleted(&mut self, at: &NodeId) {
        self.deleting.insert(at.clone());
    }

    /// Whether readings were deleted without summaries, and no gateway that holds all blocks has answered with them.
    pub fn lacks_deleted(&self) -> bool {
        if self.deleting.is_empty() {
            return false;
        }
        let mut others = self.answered.clone();
        others.retain(|gateway, _| !self.deleting.contains(gateway));
        others.is_empty() || !self.source.holders.has_blocks(&others, None)
    }

    /// Records a gateway's answer. That gateway has the tail up to `synced`. `is_intact` is false if it has lost
    /// blocks.
    pub fn on_answer(&mut self, from: &NodeId, synced: Option<Wall>, is_intact: bool) {
        let is_origin = *from == self.source.origin;
        self.has_tail |= is_origin;
        if !is_intact {
            return;
        }
        self.answered.insert(from.clone(), synced);
        // A dead gateway's last readings may have reached any one of its replicas, so all are queried.
        let has_all = self.has_blocks(&self.answered) && !self.lacks_lost_tail() && !self.lacks_deleted();
        if !is_origin && self.running().is_some() && has_all {
            self.unasked.clear();
        }
    }

    /// Records the watermarks in the answer of a gateway that has lost no blocks. Call it before `on_answer`.
    pub fn on_watermarks(&mut self, watermarks: &BTreeMap<NodeId, Watermark>) {
        let all = self.watermark.into_iter().chain(watermarks.get(&self.source.origin).copied());
        // Two replicas get the last segment at slightly different times.
        self.watermark = all.max_by_key(|mark| (self.is_final(mark), mark.time));
        let Some(disk) = &self.source.lost_disk else { return };
        for replica in &disk.unseen {
            if watermarks.get(replica).is_some_and(|mark| mark.time >= disk.at + HANDED_OVER_WITHIN) {
                self.handed_over.insert(replica.clone());
            }
        }
    }

    /// Whether a copy ends with the source's last segment before a clean stop, and no later start is known.
    fn is_final(&self, watermark: &Watermark) -> bool {
        let start = self.source.info.as_ref().map(|info| info.start.wall());
        watermark.stopped_start.is_some_and(|stopped| start.is_none_or(|start| start <= stopped))
    }

    /// What the answers so far cover.
    pub fn coverage(&self) -> Coverage {
        let coverage = self.coverage_by_live_copies();
        let has_rest = !self.has_tail && self.has_blocks(&self.answered) && !self.lacks_lost_tail();
        let (Some(watermark), true) = (self.watermark, has_rest) else { return coverage };
        match coverage {
            _ if self.is_final(&watermark) => Coverage::Complete,
            Coverage::Complete => Coverage::Complete,
            // The source may have outlived the replica, so a refused connection does not extend a watermark.
            Coverage::MissingSince(since) => Coverage::MissingSince(since.max(watermark.time)),
            Coverage::MissingIfRunning(since) => Coverage::MissingIfRunning(since.max(watermark.time)),
        }
    }

    /// What the answers cover by what their gateways have seen since they started.
    fn coverage_by_live_copies(&self) -> Coverage {
        let Self { source, answered, times, .. } = self;
        if self.is_local {
            return Coverage::Complete;
        }

        let fresh = answered
            .iter()
            .map(|(gateway, synced)| (gateway.clone(), synced.filter(|at| *at >= times.end || !source.is_stale(*at))));
        let has_copied_tail = source.holders.has_tail(&fresh.collect());

        if source.is_forgotten {
            let is_complete = has_copied_tail || !self.lacks_lost_tail();
            return if is_complete { Coverage::Complete } else { Coverage::MissingSince(times.start) };
        }
        // That a replica is in sync with the new disk says nothing about the former one.
        if self.lacks_lost_tail() {
            return Coverage::MissingSince(times.start);
        }

        if answered.contains_key(&source.origin) {
            let is_covered = self.has_blocks(answered) && (source.has_joined || has_copied_tail);
            let is_complete = is_covered || self.until() <= times.start;
            return if is_complete { Coverage::Complete } else { Coverage::MissingSince(times.start) };
        }
        if answered.is_empty() || !self.has_blocks(answered) || !(self.has_tail || has_copied_tail) {
            return Coverage::MissingSince(times.start);
        }

        let synced = answered.values().flatten().max().copied();
        // Replicas that have all started since the source last ran may have been down while it took readings.
        if (source.is_known_indirectly || source.last_reading.is_some()) && synced.is_none() && !self.has_tail {
            return Coverage::MissingSince(times.start);
        }

        let since = synced.or(source.last_seen).unwrap_or_default();
        if self.has_tail || source.has_stopped {
            return Coverage::Complete;
        }
        let since = since.max(times.start);
        if source.was_cut_off { Coverage::MissingSince(since) } else { Coverage::MissingIfRunning(since) }
    }

    /// Whether the asking gateway must leave out its own copy, parts of which may have been struck out since.
    pub fn is_copy_superseded(&self) -> bool {
        let Source { origin, holders, is_kept, .. } = self.source;
        let has_all = self.running().is_some() && self.has_blocks(&Answered::from([(origin.clone(), None)]));
        let is_dispensable = has_all && !is_kept;
        origin != self.me && (is_dispensable || !holders.is_corrected_at(self.me))
    }

    /// The `@node` information of the source gateway, once that gateway has answered.
    fn running(&self) -> Option<&NodeInfo> {
        if self.answered.contains_key(&self.source.origin) { self.source.info.as_ref() } else { None }
    }

    /// The end of the time range that is still needed. Readings that a gateway lost in a crash before its last start
    /// exist only on its replicas.
    fn until(&self) -> Wall {
        self.running().map_or(self.times.end, |info| info.start.wall().min(self.times.end))
    }

    /// The source's lost disk, if it may have had readings of the requested time.
    fn lost_disk(&self) -> Option<&LostDisk> {
        self.source.lost_disk.as_ref().filter(|disk| self.times.start < disk.at)
    }

    /// Whether a replica that may have the only copy of a lost disk's tail has not answered.
    fn lacks_lost_tail(&self) -> bool {
        let Some(disk) = self.lost_disk() else { return false };
        let unseen = disk.unseen.iter().filter(|replica| !self.handed_over.contains(*replica));
        unseen.chain(&disk.running).any(|replica| !self.answered.contains_key(replica))
    }

    fn has_blocks(&self, answered: &Answered) -> bool {
        self.source.holders.has_blocks(answered, self.running().map(|info| info.store))
    }
}
