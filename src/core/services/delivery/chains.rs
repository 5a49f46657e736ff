//! Which chains of readings a gateway sends. Each gateway sends its own, and a replica of its history does if it cannot.
//! For the chains of sites, see [`sites`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::data::hlc::Hlc;
use crate::data::system::{ChainProgress, SenderState};
use crate::history::{History, REPLACED_AFTER};
use crate::interface::keeping::{Segment, TailPosition};
use crate::interface::view::Liveness;
use crate::node::Node;
use crate::services::delivery::sites::{self, Incarnations};
use crate::services::delivery::{CLAIM_TIMEOUT, HANDOVER_DELAY, Table};
use sensorctl_values::id::{ChainId, NodeId};
use sensorctl_values::pattern::Pattern;
use sensorctl_values::time::{Mono, Wall};
use sensorctl_values::vec_map::VecSet;

/// A gateway that may be restarting keeps its chains for this long: its disk has the most exact progress.
const RESTART_GRACE: Duration = Duration::from_secs(30);
/// The segments of this many recent seals are kept in any case, since progress within them may still arrive.
const RECENT_SEALS: usize = 2;

/// A position in a tail, as [`ChainProgress`] has it.
pub(super) type Position = (Hlc, u64);

pub(super) fn position(position: TailPosition) -> Position {
    (position.incarnation, position.number)
}

/// A chain that this gateway sends.
#[derive(Clone, Debug)]
pub struct ChainTask {
    /// The delivery progress.
    pub progress: ChainProgress,
    /// The origin gateway's pattern for this output, which overrides the sender's.
    pub sensors: Option<String>,
    /// The newest block.
    pub(super) head: u64,
    /// The segments after all blocks that the target may lack.
    pub(super) segments: Vec<Arc<Segment>>,
    /// Segments that were sealed while the target had only some of them. Blocks do not record which segment a reading
    /// was in.
    pub(super) sealed: Vec<Arc<Segment>>,
    /// Delivery progress for the chains from which segments were adopted or returned.
    pub(super) originals: Vec<ChainProgress>,
}

impl ChainTask {
    /// True if the segment is a copy, and the target got its readings of this time from the original.
    pub(super) fn has_original(&self, segment: &Segment, time: Wall) -> bool {
        self.originals.iter().any(|progress| {
            let (store, original) = segment.id(self.progress.store);
            let (incarnation, number) = progress.position_at(time);
            // Progress in a later incarnation says nothing about segments lost at the end of an earlier one.
            segment.is_copy()
                && store == progress.store
                && incarnation == original.incarnation
                && number >= original.number
        })
    }

    fn with_originals(mut self, table: &Table, of_sites: &Incarnations) -> Self {
        let copies = self.segments.iter().chain(&self.sealed).filter(|segment| segment.is_copy());
        let stores: VecSet<_> = copies.map(|segment| segment.id(self.progress.store).0).collect();
        let known = table.readings.values().chain(of_sites.iter());
        self.originals = known.filter(|progress| stores.contains(&progress.store)).cloned().collect();
        self
    }

    /// The task of sending all that follows `progress`.
    fn after(history: &History, progress: ChainProgress) -> Self {
        let chain = progress.chain();
        let (head, covers) = history.heads().get(&chain).map(|head| (head.number, head.covers)).unwrap_or_default();
        let sent = TailPosition { incarnation: progress.incarnation, number: progress.segment };
        let segments = history.segments_following(&chain, covers.max(sent));
        Self { progress, sensors: None, head, segments, sealed: Vec::new(), originals: Vec::new() }
    }

    /// The task of sending a chain again, from its beginning or from `progress` on. A gap in a copy does not block it.
    pub fn again(history: &History, chain: &ChainId, progress: Option<ChainProgress>) -> Self {
        let progress = progress.unwrap_or_else(|| ChainProgress::at(chain, Position::default()));
        let segments =
            history.segments_after(chain, TailPosition { incarnation: progress.incarnation, number: progress.segment });
        Self { segments, ..Self::after(history, progress) }
    }

    /// True if the chain has blocks after those that the target has.
    pub fn has_blocks(&self) -> bool {
        self.progress.block < self.head
    }

    /// True if the target has the whole chain.
    pub fn is_done(&self) -> bool {
        !self.has_blocks() && self.segments.is_empty()
    }
}

/// What a gateway remembers of the chains that it holds, from one plan to the next.
#[derive(Debug, Default)]
pub(super) struct Chains {
    states: BTreeMap<ChainId, ChainState>,
    incarnations: Incarnations,
}

#[derive(Debug, Default)]
struct ChainState {
    claimed: Option<Mono>,
    /// Since when the chain's gateway seems to restart.
    restarting: Option<Mono>,
    unsealed: Vec<Arc<Segment>>,
    /// Sealed segments, by the position that their blocks cover.
    seals: Vec<(Position, Vec<Arc<Segment>>)>,
}

impl Chains {
    /// Updates the claims, and returns what this gateway is to send.
    pub(super) fn tasks(&mut self, node: &Node, table: &Table, reaches: bool, now: Mono) -> Vec<ChainTask> {
        let Some(history) = node.history() else { return Vec::new() };
        let me = &node.params().node;
        let stored = history.held_chains();
        self.states.retain(|chain, _| stored.contains(chain));

        let mut tasks = Vec::new();
        for chain in stored {
            let owner = &chain.node;
            let state = self.states.entry(chain.clone()).or_default();
            let progress = table.readings.get(chain).cloned().unwrap_or_else(|| begin(history, table, chain));
            state.remember_segments(history, &progress);
            state.restarting = may_be_restarting(node, table, owner).then(|| state.restarting.unwrap_or(now));
            // If all gateways were down, only the owner may know what it has sent last.
            let is_unknown = !table.entries.contains_key(owner) && node.replica().member(owner).is_none();
            let grace = if is_unknown { REPLACED_AFTER } else { RESTART_GRACE };
            let is_reserved = state.restarting.is_some_and(|since| now.since(since) < grace);

            let is_ours = if sites::is_of_other_region(node, history, owner) {
                self.incarnations.note(&progress);
                history.hosting().is_host_of(owner)
                    || sites::stands_in(history, table, me, owner, state.claimed.is_some())
            } else {
                let mut candidates = [owner].into_iter().chain(history.replicas_of(owner));
                let is_first =
                    owner == me || candidates.find(|candidate| table.reaching.contains(*candidate)) == Some(me);
                is_first && !is_reserved
            };
            state.claimed = (reaches && is_ours).then(|| state.claimed.unwrap_or(now));

            let has_waited = state.claimed.is_some_and(|since| owner == me || now.since(since) >= HANDOVER_DELAY);
            // Gateways may disagree on who is first. Duplicates are better than two senders that wait for each other.
            let is_contested = table.other_senders(me).any(|other| other.claims.contains(owner))
                && state.claimed.is_some_and(|since| now.since(since) < CLAIM_TIMEOUT);
            if has_waited && !is_contested {
                let settings = table.entries.get(owner).and_then(|entry| entry.settings.as_ref());
                let task = ChainTask {
                    sensors: if owner == me { None } else { settings.map(|settings| settings.sensors.clone()) },
                    sealed: state.seals.iter().flat_map(|(_, segments)| segments).cloned().collect(),
                    ..ChainTask::after(history, progress)
                };
                tasks.push(task);
            }
        }
        tasks.into_iter().map(|task| task.with_originals(table, &self.incarnations)).collect()
    }

    /// The gateways whose chains are claimed.
    pub(super) fn claims(&self) -> BTreeSet<NodeId> {
        self.states.iter().filter(|(_, state)| state.claimed.is_some()).map(|(chain, _)| chain.node.clone()).collect()
    }
}

impl ChainState {
    fn remember_segments(&mut self, history: &History, progress: &ChainProgress) {
        let chain = progress.chain();
        let covers = history.heads().get(&chain).map(|head| head.covers).unwrap_or_default();
        let sealed = self.unsealed.partition_point(|segment| segment.position <= covers);
        if sealed > 0 {
            self.seals.push((position(covers), self.unsealed.drain(..sealed).collect()));
        }

        let last = self.unsealed.last().map_or(covers, |segment| segment.position);
        self.unsealed.extend(history.segments_after(&chain, last));

        let recent = self.seals.iter().rev().take(RECENT_SEALS).map(|(end, _)| *end).min().unwrap_or_default();
        self.seals.retain(|(end, segments)| {
            let is_recent_and_unsent = *end >= recent && (progress.incarnation, progress.segment) < *end;
            is_recent_and_unsent || progress.has_position_in(position(segments[0].position)..*end)
        });
    }
}

/// Whether another gateway has shut down cleanly, is starting, or has not been seen since our own start.
fn may_be_restarting(node: &Node, table: &Table, gateway: &NodeId) -> bool {
    *gateway != node.params().node
        && match table.entries.get(gateway) {
            Some(entry) => entry.state != SenderState::Running,
            None => node.liveness_of(gateway) != Some(Liveness::Alive),
        }
}

/// The start position for a chain with no progress: its gateway's first start since the target was configured, or now
/// if the gateway was already running then.
fn begin(history: &History, table: &Table, chain: &ChainId) -> ChainProgress {
    let covered = history.heads().get(chain).map(|head| head.covers).unwrap_or_default();
    let newest = history.segments_after(chain, covered).last().map_or(covered, |segment| segment.position);
    let start = table.since.map_or(newest, |incarnation| newest.min(TailPosition { incarnation, number: 0 }));
    ChainProgress::at(chain, position(start))
}

/// The region's gateways whose sensors match, but whose readings no gateway is configured to send.
pub fn unsent(node: &Node, table: &Table, wanted: &Pattern) -> Vec<NodeId> {
    let Some(history) = node.history() else { return Vec::new() };
    let region = node.params().region.as_str();
    let readings = node.replica().iter().map(|(key, _)| key).filter(|key| !key.channel.is_system());
    let matching = readings.filter(|key| wanted.matches(region, key.origin.as_str(), &key.channel.written()));
    let origins: VecSet<&NodeId> = matching.map(|key| key.origin).collect();

    let unsent = history.members().filter(|member| origins.contains(member)).filter(|member| {
        let mut senders = [*member].into_iter().chain(history.replicas_of(member));
        !senders.any(|sender| table.entries.contains_key(sender))
    });
    unsent.cloned().collect()
}
