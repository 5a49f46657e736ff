//! `GET /v1/roster`: the gateways of a closed cluster, with their keys, and the roster for backups.

use axum::extract::State;
use axum::{Extension, Json};
use base64::prelude::{BASE64_STANDARD, Engine};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::http::auth::access::Caller;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::state::Api;
use crate::own_address;
use sensorctl_api::fleet::RosterBackup;
use sensorctl_api::model::{GatewayKey, GatewayKeys};
use sensorctl_api::rfc3339;
use sensorctl_core::data::roster::{Grant, Line};

/// Lists only gateways; token hashes are not exposed.
pub(super) async fn roster(State(api): State<Api>) -> Result<Json<GatewayKeys>, Failure> {
    let view = api.node.view().await?;
    let roster = api.keyring.roster();

    let valid_lines = roster.lines().filter(|(_, line)| line.holds());
    let gateways = valid_lines.filter_map(|(key, line)| {
        let assignment = line.assignment()?;
        let member = view.members.iter().find(|member| member.node == assignment.node);
        let region = assignment.region.as_ref().or(member.map(|member| &member.region));
        Some(GatewayKey {
            id: assignment.node.to_string(),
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
    Ok(Json(GatewayKeys { schema: GatewayKeys::SCHEMA.into(), closed: roster.is_closed(), gateways }))
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct BackupQuery {
    /// Include the gateway's private key, if it belongs to the hub of a fleet whose API is closed. A request that
    /// another gateway has forwarded never gets it.
    #[serde(default)]
    key: bool,
}

/// The whole roster. It has the hashes of tokens, and no token itself.
pub(super) async fn backup(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<BackupQuery>,
) -> Result<Json<RosterBackup>, Failure> {
    let (params, roster) = (api.node.params(), api.keyring.roster());
    let has_sites = roster.members().values().flatten().any(|region| **region != params.region);
    let is_hub = has_sites && params.initial_voters.contains_key(&params.region);
    // With an open API, every client is an administrator.
    let has_key = query.key && is_hub && roster.closed().api && !caller.is_forwarded();
    if has_key {
        api.audit.note_key_backup(&params.node, &caller.actor(), api.node.clock().now().wall);
    }
    let key = has_key.then(|| api.keyring.identity().pem());
    Ok(Json(RosterBackup { key, ..backup_of(&api, |_| true).0 }))
}

/// Enough of the roster to keep a restored cluster closed.
pub(super) async fn backup_of_gateways(State(api): State<Api>) -> Json<RosterBackup> {
    backup_of(&api, |line| {
        line.assignment().is_some() || line.note().is_some() || matches!(line.grant, Grant::Closed(_))
    })
}

fn backup_of(api: &Api, is_wanted: fn(&Line) -> bool) -> Json<RosterBackup> {
    let params = api.node.params();
    let roster = api.keyring.roster();
    let lines = roster.lines().filter(|(_, line)| is_wanted(line)).map(|(id, line)| (*id, line.clone())).collect();
    Json(RosterBackup {
        cluster: params.cluster.clone(),
        node: params.node.to_string(),
        addr: params.addr.to_string(),
        lines,
        is_own_addr: own_address::is_own(&params.addr, api.node.storage().dir()),
        key: None,
    })
}
