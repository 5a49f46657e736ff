//! Reports that this gateway has lost its store, until its cluster has taken it back (C11).

use std::time::Duration;

use tracing::{info, warn};

use crate::events::Events;
use crate::reload::Receivers;
use crate::status::lost_store::{PROBLEM, Progress, reason, show};
use crate::status::problems::Problems;
use sensorctl_api::events::Event;
use sensorctl_api::kinds::{EventKind, EventLevel};
use sensorctl_core::node::Node;
use sensorctl_runtime::runner::NodeHandle;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Peers take a gateway back within this time, so its receivers are notified only afterwards.
const RECOVERS_WITHIN: Duration = Duration::from_secs(90);
/// How often a notification that has failed is tried again.
const NOTIFY_RETRY: Duration = Duration::from_secs(60);

/// Keeps the reason in `status` current and notifies the receivers, until the gateway has recovered or stops.
pub(crate) async fn watch(node: NodeHandle, problems: Problems, receivers: Receivers, events: Events) {
    let Some(why) = node.storage().loss() else { return };
    let name = node.params().node.to_string();
    let started = node.clock().now();

    let text = format!("{name} has lost its store: {why}. Check its disk");
    let event = Event {
        level: EventLevel::Bad,
        kind: EventKind::StoreLost,
        gateway: Some(name.clone()),
        text,
        ..Event::default()
    };
    events.note(event, started.wall);

    let mut next_notification = started.mono;
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    while let Some(progress) = progress(&node).await {
        if matches!(progress, Progress::Recovered | Progress::FoundedAgain)
            && let Err(error) = node.storage().end_loss()
        {
            warn!(err = %error, "cannot record that this gateway has a ledger again");
        }
        if progress == Progress::Recovered {
            info!("has recovered from the loss of its store");
            return problems.end(PROBLEM);
        }

        let reason = reason(&why, progress);
        show(&problems, &why, progress);

        let now = node.clock().now().mono;
        let may_recover =
            matches!(progress, Progress::AwaitsPeers | Progress::OnlyOfHub) && now < started.mono + RECOVERS_WITHIN;
        if !may_recover && now >= next_notification {
            next_notification = now + NOTIFY_RETRY;
            receivers.current().notify_lost_store(&name, &reason, node.storage().dir()).await;
        }

        ticks.tick().await;
    }
}

/// `None` once the node has stopped.
async fn progress(node: &NodeHandle) -> Option<Progress> {
    let state =
        node.inspect(|node, _| (node.cluster(), node.identity().clone(), is_taken_back(node), without_ledger(node)));
    let (cluster, me, is_taken_back, waiting) = state.await.ok()?;

    let genesis = cluster.and_then(|id| node.storage().document(&id).ok().flatten());
    let is_founder = genesis.is_some_and(|genesis| genesis.header().voters.iter().any(|voter| *voter == me));
    Some(if is_founder {
        Progress::FoundedAgain
    } else if is_taken_back {
        Progress::Recovered
    } else {
        waiting
    })
}

/// The progress of a node that has no ledger yet, which depends on who could give it one.
fn without_ledger(node: &Node) -> Progress {
    let params = node.params();
    let members = node.roster().members();
    let in_region = members.values().filter(|region| region.is_none_or(|region| *region == params.region)).count();
    if members.len() == 1 {
        Progress::Alone
    } else if in_region == 1 && params.initial_voters.contains_key(&params.region) {
        Progress::OnlyOfHub
    } else {
        Progress::AwaitsPeers
    }
}

/// Whether the node has a checkpoint of its region, and the region does not count on the vote of its former store.
fn is_taken_back(node: &Node) -> bool {
    let me = node.identity();
    let checkpoint = node.group().and_then(|group| group.committed());
    checkpoint.is_some_and(|it| it.header().voters.iter().all(|voter| voter.node != me.node || voter == me))
}
