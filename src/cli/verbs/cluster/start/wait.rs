//! Waiting until a new cluster is healthy.

use std::path::Path;
use std::time::Duration;

use crate::client::home::LocalCluster;
use crate::error::CliError;
use crate::poll::until_every;
use crate::print::progress::{Progress, bar};
use crate::verbs::status;
use sensorctl_shell::api::model::Status;

/// How long a cluster may take to become healthy, and how much longer for each gateway.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const START_TIMEOUT_PER_GATEWAY: Duration = Duration::from_millis(200);
/// How long a gateway that runs waits for a healthy fleet before it reports what is wrong.
const FLEET_WAIT: Duration = Duration::from_secs(10);
/// Poll interval, and its increment per gateway.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const POLL_PER_GATEWAY: Duration = Duration::from_millis(1);

/// Waits for a leader, a first checkpoint, all gateways and a healthy status, showing progress. `ended` returns the
/// reason if a gateway has exited.
///
/// # Errors
/// If a gateway has ended, or the cluster is not healthy in time.
pub(super) async fn healthy(
    cluster: &LocalCluster,
    mut ended: impl FnMut() -> Option<String>,
) -> Result<Status, CliError> {
    let gateways = cluster.nodes.len() as u32;
    let all = u64::from(gateways);
    let progress = Progress::new();
    let client = cluster.client(&cluster.nodes);
    let mut wrong = "no gateway answers yet".to_owned();
    let attempt = async || {
        if let Some(why) = ended() {
            return Some(Err(CliError::failed(why)));
        }
        let Ok(status) = status::ask(&client).await else {
            progress.show(&format!("{} starting gateways", bar(0, 1)));
            return None;
        };
        let alive = alive_in(&status);
        let committed = status.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.index >= 1);
        let stage = match (&status.leader, committed) {
            (None, _) => format!("{alive} of {all} gateways up, electing a leader"),
            (Some(leader), false) => format!("{leader} leads, writing the first checkpoint"),
            (Some(_), true) => "waiting until the cluster is healthy".to_owned(),
        };
        let done = alive + u64::from(status.leader.is_some()) + u64::from(committed);
        progress.show(&format!("{} {stage}", bar(done, all + 2)));
        wrong = status.reasons.join("; ");
        // More gateways may run on other machines.
        (status.healthy && committed && alive >= all).then_some(Ok(status))
    };
    let timeout = START_TIMEOUT + START_TIMEOUT_PER_GATEWAY * gateways;
    let outcome = until_every(POLL_INTERVAL + POLL_PER_GATEWAY * gateways, timeout, attempt).await;
    progress.clear();
    outcome.unwrap_or_else(|| {
        let logs = cluster.nodes[0].dir.parent().unwrap_or(Path::new("."));
        let why = format!("cluster {} is still not healthy after {} s: {wrong}", cluster.name, timeout.as_secs());
        Err(CliError::unreachable(why).hint(format!("logs are in {}", logs.display())))
    })
}

/// Waits until a gateway of this machine answers, then waits briefly for the rest of its fleet.
///
/// # Errors
/// If a gateway has ended, or none answers in time.
pub(super) async fn running(
    cluster: &LocalCluster,
    mut ended: impl FnMut() -> Option<String>,
) -> Result<Status, CliError> {
    let client = cluster.client(&cluster.nodes);
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let began = ticks.tick().await;
    loop {
        let waited = ticks.tick().await - began;
        if let Some(why) = ended() {
            return Err(CliError::failed(why));
        }
        match status::ask(&client).await {
            Ok(status) if status.healthy || waited >= FLEET_WAIT => return Ok(status),
            Err(error) if waited >= START_TIMEOUT => return Err(error),
            _ => {}
        }
    }
}

/// Number of live gateways. For other regions a gateway may know only the count that their leader reports.
fn alive_in(status: &Status) -> u64 {
    let agreed = |id: &str| status.regions.iter().any(|region| region.id == id);
    let others = status.nodes.iter().filter(|node| node.is_alive() && !agreed(&node.region)).count() as u64;
    status.regions.iter().map(|region| region.alive).sum::<u64>() + others
}
