//! Asks the API of another gateway. An answer counts only if it comes from the gateway that was asked.
//!
//! Requests travel over the gateway links, so they need no other open port, and reach sites behind NAT. Gateways of versions
//! that do not know `QUERY` are asked over HTTP.

mod links;
mod compat;
pub(super) mod regions;
pub(super) mod polling;

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{Method, StatusCode};
use axum::response::Response;
use serde::de::DeserializeOwned;

use crate::api::model::ApiErrorBody;
use crate::api::request::{Call, Request};
use crate::http::error::Failure;
use crate::http::state::Api;
use sensorctl_core::id::NodeId;
use sensorctl_core::node::Node;
use sensorctl_core::queries::PART_BYTES_MAX;
use sensorctl_core::system::{Feature, NodeInfo};
use sensorctl_core::view::Liveness;
use sensorctl_runtime::runner::QueryError;

pub(super) use links::{UPLOAD, compress, decompress};

/// Concurrent remote requests per client request.
pub(super) const AT_ONCE: usize = 32;
/// Maximum size of a buffered response.
pub(super) const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Why a request to another gateway got no successful response.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub(crate) struct RemoteError {
    /// The gateway's name and the cause.
    pub why: String,
    /// The status, if it answered with an error.
    pub status: Option<StatusCode>,
}

impl RemoteError {
    fn new(node: &NodeId, why: impl std::fmt::Display) -> Self {
        Self { why: format!("{node} cannot be asked: {why}"), status: None }
    }
}

impl From<RemoteError> for Failure {
    fn from(error: RemoteError) -> Self {
        Self::new(StatusCode::BAD_GATEWAY, "unreachable", error.why)
            .hint("`sensorctl status` shows which gateways are offline")
    }
}

/// Sends a request, and returns the response whatever its status. Its head must come within `timeout`.
///
/// # Errors
/// If there is no response of that gateway.
pub(super) async fn send(
    api: &Api,
    node: &NodeId,
    request: &Request,
    timeout: Duration,
) -> Result<Response, RemoteError> {
    let wanted = node.clone();
    let known = api.node.inspect(move |own, _| Some((info_of(own, &wanted)?, own.liveness_of(&wanted)))).await;
    let (info, liveness) =
        known.ok().flatten().ok_or_else(|| RemoteError::new(node, "no gateway of this name is known here"))?;

    if matches!(liveness, Some(Liveness::Dead | Liveness::Left)) {
        return Err(RemoteError::new(node, "it is offline"));
    }
    if request.body.len() > PART_BYTES_MAX && !info.supports(Feature::RulesByHash) {
        return Err(RemoteError::new(node, "it runs an older version, which takes no request this long; upgrade it"));
    }

    let why = if info.supports(Feature::Queries) {
        match links::send(api, node, request, timeout).await {
            Ok(response) => return Ok(response),
            Err(error @ QueryError::TimedOut(_)) => return Err(RemoteError::new(node, error)),
            // Fall back to HTTP: all routes over the links may pass through older gateways, which do not forward
            // queries.
            Err(QueryError::Failed(why)) => why,
        }
    } else {
        "it runs an older version, which accepts only read requests, and only over HTTP".to_owned()
    };

    if request.method == Method::GET
        && let Some(addr) = info.api
    {
        compat::get_over_http(api, node, &addr, &request.path, timeout)
            .await
            .map_err(|more| RemoteError::new(node, format!("{why}; {addr}: {more}")))
    } else {
        Err(RemoteError::new(node, why))
    }
}

/// The body of a successful response, as a stream.
///
/// # Errors
/// If there is no response of that gateway, or it is no success.
pub(super) async fn stream(
    api: &Api,
    node: &NodeId,
    request: &Request,
    timeout: Duration,
) -> Result<Body, RemoteError> {
    let (head, body) = send(api, node, request, timeout).await?.into_parts();
    if head.status.is_success() {
        return Ok(body);
    }
    let text = axum::body::to_bytes(body, ANSWER_BYTES_MAX).await.unwrap_or_default();
    let message = serde_json::from_slice::<ApiErrorBody>(&text).map(|body| body.error.message).unwrap_or_default();
    Err(RemoteError { why: format!("{node} answers {}: {message}", head.status), status: Some(head.status) })
}

/// The whole body of a successful response.
///
/// # Errors
/// As for [`stream`], or if the body breaks off or is too long.
pub(super) async fn bytes<A>(
    api: &Api,
    node: &NodeId,
    call: &Call<A>,
    timeout: Duration,
) -> Result<Bytes, RemoteError> {
    let body = stream(api, node, &call.request, timeout).await?;
    axum::body::to_bytes(body, ANSWER_BYTES_MAX).await.map_err(|error| RemoteError::new(node, error))
}

/// The JSON of a successful response.
///
/// # Errors
/// As for [`bytes`], or if the answer has another form.
pub(super) async fn json<T: DeserializeOwned>(
    api: &Api,
    node: &NodeId,
    call: &Call<T>,
    timeout: Duration,
) -> Result<T, RemoteError> {
    serde_json::from_slice(&bytes(api, node, call, timeout).await?).map_err(|error| RemoteError::new(node, error))
}

/// What a gateway has published about itself.
pub(super) fn info_of(node: &Node, of: &NodeId) -> Option<NodeInfo> {
    node.replica().member(of).cloned()
}
