//! `GET /v1/roster`: the gateways of a closed cluster, with their keys.

use axum::Json;
use axum::extract::State;
use base64::prelude::{BASE64_STANDARD, Engine};

use crate::api::model::{GatewayKey, GatewayKeys};
use crate::api::rfc3339;
use crate::http::error::Failure;
use crate::http::state::Api;

/// Tells of gateways alone: what the roster knows tokens by stays here.
pub(super) async fn roster(State(api): State<Api>) -> Result<Json<GatewayKeys>, Failure> {
    let view = api.node.view().await?;
    let roster = api.keyring.roster();
    let on_it = roster.lines().filter(|(_, line)| line.holds());
    let gateways = on_it.filter_map(|(key, line)| {
        let place = line.place()?;
        let member = view.members.iter().find(|member| member.node == place.node);
        let region = place.region.as_ref().or(member.map(|member| &member.region));
        Some(GatewayKey {
            id: place.node.to_string(),
            region: region.map(ToString::to_string),
            key: *key,
            pin: format!("sha256//{}", BASE64_STANDARD.encode(key.as_bytes())),
            api: member.and_then(|member| member.api.as_ref()).map(ToString::to_string),
            outpost: roster.is_outpost(key),
            since: rfc3339(line.at),
            by: line.by.to_string(),
        })
    });
    let mut gateways: Vec<GatewayKey> = gateways.collect();
    gateways.sort_by(|a, b| (&a.id, a.key).cmp(&(&b.id, b.key)));
    Ok(Json(GatewayKeys { schema: "sensorctl/roster/v1".into(), closed: roster.is_closed(), gateways }))
}
