//! Passes a client's request on to the gateway that `/via/NAME/…` names.

use axum::body::Bytes;
use axum::http::request::Parts;
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt as _;

use crate::http::error::Failure;
use crate::http::leader_requests::{self, TIMEOUT};
use crate::http::remote;
use crate::http::state::Api;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_api::request;
use sensorctl_core::cluster::queries::PART_BYTES_MAX;
use sensorctl_core::data::roster::Role;
use sensorctl_values::id::NodeId;

const PREFIX: &str = "/via/";
/// Maximum `/via/NAME` prefixes per path: a gateway in another region, then one that only that region knows.
const NAMES_MAX: usize = 2;

/// The gateway for which a request is meant, and the path to ask it for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Via {
    node: NodeId,
    path: String,
}

impl Via {
    pub(super) fn set_query(&mut self, query: &str) {
        self.path = format!("{}?{query}", self.path.split('?').next().unwrap_or_default());
    }
}

/// Takes the prefixes `/via/NAME` off a request's path, so that its route is found, and notes them as a [`Via`].
///
/// # Errors
/// If a name is wrong, or there are too many.
pub(super) fn take_prefixes<B>(me: &NodeId, request: &mut Request<B>) -> Result<(), Failure> {
    let Some(mut path) = request.uri().path_and_query().map(|all| all.as_str()).filter(|all| all.starts_with(PREFIX))
    else {
        return Ok(());
    };
    let wrong = || Failure::bad_request(format!("write {PREFIX}GATEWAY/v1/…, with at most {NAMES_MAX} gateways"));

    let mut via = None;
    let mut names = 0;
    while let Some(rest) = path.strip_prefix(PREFIX) {
        names += 1;
        if names > NAMES_MAX {
            return Err(wrong());
        }
        let (name, rest) = rest.split_at(rest.find('/').ok_or_else(wrong)?);
        let node = NodeId::new(name).map_err(Failure::bad_request)?;
        via = via.or_else(|| (node != *me).then(|| Via { node, path: rest.to_owned() }));
        path = rest;
    }

    *request.uri_mut() = path.parse().map_err(|_| wrong())?;
    if let Some(via) = via {
        request.extensions_mut().insert(via);
    }
    Ok(())
}

/// The response of the gateway named in the path, or of the leader that it redirects to.
pub(super) async fn via(
    api: &Api,
    Via { node, path }: Via,
    head: &Parts,
    body: Bytes,
    role: Option<Role>,
    is_repeatable: bool,
) -> Response {
    if body.len() > PART_BYTES_MAX {
        let why = format!("a request that is passed on to another gateway has at most {PART_BYTES_MAX} bytes");
        let hint = format!("send it to the API of {node} itself");
        return Failure::new(StatusCode::PAYLOAD_TOO_LARGE, ErrorKind::TooLarge, why).hint(hint).into_response();
    }
    let request = request::Request { method: head.method.clone(), path: path.into(), body, role };

    let (request, node) = (&request, &node);
    let attempt = move || {
        let sending = remote::send_repeating(api, node, request, TIMEOUT, is_repeatable);
        sending.map(|sent| sent.unwrap_or_else(|error| Failure::from(error).into_response())).boxed()
    };
    leader_requests::answer(api, request, is_repeatable, &attempt).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn routed(path: &str) -> Option<(String, Option<(String, String)>)> {
        let mut request = Request::get(path).body(()).unwrap();
        take_prefixes(&NodeId::new("me").unwrap(), &mut request).ok()?;
        let via = request.extensions().get::<Via>().map(|via| (via.node.to_string(), via.path.clone()));
        Some((request.uri().to_string(), via))
    }

    #[test]
    fn the_first_other_gateway_gets_the_rest_of_the_path() {
        let to = |node: &str, path: &str| Some(("/v1/node?a=b".to_owned(), Some((node.to_owned(), path.to_owned()))));
        assert_eq!(routed("/via/gw-2/v1/node?a=b"), to("gw-2", "/v1/node?a=b"));
        assert_eq!(routed("/via/me/via/gw-2/v1/node?a=b"), to("gw-2", "/v1/node?a=b"));
        assert_eq!(routed("/via/gw-2/via/gw-3/v1/node?a=b"), to("gw-2", "/via/gw-3/v1/node?a=b"));
        assert_eq!(routed("/via/me/livez"), Some(("/livez".to_owned(), None)));
        for wrong in ["/via/gw-2", "/via//v1/node", "/via/a/via/b/via/c/v1/node"] {
            assert_eq!(routed(wrong), None, "{wrong}");
        }
    }
}
