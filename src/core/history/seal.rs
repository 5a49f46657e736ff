//! Seals the tail into blocks after each full hour, and whenever it is long. Old data also gets rollups, which
//! summarize it and outlast its samples.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::history::History;
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use crate::interface::keeping::{Block, Inventory, Keep, TailPosition};
use crate::interface::work::Work;
use sensorctl_fusion::params::Rules;
use sensorctl_series::{Header, Kind, Sealed, Span};
use sensorctl_values::id::{ChainId, Hash, RegionId};
use sensorctl_values::time::{Mono, Wall};

/// Approximate number of samples and bytes per seal. An unpacked sample takes a hundred bytes of memory.
pub(super) const SEAL_SAMPLES: usize = 250_000;
pub(super) const SEAL_BYTES_MAX: usize = 4 << 20;
/// The parts of a correction that come within this time are sealed together.
const CORRECTION_DELAY: Duration = Duration::from_secs(2);
/// Gateways seal within this time after the full hour, not all at once.
const SEAL_SPREAD: Duration = Duration::from_secs(120);

/// The progress of seals and rollups. Both append to the own chain, so only one of them runs at a time.
#[derive(Debug)]
pub(super) struct Sealing {
    /// When the tail is next sealed.
    pub due: Mono,
    /// While a seal runs: the last segment that its blocks will cover.
    up_to: Option<TailPosition>,
    /// True if a seal became due during a rollup, and follows when that has ended.
    is_waiting: bool,
    is_rollup_running: bool,
    /// True if the driver needs a rollup to make room, which then takes priority over sealing.
    is_rollup_needed: bool,
    /// The rules and this gateway's region, if some rule retains channels.
    retention: Option<(Arc<Rules>, RegionId)>,
}

impl Sealing {
    /// No seal is due yet: a tail recovered from an earlier incarnation is sealed with the first hour of this one.
    pub(super) fn new() -> Self {
        Self {
            due: Mono::NEVER,
            up_to: None,
            is_waiting: false,
            is_rollup_running: false,
            is_rollup_needed: false,
            retention: None,
        }
    }

    /// Schedules a seal shortly after the next full hour, unless one is scheduled.
    pub(super) fn schedule_hourly(&mut self, cx: &mut Cx<'_>) {
        if self.due == Mono::NEVER {
            self.due = cx.now.mono + until_next_hour(cx.now.wall) + cx.rng.between(Duration::ZERO, SEAL_SPREAD);
        }
    }

    /// Schedules an early seal for a correction. If replicas adopted the tail with the correction still in it, the
    /// block that it corrects would take precedence.
    pub(super) fn schedule_for_correction(&mut self, now: Mono) {
        self.due = self.due.min(now + CORRECTION_DELAY);
    }

    /// Ends the running seal or rollup if this durable block of the own chain completes it.
    pub(super) fn on_block_stored(&mut self, block: &Block) {
        if self.up_to.is_some_and(|up_to| up_to <= block.covers) {
            self.up_to = None;
        }
        if block.header.kind != Kind::Raw {
            self.is_rollup_running = false;
        }
    }

    /// Abandons the running seal or rollup, whose blocks could not be written. The tail is sealed again at `retry`.
    pub(super) fn on_write_failed(&mut self, retry: Mono) {
        self.up_to = None;
        self.is_rollup_running = false;
        self.due = retry;
    }
}

impl History {
    /// True if the tail is so long that it is sealed before its hour is over.
    pub(super) fn is_tail_long(&self) -> bool {
        self.tail.bytes() >= self.params.tail_bytes_max || self.tail.sample_count() >= SEAL_SAMPLES
    }

    /// Sets the rules. The channels that they retain are sealed into separate blocks.
    pub(crate) fn set_retention_rules(&mut self, rules: Arc<Rules>, region: &RegionId) {
        self.sealing.retention = rules.longest_keep_ms().map(|_| (rules, region.clone()));
    }

    /// Starts to seal the tail, or its oldest part if it is very long. Tries again later if no block can be appended
    /// now.
    pub(super) fn seal(&mut self, cx: &mut Cx<'_>) {
        if self.sealing.up_to.is_some() || self.sealing.is_rollup_running || self.is_own_chain_behind() {
            self.sealing.due = cx.now.mono + self.params.try_again;
            self.sealing.is_waiting |= self.sealing.is_rollup_running;
            return;
        }

        self.sealing.due = Mono::NEVER;
        self.sealing.is_waiting = false;

        let mut segments = Vec::new();
        let mut samples = 0;
        let mut bytes = 0;
        for segment in self.tail.segments() {
            if samples >= SEAL_SAMPLES || bytes >= SEAL_BYTES_MAX {
                self.sealing.due = cx.now.mono + self.params.try_again;
                break;
            }
            samples += sensorctl_series::count(&segment.samples);
            bytes += segment.samples.len();
            segments.push(Arc::clone(segment));
        }
        debug_assert_eq!(
            segments.iter().map(|segment| segment.id(self.me.store)).collect::<BTreeSet<_>>().len(),
            segments.len(),
            "a chain takes each segment once"
        );

        if let Some(last) = segments.last() {
            self.sealing.up_to = Some(last.position);
            let work = match self.sealing.retention.clone() {
                Some((rules, region)) => Work::SealRetained { segments, rules, region },
                None => Work::Seal { segments },
            };
            cx.fx.push(Effect::Compute { work });
        }
    }

    /// Starts the next seal or rollup after the own chain has grown. Sealing takes priority over rollups, which may
    /// have a backlog of years, unless the history is full and needs a rollup to make room.
    pub(super) fn continue_chain(&mut self, cx: &mut Cx<'_>) {
        self.start_requested_rollup(cx);
        if self.sealing.is_waiting || self.is_tail_long() {
            self.seal(cx);
        }
        self.start_rollup(cx);
    }

    /// Gives the next rollup priority: the driver cannot make room until it is stored.
    pub(crate) fn request_rollup(&mut self) {
        self.sealing.is_rollup_needed = true;
    }

    pub(super) fn start_requested_rollup(&mut self, cx: &mut Cx<'_>) {
        if self.sealing.is_rollup_needed {
            self.start_rollup(cx);
        }
    }

    /// True if other gateways hold more of the own chain than this one, whose disk must then be an outdated copy. The
    /// missing blocks are fetched before any is appended.
    fn is_own_chain_behind(&self) -> bool {
        self.fetching.greatest_length(&self.me).is_some_and(|number| number > self.fetched_up_to(&self.me))
    }

    /// Appends the payloads that a seal has produced. There are several if, for example, the readings span several
    /// days.
    pub fn on_sealed(&mut self, cx: &mut Cx<'_>, sealed: Vec<Sealed>) {
        let Some(up_to) = self.sealing.up_to else { return };
        if sealed.is_empty() {
            self.sealing.up_to = None;
            return self.start_rollup(cx);
        }
        self.append_blocks(cx, sealed, up_to);
    }

    /// Appends blocks to the own chain. The last of them covers the tail up to `up_to`.
    fn append_blocks(&mut self, cx: &mut Cx<'_>, blocks: Vec<Sealed>, up_to: TailPosition) {
        let blocks = self.next_blocks(&self.me, blocks, up_to);
        let inventory = self.record_sealed(up_to);
        self.storing.write_blocks(cx, &blocks, inventory.map(Keep::Inventory));
    }

    /// Adds the tail up to `up_to` to the inventory. Returns the inventory unless the chain's new head implies it.
    fn record_sealed(&mut self, up_to: TailPosition) -> Option<Inventory> {
        let mut exceeds_head = false;
        for segment in self.tail.segments().iter().take_while(|segment| segment.position <= up_to) {
            self.inventory.insert((self.me.store, segment.position));
            self.inventory.insert(segment.id(self.me.store));
            exceeds_head |= segment.position.number == 1 || segment.is_copy();
        }
        exceeds_head.then(|| self.inventory.clone())
    }

    /// Builds the blocks that follow the head of `chain` from these payloads. The last block covers the tail up to
    /// `up_to`.
    pub(super) fn next_blocks(&self, chain: &ChainId, blocks: Vec<Sealed>, up_to: TailPosition) -> Vec<Arc<Block>> {
        let head = self.heads.get(chain).copied();
        let mut next = Vec::new();
        let (mut number, mut parent) = head.map_or((0, Header::no_parent()), |head| (head.number, head.id));
        let count = blocks.len();
        for (index, sealed) in blocks.into_iter().enumerate() {
            number += 1;
            let header = Header {
                node: chain.node.clone(),
                store: chain.store,
                number,
                parent,
                kind: sealed.kind,
                from: sealed.from,
                to: sealed.to,
                count: sealed.count,
                len: sealed.payload.len() as u64,
                payload: Hash::of(&sealed.payload),
            };
            parent = header.id();
            let covers = if index + 1 == count { up_to } else { head.map(|head| head.covers).unwrap_or_default() };
            next.push(Arc::new(Block { header, covers, payload: Some(sealed.payload) }));
        }
        next
    }

    /// Requests the next rollup. Meanwhile no other block is appended, since a rollup covers all blocks before it.
    fn start_rollup(&mut self, cx: &mut Cx<'_>) {
        if self.sealing.up_to.is_none() && !self.sealing.is_rollup_running && !self.is_own_chain_behind() {
            self.sealing.is_rollup_running = true;
            self.sealing.is_rollup_needed = false;
            cx.fx.push(Effect::SumUp { now: cx.now.wall });
        }
    }

    /// Appends the rollup that the driver has made. `None` means that no rollup is due until the next block.
    pub(crate) fn on_rollup_done(&mut self, cx: &mut Cx<'_>, rollup: Option<Sealed>) {
        match rollup {
            Some(rollup) => {
                self.append_blocks(cx, vec![rollup], self.covered_by_blocks(&self.me));
            }
            None => {
                self.sealing.is_rollup_running = false;
                self.start_requested_rollup(cx);
                if self.sealing.is_waiting {
                    self.seal(cx);
                }
            }
        }
    }
}

/// How long until the next full hour.
fn until_next_hour(now: Wall) -> Duration {
    let hour = Duration::from_secs(3600).as_millis() as u64;
    Duration::from_millis(hour - now.as_millis().saturating_sub(Span::Hour.start(now).as_millis()).min(hour - 1))
}
