//! `POST /v1/readings`, the request that comes most often, is answered past the router.
//!
//! The router copies all that stands between a route and its client for each request, which costs several times what the
//! readings cost. Here the same gate, the same role and the same handler follow each other directly.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Method};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use hyper::Request;
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;

use crate::http::access::Connection;
use crate::http::model::PutReply;
use crate::http::signature::JsonBytes;
use crate::http::{Api, body, gate, readings, router};
use crate::program::aside;
use sensorctl_core::roster::Role;

/// Its path.
const PATH: &str = "/v1/readings";
/// Longer bodies take a millisecond and more to read.
const AT_ONCE_BYTES_MAX: usize = 64 * 1024;

/// Answers requests.
pub(super) struct Desk {
    api: Api,
    router: TowerToHyperService<Router>,
}

impl Desk {
    pub fn new(api: Api) -> Self {
        Self { router: TowerToHyperService::new(router(api.clone())), api }
    }

    /// Answers a request.
    pub async fn answer(
        self: Arc<Self>,
        connection: Connection,
        mut request: Request<Incoming>,
    ) -> Result<Response, Infallible> {
        if request.method() == Method::POST && request.uri().path() == PATH {
            return Ok(self.take(connection, request.map(Body::new)).await.unwrap_or_else(|refusal| *refusal));
        }
        request.extensions_mut().insert(connection);
        // In a box, so that what is copied for each posted reading is short.
        Box::pin(aside(self.router.call(request))).await
    }

    async fn take(&self, connection: Connection, request: Request<Body>) -> Result<Response, Box<Response>> {
        self.api.node.metrics().count_http();
        let (head, body) = request.into_parts();
        let (caller, body) = gate::pass(&self.api, connection, &head, body)?;
        let body = caller.admit(&head.headers, Role::Write, body)?;
        let bytes = body::bytes_of(&head.headers, body).await.map_err(IntoResponse::into_response)?;
        let query = head.uri.query().map_or_else(|| Ok(Query::default()), |_| Query::try_from_uri(&head.uri));
        let is_long = bytes.len() > AT_ONCE_BYTES_MAX;
        let push = readings::push(State(self.api.clone()), query, JsonBytes::from(bytes));
        let answer = if is_long { Box::pin(aside(push)).await } else { push.await };
        Ok(answer.map_or_else(IntoResponse::into_response, |Json(reply)| json(&reply)))
    }
}

/// The same answer as [`Json`] gives, which sets its header twice and writes through another buffer.
fn json(reply: &PutReply) -> Response {
    let mut answer = Response::new(serde_json::to_vec(reply).expect("a reply is JSON").into());
    answer.headers_mut().insert(CONTENT_TYPE, const { HeaderValue::from_static("application/json") });
    answer
}
