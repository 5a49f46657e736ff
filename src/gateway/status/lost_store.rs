//! Reports that this gateway has lost its store, until its cluster has taken it back (C11).

use std::time::Duration;

use tracing::{info, warn};

use crate::api::events::Event;
use crate::events::Events;
use crate::reload::Receivers;
use crate::status::problems::Problems;
use crate::status::reasons::LOST_STORE;
use sensorctl_core::node::Node;
use sensorctl_core::time::Mono;
use sensorctl_runtime::runner::NodeHandle;

const PROBLEM: &str = "lost store";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Peers take a gateway back within this time, so its receivers are notified only afterwards.
const RECOVERS_WITHIN: Duration = Duration::from_secs(90);
/// How often a notification that has failed is tried again.
const NOTIFY_RETRY: Duration = Duration::from_secs(60);

/// How far a gateway has come with its new store.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// Other gateways may have the ledger.
    AwaitsPeers,
    /// All other gateways are at sites, which have the rules but not the hub's ledger.
    OnlyOfHub,
    /// Its closed cluster has no other gateway.
    Alone,
    /// Its open cluster was founded again.
    FoundedAgain,
    Recovered,
}

/// Shows the loss in `status`. `why` is what was wrong with the store.
pub(super) fn show(problems: &Problems, why: &str) {
    problems.show_until(PROBLEM, reason(why, Progress::AwaitsPeers), Mono::NEVER);
}

/// Keeps that report current and notifies the receivers, until the gateway has recovered or stops.
pub(crate) async fn watch(node: NodeHandle, problems: Problems, receivers: Receivers, events: Events) {
    let Some(why) = node.storage().loss() else { return };
    let name = node.params().node.to_string();
    let started = node.clock().now();
    let text = format!("{name} has lost its store: {why}. Check its disk");
    let event =
        Event { level: "bad".into(), kind: "store_lost".into(), gateway: Some(name.clone()), text, ..Event::default() };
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
        problems.show_until(PROBLEM, reason.clone(), Mono::NEVER);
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
    let look = |node: &Node, _| (node.cluster(), node.identity().clone(), is_taken_back(node), without_ledger(node));
    let (cluster, me, is_taken_back, waiting) = node.inspect(look).await.ok()?;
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

fn reason(why: &str, progress: Progress) -> String {
    let restore = "stop it, and run `sensorctl restore FILE`";
    let begin_anew =
        "Without a backup, `sensorctl cluster recover --empty` begins anew, with history and tokens but no rules";
    let advice = match progress {
        Progress::AwaitsPeers | Progress::Recovered => format!(
            "It stores its readings, and waits for the other gateways. If it was the only voter of a region of two, stop \
             both and run `sensorctl cluster recover` on the other. If none of its region has the checkpoints, {restore}. \
             {begin_anew}"
        ),
        Progress::OnlyOfHub => format!(
            "It stores its readings, but the hub has no other gateway: {restore}. {begin_anew}, also at the sites: first \
             save what `sensorctl rules` prints there"
        ),
        Progress::Alone => {
            format!(
                "It stores its readings, but has lost the agreed rules and alarms. If the cluster has other gateways, \
                 run `sensorctl remove NAME` there and let it join again. Otherwise {restore}. {begin_anew}"
            )
        }
        Progress::FoundedAgain => {
            format!(
                "It has founded a new cluster, without the agreed rules and alarms: {restore}. To accept the loss, restart it"
            )
        }
    };
    format!("{LOST_STORE} ({why}). {advice}")
}
