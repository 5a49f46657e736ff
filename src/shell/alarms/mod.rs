//! Notifications of alarms: posts a message to an address, or gives it to a program.

mod names;
mod web;

use std::process::Stdio;
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::Serialize;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::api::rfc3339;
use crate::config::SendConfig;
use crate::connect::http;
use sensorctl_core::alarm::about::{About, Cause};
use sensorctl_core::alarm::judge::{Alarm, State};
use sensorctl_core::alarm::post::Notification;
use sensorctl_core::time::Wall;
use sensorctl_runtime::backoff::Backoff;
use sensorctl_runtime::runner::Notify;

pub use names::Names;

/// A message is tried again for this long.
const TRIED_FOR: Duration = Duration::from_secs(3600);
/// First wait before the next try, and the longest.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// How long one try may take.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Sends notifications to this gateway's receivers.
#[derive(Default)]
pub struct Notifier {
    receivers: Vec<Receiver>,
    names: Names,
    page: Option<String>,
}

/// A webhook or program that gets notifications.
struct Receiver {
    send: SendConfig,
    /// Made for the first message: hardly any gateway sends one.
    client: OnceCell<reqwest::Client>,
}

/// What people are sent. Fields are added and never taken away.
#[derive(Serialize)]
struct Message<'a> {
    schema: &'static str,
    /// What commands call it. An alarm that no document knows has no id and no number.
    id: Option<&'a str>,
    number: Option<u64>,
    /// Whether the region has no leader, so that other gateways may see it differently.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    unconfirmed: bool,
    /// Counts the messages of one alarm, from 1. One that comes twice has the same count.
    message: u64,
    name: &'a str,
    state: State,
    /// All in a sentence.
    text: String,
    region: &'a str,
    /// What people call the region, and the group.
    #[serde(skip_serializing_if = "Option::is_none")]
    region_label: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    label: Option<String>,
    #[serde(flatten)]
    about: &'a About,
    cause: Option<Cause>,
    value: Option<f64>,
    sigma: Option<f64>,
    unit: Option<&'a str>,
    limit: Option<f64>,
    since: String,
    rang: Option<String>,
    over: Option<String>,
    page: Option<&'a str>,
}

impl Receiver {
    async fn attempt(&self, body: &str) -> Result<(), String> {
        match self.send.command.split_first() {
            Some((program, args)) => run(program, args, body).await,
            None => {
                let client = self
                    .client
                    .get_or_try_init(|| async { http::client(&self.send.webhook, &self.send.ca_file, TIMEOUT) })
                    .await?;
                web::post(client, &self.send.webhook, body).await
            }
        }
    }
}

impl Notifier {
    /// For a gateway whose page people find at `page`.
    pub fn new(receivers: Vec<SendConfig>, names: Names, page: Option<String>) -> Self {
        let receivers = receivers.into_iter().map(|send| Receiver { send, client: OnceCell::new() }).collect();
        Self { receivers, names, page }
    }

    /// Sends a notification, and tries again for an hour if that fails.
    pub async fn send(&self, notification: &Notification) -> Result<(), String> {
        let (alarm, to) = (notification.id.as_str(), notification.to.as_str());
        let Some(receiver) = self.receivers.iter().find(|receiver| receiver.send.name == notification.to) else {
            return Err(format!("this gateway has no [[send]] called {to:?}"));
        };
        let message = self.message(notification);
        let body = serde_json::to_string(&message).expect("a message is JSON");
        let began = Instant::now();
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            let why = match receiver.attempt(&body).await {
                Ok(()) => {
                    info!(alarm, to, "{}", message.text);
                    return Ok(());
                }
                Err(why) => why,
            };
            let wait = backoff.next_delay();
            if began.elapsed() + wait > TRIED_FOR {
                warn!(alarm, to, err = %why, "nobody could be told of an alarm");
                return Err(why);
            }
            warn!(alarm, to, err = %why, "an alarm could not be sent and is tried again");
            sleep(wait).await;
        }
    }

    fn message<'a>(&'a self, notification: &'a Notification) -> Message<'a> {
        let alarm = &notification.alarm;
        let id = (!notification.id.is_empty()).then_some(notification.id.as_str());
        let region = notification.region.as_ref().map_or(self.names.own_region(), |region| region.as_str());
        let (sight, text) = (&alarm.sight, sentence(&notification.id, region, alarm, &self.names));
        let time = |wall: Option<Wall>| wall.map(rfc3339);
        Message {
            schema: "sensorctl/alarm/v1",
            id,
            number: alarm.number.filter(|_| id.is_some()),
            unconfirmed: notification.unconfirmed,
            message: alarm.news,
            name: &alarm.rule,
            state: alarm.state,
            text: if notification.unconfirmed { format!("unconfirmed: {text}") } else { text },
            region,
            region_label: self.names.region(region),
            label: self.names.group(region, &alarm.about),
            about: &alarm.about,
            cause: sight.cause,
            value: sight.value,
            sigma: sight.sigma,
            unit: sight.unit.as_deref(),
            limit: sight.limit,
            since: rfc3339(alarm.since),
            rang: time(alarm.rang),
            over: time(alarm.over),
            page: self.page.as_deref(),
        }
    }
}

impl Notify for Notifier {
    fn notify<'a>(&'a self, notification: &'a Notification) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(self.send(notification))
    }
}

/// `alarm 17 rings: cold store too warm, hamburg cold-store temp, 5.31 °C above 5`.
pub fn sentence(id: &str, region: &str, alarm: &Alarm, names: &Names) -> String {
    let verb = if alarm.state == State::Over { "is over" } else { "rings" };
    let id = if id.is_empty() { String::new() } else { format!(" {id}") };
    format!("alarm{id} {verb}: {}, {}{}", alarm.rule, names.place(region, &alarm.about), because(alarm))
}

/// What is known, behind a comma: `, 5.31 °C above 5`.
fn because(alarm: &Alarm) -> String {
    let sight = &alarm.sight;
    let unit = sight.unit.iter().map(|unit| format!(" {unit}")).collect::<String>();
    let value = sight.value.map(|value| format!("{}{unit}", (value * 1000.0).round() / 1000.0));
    let limit = sight.limit.map(|limit| format!(" {limit}")).unwrap_or_default();
    let cause = sight.cause.map(|cause| format!("{}{limit}", cause.as_str()));
    let words: Vec<String> = value.into_iter().chain(cause).collect();
    if words.is_empty() { String::new() } else { format!(", {}", words.join(" ")) }
}

/// Gives a program the message on its standard input, and waits until it has ended well.
async fn run(program: &str, args: &[String], body: &str) -> Result<(), String> {
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
    let mut child = command.spawn().map_err(|error| format!("{program} cannot be started: {error}"))?;
    let stdin = child.stdin.take();
    let written = async {
        if let Some(mut stdin) = stdin {
            // Whoever does not read it all may have seen enough.
            let _ = stdin.write_all(format!("{body}\n").as_bytes()).await;
        }
        child.wait().await
    };
    match timeout(TIMEOUT, written).await {
        Err(_) => Err(format!("{program} took longer than {} s", TIMEOUT.as_secs())),
        Ok(Err(error)) => Err(error.to_string()),
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(format!("{program} ended with {status}")),
    }
}
