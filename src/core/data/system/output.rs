//! `@output/<target>`: a gateway's role in the delivery to one target, and the delivery progress.

use std::collections::BTreeSet;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::data::hlc::Hlc;
use sensorctl_values::id::{ChainId, ClusterId, Index, NodeId, StoreId};
use sensorctl_values::time::Wall;

/// The value of the entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputProgress {
    /// Whether the writer can send there now.
    pub reaches: bool,
    /// The cluster that these checkpoints belong to. A recovered cluster renumbers them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterId>,
    /// The newest checkpoint of its region when the writer began.
    pub began: Index,
    /// The last checkpoint that the target has confirmed, as far as the writer knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken: Option<Index>,
    /// Delivery progress for each chain that the writer stores.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub readings: Vec<ChainProgress>,
    /// The start time of the first gateway that had this output. The target gets all readings of gateways that started
    /// later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Hlc>,
    /// True once the target has sent an acknowledgement. From then on, missing ones mean that it is down.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub acknowledges: bool,
    /// The writer's settings for the output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<Box<OutputSettings>>,
    /// Whether the output runs on the writer.
    #[serde(default)]
    pub state: SenderState,
    /// The writer sends the estimates. No other gateway begins to until this claim ends.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub claims_estimates: bool,
    /// The gateways whose readings the writer has claimed to send.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub claims: BTreeSet<NodeId>,
    /// The writer lacks the readings from which the values after this checkpoint are computed. Another gateway may have them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lacks_after: Option<Index>,
    /// The start of the writer. The entry's stamp may lie before it, if the writer's clock has been reset since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<Hlc>,
    /// When the writer last skipped values, and why. A restart must not end the report of that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_skip: Option<Box<(Wall, String)>>,
}

/// The settings of an output that gateways compare.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OutputSettings {
    /// The output's name.
    pub name: String,
    /// The pattern of the sensors whose readings are sent; empty if there are none.
    pub sensors: String,
    /// A digest of kind and address, if the user has chosen the name. Default names may stand for different targets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}

/// Whether an output runs on a gateway.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SenderState {
    /// The output waits for the other gateways' progress.
    Starting,
    /// It has shut down cleanly, and its progress is final.
    Stopped,
    /// The output's address has changed, and the new entry has inherited the progress.
    Replaced,
    /// It sends, or waits for the target.
    #[default]
    #[serde(other)]
    Running,
}

/// A target's delivery progress for one chain of readings.
///
/// Live readings overtake a backlog, so the position in the chain depends on the time of a reading. The target has a
/// reading if its segment is at or before the position for its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainProgress {
    /// The gateway that has measured them.
    pub node: NodeId,
    /// The store in which they are.
    pub store: StoreId,
    /// The last block that need not be sent any more.
    pub block: u64,
    /// The position that holds for all times: the incarnation of the gateway, and the number of a segment.
    #[serde(rename = "life")]
    pub incarnation: Hlc,
    #[serde(rename = "piece")]
    pub segment: u64,
    /// Positions by time, ascending by time. Empty if all are equal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<ProgressStep>,
    /// The time of the newest reading that the target has accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest: Option<Wall>,
}

/// The position for readings from one time until that of the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgressStep {
    pub(crate) from: Wall,
    pub(crate) position: Position,
}

/// An incarnation, and the number of a segment in it.
type Position = (Hlc, u64);

impl ChainProgress {
    /// The times of all readings.
    pub const ALL_TIMES: Range<Wall> = Wall::from_millis(0)..Wall::from_millis(u64::MAX);

    /// The progress of a target that needs nothing up to `position`.
    pub(crate) fn at(chain: &ChainId, (incarnation, segment): Position) -> Self {
        Self {
            node: chain.node.clone(),
            store: chain.store,
            block: 0,
            incarnation,
            segment,
            steps: Vec::new(),
            newest: None,
        }
    }

    /// The chain that this progress refers to.
    pub fn chain(&self) -> ChainId {
        ChainId { node: self.node.clone(), store: self.store }
    }

    /// Adds what another gateway knows of the same chain.
    pub fn join(&mut self, other: &Self) {
        self.block = self.block.max(other.block);
        self.newest = self.newest.max(other.newest);
        self.update(other.steps.iter().map(|step| step.from), |time, own| own.max(other.position_at(time)));
    }

    /// The position for readings of this time.
    pub(crate) fn position_at(&self, time: Wall) -> Position {
        let step = self.steps.iter().rev().find(|step| step.from <= time);
        step.map(|step| step.position).unwrap_or_default().max((self.incarnation, self.segment))
    }

    /// The lowest position for any of these times.
    pub(crate) fn lowest_within(&self, times: &Range<Wall>) -> Position {
        let steps = self.steps.iter().filter(|step| times.contains(&step.from));
        steps.map(|step| step.position).fold(self.position_at(times.start), Position::min)
    }

    /// Whether the position for some time is within this range.
    pub(crate) fn has_position_in(&self, range: Range<Position>) -> bool {
        range.contains(&(self.incarnation, self.segment))
            || self.steps.iter().any(|step| range.contains(&step.position))
    }

    /// Records that the target has the readings in `times` up to `position`.
    pub(crate) fn advance(&mut self, times: Range<Wall>, position: Position) {
        self.advance_from(times, Position::default(), position);
    }

    /// Records that the target has the readings in `times` from position `after` up to `position`. Times whose progress
    /// has not reached `after` keep their position.
    pub(crate) fn advance_from(&mut self, times: Range<Wall>, after: Position, position: Position) {
        self.update([times.start, times.end].into_iter(), |time, own| {
            if times.contains(&time) && own >= after { own.max(position) } else { own }
        });
    }

    fn update(&mut self, boundaries: impl Iterator<Item = Wall>, position: impl Fn(Wall, Position) -> Position) {
        let mut times: BTreeSet<Wall> = boundaries.chain(self.steps.iter().map(|step| step.from)).collect();
        times.insert(Self::ALL_TIMES.start);
        times.remove(&Self::ALL_TIMES.end);

        let steps =
            times.into_iter().map(|from| ProgressStep { from, position: position(from, self.position_at(from)) });
        let mut steps: Vec<ProgressStep> = steps.collect();
        steps.dedup_by_key(|step| step.position);
        (self.incarnation, self.segment) =
            steps.iter().map(|step| step.position).min().expect("there is a step from time 0");
        self.steps = if steps.len() > 1 { steps } else { Vec::new() };
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn progress(advances: &[(u64, u64, u64)]) -> ChainProgress {
        let chain = ChainId { node: NodeId::new("gw-1").unwrap(), store: StoreId(1) };
        let mut progress = ChainProgress::at(&chain, Position::default());
        for (from, to, segment) in advances {
            progress.advance(Wall::from_millis(*from)..Wall::from_millis(*to), (Hlc::default(), *segment));
        }
        progress
    }

    proptest! {
        #[test]
        fn joined_progress_has_the_highest_position_for_each_time(
            advances in prop::collection::vec((0..20u64, 0..20u64, 0..9u64), 0..12),
        ) {
            let (ours, theirs) = advances.split_at(advances.len() / 2);
            let mut joined = progress(ours);
            joined.join(&progress(theirs));
            prop_assert_eq!(&joined, &progress(&advances));
            for time in 0..21 {
                let covering = advances.iter().filter(|(from, to, _)| (*from..*to).contains(&time));
                let highest = covering.map(|(.., segment)| *segment).max().unwrap_or(0);
                prop_assert_eq!(joined.position_at(Wall::from_millis(time)).1, highest);
            }
        }
    }

    #[test]
    fn gateways_that_ignore_steps_read_the_position_of_the_backlog() {
        assert_eq!(progress(&[(10, u64::MAX, 9), (0, 10, 2)]).segment, 2);
        let caught_up = progress(&[(10, u64::MAX, 9), (0, 10, 9)]);
        assert_eq!((caught_up.segment, caught_up.steps.len()), (9, 0));
    }

    #[test]
    fn an_entry_without_settings_is_of_a_running_output() {
        let serving: OutputProgress = serde_json::from_str(r#"{"reaches":true,"began":5}"#).unwrap();
        assert_eq!(serving, OutputProgress { reaches: true, began: Index(5), ..OutputProgress::default() });
    }
}
