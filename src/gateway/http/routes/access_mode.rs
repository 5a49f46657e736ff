//! `/v1/access`: what is closed, and to whom; closes the cluster, or opens it again.

use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use serde_json::Value;

use crate::http::auth::access::Caller;
use crate::http::error::Failure;
use crate::http::extract::JsonBody;
use crate::http::routes::commands::{done, run};
use crate::http::routes::tokens::note;
use crate::http::state::Api;
use sensorctl_api::model::{AccessState, CallerRow, KeyRow, WantedAccess, WantedAdmin, WantedServices};
use sensorctl_config::drop_ins;
use sensorctl_core::data::roster::{Action, Closed, Setting};
use sensorctl_core::interface::event::Command;
use sensorctl_core::interface::view::Liveness;
use sensorctl_runtime::file;

/// Timeout for the disk write.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn show(State(api): State<Api>) -> Result<Json<AccessState>, Failure> {
    let (view, now) = api.node.inspect(|node, now| (node.view(now), now)).await?;
    let roster = api.keyring.roster();
    let Closed { links, api: is_api_closed } = roster.closed();

    let drop_ins = api.tasks().and_then(|tasks| tasks.origin()).map(|origin| drop_ins::read(&origin.path));
    let drop_ins = drop_ins.iter().flatten().filter(|file| file.has_secrets()).map(|file| file.path.as_path());
    let files = api.node.storage().dir().into_iter().chain(api.file_with_secrets.as_deref()).chain(drop_ins);
    let public = files.filter(|path| file::is_public(path)).filter_map(|path| path.canonicalize().ok());
    let remaining = view.members.iter().filter(|member| member.liveness != Liveness::Left);
    let gateways = remaining.map(|member| KeyRow {
        id: member.node.to_string(),
        region: member.region.to_string(),
        liveness: member.liveness.into(),
        key: member.key,
    });
    let callers = api.access.callers(now.mono).into_iter().map(|(addr, since, requests)| CallerRow {
        addr: addr.to_string(),
        last_ms: since.as_millis() as u64,
        requests,
    });

    Ok(Json(AccessState {
        schema: AccessState::SCHEMA.into(),
        links_closed: links,
        api_closed: is_api_closed,
        gateways: gateways.collect(),
        callers: callers.collect(),
        admin_closed: roster.is_admin_for_owner(),
        local_admin: is_api_closed && api.access.is_admin_for_all_local(&roster),
        services_closed: roster.services_need_token(),
        local_services: Some(is_api_closed && api.access.admits_services(&roster)),
        public_files: public.map(|path| path.display().to_string()).collect(),
        closed_socket_writes: api.access.closed_socket_writes(now.mono),
    }))
}

pub(super) async fn set(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    JsonBody(WantedAccess { links_closed, api_closed }): JsonBody<WantedAccess>,
) -> Result<Json<Value>, Failure> {
    // Audit notes can be written only while links are closed.
    let action = Action::Closing(api.keyring.roster().closings().len());
    if !links_closed && !api_closed && api.keyring.is_closed() {
        note(&api, &caller, action).await?;
    }
    let done = run(&api, Command::Close { closed: Closed { links: links_closed, api: api_closed } }, TIMEOUT).await?;
    if links_closed {
        note(&api, &caller, action).await?;
    }
    Ok(done)
}

/// Limits administration without a token to each gateway's owner, or allows it to all local programs.
pub(super) async fn set_admin(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    JsonBody(wanted): JsonBody<WantedAdmin>,
) -> Result<Json<Value>, Failure> {
    let (token, grant) = api.keyring.roster().admin_note(wanted.admin_closed);
    note(&api, &caller, Action::Added(token)).await?;
    run(&api, Command::Grant { token, grant }, TIMEOUT).await
}

/// Makes service accounts need a token, or treats them like other local users.
pub(super) async fn set_services(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    JsonBody(WantedServices { services_closed }): JsonBody<WantedServices>,
) -> Result<Json<Value>, Failure> {
    let roster = api.keyring.roster();
    if roster.services_need_token() == services_closed {
        return Ok(done());
    }
    let (token, grant) = roster.setting_note(Setting::ServicesNeedToken, services_closed);
    note(&api, &caller, Action::Added(token)).await?;
    run(&api, Command::Grant { token, grant }, TIMEOUT).await
}
