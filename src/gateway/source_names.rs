//! Publishes the names of this gateway's sources, and stores those of the others for the answer to their `join`.

use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::time::Duration;

use tokio::time::{Interval, MissedTickBehavior};
use tracing::debug;

use crate::reload::Tasks;
use sensorctl_core::node::Node;
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_runtime::source_names::{self, ByGateway};
use sensorctl_runtime::task;

const PUBLISH_EVERY: Duration = Duration::from_secs(2);
const STORE_EVERY: Duration = Duration::from_secs(5);

/// Runs until the gateway stops. The node sends the names only if they have changed.
pub(crate) async fn publish(node: NodeHandle, tasks: Weak<Tasks>) {
    let mut ticks = ticks(PUBLISH_EVERY);
    loop {
        ticks.tick().await;
        let Some(names) = tasks.upgrade().map(|tasks| tasks.lacking.with_configured()) else { return };
        if node.report_sources(names).await.is_err() {
            return;
        }
    }
}

/// Runs until the node stops. Entries do not outlast a restart, and a gateway with a dead disk cannot repeat its own.
pub(crate) async fn store_those_of_others(node: NodeHandle, dir: PathBuf) {
    let mut stored = source_names::of_others(&dir);
    let mut ticks = ticks(STORE_EVERY);
    loop {
        ticks.tick().await;
        let before = stored.clone();
        let Ok(current) = node.inspect(move |node, _| of_members(node, before)).await else { return };
        if current != stored && write(&dir, current.clone()).await {
            stored = current;
        }
    }
}

/// The names of the other gateways on the roster: the published ones, or else the `stored` ones. After a start, a
/// dead gateway may look alive for a moment, so its liveness does not count.
fn of_members(node: &Node, mut stored: ByGateway) -> ByGateway {
    let others = node.roster().members().into_keys().filter(|member| **member != node.params().node);
    let named = others
        .filter_map(|member| Some((member.clone(), node.replica().sources_of(member).or(stored.remove(member))?)));
    named.collect()
}

async fn write(dir: &Path, names: ByGateway) -> bool {
    let dir = dir.to_owned();
    let written = task::spawn_blocking(move || source_names::set_of_others(&dir, &names)).await;
    let Ok(written) = written else { return false };
    written.inspect_err(|error| debug!(err = %error, "cannot store the names of other gateways' sources")).is_ok()
}

fn ticks(period: Duration) -> Interval {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
