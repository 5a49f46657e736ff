use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::data::hlc::Hlc;
use crate::interface::keeping::{Block, MemoryHistory, Segment, TailPosition};
use sensorctl_series::{Header, Kind, Sample};
use sensorctl_values::id::{ChainId, Hash, StoreId};
use sensorctl_values::reading::Reading;

/// Readings of this many milliseconds share a block.
const BLOCK_MS: u64 = 100;
const LIVE_FROM: u64 = 900;
const REQUEST: usize = 3;

#[test]
fn a_live_reading_overtakes_the_backlog() {
    let mut sender = Sender::new();
    sender.measure(0..500);
    sender.seal();
    sender.round();
    sender.measure([950]);
    sender.round();
    assert_eq!(sender.received, [0, 1, 2, 950, 3, 4, 5]);
}

#[test]
fn a_seal_of_partly_sent_segments_repeats_nothing_after_a_restart() {
    let mut sender = Sender::new();
    sender.measure(200..250);
    sender.finish();
    sender.measure([7, 250]);
    sender.seal();
    sender.fill();
    sender.queue = ChainQueue::default();
    sender.sealed.clear();
    sender.finish();
    assert_eq!(sender.received, (200..250).chain([7, 250]).collect::<Vec<_>>());
}

#[test]
fn readings_that_the_history_has_deleted_are_counted() {
    let mut sender = Sender::new();
    sender.measure([1, 2, 300]);
    sender.seal();
    let key = (sender.progress.chain(), 1);
    let pruned = Block { payload: None, ..Block::clone(&sender.store.blocks[&key]) };
    sender.store.blocks.insert(key, pruned.into());
    sender.finish();
    assert_eq!((sender.queue.take_lost(), sender.received), (2, vec![300]));
}

#[test]
fn adopted_segments_are_sent_only_if_the_target_may_lack_them() {
    let lost = ChainId { node: "gw-2".parse().unwrap(), store: StoreId(2) };
    for is_sealed in [false, true] {
        let mut sender = Sender::new();
        sender.originals = vec![ChainProgress::at(&lost, (Hlc::from_bits(7), 2))];
        for (incarnation, number) in [(6, 1), (7, 1), (7, 2), (7, 3)] {
            let position = TailPosition { incarnation: Hlc::from_bits(incarnation), number };
            let segment = Segment { position, samples: sender.pack([incarnation * 10 + number]) };
            sender.last = sender.last.next();
            sender.tail.push(Arc::new(segment.copied_to(sender.last, lost.store)));
        }
        if is_sealed {
            sender.seal();
        }
        sender.finish();
        assert_eq!(sender.received, [61, 73]);
    }
}

proptest! {
    #[test]
    #[ignore = "long"]
    fn each_reading_arrives_once_whenever_segments_are_sealed_and_senders_change(
        times in Just((0..120u64).map(|it| it * 10).collect::<Vec<_>>()).prop_shuffle(),
        actions in prop::collection::vec(0..6u8, 0..60),
    ) {
        let mut sender = Sender::new();
        let mut unmeasured = times.iter().copied();
        for action in actions {
            match action {
                0 | 1 => sender.measure(unmeasured.by_ref().take(7)),
                2 => sender.seal(),
                3 => sender.queue = ChainQueue::default(),
                _ => sender.round(),
            }
        }
        sender.measure(unmeasured);
        sender.finish();
        sender.received.sort_unstable();
        prop_assert_eq!(sender.received, (0..120).map(|it| it * 10).collect::<Vec<_>>());
        prop_assert!(sender.progress.steps.is_empty());
    }
}

/// One chain, its queue, and the times that a target has received.
struct Sender {
    store: MemoryHistory,
    tail: Vec<Arc<Segment>>,
    sealed: Vec<Arc<Segment>>,
    originals: Vec<ChainProgress>,
    last: TailPosition,
    covers: TailPosition,
    progress: ChainProgress,
    queue: ChainQueue<Sample>,
    received: Vec<u64>,
}

impl Sender {
    fn new() -> Self {
        let chain = ChainId { node: "gw-1".parse().unwrap(), store: StoreId(1) };
        Self {
            store: MemoryHistory::default(),
            tail: Vec::new(),
            sealed: Vec::new(),
            originals: Vec::new(),
            last: TailPosition { incarnation: Hlc::from_bits(1), number: 0 },
            covers: TailPosition::default(),
            progress: ChainProgress::at(&chain, Position::default()),
            queue: ChainQueue::default(),
            received: Vec::new(),
        }
    }

    fn pack(&self, times: impl IntoIterator<Item = u64>) -> Vec<u8> {
        let samples = times.into_iter().map(|time| Sample::from(&Reading::new(1.0, Wall::from_millis(time))));
        sensorctl_series::pack(&Series::from([(
            (self.progress.node.clone(), "temp".parse().unwrap()),
            samples.collect(),
        )]))
    }

    fn measure(&mut self, times: impl IntoIterator<Item = u64>) {
        self.last = self.last.next();
        self.tail.push(Arc::new(Segment { position: self.last, samples: self.pack(times) }));
    }

    fn seal(&mut self) {
        let mut blocks = BTreeMap::<u64, Vec<u64>>::new();
        for segment in &self.tail {
            for sample in sensorctl_series::unpack(&segment.samples, |_, _| true).unwrap().into_values().flatten() {
                blocks.entry(sample.time.as_millis() / BLOCK_MS).or_default().push(sample.time.as_millis());
            }
        }
        while let Some((_, times)) = blocks.pop_first() {
            if blocks.is_empty() {
                self.covers = self.last;
                self.sealed.append(&mut self.tail);
            }
            let header = Header {
                node: self.progress.node.clone(),
                store: self.progress.store,
                number: self.store.blocks.len() as u64 + 1,
                parent: Header::no_parent(),
                kind: Kind::Raw,
                from: Wall::from_millis(*times.iter().min().unwrap()),
                to: Wall::from_millis(*times.iter().max().unwrap()),
                count: times.len() as u64,
                len: 0,
                payload: Hash::of(&[]),
            };
            let block = Block { header, covers: self.covers, payload: Some(self.pack(times)) };
            self.store.blocks.insert((block.chain(), block.header.number), block.into());
        }
    }

    fn fill(&mut self) {
        let mut task = ChainTask {
            progress: self.progress.clone(),
            sensors: None,
            head: self.store.blocks.len() as u64,
            segments: self.tail.clone(),
            sealed: self.sealed.clone(),
            originals: self.originals.clone(),
        };
        let selection = Selection { sensors: &|_, _| true, times: ChainProgress::ALL_TIMES };
        let samples = |series: Series| series.into_values().flatten().collect();
        self.queue.fill(&mut task, &self.store, &selection, (Wall::from_millis(LIVE_FROM), REQUEST), samples);
        self.progress = task.progress;
    }

    fn round(&mut self) {
        self.fill();
        for lane in [Lane::Live, Lane::Backlog] {
            let count = self.queue.waiting(lane).len().min(REQUEST);
            self.received.extend(self.queue.waiting(lane)[..count].iter().map(|sample| sample.time.as_millis()));
            self.queue.on_sent(lane, count, &mut self.progress);
        }
    }

    fn finish(&mut self) {
        for _ in 0..500 {
            self.round();
            if self.progress.segment == self.last.number {
                return;
            }
        }
        panic!("the queue makes no progress: {:?}", self.progress);
    }
}
