//! The task of one output: sends what [`Delivery`] plans, backs off while the target is down, and reports problems.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;

use crate::outputs::monitor::{Monitor, Problem};
use crate::outputs::output::{Down, Tally};
use crate::outputs::transfer::{Recorder, Target, Transfer};
use sensorctl_api::text::{duration, first_few};
use sensorctl_core::data::system::{ChainProgress, OutputSettings};
use sensorctl_core::services::delivery::{
    Delivery, PLAN_INTERVAL, Plan, Table, delayed_sites, differing_settings, idle_claims, missing_sites, unsent,
};
use sensorctl_runtime::backoff::Backoff;
use sensorctl_runtime::runner::{AskError, NodeHandle};
use sensorctl_values::id::{Channel, Index, NodeId};
use sensorctl_values::pattern::Pattern;
use sensorctl_values::time::{Mono, Wall};

/// The planning interval until the first progress is published. It is short, since a restart before then would start
/// over.
const FIRST_INTERVAL: Duration = Duration::from_millis(10);
/// Initial and maximum retry delay.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// A target that has failed is tested after this time without anything to send.
const TEST_INTERVAL: Duration = Duration::from_secs(15);
/// Interval between comparisons with other gateways, and the maximum gateways named in a message.
const COMPARE_INTERVAL: Duration = Duration::from_secs(15);
const NAMES_MAX: usize = 5;
/// Readings pile up during a round that takes longer than this.
const SLOW_ROUND: Duration = Duration::from_secs(10);
/// After a crash, the replicas of a gateway's history give its last readings back within this time. A target that needs order
/// would refuse them after newer ones.
const RETURN_DELAY: Duration = Duration::from_secs(8);
/// A backlog is reported if it lasts longer.
const BACKLOG_MAX: Duration = Duration::from_secs(600);

/// One configured output. Cheap to clone.
#[derive(Clone)]
pub(super) struct Sender {
    pub node: NodeHandle,
    pub target: Target,
    pub settings: OutputSettings,
    pub monitor: Monitor,
    pub stop: CancellationToken,
    channel: Channel,
    delivery: Arc<Mutex<Delivery>>,
}

/// The state of the task.
struct Task {
    sender: Sender,
    backoff: Backoff,
    /// When to test the target, unless a write succeeds before.
    next_test: Mono,
    next_comparison: Mono,
    behind_since: Option<Mono>,
    can_hand_over: bool,
    /// When this gateway first had readings to send.
    first_task: Option<Mono>,
    /// The sites' gateways whose readings wait for their next block, each with the time of the oldest.
    delayed: BTreeMap<NodeId, Wall>,
    /// The claimed gateways of which it sends no further readings.
    idle_claims: Vec<NodeId>,
}

impl Sender {
    pub(super) fn new(
        node: NodeHandle,
        target: Target,
        channel: Channel,
        settings: OutputSettings,
        monitor: Monitor,
        stop: CancellationToken,
    ) -> Self {
        let delivery = Arc::new(Mutex::new(Delivery::new(channel.clone(), settings.clone(), node.clock().now().mono)));
        Self { node, target, settings, monitor, stop, channel, delivery }
    }

    /// Sends until the output or the node stops. `configured` are the channels of all outputs of the gateway.
    pub(super) async fn run(self, configured: BTreeSet<Channel>) {
        let task = Task {
            sender: self,
            backoff: Backoff::new(RETRY_MIN, RETRY_MAX),
            next_test: Mono::ZERO,
            next_comparison: Mono::ZERO,
            behind_since: None,
            can_hand_over: false,
            first_task: None,
            delayed: BTreeMap::new(),
            idle_claims: Vec::new(),
        };
        // The only error is that the node has stopped.
        let _ = task.run(configured).await;
    }

    /// Publishes the final progress, after the task has ended.
    pub(super) async fn finish(&self) {
        self.delivery().stop();
        // A node that has stopped keeps the progress that was published last.
        let _ = self.plan().await;
    }

    pub(super) fn delivery(&self) -> MutexGuard<'_, Delivery> {
        self.delivery.lock()
    }

    async fn plan(&self) -> Result<Plan, AskError> {
        let sender = self.clone();
        let plan = self.node.inspect(move |node, now| sender.delivery().plan(node, now)).await?;
        for (channel, output_progress) in plan.publish.clone() {
            self.node.serving(channel, output_progress).await?;
        }
        Ok(plan)
    }
}

impl Task {
    async fn run(mut self, configured: BTreeSet<Channel>) -> Result<(), AskError> {
        let Sender { node, target, settings, stop, .. } = self.sender.clone();
        // A new destination of files gets the whole history.
        if matches!(target, Target::Points(_)) {
            let sender = self.sender.clone();
            node.inspect(move |node, _| sender.delivery().follow_name(node, &configured)).await?;
        }
        let sender = self.sender.clone();
        if let Some((at, why)) = node.inspect(move |node, _| sender.delivery().last_skip(node)).await? {
            self.sender.monitor.restore_skip(at, &why);
        }

        let mut transfer = Transfer::new(node, target, settings.sensors, ChainProgress::ALL_TIMES, stop.clone());
        let mut has_published = false;
        while !stop.is_cancelled() {
            let plan = self.sender.plan().await?;
            has_published |= !plan.publish.is_empty();
            if !has_published {
                tokio::time::sleep(FIRST_INTERVAL).await;
                continue;
            }

            self.compare_with_others(&plan.table).await?;
            if !self.send(&mut transfer, plan).await {
                stop.run_until_cancelled(self.idle()).await;
            }
        }
        Ok(())
    }

    /// Sends one round. Returns whether the next plan is due at once.
    async fn send(&mut self, transfer: &mut Transfer, mut plan: Plan) -> bool {
        let Sender { node, target, monitor, .. } = self.sender.clone();
        if let Target::Points(output) = &target
            && plan.table.acknowledges
        {
            output.expect_acks();
        }
        self.can_hand_over = !plan.table.is_stuck();

        let is_sender = plan.estimates_after.is_some() || !plan.chains.is_empty();
        let mut claims = self.sender.delivery().claims();
        claims.retain(|gateway| !self.idle_claims.contains(gateway));
        monitor.update(|status| {
            status.sends_estimates = plan.estimates_after.is_some();
            status.sends_readings_of = claims.iter().map(ToString::to_string).collect();
        });

        let began = self.now();
        if !plan.chains.is_empty()
            && began.since(*self.first_task.get_or_insert(began)) < RETURN_DELAY
            && matches!(&target, Target::Points(output) if output.needs_order())
        {
            plan.chains.clear();
        }

        let result = transfer.round(plan.chains, plan.estimates_after, self).await;
        if matches!(&target, Target::Points(output) if output.has_acked()) {
            self.sender.delivery().on_acknowledged();
        }

        // While the target is down, the lag of the last attempt stays.
        if is_sender || self.next_test == Mono::NEVER {
            let now = node.clock().now();
            let oldest = transfer.oldest().into_iter().chain(self.delayed.values().copied()).min();
            let lag_ms = oldest.map(|oldest| now.wall.millis_after(oldest).max(0).unsigned_abs());
            let elapsed = now.mono.since(began);
            let is_slow = elapsed > SLOW_ROUND;
            monitor.update(|status| status.lag_ms = lag_ms.max(is_slow.then_some(elapsed.as_millis() as u64)));
            self.track_backlog(result.is_ok() && (is_slow || transfer.is_behind()), now.mono);
        }

        result.unwrap_or_else(|down| {
            let again = self.now() + self.backoff.next_delay().max(down.retry_after.unwrap_or_default());
            self.on_down(&down, again);
            true
        })
    }

    /// Waits for the next plan. Tests a target that has not accepted anything, so that a wrong address is reported early.
    async fn idle(&mut self) {
        if self.next_test <= self.now() {
            match self.sender.target.test().await {
                Ok(()) => self.on_success(),
                Err(down) => self.on_down(&down, self.now() + down.retry_after.unwrap_or_default()),
            }
        }
        tokio::time::sleep(PLAN_INTERVAL).await;
    }

    fn now(&self) -> Mono {
        self.sender.node.clock().now().mono
    }

    fn on_success(&mut self) {
        self.next_test = Mono::NEVER;
        self.backoff.reset();
        self.sender.monitor.on_success();
    }

    fn on_down(&mut self, down: &Down, until: Mono) {
        self.next_test = until + TEST_INTERVAL;
        self.sender.delivery().on_down(until);
        self.sender.monitor.on_failure(&down.why);
    }

    fn track_backlog(&mut self, is_behind: bool, now: Mono) {
        self.behind_since = is_behind.then(|| self.behind_since.unwrap_or(now));
        match self.behind_since.map(|since| now.since(since)) {
            Some(time) if time >= BACKLOG_MAX => {
                let predicate = format!("has had a backlog for {}; `sensorctl outputs` shows its lag", duration(time));
                self.sender.monitor.report_now(Problem::Behind, &predicate);
            }
            _ => self.sender.monitor.clear(Problem::Behind),
        }
    }

    /// Reports gateways with other settings, and gateways whose readings nobody sends.
    async fn compare_with_others(&mut self, table: &Table) -> Result<(), AskError> {
        if self.now() < self.next_comparison {
            return Ok(());
        }
        self.next_comparison = self.now() + COMPARE_INTERVAL;
        self.track_delayed_sites(table).await?;
        self.track_missing_sites(table).await?;

        let Sender { node, channel, settings, monitor, .. } = self.sender.clone();
        let table = table.clone();
        let comparison = node.inspect(move |node, _| {
            if table.sender.as_ref() != Some(&node.params().node) {
                return (Vec::new(), Vec::new());
            }
            let wanted = if settings.sensors.is_empty() { None } else { Pattern::parse(&settings.sensors).ok() };
            let unsent = wanted.map(|wanted| unsent(node, &table, &wanted)).unwrap_or_default();
            (differing_settings(node, &channel, &settings), unsent)
        });
        let (differing, unsent) = comparison.await?;

        match list(differing.iter().map(|(node, setting)| format!("{node} ({setting})"))) {
            Some(names) => {
                let predicate = format!("has different settings on {names}; write the same on all gateways");
                monitor.report_now(Problem::Settings, &predicate);
            }
            None => monitor.clear(Problem::Settings),
        }

        match list(unsent.iter().map(ToString::to_string)) {
            Some(names) => {
                let predicate = format!("lacks the readings of {names}; write its [[outputs]] there, too");
                monitor.report(Problem::NoSender, &predicate);
            }
            None => monitor.clear(Problem::NoSender),
        }
        Ok(())
    }

    /// Notes whose readings this output does not send. That is no problem of the gateway, so `status` stays healthy.
    async fn track_missing_sites(&mut self, table: &Table) -> Result<(), AskError> {
        let Sender { node, settings, monitor, .. } = self.sender.clone();
        let wanted = if settings.sensors.is_empty() { None } else { Pattern::parse(&settings.sensors).ok() };
        let table = table.clone();
        let survey = node
            .inspect(move |node, _| (missing_sites(node, wanted.as_ref()), idle_claims(node, &table, wanted.as_ref())));
        let (missing, idle) = survey.await?;

        monitor.update(|status| status.missing_sites = missing.iter().map(ToString::to_string).collect());
        self.idle_claims = idle;
        Ok(())
    }

    /// Reports sites whose readings arrive at a gateway that does not send them.
    async fn track_delayed_sites(&mut self, table: &Table) -> Result<(), AskError> {
        let Sender { node, target, settings, monitor, .. } = self.sender.clone();
        // Files are made of whole blocks in any case.
        if settings.sensors.is_empty() || !matches!(target, Target::Points(_)) {
            return Ok(());
        }
        let Ok(wanted) = Pattern::parse(&settings.sensors) else { return Ok(()) };
        let table = table.clone();
        let sites = node.inspect(move |node, _| delayed_sites(node, &table, &wanted)).await?;

        let before = std::mem::take(&mut self.delayed);
        for site in sites {
            let oldest = match before.get(&site.gateway) {
                Some(oldest) => site.delivered.unwrap_or_default().max(*oldest),
                None => site.waiting,
            };
            self.delayed.insert(site.gateway, oldest);
        }

        match list(self.delayed.keys().map(ToString::to_string)) {
            Some(names) => {
                let predicate = format!(
                    "gets the readings of {names} only once an hour, since they arrive at a gateway that does not send \
                     there; write its [[outputs]] on all gateways of the hub"
                );
                monitor.report(Problem::DelayedSites, &predicate);
            }
            None => monitor.clear(Problem::DelayedSites),
        }
        Ok(())
    }

    fn count(&mut self, tally: &Tally) {
        if tally.accepted + tally.repeated > 0 {
            self.on_success();
        }
        if let Some(why) = &tally.why {
            self.sender.delivery().on_skipped(self.sender.node.clock().now().wall, why.clone());
        }
        self.sender.monitor.count(tally);
    }
}

impl Recorder for Task {
    fn skips_until(&self) -> Index {
        Index(if self.can_hand_over { 0 } else { u64::MAX })
    }

    fn hand_over(&mut self, after: Index, _last: Index) {
        self.sender.delivery().on_lacking(after);
    }

    fn on_readings(&mut self, progress: &ChainProgress, tally: Tally) {
        self.sender.delivery().on_progress(progress);
        self.sender.node.metrics().count_sent_readings("taken", tally.accepted);
        self.sender.node.metrics().count_sent_readings("refused", tally.skipped);
        self.count(&tally);
    }

    fn on_estimates(&mut self, index: Index, tally: Tally) {
        self.sender.delivery().on_taken(index);
        self.sender.node.metrics().count_sent_estimates("taken", tally.accepted);
        self.sender.node.metrics().count_sent_estimates("refused", tally.skipped);
        self.count(&tally);
    }
}

/// The first few names; `None` if there are none.
fn list(names: impl Iterator<Item = String>) -> Option<String> {
    Some(first_few(names, NAMES_MAX)).filter(|list| !list.is_empty())
}

#[cfg(test)]
mod tests;
