//! Sends a time span again, beside the regular delivery. A restart of the gateway ends it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::outputs::monitor::Monitor;
use crate::outputs::output::{Down, Tally};
use crate::outputs::run::Sender;
use crate::outputs::transfer::{Recorder, Target, Transfer};
use sensorctl_api::outputs::{CheckpointGap, OutputState, Resend, ResendRequest};
use sensorctl_core::data::system::ChainProgress;
use sensorctl_core::node::Node;
use sensorctl_core::services::delivery::{ChainTask, PLAN_INTERVAL};
use sensorctl_runtime::runner::AskError;
use sensorctl_runtime::task;
use sensorctl_values::id::{ChainId, Index, NodeId};
use sensorctl_values::time::Wall;

/// Why nothing is sent again.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ResendError {
    #[error("an MQTT broker gets only current values")]
    NoHistory,
    #[error("the output is failing or has a backlog; try again when `sensorctl outputs` shows it as ok, without lag")]
    NotReady,
    #[error("another time span is being sent; try again when it is done")]
    Busy,
}

/// Begins to send the readings that this gateway is the sender of, and the estimates if requested.
pub(super) fn start(sender: Sender, request: &ResendRequest) -> Result<Resend, ResendError> {
    let now = sender.node.clock().now().wall;
    let resend = sender.monitor.update(|status| {
        if status.resend.as_ref().is_some_and(|resend| !resend.done) {
            return Err(ResendError::Busy);
        }
        // A target that needs order would refuse the backlog after later readings.
        if status.state != OutputState::Ok || status.lag_ms.is_some() {
            return Err(ResendError::NotReady);
        }
        Ok(status.resend.insert(Resend { id: now.as_millis(), ..Resend::default() }).clone())
    })?;

    // A file of estimates that is written again could have fewer rows, since the ledger is pruned.
    let with_estimates = request.estimates && matches!(sender.target, Target::Points(_));
    let mut progress = Progress {
        monitor: sender.monitor.clone(),
        chains: BTreeMap::new(),
        with_readings: request.after.is_none(),
        estimates_after: with_estimates.then_some(Index(request.after.unwrap_or(0))),
        skips_until: Index(request.skip_until.unwrap_or(u64::MAX)),
    };
    let times = Wall::from_millis(request.from_ms).min(now)..Wall::from_millis(request.to_ms).min(now);

    task::spawn(async move {
        let Some(result) = sender.stop.run_until_cancelled(run(&sender, times, &mut progress)).await else { return };
        progress.update(|resend| {
            resend.done = true;
            resend.error = result.err().map(|error| error.to_string()).or(resend.error.take());
        });
    });
    Ok(resend)
}

/// Why a time span was not sent to its end.
#[derive(Debug, thiserror::Error)]
enum Interruption {
    #[error(transparent)]
    Node(#[from] AskError),
    #[error("{}", .0.why)]
    Target(Down),
}

async fn run(sender: &Sender, times: Range<Wall>, progress: &mut Progress) -> Result<(), Interruption> {
    let Sender { node, target, settings, stop, .. } = sender.clone();
    let mut owners = sender.delivery().claims();
    if !settings.sensors.is_empty() {
        owners.insert(node.params().node.clone());
    }

    let mut transfer = Transfer::new(node.clone(), target, settings.sensors, times, stop);
    loop {
        let known = progress.chains.clone();
        let owners = owners.clone();
        let tasks = if progress.with_readings {
            node.inspect(move |node, _| chain_tasks(node, &owners, known)).await?
        } else {
            Vec::new()
        };

        let has_more = transfer.round(tasks, progress.estimates_after, progress).await.map_err(Interruption::Target)?;
        if has_more {
            continue;
        }
        if !transfer.is_behind() {
            return Ok(());
        }
        tokio::time::sleep(PLAN_INTERVAL).await;
    }
}

/// The tasks that resend the chains of `owners`, each from its `known` progress.
fn chain_tasks(node: &Node, owners: &BTreeSet<NodeId>, mut known: BTreeMap<ChainId, ChainProgress>) -> Vec<ChainTask> {
    let Some(history) = node.history() else { return Vec::new() };

    // Include the chains of offline gateways, since no sender may have claimed them yet.
    let chains = history
        .held_chains()
        .into_iter()
        .filter(|chain| owners.contains(&chain.node) || history.members().all(|member| *member != chain.node));
    chains.map(|chain| ChainTask::again(history, chain, known.remove(chain))).collect()
}

struct Progress {
    monitor: Monitor,
    chains: BTreeMap<ChainId, ChainProgress>,
    with_readings: bool,
    estimates_after: Option<Index>,
    skips_until: Index,
}

impl Progress {
    fn update(&self, change: impl FnOnce(&mut Resend)) {
        self.monitor.update(|status| change(status.resend.get_or_insert_default()));
    }

    fn count(&self, tally: Tally) {
        self.update(|resend| {
            resend.sent += (tally.accepted + tally.repeated) as u64;
            resend.skipped += tally.skipped as u64;
            resend.error = tally.why.or(resend.error.take());
        });
    }
}

impl Recorder for Progress {
    fn skips_until(&self) -> Index {
        self.skips_until
    }

    fn hand_over(&mut self, after: Index, last: Index) {
        self.estimates_after = None;
        self.update(|resend| resend.gap = Some(CheckpointGap { after: after.get(), last: last.get() }));
    }

    fn on_readings(&mut self, progress: &ChainProgress, tally: Tally) {
        // Without a newest time, a target that needs order gets everything in order.
        self.chains.insert(progress.chain(), ChainProgress { newest: None, ..progress.clone() });
        self.count(tally);
    }

    fn on_estimates(&mut self, index: Index, tally: Tally) {
        self.estimates_after = Some(index);
        self.count(tally);
    }
}
