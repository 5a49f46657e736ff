//! Released functions and types whose successors have another signature.

use std::sync::Arc;

use tokio::task::JoinHandle;

use crate::alarms::Notifier;
use crate::status::health::Health;
use sensorctl_core::alarm::post::Notification;
use sensorctl_core::effect::StopReason;
use sensorctl_core::params::Params;
use sensorctl_runtime::access::Keyring;
use sensorctl_runtime::clock::Clock;
use sensorctl_runtime::history::History;
use sensorctl_runtime::runner::{self, NodeHandle, Observer, StopError};
use sensorctl_runtime::storage::Opened;
use sensorctl_runtime::transport::Listener;

pub use crate::alarms::client;
pub use crate::connect::tls::hinted;
pub use sensorctl_runtime::access::seed::replace;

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

impl Notifier {
    /// Another name for [`Notifier::send`].
    pub async fn tell(&self, letter: &Notification) -> Result<(), String> {
        self.send(letter).await
    }
}

impl Health {
    /// Another name for [`Health::publish`].
    pub async fn tell(self) {
        self.publish().await;
    }
}
