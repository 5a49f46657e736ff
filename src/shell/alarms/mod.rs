//! Notifications of alarms: each receiver has a queue, and gets one request at a time.
//!
//! The node decides what is sent and when a failed message is tried again. Here messages are worded, bundled and sent.

mod bundle;
mod command;
mod heartbeat;
mod hours;
mod mail;
mod message;
mod names;
mod queue;
mod services;
#[cfg(test)]
mod tests;
mod web;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tracing::{info, warn};

use crate::config::SendConfig;
use sensorctl_core::alarm::post::Notification;
use sensorctl_runtime::runner::{LiveRules, NodeHandle, Notify};
use sensorctl_runtime::task;

use message::Message;
use queue::Receiver;

pub use message::sentence;
pub use names::Names;

/// How long one attempt may take.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Why a receiver did not take a message.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Refusal {
    /// For people, without secrets.
    why: String,
    /// For how long it wants no request.
    retry_after: Option<Duration>,
}

impl From<String> for Refusal {
    fn from(why: String) -> Self {
        Self { why, retry_after: None }
    }
}

/// Sends notifications to this gateway's receivers. Cheap to clone.
#[derive(Clone, Default)]
pub struct Notifier(Arc<Shared>);

#[derive(Default)]
struct Shared {
    receivers: Vec<Receiver>,
    names: Names,
    /// The rules in effect, for the labels of groups.
    rules: OnceLock<LiveRules>,
    page: Option<String>,
}

impl Notifier {
    /// For a gateway whose page people find at `page`.
    pub fn new(receivers: Vec<SendConfig>, names: Names, page: Option<String>) -> Self {
        let receivers = receivers.into_iter().map(Receiver::new).collect();
        Self(Arc::new(Shared { receivers, names, rules: OnceLock::new(), page }))
    }

    /// Follows a node until it stops: takes labels from its rules, tells it the hours of receivers, and sends heartbeats.
    /// `on_heartbeat` gets the name of the watcher and the outcome of each.
    pub(crate) fn follow(
        &self,
        node: &NodeHandle,
        on_heartbeat: impl Fn(&str, Result<(), String>) + Clone + Send + Sync + 'static,
    ) -> Vec<tokio::task::JoinHandle<()>> {
        let mut tasks = Vec::new();
        self.0.rules.get_or_init(|| node.rules().clone());
        let sends = || self.0.receivers.iter().map(|receiver| &receiver.send);
        let limited: Vec<_> = sends().filter_map(|send| Some((send.name.clone(), send.active_hours()?))).collect();
        if !limited.is_empty() {
            tasks.push(task::spawn(hours::follow(node.clone(), limited)));
        }
        for (send, every) in sends().filter_map(|send| Some((send, send.heartbeat?))) {
            tasks.push(task::spawn(heartbeat::run(node.clone(), send.clone(), every.0, on_heartbeat.clone())));
        }
        tasks
    }

    /// Sends a notification once, after those that wait for the same receiver or together with them.
    ///
    /// # Errors
    /// Why the receiver did not get it.
    pub async fn send(&self, notification: &Notification) -> Result<(), String> {
        let (alarm, to) = (notification.id.as_str(), notification.to.as_str());
        let receiver = self.receiver(to).ok_or_else(|| format!("this gateway has no [[send]] called {to:?}"))?;
        let Shared { names, rules, page, .. } = &*self.0;
        let names = rules.get().map_or_else(|| names.clone(), |rules| names.with_rules(rules.get()));
        let message = Message::of(notification, &names, page.as_deref());
        let text = message.text.clone();
        receiver.send(message).await.inspect(|()| info!(alarm, to, "{text}"))
    }

    /// Sends a test message to a receiver, or a heartbeat to a watcher. `None` if this gateway has none of that name.
    pub(crate) async fn test(&self, name: &str, gateway: &str) -> Option<Result<(), String>> {
        let receiver = self.receiver(name)?;
        let message = Message::test(name, gateway, self.0.names.own_region(), self.0.page.as_deref());
        let outcome = receiver.attempt(&[&message]).await.map_err(|refusal| refusal.why);
        Some(outcome.inspect_err(|why| warn!(to = name, err = %why, "a test message could not be sent")))
    }

    fn receiver(&self, name: &str) -> Option<&Receiver> {
        self.0.receivers.iter().find(|receiver| receiver.send.name == name)
    }
}

impl Notify for Notifier {
    fn notify<'a>(&'a self, notification: &'a Notification) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(self.send(notification))
    }
}
