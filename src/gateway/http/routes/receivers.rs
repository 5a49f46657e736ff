//! `GET /v1/receivers` says which gateways have a receiver. With `POST /v1/receivers/{name}/test`, each sends it a test.

use std::time::Duration;

use axum::body::to_bytes;
use axum::extract::{Path, State};
use axum::{Extension, Json};
use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::http::auth::access::Caller;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::remote;
use crate::http::routes::effective_rules::alarm_configs;
use crate::http::state::Api;
use crate::sharing::report;
use sensorctl_api::endpoints;
use sensorctl_api::receivers::ReceiverLocations;
use sensorctl_api::rules::{ReceiverTest, ReceiverTests};
use sensorctl_config::did_you_mean;
use sensorctl_core::interface::event::Command;
use sensorctl_values::id::NodeId;

const TIMEOUT: Duration = Duration::from_secs(40);
const ANSWER_BYTES_MAX: usize = 64 * 1024;
/// Maximum other gateways to test, so that a large cluster does not flood the receiver.
const OTHERS_MAX: usize = 4;

pub(super) async fn list(State(api): State<Api>) -> Result<Json<ReceiverLocations>, Failure> {
    Ok(Json(api.node.inspect(|node, _| report::locations(node)).await?))
}

#[derive(Deserialize, JsonSchema)]
pub(super) struct TestQuery {
    /// Only the gateway that is asked sends a test.
    #[serde(default)]
    alone: bool,
}

pub(super) async fn test(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(query): Query<TestQuery>,
) -> Result<Json<ReceiverTests>, Failure> {
    let announced = api.node.inspect(|node, _| alarm_configs(node)).await?;
    let me = &api.node.params().node;

    // Other gateways let an outpost only read.
    let is_outpost = api.keyring.roster().is_outpost(&api.keyring.key());
    let asks_others = caller.requester.is_none() && !is_outpost && !query.alone;
    let others =
        announced.iter().filter(|(node, announced)| asks_others && node != me && announced.sends.contains(&name));
    let others = join_all(others.take(OTHERS_MAX).map(|(node, _)| test_on(&api, node, &name)));
    let (own, others) = tokio::join!(test_here(&api, &name), others);
    let tests: Vec<ReceiverTest> = own.into_iter().chain(others).collect();

    if tests.is_empty() && is_outpost {
        let why = format!("{me} has no [[send]] called {name:?}, and an outpost tests only its own");
        return Err(Failure::not_found(why));
    }
    if tests.is_empty() {
        let known: Vec<&str> =
            announced.iter().flat_map(|(_, announced)| &announced.sends).map(String::as_str).collect();
        return Err(Failure::not_found(format!(
            "no gateway has a [[send]] called {name:?}{}",
            did_you_mean(&name, &known)
        )));
    }
    Ok(Json(ReceiverTests { schema: ReceiverTests::SCHEMA.into(), tests }))
}

async fn test_here(api: &Api, name: &str) -> Option<ReceiverTest> {
    let gateway = api.node.params().node.to_string();
    let failed = api.tasks()?.notifier().test(name, &gateway).await?.err();
    if failed.is_none() {
        // Clear the receiver's recorded failure. An error only means that the node has stopped.
        let _ = api.node.ask(Command::ReceiverWorks { name: name.to_owned() }, TIMEOUT).await;
    }
    Some(ReceiverTest { gateway, failed })
}

async fn test_on(api: &Api, node: &NodeId, name: &str) -> ReceiverTest {
    let request = endpoints::TEST_RECEIVER.at(name).request;
    let failed = |why: String| ReceiverTest { gateway: node.to_string(), failed: Some(why) };
    let response = match remote::send(api, node, &request, TIMEOUT).await {
        Ok(response) => response,
        Err(error) => return failed(remote::RemoteError::from(error).why),
    };
    let status = response.status();
    let body = to_bytes(response.into_body(), ANSWER_BYTES_MAX).await.unwrap_or_default();
    let test = serde_json::from_slice(&body).ok().and_then(|mut all: ReceiverTests| all.tests.pop());
    test.unwrap_or_else(|| failed(format!("the gateway answers {status}")))
}
