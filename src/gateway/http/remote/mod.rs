//! Asks the API of another gateway. An answer counts only if it comes from the gateway that was asked.
//!
//! Requests travel over the gateway links, so they need no other open port, and reach sites behind NAT.

mod links;
mod departure;
pub(super) mod regions;
pub(super) mod polling;

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{Method, StatusCode};
use axum::response::Response;
use serde::de::DeserializeOwned;

use crate::http::error::{Failure, NoLeader};
use crate::http::state::Api;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_api::model::ApiErrorBody;
use sensorctl_api::request::{Call, Request};
use sensorctl_core::data::system::NodeInfo;
use sensorctl_core::node::Node;
use sensorctl_runtime::runner::QueryError;
use sensorctl_values::id::NodeId;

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
    pub(super) fn new(node: &NodeId, why: impl std::fmt::Display) -> Self {
        Self { why: format!("{node} cannot be asked: {why}"), status: None }
    }
}

impl From<RemoteError> for Failure {
    fn from(error: RemoteError) -> Self {
        Self::new(StatusCode::BAD_GATEWAY, ErrorKind::Unreachable, error.why)
            .hint("`sensorctl status` shows which gateways are offline")
    }
}

/// Why a request got no response at all.
#[derive(Debug)]
pub(super) enum SendError {
    /// The recipient is gone or silent. The request has changed nothing.
    Offline(RemoteError),
    /// The request has not reached its recipient, which may be running.
    NotDelivered(RemoteError),
    /// The request may have changed something.
    Unanswered(RemoteError),
}

impl From<SendError> for RemoteError {
    fn from(error: SendError) -> Self {
        let (SendError::Offline(error) | SendError::NotDelivered(error) | SendError::Unanswered(error)) = error;
        error
    }
}

impl From<SendError> for Failure {
    fn from(error: SendError) -> Self {
        match error {
            SendError::Offline(error) | SendError::NotDelivered(error) => error.into(),
            // After a 502, the command line would send the request again through another gateway.
            SendError::Unanswered(error) => Self::new(StatusCode::GATEWAY_TIMEOUT, ErrorKind::Unreachable, error.why)
                .hint("check whether it has, before you repeat it"),
        }
    }
}

impl SendError {
    fn offline(node: &NodeId) -> Self {
        Self::Offline(RemoteError::new(node, "it is dead or unreachable"))
    }

    fn unanswered(node: &NodeId, request: &Request, why: impl std::fmt::Display) -> Self {
        if request.method == Method::GET {
            return Self::Offline(RemoteError::new(node, why));
        }
        let why = format!("{node} has not answered ({why}), and the request may have taken effect");
        Self::Unanswered(RemoteError { why, status: None })
    }

    /// The failure of a request whose recipient was taken for the leader.
    pub(super) fn into_leader_failure(self) -> Failure {
        let progress = match self {
            Self::Offline(_) | Self::NotDelivered(_) => NoLeader::NotBegun,
            Self::Unanswered(_) => NoLeader::Interrupted,
        };
        Failure::from(self).without_leader(progress)
    }
}

/// Sends a request, and returns the response whatever its status. Its head must come within `timeout`, and before the
/// gateway is dead or has left.
///
/// # Errors
/// If there is no response of that gateway.
pub(super) async fn send(
    api: &Api,
    node: &NodeId,
    request: &Request,
    timeout: Duration,
) -> Result<Response, SendError> {
    send_repeating(api, node, request, timeout, request.method == Method::GET).await
}

/// Like [`send`]. A request that `is_repeatable` is sent again if a link on its way breaks.
pub(super) async fn send_repeating(
    api: &Api,
    node: &NodeId,
    request: &Request,
    timeout: Duration,
    is_repeatable: bool,
) -> Result<Response, SendError> {
    let not_delivered = |why: &str| SendError::NotDelivered(RemoteError::new(node, why));
    let wanted = node.clone();
    let is_gone =
        api.node.inspect(move |own, _| own.replica().member(&wanted).map(|_| departure::is_gone(own, &wanted))).await;
    if is_gone.ok().flatten().ok_or_else(|| not_delivered("no gateway of this name is known here"))? {
        return Err(SendError::offline(node));
    }

    match departure::unless_gone(&api.node, node, links::send(api, node, request, timeout, is_repeatable)).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(QueryError::Failed(why))) => {
            Err(if departure::has_gone(&api.node, node).await { SendError::offline(node) } else { not_delivered(&why) })
        }
        Ok(Err(error @ (QueryError::TimedOut(_) | QueryError::Interrupted))) => {
            Err(SendError::unanswered(node, request, error))
        }
        Err(gone) => Err(SendError::unanswered(node, request, gone)),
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
    let why = if message.is_empty() { format!("{node} answers {}", head.status) } else { format!("{node}: {message}") };
    Err(RemoteError { why, status: Some(head.status) })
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

/// The error that a gateway has answered with, as our own.
pub(super) async fn failure_of(node: &NodeId, response: Response) -> Failure {
    let status = response.status();
    let body = axum::body::to_bytes(response.into_body(), ANSWER_BYTES_MAX).await.unwrap_or_default();
    match serde_json::from_slice(&body) {
        Ok(ApiErrorBody { error }) => Failure::passed_on(status, error),
        Err(_) => Failure::busy(format!("the answer of {node} broke off, and the request may have taken effect")),
    }
}

/// What a gateway has published about itself.
pub(super) fn info_of(node: &Node, of: &NodeId) -> Option<NodeInfo> {
    node.replica().member(of).cloned()
}
