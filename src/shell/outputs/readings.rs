//! Sends the readings of a chain: reads its blocks and pieces, and makes points or files of them.

use std::time::Duration;

use tracing::warn;

use crate::outputs::deliver::{Delivered, Deliverer, Down, Output};
use crate::outputs::points::{Point, of_samples};
use sensorctl_core::delivery::ChainTask;
use sensorctl_core::id::{Channel, NodeId, Voter};
use sensorctl_core::pattern::Pattern;
use sensorctl_core::series;
use sensorctl_core::series::{Sample, Series, Source};
use sensorctl_core::system::ChainProgress;
use sensorctl_runtime::history::History;
use sensorctl_runtime::task;

/// Readings that make a request.
const READINGS: usize = 5_000;
/// A chain with a damaged block waits this long for its repair.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(300);

/// What sends readings to one target.
pub struct Readings {
    pub cluster: String,
    pub region: String,
    /// The sensors that are wanted.
    pub wanted: Pattern,
    pub history: History,
}

impl Readings {
    /// Sends all that there is of a chain. `on_passed` hears each time how far the target has it.
    ///
    /// # Errors
    /// Why the target takes nothing now.
    pub async fn send<O: Output>(
        &self,
        to: &mut Deliverer<O>,
        mut task: ChainTask,
        mut on_passed: impl FnMut(&ChainProgress, Delivered),
    ) -> Result<(), Down> {
        let chain = task.passed.chain();
        // Files hold all that there is, and not only what is new.
        if O::HAS_BLOCKS && task.passed.block == 0 {
            task.passed.block = self.history.first(&chain).map_or(0, |first| first - 1);
        }
        while task.has_blocks() {
            let (history, of) = (self.history.clone(), chain.clone());
            let group;
            (group, task) = blocking(move || (task.next_blocks(|number| history.covers(&of, number)), task)).await;
            let Some(group) = group else { break };
            let mut delivered = Delivered::default();
            for number in group.blocks.iter().filter(|_| O::HAS_BLOCKS || group.is_new) {
                if !self.awaits_repair(&task.passed) {
                    delivered.add(self.send_block(to, &chain, *number).await?);
                }
            }
            if self.awaits_repair(&task.passed) {
                return Ok(());
            }
            task.pass_blocks(&group);
            on_passed(&task.passed, delivered);
        }
        let mut pieces = task.pieces().into_iter().filter(|_| !O::HAS_BLOCKS).peekable();
        while pieces.peek().is_some() {
            let mut points = Vec::new();
            while let Some(piece) = pieces.next_if(|_| points.len() < READINGS) {
                task.pass(piece.place);
                points.extend(self.points(self.read(&piece.samples)));
            }
            on_passed(&task.passed, deliver_all(to, points).await?);
        }
        Ok(())
    }

    /// True if a block that is still to be sent is damaged, and may soon be whole again.
    fn awaits_repair(&self, passed: &ChainProgress) -> bool {
        let mut damage = self.history.damage().into_iter();
        damage.any(|it| it.chain == passed.chain() && it.number > passed.block && it.age() < REPAIR_TIMEOUT)
    }

    async fn send_block<O: Output>(
        &self,
        to: &mut Deliverer<O>,
        chain: &Voter,
        number: u64,
    ) -> Result<Delivered, Down> {
        let (history, of) = (self.history.clone(), chain.clone());
        let block = blocking(move || history.block(&of, number)).await;
        let refused = block.as_ref().map_or(0, |block| block.header.count as usize);
        let Some((header, payload)) = block.and_then(|block| Some((block.header, block.payload?))) else {
            let why = format!("the history no longer has block {number} of {}", chain.node);
            return Ok(Delivered { taken: 0, refused, why: Some(why) });
        };
        let samples = self.read(&payload);
        if !O::HAS_BLOCKS {
            return deliver_all(to, self.points(samples)).await;
        }
        let taken = samples.values().map(Vec::len).sum();
        if taken > 0 {
            to.output.keep(&header, samples).await?;
        }
        Ok(Delivered { taken, ..Delivered::default() })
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
async fn deliver_all(to: &mut Deliverer<impl Output>, mut points: Vec<Point>) -> Result<Delivered, Down> {
    points.sort_by_key(|point| point.at);
    let mut delivered = Delivered::default();
    for part in points.chunks(READINGS) {
        delivered.add(to.deliver(part).await?);
    }
    Ok(delivered)
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    task::spawn_blocking(work).await.expect("reading does not panic")
}
