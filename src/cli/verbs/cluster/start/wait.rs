//! Waiting until a cluster that starts is healthy, or has lasting trouble.

use std::path::Path;
use std::time::Duration;

use tokio::time::Instant;

use crate::client::home::LocalCluster;
use crate::error::CliError;
use crate::local::partition;
use crate::poll::until_every;
use crate::print::progress::{Progress, bar};
use crate::verbs::status;
use sensorctl_api::endpoints;
use sensorctl_api::model::Status;
use sensorctl_api::problem::{Code, Problem};

/// How long a cluster may take to become healthy, and how much longer for each gateway.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const START_TIMEOUT_PER_GATEWAY: Duration = Duration::from_millis(200);
/// How long to wait on trouble that is no part of a start: a failing source, or a fleet whose other machines are down.
const TROUBLE_WAIT: Duration = Duration::from_secs(10);
/// How long a gateway may take to answer one poll.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Poll interval, and its increment per gateway. Each poll asks all gateways, which need the processor for their start.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const POLL_PER_GATEWAY: Duration = Duration::from_millis(1);

/// Waits for a leader, a first checkpoint, all gateways and a healthy status, showing progress. Returns the last status,
/// healthy or not. `ended` returns the reason if a gateway has exited.
///
/// # Errors
/// If a gateway has ended, or none answers in time.
pub(super) async fn settled(
    cluster: &LocalCluster,
    mut ended: impl FnMut() -> Option<String>,
) -> Result<Status, CliError> {
    let gateways = cluster.nodes.len() as u32;
    let all = u64::from(gateways);
    let progress = Progress::new();
    let client = cluster.client(&cluster.nodes);
    let is_part_of_fleet = cluster.is_part_of_fleet();
    let mut last = None;
    let mut started_at = None;

    let attempt = async || {
        if let Some(why) = ended() {
            return Some(Err(CliError::failed(why)));
        }
        let Ok(mut status) = status::ask(&client).await else {
            progress.show(&format!("{} starting gateways", bar(0, 1)));
            return None;
        };

        // No wait ends a partition, and the other reasons follow from it or from the start.
        if partition::named_in(&status).is_some() {
            status.edit_problems(|problems| problems.truncate(1));
            let is_overdue = started_at.get_or_insert_with(Instant::now).elapsed() >= TROUBLE_WAIT;
            return (is_overdue || all_answer(cluster).await).then_some(Ok(status));
        }

        let alive = alive_in(&status);
        let committed = status.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.index >= 1);
        let stage = match (&status.leader, committed) {
            (None, _) => format!("{alive} of {all} gateways up, electing a leader"),
            (Some(leader), false) => format!("{leader} leads, writing the first checkpoint"),
            (Some(_), true) => "waiting until the cluster is healthy".to_owned(),
        };
        let done = alive + u64::from(status.leader.is_some()) + u64::from(committed);
        progress.show(&format!("{} {stage}", bar(done, all + 2)));

        // More gateways may run on other machines.
        let is_formed = committed && alive >= all;
        if status.healthy && is_formed {
            return Some(Ok(status));
        }
        if status.healthy {
            let problem = Problem::new(Code::Starting, &cluster.name, format!("{alive} of {all} gateways are up"));
            status.edit_problems(|problems| problems.push(problem));
        }

        // Reasons that the gateways report about themselves, such as a failing source, are no part of the start.
        let own_reasons: usize = status.nodes.iter().map(|node| node.own.reasons.len()).sum();
        let has_only_own_reasons = is_formed && status.reasons.len() <= own_reasons;
        let has_started = is_part_of_fleet || has_only_own_reasons;
        if has_started && started_at.get_or_insert_with(Instant::now).elapsed() >= TROUBLE_WAIT {
            return Some(Ok(status));
        }
        last = Some(status);
        None
    };

    let timeout = START_TIMEOUT + START_TIMEOUT_PER_GATEWAY * gateways;
    let outcome = until_every(POLL_INTERVAL + POLL_PER_GATEWAY * gateways, timeout, attempt).await;
    progress.clear();

    outcome.or(last.map(Ok)).unwrap_or_else(|| {
        let logs = cluster.nodes[0].dir.parent().unwrap_or(Path::new("."));
        let why = format!("no gateway of cluster {} answers after {} s", cluster.name, timeout.as_secs());
        Err(CliError::unreachable(why).hint(format!("logs are in {}", logs.display())))
    })
}

async fn all_answer(cluster: &LocalCluster) -> bool {
    let client = cluster.client(&cluster.nodes);
    let call = endpoints::NODE;
    let answers = cluster.nodes.iter().map(|node| client.get_from(&node.api, &call, ANSWER_TIMEOUT));
    futures_util::future::try_join_all(answers).await.is_ok()
}

/// Number of live gateways. For other regions a gateway may know only the count that their leader reports.
fn alive_in(status: &Status) -> u64 {
    let is_listed = |id: &str| status.regions.iter().any(|region| region.id == id);
    let others = status.nodes.iter().filter(|node| node.is_alive() && !is_listed(&node.region)).count() as u64;
    status.regions.iter().map(|region| region.alive).sum::<u64>() + others
}
