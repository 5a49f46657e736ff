//! Checks which cluster answers at an address: clusters take turns on the ports of a machine.
//!
//! A saved token needs no such check, since TLS accepts only the keys of its cluster.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use reqwest::StatusCode;
use tokio::time::Instant;

use crate::client::{Client, NoAnswer, gateway_of};
use sensorctl_api::endpoints;
use sensorctl_api::fleet::RosterBackup;
use sensorctl_runtime::access::ClusterIdentity;
use sensorctl_values::vec_map::VecMap;

/// How long a check holds. A command that keeps running may outlive its cluster.
const VALID_FOR: Duration = Duration::from_secs(1);

/// The cluster that a client is meant for.
pub(super) struct Expected {
    identity: ClusterIdentity,
    /// When that cluster was last found at each address.
    found_at: Mutex<VecMap<String, Instant>>,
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
            Some(found) if !expected.identity.matches(&found) => Err(NoAnswer::OtherCluster(found.name)),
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

    /// Asks the gateway at `addr` for its cluster. `None` if it wants a token, and so will refuse the command too.
    pub(crate) async fn identify(&self, addr: &str, timeout: Duration) -> reqwest::Result<Option<ClusterIdentity>> {
        let request = endpoints::ROSTER_GATEWAYS.request;
        let answer = self.authenticated(|| self.request(addr, &request).timeout(timeout)).await?;
        if matches!(answer.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS) {
            return Ok(None);
        }

        let RosterBackup { cluster, lines, .. } = answer.error_for_status()?.json().await?;
        Ok(Some(ClusterIdentity::new(&cluster, &lines.into_iter().collect())))
    }
}
