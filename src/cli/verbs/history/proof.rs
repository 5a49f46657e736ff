//! Verifies a chain's blocks against the checkpoints. A referenced block proves all earlier ones, because each header
//! has the hash of its predecessor.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::verbs::checkpoint::CheckpointId;
use sensorctl_api::{Time, rfc3339};
use sensorctl_series::Header;
use sensorctl_values::id::{ChainId, Hash};
use sensorctl_values::vec_map::VecSet;

/// A block that was altered or lost after sealing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct BrokenBlock {
    /// The gateway that sealed it.
    pub node: String,
    /// The store it was sealed in.
    pub store: String,
    /// Its number in that chain.
    pub block: u64,
    /// Its earliest time according to its header; null if the block is missing.
    pub from: Option<Time>,
    /// The block's latest time.
    pub to: Option<Time>,
    /// The mismatch.
    pub why: String,
}

impl BrokenBlock {
    /// An altered block, of which at least the header exists.
    pub(super) fn altered(chain: &ChainId, header: &Header, why: String) -> Self {
        let from = Some(rfc3339(header.from));
        let to = Some(rfc3339(header.to));
        Self { from, to, ..Self::missing(chain, header.number, why) }
    }

    /// A block that is missing entirely.
    pub(super) fn missing(chain: &ChainId, block: u64, why: String) -> Self {
        let node = chain.node.to_string();
        let store = chain.store.to_string();
        Self { node, store, block, from: None, to: None, why }
    }
}

/// The result of verifying a chain.
#[derive(Debug, Default)]
pub(super) struct Proof {
    /// Its blocks, newest first, and the first checkpoint that proves each.
    pub blocks: Vec<(Header, Option<CheckpointId>)>,
    /// The missing or altered blocks.
    pub broken: Vec<BrokenBlock>,
}

/// Consecutive blocks that are missing, under the number of the last.
fn missing_blocks(chain: &ChainId, first: u64, last: u64) -> BrokenBlock {
    let why = if first == last {
        "it is missing".to_owned()
    } else {
        format!("it is missing, as are all from block {first} on")
    };
    BrokenBlock::missing(chain, last, why)
}

/// Walks a chain from its newest block down. `referenced` are the ids that checkpoints have for its blocks, oldest checkpoint
/// first.
pub(super) fn prove(
    chain: &ChainId,
    headers: Vec<Header>,
    referenced: &BTreeMap<u64, Vec<(Hash, CheckpointId)>>,
) -> Proof {
    let own = headers.into_iter().filter(|header| (&header.node, header.store) == (&chain.node, chain.store));
    let mut headers: BTreeMap<u64, Header> = own.map(|header| (header.number, header)).collect();
    let numbers: VecSet<u64> = headers.keys().chain(referenced.keys()).copied().collect();

    let mut proof = Proof::default();
    // The number of the block that was visited last, and its parent hash if that can be trusted.
    let mut above = None::<(u64, Option<Hash>)>;
    // The first checkpoint that proves the current block.
    let mut since: Option<CheckpointId> = None;
    for number in numbers.into_iter().rev() {
        if let Some((gap, _)) = above.filter(|(above, _)| *above - 1 > number) {
            proof.broken.push(missing_blocks(chain, number + 1, gap - 1));
            above = None;
            since = None;
        }

        let referenced = referenced.get(&number).map(Vec::as_slice).unwrap_or_default();
        let Some(header) = headers.remove(&number) else {
            let by =
                referenced.first().map(|(_, by)| format!(", and checkpoint {} names it", by.index)).unwrap_or_default();
            proof.broken.push(BrokenBlock::missing(chain, number, format!("it is missing{by}")));
            above = Some((number, None));
            since = None;
            continue;
        };

        let id = header.id();
        let other = referenced
            .iter()
            .find(|(referenced, _)| *referenced != id)
            .map(|(_, by)| format!("checkpoint {}", by.index));
        let next_differs = above.and_then(|(_, parent)| parent).is_some_and(|parent| parent != id);
        let next = next_differs.then(|| "the next block".to_owned());
        above = Some((number, Some(header.parent)));
        if let Some(who) = other.or(next) {
            proof.broken.push(BrokenBlock::altered(
                chain,
                &header,
                format!("its header is not the one that {who} names"),
            ));
            // The parent hash in an altered block proves nothing about earlier blocks.
            above = Some((number, None));
            since = None;
            continue;
        }

        if let Some((_, by)) = referenced.first()
            && since.as_ref().is_none_or(|since| by.index < since.index)
        {
            since = Some(by.clone());
        }
        proof.blocks.push((header, since.clone()));
    }

    if let Some((lowest, _)) = above.filter(|(lowest, _)| *lowest > 1) {
        proof.broken.push(BrokenBlock::missing(chain, lowest - 1, "it is missing".to_owned()));
    }
    proof
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_series::Kind;
    use sensorctl_values::id::{NodeId, StoreId};
    use sensorctl_values::time::Wall;

    fn chain() -> ChainId {
        ChainId { node: NodeId::new("gw-1").unwrap(), store: StoreId(7) }
    }

    fn headers(count: u64) -> Vec<Header> {
        let (ChainId { node, store }, mut parent) = (chain(), Header::no_parent());
        let header = |number| {
            let (from, to) = (Wall::from_millis(number * 1000), Wall::from_millis(number * 1000 + 999));
            let (node, payload) = (node.clone(), Hash::of(b"abc"));
            let header = Header { node, store, number, parent, kind: Kind::Raw, from, to, count: 1, len: 3, payload };
            parent = header.id();
            header
        };
        (1..=count).map(header).collect()
    }

    /// Each of these blocks is referenced by the checkpoint with the same number.
    fn references_to(headers: &[Header], numbers: &[u64]) -> BTreeMap<u64, Vec<(Hash, CheckpointId)>> {
        let by = |index| CheckpointId { index, hash: String::new(), taken_at: Time::default() };
        numbers.iter().map(|n| (*n, vec![(headers[*n as usize - 1].id(), by(*n))])).collect()
    }

    /// Returns each block's number with the checkpoint that proves it, and the broken blocks.
    fn proved(
        headers: Vec<Header>,
        references: &BTreeMap<u64, Vec<(Hash, CheckpointId)>>,
    ) -> (Vec<(u64, Option<u64>)>, Vec<u64>) {
        let Proof { blocks, broken } = prove(&chain(), headers, references);
        let blocks = blocks.iter().map(|(header, by)| (header.number, by.as_ref().map(|by| by.index))).collect();
        (blocks, broken.iter().map(|broken| broken.block).collect())
    }

    #[test]
    fn a_block_is_proved_by_the_first_checkpoint_that_names_it_or_a_later_one() {
        let all = headers(5);
        let proved = proved(all.clone(), &references_to(&all, &[2, 4]));
        assert_eq!(proved, (vec![(5, None), (4, Some(4)), (3, Some(4)), (2, Some(2)), (1, Some(2))], vec![]));
    }

    #[test]
    fn the_blocks_that_no_copy_has_reached_are_named() {
        let all = headers(9);
        let broken = prove(&chain(), all[..2].to_vec(), &references_to(&all, &[9])).broken;
        let named: Vec<_> = broken.iter().map(|broken| (broken.block, broken.why.as_str())).collect();
        assert_eq!(
            named,
            [(9, "it is missing, and checkpoint 9 names it"), (8, "it is missing, as are all from block 3 on")]
        );
    }

    #[test]
    fn an_altered_or_missing_block_is_reported_and_proves_no_earlier_block() {
        let all = headers(5);
        let references = references_to(&all, &[1, 4]);
        let mut forged = all.clone();
        forged[2].payload = Hash::of(b"abd");
        assert_eq!(proved(forged, &references), (vec![(5, None), (4, Some(4)), (2, None), (1, Some(1))], vec![3]));
        let mut forged = all.clone();
        forged[3].count = 2;
        let why = &prove(&chain(), forged, &references).broken[0].why;
        assert_eq!(why, "its header is not the one that checkpoint 4 names");
        let without = |number: u64| all.iter().filter(|header| header.number != number).cloned().collect::<Vec<_>>();
        assert_eq!(proved(without(3), &references).1, [3]);
        assert_eq!(proved(without(1), &references).1, [1]);
        assert_eq!(proved(all[..3].to_vec(), &references).1, [4], "the end was cut off");
        assert_eq!(proved(all[1..].to_vec(), &BTreeMap::new()).1, [1]);
    }
}
