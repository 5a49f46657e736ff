//! `POST /v1/restart` restarts this gateway with the currently installed program. `POST /v1/turn` waits until it may be
//! restarted externally, and `POST /v1/upgrade/finish` rules out a rollback.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::routes::commands::{done, run};
use crate::http::routes::config::check_file;
use crate::http::state::Api;
use sensorctl_core::interface::event::Command;

/// Long, since in a large region many gateways may be queued for the restart lease. The node itself refuses if no lease
/// is being granted.
const TURN_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
const FINISH_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RestartQuery {
    /// Wait until the rest of the region can tolerate this gateway's absence.
    #[serde(default)]
    in_turn: bool,
}

/// Responds once the gateway holds the restart lease.
pub(super) async fn turn(State(api): State<Api>) -> Result<Json<Value>, Failure> {
    take_turn(&api).await
}

async fn take_turn(api: &Api) -> Result<Json<Value>, Failure> {
    check_file(api).await?;
    run(api, Command::TakeTurn, TURN_TIMEOUT).await
}

/// Responds once this gateway has recorded that no gateway will go back to a version that lacks the newest store
/// layout.
pub(super) async fn finish_upgrade(State(api): State<Api>) -> Result<Json<Value>, Failure> {
    run(&api, Command::FinishUpgrade, FINISH_TIMEOUT).await
}

/// The exiting process responds. Later connections reach the new process.
pub(super) async fn restart(
    State(api): State<Api>,
    Query(RestartQuery { in_turn }): Query<RestartQuery>,
) -> Result<Json<Value>, Failure> {
    let me = &api.node.params().node;
    if api.shutdown.program.is_none() {
        let why = format!("{me} runs in one process with others and cannot restart alone");
        return Err(Failure::refused(why));
    }
    if in_turn {
        let _ = take_turn(&api).await?;
    }
    check_file(&api).await?;
    api.shutdown.request_restart();
    Ok(done())
}
