//! The readings of one chain on their way to a target: as points, or as whole blocks for files.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use crate::offload::offload;
use crate::outputs::deliver::Deliverer;
use crate::outputs::output::{Down, Tally};
use crate::outputs::parquet::Parquet;
use crate::outputs::points::{Origin, Point, of_samples};
use sensorctl_core::interface::keeping::Block;
use sensorctl_core::services::delivery::{
    BlockInfo, BlockStore, ChainQueue, ChainTask, PendingBlocks, Selection, Unavailable,
};
use sensorctl_runtime::history::History;
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_series::Series;
use sensorctl_values::id::{ChainId, Channel, NodeId};
use sensorctl_values::pattern::Pattern;
use sensorctl_values::time::Wall;

/// A damaged block is waited for this long.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum ages at which readings and blocks, respectively, are sent ahead of a backlog.
const LIVE_AGE: Duration = Duration::from_secs(30);
const LIVE_BLOCK_AGE: Duration = Duration::from_secs(2 * 3600);
/// Prometheus needs order within this time before its newest sample. It takes earlier samples in any order, or not at all.
const ORDERED_SPAN: Duration = Duration::from_secs(3600);
pub(crate) const DELETED: &str = "the history no longer has them";

/// Reads the wanted readings from the history. Cheap to clone.
#[derive(Clone)]
pub(super) struct Reader {
    history: History,
    origin: Origin,
    wanted: Option<Pattern>,
    times: Range<Wall>,
    now: Wall,
}

/// The blocks of a chain that wait to become files.
#[derive(Default)]
pub(super) struct FileQueue {
    pending: PendingBlocks,
    /// Pending blocks whose files are written.
    written: BTreeSet<u64>,
    /// The time of the earliest reading that waits.
    pub oldest: Option<Wall>,
}

impl Reader {
    /// `sensors` is the pattern of the sender, which applies unless the task has another.
    pub(super) fn new(node: &NodeHandle, origin: Origin, task: &ChainTask, sensors: &str, times: Range<Wall>) -> Self {
        let sensors = task.sensors.as_deref().unwrap_or(sensors);
        Self {
            history: node.history().clone(),
            origin,
            wanted: if sensors.is_empty() { None } else { Pattern::parse(sensors).ok() },
            times,
            now: node.clock().now().wall,
        }
    }

    fn is_wanted(&self, node: &NodeId, channel: &Channel) -> bool {
        let region = self.origin.region_of(node);
        !channel.is_system()
            && self
                .wanted
                .as_ref()
                .is_some_and(|wanted| wanted.matches(region.as_str(), node.as_str(), &channel.written()))
    }

    /// Fills a queue with the next points of a chain.
    pub(super) async fn fill(self, queue: &mut ChainQueue<Point>, task: &mut ChainTask, deliverer: &Deliverer) {
        let live_from = if deliverer.needs_order() {
            earlier(task.progress.newest.unwrap_or_default(), ORDERED_SPAN)
        } else {
            earlier(self.now, LIVE_AGE)
        };
        let request_size = deliverer.request_size();

        let mut filled = std::mem::take(queue);
        let mut advanced = task.clone();
        (*queue, *task) = offload(async move {
            let is_wanted = |node: &NodeId, channel: &Channel| self.is_wanted(node, channel);
            let selection = Selection { sensors: &is_wanted, times: self.times.clone() };
            filled.fill(&mut advanced, &self, &selection, (live_from, request_size), |series: Series| {
                series.into_iter().flat_map(|(source, samples)| of_samples(&self.origin, &source, samples)).collect()
            });
            (filled, advanced)
        })
        .await;
    }

    /// Writes the file of one block, a recent one if there is any. Returns `None` if no block can be read now.
    pub(crate) async fn write_file(
        self,
        queue: &mut FileQueue,
        task: &mut ChainTask,
        files: &Parquet,
    ) -> Result<Option<Tally>, Down> {
        let chain = task.progress.chain();
        // Files hold all that the history has, also from before the output was configured.
        if task.progress.block == 0 {
            task.progress.block = self.history.first(&chain).map_or(0, |first| first - 1);
        }

        let mut pending = std::mem::take(&mut queue.pending);
        let reader = self.clone();
        let current = task.clone();
        queue.pending = offload(async move {
            pending.refresh(&current, &reader);
            pending
        })
        .await;

        let Some(info) = self.next_block(queue, task) else { return Ok(None) };
        let reader = self.clone();
        let mut tally = Tally::default();
        match offload(async move { reader.read_block(&chain, info.number) }).await {
            Ok((_, samples)) if samples.is_empty() => {}
            Ok((block, samples)) => {
                tally.accepted = samples.values().map(Vec::len).sum();
                files.put_readings(self.origin.clone(), block, samples).await?;
            }
            Err(Unavailable::Repairing) => return Ok(None),
            Err(Unavailable::Gone) => tally.skip(info.count as usize, DELETED),
        }

        queue.written.insert(info.number);
        // Called only to move the progress past this block.
        self.next_block(queue, task);
        Ok(Some(tally))
    }

    /// Moves the progress past the files that are written, and chooses the next block.
    fn next_block(&self, queue: &mut FileQueue, task: &mut ChainTask) -> Option<BlockInfo> {
        queue.written.retain(|number| *number > task.progress.block);
        let is_done = |block: &BlockInfo| {
            let is_selected = block.times.start < self.times.end && self.times.start < block.times.end;
            !is_selected || queue.written.contains(&block.number)
        };
        queue.pending.pass_stored(&mut task.progress, is_done);

        let waiting = || queue.pending.iter().filter(|block| !is_done(block));
        let first = waiting().next();
        queue.oldest = first.map(|block| block.times.start);
        waiting().find(|block| block.times.end >= earlier(self.now, LIVE_BLOCK_AGE)).or(first).cloned()
    }

    fn read_block(&self, chain: &ChainId, number: u64) -> Result<(Block, Series), Unavailable> {
        let samples =
            sensorctl_series::unpack(&self.payload(chain, number)?, |node, channel| self.is_wanted(node, channel));
        Ok((self.header(chain, number)?, samples.map_err(|_| Unavailable::Gone)?))
    }

    fn why_unavailable(&self, chain: &ChainId, number: u64) -> Unavailable {
        let mut damage = self.history.damage().into_iter();
        if damage.any(|it| it.chain == *chain && it.number == number && it.age() < REPAIR_TIMEOUT) {
            Unavailable::Repairing
        } else {
            Unavailable::Gone
        }
    }
}

impl BlockStore for Reader {
    fn header(&self, chain: &ChainId, number: u64) -> Result<Block, Unavailable> {
        let found = self.history.covers(chain, number).zip(self.history.headers(chain, number..=number).pop());
        let ((_, covers), header) = found.ok_or_else(|| self.why_unavailable(chain, number))?;
        Ok(Block { header, covers, payload: None })
    }

    fn payload(&self, chain: &ChainId, number: u64) -> Result<Vec<u8>, Unavailable> {
        let payload = self.history.block(chain, number).and_then(|block| block.payload);
        payload.ok_or_else(|| self.why_unavailable(chain, number))
    }
}

pub(super) fn earlier(time: Wall, by: Duration) -> Wall {
    Wall::from_millis(time.as_millis().saturating_sub(by.as_millis() as u64))
}
