//! Lets browsers on other machines see a closed cluster: a link that works once, and the session that it begins.
//!
//! The link's secret is in the URL fragment, so it appears in no request line or log. The page posts it and gets a
//! cookie that scripts cannot read. The cookie holds an ordinary client token with an expiry: all gateways know it, it
//! survives their restarts, and removing it ends the session.

use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::SET_COOKIE;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::http::auth::access::Caller;
use crate::http::auth::session::{LINK_VALID, LINKS_MAX, Permission, cookie_of};
use crate::http::error::Failure;
use crate::http::extract::{JsonBody, Query};
use crate::http::routes::tokens::free_name;
use crate::http::state::Api;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_api::model::{Invitation, Opened};
use sensorctl_core::data::roster::{Grant, Role, Roster};
use sensorctl_core::interface::event::Command;
use sensorctl_runtime::access::{Kind, Secret, Token};

/// The session lifetime.
const SESSION_VALID: Duration = Duration::from_secs(30 * 24 * 3600);
/// Timeout for the disk write.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize, JsonSchema)]
pub(super) struct LinkQuery {
    /// The session may also acknowledge alarms.
    #[serde(default)]
    acknowledge: bool,
}

/// Makes a link. In an open cluster it is the page's address: nobody has to log in there.
pub(super) async fn make(State(api): State<Api>, Query(query): Query<LinkQuery>) -> Result<Json<Invitation>, Failure> {
    let permission = if query.acknowledge { Permission::Acknowledge } else { Permission::Read };
    let link_reply = |path, until_ms| {
        let api = api.node.params().api.as_ref().map(ToString::to_string);
        Json(Invitation { schema: Invitation::SCHEMA.into(), api, path, until_ms })
    };
    if !api.keyring.roster().closed().api {
        return Ok(link_reply("/".to_owned(), None));
    }

    let now = api.node.clock().now();
    let secret = Token::new(Kind::Client, &api.keyring.key(), []).secret();
    if !api.links.add(secret.id(), permission, now.mono) {
        let why = format!("{LINKS_MAX} login links are still unused, which is the limit");
        return Err(Failure::new(StatusCode::TOO_MANY_REQUESTS, ErrorKind::TooMany, why).hint("wait five minutes"));
    }
    Ok(link_reply(format!("/login#{}", secret.letters()), Some((now.wall + LINK_VALID).as_millis())))
}

/// Starts a session for the browser that opened a link.
pub(super) async fn enter(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    opened: Result<JsonBody<Opened>, Failure>,
) -> Result<Response, Failure> {
    let another = "on a gateway, `sensorctl web --share` makes another";
    let Some(secret) = opened.ok().and_then(|JsonBody(opened)| Secret::parse(&opened.secret)) else {
        return Err(Failure::bad_request("this link is incomplete: copy the whole line").hint(another));
    };
    let now = api.node.clock().now();

    if !caller.is_secured() {
        let why = "a browser keeps a session only over HTTPS";
        return Err(
            Failure::new(StatusCode::FORBIDDEN, ErrorKind::Forbidden, why).hint("open the link as it was printed")
        );
    }
    let Some(permission) = api.links.take(&secret.id(), now.mono) else {
        let (status, kind, why) = if caller.may_try_again() {
            (StatusCode::FORBIDDEN, ErrorKind::Forbidden, "this link was used already, or is older than five minutes")
        } else {
            (StatusCode::TOO_MANY_REQUESTS, ErrorKind::TooMany, "too many invalid login links came from this address")
        };
        return Err(Failure::new(status, kind, why).hint(another));
    };

    let token = Token::new(Kind::Client, &api.keyring.key(), []);
    let stem = match permission {
        Permission::Read => "browser",
        Permission::Acknowledge => {
            let (note, grant) = Roster::acknowledge_note(&token.id());
            api.run(Command::Grant { token: note, grant }, TIMEOUT).await?;
            "browser-ack"
        }
    };
    let name = free_name(&api.keyring.roster(), stem, now.wall);
    let grant = Grant::Client { name, role: Role::Read, until: Some(now.wall + SESSION_VALID) };
    api.run(Command::Grant { token: token.id(), grant }, TIMEOUT).await?;

    let name = cookie_of(&api.node.params().cluster);
    let age = SESSION_VALID.as_secs();
    let cookie = format!("{name}={token}; Max-Age={age}; Path=/; Secure; HttpOnly; SameSite=Strict");
    Ok((StatusCode::NO_CONTENT, [(SET_COOKIE, cookie)]).into_response())
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;
    use crate::http::auth::session::{Links, session_of};
    use axum::http::HeaderMap;
    use axum::http::header::COOKIE;
    use sensorctl_values::id::Hash;
    use sensorctl_values::time::Mono;

    #[test]
    fn a_link_works_once_within_five_minutes() {
        let (links, link) = (Links::default(), Hash::of(b"link"));
        assert_eq!(links.take(&link, Mono::ZERO), None);
        assert!(links.add(link, Permission::Read, Mono::ZERO));
        assert_eq!(links.take(&link, Mono::ZERO + (LINK_VALID - Duration::from_micros(1))), Some(Permission::Read));
        assert_eq!(links.take(&link, Mono::ZERO), None);
        assert!(links.add(link, Permission::Read, Mono::ZERO));
        assert_eq!(links.take(&link, Mono::ZERO + LINK_VALID), None);
    }

    #[test]
    fn links_that_nobody_opens_do_not_fill_the_memory() {
        let links = Links::default();
        let added = (0..LINKS_MAX + 5)
            .filter(|number| links.add(Hash::of(&number.to_le_bytes()), Permission::Read, Mono::ZERO));
        assert_eq!(added.count(), LINKS_MAX);
        assert!(links.add(Hash::of(b"later"), Permission::Read, Mono::ZERO + LINK_VALID));
    }

    #[test]
    fn a_session_is_that_of_its_own_cluster() {
        let token = Token::new(Kind::Client, &Hash::of(b"key"), []);
        let (ours, theirs) = (cookie_of("greenhouse"), cookie_of("cold store"));
        let text = format!("a=b; {theirs}=sctl_other; {ours}={token}");
        let headers = HeaderMap::from_iter([(COOKIE, HeaderValue::from_str(&text).unwrap())]);
        assert!(session_of(&headers, &ours) == Some(token));
        assert!(session_of(&headers, &theirs).is_none());
        assert!(session_of(&HeaderMap::new(), &ours).is_none());
    }
}
