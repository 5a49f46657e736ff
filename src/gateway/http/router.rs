//! Builds the router. Each route has the role of its endpoint: a route without one cannot be written down.

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::{HeaderValue, Method};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, MethodRouter, on};
use futures_util::FutureExt as _;

use crate::http::auth::access::{Connection, OwnGatewayOnly};
use crate::http::auth::revocation::Admitted;
use crate::http::openapi::Route;
use crate::http::relay::{self, Via};
use crate::http::signature::Signature;
use crate::http::state::Api;
use crate::http::stream_limit::StreamLimit;
use crate::http::{body, error, leader_requests, page, pattern_limit, stream_limit};
use sensorctl_api::endpoints;
use sensorctl_api::request::{self, Endpoint};
use sensorctl_core::data::roster::Role;
use sensorctl_values::spelling::encode;

/// Routes with the roles that they need. Only these become the API's router, and its description.
#[derive(Default)]
pub(super) struct Routes(Vec<(Route, Streaming, MethodRouter<Api>)>);

/// Which side of an exchange is a long-lived stream.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Streaming {
    Neither,
    Response,
    Request,
}

/// What happens to a request of one route before its handler.
#[derive(Clone)]
struct Guard {
    api: Api,
    role: Option<Role>,
    streaming: Streaming,
    streams: StreamLimit,
    /// Browser sessions with the acknowledge permission may use this route without its role.
    acknowledges: bool,
    /// The route changes nothing but this gateway.
    is_for_own_gateway: bool,
    /// The request may be sent to a second leader, although the first may have carried it out.
    is_repeatable: bool,
}

impl Routes {
    /// Adds the handler of an endpoint. Its types must be those of the endpoint.
    pub(super) fn route<H, T: 'static>(mut self, endpoint: Endpoint<H::Body, H::Answer>, handler: H) -> Self
    where
        H: Handler<T, Api> + Signature<T>,
    {
        let Endpoint { request: request::Request { method, path, role, .. }, summary, .. } = endpoint;
        let filter = MethodFilter::try_from(method.clone()).expect("a method that axum routes");
        // The handler gets no layer here: a layer on a handler is compiled once for each handler.
        self.0.push((
            Route { method, path, role, summary, describe: H::describe },
            Streaming::Neither,
            on(filter, handler),
        ));
        self
    }

    /// Lets the answer or the body of the route that was added last go on for days.
    pub(super) fn streaming(mut self, side: Streaming) -> Self {
        self.0.last_mut().expect("a route was added").1 = side;
        self
    }

    /// All routes, without their handlers.
    pub(crate) fn into_listed(self) -> Vec<Route> {
        self.0.into_iter().map(|(route, ..)| route).collect()
    }

    /// The router of all routes. Other paths get the page for browsers, or an error.
    pub(crate) fn into_router(self, api: Api) -> Router {
        let streams = StreamLimit::default();
        let guard = |role, streaming, method: &Method, path: &str| {
            let acknowledges = path == endpoints::ACKNOWLEDGE.request.path;
            let is_for_own_gateway = is_for_own_gateway(path);
            let is_repeatable = leader_requests::is_repeatable(method, path);
            middleware::from_fn_with_state(
                Guard {
                    api: api.clone(),
                    role,
                    streaming,
                    streams: streams.clone(),
                    acknowledges,
                    is_for_own_gateway,
                    is_repeatable,
                },
                guard,
            )
        };

        let mut router = Router::new();
        for (route, streaming, handler) in self.0 {
            router = router
                .route(&route.path, handler.route_layer(guard(route.role, streaming, &route.method, &route.path)));
        }

        // A path that this version does not know may be any request of a later one.
        let unknown = || guard(None, Streaming::Neither, &Method::POST, "");
        router
            .fallback(page::or_no_such_path.layer(unknown()))
            .method_not_allowed_fallback(error::no_such_method.layer(unknown()))
            .with_state(api)
    }
}

/// Whether an administrator's route changes nothing but the gateway that is asked.
fn is_for_own_gateway(path: &str) -> bool {
    let own = [
        endpoints::CONFIG.request.path,
        endpoints::RELOAD.request.path,
        endpoints::RESTART.request.path,
        endpoints::TAKE_TURN.request.path,
        endpoints::TEST_RECEIVER.request.path,
        endpoints::TEST_OUTPUT.request.path,
        endpoints::RESEND.request.path,
    ];
    own.iter().any(|own| *own == path)
}

/// Checks access, reads the body unless it is a stream, counts streams against their limit, and passes on what another gateway
/// has to answer.
async fn guard(
    State(Guard { api, role, streaming, streams, acknowledges, is_for_own_gateway, is_repeatable }): State<Guard>,
    request: Request,
    next: Next,
) -> Response {
    let (mut head, body) = request.into_parts();
    let connection: Connection = head.extensions.get().copied().unwrap_or_default();
    let mut via = head.extensions.remove::<Via>();
    if is_for_own_gateway && via.is_none() {
        head.extensions.insert(OwnGatewayOnly);
    }

    // Forwarding requires at least the read role.
    let role = if via.is_some() { role.or(Some(Role::Read)) } else { role };
    let is_permitted =
        acknowledges && api.access.may_acknowledge(connection, &head.headers, api.node.clock().now().wall);
    let required = if is_permitted { Some(Role::Read) } else { role };
    let (mut caller, body) = match api.authorize(connection, &head, required, body) {
        Ok(admitted) => admitted,
        Err(refusal) => return *refusal,
    };
    caller.requester = head.extensions.remove();
    if !caller.is_forwarded()
        && let Err(failure) = pattern_limit::check(&head.uri)
    {
        return failure.into_response();
    }

    // A stream ends when its caller loses the role.
    let admitted = if streaming != Streaming::Neither {
        role.map(|role| Admitted {
            caller: caller.clone(),
            headers: head.headers.clone(),
            role,
            clock: api.node.clock(),
        })
    } else {
        None
    };
    let guarded = |body| match admitted {
        Some(admitted) => admitted.guard(body),
        None => body,
    };

    // The leader records who has acknowledged, and the gateway of a channel who has corrected it.
    let actor = acknowledges.then(|| encode(&caller.actor()));
    if let Some(via) = &mut via
        && !caller.is_forwarded()
        && head.uri.path() == endpoints::CORRECT.request.path
    {
        via.set_query(&format!("by={}", encode(&caller.actor())));
    }
    head.extensions.insert(caller);

    if streaming == Streaming::Request && via.is_none() {
        let body = guarded(body);
        return unbuffered(
            stream_limit::hold(&streams, Request::from_parts(head, body), |request| next.run(request).boxed()).await,
        );
    }

    let body = match body::bytes_of(&api.budget, role, &head.headers, body).await {
        Ok(bytes) => bytes,
        Err(failure) => return failure.into_response(),
    };
    let request = Request::from_parts(head, Body::from(body.clone()));
    let answer = move |request: Request| {
        async move {
            // Only the gateway that the client contacted follows redirects to the leader.
            if via.is_none() && connection.forwarded.is_some() {
                return next.run(request).await;
            }
            let (head, _) = request.into_parts();
            if let Some(via) = via {
                return relay::via(&api, via, &head, body, role, is_repeatable).await;
            }

            let path = match actor {
                Some(actor) => format!("{}?by={actor}", head.uri.path()),
                None => head.uri.path_and_query().map(ToString::to_string).unwrap_or_default(),
            };
            let forwarded =
                request::Request { method: head.method.clone(), path: path.into(), body: body.clone(), role };
            let here = || next.clone().run(Request::from_parts(head.clone(), Body::from(body.clone()))).boxed();
            leader_requests::answer(&api, &forwarded, is_repeatable, &here).await
        }
        .boxed()
    };

    match streaming {
        Streaming::Neither => answer(request).await,
        Streaming::Response | Streaming::Request => {
            unbuffered(stream_limit::hold(&streams, request, answer).await.map(guarded))
        }
    }
}

/// Tells nginx to pass each part of a response on at once.
fn unbuffered(mut response: Response) -> Response {
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}
