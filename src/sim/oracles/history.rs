//! History: a gateway's readings are retained, by it or by replicas, and never altered.
//!
//! A crash or disk loss may lose readings less than two seconds old. It may lose more if another fault struck shortly
//! before, since copies may then be missing. It never loses readings that other gateways still store.
//!
//! An acknowledged reading survives all faults that its level names, however new it is and whatever struck before. In the
//! end its own gateway holds it, and the database of the outputs has it.
//!
//! No chain stores a reading more often than its sensor reported it, and a history replica confirms only what is on its
//! disk. A rollup is made again only after a new block of finer resolution.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::oracles::OracleResult;
use sensorctl_core::data::ledger::document::{Chain, Document};
use sensorctl_core::interface::event::{Ack, Command, Event};
use sensorctl_core::interface::keeping::{Block, Keep, Segment, TailPosition};
use sensorctl_core::interface::message::history::{HistoryConfirm, Medium};
use sensorctl_series::{Header, Kind, Sealed, Series, Source, Span, Table};
use sensorctl_values::id::{ChainId, Hash, NodeId};
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;

/// Readings by channel and time.
pub type Times = BTreeSet<(Source, Wall)>;

/// Time within which a reading is replicated in the absence of faults, in microseconds.
const COPIED_WITHIN_US: u64 = 2_000_000;
/// How long a fault affects replication, in microseconds: it lasts up to 8 s, then links reconnect and missed data is
/// fetched.
const DISTURBED_US: u64 = 16_000_000;

/// A reading as its sensor reported it, with all values if several share a timestamp.
#[derive(Debug, Default)]
struct SensorReading {
    values: Vec<Option<f64>>,
    /// When the last value was reported, in virtual microseconds.
    at: u64,
}

/// A client's write, and the faults since it was asked for.
#[derive(Debug, Default)]
struct Write {
    readings: Vec<(Source, Wall)>,
    ack: Ack,
    /// Number of voters when it was acknowledged.
    voters: usize,
    crashed: BTreeSet<NodeId>,
    wiped: BTreeSet<NodeId>,
}

impl Write {
    /// True if the write's ack level covers all faults since the write.
    fn must_survive(&self) -> bool {
        let origin = self.readings.first().map(|((node, _), _)| node);
        let has_own_disk = origin.is_some_and(|origin| !self.wiped.contains(origin));
        match self.ack {
            Ack::Memory | Ack::Default | Ack::Peers(0) => false,
            Ack::History | Ack::Disk => has_own_disk,
            Ack::Mirrored => has_own_disk || self.wiped.len() <= 1,
            Ack::Peers(peers) => self.crashed.len() <= peers.min(2) as usize,
            Ack::Checkpoint => has_own_disk || self.wiped.len() <= (self.voters / 2).clamp(1, 2),
        }
    }
}

/// The readings that sensors have reported, and their fate.
#[derive(Debug, Default)]
pub struct History {
    given: BTreeMap<(Source, Wall), SensorReading>,
    /// Readings of clients, by request.
    requested: BTreeMap<u64, Write>,
    /// Writes that were acknowledged as safe.
    promised: Vec<Write>,
    /// Readings that were refused, or whose loss was permitted.
    excused: Times,
    /// Id of every block that was durable anywhere.
    sealed: BTreeMap<(ChainId, u64), Hash>,
    /// How far blocks cover the tail of each chain.
    covered: BTreeMap<ChainId, TailPosition>,
    /// For each chain, the rollups that no block of finer resolution has followed: their kind and time.
    rolled_up: BTreeMap<ChainId, BTreeSet<(Kind, Wall, Wall)>>,
    /// The copies that were written: the replica's own chain, the copied chain, and the segment.
    copied: BTreeSet<(ChainId, ChainId, TailPosition)>,
    /// The blocks that were damaged on some disk.
    damaged: BTreeSet<(ChainId, u64)>,
    /// When a fault struck or ended last.
    disturbed: Option<u64>,
}

impl History {
    /// A gateway receives an event. It must store any readings in it.
    pub fn on_event(&mut self, now: u64, node: &NodeId, event: &Event) {
        let (readings, request) = match event {
            Event::Sensed { readings } => (readings, None),
            Event::Asked { command: Command::Put { readings, ack }, request } => (readings, Some((request.0, *ack))),
            Event::Asked { command: Command::Correct { samples }, .. } => {
                for (channel, corrections) in samples {
                    for sample in corrections {
                        let given = self.given.entry(((node.clone(), channel.clone()), sample.time)).or_default();
                        given.values.push(sample.value);
                    }
                }
                return;
            }
            _ => return,
        };

        for (channel, reading) in readings {
            let reading_of = ((node.clone(), channel.clone()), reading.time);
            if let Some((request, ack)) = request {
                let write = self.requested.entry(request).or_insert_with(|| Write { ack, ..Write::default() });
                write.readings.push(reading_of.clone());
            }
            let given = self.given.entry(reading_of).or_default();
            given.values.push(reading.value);
            given.at = now;
        }
    }

    /// A gateway has refused a client's write.
    pub fn refused(&mut self, request: u64) {
        self.excused.extend(self.requested.remove(&request).unwrap_or_default().readings);
    }

    /// A gateway of a region with this many voters has acknowledged a client's write at the level `reached`. That counts if
    /// the client has named none.
    pub fn acknowledged(&mut self, request: u64, reached: Ack, voters: usize) {
        let Some(write) = self.requested.remove(&request) else { return };
        let ack = if write.ack == Ack::Default { reached } else { write.ack };
        self.promised.push(Write { ack, voters, ..write });
    }

    /// A gateway acknowledges a write at the level `history`. Fails if a reading of it is not `on_disk` there.
    pub(crate) fn flushed(&self, request: u64, on_disk: impl Iterator<Item = (Source, Wall)>) -> OracleResult {
        let mut missing: Times = self.requested.get(&request).iter().flat_map(|write| write.readings.clone()).collect();
        for reading in on_disk {
            missing.remove(&reading);
            if missing.is_empty() {
                break;
            }
        }

        let Some(((node, channel), time)) = missing.first() else { return Ok(()) };
        Err(format!("{node} acknowledges its {channel} of {time:?} as flushed, but its disk lacks it"))
    }

    /// A gateway loses its disk.
    pub(crate) fn wiped(&mut self, node: &NodeId) {
        for write in self.requested.values_mut().chain(&mut self.promised) {
            write.wiped.insert(node.clone());
        }
    }

    /// A block is damaged on some disk, so that another disk may get the next one without it.
    #[cfg(test)]
    pub(crate) fn damaged(&mut self, chain: &ChainId, number: u64) {
        self.damaged.insert((chain.clone(), number));
    }

    /// The acknowledged readings that must have survived all faults so far.
    fn lasting(&self) -> impl Iterator<Item = (&(Source, Wall), Ack)> {
        let writes = self.promised.iter().filter(|write| write.must_survive());
        writes.flat_map(|write| write.readings.iter().map(|reading| (reading, write.ack)))
    }

    /// An acknowledged reading of this gateway that is missing from `stored`.
    pub(crate) fn lacking_at(&self, node: &NodeId, stored: &Times) -> Option<String> {
        let (((_, channel), time), ack) =
            self.lasting().find(|(reading, _)| reading.0.0 == *node && !stored.contains(*reading))?;
        Some(format!("{node} lacks its {channel} of {time:?}, which it has acknowledged as {ack:?}"))
    }

    /// The acknowledged readings that a gateway was given before this virtual time.
    pub(crate) fn acknowledged_before(&self, node: &NodeId, time: u64) -> impl Iterator<Item = &(Source, Wall)> {
        self.lasting()
            .map(|(reading, _)| reading)
            .filter(move |reading| reading.0.0 == *node && self.given[*reading].at < time)
    }

    /// The virtual time at which a gateway was given a reading.
    pub(crate) fn given_at(&self, reading: &(Source, Wall)) -> u64 {
        self.given[reading].at
    }

    /// An acknowledged reading that the database lacks.
    pub(crate) fn undelivered(&self, has: &Times) -> Option<String> {
        let (((node, channel), time), ack) = self.lasting().find(|(reading, _)| !has.contains(*reading))?;
        Some(format!("the database lacks {node}/{channel} of {time:?}, which was acknowledged as {ack:?}"))
    }

    /// A fault strikes or ends, or a process starts or dies.
    pub(crate) fn disturbed(&mut self, now: u64) {
        self.disturbed = self.disturbed.max(Some(now));
    }

    /// When a fault struck or ended last, or a process started or died.
    pub(crate) fn last_disturbance(&self) -> u64 {
        self.disturbed.unwrap_or_default()
    }

    /// A disk persists these items. `stored_id` gives the id of a block that it has already.
    ///
    /// # Errors
    /// If no sensor reported one of the readings, or a block does not fit into its chain.
    pub(crate) fn persisted(
        &mut self,
        stored_id: impl Fn(&ChainId, u64) -> Option<Hash>,
        items: &[Keep],
    ) -> OracleResult {
        let mut previous = None;
        for item in items {
            match item {
                Keep::Tail(segments) | Keep::Copy { segments, .. } => {
                    segments.iter().try_for_each(|segment| self.invented(&segment.samples))?;
                }
                Keep::Release { .. }
                | Keep::Damaged { .. }
                | Keep::Inventory(_)
                | Keep::Watermarks(_)
                | Keep::Filled => {}
                Keep::Block(block) => {
                    let before = previous.replace(block.header.id());
                    let is_new = !self.sealed.contains_key(&(block.chain(), block.header.number));
                    self.fits(&block.header, before.or_else(|| stored_id(&block.chain(), block.header.number - 1)))?;

                    let covered = self.covered.entry(block.chain()).or_default();
                    *covered = block.covers.max(*covered);

                    // A copy has no payload if the other holders have deleted it.
                    if !block.payload.as_deref().map_or(!is_new, |payload| block.header.holds(payload)) {
                        return Err("a block has another payload than its header says".to_owned());
                    }
                    if is_new {
                        self.on_sealed(block)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks a block that is stored for the first time.
    fn on_sealed(&mut self, block: &Block) -> OracleResult {
        let Header { node, kind, from, to, .. } = &block.header;
        let rolled_up = self.rolled_up.entry(block.chain()).or_default();
        rolled_up.retain(|(coarser, ..)| coarser <= kind);
        if *kind == Kind::Raw {
            return self.invented(block.payload.as_deref().unwrap_or_default());
        }
        if !rolled_up.insert((*kind, *from, *to)) {
            return Err(format!("{node} makes its {kind:?} rollup of {from} again, without new readings"));
        }
        Ok(())
    }

    /// The replica whose own chain is `replica` has persisted these items.
    pub(crate) fn copied(&mut self, replica: &ChainId, items: &[Keep]) {
        for item in items {
            if let Keep::Copy { chain, segments } = item {
                self.copied.extend(segments.iter().map(|segment| (replica.clone(), chain.clone(), segment.position)));
            }
        }
    }

    /// A history replica confirms segments. Fails if it claims one as durable that it has not written and that is in no
    /// block.
    pub(crate) fn confirmed(&self, replica: &ChainId, confirm: &HistoryConfirm) -> OracleResult {
        let HistoryConfirm { chain, positions: origins, medium } = confirm;
        if *medium == Medium::Memory || chain.node == replica.node {
            return Ok(());
        }

        let covered = self.covered.get(chain).copied().unwrap_or_default();
        for &position in origins {
            if position > covered && !self.copied.contains(&(replica.clone(), chain.clone(), position)) {
                return Err(format!(
                    "{} confirms {position:?} of {}, which is not on its disk",
                    replica.node, chain.node
                ));
            }
        }
        Ok(())
    }

    /// A reading that the chain of `store` has more often than its sensor reported it.
    pub(crate) fn duplicate(&self, store: &ChainId, blocks: &[Block], tail: &[Arc<Segment>]) -> Option<String> {
        let blocks = blocks.iter().filter(|block| block.chain() == *store && block.header.kind == Kind::Raw);
        let covered = blocks.clone().map(|block| block.covers).max().unwrap_or_default();
        let tail = tail.iter().filter(|segment| segment.position > covered).map(|segment| segment.samples.as_slice());

        let mut counts = BTreeMap::<_, usize>::new();
        for reading in blocks.filter_map(|block| block.payload.as_deref()).chain(tail).flat_map(times) {
            *counts.entry(reading).or_default() += 1;
        }

        let (((origin, channel), time), count) = counts
            .into_iter()
            .find(|(reading, count)| *count > self.given.get(reading).map_or(0, |given| given.values.len()))?;
        Some(format!("the chain of {} has {origin}/{channel} of {time:?} {count} times", store.node))
    }

    /// Checks that a block fits its chain. `previous` is the id of the block that is stored before it.
    fn fits(&mut self, header: &Header, previous: Option<Hash>) -> OracleResult {
        let chain = ChainId { node: header.node.clone(), store: header.store };
        let number = header.number;
        let id = header.id();
        if *self.sealed.entry((chain.clone(), number)).or_insert(id) != id {
            return Err(format!("{chain:?} has two blocks with number {number}"));
        }
        let parent = if number == 1 { Some(Header::no_parent()) } else { previous };
        let before = (chain.clone(), number - 1);
        let lost_parent = if self.damaged.contains(&before) { self.sealed.get(&before).copied() } else { None };
        if parent.or(lost_parent) != Some(header.parent) {
            return Err(format!("block {number} of {chain:?} does not follow {parent:?}, which is held before it"));
        }
        Ok(())
    }

    /// A voter has accepted a document that records the chain heads. No gateway may ever have a different block at
    /// those positions.
    ///
    /// # Errors
    /// If the block at such a position differs or is missing.
    pub fn named(&self, document: &Document) -> OracleResult {
        for Chain { node, store, number, id } in &document.header().history {
            let sealed = self.sealed.get(&(ChainId { node: node.clone(), store: *store }, *number));
            if sealed != Some(id) {
                return Err(format!("a document names {id:?} as block {number} of {node}, which is {sealed:?}"));
            }
        }
        Ok(())
    }

    fn invented(&self, samples: &[u8]) -> OracleResult {
        for ((node, channel), samples) in unpacked(samples) {
            for sample in samples {
                let given = self.given.get(&((node.clone(), channel.clone()), sample.time));
                if given.is_none_or(|given| !given.values.contains(&sample.value)) {
                    return Err(format!("no sensor has reported {sample:?} of {node}/{channel}"));
                }
            }
        }
        Ok(())
    }

    /// A gateway has lost its memory or its disk, and with it these readings, which nobody else holds.
    ///
    /// # Errors
    /// If the readings should have been replicated by then.
    pub fn lost<'a>(
        &mut self,
        now: u64,
        node: &NodeId,
        readings: impl IntoIterator<Item = &'a (Source, Wall)>,
    ) -> OracleResult {
        let is_calm = self.disturbed.is_none_or(|disturbed| disturbed + DISTURBED_US < now);
        for write in self.requested.values_mut().chain(&mut self.promised) {
            write.crashed.insert(node.clone());
        }

        let readings: VecSet<_> = readings.into_iter().collect();
        if let Some((((origin, channel), time), ack)) = self.lasting().find(|(promised, _)| readings.contains(promised))
        {
            return Err(format!("{origin}/{channel} of {time:?} was acknowledged as {ack:?}, and is lost with {node}"));
        }

        for reading in readings {
            let age = self.given.get(reading).map_or(0, |given| now - given.at);
            if is_calm && age > COPIED_WITHIN_US {
                let ((origin, channel), time) = reading;
                let age = age / 1000;
                return Err(format!("{node} alone held {origin}/{channel} of {time:?}, for {age} ms, and has lost it"));
            }
            self.excused.insert(reading.clone());
        }
        Ok(())
    }

    /// Finds a reading with fewer than `copies` copies. `stored` has the readings of each gateway.
    pub(crate) fn lacking(&self, stored: &[Times], copies: usize) -> Option<String> {
        let holders = |reading| stored.iter().filter(|stored| stored.contains(reading)).count();
        let mut required = self.given.keys().filter(|reading| !self.excused.contains(*reading));
        let reading = required.find(|reading| holders(reading) < copies)?;
        let ((origin, channel), time) = reading;
        Some(format!("{} gateways hold {origin}/{channel} of {time:?}", holders(reading)))
    }
}

/// Checks a rollup of the store `me` against the samples in the stored blocks: those of its chain, and all of its
/// gateway's own if a former store has blocks of that time. An hour with adopted samples counts those of all chains.
pub(crate) fn adds_up(me: &ChainId, blocks: &[Block], rollup: &Sealed) -> OracleResult {
    let overlapping = blocks.iter().filter(|block| block.header.from <= rollup.to && block.header.to >= rollup.from);
    let others: VecSet<&NodeId> =
        overlapping.clone().filter(|block| block.chain() != *me).map(|block| &block.header.node).collect();
    let raw = overlapping.filter(|block| block.header.kind == Kind::Raw);
    let stored: Vec<(bool, Series)> =
        raw.map(|block| (block.chain() == *me, unpacked(block.payload.as_deref().unwrap_or_default()))).collect();

    let own = stored.iter().filter(|(is_own, _)| *is_own).flat_map(|(_, series)| series);
    let own_hours: VecSet<(&Source, Wall)> =
        own.flat_map(|(source, all)| all.iter().map(move |sample| (source, Span::Hour.start(sample.time)))).collect();
    let mut samples = Series::new();
    for (is_own, series) in &stored {
        for (source, all) in series.iter().filter(|((node, _), _)| *is_own || others.contains(node)) {
            let counted = all
                .iter()
                .filter(|sample| source.0 == me.node || own_hours.contains(&(source, Span::Hour.start(sample.time))));
            samples.entry(source.clone()).or_default().extend(counted.cloned());
        }
    }

    let span = if rollup.kind == Kind::Hour { Span::Hour } else { Span::Minute };
    let mut right = Table::new();
    for (source, mut all) in samples {
        sensorctl_series::resolve(&mut all);
        let mut rows = sensorctl_series::rows(&all, span);
        rows.retain(|row| (rollup.from..=rollup.to).contains(&row.from));
        if !rows.is_empty() {
            right.insert(source, rows);
        }
    }

    match sensorctl_series::unpack_rows(&rollup.payload, |_, _| true) {
        Ok(found) if found == right => Ok(()),
        found => Err(format!("a rollup of {} should sum up {right:?}, but has {found:?}", me.node)),
    }
}

/// Channel and time of all samples in these bytes.
pub fn times(samples: &[u8]) -> impl Iterator<Item = (Source, Wall)> {
    unpacked(samples)
        .into_iter()
        .flat_map(|(source, samples)| samples.into_iter().map(move |sample| (source.clone(), sample.time)))
}

fn unpacked(samples: &[u8]) -> Series {
    sensorctl_series::unpack(samples, |_, _| true).expect("stored payloads can be decoded")
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_series::{Sample, pack};
    use sensorctl_values::id::{Channel, RequestId, StoreId};
    use sensorctl_values::reading::Reading;

    const SECOND: u64 = 1_000_000;

    fn source() -> Source {
        (NodeId::new("a").unwrap(), Channel::new("t").unwrap())
    }

    fn reading(value: f64) -> Reading {
        Reading::new(value, Wall::from_millis(7))
    }

    fn sensed_at(at: u64) -> History {
        let mut history = History::default();
        history.on_event(at, &source().0, &Event::Sensed { readings: vec![(source().1, reading(1.0))] });
        history
    }

    fn nothing(_: &ChainId, _: u64) -> Option<Hash> {
        None
    }

    fn block(number: u64, parent: Hash, value: f64) -> Keep {
        let samples = pack(&Series::from([(source(), vec![Sample::from(&reading(value))])]));
        let (node, store) = (source().0, StoreId(1));
        let time = Wall::from_millis(7);
        let (len, payload) = (samples.len() as u64, Hash::of(&samples));
        let header =
            Header { node, store, number, parent, kind: Kind::Raw, from: time, to: time, count: 1, len, payload };
        Keep::Block(Arc::new(Block { header, covers: TailPosition::default(), payload: Some(samples) }))
    }

    #[test]
    fn an_invented_value_and_a_second_chain_are_detected() {
        let mut history = sensed_at(0);
        assert!(history.persisted(nothing, &[block(1, Header::no_parent(), 2.0)]).unwrap_err().contains("no sensor"));
        let mut history = sensed_at(0);
        let put = Command::Put {
            readings: vec![(source().1, reading(2.0))],
            ack: sensorctl_core::interface::event::Ack::Memory,
        };
        history.on_event(0, &source().0, &Event::Asked { request: RequestId(1), command: put });
        let first = block(1, Header::no_parent(), 1.0);
        assert_eq!(history.persisted(nothing, std::slice::from_ref(&first)), Ok(()));
        assert!(history.persisted(nothing, &[block(1, Header::no_parent(), 2.0)]).unwrap_err().contains("two blocks"));
        assert!(history.persisted(nothing, &[block(2, Hash::of(b"x"), 1.0)]).unwrap_err().contains("does not follow"));
        let after_another = sensed_at(0).persisted(|_, _| Some(Hash::of(b"y")), &[block(2, Hash::of(b"x"), 1.0)]);
        assert!(after_another.unwrap_err().contains("does not follow"));
    }

    #[test]
    fn a_write_that_is_called_flushed_and_is_lost_is_detected() {
        for (reached, is_promised) in [(Ack::History, true), (Ack::Memory, false)] {
            let mut history = History::default();
            let command = Command::Put { readings: vec![(source().1, reading(1.0))], ack: Ack::Default };
            history.on_event(0, &source().0, &Event::Asked { request: RequestId(1), command });
            assert!(history.flushed(1, std::iter::empty()).is_err());
            assert_eq!(history.flushed(1, [(source(), reading(1.0).time)].into_iter()), Ok(()));

            history.acknowledged(1, reached, 1);
            assert_eq!(history.lacking_at(&source().0, &Times::new()).is_some(), is_promised);
        }
    }

    #[test]
    fn a_rollup_that_is_wrong_or_repeated_without_new_readings_is_detected() {
        let Keep::Block(raw) = block(1, Header::no_parent(), 1.0) else { unreachable!("it is a block") };
        let minute =
            sensorctl_series::Due { kind: Kind::Minute, from: Wall::default(), to: Wall::from_millis(3_600_000) };
        let rows =
            |value| Table::from([(source(), sensorctl_series::rows(&[Sample::from(&reading(value))], Span::Minute))]);
        let blocks = [Block::clone(&raw)];
        assert_eq!(adds_up(&raw.chain(), &blocks, &minute.seal(&rows(1.0))), Ok(()));
        assert!(adds_up(&raw.chain(), &blocks, &minute.seal(&rows(2.0))).is_err());
        let rollup = Block { header: Header { kind: Kind::Minute, ..raw.header.clone() }, ..Block::clone(&raw) };
        let mut history = sensed_at(0);
        assert_eq!([&rollup, &raw, &rollup].map(|block| history.on_sealed(block)), [Ok(()), Ok(()), Ok(())]);
        assert!(history.on_sealed(&rollup).unwrap_err().contains("without new readings"));
    }

    #[test]
    fn a_document_that_names_another_block_than_was_sealed_is_detected() {
        let mut history = sensed_at(0);
        let first = block(1, Header::no_parent(), 1.0);
        assert_eq!(history.persisted(nothing, std::slice::from_ref(&first)), Ok(()));
        let Keep::Block(first) = first else { unreachable!("it is a block") };
        let (ChainId { node, store }, id) = (first.chain(), first.header.id());
        let referenced = |number, id| {
            let chain = Chain { node: node.clone(), store, number, id };
            let sample = crate::oracles::samples::document(1, None, "a");
            Document::seal(sensorctl_core::data::ledger::document::Header {
                history: vec![chain],
                ..sample.header().clone()
            })
        };
        assert_eq!(history.named(&referenced(1, id)), Ok(()));
        assert!(history.named(&referenced(1, Hash::of(b"x"))).is_err() && history.named(&referenced(2, id)).is_err());
    }

    #[test]
    fn a_reading_may_be_lost_while_it_is_new_or_after_another_fault() {
        let (node, lost, none) = (source().0, Times::from([(source(), Wall::from_millis(7))]), Times::new());
        let mut history = sensed_at(20 * SECOND);
        assert!(history.lacking(std::slice::from_ref(&lost), 1).is_none());
        assert!(history.lacking(&[lost.clone(), none.clone()], 2).is_some());
        assert!(history.lost(23 * SECOND, &node, &lost).is_err());
        assert_eq!(history.lost(21 * SECOND, &node, &lost), Ok(()));
        assert_eq!(history.lacking(&[none], 1), None);
        let mut history = sensed_at(20 * SECOND);
        history.disturbed(15 * SECOND);
        assert_eq!(history.lost(23 * SECOND, &node, &lost), Ok(()));
        assert!(history.lost(40 * SECOND, &node, &lost).is_err());
    }
}
