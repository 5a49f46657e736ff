//! Tests that call the history of one gateway directly, without a node.

mod batches;
mod holders;
mod lag;
mod tails;

use super::*;
use crate::data::congestion::{Congestion, Direction};
use crate::interface::cx::with_test_cx;
use crate::interface::effect::Effect;
use crate::interface::keeping::{Block, Keep};
use crate::interface::message::history::HistoryTail;
use sensorctl_series::{Header, Kind};
use sensorctl_values::id::{Hash, LinkId, StoreId};
use sensorctl_values::time::{Now, Wall};

/// The history of `gw-1`, its clock, and the effects that it has asked for.
struct Gateway {
    history: History,
    now: Now,
    congestion: Congestion,
    effects: Vec<Effect>,
}

impl Gateway {
    fn start(found: RecoveredHistory) -> Self {
        let history = History::recover(&chain("gw-1"), HistoryParams::default(), found);
        let now = Now { mono: Mono::from_micros(1), wall: Wall::from_millis(1_700_000_000_000) };
        Self { history, now, congestion: Congestion::default(), effects: Vec::new() }
    }

    fn act(&mut self, act: impl FnOnce(&mut History, &mut Cx<'_>)) {
        with_test_cx(self.now, &mut self.effects, |cx| {
            std::mem::swap(&mut cx.congestion, &mut self.congestion);
            act(&mut self.history, cx);
            std::mem::swap(&mut cx.congestion, &mut self.congestion);
        });
    }

    fn advance_time(&mut self, time: Duration) {
        self.now.mono = self.now.mono + time;
        self.now.wall = self.now.wall + time;
    }

    fn report_congestion(&mut self, peer: &str) {
        self.congestion.record(self.now.mono, LinkId(1), &name(peer), Direction::Inbound);
        self.history.on_congested(self.now.mono, &name(peer));
    }

    /// Sets the other gateways that are alive, and those that have just died.
    fn set_members(&mut self, alive: &[&str], dead: &[&str]) {
        let alive: BTreeSet<NodeId> = alive.iter().chain(&["gw-1"]).map(|node| name(node)).collect();
        let recently_alive = alive.iter().cloned().chain(dead.iter().map(|node| name(node))).collect();
        self.act(|history, cx| history.on_members(cx, alive, recently_alive, |_| false, |_| false));
    }

    fn receive(&mut self, from: &str, message: HistoryMessage) {
        self.act(|history, cx| history.on_message(cx, &name(from), message));
    }

    /// Another gateway announces that it holds these blocks.
    fn announce(&mut self, by: &str, blocks: &[Block]) {
        let Header { node, store, number, .. } = blocks.last().unwrap().header.clone();
        let chains = Chains { chains: vec![Chain { node, store, number, id: Hash::of(b"") }] };
        self.act(|history, cx| history.on_chains(cx, &name(by), &chains));
    }

    /// Answers the request for a chunk of these blocks, as a holder does. Returns false if there is none.
    fn serve_chunk(&mut self, blocks: &[Block]) -> bool {
        let mut requests = self.take_requests();
        assert!(requests.len() <= 1, "one chunk is asked for at a time: {requests:?}");
        let Some((to, HistoryFetch { chain, part: Part::Block(number, offset) })) = requests.pop() else {
            return false;
        };

        let block = blocks.get(number as usize - 1);
        self.receive(to.as_str(), fetch::chunk(&chain, number, offset, block, false));
        true
    }

    /// Answers requests until there are no more. Returns the write that follows: its number, and those of its blocks.
    fn serve(&mut self, blocks: &[Block]) -> (u64, Vec<u64>) {
        while self.serve_chunk(blocks) {}
        self.take_write()
    }

    fn take_write(&mut self) -> (u64, Vec<u64>) {
        let effects = std::mem::take(&mut self.effects);
        let [Effect::Keep { seq, items }] = &effects[..] else { panic!("one write is expected: {effects:?}") };
        let numbers = items.iter().map(|item| match item {
            Keep::Block(block) => block.header.number,
            other => panic!("a block is expected: {other:?}"),
        });
        (*seq, numbers.collect())
    }

    fn confirm(&mut self, seq: u64) {
        self.act(|history, cx| history.on_kept(cx, seq, Ok(())));
    }

    /// The requests that were sent since the last call, each with its receiver.
    fn take_requests(&mut self) -> Vec<(NodeId, HistoryFetch)> {
        let mut requests = Vec::new();
        for fact in self.history.take_facts() {
            if let Fact::Send { to, message: HistoryMessage::HistoryFetch(fetch) } = fact {
                requests.push((to, fetch));
            }
        }
        requests
    }
}

fn name(node: &str) -> NodeId {
    NodeId::new(node).unwrap()
}

fn chain(node: &str) -> ChainId {
    ChainId { node: name(node), store: StoreId(1) }
}

fn at(incarnation: u64, number: u64) -> TailPosition {
    TailPosition { incarnation: Hlc::from_bits(incarnation), number }
}

/// The first blocks of a gateway's chain, with payloads of this length. Each covers one segment.
fn blocks(node: &str, count: u64, payload_bytes: usize) -> Vec<Block> {
    let ChainId { node, store } = chain(node);
    let mut parent = Header::no_parent();
    let blocks = (1..=count).map(|number| {
        let payload = vec![number as u8; payload_bytes];
        let time = Wall::from_millis(number);
        let header = Header {
            node: node.clone(),
            store,
            number,
            parent,
            kind: Kind::Raw,
            from: time,
            to: time,
            count: 1,
            len: payload_bytes as u64,
            payload: Hash::of(&payload),
        };
        parent = header.id();
        Block { header, covers: at(1, number), payload: Some(payload) }
    });
    blocks.collect()
}
