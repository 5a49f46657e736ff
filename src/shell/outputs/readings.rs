//! Readings of the history, chain by chain.
//!
//! Blocks are sent whole, and what is in none yet piece by piece. What a target has of a chain is told to the other gateways, so
//! that whoever sends the chain after this one goes on from there.

use std::collections::BTreeSet;
use std::sync::Arc;

use tracing::warn;

use crate::outputs::deliver::{Delivered, Output, Sent, deliver};
use crate::outputs::points::{Point, of_samples};
use crate::outputs::serving::Table;
use sensorctl_core::history::History as Keeping;
use sensorctl_core::id::{Channel, NodeId, Voter};
use sensorctl_core::keeping::{Piece, TailPosition};
use sensorctl_core::node::Node;
use sensorctl_core::pattern::Pattern;
use sensorctl_core::series;
use sensorctl_core::series::{Kind, Sample, Series, Source};
use sensorctl_core::state::entry::KeyRef;
use sensorctl_core::system::ChainProgress;
use sensorctl_runtime::history::History;
use sensorctl_runtime::task;

/// Readings that make a request.
const READINGS: usize = 5_000;

/// A chain that this gateway sends, and what of it is still to be sent.
pub struct Task {
    /// Everything up to here is with the target.
    pub passed: ChainProgress,
    /// The newest block.
    head: u64,
    pieces: Vec<Arc<Piece>>,
}

/// What sends readings to one target.
pub struct Readings {
    pub cluster: String,
    pub region: String,
    /// The sensors that are wanted.
    pub wanted: Pattern,
    pub history: History,
}

/// The piece of a chain's tail up to which readings were sent.
fn place_of(passed: &ChainProgress) -> TailPosition {
    TailPosition { life: passed.life, number: passed.piece }
}

fn advance(passed: &mut ChainProgress, block: u64, place: TailPosition) {
    (passed.block, passed.life, passed.piece) = (block, place.life, place.number);
}

/// What this gateway is to send. A gateway sends what it has measured itself, and one of its keepers does if it cannot.
pub fn tasks(node: &Node, table: &Table) -> Vec<Task> {
    let Some(history) = node.history() else { return Vec::new() };
    let me = &node.params().node;
    let is_mine = |chain: &&Voter| {
        let mut candidates = [&chain.node].into_iter().chain(history.keepers_of(&chain.node));
        candidates.find(|candidate| table.reaching.contains(*candidate)) == Some(me)
    };
    let task = |chain: &Voter| {
        let passed = table.readings.get(chain).cloned().unwrap_or_else(|| begin(node, history, chain));
        let head = history.heads().get(chain).map_or(0, |head| head.number);
        let pieces = history.pieces_after(chain, place_of(&passed));
        Task { passed, head, pieces }
    };
    history.held().into_iter().filter(is_mine).map(task).collect()
}

/// The gateways of the region whose sensors are wanted, and whose readings nobody was told to send.
pub fn unsent(node: &Node, table: &Table, wanted: &Pattern) -> Vec<NodeId> {
    let Some(history) = node.history() else { return Vec::new() };
    let region = node.params().region.as_str();
    let is_wanted = |key: &KeyRef<'_>| {
        !key.channel.is_system() && wanted.matches(region, key.origin.as_str(), &key.channel.written())
    };
    let origins: BTreeSet<&NodeId> =
        node.replica().iter().filter(|(key, _)| is_wanted(key)).map(|(key, _)| key.origin).collect();
    let is_sent =
        |of: &&NodeId| [*of].into_iter().chain(history.keepers_of(of)).any(|node| table.configured.contains(node));
    let members = history.members().filter(|member| origins.contains(member));
    members.filter(|member| !is_sent(member)).cloned().collect()
}

/// Where a chain begins of which the target has nothing: with what its gateway measures from now on.
fn begin(node: &Node, history: &Keeping, chain: &Voter) -> ChainProgress {
    let newest = || {
        let covered = history.heads().get(chain).map(|head| head.covers).unwrap_or_default();
        history.pieces_after(chain, covered).last().map_or(covered, |piece| piece.place)
    };
    // Of its own it has everything since its start.
    let own = node.start().filter(|_| chain == node.identity()).map(|life| TailPosition { life, number: 0 });
    let place = own.unwrap_or_else(newest);
    ChainProgress { node: chain.node.clone(), store: chain.store, block: 0, life: place.life, piece: place.number }
}

/// Blocks that were sealed together, or none.
struct Group {
    blocks: Vec<u64>,
    /// The last piece that is in them.
    covers: TailPosition,
    last: u64,
}

/// The blocks that follow one of a chain. A tail with readings of several days becomes several blocks, and only the last one says
/// which pieces are in them.
fn group(history: &History, chain: &Voter, after: u64, head: u64) -> Option<Group> {
    let before = history.covers(chain, after).map(|(_, covers)| covers).unwrap_or_default();
    let mut group = Group { blocks: Vec::new(), covers: before, last: after };
    for number in after + 1..=head {
        let Some((kind, covers)) = history.covers(chain, number) else { continue };
        if kind == Kind::Raw {
            group.blocks.push(number);
        }
        group.last = number;
        if covers > before {
            return Some(Group { covers, ..group });
        }
    }
    // The last block of an incomplete group is still to come.
    (group.blocks.is_empty() && group.last > after).then_some(group)
}

impl Readings {
    /// Sends all that there is of a chain. `on_passed` hears each time how far the target has it.
    ///
    /// # Errors
    /// Why the target takes nothing now.
    pub async fn send<O: Output>(
        &self,
        output: &O,
        task: Task,
        mut on_passed: impl FnMut(&ChainProgress, Delivered),
    ) -> Result<(), String> {
        let Task { mut passed, head, pieces } = task;
        let chain = passed.chain();
        // Files hold all that there is, and not only what is new.
        if O::HAS_BLOCKS && passed.block == 0 {
            passed.block = self.history.first(&chain).map_or(0, |first| first - 1);
        }
        loop {
            let (history, of, after) = (self.history.clone(), chain.clone(), passed.block);
            let Some(group) = blocking(move || group(&history, &of, after, head)).await else { break };
            let mut delivered = Delivered::default();
            // The target may have had them piece by piece.
            let is_new = O::HAS_BLOCKS || group.covers > place_of(&passed);
            for number in group.blocks.into_iter().filter(|_| is_new) {
                delivered.add(self.send_block(output, &chain, number).await?);
            }
            let covered = group.covers.max(place_of(&passed));
            advance(&mut passed, group.last, covered);
            on_passed(&passed, delivered);
        }
        let covered = place_of(&passed);
        let mut pieces = pieces.into_iter().filter(|piece| piece.place > covered).peekable();
        while !O::HAS_BLOCKS && pieces.peek().is_some() {
            let (mut points, mut last) = (Vec::new(), place_of(&passed));
            while let Some(piece) = pieces.next_if(|_| points.len() < READINGS) {
                last = piece.place;
                points.extend(self.points(self.read(&piece.samples)));
            }
            let delivered = deliver_all(output, points).await?;
            (passed.life, passed.piece) = (last.life, last.number);
            on_passed(&passed, delivered);
        }
        Ok(())
    }

    async fn send_block<O: Output>(&self, output: &O, chain: &Voter, number: u64) -> Result<Delivered, String> {
        let (history, of) = (self.history.clone(), chain.clone());
        let block = blocking(move || history.block(&of, number)).await;
        let Some((header, payload)) = block.and_then(|block| Some((block.header, block.payload?))) else {
            let why = "the history has deleted them already";
            warn!(chain = %chain.node, block = number, "readings cannot be sent: {why}");
            return Ok(Delivered::default());
        };
        let samples = self.read(&payload);
        if !O::HAS_BLOCKS {
            return deliver_all(output, self.points(samples)).await;
        }
        let count = samples.values().map(Vec::len).sum();
        match output.keep(&header, samples).await {
            Sent::Taken => Ok(Delivered { taken: count, ..Delivered::default() }),
            Sent::Later(why) => Err(why),
            Sent::Refused(why) | Sent::TooOld(why) => Ok(Delivered { refused: count, why: Some(why), taken: 0 }),
        }
    }

    /// The wanted samples of a payload.
    fn read(&self, payload: &[u8]) -> Series {
        let wanted = |node: &NodeId, channel: &Channel| {
            !channel.is_system() && self.wanted.matches(&self.region, node.as_str(), &channel.written())
        };
        series::unpack(payload, wanted).unwrap_or_else(|error| {
            warn!(err = %error, "a part of the history cannot be read, and is not sent");
            Series::new()
        })
    }

    fn points(&self, samples: Series) -> Vec<Point> {
        let of = |(source, samples): (Source, Vec<Sample>)| of_samples(&self.cluster, &self.region, &source, samples);
        samples.into_iter().flat_map(of).collect()
    }
}

/// Sends readings, as many at a time as a target likes.
async fn deliver_all(output: &impl Output, mut points: Vec<Point>) -> Result<Delivered, String> {
    points.sort_by_key(|point| point.at);
    let mut delivered = Delivered::default();
    for part in points.chunks(READINGS) {
        delivered.add(deliver(output, part).await?);
    }
    Ok(delivered)
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    task::spawn_blocking(work).await.expect("reading does not panic")
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::hlc::Hlc;
    use sensorctl_core::id::{Hash, StoreId};
    use sensorctl_core::keeping::{Block, Keep};
    use sensorctl_core::series::Header;
    use sensorctl_core::time::Wall;
    use sensorctl_runtime::storage::Depth;

    #[test]
    fn blocks_of_one_tail_stay_together_and_rows_are_passed_over() {
        let chain = Voter { node: NodeId::new("gw-1").unwrap(), store: StoreId(1) };
        let (history, _) = History::open(None, &chain, 1 << 20, Depth::System);
        let place = |number| TailPosition { life: Hlc::from_bits(1), number };
        let keep = |number, kind, covers| {
            let payload = series::pack(&Series::new());
            let header = Header {
                node: chain.node.clone(),
                store: chain.store,
                number,
                parent: Header::no_parent(),
                kind,
                from: Wall::from_millis(0),
                to: Wall::from_millis(1),
                count: 0,
                len: payload.len() as u64,
                payload: Hash::of(&payload),
            };
            let block = Block { header, covers: place(covers), payload: Some(payload) };
            history.keep(&[Keep::Block(Arc::new(block))]).unwrap();
        };
        // The tail of each midnight has readings of two days, and the day before is summed up afterwards.
        keep(1, Kind::Raw, 10);
        keep(2, Kind::Raw, 10);
        keep(3, Kind::Raw, 20);
        keep(4, Kind::Minute, 20);
        keep(5, Kind::Raw, 20);
        let next = |after, head| {
            let group = group(&history, &chain, after, head)?;
            Some((group.blocks, group.covers.number, group.last))
        };
        assert_eq!(next(0, 5), Some((vec![1], 10, 1)));
        assert_eq!(next(1, 5), Some((vec![2, 3], 20, 3)));
        assert_eq!(next(3, 4), Some((vec![], 20, 4)));
        assert_eq!(next(3, 5), None, "the last block of the tail is still to come");
        assert_eq!(next(5, 5), None);
    }
}
