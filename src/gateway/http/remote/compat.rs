//! Fallbacks for querying gateways that run an earlier release. The core's `system::compat` lists the releases.

use std::time::Duration;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;

use crate::api::endpoints;
use crate::api::model::NodeStatus;
use crate::http::state::Api;
use crate::text::chain;
use crate::tls::by_key::UnknownKey;
use sensorctl_core::id::NodeId;
use sensorctl_core::state::entry::Scope;
use sensorctl_core::view::MemberView;
use sensorctl_runtime::transport::partition;

/// Why a gateway was not queried over HTTP.
#[derive(Debug, thiserror::Error)]
pub(super) enum HttpQueryError {
    #[error("{id} answers there")]
    OtherGateway { id: String },
    #[error("no answer in time")]
    Timeout,
    #[error("{}", UnknownKey)]
    UnknownKey,
    #[error("{}", chain(.0))]
    Request(reqwest::Error),
    #[error(transparent)]
    Response(axum::http::Error),
}

impl From<reqwest::Error> for HttpQueryError {
    fn from(error: reqwest::Error) -> Self {
        if UnknownKey::is_why(&error) { Self::UnknownKey } else { Self::Request(error.without_url()) }
    }
}

/// Queries `addr` after verifying that it is `node`: a loopback or private address may lead to another gateway.
///
/// Needed for the first and second 0.1.0, which neither answer nor forward `QUERY`.
pub(super) async fn get_over_http(
    api: &Api,
    node: &NodeId,
    addr: &str,
    path: &str,
    timeout: Duration,
) -> Result<Response, HttpQueryError> {
    let exchange = async {
        partition::until_connected(api.node.params().node.as_str(), node.as_str()).await;
        let identify = api.get(&format!("{addr}{}", endpoints::NODE.request.path));
        let response: NodeStatus = identify.send().await?.error_for_status()?.json().await?;
        if response.id != node.as_str() {
            return Err(HttpQueryError::OtherGateway { id: response.id });
        }
        Ok(api.get(&format!("{addr}{path}")).send().await?)
    };
    let answer = tokio::time::timeout(timeout, exchange).await.map_err(|_| HttpQueryError::Timeout)??;

    let mut head = Response::builder().status(answer.status());
    if let Some(kind) = answer.headers().get(CONTENT_TYPE) {
        head = head.header(CONTENT_TYPE, kind);
    }
    head.body(Body::from_stream(answer.bytes_stream())).map_err(HttpQueryError::Response)
}

/// Whether the readings of a gateway stay in its region.
///
/// Needed for the first and second 0.1.0, which do not announce their scope. It is usually the same as `own_scope`.
pub(super) fn is_regional(member: &MemberView, own_scope: Scope) -> bool {
    member.regional || (!member.queries && own_scope == Scope::Region)
}
