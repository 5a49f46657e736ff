//! `/v1/outputs`: lists the outputs of this gateway, tests one, and sends a time span again.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;

use crate::http::error::Failure;
use crate::http::extract::JsonBody;
use crate::http::state::Api;
use crate::outputs::{OutputHandle, ResendError};
use sensorctl_api::kinds::ErrorKind;
use sensorctl_api::outputs::{OutputList, OutputTest, Resend, ResendRequest};

pub(super) async fn list(State(api): State<Api>) -> Json<OutputList> {
    let outputs = all(&api).iter().map(OutputHandle::status).collect();
    Json(OutputList { schema: OutputList::SCHEMA.into(), outputs })
}

pub(super) async fn test(State(api): State<Api>, Path(name): Path<String>) -> Result<Json<OutputTest>, Failure> {
    let failed = find(&api, &name)?.test().await;
    Ok(Json(OutputTest { gateway: api.node.params().node.to_string(), failed }))
}

pub(super) async fn resend(
    State(api): State<Api>,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<ResendRequest>,
) -> Result<Json<Resend>, Failure> {
    if request.from_ms >= request.to_ms {
        return Err(Failure::bad_request("from_ms must be before to_ms"));
    }
    find(&api, &name)?.resend(&request).map(Json).map_err(|error| match error {
        ResendError::NoHistory => Failure::bad_request(error),
        ResendError::NotReady | ResendError::Busy => {
            Failure::new(StatusCode::CONFLICT, ErrorKind::Conflict, error.to_string())
        }
    })
}

fn all(api: &Api) -> Vec<OutputHandle> {
    api.tasks().map(|tasks| tasks.outputs()).unwrap_or_default()
}

fn find(api: &Api, name: &str) -> Result<OutputHandle, Failure> {
    all(api).into_iter().find(|output| output.status().name == name).ok_or_else(|| {
        Failure::not_found(format!("this gateway has no output called {name:?}")).hint("`sensorctl outputs` lists them")
    })
}
