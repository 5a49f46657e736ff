//! Answers one request.
//!
//! `POST /v1/readings`, the most frequent request, bypasses the router, which clones its layers for each request: that costs
//! several times what the readings cost. It passes the same access check, with the role of its endpoint.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;

use axum::body::{Body, HttpBody as _};
use axum::extract::{DefaultBodyLimit, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Method};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router, middleware};
use futures_util::{StreamExt as _, stream};
use hyper::Request;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;

use crate::http::auth::access::Connection;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::routes::{self, influx, readings};
use crate::http::signature::JsonBytes;
use crate::http::state::Api;
use crate::http::{body, compress, relay};
use crate::offload::offload;
use sensorctl_api::model::PutReply;
use sensorctl_api::{endpoints, request};
use sensorctl_runtime::guard::Guard;

/// Largest body that is parsed inline. Longer ones take a millisecond or more.
const AT_ONCE_BYTES_MAX: usize = 64 * 1024;
/// The usual sizes of a reply without its stamps, and of a stamp.
const REPLY_BYTES: usize = 128;
const STAMP_BYTES: usize = 20;

/// The router of all paths.
pub(crate) fn router(api: Api) -> Router {
    routes::all()
        .into_router(api)
        .layer(DefaultBodyLimit::disable())
        .layer(middleware::from_fn(influx::translate))
        .layer(middleware::from_fn(compress::answer))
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

    /// Answers a request. A panic fails only this request.
    pub(super) async fn answer(self: Arc<Self>, connection: Connection, request: Request<Body>) -> Result<Response, !> {
        self.api.node.metrics().count_http();
        Ok(guarded(self.api.node.guard(), pin!(self.route(connection, request))).await)
    }

    async fn route(&self, connection: Connection, mut request: Request<Body>) -> Response {
        if request.method() == self.write.method && request.uri().path() == self.write.path {
            return self.take(connection, request).await.unwrap_or_else(|refusal| *refusal);
        }
        if let Err(failure) = relay::take_prefixes(&self.api.node.params().node, &mut request) {
            return failure.into_response();
        }

        let is_limited = has_limited_answer(&request);
        let disconnect = request.extensions_mut().remove();
        request.extensions_mut().insert(connection);
        // Boxed, to shrink the future that is moved for each posted reading.
        let Ok(response) = Box::pin(offload(self.router.call(request))).await;
        if !is_limited {
            return response;
        }

        let admitted = self.api.answers.admit(response, connection.forwarded.is_some(), disconnect);
        admitted.unwrap_or_else(IntoResponse::into_response)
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

/// Whether a long answer to this request counts against the budget. The status must be known in any case, and the files of
/// the page take no memory for each client.
fn has_limited_answer(request: &Request<Body>) -> bool {
    let path = request.uri().path();
    let is_data = path.starts_with("/v1/") || path == endpoints::METRICS.request.path;
    request.method() == Method::GET && is_data && path != endpoints::STATUS.request.path
}

/// Makes a response under the guard. A panic gives a 500, or aborts a body that is already being streamed.
async fn guarded(guard: &Guard, respond: Pin<&mut impl Future<Output = Response>>) -> Response {
    let response = guard.run_async(respond).await.unwrap_or_else(|panic| Failure::from(panic).into_response());
    if response.body().size_hint().exact().is_some() {
        return response;
    }

    let guard = guard.clone();
    response.map(|body| {
        let mut chunks = body.into_data_stream();
        Body::from_stream(stream::poll_fn(move |cx| {
            guard.run(|| chunks.poll_next_unpin(cx)).unwrap_or_else(|panic| {
                chunks = Body::empty().into_data_stream();
                Poll::Ready(Some(Err(axum::Error::new(panic))))
            })
        }))
    })
}

/// The same answer as [`Json`] gives, which sets its header twice and writes through another buffer.
fn json(reply: &PutReply) -> Response {
    let mut body = Vec::with_capacity(REPLY_BYTES + reply.stamps.len() * STAMP_BYTES);
    serde_json::to_writer(&mut body, reply).expect("a reply is JSON");
    let mut answer = Response::new(body.into());
    answer.headers_mut().insert(CONTENT_TYPE, const { HeaderValue::from_static("application/json") });
    answer
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;
    use axum::http::StatusCode;

    use super::*;
    use sensorctl_runtime::task;

    fn broken() -> Response {
        panic!("Ölstand")
    }

    #[tokio::test]
    async fn a_panic_on_any_thread_of_a_request_gives_a_500_and_the_next_request_is_answered() {
        let guard = Guard::default();
        let nested = async { task::spawn_blocking(broken).await.map_err(Failure::from).into_response() };

        for response in [
            guarded(&guard, pin!(async { broken() })).await,
            guarded(&guard, pin!(offload(async { broken() }))).await,
            guarded(&guard, pin!(offload(nested))).await,
        ] {
            assert_eq!(response.status(), StatusCode::INTERNAL_SERVER_ERROR);
            let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
            assert!(str::from_utf8(&body).unwrap().contains("internal error: Ölstand"), "{body:?}");
        }

        assert_eq!(guarded(&guard, pin!(offload(async { "fine".into_response() }))).await.status(), StatusCode::OK);
        assert_eq!(guard.contained().unwrap().count, 3);
    }

    #[tokio::test]
    async fn a_panic_in_a_stream_aborts_it_so_that_it_does_not_look_complete() {
        let guard = Guard::default();
        let lines = stream::iter(0..2).map(|index| Ok::<_, !>(["first"][index]));

        let response = guarded(&guard, pin!(async { Body::from_stream(lines).into_response() })).await;
        let chunks: Vec<_> = response.into_body().into_data_stream().collect().await;

        assert!(matches!(&chunks[..], [Ok(first), Err(_)] if first == "first"), "{chunks:?}");
        assert_eq!(guard.contained().unwrap().count, 1);
    }
}
