//! `/v1/access`: what is closed, and to whom; closes the cluster, or opens it again.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use serde_json::Value;

use crate::api::model::{AccessState, CallerRow, KeyRow, WantedAccess};
use crate::http::error::Failure;
use crate::http::routes::commands::run;
use crate::http::state::Api;
use sensorctl_core::event::Command;
use sensorctl_core::roster::Closed;
use sensorctl_core::view::Liveness;

/// How long the disk may take.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn show(State(api): State<Api>) -> Result<Json<AccessState>, Failure> {
    let (view, now) = api.node.inspect(|node, now| (node.view(now), now)).await?;
    let Closed { links, api: is_api_closed } = api.keyring.roster().closed();
    let there = view.members.iter().filter(|member| member.liveness != Liveness::Left);
    let gateways = there.map(|member| KeyRow {
        id: member.node.to_string(),
        region: member.region.to_string(),
        liveness: member.liveness.as_str().to_owned(),
        key: member.key,
    });
    let caller = |(addr, since, requests): (std::net::IpAddr, Duration, u64)| CallerRow {
        addr: addr.to_string(),
        last_ms: since.as_millis() as u64,
        requests,
    };
    Ok(Json(AccessState {
        schema: "sensorctl/access/v1".into(),
        links_closed: links,
        api_closed: is_api_closed,
        gateways: gateways.collect(),
        callers: api.access.callers(now.mono).into_iter().map(caller).collect(),
    }))
}

pub(super) async fn set(
    State(api): State<Api>,
    wanted: Result<Json<WantedAccess>, JsonRejection>,
) -> Result<Json<Value>, Failure> {
    let Json(WantedAccess { links_closed, api_closed }) =
        wanted.map_err(|error| Failure::bad_request(error.body_text()))?;
    run(&api, Command::Close { closed: Closed { links: links_closed, api: api_closed } }, TIMEOUT).await
}
