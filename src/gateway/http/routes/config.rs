//! `GET /v1/config` and `POST /v1/reload`: the settings of the gateway that is asked.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::state::Api;
use crate::preflight::check_space;
use crate::reload::ReloadError;
use sensorctl_api::fleet::{ConfigFile, Reloaded, RunningConfig};
use sensorctl_api::kinds::ErrorKind;
use sensorctl_runtime::runner::AskError;
use sensorctl_runtime::task;

pub(super) async fn show(State(api): State<Api>) -> Result<Json<RunningConfig>, Failure> {
    let tasks = api.tasks().ok_or(ReloadError::NoFile)?;
    let file = tasks.origin().and_then(|origin| ConfigFile::here(&origin.path));
    let data_dir = api.node.storage().dir().and_then(|dir| Some(std::path::absolute(dir).ok()?.to_str()?.to_owned()));
    Ok(Json(RunningConfig { toml: tasks.settings(), file, data_dir }))
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct ReloadQuery {
    /// A source that was only added for a trial. If the gateway has lacked it before, it does so again.
    reverted: Option<String>,
}

pub(super) async fn reload(
    State(api): State<Api>,
    Query(query): Query<ReloadQuery>,
) -> Result<Json<Reloaded>, Failure> {
    let tasks = api.tasks().ok_or(ReloadError::NoFile)?;
    // Spawn a task, since a client disconnect cancels this handler.
    let reloaded = task::spawn(tasks.clone().reload()).await.map_err(|_| ReloadError::Stopped)??;
    if let Some(name) = query.reverted {
        tasks.lacking.on_reverted(&name).map_err(not_stored)?;
    }
    Ok(Json(reloaded))
}

pub(super) async fn give_up_source(State(api): State<Api>, Path(name): Path<String>) -> Result<Json<Value>, Failure> {
    let node = &api.node.params().node;
    if api.tasks().ok_or(ReloadError::NoFile)?.lacking.give_up(&name).map_err(not_stored)? {
        Ok(Json(json!({ "node": node, "source": name })))
    } else {
        Err(Failure::not_found(format!("{node} lacks no source {name}")))
    }
}

fn not_stored(error: std::io::Error) -> Failure {
    Failure::refused(format!("the list of lacking sources cannot be written: {error}")).hint("check the gateway's disk")
}

/// Refuses if the gateway would not start again with its file and its disk.
pub(super) async fn check_file(api: &Api) -> Result<(), Failure> {
    check_space(api.node.storage().dir()).map_err(|full| Failure::refused(full.to_string()))?;
    let Some(tasks) = api.tasks() else { return Ok(()) };
    let Some(origin) = tasks.origin() else { return Ok(()) };
    let error = match origin.load() {
        Ok(new) => return Ok(tasks.check_restart(&new).await?),
        Err(error) => error,
    };
    // A newer program may know more settings.
    if let Some(program) = &api.shutdown.program
        && program.is_replaced()
        && program.accepts(&origin.path).await
    {
        return Ok(());
    }
    Err(ReloadError::Config(error).into())
}

impl From<ReloadError> for Failure {
    fn from(error: ReloadError) -> Self {
        match error {
            ReloadError::Stopped => AskError::Stopped.into(),
            ReloadError::NoFile => Self::refused(error.to_string()),
            ReloadError::Config(_) | ReloadError::Preflight(_) => {
                Self::new(StatusCode::CONFLICT, ErrorKind::Config, error.to_string())
                    .hint("the gateway keeps running with its settings; correct the file, and run this again")
            }
        }
    }
}
