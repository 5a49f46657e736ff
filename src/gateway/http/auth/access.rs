//! Authorizes requests in a closed cluster. An open cluster allows all.
//!
//! A client proves who it is by a token, a browser by the one in its cookie, a gateway by its key, and the gateway's owner by a
//! secret in the data directory. Without any of these it counts where a request comes from: programs on this machine and those
//! elsewhere each have the roles that the configuration gives them. If the roster says so, service accounts count as
//! elsewhere: a web server among them may pass on anybody's requests.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use parking_lot::Mutex;

use crate::http::auth::auth_failures::AuthFailures;
use crate::http::auth::callers::Callers;
use crate::http::auth::origin::is_proxied;
use crate::http::auth::refusal::Refusal;
use crate::http::auth::session::{cookie_of, session_of};
use crate::http::auth::token_uses::TokenUses;
use crate::machine::socket_owner::{self, SocketOwner};
use sensorctl_api::{OWNER_DIR, OWNER_PROOF};
use sensorctl_config::AccessConfig;
use sensorctl_core::data::roster::{Grant, Role, Roster};
use sensorctl_runtime::access::{Keyring, Kind, Token, owner};
use sensorctl_values::id::{Hash, NodeId};
use sensorctl_values::time::{Mono, Now, Wall};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use tracing::warn;

/// How long writes from closed sockets are reported after the last one. A script may run once a day.
const CLOSED_SOCKETS_REPORTED_FOR: Duration = Duration::from_hours(24);

/// This gateway's access policy.
#[derive(Debug)]
pub(crate) struct Access {
    node: NodeId,
    keyring: Arc<Keyring>,
    /// Roles of programs on this machine.
    local: Vec<Role>,
    /// Roles of remote clients.
    anyone: Vec<Role>,
    /// Whether the kernel names the user of a local connection.
    knows_users: bool,
    /// The name of the cookie in which browsers keep their session.
    cookie: String,
    /// Who has sent wrong tokens.
    tries: Mutex<AuthFailures>,
    /// Clients that would need a token if the API were closed.
    callers: Mutex<Callers>,
    /// The number of local writes that were refused since their socket had closed, and the time of the last.
    closed_sockets: Mutex<Option<(u64, Mono)>>,
    /// The data directory, as an absolute path. A gateway without one knows no owner.
    dir: Option<PathBuf>,
    pub uses: TokenUses,
}

/// How a request was authorized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proof {
    /// The request has the token with this id, or that token's cookie.
    Token(Hash),
    /// The client can read the owner's secret.
    Owner,
    /// The request comes from this machine.
    Local,
    /// The request comes from a gateway, or the API is open to the client.
    None,
}

/// Marks a request that concerns only the gateway that it was sent to. The owner of an outpost may make it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnGatewayOnly;

/// The connection on which a request came.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Connection {
    /// The client's address.
    pub peer: Option<IpAddr>,
    /// The address of this machine that the client has called.
    pub own: Option<SocketAddr>,
    /// Who had the client's socket when the connection was accepted.
    pub user: SocketOwner,
    pub has_tls: bool,
    /// For a request that came over the gateway links: the role that the first gateway has checked its client for.
    pub forwarded: Option<Role>,
}

/// A request's sender, as identified by its connection and headers without a token.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    access: Arc<Access>,
    at: Now,
    peer: Option<IpAddr>,
    /// The local address that the client connected to. A client with the same IP address is on this machine.
    own: Option<SocketAddr>,
    user: SocketOwner,
    is_proxied: bool,
    has_tls: bool,
    forwarded: Option<Role>,
    proof: Proof,
    /// The gateway whose client has sent a request that came over the links.
    pub requester: Option<NodeId>,
    /// See [`OwnGatewayOnly`].
    pub is_for_own_gateway: bool,
}

impl Access {
    pub(crate) fn new(
        node: NodeId,
        cluster: &str,
        keyring: Arc<Keyring>,
        config: &AccessConfig,
        dir: Option<&Path>,
    ) -> Self {
        let AccessConfig { local, anyone, .. } = config.clone();
        let dir = dir.and_then(|dir| dir.canonicalize().ok());
        // Write the secret now, since the disk may be full when the owner needs it.
        if keyring.is_closed()
            && let Some(dir) = &dir
        {
            prepare_owner(dir);
        }

        Self {
            node,
            keyring,
            local,
            anyone,
            knows_users: SocketOwner::can_be_known(),
            cookie: cookie_of(cluster),
            tries: Mutex::default(),
            callers: Mutex::default(),
            closed_sockets: Mutex::default(),
            uses: TokenUses::open(dir.as_deref()),
            dir,
        }
    }

    /// Whether every program on this machine may administer.
    pub(crate) fn is_admin_for_all_local(&self, roster: &Roster) -> bool {
        self.local.contains(&Role::Admin) && !(self.dir.is_some() && roster.is_admin_for_owner())
    }

    /// Whether service accounts on this machine have a role without a token that other machines lack.
    pub(crate) fn admits_services(&self, roster: &Roster) -> bool {
        let has_further_role = self.local.iter().any(|role| !self.anyone.contains(role));
        has_further_role && !(self.knows_users && roster.services_need_token())
    }

    /// Whether the request has the cookie of a session that may acknowledge alarms.
    pub(crate) fn may_acknowledge(&self, connection: Connection, headers: &HeaderMap, now: Wall) -> bool {
        connection.has_tls
            && session_of(headers, &self.cookie)
                .is_some_and(|token| self.keyring.roster().may_acknowledge(&token.id(), now))
    }

    /// Who used the open API within a day, and would be refused if it were closed.
    pub(crate) fn callers(&self, now: Mono) -> Vec<(IpAddr, Duration, u64)> {
        self.callers.lock().recent(now)
    }

    /// The number of local writes that were refused since their socket had closed, if one of them is recent.
    pub(crate) fn closed_socket_writes(&self, now: Mono) -> u64 {
        match *self.closed_sockets.lock() {
            Some((count, last)) if now.since(last) < CLOSED_SOCKETS_REPORTED_FOR => count,
            _ => 0,
        }
    }
}

impl Caller {
    /// Who sent the request with these headers, which has passed the origin check.
    pub(crate) fn new(access: &Arc<Access>, at: Now, connection: Connection, headers: &HeaderMap) -> Self {
        let Connection { peer, own, user, has_tls, forwarded } = connection;
        let access = access.clone();
        let peer = peer.map(|peer| peer.to_canonical());
        let is_proxied = is_proxied(headers);
        Self {
            access,
            at,
            peer,
            own,
            user,
            is_proxied,
            has_tls,
            forwarded,
            proof: Proof::None,
            requester: None,
            is_for_own_gateway: false,
        }
    }

    /// Checks that the caller has this role.
    ///
    /// # Errors
    /// The error response for a caller without the role.
    pub(crate) fn require(&mut self, headers: &HeaderMap, needs: Role) -> Result<(), Box<Response>> {
        let roster = self.access.keyring.roster();
        match self.authenticate(&roster, headers, needs, self.at.wall) {
            Ok(proof) => {
                if let Proof::Token(id) = proof {
                    self.access.uses.note(id, self.at.wall);
                }
                self.proof = proof;
                Ok(())
            }
            Err(_) if !roster.closed().api && self.forwarded.is_none() => {
                let mut callers = self.access.callers.lock();
                if let Some(peer) = self.peer
                    && (!self.is_local() || needs < Role::Admin)
                {
                    callers.note(peer, self.at.mono);
                }
                Ok(())
            }
            Err(refusal) => {
                self.count_closed_socket(&refusal);
                Err(self.answer(refusal).into())
            }
        }
    }

    /// Counts a write that its open socket might have allowed. Its sender never reads the refusal.
    fn count_closed_socket(&self, refusal: &Refusal) {
        let is_closed = self.is_local() && self.user == SocketOwner::None;
        if is_closed && matches!(refusal, Refusal::NoToken(Role::Write)) && self.access.local.contains(&Role::Write) {
            let mut closed = self.access.closed_sockets.lock();
            *closed = Some((closed.map_or(0, |(count, _)| count) + 1, self.at.mono));
        }
    }

    /// Whether an authorized request would still be authorized at this time.
    pub(crate) fn is_still_allowed(&self, headers: &HeaderMap, needs: Role, now: Wall) -> bool {
        let roster = self.access.keyring.roster();
        let proof = self.authenticate(&roster, headers, needs, now);
        if let Ok(Proof::Token(id)) = proof {
            self.access.uses.note(id, now);
        }
        proof.is_ok() || !roster.closed().api
    }

    /// Whether the request has come over the gateway links.
    pub(crate) fn is_forwarded(&self) -> bool {
        self.forwarded.is_some()
    }

    /// The caller's identity, for the audit trail.
    pub(crate) fn actor(&self) -> String {
        let roster = self.access.keyring.roster();
        match (self.proof, &self.requester, self.peer) {
            (Proof::Token(id), ..) => match roster.line(&id).map(|line| &line.grant) {
                Some(Grant::Client { name, .. }) => format!("token {name}"),
                _ => "a removed token".to_owned(),
            },
            (Proof::Owner, ..) => "the owner".to_owned(),
            (Proof::Local, ..) => "a local program".to_owned(),
            (Proof::None, Some(gateway), _) => format!("a client of {gateway}"),
            (Proof::None, None, Some(peer)) => format!("a client at {peer}"),
            (Proof::None, None, None) => "a client".to_owned(),
        }
    }

    fn authenticate(&self, roster: &Roster, headers: &HeaderMap, needs: Role, now: Wall) -> Result<Proof, Refusal> {
        if let Some(has) = self.forwarded {
            return if has >= needs { Ok(Proof::None) } else { Err(Refusal::TooSmall { has, needs }) };
        }

        if let Some(text) = token_of(headers) {
            return self.authenticate_token(roster, text, needs, now);
        }

        // Without TLS, anyone on the path could have sent the cookie. An expired one does not count as a guess.
        if self.has_tls
            && let Some(id) = session_of(headers, &self.access.cookie).map(|token| token.id())
            && roster.role(&id, now).is_some_and(|has| has >= needs)
        {
            return Ok(Proof::Token(id));
        }

        if needs == Role::Admin && roster.is_outpost(&self.access.keyring.key()) {
            return self.authenticate_at_outpost(headers);
        }
        if self.is_local() {
            if self.is_owner(headers) {
                Ok(Proof::Owner)
            } else if self.user.may_be_service() && roster.services_need_token() {
                self.authenticate_service(needs)
            } else if !self.access.local.contains(&needs) {
                Err(Refusal::NoToken(needs))
            } else if needs == Role::Admin && !self.access.is_admin_for_all_local(roster) {
                Err(Refusal::NotOwner)
            } else {
                Ok(Proof::Local)
            }
        } else if self.access.anyone.contains(&needs) {
            Ok(Proof::None)
        } else {
            Err(Refusal::NoToken(needs))
        }
    }

    /// Checks that a token came safely, is on the roster, and has the role.
    fn authenticate_token(&self, roster: &Roster, text: &str, needs: Role, now: Wall) -> Result<Proof, Refusal> {
        // A local proxy forwards requests in plaintext, however it received them.
        if !self.has_tls && !self.is_from_here() {
            return Err(Refusal::Unencrypted);
        }

        let token: Token = text.parse().map_err(Refusal::Unreadable)?;
        let id = token.id();
        match roster.role(&id, now) {
            Some(has) if has >= needs => Ok(Proof::Token(id)),
            Some(has) => Err(Refusal::TooSmall { has, needs }),
            None if token.kind == Kind::Gateway => Err(Refusal::ForGateways),
            None => Err(Refusal::Unknown),
        }
    }

    /// A service account may do what a client on another machine may.
    fn authenticate_service(&self, needs: Role) -> Result<Proof, Refusal> {
        match self.user {
            _ if self.access.anyone.contains(&needs) => Ok(Proof::None),
            SocketOwner::User(user) => Err(Refusal::ServiceAccount { user, needs }),
            SocketOwner::None | SocketOwner::Unknown => Err(Refusal::NoToken(needs)),
        }
    }

    /// An outpost may be stolen, so its owner administers only that gateway.
    fn authenticate_at_outpost(&self, headers: &HeaderMap) -> Result<Proof, Refusal> {
        if !self.is_for_own_gateway {
            Err(Refusal::AtOutpost)
        } else if !self.is_local() {
            Err(Refusal::NoToken(Role::Admin))
        } else if self.is_owner(headers) {
            Ok(Proof::Owner)
        } else {
            Err(Refusal::NotOwner)
        }
    }

    fn is_owner(&self, headers: &HeaderMap) -> bool {
        let all = headers.get(OWNER_PROOF).zip(self.access.dir.as_ref()).zip(self.own);
        all.is_some_and(|((proof, dir), own)| owner::verify(dir, own, proof.as_bytes()))
    }

    /// The answer to a refused request. A program on this machine learns where the owner's secret is.
    fn answer(&self, refusal: Refusal) -> Response {
        // A valid token is never rate-limited: another program at the same address may keep retrying a removed token.
        let is_wrong = matches!(refusal, Refusal::Unreadable(_) | Refusal::ForGateways | Refusal::Unknown);
        let refusal = if is_wrong && !self.may_try_again() { Refusal::TooMany } else { refusal };
        let mut answer = refusal.answer(&self.access.node);

        let may_be_owner = self.is_local() && matches!(refusal, Refusal::NoToken(_) | Refusal::NotOwner);
        if may_be_owner && let Some(dir) = self.access.dir.as_ref() {
            prepare_owner(dir);
            answer
                .headers_mut()
                .extend(HeaderValue::from_bytes(dir.as_os_str().as_bytes()).map(|dir| (OWNER_DIR, dir)));
        }
        answer
    }

    /// Whether it came over TLS.
    pub(crate) fn is_secured(&self) -> bool {
        self.has_tls
    }

    fn is_from_here(&self) -> bool {
        self.peer.is_some_and(|peer| socket_owner::is_from_here(peer, self.own))
    }

    fn is_local(&self) -> bool {
        self.is_from_here() && !self.is_proxied
    }

    /// Counts a wrong token or link against the caller's address. Returns false if there were too many.
    pub(crate) fn may_try_again(&self) -> bool {
        let Some(peer) = self.peer else { return true };
        self.access.tries.lock().record_failure(peer, self.at.mono)
    }
}

fn prepare_owner(dir: &Path) {
    if let Err(error) = owner::prepare(dir) {
        warn!(dir = %dir.display(), err = %error, "the owner's secret cannot be written, so administration here needs a token");
    }
}

/// The request's token. Other credentials are meant for another party, such as a proxy.
fn token_of(headers: &HeaderMap) -> Option<&str> {
    headers.get_all(AUTHORIZATION).iter().find_map(|value| {
        let (scheme, text) = value.to_str().ok()?.trim().split_once(' ')?;
        let text = text.trim_start();
        let is_ours = text.get(..5).is_some_and(|start| start.eq_ignore_ascii_case("sctl_"));
        (scheme.eq_ignore_ascii_case("bearer") && is_ours).then_some(text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_config::{NodeConfig, Overrides};
    use sensorctl_core::data::roster::{Line, Setting};
    use sensorctl_runtime::access::Identity;
    use sensorctl_runtime::clock::Clock;

    /// The rules of a closed cluster with these settings in `[access]`, after these changes of the roster's setting.
    fn access(settings: &str, changes: &[bool]) -> Access {
        let text = format!("[cluster.voters]\nmain = ['gw-1']\n[access]\n{settings}");
        let config = NodeConfig::parse(&text, "node.toml", &Overrides::default()).unwrap();
        let node = config.params.node;
        let line = |(id, grant)| (id, Line::new(grant, &node, Wall::default()));

        let mut roster = Roster::from_iter([line(Roster::default().admin_note(true))]);
        for is_on in changes {
            roster.merge([line(roster.setting_note(Setting::ServicesNeedToken, *is_on))]);
        }
        Access::new(node, "lab", Arc::new(Keyring::new(Identity::in_memory(), roster)), &config.access, None)
    }

    fn may(access: &Arc<Access>, user: SocketOwner, role: Role) -> bool {
        let own = SocketAddr::from(([127, 0, 0, 1], 7501));
        let connection = Connection { peer: Some(own.ip()), own: Some(own), user, ..Connection::default() };
        let headers = HeaderMap::new();
        Caller::new(access, Clock::default().now(), connection, &headers).require(&headers, role).is_ok()
    }

    #[test]
    fn service_accounts_and_closed_sockets_count_as_remote_only_while_the_roster_says_so() {
        let services = [SocketOwner::User(33), SocketOwner::User(61184), SocketOwner::None];
        let others = [SocketOwner::User(0), SocketOwner::User(1000), SocketOwner::Unknown];
        for (changes, are_admitted) in [(&[][..], true), (&[true], false), (&[true, false], true)] {
            let access = Arc::new(access("", changes));
            for role in [Role::Read, Role::Write] {
                assert_eq!(services.map(|user| may(&access, user, role)), [are_admitted; 3], "{changes:?}");
                assert_eq!(others.map(|user| may(&access, user, role)), [true; 3], "{changes:?}");
            }
        }

        let writable = Arc::new(access("anyone = ['write']", &[true]));
        assert_eq!([Role::Read, Role::Write].map(|role| may(&writable, services[0], role)), [false, true]);
        assert!(!may(&Arc::new(access("local = []", &[true])), others[1], Role::Read));
    }

    #[test]
    fn a_gateway_reports_that_it_admits_services_also_if_only_its_kernel_is_the_reason() {
        let admits = |settings, changes: &[bool], knows_users| {
            let access = Access { knows_users, ..access(settings, changes) };
            access.admits_services(&access.keyring.roster())
        };
        assert!(admits("", &[], true) && admits("", &[true], false));
        assert!(!admits("", &[true], true) && !admits("local = []", &[], false));
    }

    #[test]
    fn only_writes_that_are_refused_for_their_closed_socket_are_counted_and_only_for_a_day() {
        let counted = |settings, changes: &[bool], user, role, after| {
            let access = Arc::new(access(settings, changes));
            may(&access, user, role);
            access.closed_socket_writes(Clock::default().now().mono + Duration::from_hours(after))
        };
        assert_eq!([1, 25].map(|hours| counted("", &[true], SocketOwner::None, Role::Write, hours)), [1, 0]);

        assert_eq!(counted("", &[true], SocketOwner::None, Role::Read, 1), 0);
        assert_eq!(counted("", &[true], SocketOwner::User(33), Role::Write, 1), 0);
        assert_eq!(counted("", &[], SocketOwner::None, Role::Write, 1), 0);
        assert_eq!(counted("local = []", &[true], SocketOwner::None, Role::Write, 1), 0);
    }
}
