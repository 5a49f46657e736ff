//! Checks which cluster answers at an address: clusters take turns on the ports of a machine.
//!
//! A saved token needs no such check, since TLS accepts only the keys of its cluster.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use reqwest::StatusCode;
use tokio::time::Instant;

use crate::client::{Client, NoAnswer, gateway_of};
use sensorctl_core::vec_map::VecMap;
use sensorctl_gateway::api::endpoints;
use sensorctl_gateway::api::fleet::RosterBackup;
use sensorctl_gateway::api::model::Status;
use sensorctl_gateway::api::request::Request;
use sensorctl_runtime::access::ClusterIdentity;

/// How long a check holds. A command that keeps running may outlive its cluster.
const VALID_FOR: Duration = Duration::from_secs(1);

/// The cluster that a client is meant for.
pub(super) struct Expected {
    identity: ClusterIdentity,
    /// When that cluster was last found at each address.
    found_at: Mutex<VecMap<String, Instant>>,
}

/// What a gateway tells of its cluster.
pub(crate) enum Identified {
    Fully(ClusterIdentity),
    /// The gateway runs a version that does not list former keys.
    ByName(String),
    /// The gateway wants a token, and so will refuse the command too.
    Refused,
}

impl Client {
    /// A client that sends its requests to this cluster only, or with `None` to any that answers.
    pub(crate) fn expecting(self, identity: Option<ClusterIdentity>) -> Self {
        Self { expected: identity.map(|identity| Arc::new(Expected { identity, found_at: Mutex::default() })), ..self }
    }

    /// Fails unless the expected cluster answers at `addr`.
    pub(super) async fn check_cluster(&self, addr: &str, timeout: Duration) -> Result<(), NoAnswer> {
        let Some(expected) = &self.expected else { return Ok(()) };
        let found_at = || expected.found_at.lock().expect("the lock is not poisoned");
        // A gateway passes requests on within its own cluster only.
        let addr = gateway_of(addr);
        if found_at().get(addr).is_some_and(|at| at.elapsed() < VALID_FOR) {
            return Ok(());
        }

        match self.identify(addr, timeout).await? {
            Identified::Fully(found) if !expected.identity.matches(&found) => Err(NoAnswer::OtherCluster(found.name)),
            Identified::ByName(name) if name != expected.identity.name => Err(NoAnswer::OtherCluster(name)),
            _ => {
                found_at().insert(addr.to_owned(), Instant::now());
                Ok(())
            }
        }
    }

    /// Fails unless anything answers at `addr`. This is the check of a client that expects no particular cluster.
    pub(super) async fn check_alive(&self, addr: &str, timeout: Duration) -> Result<(), NoAnswer> {
        let livez = endpoints::LIVEZ.request;
        self.authenticated(|| self.request(gateway_of(addr), &livez).timeout(timeout)).await?;
        Ok(())
    }

    /// Asks the gateway at `addr` for its cluster.
    pub(crate) async fn identify(&self, addr: &str, timeout: Duration) -> reqwest::Result<Identified> {
        let get = |request: Request| self.authenticated(move || self.request(addr, &request).timeout(timeout));
        let mut answer = get(endpoints::ROSTER_GATEWAYS.request).await?;
        let is_older = answer.status() == StatusCode::NOT_FOUND;
        if is_older {
            answer = get(endpoints::STATUS.request).await?;
        }

        if matches!(answer.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS) {
            return Ok(Identified::Refused);
        }
        let answer = answer.error_for_status()?;
        if is_older {
            return Ok(Identified::ByName(answer.json::<Status>().await?.cluster.name));
        }
        let RosterBackup { cluster, lines, .. } = answer.json().await?;
        Ok(Identified::Fully(ClusterIdentity::new(&cluster, &lines.into_iter().collect())))
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::routing::get;

    use super::*;
    use sensorctl_core::id::Hash;

    #[tokio::test]
    async fn an_older_gateway_without_a_ledger_is_known_by_the_name_of_its_cluster() {
        let status = r#"{"schema":"","healthy":false,"reasons":[],"cluster":{"name":"shop"},"mode":"flat","term":0,
            "regions":[],"answered_by":"gw-1","nodes":[]}"#;
        let routes = Router::new().route("/v1/status", get(move || async move { status }));
        let ask = async |name: &str| {
            let identity = ClusterIdentity { name: name.to_owned(), keys: [Hash::of(b"key")].into() };
            let client = Client::of_mock(routes.clone()).await.expecting(Some(identity));
            client.get(&endpoints::STATUS, Duration::from_secs(60)).await
        };
        ask("shop").await.unwrap();
        assert!(ask("demo").await.unwrap_err().message.contains("another cluster, called shop"));
    }
}
