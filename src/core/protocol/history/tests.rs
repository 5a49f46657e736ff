//! The history of one gateway, driven by hand.

mod tails;

use super::*;
use crate::id::{Hash, StoreId};
use crate::interface::cx::with_test_cx;
use crate::interface::effect::Effect;
use crate::interface::message::history::HistoryBlock;
use crate::series::{Header, Kind};
use crate::time::Now;

/// The history of `gw-1`, its clock, and the effects that it has asked for.
struct Gateway {
    history: History,
    now: Now,
    effects: Vec<Effect>,
}

impl Gateway {
    fn start(found: RecoveredHistory) -> Self {
        let history = History::recover(&chain("gw-1"), HistoryParams::default(), found);
        let now = Now { mono: Mono::from_micros(1), wall: Wall::from_millis(1_700_000_000_000) };
        Self { history, now, effects: Vec::new() }
    }

    fn act(&mut self, act: impl FnOnce(&mut History, &mut Cx<'_>)) {
        with_test_cx(self.now, &mut self.effects, |cx| act(&mut self.history, cx));
    }

    fn pass(&mut self, time: Duration) {
        self.now.mono = self.now.mono + time;
        self.now.wall = self.now.wall + time;
    }

    /// Sets the other gateways that are alive, and those that have just died.
    fn meet(&mut self, alive: &[&str], dead: &[&str]) {
        let alive: BTreeSet<NodeId> = alive.iter().chain(&["gw-1"]).map(|node| name(node)).collect();
        let steady = alive.iter().cloned().chain(dead.iter().map(|node| name(node))).collect();
        self.act(|history, cx| history.on_members(cx, alive, steady, |_| false));
    }

    fn receive(&mut self, from: &str, message: HistoryMessage) {
        self.act(|history, cx| history.on_message(cx, &name(from), message));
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

fn chain(node: &str) -> Voter {
    Voter { node: name(node), store: StoreId(1) }
}

fn at(life: u64, number: u64) -> TailPosition {
    TailPosition { life: Hlc::from_bits(life), number }
}

/// The first blocks of a gateway's chain, with payloads of this length. Each covers one segment.
fn blocks(node: &str, count: u64, payload_bytes: usize) -> Vec<Block> {
    let Voter { node, store } = chain(node);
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
