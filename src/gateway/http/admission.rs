//! The API's access rules and its TLS, for sources that devices connect to. A device needs the role `write`.

use std::io;
use std::sync::Arc;

use axum::body::to_bytes;
use axum::http::HeaderMap;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::net::TcpStream;

use crate::http::auth::access::{Access, Caller, Connection};
use crate::http::state::Api;
use crate::http::tls::Tls;
use crate::sensors::listener::{Admission, Peer, Stream};
use sensorctl_api::model::ApiErrorBody;
use sensorctl_core::data::roster::Role;
use sensorctl_runtime::clock::Clock;

/// Longest refusal, in bytes.
const REFUSAL_BYTES_MAX: usize = 64 << 10;

/// Replaces the API's hints in refusals to devices, since those hints are about HTTP headers.
const HINT: &str = "a device sends a token as its password over TLS, or needs anyone = true in its source";

/// An `Admission` that applies this API's access rules.
pub(crate) fn of(api: &Api) -> Arc<dyn Admission> {
    Arc::new(ApiRules { access: api.access.clone(), tls: api.tls.clone(), clock: api.node.clock() })
}

/// Must not hold an [`Api`]: that holds the sources, which would form a reference cycle.
struct ApiRules {
    access: Arc<Access>,
    tls: Arc<Tls>,
    clock: Clock,
}

impl ApiRules {
    fn caller(&self, peer: Peer, headers: &HeaderMap) -> Caller {
        let has_tls = peer.has_tls;
        let connection =
            Connection { peer: Some(peer.addr.ip()), own: Some(peer.own), user: peer.user, has_tls, forwarded: None };
        Caller::new(&self.access, self.clock.now(), connection, headers)
    }
}

impl Admission for ApiRules {
    fn open(&self, stream: TcpStream) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, bool)>> {
        async { self.tls.open(stream).await.map(|(stream, has_tls)| (Box::new(stream) as _, has_tls)) }.boxed()
    }

    fn check<'a>(&'a self, peer: Peer, headers: &'a HeaderMap) -> BoxFuture<'a, Result<(), String>> {
        async move {
            let Err(refusal) = self.caller(peer, headers).require(headers, Role::Write) else { return Ok(()) };
            let body = to_bytes(refusal.into_body(), REFUSAL_BYTES_MAX).await.unwrap_or_default();
            let why = serde_json::from_slice(&body)
                .map_or_else(|_| "it may not write".to_owned(), |body: ApiErrorBody| body.error.message);
            Err(format!("{why}; {HINT}"))
        }
        .boxed()
    }

    fn is_still_allowed(&self, peer: Peer, headers: &HeaderMap) -> bool {
        self.caller(peer, headers).is_still_allowed(headers, Role::Write, self.clock.now().wall)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sensors::listener::add_password;
    use crate::testing::closed;
    use sensorctl_config::{NodeConfig, Overrides};

    #[tokio::test]
    async fn a_device_on_another_machine_needs_tls_and_a_token_that_may_write() {
        let closed = closed("").await;
        let (node, keyring) = (&closed.gateway.node, &closed.keyring);
        let config =
            NodeConfig::parse("[cluster.voters]\nmain = ['gw-1']", "node.toml", &Overrides::default()).unwrap();
        let access = Access::new(node.params().node.clone(), "lab", keyring.clone(), &config.access, None);
        let tls = Arc::new(Tls::new(keyring.clone(), "gw-1", &[], None));
        let rules = ApiRules { access: Arc::new(access), tls, clock: node.clock() };
        for (role, has_tls, is_allowed) in [
            (Some(Role::Write), true, true),
            (Some(Role::Write), false, false),
            (Some(Role::Read), true, false),
            (None, true, false),
        ] {
            let [addr, own] = ["192.0.2.9:1", "192.0.2.1:2"].map(|addr| addr.parse().unwrap());
            let peer = Peer { addr, own, user: Default::default(), has_tls };
            let mut headers = HeaderMap::new();
            add_password(
                &mut headers,
                role.map_or("other".to_owned(), |role| closed.token(role).to_string()).as_bytes(),
            );
            let checked = rules.check(peer, &headers).await;
            assert_eq!(
                (checked.is_ok(), rules.is_still_allowed(peer, &headers)),
                (is_allowed, is_allowed),
                "{checked:?}"
            );
        }
    }
}
