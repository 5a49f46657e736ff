//! Answers one request.
//!
//! `POST /v1/readings`, the most frequent request, bypasses the router, which clones its layers for each request: that costs
//! several times what the readings cost. It passes the same access check, with the role of its endpoint.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::{Json, Router, middleware};
use hyper::Request;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;

use crate::api::model::PutReply;
use crate::api::{endpoints, request};
use crate::http::auth::access::Connection;
use crate::http::extract::Query;
use crate::http::routes::{self, influx, readings};
use crate::http::signature::JsonBytes;
use crate::http::state::Api;
use crate::http::{body, compress, relay};
use crate::offload::offload;

/// Largest body that is parsed inline. Longer ones take a millisecond or more.
const AT_ONCE_BYTES_MAX: usize = 64 * 1024;
/// The usual sizes of a reply without its stamps, and of a stamp.
const REPLY_BYTES: usize = 128;
const STAMP_BYTES: usize = 20;

/// The router of all paths.
pub fn router(api: Api) -> Router {
    routes::all()
        .into_router(api)
        .layer(DefaultBodyLimit::disable())
        .layer(middleware::from_fn(influx::translate))
        .layer(middleware::from_fn(compress::json))
}

/// Answers requests.
pub(super) struct ApiService {
    api: Api,
    router: TowerToHyperService<Router>,
    /// The request that bypasses the router.
    write: request::Request,
}

impl ApiService {
    pub(super) fn new(api: Api) -> Self {
        Self { router: TowerToHyperService::new(router(api.clone())), api, write: endpoints::WRITE.request }
    }

    /// Answers a request.
    pub(super) async fn answer(
        self: Arc<Self>,
        connection: Connection,
        mut request: Request<Body>,
    ) -> Result<Response, Infallible> {
        self.api.node.metrics().count_http();
        if request.method() == self.write.method && request.uri().path() == self.write.path {
            return Ok(self.take(connection, request).await.unwrap_or_else(|refusal| *refusal));
        }
        if let Err(failure) = relay::take_prefixes(&self.api.node.params().node, &mut request) {
            return Ok(failure.into_response());
        }
        request.extensions_mut().insert(connection);
        // Boxed, to shrink the future that is moved for each posted reading.
        Box::pin(offload(self.router.call(request))).await
    }

    async fn take(&self, connection: Connection, request: Request<Body>) -> Result<Response, Box<Response>> {
        let (head, body) = request.into_parts();
        let (_, body) = self.api.authorize(connection, &head, self.write.role, body)?;
        let bytes = body::bytes_of(&self.api.budget, self.write.role, &head.headers, body)
            .await
            .map_err(IntoResponse::into_response)?;
        let query = head.uri.query().map_or_else(|| Ok(Query(Default::default())), |_| Query::of(&head.uri));
        let query = query.map_err(IntoResponse::into_response)?;
        let is_long = bytes.len() > AT_ONCE_BYTES_MAX;
        let push = readings::push(State(self.api.clone()), query, JsonBytes::from(bytes));
        let answer = if is_long { Box::pin(offload(push)).await } else { push.await };
        Ok(answer.map_or_else(IntoResponse::into_response, |Json(reply)| json(&reply)))
    }
}

/// The same answer as [`Json`] gives, which sets its header twice and writes through another buffer.
fn json(reply: &PutReply) -> Response {
    let mut body = Vec::with_capacity(REPLY_BYTES + reply.stamps.len() * STAMP_BYTES);
    serde_json::to_writer(&mut body, reply).expect("a reply is JSON");
    let mut answer = Response::new(body.into());
    answer.headers_mut().insert(CONTENT_TYPE, const { HeaderValue::from_static("application/json") });
    answer
}
