//! Released functions and types whose successors have another signature.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use reqwest::{Certificate, Client, RequestBuilder, Url};
use tokio::task::JoinHandle;

use crate::alarms::Notifier;
use crate::config::SendConfig;
use crate::config::outputs::OutputConfig;
use crate::connect::http;
use crate::connect::login::Login;
use crate::connect::s3::Bucket;
use crate::connect::web::Target;
use crate::fusion::Fuser;
use crate::status::health::Health;
use crate::text::chain;
use crate::tls::ca_file;
use sensorctl_core::alarm::notification::Notification;
use sensorctl_core::effect::StopReason;
use sensorctl_core::fusion::diagnosis::Peers;
use sensorctl_core::fusion::estimate::{Estimate, Status};
use sensorctl_core::fusion::groups::GroupKey;
use sensorctl_core::fusion::partial::Sensor;
use sensorctl_core::id::Channel;
use sensorctl_core::params::Params;
use sensorctl_runtime::access::Keyring;
use sensorctl_runtime::clock::Clock;
use sensorctl_runtime::history::History;
use sensorctl_runtime::runner::{self, AskError, NodeHandle, Observer, StopError};
use sensorctl_runtime::storage::Opened;
use sensorctl_runtime::transport::Listener;

/// [`runner::Start`], with the shell's notifier.
pub struct Start {
    pub params: Params,
    pub clock: Clock,
    pub listener: Listener,
    pub keyring: Option<Arc<Keyring>>,
    pub opened: Opened,
    pub history: Option<History>,
    pub seed: u64,
    pub teller: Notifier,
    pub observer: Option<Observer>,
}

/// See [`runner::start`].
pub fn start(start: Start) -> (NodeHandle, JoinHandle<Result<StopReason, StopError>>) {
    let Start { params, clock, listener, keyring, opened, history, seed, teller, observer } = start;
    let notifier = Some(Box::new(teller) as _);
    runner::start(runner::Start { params, clock, listener, keyring, opened, history, seed, notifier, observer })
}

/// [`http::client`] for a webhook.
pub fn client(send: &SendConfig, timeout: Duration) -> Result<Client, String> {
    http::client(&send.webhook, &send.ca_file, timeout).map_err(|error| error.to_string())
}

/// [`ca_file::read`], with reqwest's type of certificates.
pub fn authorities(path: &Path) -> Result<Vec<Certificate>, String> {
    ca_file::read(path)
        .map_err(|error| error.to_string())?
        .iter()
        .map(|der| Certificate::from_der(der).map_err(|error| chain(&error)))
        .collect()
}

/// [`ca_file::explain`] for an error that is text already.
pub fn hinted(why: String) -> String {
    if why.contains("UnknownIssuer") { format!("{why}; {}", ca_file::UNKNOWN_ISSUER_HINT) } else { why }
}

impl Notifier {
    /// Another name for [`Notifier::send`].
    pub async fn tell(&self, letter: &Notification) -> Result<(), String> {
        self.send(letter).await
    }
}

impl Login {
    /// Reads the files that the settings name.
    pub fn read(config: &OutputConfig) -> Result<Self, String> {
        Self::from_config(config).map_err(|error| error.to_string())
    }
}

impl Target {
    /// Does not connect yet.
    pub fn new(config: OutputConfig) -> Result<Self, String> {
        Self::from_config(config).map_err(|error| error.to_string())
    }

    /// An authenticated request to the target.
    pub fn post(&self, url: Url) -> Result<RequestBuilder, String> {
        self.authenticated_post(url).map_err(|error| error.to_string())
    }
}

impl Bucket {
    /// Does not connect yet.
    pub fn new(config: &OutputConfig, bucket: &str) -> Result<Self, String> {
        Self::from_config(config, bucket).map_err(|error| error.to_string())
    }
}

impl Health {
    /// Another name for [`Health::publish`].
    pub async fn tell(self) {
        self.publish().await;
    }
}

/// Sensors that an estimate must use to serve as a reference for one of them.
const PEERS_MIN: u64 = 3;

impl Fuser {
    /// For each of these local sensors that has enough peers, their estimates in its unit: one per group.
    pub async fn peers_of(&self, sensors: &[(Channel, Option<String>)]) -> Result<Vec<Option<Peers>>, AskError> {
        let node = &self.node.params().node;
        self.with_groups(|groups, now| {
            let mut estimated: BTreeMap<&GroupKey, Estimate> = BTreeMap::new();
            let peers = sensors.iter().map(|(channel, unit)| {
                let memberships = groups.of(&Sensor { node: node.clone(), channel: channel.clone() });
                let underived = memberships
                    .iter()
                    .filter(|(key, _)| !key.rule.as_deref().is_some_and(|name| groups.rules().is_derived(name)));
                // A rule's group is stronger evidence of being peers than a shared name.
                underived.rev().find_map(|(key, region)| {
                    let estimate = estimated.entry(key).or_insert_with(|| groups.estimate(key, Some(region), now));
                    // Two accepted sensors suffice, so that a faulty sensor in a group of three is compared with the other
                    // two.
                    let is_enough = estimate.status == Status::Ok && estimate.n >= PEERS_MIN && estimate.used >= 2;
                    if is_enough { Peers::of(estimate, unit.as_deref()) } else { None }
                })
            });
            peers.collect()
        })
        .await
    }
}
