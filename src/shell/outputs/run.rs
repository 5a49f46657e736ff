//! Sends to one target what [`Delivery`] plans, backs off while the target is down, and says how it is doing.
//!
//! Only a real write shows that a target is well. An empty one at the start can only show that it is not.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tracing::warn;

use crate::outputs::deliver::{Delivered, Deliverer, Down, Output, Sent};
use crate::outputs::estimates::{Batch, taken_at};
use crate::outputs::points::PointKind;
use crate::outputs::readings::Readings;
use crate::status::troubles::Troubles;
use crate::text::duration;
use sensorctl_core::delivery::{ChainTask, Delivery, PLAN_INTERVAL, Table, channel, unsent};
use sensorctl_core::id::{Channel, GroupId, Index};
use sensorctl_core::system::ChainProgress;
use sensorctl_core::time::Mono;
use sensorctl_runtime::backoff::Backoff;
use sensorctl_runtime::runner::{AskError, NodeHandle};
use sensorctl_runtime::storage::ReadError;
use sensorctl_runtime::task;

/// Time between two plans until the first progress is published: a restart before that would begin anew.
const FIRST_INTERVAL: Duration = Duration::from_millis(10);
/// First wait before a target is tried again, and the longest.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// A failed write is forgotten if there has been nothing to send for this long: another gateway has sent it.
const FAILURE_FORGOTTEN: Duration = Duration::from_secs(300);
/// Time between two looks for gateways whose readings nobody sends, and how many of them are named.
const COUNTED_EVERY: Duration = Duration::from_secs(30);
const NAMED: usize = 5;
/// A gateway that was away fetches what it has missed. For what nobody holds any more it waits no longer than this.
const HOLE_MAX: Duration = Duration::from_secs(300);
/// Skipped points are shown for this long after the last one.
const SKIPPED_SHOWN: Duration = Duration::from_secs(3600);

/// Sends for as long as the gateway runs. `target` is the same text on all gateways that speak to the same one, and `name` is
/// what people call it.
pub async fn run<O: Output>(
    output: O,
    readings: Option<Readings>,
    name: String,
    target: String,
    node: NodeHandle,
    troubles: Troubles,
) {
    let channel = channel(&node.params().region, &target);
    let now = node.clock().now().mono;
    let progress = Progress {
        delivery: Arc::new(Mutex::new(Delivery::new(channel.clone(), readings.is_some(), now))),
        group: GroupId::Region(node.params().region.clone()),
        health: TargetHealth::Unknown(now),
        backoff: Backoff::new(RETRY_MIN, RETRY_MAX),
        skipped: 0,
        name,
        node,
        troubles,
    };
    let to = Deliverer::new(output);
    let mut sending = Sending { to, readings, progress, channel, has_published: false, counted: now, hole: None };
    loop {
        match sending.turn().await {
            Ok(()) => {}
            Err(OutputError::Node(_)) => return,
            Err(OutputError::Store(error)) => {
                warn!(target = sending.progress.name, err = %error, "estimates cannot be read")
            }
        }
        tokio::time::sleep(if sending.has_published { PLAN_INTERVAL } else { FIRST_INTERVAL }).await;
    }
}

/// Why nothing can be sent.
#[derive(Debug, thiserror::Error)]
enum OutputError {
    #[error(transparent)]
    Node(#[from] AskError),
    #[error(transparent)]
    Store(#[from] ReadError),
}

/// What is known of a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TargetHealth {
    /// Nothing was written yet. It is asked at this time whether it is there.
    Unknown(Mono),
    Well,
    /// The last write has failed, and the next may follow from this time on.
    Down(Mono),
}

struct Sending<O> {
    to: Deliverer<O>,
    /// What sends single sensors, if some are wanted.
    readings: Option<Readings>,
    progress: Progress,
    channel: Channel,
    has_published: bool,
    /// When it was looked last for readings that nobody sends.
    counted: Mono,
    /// Since when checkpoints are missing that should be here.
    hole: Option<Mono>,
}

/// Takes note of what has come of writes.
struct Progress {
    delivery: Arc<Mutex<Delivery>>,
    name: String,
    node: NodeHandle,
    group: GroupId,
    troubles: Troubles,
    health: TargetHealth,
    backoff: Backoff,
    /// Points that the target has refused since the start.
    skipped: usize,
}

impl<O: Output> Sending<O> {
    async fn turn(&mut self) -> Result<(), OutputError> {
        let (node, delivery) = (self.progress.node.clone(), self.progress.delivery.clone());
        let plan = node.inspect(move |node, now| delivery.lock().expect("no holder panics").plan(node, now)).await?;
        if let Some(serving) = plan.publish {
            node.serving(self.channel.clone(), serving).await?;
            self.has_published = true;
        }
        if !self.has_published {
            return Ok(());
        }
        self.to.output.acknowledges(plan.table.acknowledges);
        self.look_for_unsent(&plan.table).await?;
        let mut outcome = match plan.estimates_after.filter(|_| !O::HAS_BLOCKS) {
            Some(position) => self.send_estimates(position).await?,
            None => Ok(()),
        };
        if outcome.is_ok() {
            outcome = self.send_readings(plan.chains).await;
        }
        if self.to.output.acknowledges(false) {
            self.progress.delivery().on_acknowledged();
        }
        match outcome {
            Ok(()) => self.probe().await,
            Err(down) => self.progress.on_down(plan.table.position(), down)?,
        }
        Ok(())
    }

    /// Asks a target to which nothing was written yet whether it is there, so that a wrong address is shown early.
    async fn probe(&mut self) {
        let progress = &mut self.progress;
        match progress.health {
            TargetHealth::Unknown(due) if due <= progress.now() => match self.to.output.send(&[]).await {
                Sent::Later(Down { why, retry_after }) => {
                    if !progress.troubles.has(&progress.name) {
                        warn!(target = progress.name, err = %why, "the database cannot be reached");
                    }
                    progress.troubles.begin(&progress.name, &why, progress.now());
                    let again = progress.now() + retry_after.unwrap_or_default().max(RETRY_MAX / 3);
                    if retry_after.is_some() {
                        progress.delivery().on_down(progress.now() + retry_after.unwrap_or_default());
                    }
                    progress.health = TargetHealth::Unknown(again);
                }
                _ => progress.on_well(),
            },
            TargetHealth::Down(since) if progress.now().since(since) >= FAILURE_FORGOTTEN => {
                progress.health = TargetHealth::Unknown(progress.now());
            }
            TargetHealth::Unknown(_) | TargetHealth::Well | TargetHealth::Down(_) => {}
        }
    }

    /// Names the gateways whose readings nobody sends, now and then.
    async fn look_for_unsent(&mut self, table: &Table) -> Result<(), OutputError> {
        let (Progress { name, node, troubles, .. }, now) = (&self.progress, self.progress.now());
        let Some(readings) = self.readings.as_ref().filter(|_| now.since(self.counted) >= COUNTED_EVERY) else {
            return Ok(());
        };
        self.counted = now;
        let trouble = format!("readings for {name}");
        let (mine, wanted) = (table.sender.as_ref() == Some(&node.params().node), readings.wanted.clone());
        let table = table.clone();
        let unsent = node.inspect(move |node, _| if mine { unsent(node, &table, &wanted) } else { Vec::new() }).await?;
        if unsent.is_empty() {
            troubles.end(&trouble);
            return Ok(());
        }
        let named = unsent.iter().take(NAMED).map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let more = if unsent.len() > NAMED { format!(" and {} more", unsent.len() - NAMED) } else { String::new() };
        let why = format!("{name} lacks the readings of {named}{more}; write its [[outputs]] there, too");
        troubles.set(&trouble, why, now);
        Ok(())
    }

    /// Sends all that was committed after a checkpoint.
    async fn send_estimates(&mut self, mut position: Index) -> Result<Result<(), Down>, OutputError> {
        loop {
            let Progress { node, group, .. } = &self.progress;
            let (storage, group, cluster) = (node.storage().clone(), group.clone(), node.params().cluster.clone());
            let now = node.clock().now();
            let may_skip = self.hole.is_some_and(|since| now.mono.since(since) >= HOLE_MAX);
            let read = move || Batch::read(&storage, &group, &cluster, position, now, may_skip);
            let batch = task::spawn_blocking(read).await.expect("reading does not panic")?;
            self.hole = batch.has_hole.then(|| self.hole.unwrap_or(now.mono));
            let Some(last) = batch.last else { return Ok(Ok(())) };
            match self.to.deliver(&batch.points).await {
                Ok(delivered) => self.progress.count(PointKind::Estimate, delivered),
                Err(down) => return Ok(Err(down)),
            }
            self.progress.delivery().on_taken(last);
            position = last;
        }
    }

    async fn send_readings(&mut self, chains: Vec<ChainTask>) -> Result<(), Down> {
        let Some(readings) = &self.readings else { return Ok(()) };
        for task in chains {
            let on_passed = |passed: &ChainProgress, delivered| {
                self.progress.delivery().on_passed(passed);
                self.progress.count(PointKind::Reading, delivered);
            };
            readings.send(&mut self.to, task, on_passed).await?;
        }
        Ok(())
    }
}

impl Progress {
    fn now(&self) -> Mono {
        self.node.clock().now().mono
    }

    fn delivery(&self) -> MutexGuard<'_, Delivery> {
        self.delivery.lock().expect("no holder panics")
    }

    fn on_well(&mut self) {
        self.health = TargetHealth::Well;
        self.backoff.reset();
        self.troubles.end(&self.name);
    }

    /// A write has failed. The target has the estimates up to `position`.
    fn on_down(&mut self, position: Option<Index>, Down { why, retry_after }: Down) -> Result<(), OutputError> {
        let now = self.node.clock().now();
        if !matches!(self.health, TargetHealth::Down(_)) {
            warn!(target = self.name, err = %why, "the database takes nothing; it is tried again and again");
        }
        let again = now.mono + self.backoff.next_delay().max(retry_after.unwrap_or_default());
        self.health = TargetHealth::Down(again);
        self.delivery().on_down(again);
        let since =
            position.map(|position| taken_at(self.node.storage(), &self.group, position)).transpose()?.flatten();
        let waiting = since.map(|since| Duration::from_millis(now.wall.millis_after(since).max(0).unsigned_abs()));
        let waiting = waiting.map(|time| format!("; the estimates of {} wait", duration(time))).unwrap_or_default();
        self.troubles.begin(&self.name, &format!("{why}{waiting}"), now.mono);
        Ok(())
    }

    /// Counts what became of points, and shows what the target will lack.
    fn count(&mut self, what: PointKind, Delivered { taken, refused, why }: Delivered) {
        for (outcome, count) in [("taken", taken), ("refused", refused)] {
            match what {
                PointKind::Estimate => self.node.metrics().count_told_estimates(outcome, count),
                PointKind::Reading => self.node.metrics().count_told_readings(outcome, count),
            }
        }
        if taken > 0 {
            self.on_well();
        }
        let Some(why) = why else { return };
        warn!(target = self.name, count = refused, err = %why, "values are skipped, and the database lacks them");
        self.skipped += refused;
        let (name, skipped) = (&self.name, self.skipped);
        let sentence =
            format!("{name} lacks {skipped} of the values for it, which were skipped; the last because {why}");
        self.troubles.show_until(&format!("skipped for {name}"), sentence, self.now() + SKIPPED_SHOWN);
    }
}

#[cfg(test)]
mod tests;
