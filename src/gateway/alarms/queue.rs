//! One receiver: the messages that wait for it, and the pace of requests.
//!
//! Invariant: one request is under way at a time, and none is made before a `Retry-After` has passed.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Mutex as AsyncMutex, oneshot};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::warn;

use crate::alarms::mail::{Backlog, Mailer};
use crate::alarms::message::Message;
use crate::alarms::web::WebClient;
use crate::alarms::{Refusal, bundle, command, services};
use sensorctl_config::SendConfig;
use sensorctl_config::receivers::Service;
use sensorctl_values::vec_map::VecMap;

/// How long to collect messages before a request, so that those that become due together are sent together.
const BATCH_WINDOW: Duration = Duration::from_millis(100);
/// Time between requests to a chat service or a rate-limited receiver.
const PACE: Duration = Duration::from_secs(1);
/// Maximum duration and number of consecutive waits for a rate limit. Beyond that, messages fail, so that `status`
/// shows it and another gateway tries.
const WAIT_MAX: Duration = Duration::from_secs(60);
const WAITS_MAX: u32 = 3;
/// Upper limit for `Retry-After`.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// A message that is refused permanently waits for as long as the refusals have lasted, up to this.
const BACKOFF_MAX: Duration = Duration::from_secs(300);
/// Refused messages that are remembered.
const FAILURES_MAX: usize = 4096;

type Waiting = (Message, oneshot::Sender<Result<(), String>>);

pub(super) struct Receiver {
    pub send: SendConfig,
    client: WebClient,
    pub mailer: Mailer,
    waiting: Mutex<Queue>,
    /// Locked by the task that makes the next request.
    pace: AsyncMutex<Pace>,
}

#[derive(Default)]
struct Queue {
    messages: VecDeque<Waiting>,
    /// Whether the queued messages are in sending order.
    is_sorted: bool,
    /// From the first of the permanent refusals in a row, until refused messages are tried again.
    backoff: Option<Range<Instant>>,
}

#[derive(Default)]
struct Pace {
    not_before: Option<Instant>,
    /// Requests in a row that were answered with a rate limit, and the last answer.
    limited: u32,
    why: String,
    /// Whether there was a rate limit since the queue was last empty.
    is_slowed: bool,
    /// How often each message was refused, by its identity.
    failures: VecMap<String, u32>,
}

impl Pace {
    /// How often a message was refused.
    fn failures_of(&self, message: &Message) -> u32 {
        self.failures.get(&message.identity()).copied().unwrap_or_default()
    }
}

impl Receiver {
    pub(super) fn new(send: SendConfig, backlog: Backlog) -> Self {
        Self {
            send,
            client: WebClient::default(),
            mailer: Mailer::new(backlog),
            waiting: Mutex::default(),
            pace: AsyncMutex::default(),
        }
    }

    /// Queues a message, and makes requests until it is sent or has failed, unless another caller does.
    pub(super) async fn send(&self, message: Message) -> Result<(), String> {
        let (done, mut outcome) = oneshot::channel();
        self.enqueue([(message, done)]);
        loop {
            tokio::select! {
                biased;
                outcome = &mut outcome => return outcome.unwrap_or_else(|_| Err("the gateway is stopping".to_owned())),
                mut pace = self.pace.lock() => self.send_next(&mut pace).await,
            }
        }
    }

    /// Waits until the next request is allowed, and makes it.
    async fn send_next(&self, pace: &mut Pace) {
        match pace.not_before {
            Some(until) if until > Instant::now() + WAIT_MAX => return self.fail_all(Vec::new(), &pace.why),
            Some(until) => sleep_until(until).await,
            None => {}
        }
        if bundle::is_bundled(&self.send) {
            sleep(BATCH_WINDOW).await;
        }

        let batch = self.take_batch(pace);
        if batch.is_empty() {
            return;
        }

        // Failing instead of waiting lets the alarm escalate. A new message is always tried.
        let backoff = self.waiting().backoff.clone();
        let is_backing_off = backoff.as_ref().is_some_and(|backoff| Instant::now() < backoff.end);
        if is_backing_off && batch.iter().all(|(message, _)| pace.failures_of(message) >= WAITS_MAX) {
            return self.fail_all(batch, &pace.why);
        }

        self.end_backoff();
        match self.attempt(&batch.iter().map(|(message, _)| message).collect::<Vec<_>>()).await {
            Ok(()) => self.on_accepted(pace, batch),
            Err(refusal) => self.on_refused(pace, batch, refusal, backoff),
        }
    }

    fn on_accepted(&self, pace: &mut Pace, batch: Vec<Waiting>) {
        pace.limited = 0;
        pace.is_slowed = pace.is_slowed && !self.waiting().messages.is_empty();
        pace.not_before = (pace.is_slowed || self.send.kind.is_some()).then(|| Instant::now() + PACE);

        for (message, done) in batch {
            pace.failures.remove(&message.identity());
            let _ = done.send(Ok(()));
        }
    }

    /// Queues the batch again after a rate limit, and otherwise fails it. `backoff` is the one before the request.
    fn on_refused(&self, pace: &mut Pace, batch: Vec<Waiting>, refusal: Refusal, backoff: Option<Range<Instant>>) {
        let Refusal { why, retry_after, is_permanent } = refusal;
        warn!(to = self.send.name, err = %why, "an alarm could not be sent and is tried again");
        pace.not_before = retry_after.map(|wait| Instant::now() + wait.clamp(PACE, RETRY_AFTER_MAX));
        pace.why = why.clone();
        if is_permanent {
            let since = backoff.map_or_else(Instant::now, |backoff| backoff.start);
            self.waiting().backoff = Some(since..Instant::now() + since.elapsed().min(BACKOFF_MAX));
        }

        if retry_after.is_some() {
            pace.limited = pace.limited.saturating_add(1);
            pace.is_slowed = true;
            if pace.limited <= WAITS_MAX {
                return self.enqueue(batch);
            }
        }

        if pace.failures.len() > FAILURES_MAX {
            pace.failures.clear();
        }
        for (message, _) in &batch {
            *pace.failures.entry(message.identity()).or_default() += 1;
        }
        self.fail_all(batch, &why);
    }

    /// Sends the messages that `open` returns, without retries. No queued message is sent meanwhile.
    pub(super) async fn refresh(&self, open: impl Future<Output = Vec<Message>>) {
        let pace = self.pace.lock().await;
        if pace.not_before.is_some_and(|until| Instant::now() < until) {
            return;
        }
        let messages = open.await;
        if !messages.is_empty()
            && let Err(Refusal { why, .. }) = self.attempt(&messages.iter().collect::<Vec<_>>()).await
        {
            warn!(to = self.send.name, err = %why, "the ringing alarms could not be sent again");
        }
    }

    pub(super) fn end_backoff(&self) {
        self.waiting().backoff = None;
    }

    fn enqueue(&self, messages: impl IntoIterator<Item = Waiting>) {
        let mut queue = self.waiting();
        queue.messages.extend(messages);
        queue.is_sorted = false;
    }

    fn take_batch(&self, pace: &Pace) -> Vec<Waiting> {
        let mut queue = self.waiting();
        if !queue.is_sorted {
            bundle::sort(queue.messages.make_contiguous(), |message| pace.failures_of(message));
            queue.is_sorted = true;
        }

        let count = bundle::count_fitting(&self.send, queue.messages.iter().map(|(message, _)| message));
        let mut batch: Vec<_> = queue.messages.drain(..count).collect();
        // The first message gives the title, also if it was refused before.
        batch.sort_by_key(|(message, _)| message.kind);
        batch
    }

    /// One failed request fails all queued messages, so an unreachable receiver gets one request per retry round.
    fn fail_all(&self, batch: Vec<Waiting>, why: &str) {
        for (_, done) in batch.into_iter().chain(self.waiting().messages.drain(..)) {
            let _ = done.send(Err(why.to_owned()));
        }
    }

    /// Makes one request with these messages, of which there is at least one.
    pub(super) async fn attempt(&self, messages: &[&Message]) -> Result<(), Refusal> {
        let send = &self.send;
        match (send.kind, send.command.split_first()) {
            (Some(Service::Email), _) => self.mailer.send(send, messages).await,
            (_, Some((program, args))) => {
                Ok(command::run(program, args, &services::fields(send, messages).to_string(), send.attempt_timeout())
                    .await
                    .map_err(|error| error.to_string())?)
            }
            _ if send.heartbeat.is_some() => self.client.get(send).await,
            _ => self.client.post(send, messages).await,
        }
    }

    fn waiting(&self) -> MutexGuard<'_, Queue> {
        self.waiting.lock()
    }
}
