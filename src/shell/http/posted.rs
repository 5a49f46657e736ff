//! `POST /v1/readings`, the request that comes most often, is answered past the router.
//!
//! The router copies all that stands between a route and its client for each request, which costs several times what the
//! readings cost. Here the same gate, the same role and the same handler follow each other directly.

use std::convert::Infallible;

use axum::Router;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::Method;
use axum::response::{IntoResponse, Response};
use hyper::Request;
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;

use crate::core::roster::Role;
use crate::shell::http::signature::JsonBytes;
use crate::shell::http::{Api, body, gate, readings, router};
use crate::shell::program::aside;

/// Its path.
const PATH: &str = "/v1/readings";
/// Longer bodies take a millisecond and more to read.
const AT_ONCE_BYTES_MAX: usize = 64 * 1024;

/// Answers requests. Cheap to clone.
#[derive(Clone)]
pub(super) struct Desk {
    api: Api,
    router: TowerToHyperService<Router>,
}

impl Desk {
    pub fn new(api: Api) -> Self {
        Self { router: TowerToHyperService::new(router(api.clone())), api }
    }

    /// Answers a request.
    pub async fn answer(self, request: Request<Incoming>) -> Result<Response, Infallible> {
        if request.method() == Method::POST && request.uri().path() == PATH {
            return Ok(self.take(request.map(Body::new)).await.unwrap_or_else(|refusal| *refusal));
        }
        // In a box, so that what is copied for each posted reading is short.
        Box::pin(aside(self.router.call(request))).await
    }

    async fn take(self, request: Request<Body>) -> Result<Response, Box<Response>> {
        self.api.node.metrics().count_http();
        let (head, body) = request.into_parts();
        let (caller, body) = gate::pass(&self.api, &head, body)?;
        let body = caller.admit(&head.headers, Role::Write, body)?;
        let bytes = body::bytes_of(&head.headers, body).await.map_err(IntoResponse::into_response)?;
        let (query, is_long) = (Query::try_from_uri(&head.uri), bytes.len() > AT_ONCE_BYTES_MAX);
        let push = readings::push(State(self.api), query, JsonBytes::from(bytes));
        let answer = if is_long { Box::pin(aside(push)).await } else { push.await };
        Ok(answer.into_response())
    }
}
