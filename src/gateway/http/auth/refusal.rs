//! Why a caller is refused, and the answer that says so.

use axum::http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};

use crate::http::auth::auth_failures::WINDOW;
use crate::http::error::Failure;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_core::data::roster::Role;
use sensorctl_runtime::access::TokenError;
use sensorctl_values::id::NodeId;

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The request has no token, and needs one for this role.
    NoToken(Role),
    /// It has no token, and comes from this service account of the gateway's machine.
    ServiceAccount { user: u32, needs: Role },
    /// It comes from this machine, and only the gateway's owner may administer without a token.
    NotOwner,
    /// It has no token, and would change more than this outpost.
    AtOutpost,
    /// The token was sent unencrypted.
    Unencrypted,
    /// The token is malformed.
    Unreadable(TokenError),
    /// The token is for new gateways.
    ForGateways,
    /// No such token, or it was removed.
    Unknown,
    /// Too many wrong tokens came from this address.
    TooMany,
    /// The token has a smaller role than the request needs.
    TooSmall { has: Role, needs: Role },
}

impl Refusal {
    pub(super) fn answer(self, node: &NodeId) -> Response {
        let unauthorized = StatusCode::UNAUTHORIZED;
        let forbidden = StatusCode::FORBIDDEN;
        let another = "on any gateway, `sensorctl token` makes another";

        let (status, message, hint) = match self {
            Self::NoToken(needs) => (
                unauthorized,
                format!("{node} wants a token. On any gateway: sensorctl token {}", name(needs)),
                "send it over HTTPS, as `Authorization: Bearer sctl_...`",
            ),
            Self::ServiceAccount { user, needs } => (
                unauthorized,
                format!(
                    "{node} wants a token from service accounts, such as user {user}. On any gateway: sudo sensorctl token {}",
                    name(needs)
                ),
                "send it as `Authorization: Bearer sctl_...`, or give it to sensorctl in SENSORCTL_TOKEN",
            ),
            Self::NotOwner => (
                unauthorized,
                format!(
                    "{node} takes this only from root, from its own user, or with an admin token: run it with sudo"
                ),
                "`sudo sensorctl token admin` makes a token; send it as `Authorization: Bearer sctl_...`",
            ),
            Self::AtOutpost => (
                forbidden,
                format!("{node} is an outpost, whose owner may change only that gateway"),
                "run this on a gateway that is no outpost; an admin token does not belong on a machine that may be stolen",
            ),
            Self::Unencrypted => (
                forbidden,
                "this token came without encryption, so others may have read it".to_owned(),
                "remove it, make another with `sensorctl token`, and send that to https:// at the same address",
            ),
            Self::Unreadable(error) => (unauthorized, error.to_string(), another),
            Self::ForGateways => {
                (unauthorized, "this token is for joining gateways, not for API clients".to_owned(), another)
            }
            Self::Unknown => {
                (unauthorized, "this token is not valid here: it was removed, or has expired".to_owned(), another)
            }
            Self::TooMany => (
                StatusCode::TOO_MANY_REQUESTS,
                "too many wrong tokens came from this address".to_owned(),
                "wait a minute, and send a token that is valid",
            ),
            Self::TooSmall { has, needs } => {
                (forbidden, format!("this token may {}; this needs {}", may(has), name(needs)), another)
            }
        };

        let kind = match status {
            StatusCode::UNAUTHORIZED => ErrorKind::Unauthorized,
            StatusCode::FORBIDDEN => ErrorKind::Forbidden,
            _ => ErrorKind::TooMany,
        };
        let mut answer = Failure::new(status, kind, message).hint(hint).into_response();

        if status == StatusCode::UNAUTHORIZED {
            answer.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer realm=\"sensorctl\""));
        }
        if status == StatusCode::TOO_MANY_REQUESTS {
            answer.headers_mut().insert(RETRY_AFTER, HeaderValue::from(WINDOW.as_secs()));
        }
        answer
    }
}

fn name(role: Role) -> &'static str {
    match role {
        Role::Read => "read",
        Role::Write => "write",
        Role::Admin => "admin",
    }
}

fn may(role: Role) -> &'static str {
    match role {
        Role::Read => "read",
        Role::Write => "read and write",
        Role::Admin => "do everything",
    }
}
