//! Finds the chains that are shorter, on all gateways of this region, than its checkpoints say.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::data::ledger::document::Document;
use crate::data::roster::AcceptedLoss;
use crate::data::state::entry::Key;
use crate::data::system;
use crate::interface::view::Liveness;
use crate::node::Node;
use crate::services::coverage::held;
use sensorctl_values::id::{ChainId, NodeId};
use sensorctl_values::time::Wall;

/// The greatest length that a checkpoint gives for each chain, in the order of the chains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpointed(Vec<Head>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Head {
    chain: ChainId,
    number: u64,
    /// The time of the first checkpoint that names this block.
    named_at: Wall,
}

impl Checkpointed {
    /// Adds the chains that a committed document names. The order of the documents does not matter.
    pub fn add(&mut self, document: &Document) {
        let named_at = document.header().taken_at.time.wall();
        for named in &document.header().history {
            let chain = ChainId { node: named.node.clone(), store: named.store };
            let head = Head { chain, number: named.number, named_at };
            match self.0.binary_search_by(|known| known.chain.cmp(&head.chain)) {
                Err(at) => self.0.insert(at, head),
                Ok(at) => {
                    let known = &mut self.0[at];
                    if head.number > known.number || (head.number == known.number && named_at < known.named_at) {
                        *known = head;
                    }
                }
            }
        }
    }
}

/// The newest blocks of a chain, which a checkpoint names and no gateway has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortfall {
    pub chain: ChainId,
    pub first: u64,
    pub last: u64,
    /// They were sealed by this time. Readings can be backdated, so any earlier one may be missing.
    pub sealed_by: Wall,
    /// False if a gateway that is off, and whose chains are unknown, may have them.
    pub is_certain: bool,
}

impl Shortfall {
    /// The record that accepts it.
    pub fn acceptance(&self) -> AcceptedLoss {
        AcceptedLoss { chain: self.chain.clone(), first: self.first, last: self.last }
    }
}

/// True if every other gateway of this region has announced its chains.
pub fn has_heard_all(node: &Node) -> bool {
    unheard(node).is_some_and(|unheard| unheard.is_empty())
}

/// The gateways of this region that have not announced their chains. `None` until it is known which there are.
fn unheard(node: &Node) -> Option<Vec<NodeId>> {
    let others = node.other_holders();
    let is_known = node.group().is_some() && (others.is_empty() || node.has_entries_of_others());
    is_known.then(|| others.into_iter().filter(|(_, heard)| heard.is_none()).map(|(other, _)| other).collect())
}

/// The shortfalls of this region's own gateways. There are none while announcements are on their way.
pub fn shortfalls(node: &Node, checkpointed: &Checkpointed) -> Vec<Shortfall> {
    let params = node.params();
    let roster = node.roster();
    let Some(history) = node.history() else { return Vec::new() };
    if checkpointed.0.is_empty() || roster.is_region_closed(&params.region) {
        return Vec::new();
    }

    let removed = roster.removed_names();
    let mut lengths: BTreeMap<ChainId, u64> =
        history.heads().iter().map(|(chain, head)| (chain.clone(), head.number)).collect();
    for (_, chain) in held(node).into_iter().filter(|(holder, _)| *holder != params.node && !removed.contains(holder)) {
        let length = lengths.entry(ChainId { node: chain.node, store: chain.store }).or_default();
        *length = chain.number.max(*length);
    }

    let mut found = Vec::new();
    for Head { chain, number, named_at } in &checkpointed.0 {
        let length = lengths.get(chain).copied().unwrap_or(0);
        if length >= *number || node.region_of(&chain.node).is_some_and(|region| region != params.region) {
            continue;
        }
        if removed.contains(&chain.node) || !may_announce_more(node, chain, *named_at) {
            let (chain, first) = (chain.clone(), length + 1);
            found.push(Shortfall { chain, first, last: *number, sealed_by: *named_at, is_certain: true });
        }
    }
    if found.is_empty() {
        return found;
    }

    let is_off = |other: &NodeId| node.liveness_of(other) != Some(Liveness::Alive);
    let Some(off) = unheard(node).filter(|all| all.iter().all(is_off)) else { return Vec::new() };
    found.into_iter().map(|shortfall| Shortfall { is_certain: off.is_empty(), ..shortfall }).collect()
}

/// True if another gateway still has the store of this chain, and its last announcement here is from before `time`.
fn may_announce_more(node: &Node, chain: &ChainId, time: Wall) -> bool {
    let replica = node.replica();
    let announced = replica.get(&Key::new(chain.node.clone(), system::channel(system::HISTORY)));
    chain.node != node.params().node
        && replica.member(&chain.node).is_some_and(|info| info.store == chain.store)
        && announced.is_none_or(|entry| entry.stamp.wall() <= time)
}
