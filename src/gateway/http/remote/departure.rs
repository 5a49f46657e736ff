//! Ends the wait for a gateway that is dead or has left. A suspect is waited for, since it may only be slow.

use std::time::Duration;

use sensorctl_core::interface::view::Liveness;
use sensorctl_core::node::Node;
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_values::id::NodeId;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A gateway still answers for a moment after its goodbye, for instance to the request that has stopped it.
const LAST_ANSWER_WITHIN: Duration = Duration::from_millis(500);

#[derive(Debug, thiserror::Error)]
#[error("it has gone offline")]
pub(super) struct Gone;

/// The result of `exchange`, unless `gateway` goes offline first.
pub(super) async fn unless_gone<T>(
    node: &NodeHandle,
    gateway: &NodeId,
    exchange: impl Future<Output = T>,
) -> Result<T, Gone> {
    let departure = async {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if has_gone(node, gateway).await {
                return tokio::time::sleep(LAST_ANSWER_WITHIN).await;
            }
        }
    };

    tokio::select! {
        biased;
        result = exchange => Ok(result),
        () = departure => Err(Gone),
    }
}

pub(super) async fn has_gone(node: &NodeHandle, gateway: &NodeId) -> bool {
    let gateway = gateway.clone();
    node.inspect(move |own, _| is_gone(own, &gateway)).await.unwrap_or(false)
}

pub(super) fn is_gone(node: &Node, gateway: &NodeId) -> bool {
    matches!(node.liveness_of(gateway), Some(Liveness::Dead | Liveness::Left))
}
