//! Readings that were only on lost disks, and that answers therefore name as missing.

use std::ops::Range;
use std::time::Duration;

use crate::history::local::HistoryRequest;
use crate::http::error::Failure;
use crate::http::state::Api;
use sensorctl_api::gap::Gap;
use sensorctl_core::data::roster::HistoryLoss;
use sensorctl_core::interface::event::Command;
use sensorctl_core::interface::keeping::TailPosition;
use sensorctl_core::node::Node;
use sensorctl_runtime::history::lost;
use sensorctl_runtime::task;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

/// Interval for polling the roster for losses of this gateway.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// The losses in this region that a request covers: the name under which the response lists each, and its earliest
/// time. With `here`, only what this gateway's own disks have lost.
pub(super) async fn matching(api: &Api, request: &HistoryRequest, here: bool) -> Result<Vec<(String, Wall)>, Failure> {
    let params = api.node.params();
    let gap = api.node.history().gap().map(|(until, _)| Wall::default()..until);
    let own = gap.into_iter().chain(api.node.storage().dir().into_iter().flat_map(lost::periods).map(|lost| {
        // Without a restore, the hub's copy may have brought the blocks of the lost disk back.
        let recovered = if lost.start == Wall::default() { api.node.history().recovered_until() } else { None };
        recovered.filter(|until| *until < lost.end).unwrap_or(lost.start)..lost.end
    }));
    let mut losses: Vec<(NodeId, Range<Wall>)> = own.map(|period| (params.node.clone(), period)).collect();

    if !here && api.keyring.roster().losses().next().is_some() {
        let of_region = api.node.inspect(|node, _| {
            let near = node.roster().losses().filter(|loss: &HistoryLoss| {
                node.region_of(&loss.node).is_none_or(|region| region == node.params().region)
            });
            near.map(|loss| (loss.node, loss.period)).collect::<Vec<_>>()
        });
        losses.extend(of_region.await?);
    }

    losses.retain(|(node, period)| {
        period.start < request.until
            && request.since < period.end
            && request.pattern.matches_node(params.region.as_str(), node.as_str())
    });
    Ok(losses
        .into_iter()
        .map(|(node, period)| (Gap::LostDisk(node.as_str()).to_string(), period.start.max(request.since)))
        .collect())
}

/// Removes this gateway's losses from the roster if its disk is older than the restored backup. Runs until the node
/// stops.
pub(crate) async fn withdraw_own_losses(api: Api) {
    let mut poll_timer = tokio::time::interval(POLL_INTERVAL);
    let mut checked = Vec::new();
    loop {
        poll_timer.tick().await;
        let own: Vec<HistoryLoss> =
            api.keyring.roster().losses().filter(|loss| loss.node == api.node.params().node).collect();
        if own.is_empty() || own == checked {
            continue;
        }

        let Ok(first_run) = first_run(&api).await else { return };
        let kept = own.iter().filter(|loss| first_run.is_some_and(|start| start <= loss.backed_up));
        let about: Vec<_> = kept.map(|loss| loss.id).collect();
        if about.is_empty() {
            checked = own;
        } else {
            // If this fails, the notes remain, and the next round tries again.
            let _ = api.node.ask(Command::Revoke { about }, COMMAND_TIMEOUT).await;
        }
    }
}

async fn first_run(api: &Api) -> Result<Option<Wall>, Failure> {
    let stored = api.node.inspect(|node: &Node, _| {
        let history = node.history()?;
        let tail = history
            .segments_after(&node.identity().chain(), TailPosition::default())
            .first()
            .map(|segment| segment.position);
        Some((history.heads().keys().cloned().collect::<Vec<_>>(), tail))
    });
    let (chains, tail) = stored.await?.unwrap_or_default();

    let history = api.node.history().clone();
    Ok(task::spawn_blocking(move || history.first_run(&chains, tail)).await?)
}
