//! Judges who asks, in a closed cluster. An open one answers everybody.
//!
//! A client proves who it is by a token, a browser by the one in its cookie, and a gateway by its key. Without either it counts where a request comes from:
//! programs on this machine and those elsewhere each have the roles that the configuration gives them.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::http::header::{AUTHORIZATION, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};

use crate::config::AccessConfig;
use crate::http::auth::auth_failures::{AuthFailures, WINDOW};
use crate::http::auth::callers::Callers;
use crate::http::auth::origin::is_proxied;
use crate::http::auth::session::{cookie_of, session_of};
use crate::http::error::Failure;
use sensorctl_core::id::{Hash, NodeId};
use sensorctl_core::roster::{Role, Roster};
use sensorctl_core::time::{Mono, Now};
use sensorctl_runtime::access::{Keyring, Kind, Token, TokenError};

/// What this gateway lets whom do.
#[derive(Debug)]
pub(crate) struct Access {
    node: NodeId,
    keyring: Arc<Keyring>,
    /// Roles of programs on this machine.
    local: Vec<Role>,
    /// Roles of all others.
    anyone: Vec<Role>,
    /// The name of the cookie in which browsers keep their session.
    cookie: String,
    /// Who has sent wrong tokens.
    tries: Mutex<AuthFailures>,
    /// Who needs a token once the API is closed.
    callers: Mutex<Callers>,
}

/// A connection over TLS, and the key that its client has proved, if any.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Secured {
    pub key: Option<Hash>,
}

/// The connection on which a request came.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Connection {
    /// The client's address.
    pub peer: Option<IpAddr>,
    /// The address of this machine that the client has called.
    pub own: Option<IpAddr>,
    pub secured: Option<Secured>,
    /// For a request that came over the gateway links: the role that the first gateway has checked its client for.
    pub forwarded: Option<Role>,
}

/// Who sent a request, as far as its connection and its head tell without any token.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    access: Arc<Access>,
    at: Now,
    peer: Option<IpAddr>,
    /// The address that was called. Only this machine can call it from there.
    own: Option<IpAddr>,
    is_proxied: bool,
    secured: Option<Secured>,
    forwarded: Option<Role>,
}

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Refusal {
    /// It has no token, and needs one for this role.
    NoToken(Role),
    /// Others on its way could read the token.
    InTheClear,
    /// This is no whole token.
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

impl Access {
    pub fn new(node: NodeId, cluster: &str, keyring: Arc<Keyring>, config: &AccessConfig) -> Self {
        let AccessConfig { local, anyone, .. } = config.clone();
        Self {
            node,
            keyring,
            local,
            anyone,
            cookie: cookie_of(cluster),
            tries: Mutex::default(),
            callers: Mutex::default(),
        }
    }

    /// Who used the open API within a day, and would be refused if it were closed.
    pub fn callers(&self, now: Mono) -> Vec<(IpAddr, Duration, u64)> {
        self.callers.lock().unwrap_or_else(PoisonError::into_inner).recent(now)
    }
}

impl Caller {
    /// Who sent the request with these headers, which has passed the origin check.
    pub fn new(access: &Arc<Access>, at: Now, connection: Connection, headers: &HeaderMap) -> Self {
        let Connection { peer, own, secured, forwarded } = connection;
        let (peer, own) = (peer.map(|peer| peer.to_canonical()), own.map(|own| own.to_canonical()));
        Self { access: access.clone(), at, peer, own, is_proxied: is_proxied(headers), secured, forwarded }
    }

    /// Checks that the caller has this role.
    ///
    /// # Errors
    /// The answer for a caller who has not.
    pub fn require(&self, headers: &HeaderMap, needs: Role) -> Result<(), Box<Response>> {
        self.judge(headers, needs).map_err(|refusal| refusal.answer(&self.access.node).into())
    }

    fn judge(&self, headers: &HeaderMap, needs: Role) -> Result<(), Refusal> {
        if let Some(has) = self.forwarded {
            return if has >= needs { Ok(()) } else { Err(Refusal::TooSmall { has, needs }) };
        }
        let roster = self.access.keyring.roster();
        if roster.closed().api {
            return self.judge_stranger(&roster, headers, needs);
        }
        if let Some(peer) = self.peer.filter(|_| self.judge_stranger(&roster, headers, needs).is_err()) {
            self.access.callers.lock().unwrap_or_else(PoisonError::into_inner).note(peer, self.at.mono);
        }
        Ok(())
    }

    fn judge_stranger(&self, roster: &Roster, headers: &HeaderMap, needs: Role) -> Result<(), Refusal> {
        if let Some(text) = token_of(headers) {
            // From this machine's own proxy a request comes in the clear, however it came there.
            if self.secured.is_none() && !self.is_from_here() {
                return Err(Refusal::InTheClear);
            }
            let token: Token = text.parse().map_err(|error| self.wrong(Refusal::Unreadable(error)))?;
            return match roster.role(&token.id(), self.at.wall) {
                Some(has) if has >= needs => Ok(()),
                Some(has) => Err(Refusal::TooSmall { has, needs }),
                None if token.kind == Kind::Gateway => Err(self.wrong(Refusal::ForGateways)),
                None => Err(self.wrong(Refusal::Unknown)),
            };
        }
        // Without TLS a cookie may come from anybody on its way. One that has ended is no attempt to guess.
        let session = self.secured.and_then(|_| session_of(headers, &self.access.cookie));
        if session.and_then(|token| roster.role(&token.id(), self.at.wall)).is_some_and(|has| has >= needs) {
            return Ok(());
        }
        let key = self.secured.and_then(|secured| secured.key);
        if needs == Role::Read && key.is_some_and(|key| roster.gateway(&key).is_some()) {
            return Ok(());
        }
        let is_local = self.is_from_here() && !self.is_proxied;
        let given = if is_local { &self.access.local } else { &self.access.anyone };
        // Whoever has stolen an outpost is on its machine.
        let is_too_much = needs == Role::Admin && roster.is_outpost(&self.access.keyring.key());
        if given.contains(&needs) && !is_too_much { Ok(()) } else { Err(Refusal::NoToken(needs)) }
    }

    /// Whether it came over TLS.
    pub fn is_secured(&self) -> bool {
        self.secured.is_some()
    }

    fn is_from_here(&self) -> bool {
        self.peer.is_some_and(|peer| peer.is_loopback() || Some(peer) == self.own)
    }

    /// Counts a wrong token, and says so if there were too many. A right one is never refused for that: another program
    /// behind the same address may go on asking with a token that was removed.
    fn wrong(&self, refusal: Refusal) -> Refusal {
        if self.may_try_again() { refusal } else { Refusal::TooMany }
    }

    /// Counts a wrong token or link.
    pub fn may_try_again(&self) -> bool {
        let Some(peer) = self.peer else { return true };
        self.access.tries.lock().unwrap_or_else(PoisonError::into_inner).may_go_on(peer, self.at.mono)
    }
}

/// The token that a request brings. Other credentials are for somebody else, such as a proxy.
fn token_of(headers: &HeaderMap) -> Option<&str> {
    headers.get_all(AUTHORIZATION).iter().find_map(|value| {
        let (scheme, text) = value.to_str().ok()?.trim().split_once(' ')?;
        let text = text.trim_start();
        let is_ours = text.get(..5).is_some_and(|start| start.eq_ignore_ascii_case("sctl_"));
        (scheme.eq_ignore_ascii_case("bearer") && is_ours).then_some(text)
    })
}

impl Refusal {
    fn answer(self, node: &NodeId) -> Response {
        let (unauthorized, forbidden) = (StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN);
        let another = "on any gateway, `sensorctl token` makes another";
        let (status, message, hint) = match self {
            Self::NoToken(needs) => (
                unauthorized,
                format!("{node} wants a token. On any gateway: sensorctl token {}", name(needs)),
                "send it over HTTPS, as `Authorization: Bearer sctl_...`",
            ),
            Self::InTheClear => (
                forbidden,
                "this token came without encryption, so others may have read it".to_owned(),
                "remove it, make another with `sensorctl token`, and send that to https:// at the same address",
            ),
            Self::Unreadable(error) => (unauthorized, error.to_string(), another),
            Self::ForGateways => (unauthorized, "this token lets in gateways, not clients".to_owned(), another),
            Self::Unknown => (unauthorized, "this token is not valid here: it was removed".to_owned(), another),
            Self::TooMany => (
                StatusCode::TOO_MANY_REQUESTS,
                "too many wrong tokens came from this address".to_owned(),
                "wait a minute, and send a token that is valid",
            ),
            Self::TooSmall { has, needs } => {
                let what = if needs == Role::Write { "put" } else { "this" };
                (forbidden, format!("this token may {}; {what} needs {}", may(has), name(needs)), another)
            }
        };
        let kind = match status {
            StatusCode::UNAUTHORIZED => "unauthorized",
            StatusCode::FORBIDDEN => "forbidden",
            _ => "too_many",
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
