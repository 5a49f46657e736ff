//! Collects the readings of a region that are not yet sealed into a block.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};

use crate::client::Client;
use crate::error::CliError;
use sensorctl_api::endpoints;
use sensorctl_api::model::{Status, Tails};
use sensorctl_core::interface::message::history::HistoryReturn;
use sensorctl_values::id::ChainId;

const TIMEOUT: Duration = Duration::from_secs(30);
/// How often a gateway that has not answered yet is looked up in the status.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(1);
/// Concurrent requests. An answer may have an hour of readings.
const AT_ONCE: usize = 4;

/// The segments of each chain, and the unresponsive gateways whose segments may be missing. `status` is the answer of
/// the same client.
pub(crate) async fn tails(client: &Client, status: &Status) -> Result<(Vec<HistoryReturn>, Vec<String>), CliError> {
    let home = status.home();
    let mut all = BTreeMap::<ChainId, BTreeMap<_, _>>::new();
    let mut silent = Vec::new();
    let in_region = status.nodes.iter().filter(|node| Some(&node.region) == home);
    let requests =
        stream::iter(in_region).map(|node| async move { (node, of_gateway(client, status, &node.id).await) });
    let mut answers = requests.buffered(AT_ONCE);
    while let Some((node, answer)) = answers.next().await {
        match answer {
            Some(found) => {
                for HistoryReturn { chain, segments } in found.tails {
                    all.entry(chain)
                        .or_default()
                        .extend(segments.into_iter().map(|segment| (segment.position, segment)));
                }
            }
            None => silent.push(node.id.clone()),
        }
    }

    // Each gateway's readings have two replicas, as far as it could send them.
    if silent.len() <= 2 && !silent.contains(&status.answered_by) {
        let region = home.map_or("*", String::as_str);
        silent = incomplete(client, region).await.unwrap_or_else(|_| vec![format!("gateways of {region}")]);
    }
    Ok((
        all.into_iter()
            .map(|(chain, segments)| HistoryReturn { chain, segments: segments.into_values().collect() })
            .collect(),
        silent,
    ))
}

/// The tails of one gateway. A long answer may take its time, but only while that gateway counts as alive.
async fn of_gateway(client: &Client, status: &Status, id: &str) -> Option<Tails> {
    if id == status.answered_by {
        return client.get(&endpoints::TAILS, TIMEOUT).await.ok();
    }

    let is_lost = async {
        loop {
            tokio::time::sleep(LIVENESS_INTERVAL).await;
            let current = client.get(&endpoints::STATUS, TIMEOUT).await;
            if current.is_ok_and(|current| current.nodes.iter().any(|node| node.id == id && !node.is_alive())) {
                return;
            }
        }
    };
    let call = endpoints::TAILS.via(id);
    tokio::select! {
        answer = client.get(&call, TIMEOUT) => answer.ok(),
        () = is_lost => None,
    }
}

/// The region's gateways whose newest readings may be on no reachable replica. Empty if the gateway keeps no history.
pub(crate) async fn incomplete(client: &Client, region: &str) -> Result<Vec<String>, CliError> {
    let call = endpoints::HISTORY.with("pattern", format!("{region}/*:**")).with("since", "1s").with("limit", 1);
    Ok(client.get_if_known(&call, TIMEOUT).await?.map(|page| page.silent).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;
    use axum::routing::get;
    use axum::{Json, Router};
    use serde_json::json;

    use super::*;

    /// What `incomplete` makes of a gateway that answers with this status.
    async fn incomplete_at(status: StatusCode) -> Result<Vec<String>, CliError> {
        let page =
            json!({"schema": "", "answered_by": "gw-1", "since": "", "until": "", "rows": [], "silent": ["gw-2"]});
        let router = Router::new().route("/v1/history", get(async move || (status, Json(page))));
        incomplete(&Client::of_mock(router).await, "main").await
    }

    #[tokio::test]
    async fn a_failed_query_does_not_count_as_a_complete_history() {
        assert_eq!(incomplete_at(StatusCode::OK).await.unwrap(), ["gw-2"]);
        assert!(incomplete_at(StatusCode::NOT_FOUND).await.unwrap().is_empty());
        for status in [StatusCode::INTERNAL_SERVER_ERROR, StatusCode::SERVICE_UNAVAILABLE, StatusCode::GATEWAY_TIMEOUT]
        {
            assert!(incomplete_at(status).await.is_err(), "{status}");
        }
    }
}
