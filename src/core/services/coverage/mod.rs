//! Decides whether the responding gateways cover all of one gateway's history.
//!
//! Invariant: an answer counts only for what its gateway is known to hold. An empty one proves nothing.

mod inquiry;
mod shortfall;

use std::collections::{BTreeMap, BTreeSet};

use crate::data::system::{self, Chain, Chains};
use crate::history::is_correction_chain;
use crate::node::Node;
use sensorctl_values::id::{NodeId, StoreId};
use sensorctl_values::time::Wall;

pub use inquiry::{Coverage, Inquiry, Source, sources};
pub use shortfall::{Checkpointed, Shortfall, has_heard_all, shortfalls};

/// Where one gateway's history is stored.
#[derive(Debug, Default)]
pub struct Holders {
    /// For each of its chains, the gateways that have the newest block.
    chains: BTreeMap<StoreId, BTreeSet<NodeId>>,
    /// The gateways that get its tail while all are alive.
    replicas: Vec<NodeId>,
}

/// The gateways that have answered, each with the time until which it is known to have the tail.
pub type Answered = BTreeMap<NodeId, Option<Wall>>;

impl Holders {
    /// `stored` says who holds which chains of the gateway.
    pub fn new(stored: &[(NodeId, Chain)], replicas: Vec<NodeId>) -> Self {
        let mut chains = BTreeMap::<_, BTreeSet<_>>::new();
        for (holder, chain) in stored {
            if stored.iter().all(|(_, other)| other.store != chain.store || other.number <= chain.number) {
                chains.entry(chain.store).or_default().insert(holder.clone());
            }
        }
        Self { chains, replicas }
    }

    /// True if the responders have all blocks, ignoring the chain `except`.
    pub fn has_blocks(&self, answered: &Answered, except: Option<StoreId>) -> bool {
        self.chains.iter().all(|(store, holders)| {
            Some(*store) == except || holders.iter().any(|holder| answered.contains_key(holder))
        })
    }

    /// True if the responders have all of the tail that its gateway has sent. A replica that has restarted since may
    /// lack a part.
    pub(crate) fn has_tail(&self, answered: &Answered) -> bool {
        self.replicas.iter().all(|replica| answered.contains_key(replica))
            || self.replicas.iter().any(|replica| answered.get(replica).is_some_and(Option::is_some))
    }

    /// False if this gateway lacks corrections, and would show readings that are struck out.
    pub fn is_corrected_at(&self, holder: &NodeId) -> bool {
        self.chains.iter().all(|(store, holders)| !is_correction_chain(*store) || holders.contains(holder))
    }
}

/// The chains that each gateway of this region reports storing.
pub fn held(node: &Node) -> Vec<(NodeId, Chain)> {
    let announced = node.replica().of_channel(system::HISTORY);
    let here = announced.filter(|(holder, _)| is_near(node, holder));
    let chains = here.filter_map(|(holder, entry)| Some((holder, entry.value.read::<Chains>().ok()?.chains)));
    chains.flat_map(|(holder, chains)| chains.into_iter().map(|chain| (holder.clone(), chain))).collect()
}

/// False if a gateway is known to be of another region.
fn is_near(node: &Node, gateway: &NodeId) -> bool {
    node.replica().member(gateway).is_none_or(|info| info.region == node.params().region)
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::id::Hash;

    #[test]
    fn only_those_that_hold_the_past_make_an_answer_complete() {
        let name = |name: &str| NodeId::new(name).unwrap();
        let up_to = |number| Chain { node: name("a"), store: StoreId(1), number, id: Hash::of(b"") };
        let holders = Holders::new(&[(name("b"), up_to(7)), (name("c"), up_to(6))], vec![name("b"), name("c")]);
        let covers = |answers: &[(&str, bool)]| {
            let answered = answers.iter().map(|(it, is_synced)| (name(it), is_synced.then(Wall::default))).collect();
            (holders.has_blocks(&answered, None), holders.has_tail(&answered))
        };
        assert_eq!(covers(&[("d", true), ("e", false)]), (false, false));
        assert_eq!(covers(&[("c", true)]), (false, true));
        assert_eq!(covers(&[("b", false)]), (true, false));
        assert_eq!(covers(&[("b", false), ("c", false)]), (true, true));
    }
}
