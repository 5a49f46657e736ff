//! Tells a database all estimates that were committed, and readings, whatever fails in between.
//!
//! The ledger and the history keep them, so nothing has to be put aside while the target is away. What the target has taken is told
//! to the other gateways, and the next one goes on from there.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};
use tracing::{info, warn};

use crate::outputs::deliver::{Delivered, deliver};
pub use crate::outputs::deliver::{Output, Sent};
use crate::outputs::estimates::{Batch, taken_at};
use crate::outputs::points::PointKind;
use crate::outputs::readings::{Readings, tasks, unsent};
use crate::outputs::serving::{Table, channel, is_due};
use crate::status::troubles::Troubles;
use crate::text::duration;
use sensorctl_core::id::{Channel, ClusterId, GroupId, Index, Voter};
use sensorctl_core::node::Node;
use sensorctl_core::system::{ChainProgress, Serving};
use sensorctl_core::time::{Mono, Now};
use sensorctl_runtime::backoff::Backoff;
use sensorctl_runtime::runner::{AskError, NodeHandle};
use sensorctl_runtime::storage::ReadError;
use sensorctl_runtime::task;

/// Time between two looks at what is new.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// First wait before a target is tried again, and the longest.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// Whoever is to send begins after this time: the one before may still be sending.
const HANDOVER_DELAY: Duration = Duration::from_secs(2);
/// A gateway that starts hears within this time what the others have sent, or is alone.
const ALONE_AFTER: Duration = Duration::from_secs(10);
/// Time between two looks for gateways whose readings nobody sends, and how many of them are named.
const COUNTED_EVERY: Duration = Duration::from_secs(30);
const NAMED: usize = 5;
/// A gateway that was away fetches what it has missed. For what nobody holds any more it waits no longer than this.
const HOLE_MAX: Duration = Duration::from_secs(300);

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
    let group = GroupId::Region(node.params().region.clone());
    let started = node.clock().now().mono;
    let mut sending = Sending {
        output,
        readings,
        name,
        node,
        troubles,
        channel,
        group,
        started,
        counted: started,
        is_heard: false,
        reach: Reach::Unknown,
        backoff: Backoff::new(RETRY_MIN, RETRY_MAX),
        told: None,
        taken: None,
        passed: BTreeMap::new(),
        chosen: None,
        hole: None,
    };
    let mut looks = interval(LOOK_INTERVAL);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        match sending.look().await {
            Ok(()) => {}
            Err(OutputError::Node(_)) => return,
            Err(OutputError::Store(error)) => warn!(target = sending.name, err = %error, "estimates cannot be read"),
        }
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

/// Whether the target answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reach {
    Unknown,
    Yes,
    /// It is tried again at this time, and the next wait is this long.
    No(Mono),
}

struct Sending<O> {
    output: O,
    /// What sends single sensors, if some are wanted.
    readings: Option<Readings>,
    name: String,
    node: NodeHandle,
    troubles: Troubles,
    channel: Channel,
    group: GroupId,
    started: Mono,
    /// When it was looked last for readings that nobody sends.
    counted: Mono,
    /// Whether the other gateways' progress has arrived.
    is_heard: bool,
    reach: Reach,
    backoff: Backoff,
    /// The progress that was published last, and when.
    told: Option<(Serving, Mono)>,
    /// What the target has taken from this gateway.
    taken: Option<Index>,
    /// How far the target has the chains that this gateway has sent.
    passed: BTreeMap<Voter, ChainProgress>,
    /// Since when this gateway is to send.
    chosen: Option<Mono>,
    /// Since when checkpoints are missing that should be here.
    hole: Option<Mono>,
}

impl<O: Output> Sending<O> {
    async fn look(&mut self) -> Result<(), OutputError> {
        let (channel, is_heard) = (self.channel.clone(), self.is_heard);
        let look = move |node: &Node, now: Now| {
            let is_heard = is_heard || node.view(now).converged.is_some();
            (Table::of(node, &channel), node.cluster(), is_heard, now.mono)
        };
        let (mut table, cluster, is_heard, now) = self.node.inspect(look).await?;
        if !self.is_heard {
            if !is_heard && now.since(self.started) < ALONE_AFTER {
                return Ok(());
            }
            self.is_heard = true;
            let own = std::mem::take(&mut table.own);
            self.passed = own.into_iter().map(|passed| (passed.chain(), passed)).collect();
        }
        if self.reach != Reach::Yes {
            self.try_target(&table, now).await?;
        }
        self.publish_progress(&table, cluster, now).await?;
        self.send_estimates(&table, now).await?;
        self.look_for_unsent(&table, now).await?;
        self.send_readings(table).await
    }

    /// Names the gateways whose readings nobody sends, now and then.
    async fn look_for_unsent(&mut self, table: &Table, now: Mono) -> Result<(), OutputError> {
        let Some(readings) = &self.readings else { return Ok(()) };
        if now.since(self.counted) < COUNTED_EVERY {
            return Ok(());
        }
        self.counted = now;
        let trouble = format!("readings for {}", self.name);
        let (mine, wanted) = (table.sender.as_ref() == Some(&self.node.params().node), readings.wanted.clone());
        let table = table.clone();
        let unsent = self.node.inspect(move |node, _| if mine { unsent(node, &table, &wanted) } else { Vec::new() });
        let unsent = unsent.await?;
        if unsent.is_empty() {
            self.troubles.end(&trouble);
            return Ok(());
        }
        let named = unsent.iter().take(NAMED).map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let more = if unsent.len() > NAMED { format!(" and {} more", unsent.len() - NAMED) } else { String::new() };
        let why = format!("{} lacks the readings of {named}{more}; write its [[outputs]] there, too", self.name);
        self.troubles.set(&trouble, why, now);
        Ok(())
    }

    async fn send_estimates(&mut self, table: &Table, now: Mono) -> Result<(), OutputError> {
        let is_mine =
            !O::HAS_BLOCKS && self.reach == Reach::Yes && table.sender.as_ref() == Some(&self.node.params().node);
        if !is_mine {
            self.chosen = None;
            return Ok(());
        }
        let position = table.position().max(self.taken);
        match (self.chosen, position) {
            (None, _) => {
                info!(target = self.name, "this gateway tells the database what the cluster knows");
                self.chosen = Some(now);
            }
            (Some(since), Some(position)) if now.since(since) >= HANDOVER_DELAY => self.send_after(position).await?,
            _ => {}
        }
        Ok(())
    }

    /// Asks a target that did not answer whether it does now.
    async fn try_target(&mut self, table: &Table, now: Mono) -> Result<(), OutputError> {
        if matches!(self.reach, Reach::No(again) if now < again) {
            return Ok(());
        }
        match self.output.send(&[]).await {
            Sent::Later(why) => self.fail(table.position(), &why)?,
            Sent::Taken | Sent::Refused(_) | Sent::TooOld(_) => {
                self.reach = Reach::Yes;
                self.backoff.reset();
                self.troubles.end(&self.name);
            }
        }
        Ok(())
    }

    /// The target does not answer. The next gateway may reach it.
    fn fail(&mut self, position: Option<Index>, why: &str) -> Result<(), OutputError> {
        let now = self.node.clock().now();
        if !matches!(self.reach, Reach::No(..)) {
            warn!(target = self.name, err = %why, "the database takes nothing; it is tried again and again");
        }
        self.reach = Reach::No(now.mono + self.backoff.next_delay());
        let since = match position.max(self.taken) {
            Some(position) => taken_at(self.node.storage(), &self.group, position)?,
            None => None,
        };
        let waiting = since.map(|since| Duration::from_millis(now.wall.millis_after(since).max(0).unsigned_abs()));
        let waiting = waiting.map(|time| format!("; the estimates of {} wait", duration(time))).unwrap_or_default();
        self.troubles.begin(&self.name, &format!("{why}{waiting}"), now.mono);
        Ok(())
    }

    /// Tells the other gateways what has changed, and now and then all again, since entries expire.
    async fn publish_progress(
        &mut self,
        table: &Table,
        cluster: Option<ClusterId>,
        now: Mono,
    ) -> Result<(), OutputError> {
        let newest = || self.node.storage().newest(&self.group);
        let began = match table.began {
            Some(began) => began,
            None => newest()?.map_or(Index(0), |newest| newest.index),
        };
        let readings = self.passed.values().cloned().collect();
        let (reaches, taken) = (self.reach == Reach::Yes, table.taken.max(self.taken));
        let serving = Serving { reaches, cluster, began, taken, readings };
        let sends = self.chosen.is_some();
        let is_due = |(told, at): &(Serving, Mono)| is_due(told, &serving, sends, now.since(*at));
        if self.told.as_ref().is_none_or(is_due) {
            self.told = Some((serving.clone(), now));
            self.node.serving(self.channel.clone(), serving).await?;
        }
        Ok(())
    }

    /// Sends all that was committed after a checkpoint.
    async fn send_after(&mut self, mut position: Index) -> Result<(), OutputError> {
        loop {
            let (storage, group) = (self.node.storage().clone(), self.group.clone());
            let cluster = self.node.params().cluster.clone();
            let now = self.node.clock().now();
            let may_skip = self.hole.is_some_and(|since| now.mono.since(since) >= HOLE_MAX);
            let read = move || Batch::read(&storage, &group, &cluster, position, now, may_skip);
            let batch = task::spawn_blocking(read).await.expect("reading does not panic")?;
            self.hole = batch.has_hole.then(|| self.hole.unwrap_or(now.mono));
            let Some(last) = batch.last else { return Ok(()) };
            let delivered = match deliver(&self.output, &batch.points).await {
                Ok(delivered) => delivered,
                Err(why) => return self.fail(Some(position), &why),
            };
            count(&self.node, &self.name, PointKind::Estimate, delivered);
            position = last;
            self.taken = Some(last);
        }
    }

    /// Sends the readings that are this gateway's to send.
    async fn send_readings(&mut self, mut table: Table) -> Result<(), OutputError> {
        if self.reach != Reach::Yes || self.readings.is_none() {
            return Ok(());
        }
        table.join(self.passed.values().cloned());
        let position = table.position();
        let tasks = self.node.inspect(move |node, _| tasks(node, &table)).await?;
        let (Some(readings), passed) = (&self.readings, &mut self.passed) else { return Ok(()) };
        let mut outcome = Ok(());
        for task in tasks {
            // Where a chain began is where the next look goes on.
            passed.insert(task.passed.chain(), task.passed.clone());
            let on_passed = |now: &ChainProgress, delivered| {
                passed.insert(now.chain(), now.clone());
                count(&self.node, &self.name, PointKind::Reading, delivered);
            };
            outcome = readings.send(&self.output, task, on_passed).await;
            if outcome.is_err() {
                break;
            }
        }
        outcome.or_else(|why| self.fail(position, &why))
    }
}

/// Counts what became of points, and says what the target will lack.
fn count(node: &NodeHandle, name: &str, what: PointKind, delivered: Delivered) {
    let metrics = node.metrics();
    for (outcome, count) in [("taken", delivered.taken), ("refused", delivered.refused)] {
        match what {
            PointKind::Estimate => metrics.count_told_estimates(outcome, count),
            PointKind::Reading => metrics.count_told_readings(outcome, count),
        }
    }
    if let Some(why) = delivered.why {
        warn!(target = name, count = delivered.refused, err = %why, "the database refuses some, and lacks them from now on");
    }
}

#[cfg(test)]
mod tests;
