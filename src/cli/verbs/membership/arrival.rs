//! Waits until a gateway that was admitted takes part in its cluster.
//!
//! The admission cannot be taken back. So a missing majority, which only delays the rest, is a note and no failure.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

use crate::client::Client;
use crate::error::CliError;
use crate::verbs::majority::{has_majority, is_top_majority, region_named, voters_off, voting_regions};
use crate::verbs::status;
use sensorctl_api::kinds::ClusterMode;
use sensorctl_api::model::Status;

/// How long voters have to be off. A gateway that has just started has not heard from all of them yet.
const OFF_AFTER: Duration = Duration::from_secs(5);

/// The status of the new gateway of `region`, and a note if a leader is still missing.
pub(super) async fn wait(client: &Client, region: &str, limit: Duration) -> Result<(Status, Option<String>), CliError> {
    let off_since = Cell::new(None);
    let is_decided = |status: &Status| {
        if !is_admitted(status, region) || missing_majority(status, region).is_none() {
            off_since.set(None);
            return has_leaders(status, region);
        }
        let since = off_since.get().unwrap_or_else(Instant::now);
        off_since.set(Some(since));
        since.elapsed() >= OFF_AFTER
    };

    let status = match until(client, limit, is_decided).await {
        Ok(status) => status,
        Err(error) => status::ask(client).await.ok().filter(|status| is_admitted(status, region)).ok_or(error)?,
    };

    let mut note = missing_majority(&status, region);
    if note.is_none() && !has_leaders(&status, region) {
        note = Some(format!("region {region} or the top level has no majority or leader yet; see `sensorctl status`"));
    }
    Ok((status, note))
}

/// Waits until the gateway's status satisfies the predicate.
pub(crate) async fn until(
    client: &Client,
    limit: Duration,
    condition: impl Fn(&Status) -> bool,
) -> Result<Status, CliError> {
    status::until(client, limit, condition).await.map_err(|wrong| {
        let cause = wrong.first_cause().map(|cause| format!(": {cause}")).unwrap_or_default();
        let why = format!("the gateway is running, but is not ready after {} s{cause}", limit.as_secs());
        CliError::unreachable(why).hint("`sensorctl status` shows its progress, and `sensorctl cluster logs` the cause")
    })
}

/// Whether the gateway has met another one, and its region exists.
fn is_admitted(status: &Status, region: &str) -> bool {
    let others = || status.nodes.iter().filter(|node| node.id != status.answered_by);
    // Without a top level, a gateway lists its own region even if the cluster has not added that yet.
    let has_region = if status.mode == ClusterMode::Hierarchical {
        region_named(status, region).is_some()
    } else {
        others().any(|node| node.region == region)
    };
    has_region && others().any(|node| node.is_alive())
}

/// The leader of the cluster adds a region that is new, and recovers one whose only gateway was replaced.
fn has_leaders(status: &Status, region: &str) -> bool {
    let has_region = region_named(status, region).is_some_and(|known| known.leader.is_some());
    status.nodes.len() > 1 && status.leader.is_some() && has_region
}

/// A note if the region or the top level lacks its majority because voters are off.
fn missing_majority(status: &Status, region: &str) -> Option<String> {
    if region_named(status, region).is_some_and(|known| !has_majority(known))
        && let Some(off) = voters_off(status, region)
    {
        return Some(format!("region {region} has no majority, and makes no checkpoints: {off}"));
    }

    if is_top_majority(status, has_majority) {
        return None;
    }
    let mut lost = voting_regions(status).filter(|voting| !has_majority(voting));
    let off = lost.find_map(|voting| voters_off(status, &voting.id))?;
    Some(format!("the top level has no majority: {off}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verbs::majority::tests::fleet;

    async fn note(regions: &[(&str, &str)], region: &str) -> Result<Option<String>, CliError> {
        let status = fleet(regions);
        let routes = axum::Router::new().route("/v1/status", axum::routing::get(async move || axum::Json(status)));
        Ok(wait(&Client::of_mock(routes).await, region, Duration::from_millis(200)).await?.1)
    }

    #[tokio::test]
    async fn a_missing_majority_is_a_note_and_a_missing_region_or_link_is_a_failure() {
        let site = note(&[("shop", "Ov"), ("hub*", "V")], "shop").await.unwrap().unwrap();
        assert!(site.contains("region shop has no majority") && site.contains("shop-2 is off"), "{site}");
        let top = note(&[("shop", "OV"), ("hub*", "Vv")], "shop").await.unwrap().unwrap();
        assert!(top.contains("the top level has no majority: voter hub-2"), "{top}");

        assert!(note(&[("shop", "O"), ("hub*", "V")], "kiosk").await.is_err());
        assert!(note(&[("shop", "Ov"), ("hub*", "v")], "shop").await.is_err());
    }
}
