//! A target's sender and progress, derived from the `@output` entries of a region's gateways.
//!
//! No majority is needed: a gateway that is alone sends as well. If two do, nothing is lost, since they send the same.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::data::hlc::Hlc;
use crate::data::state::entry::KeyRef;
use crate::data::system;
use crate::data::system::{ChainProgress, NodeInfo, OutputProgress, OutputSettings, SenderState};
use crate::interface::view::Liveness;
use crate::node::Node;
use sensorctl_values::id::{ChainId, Channel, ClusterId, Hash, Index, NodeId, RegionId};

/// Hexadecimal digits of a target's digest.
const DIGEST_DIGITS: usize = 16;

/// How often new progress is published, and how often unchanged progress is published again.
const ESTIMATES_INTERVAL: Duration = Duration::from_secs(5);
const REFRESH_INTERVAL: Duration = Duration::from_secs(3600);
/// How often new progress is published for readings. Each gateway sends its own readings.
const READINGS_INTERVAL: Duration = Duration::from_secs(10);

/// The gateways' combined state for one target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    /// The gateway that sends.
    pub sender: Option<NodeId>,
    /// The last checkpoint that the target has acknowledged.
    pub taken: Option<Index>,
    /// The newest checkpoint when the first gateway started this output.
    pub began: Option<Index>,
    /// The entry of each gateway that has the output.
    pub entries: BTreeMap<NodeId, OutputProgress>,
    /// The gateways that reach the target.
    pub reaching: BTreeSet<NodeId>,
    /// Delivery progress for each chain.
    pub readings: BTreeMap<ChainId, ChainProgress>,
    /// The start of the first gateway that was configured to send.
    pub since: Option<Hlc>,
    /// True if the target has acknowledged something to any of them.
    pub acknowledges: bool,
}

/// The channel on which a region's gateways publish a target's progress.
pub fn channel(region: &RegionId, target: &str) -> Channel {
    let digest = Hash::of(format!("{region} {target}").as_bytes()).to_string();
    system::channel(&format!("{}{}", system::OUTPUT, &digest[..DIGEST_DIGITS]))
}

/// Whether `current` is to be published, if the last entry has this age.
pub(super) fn is_due(published: &OutputProgress, current: &OutputProgress, age: Duration) -> bool {
    let urgent = |progress: &OutputProgress| {
        (
            progress.reaches,
            progress.since,
            progress.acknowledges,
            progress.cluster,
            progress.state,
            progress.claims_estimates,
        )
    };

    let mut chains = published.readings.iter().zip(&current.readings);
    let has_sent_readings = chains.any(|(before, now)| before != now && current.claims.contains(&now.node));
    urgent(published) != urgent(current)
        || published.claims != current.claims
        || published.lacks_after != current.lacks_after
        // Publish a new chain at once, since no other gateway knows its start position.
        || published.readings.len() != current.readings.len()
        || (current.claims_estimates && published.taken != current.taken && age >= ESTIMATES_INTERVAL)
        || (has_sent_readings && age >= READINGS_INTERVAL)
        || age >= REFRESH_INTERVAL
}

/// The running gateways of this region whose settings for an output differ from ours, each with the setting.
pub fn differing_settings(node: &Node, channel: &Channel, ours: &OutputSettings) -> Vec<(NodeId, &'static str)> {
    let entries = node.replica().iter().filter(|(key, _)| key.channel.as_str().starts_with(system::OUTPUT));
    let differing = entries.filter_map(|(key, entry)| {
        let info = node.replica().member(key.origin).filter(|info| info.region == node.params().region)?;
        let output_progress: OutputProgress = entry.value.read().ok()?;
        if output_progress.state != SenderState::Running
            || !is_current(node, key.origin, info, &output_progress, entry.stamp)
        {
            return None;
        }
        let theirs = output_progress.settings?;
        let both_named = ours.address.is_some() && theirs.address.is_some();
        let is_same_output = key.channel == channel || (both_named && ours.name == theirs.name);
        let settings = [
            ("url", both_named && ours.address != theirs.address),
            ("name", both_named && ours.name != theirs.name),
            ("sensors", ours.sensors != theirs.sensors),
        ];
        let (setting, _) = settings.into_iter().find(|(_, differs)| *differs)?;
        is_same_output.then(|| (key.origin.clone(), setting))
    });
    differing.collect()
}

/// Whether the writer of an entry is alive, and has written the entry since its last start.
fn is_current(node: &Node, writer: &NodeId, info: &NodeInfo, output_progress: &OutputProgress, stamp: Hlc) -> bool {
    let is_of_this_start = output_progress.start.map_or(stamp >= info.start, |start| start == info.start);
    (*writer == node.params().node || node.liveness_of(writer) == Some(Liveness::Alive)) && is_of_this_start
}

impl Table {
    /// The table as the gateways' current entries give it.
    pub fn of(node: &Node, channel: &Channel) -> Self {
        let entries = node.replica().of_channel(channel.as_str()).filter_map(|(origin, entry)| {
            let output_progress = entry.value.read().ok()?;
            let is_current = is_current(node, origin, node.replica().member(origin)?, &output_progress, entry.stamp);
            Some((origin, output_progress, is_current))
        });
        Self::from_entries(channel, node.cluster(), entries)
    }

    /// Adds the progress that was made under another channel.
    pub(super) fn inherit(&mut self, node: &Node, channel: &Channel) {
        let published = node.replica().of_channel(channel.as_str()).filter_map(|(_, entry)| entry.value.read().ok());
        for output_progress in published.chain(node.serving(channel).cloned()) {
            self.add(&OutputProgress { acknowledges: false, ..output_progress }, node.cluster());
        }
    }

    /// The entries of the other gateways that reach the target.
    pub(super) fn other_senders<'a>(&'a self, me: &'a NodeId) -> impl Iterator<Item = &'a OutputProgress> {
        self.reaching.iter().filter(move |node| *node != me).filter_map(|node| self.entries.get(node))
    }

    /// This gateway has published that it reaches the target. It sends even if the replica lacks that entry, as it may after a
    /// reset of the clock: duplicates are better than a gap.
    pub(super) fn include_self(&mut self, node: &Node, start: Hlc) {
        let me = &node.params().node;
        if self.entries.get(me).is_none_or(|entry| entry.start != Some(start) || entry.reaches) {
            self.reaching.insert(me.clone());
            self.sender.get_or_insert_with(|| me.clone());
        }
    }

    fn from_entries<'a>(
        channel: &Channel,
        cluster: Option<ClusterId>,
        entries: impl Iterator<Item = (&'a NodeId, OutputProgress, bool)>,
    ) -> Self {
        let mut table = Self::default();
        for (origin, output_progress, is_current) in entries {
            table.add(&output_progress, cluster);
            if output_progress.reaches && is_current {
                table.reaching.insert(origin.clone());
            }
            if output_progress.state != SenderState::Replaced {
                table.entries.insert(origin.clone(), output_progress);
            }
        }

        // Each target has its own order, so that they are spread over the gateways.
        let is_stuck = table.is_stuck();
        let sender = table.reaching.iter().min_by_key(|origin| {
            (!is_stuck && table.lacks_next(origin), Hash::of(KeyRef { origin, channel }.to_string().as_bytes()))
        });
        table.sender = sender.cloned();
        table
    }

    /// Whether no gateway would take over from a sender that cannot compute all values of the next checkpoint.
    pub fn is_stuck(&self) -> bool {
        // A gateway that publishes no settings does not know this kind of handover.
        let has_unaware =
            self.reaching.iter().any(|node| self.entries.get(node).is_none_or(|entry| entry.settings.is_none()));
        has_unaware || self.reaching.iter().all(|node| self.lacks_next(node))
    }

    fn lacks_next(&self, node: &NodeId) -> bool {
        let lacks_after = self.entries.get(node).and_then(|entry| entry.lacks_after);
        lacks_after.is_some_and(|after| self.position().is_none_or(|position| after >= position))
    }

    /// Adds the progress of one gateway.
    pub(super) fn add(&mut self, output_progress: &OutputProgress, cluster: Option<ClusterId>) {
        // A cluster that was recovered from an old checkpoint continues numbering from there.
        if output_progress.cluster == cluster || (output_progress.cluster.is_none() && output_progress.reaches) {
            self.taken = self.taken.max(output_progress.taken);
            self.began = Some(self.began.map_or(output_progress.began, |began| began.min(output_progress.began)));
        }
        self.since = self.since.into_iter().chain(output_progress.since).min();
        self.acknowledges |= output_progress.acknowledges;
        self.join(&output_progress.readings);
    }

    /// Merges delivery progress for some chains.
    pub(super) fn join<'a>(&mut self, readings: impl IntoIterator<Item = &'a ChainProgress>) {
        for progress in readings {
            let known = self.readings.entry(progress.chain());
            known.and_modify(|known| known.join(progress)).or_insert_with(|| progress.clone());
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
    use sensorctl_values::id::StoreId;

    fn idle() -> OutputProgress {
        OutputProgress { reaches: true, began: Index(5), ..OutputProgress::default() }
    }

    fn passed(segment: u64) -> ChainProgress {
        ChainProgress::at(
            &ChainId { node: NodeId::new("gw-1").unwrap(), store: StoreId(1) },
            (Hlc::from_bits(1), segment),
        )
    }

    fn table(entries: &[(&str, bool, u64, Option<u64>, bool)]) -> Table {
        let entries: Vec<_> = entries
            .iter()
            .map(|(node, reaches, began, taken, is_current)| {
                let serving =
                    OutputProgress { reaches: *reaches, began: Index(*began), taken: taken.map(Index), ..idle() };
                (NodeId::new(node).unwrap(), serving, *is_current)
            })
            .collect();
        let channel = channel(&RegionId::new("main").unwrap(), "http://h");
        Table::from_entries(
            &channel,
            None,
            entries.iter().map(|(node, serving, is_current)| (node, serving.clone(), *is_current)),
        )
    }

    #[test]
    fn one_live_gateway_that_reaches_the_target_sends() {
        let mut entries = [("gw-1", true, 5, None, true), ("gw-2", true, 5, None, true), ("gw-3", true, 5, None, true)];
        let first = table(&entries).sender.unwrap();
        let rank = entries.iter().position(|(node, ..)| *node == first.as_str()).unwrap();
        entries[rank].1 = false;
        let second = table(&entries).sender.unwrap();
        assert_ne!(first, second);
        entries[rank].1 = true;
        entries[rank].4 = false;
        assert_eq!(table(&entries).sender, Some(second), "it died");
        entries.iter_mut().for_each(|entry| entry.1 = false);
        assert_eq!(table(&entries).sender, None);
    }

    #[test]
    fn a_sender_that_lacks_readings_of_a_checkpoint_hands_over_until_all_do() {
        let nodes = ["gw-1", "gw-2"].map(|name| NodeId::new(name).unwrap());
        let channel = channel(&RegionId::new("main").unwrap(), "http://h");
        let table = |lacking: [Option<u64>; 2]| {
            let settings = Some(Box::<OutputSettings>::default());
            let entries =
                lacking.map(|it| OutputProgress { lacks_after: it.map(Index), settings: settings.clone(), ..idle() });
            Table::from_entries(&channel, None, nodes.iter().zip(entries).map(|(node, entry)| (node, entry, true)))
        };
        assert_eq!(table([Some(5), None]).sender.as_ref(), Some(&nodes[1]));
        assert_eq!(table([Some(4), Some(5)]).sender.as_ref(), Some(&nodes[0]));
        assert_eq!([table([Some(5), None]).is_stuck(), table([Some(5), Some(5)]).is_stuck()], [false, true]);
    }

    #[test]
    fn a_later_sender_resumes_at_the_shared_position() {
        assert_eq!(table(&[]).position(), None);
        assert_eq!(table(&[("gw-1", false, 5, None, true), ("gw-2", true, 90, None, true)]).position(), Some(Index(5)));
        let died = ("gw-1", true, 5, Some(70), false);
        assert_eq!(table(&[died, ("gw-2", true, 90, None, true)]).position(), Some(Index(70)));
    }
    #[test]
    fn the_others_hear_at_once_where_a_chain_begins_and_later_how_far_it_is() {
        let serving = |readings| OutputProgress { readings, claims: [passed(0).node].into(), ..idle() };
        let due = |published, now, seconds| is_due(&serving(published), &serving(now), Duration::from_secs(seconds));
        assert!(due(vec![], vec![passed(1)], 0));
        assert!(!due(vec![passed(1)], vec![passed(2)], 9));
        assert!(due(vec![passed(1)], vec![passed(2)], 10));
        assert!(!due(vec![passed(2)], vec![passed(2)], 10));
    }

    #[test]
    fn a_recovered_cluster_begins_again_and_has_its_history() {
        let [old, new] = ["old", "new"].map(|text| Hash::of(text.as_bytes()));
        let serving =
            OutputProgress { cluster: Some(old), taken: Some(Index(70)), readings: vec![passed(3)], ..idle() };
        let (channel, node) = (channel(&RegionId::new("main").unwrap(), "http://h"), NodeId::new("gw-1").unwrap());
        let table =
            |cluster| Table::from_entries(&channel, Some(cluster), [(&node, serving.clone(), true)].into_iter());
        assert_eq!(table(old).position(), Some(Index(70)));
        assert_eq!(table(new).position(), None);
        assert_eq!(table(new).readings.len(), 1);
    }
}
