//! Notifications of alarms: each receiver has a queue, and gets one request at a time.
//!
//! The node decides what is sent and when a failed message is tried again. Here messages are worded, bundled and sent.

mod bundle;
mod command;
mod heartbeat;
mod hours;
mod incidents;
pub(crate) mod links;
mod mail;
mod message;
mod names;
mod queue;
mod services;
mod stop;
#[cfg(test)]
mod tests;
mod web;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use jiff::tz::TimeZone;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use sensorctl_api::problem::Code;
use sensorctl_config::receivers::Service;
use sensorctl_config::{NodeConfig, SendConfig};
use sensorctl_core::data::alarm::notification::Notification;
use sensorctl_core::data::alarm::state::{Ending, State};
use sensorctl_runtime::access::Identity;
use sensorctl_runtime::runner::{LiveRules, NodeHandle, Notify};
use sensorctl_runtime::task;
use sensorctl_values::id::RegionId;

use links::{LinkSigner, LinkedAlarm};
use mail::Backlog;
use message::{Context, Kind, Message};
use queue::Receiver;

pub(crate) use message::sentence;
pub use names::Names;

/// Prefixes of the names of targets.
const WATCHER: &str = "the heartbeat watcher";
const RECEIVER: &str = "the receiver";
/// Suffix of the names under which refusals of individual mail addresses are reported.
const ADDRESS: &str = "has an address that";
/// The name of the report about a damaged file of deferred mail.
const BACKLOG: &str = "an address with deferred mail";
/// Time between repetitions of the ringing alarms to Alertmanager.
const ALERT_REFRESH: Duration = Duration::from_secs(60);
/// Time between attempts to send deferred mail, unless it was refused with 5xx.
const MAIL_RETRY: Duration = Duration::from_secs(60);

/// Why a receiver did not take a message.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Refusal {
    /// For people, without secrets.
    why: String,
    /// How long the receiver asks to wait before the next request.
    retry_after: Option<Duration>,
    /// Whether the same request will hardly succeed within minutes.
    is_permanent: bool,
}

impl From<String> for Refusal {
    fn from(why: String) -> Self {
        Self { why, retry_after: None, is_permanent: false }
    }
}

/// What a notifier reports on, since the node does not supervise it. `status` shows its name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Target {
    /// A heartbeat watcher.
    Watcher(String),
    Receiver(String),
    /// The individual addresses of a mail receiver.
    Addresses(String),
    /// The file of deferred mail.
    Backlog,
}

impl Target {
    /// The code and the subject of its problem.
    pub(crate) fn problem(&self) -> (Code, &str) {
        match self {
            Self::Watcher(name) => (Code::HeartbeatFailing, name),
            Self::Receiver(name) | Self::Addresses(name) => (Code::ReceiverFailing, name),
            Self::Backlog => (Code::MailBacklogDamaged, ""),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Watcher(name) => write!(f, "{WATCHER} {name:?}"),
            Self::Receiver(name) => write!(f, "{RECEIVER} {name:?}"),
            Self::Addresses(name) => write!(f, "{RECEIVER} {name:?} {ADDRESS}"),
            Self::Backlog => f.write_str(BACKLOG),
        }
    }
}

/// Sends notifications to this gateway's receivers. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Notifier(Arc<Shared>);

#[derive(Default)]
struct Shared {
    receivers: Vec<Receiver>,
    names: Names,
    /// The rules in effect, for the labels of groups.
    rules: OnceLock<LiveRules>,
    page: Option<String>,
    /// The web page's public URL, and the signer of links to it.
    public: Option<(String, LinkSigner)>,
    backlog: Backlog,
    report: OnceLock<Box<Report>>,
    /// The targets that this notifier, or one that it replaces, has reported on.
    reported: Arc<Mutex<BTreeSet<Target>>>,
}

/// Callback with the name of a [`Target`], and whether it was reached.
type Report = dyn Fn(&Target, Result<(), String>) + Send + Sync;

impl Notifier {
    /// A notifier for a gateway whose web page is at the URL `page`. Deferred mail is kept in memory only.
    pub(crate) fn new(receivers: Vec<SendConfig>, names: Names, page: Option<String>) -> Self {
        Self::from_shared(Shared { names, page, ..Shared::default() }, receivers)
    }

    /// Like [`Notifier::new`], with the deferred mail of the data directory. Messages get links if the configuration has a public
    /// address, signed by `identity`.
    pub(crate) fn of(config: &NodeConfig, page: Option<String>, identity: &Identity) -> Self {
        let public = config.public_url.clone().map(|url| (url, LinkSigner::new(identity)));
        let backlog = config.data_dir.as_deref().map(Backlog::open).unwrap_or_default();
        let shared = Shared { names: Names::of(&config.params), page, public, backlog, ..Shared::default() };
        Self::from_shared(shared, config.sends.clone())
    }

    /// The same gateway's notifier for other receivers.
    pub(crate) fn with_receivers(&self, receivers: &[SendConfig]) -> Self {
        let Shared { names, page, public, backlog, reported, .. } = &*self.0;
        let shared = Shared {
            names: names.clone(),
            page: page.clone(),
            public: public.clone(),
            backlog: backlog.clone(),
            reported: reported.clone(),
            ..Shared::default()
        };
        Self::from_shared(shared, receivers.to_vec())
    }

    fn from_shared(shared: Shared, sends: Vec<SendConfig>) -> Self {
        let receivers = sends.into_iter().map(|send| Receiver::new(send, shared.backlog.clone())).collect();
        Self(Arc::new(Shared { receivers, ..shared }))
    }

    /// Follows a node until it stops: takes labels from its rules, tells it the hours of receivers, and sends heartbeats and
    /// regular test messages. Retries deferred mail. `report` gets the outcomes, also those of single mail addresses.
    pub(crate) fn follow(
        &self,
        node: &NodeHandle,
        report: impl Fn(&Target, Result<(), String>) + Send + Sync + 'static,
    ) -> Vec<JoinHandle<()>> {
        self.0.rules.get_or_init(|| node.rules().clone());
        self.0.report.get_or_init(|| Box::new(report));

        let mut tasks = Vec::new();
        let sends = self.0.receivers.iter().map(|receiver| &receiver.send);
        let limited: Vec<_> =
            sends.clone().filter_map(|send| Some((send.name.clone(), send.active_hours()?))).collect();
        if !limited.is_empty() {
            tasks.push(task::spawn(hours::follow(node.clone(), limited)));
        }
        tasks.push(task::spawn(self.clone().retry_mail(node.clone())));

        for send in sends {
            if send.kind == Some(Service::Alertmanager) {
                tasks.push(task::spawn(self.clone().refresh_alerts(node.clone(), send.name.clone())));
            }

            let notifier = self.clone();
            let node = node.clone();
            let name = send.name.clone();
            if let Some(every) = send.heartbeat {
                let report = move |outcome| notifier.report(Target::Watcher(name.clone()), outcome);
                tasks.push(task::spawn(heartbeat::run(node, send.clone(), every.0, report)));
            } else if let Some(minute) = send.test_minute() {
                tasks.push(task::spawn(async move {
                    while hours::next_start(&node, &minute).await {
                        if let Some(outcome) = notifier.test(&name, node.params().node.as_str()).await {
                            notifier.report(Target::Receiver(name.clone()), outcome);
                        }
                    }
                }));
            }
        }
        tasks
    }

    /// The names of the targets whose problems end when this notifier replaces the one that has reported them.
    pub(crate) fn stopped_targets(&self) -> Vec<String> {
        let reported = self.0.reported.lock();
        reported.iter().filter(|target| !self.inherits(target)).map(Target::to_string).collect()
    }

    /// Whether a target's problem is stored with the deferred mail, so that this notifier takes it over.
    fn inherits(&self, target: &Target) -> bool {
        self.mail_receivers().any(|receiver| match target {
            Target::Backlog => true,
            Target::Addresses(name) => *name == receiver.send.name,
            Target::Watcher(_) | Target::Receiver(_) => false,
        })
    }

    /// Sends Alertmanager the ringing alarms again and again until the node stops, since it forgets them at a restart.
    async fn refresh_alerts(self, node: NodeHandle, name: String) {
        let Some(receiver) = self.receiver(&name) else { return };
        let mut due = Instant::now() + ALERT_REFRESH;
        while node.inspect(|_, _| ()).await.is_ok() {
            if due <= Instant::now() {
                let open = async {
                    let name = name.clone();
                    let open = node.inspect(move |node, _| node.open_notifications(&name)).await.unwrap_or_default();
                    open.iter().map(|it| Message { kind: Kind::Refresh, ..self.message(it, receiver) }).collect()
                };
                receiver.refresh(open).await;
                due = Instant::now() + ALERT_REFRESH;
            }
            sleep(heartbeat::POLL_INTERVAL).await;
        }
    }

    /// Sends the deferred mail of all receivers at once, and then again and again until the node stops.
    async fn retry_mail(self, node: NodeHandle) {
        let backlog = &self.0.backlog;
        if self.mail_receivers().next().is_none() && backlog.is_empty().await && backlog.damaged_file().is_none() {
            return;
        }
        let mut due = Instant::now();
        while node.inspect(|_, _| ()).await.is_ok() {
            let now = Instant::now();
            if due <= now || self.mail_receivers().any(|receiver| receiver.mailer.is_retry_due(now)) {
                self.send_deferred_mail().await;
                due = Instant::now() + MAIL_RETRY;
            }
            sleep(heartbeat::POLL_INTERVAL).await;
        }
    }

    /// Makes one attempt for each address that has a backlog and need not wait, and reports what is left.
    async fn send_deferred_mail(&self) {
        let sends: Vec<&SendConfig> = self.mail_receivers().map(|receiver| &receiver.send).collect();
        mail::adopt_backlog(&self.0.backlog, &sends).await;
        self.report_damaged_backlog();

        // Report the known backlog before sending, so that an unresponsive mail server cannot delay the report after a
        // start or reload.
        for receiver in self.mail_receivers() {
            self.report_addresses(receiver).await;
        }

        for receiver in self.mail_receivers() {
            if receiver.mailer.send_deferred(&receiver.send, Instant::now()).await {
                self.report_reached(receiver).await;
            } else {
                self.report_addresses(receiver).await;
            }
        }
    }

    /// Sends a notification once, after those that wait for the same receiver or together with them.
    pub(crate) async fn send(&self, notification: &Notification) -> Result<(), String> {
        let alarm = notification.id.as_str();
        let to = notification.to.as_str();
        let receiver = self.receiver(to).ok_or_else(|| format!("this gateway has no [[send]] called {to:?}"))?;
        let message = self.message(notification, receiver);

        // A person would take the end of a replaced alarm for good news. Programs need it to close their incident.
        let is_person = !matches!(receiver.send.kind, None | Some(Service::PagerDuty | Service::Alertmanager));
        let is_misleading = is_person && notification.alarm.ended == Some(Ending::Replaced);
        if is_misleading || (message.kind == Kind::Resolved && receiver.send.send_resolved == Some(false)) {
            return Ok(());
        }

        let text = message.text.clone();
        receiver.send(message).await?;
        info!(alarm, to, "{text}");
        self.report_reached(receiver).await;
        Ok(())
    }

    /// Sends a test message to a receiver, or a heartbeat to a watcher. `None` if this gateway has none of that name.
    pub(crate) async fn test(&self, name: &str, gateway: &str) -> Option<Result<(), String>> {
        let receiver = self.receiver(name)?;
        let message = Message::test(name, gateway, &self.context(&receiver.send));
        if let Err(Refusal { why, .. }) = receiver.attempt(&[&message]).await {
            warn!(to = name, err = %why, "a test message could not be sent");
            return Some(Err(why));
        }
        receiver.end_backoff();
        self.report_reached(receiver).await;
        Some(receiver.mailer.check_addresses(&receiver.send).await.map_err(|error| error.to_string()))
    }

    /// Reports that a receiver accepted a message, though perhaps not for all its addresses.
    async fn report_reached(&self, receiver: &Receiver) {
        self.report(Target::Receiver(receiver.send.name.clone()), Ok(()));
        self.report_addresses(receiver).await;
    }

    async fn report_addresses(&self, receiver: &Receiver) {
        let outcome = receiver.mailer.check_addresses(&receiver.send).await.map_err(|error| error.to_string());
        self.report(Target::Addresses(receiver.send.name.clone()), outcome);
    }

    fn report_damaged_backlog(&self) {
        let problem = self.0.backlog.damaged_file().map(|path| {
            format!("the mail backlog was damaged; see what is left in {}, then delete that file", path.display())
        });
        self.report(Target::Backlog, problem.map_or(Ok(()), Err));
    }

    fn report(&self, target: Target, outcome: Result<(), String>) {
        let Some(report) = self.0.report.get() else { return };
        self.0.reported.lock().insert(target.clone());
        report(&target, outcome);
    }

    fn message(&self, notification: &Notification, receiver: &Receiver) -> Message {
        Message::of(notification, &self.context(&receiver.send), self.acknowledgement_link(notification).as_deref())
    }

    fn context(&self, send: &SendConfig) -> Context<'_> {
        let Shared { names, rules, page, public, .. } = &*self.0;
        let public_page = public.as_ref().map(|(url, _)| url.as_str());
        let zone = if send.time_zone.is_empty() { TimeZone::try_system() } else { TimeZone::get(&send.time_zone) };
        Context {
            names: rules.get().map_or_else(|| names.clone(), |rules| names.with_rules(rules.get())),
            page: public_page.or(page.as_deref()),
            public_page,
            zone: zone.unwrap_or(TimeZone::UTC),
        }
    }

    /// The link for a firing alarm.
    fn acknowledgement_link(&self, notification: &Notification) -> Option<String> {
        let (url, signer) = self.0.public.as_ref()?;
        let alarm = &notification.alarm;
        if alarm.state != State::Ringing {
            return None;
        }
        let region = notification.region.clone().or_else(|| RegionId::new(self.0.names.own_region()).ok())?;
        let number = if notification.id.is_empty() { alarm.handle() } else { alarm.number? };
        Some(signer.link(url, &notification.by, &LinkedAlarm { region, number, fired: alarm.rang? }))
    }

    fn mail_receivers(&self) -> impl Iterator<Item = &Receiver> {
        self.0.receivers.iter().filter(|receiver| receiver.send.kind == Some(Service::Email))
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
