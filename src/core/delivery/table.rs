//! Who sends to a target, and how far it has got: what the gateways of a region tell each other in `@output` entries.
//!
//! Nobody is asked: a gateway that is alone sends as well. If two do, nothing is lost, since they send the same.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::hlc::Hlc;
use crate::id::{Channel, ClusterId, Hash, Index, NodeId, RegionId, Voter};
use crate::node::Node;
use crate::state::entry::{Key, KeyRef};
use crate::system;
use crate::system::{ChainProgress, NodeInfo, Serving};
use crate::view::Liveness;

/// Hexadecimal digits of a target's digest.
const DIGEST_DIGITS: usize = 16;

/// How often new progress is published, and how often unchanged progress is published again.
const TOLD_EVERY: Duration = Duration::from_secs(5);
const TOLD_AGAIN: Duration = Duration::from_secs(3600);
/// The same for readings, of which each gateway sends its own.
const READINGS_TOLD_EVERY: Duration = Duration::from_secs(10);

/// What the gateways say of one target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    /// The gateway that sends.
    pub sender: Option<NodeId>,
    /// The last checkpoint that the target has taken.
    pub taken: Option<Index>,
    /// The newest checkpoint when the first of them began.
    pub began: Option<Index>,
    /// Those that were told to send.
    pub configured: BTreeSet<NodeId>,
    /// The gateways that reach the target.
    pub reaching: BTreeSet<NodeId>,
    /// How far the target has the readings of each chain.
    pub readings: BTreeMap<Voter, ChainProgress>,
    /// The start of the first gateway that was told to send.
    pub since: Option<Hlc>,
    /// True if the target has acknowledged something to any of them.
    pub acknowledges: bool,
}

/// The channel in which a region's gateways speak of a target.
pub fn channel(region: &RegionId, target: &str) -> Channel {
    let digest = Hash::of(format!("{region} {target}").as_bytes()).to_string();
    system::channel(&format!("{}{}", system::OUTPUT, &digest[..DIGEST_DIGITS]))
}

/// Whether a gateway is to tell the others what it does for a target, if it told them something else so long ago. `sends` says that
/// it sends estimates.
pub fn is_due(told: &Serving, now: &Serving, sends: bool, age: Duration) -> bool {
    (told.reaches, told.since, told.acknowledges, told.cluster) != (now.reaches, now.since, now.acknowledges, now.cluster)
        // Where a chain begins is known to nobody else.
        || told.readings.len() != now.readings.len()
        || (sends && told.taken != now.taken && age >= TOLD_EVERY)
        || (told.readings != now.readings && age >= READINGS_TOLD_EVERY)
        || age >= TOLD_AGAIN
}

impl Table {
    /// The table as the gateways' current entries give it.
    pub fn of(node: &Node, channel: &Channel) -> Self {
        let replica = node.replica();
        let said = replica.of_channel(channel.as_str()).filter_map(|(origin, entry)| {
            let info = replica.get(&Key::new(origin.clone(), system::node_channel()))?.value.read::<NodeInfo>().ok()?;
            let is_there = *origin == node.params().node || node.life_of(origin) == Some(Liveness::Alive);
            // What it said before its last start may not be so any more.
            Some((origin, entry.value.read().ok()?, is_there && entry.stamp >= info.start))
        });
        Self::from_said(channel, node.cluster(), said)
    }

    /// This gateway has said since its start that it reaches the target. If its clock has started anew meanwhile, the stamp of
    /// that lies before the start, and nobody believes it. It sends all the same: twice is better than never.
    pub(super) fn count_on(&mut self, node: &Node, channel: &Channel, start: Hlc) {
        let me = &node.params().node;
        if node.replica().get(&Key::new(me.clone(), channel.clone())).is_none_or(|entry| entry.stamp < start) {
            self.reaching.insert(me.clone());
            self.sender.get_or_insert_with(|| me.clone());
        }
    }

    fn from_said<'a>(
        channel: &Channel,
        cluster: Option<ClusterId>,
        said: impl Iterator<Item = (&'a NodeId, Serving, bool)>,
    ) -> Self {
        let mut table = Self::default();
        let mut first: Option<Hash> = None;
        for (origin, serving, is_there) in said {
            table.add(&serving, cluster);
            table.configured.insert(origin.clone());
            if serving.reaches && is_there {
                table.reaching.insert(origin.clone());
            }
            // Each target has its own order, so that they are spread over the gateways.
            let place = Hash::of(KeyRef { origin, channel }.to_string().as_bytes());
            if serving.reaches && is_there && first.is_none_or(|first| place < first) {
                (first, table.sender) = (Some(place), Some(origin.clone()));
            }
        }
        table
    }

    /// Adds the progress of one gateway.
    pub(super) fn add(&mut self, serving: &Serving, cluster: Option<ClusterId>) {
        // A cluster that was recovered from an old checkpoint counts on from there.
        if serving.cluster == cluster || (serving.cluster.is_none() && serving.reaches) {
            self.taken = self.taken.max(serving.taken);
            self.began = Some(self.began.map_or(serving.began, |began| began.min(serving.began)));
        }
        self.since = self.since.into_iter().chain(serving.since).min();
        self.acknowledges |= serving.acknowledges;
        self.join(serving.readings.iter().cloned());
    }

    /// Adds how far the target has some chains.
    pub fn join(&mut self, readings: impl IntoIterator<Item = ChainProgress>) {
        for passed in readings {
            self.readings.entry(passed.chain()).and_modify(|known| known.join(&passed)).or_insert(passed);
        }
    }

    /// The last checkpoint that need not be sent any more.
    pub fn position(&self) -> Option<Index> {
        self.taken.or(self.began)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::StoreId;

    fn idle() -> Serving {
        let (began, readings) = (Index(5), Vec::new());
        Serving { reaches: true, cluster: None, began, taken: None, readings, since: None, acknowledges: false }
    }

    fn table(said: &[(&str, bool, u64, Option<u64>, bool)]) -> Table {
        let said: Vec<_> = said
            .iter()
            .map(|(node, reaches, began, taken, is_there)| {
                let serving = Serving { reaches: *reaches, began: Index(*began), taken: taken.map(Index), ..idle() };
                (NodeId::new(node).unwrap(), serving, *is_there)
            })
            .collect();
        let channel = channel(&RegionId::new("main").unwrap(), "http://h");
        Table::from_said(
            &channel,
            None,
            said.iter().map(|(node, serving, is_there)| (node, serving.clone(), *is_there)),
        )
    }

    #[test]
    fn one_of_those_that_are_there_and_reach_the_target_sends() {
        let mut said = [("gw-1", true, 5, None, true), ("gw-2", true, 5, None, true), ("gw-3", true, 5, None, true)];
        let first = table(&said).sender.unwrap();
        let place = said.iter().position(|(node, ..)| *node == first.as_str()).unwrap();
        said[place].1 = false;
        let second = table(&said).sender.unwrap();
        assert_ne!(first, second);
        said[place].1 = true;
        said[place].4 = false;
        assert_eq!(table(&said).sender, Some(second), "it died");
        said.iter_mut().for_each(|said| said.1 = false);
        assert_eq!(table(&said).sender, None);
    }

    #[test]
    fn whoever_comes_later_goes_on_where_the_others_are() {
        assert_eq!(table(&[]).position(), None);
        assert_eq!(table(&[("gw-1", false, 5, None, true), ("gw-2", true, 90, None, true)]).position(), Some(Index(5)));
        let died = ("gw-1", true, 5, Some(70), false);
        assert_eq!(table(&[died, ("gw-2", true, 90, None, true)]).position(), Some(Index(70)));
    }
    #[test]
    fn the_others_hear_at_once_where_a_chain_begins_and_later_how_far_it_is() {
        let passed = |piece| ChainProgress {
            node: NodeId::new("gw-1").unwrap(),
            store: StoreId(1),
            block: 7,
            life: Hlc::from_bits(1),
            piece,
        };
        let serving = |readings| Serving { readings, ..idle() };
        let due = |told, now, seconds| is_due(&serving(told), &serving(now), false, Duration::from_secs(seconds));
        assert!(due(vec![], vec![passed(1)], 0));
        assert!(!due(vec![passed(1)], vec![passed(2)], 9));
        assert!(due(vec![passed(1)], vec![passed(2)], 10));
        assert!(!due(vec![passed(2)], vec![passed(2)], 10));
    }

    #[test]
    fn a_recovered_cluster_begins_anew_and_has_its_history() {
        let [old, new] = ["old", "new"].map(|text| Hash::of(text.as_bytes()));
        let passed = ChainProgress {
            node: NodeId::new("gw-1").unwrap(),
            store: StoreId(1),
            block: 7,
            life: Hlc::from_bits(1),
            piece: 3,
        };
        let serving = Serving { cluster: Some(old), taken: Some(Index(70)), readings: vec![passed], ..idle() };
        let (channel, node) = (channel(&RegionId::new("main").unwrap(), "http://h"), NodeId::new("gw-1").unwrap());
        let table = |cluster| Table::from_said(&channel, Some(cluster), [(&node, serving.clone(), true)].into_iter());
        assert_eq!(table(old).position(), Some(Index(70)));
        assert_eq!(table(new).position(), None);
        assert_eq!(table(new).readings.len(), 1);
    }
}
