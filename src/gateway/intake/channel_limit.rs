//! Limits the channels that clients create on a gateway, since every gateway keeps each channel in memory.
//!
//! Most writes do not ask the node. They assume that each of their readings creates a channel, and take that from the room
//! that was last counted. The write that finds too little room left counts again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::{RwLock, RwLockReadGuard};

use sensorctl_api::text::counted;
use sensorctl_core::data::state::entry::Key;
use sensorctl_core::node::Node;
use sensorctl_formats::Readings;
use sensorctl_runtime::runner::{AskError, NodeHandle};
use sensorctl_values::id::{Channel, NodeId};

/// The status names the commonest prefix of this many refused channels.
const RECENT_MAX: usize = 100;
const REMEDY: &str =
    "Take times and ids out of the names and run `sensorctl forget PATTERN`, or raise state.channels_max";

pub(crate) struct ChannelLimit {
    node: NodeHandle,
    /// At least this many channels can still be created. A write holds the lock until the node has it in its queue, and
    /// counting excludes all other writes.
    room: RwLock<AtomicUsize>,
    /// The last channels that were refused. Empty once there is room again.
    recent: Mutex<VecDeque<Channel>>,
}

/// The readings of a write that were refused, since they would have created channels beyond the limit.
#[derive(Debug)]
pub struct TooManyChannels {
    /// Their positions in the write, in ascending order.
    pub positions: Vec<usize>,
    node: NodeId,
    limit: usize,
    prefix: String,
}

impl fmt::Display for TooManyChannels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.node, explanation(self.limit, &self.prefix))
    }
}

/// Keeps the channels from being counted while a write is on its way to the node.
pub(super) type Permit<'a> = RwLockReadGuard<'a, AtomicUsize>;

impl ChannelLimit {
    pub(super) fn new(node: NodeHandle) -> Self {
        Self { node, room: RwLock::default(), recent: Mutex::default() }
    }

    /// Takes the readings out of a client's write whose channels are new and do not fit.
    pub(super) async fn admit(
        &self,
        readings: &mut Readings,
    ) -> Result<(Permit<'_>, Option<TooManyChannels>), AskError> {
        let room = self.room.read().await;
        if room.try_update(Ordering::Relaxed, Ordering::Relaxed, |room| room.checked_sub(readings.len())).is_ok() {
            return Ok((room, None));
        }
        drop(room);

        // Boxed, to shrink the future of each write.
        Box::pin(self.count_and_admit(readings)).await
    }

    async fn count_and_admit(
        &self,
        readings: &mut Readings,
    ) -> Result<(Permit<'_>, Option<TooManyChannels>), AskError> {
        let mut room = self.room.write().await;
        let mut channels = Vec::from_iter(readings.iter().map(|(channel, _)| channel.clone()));
        let counting = self.node.inspect(move |node, _| {
            let own = &node.params().node;
            channels.retain(|channel| node.replica().get(&Key::new(own.clone(), channel.clone())).is_none());
            (room_of(node), channels)
        });
        let (free, unknown) = counting.await?;

        let mut created = BTreeSet::new();
        let mut refused = BTreeSet::new();
        for channel in unknown {
            let fits = created.len() < free || created.contains(&channel);
            if fits {
                created.insert(channel)
            } else {
                refused.insert(channel)
            };
        }
        *room.get_mut() = free - created.len();

        let refusal = (!refused.is_empty()).then(|| self.refuse(readings, &refused));
        Ok((room.downgrade(), refusal))
    }

    fn refuse(&self, readings: &mut Readings, refused: &BTreeSet<Channel>) -> TooManyChannels {
        let positions = (0..readings.len()).filter(|at| refused.contains(&readings[*at].0)).collect();
        readings.retain(|(channel, _)| !refused.contains(channel));

        let mut recent = self.recent.lock();
        recent.extend(refused.iter().step_by(refused.len().div_ceil(RECENT_MAX)).cloned());
        let excess = recent.len().saturating_sub(RECENT_MAX);
        recent.drain(..excess);

        let params = self.node.params();
        TooManyChannels {
            positions,
            node: params.node.clone(),
            limit: params.channels_max,
            prefix: commonest_prefix(refused),
        }
    }

    /// Notes readings of a source, which are never refused.
    pub(super) async fn note_sensed(&self, count: usize) {
        let room = self.room.read().await;
        let _ = room.try_update(Ordering::Relaxed, Ordering::Relaxed, |room| Some(room.saturating_sub(count)));
    }

    /// Ends the problem once there is room again.
    pub(crate) async fn review(&self) {
        if self.recent.lock().is_empty() {
            return;
        }
        let _no_writes = self.room.write().await;
        if self.node.inspect(|node, _| room_of(node)).await.is_ok_and(|room| room > 0) {
            self.recent.lock().clear();
        }
    }

    /// From a refusal until there is room.
    pub(crate) fn problem(&self) -> Option<String> {
        let recent = self.recent.lock();
        (!recent.is_empty())
            .then(|| format!("it {}", explanation(self.node.params().channels_max, &commonest_prefix(&*recent))))
    }
}

fn room_of(node: &Node) -> usize {
    node.params().channels_max.saturating_sub(node.replica().channel_count(&node.params().node))
}

fn explanation(limit: usize, prefix: &str) -> String {
    format!(
        "has reached its limit of {}, and refuses new ones such as {prefix}. {REMEDY}",
        counted(limit as u64, "channel")
    )
}

/// The longest path that more than half of the channels share, or else their commonest first part. It is a pattern, unless
/// it is a whole name.
fn commonest_prefix<'a>(channels: impl IntoIterator<Item = &'a Channel>) -> String {
    let names = Vec::from_iter(channels.into_iter().map(Channel::written));
    let mut counts = BTreeMap::<&str, usize>::new();
    for name in &names {
        let mut length = 0;
        for part in name.split_inclusive('/') {
            length += part.len();
            *counts.entry(name.split_at(length).0).or_default() += 1;
        }
    }

    let rank = |(prefix, count): &(&str, usize)| {
        let is_majority = count * 2 > names.len();
        (is_majority, if is_majority { prefix.len() } else { *count }, std::cmp::Reverse(prefix.len()))
    };
    let prefix = counts.into_iter().max_by_key(rank).map_or("", |(prefix, _)| prefix);
    if prefix.ends_with('/') { format!("{prefix}**") } else { prefix.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commonest_prefix_ends_where_the_names_differ() {
        let prefix = |names: &[&str]| commonest_prefix(&Vec::from_iter(names.iter().map(|name| name.parse().unwrap())));

        assert_eq!(prefix(&["Öl/sent/1/temp", "Öl/sent/2/temp", "hall/temp"]), "Öl/sent/**");
        assert_eq!(prefix(&["a/x/1", "a/y/2", "b/1", "c/1", "d"]), "a/**");
        assert_eq!(prefix(&["hall/temp"]), "hall/temp");
    }
}
