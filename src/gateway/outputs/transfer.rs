//! Moves readings and estimates to a target in rounds. A round sends one request of each lane, live readings first.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::offload::offload;
use crate::outputs::deliver::{Attempt, Deliverer};
use crate::outputs::estimates::{Batch, Request};
use crate::outputs::output::{Down, Output, Tally};
use crate::outputs::parquet::Parquet;
use crate::outputs::points::{Origin, Point};
use crate::outputs::readings::{DELETED, FileQueue, Reader, earlier};
use sensorctl_core::data::system::ChainProgress;
use sensorctl_core::services::delivery::{ChainQueue, ChainTask, Lane};
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_values::id::{ChainId, Index};
use sensorctl_values::time::{Mono, Wall};

/// A gateway that was offline fetches the checkpoints that it has missed. It waits no longer than this for them.
const HOLE_MAX: Duration = Duration::from_secs(300);
/// After a crash, readings may be sent again that are up to this much older than the recorded progress.
const REPEAT_SPAN: Duration = Duration::from_secs(120);

/// Where an output sends to. Cheap to clone.
#[derive(Clone)]
pub(super) enum Target {
    Points(Arc<dyn Output>),
    Files(Arc<Parquet>),
}

impl Target {
    /// Tests the address and the credentials, and stores nothing.
    pub(super) async fn test(&self) -> Result<(), Down> {
        match self {
            Self::Points(output) => output.send(&[]).await.into_result(),
            Self::Files(files) => files.test().await,
        }
    }
}

/// Receives the progress of a transfer after each request.
pub(super) trait Recorder: Send {
    /// Records how much of a chain the target has accepted.
    fn on_readings(&mut self, progress: &ChainProgress, tally: Tally);
    /// The target has the estimates up to this checkpoint.
    fn on_estimates(&mut self, index: Index, tally: Tally);
    /// Values that this gateway cannot compute are skipped up to this checkpoint. Later ones are left to another gateway.
    fn skips_until(&self) -> Index;
    /// Leaves the estimates after a checkpoint to another gateway, since this one cannot compute them up to `last`.
    fn hand_over(&mut self, after: Index, last: Index);
}

/// A transfer to one target.
pub(super) struct Transfer {
    node: NodeHandle,
    sink: Sink,
    sensors: String,
    times: Range<Wall>,
    stop: CancellationToken,
    chains: BTreeMap<ChainId, Chain>,
    /// Since when checkpoints are missing that should be here.
    hole: Option<Mono>,
    /// The time of the earliest estimate that waits.
    oldest_estimate: Option<Wall>,
}

enum Sink {
    Points(Box<Deliverer>),
    Files(Arc<Parquet>),
}

#[derive(Default)]
struct Chain {
    points: ChainQueue<Point>,
    files: FileQueue,
    /// The times of readings that an earlier sender may have sent without a record.
    maybe_sent: Option<Range<Wall>>,
}

impl Transfer {
    /// Transfers estimates, and readings of `sensors`, within `times`. No request begins after `stop`.
    pub(super) fn new(
        node: NodeHandle,
        target: Target,
        sensors: String,
        times: Range<Wall>,
        stop: CancellationToken,
    ) -> Self {
        let sink = match target {
            Target::Points(output) => Sink::Points(Box::new(Deliverer::new(output, node.clock()))),
            Target::Files(files) => Sink::Files(files),
        };
        Self { node, sink, sensors, times, stop, chains: BTreeMap::new(), hole: None, oldest_estimate: None }
    }

    /// Sends part of the pending data. Returns whether another round could send more immediately.
    pub(super) async fn round(
        &mut self,
        mut tasks: Vec<ChainTask>,
        estimates_after: Option<Index>,
        recorder: &mut dyn Recorder,
    ) -> Result<bool, Down> {
        for (id, chain) in &mut self.chains {
            let task = tasks.iter().find(|task| task.progress.chain() == *id);
            if task.is_none_or(ChainTask::is_done) {
                chain.points.clear();
                chain.files.oldest = None;
            }
            if task.is_none() {
                chain.maybe_sent = None;
            }
        }
        self.oldest_estimate = None;

        let mut has_more = false;
        for task in &mut tasks {
            has_more |= self.send_readings(task, Lane::Live, recorder).await?;
        }
        if let Some(after) = estimates_after {
            has_more |= self.send_estimates(after, recorder).await?;
        }

        // The backlogs of all chains advance together, since a target's newest time may limit how old a point can be.
        let oldest_in_backlog = |task: &ChainTask| {
            self.chains.get(&task.progress.chain())?.points.waiting(Lane::Backlog).first().map(|point| point.at)
        };
        if let Some(task) =
            tasks.iter_mut().filter(|task| oldest_in_backlog(task).is_some()).min_by_key(|task| oldest_in_backlog(task))
        {
            has_more |= self.send_readings(task, Lane::Backlog, recorder).await?;
        }
        Ok(has_more)
    }

    /// The time of the earliest value that is next to be sent.
    pub(super) fn oldest(&self) -> Option<Wall> {
        let readings = self.chains.values().flat_map(|chain| [chain.points.oldest(), chain.files.oldest]);
        readings.chain([self.oldest_estimate]).flatten().min()
    }

    /// Whether anything waits, for the target or for a repair of what is stored here.
    pub(super) fn is_behind(&self) -> bool {
        self.oldest().is_some() || self.chains.values().any(|chain| chain.points.has_backlog())
    }

    /// Whether this is a resend. Refused points are then not assumed to be stored at the target.
    fn is_resend(&self) -> bool {
        self.times != ChainProgress::ALL_TIMES
    }

    async fn send_readings(
        &mut self,
        task: &mut ChainTask,
        lane: Lane,
        recorder: &mut dyn Recorder,
    ) -> Result<bool, Down> {
        let now = self.node.clock().now().wall;
        let is_resend = self.is_resend();
        let chain = self.chains.entry(task.progress.chain()).or_default();
        let recorded = task.progress.newest.unwrap_or(task.progress.incarnation.wall());
        let from = if is_resend { now } else { earlier(recorded, REPEAT_SPAN) };
        let maybe_sent = chain.maybe_sent.get_or_insert(from..now).clone();
        if task.is_done() || self.stop.is_cancelled() {
            return Ok(false);
        }

        let origin = Origin::of(&self.node, task.progress.chain().node).await.map_err(|error| error.to_string())?;
        let reader = Reader::new(&self.node, origin, task, &self.sensors, self.times.clone());
        let deliverer = match &mut self.sink {
            Sink::Points(deliverer) => deliverer,
            Sink::Files(_) if !task.has_blocks() => return Ok(false),
            Sink::Files(files) => {
                let tally = reader.write_file(&mut chain.files, task, files).await?;
                let has_more = tally.is_some();
                recorder.on_readings(&task.progress, tally.unwrap_or_default());
                return Ok(has_more);
            }
        };

        let before = task.progress.clone();
        if lane == Lane::Live {
            reader.fill(&mut chain.points, task, deliverer).await;
        }
        let points = chain.points.waiting(lane);
        let mut attempt = Attempt::new(points, maybe_sent);
        let result = deliverer.deliver(&mut attempt).await;

        let Attempt { done, mut tally, .. } = attempt;
        if tally.accepted > 0 {
            task.progress.newest = task.progress.newest.max(Some(points[done - 1].at.min(now)));
        }
        chain.points.on_sent(lane, done, &mut task.progress);
        tally.skip(chain.points.take_lost() as usize, DELETED);
        recorder.on_readings(&task.progress, tally);

        let has_advanced = done > 0 || task.progress != before;
        result.map(|()| has_advanced && (chain.points.has_backlog() || chain.points.oldest().is_some()))
    }

    async fn send_estimates(&mut self, after: Index, recorder: &mut dyn Recorder) -> Result<bool, Down> {
        if self.stop.is_cancelled() {
            return Ok(false);
        }

        let node = self.node.clone();
        let now = node.clock().now().mono;
        let is_resend = self.is_resend();
        let request = Request {
            after,
            times: self.times.clone(),
            for_file: matches!(self.sink, Sink::Files(_)),
            skips_bodies_until: recorder.skips_until(),
            skips_holes: is_resend || self.hole.is_some_and(|since| now.since(since) >= HOLE_MAX),
        };
        let batch = offload(async move { Batch::read(&node, &request) }).await.map_err(|error| error.to_string())?;
        self.hole = batch.has_hole.then(|| self.hole.unwrap_or(now));
        if let Some(last) = batch.lacks_bodies_until
            && batch.checkpoints.is_empty()
        {
            recorder.hand_over(after, last);
        }

        // Estimates are sent in order, so one that is out of order was sent before.
        let maybe_sent = if is_resend { Range::default() } else { ChainProgress::ALL_TIMES };
        let mut attempt = Attempt::new(&batch.points, maybe_sent);
        let result = match &mut self.sink {
            Sink::Points(deliverer) => deliverer.deliver(&mut attempt).await,
            Sink::Files(files) => files.put_estimates(batch.points.clone()).await.map(|()| {
                attempt.done = batch.points.len();
                attempt.tally.accepted = attempt.done;
            }),
        };

        let Attempt { done, mut tally, .. } = attempt;
        self.oldest_estimate = batch.points.get(done).map(|point| point.at);
        let sent = &batch.checkpoints[..batch.checkpoints.partition_point(|checkpoint| checkpoint.end <= done)];
        let why = "derived and calibrated values need the readings of their checkpoint (consensus.bodies_kept)";
        tally.skip(sent.iter().map(|checkpoint| checkpoint.lost).sum(), why);
        if let Some(last) = sent.last() {
            recorder.on_estimates(last.index, tally);
        }

        result.map(|()| batch.has_more || done < batch.points.len())
    }
}
