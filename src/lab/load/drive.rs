//! Does one run: a thread hands out each operation when it is due, connections send them, and watchers record when the
//! readings reach each gateway.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper::Method;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Interval;

use crate::load::conn::{Conn, Login, RequestError};
use crate::load::schedule::{Kind, Op, Plan};
use crate::load::stats::{Arrivals, Outcome, Stats};
use crate::pace;
use sensorctl_cli::error::CliError;
use sensorctl_runtime::clock::machine_micros;
use sensorctl_runtime::task;

/// What to send, and to which gateways.
#[derive(Clone)]
pub(super) struct Job {
    /// The operations with their times.
    pub plan: Plan,
    /// API addresses of the target gateways. Operations refer to them by index.
    pub targets: Vec<String>,
    /// The target that was leader at the start. Linearizable reads go there.
    pub leader: Option<usize>,
    /// For a closed cluster.
    pub login: Option<Login>,
    /// Names of the gateways that are not watched, since they are offline or their API cannot be reached.
    pub unwatched: Vec<String>,
    /// API addresses of the gateways that are watched.
    pub watched: Vec<String>,
    /// Number of channels on each target.
    pub channels: u64,
    /// Whether the channels are named so that gateways treat them as sensors.
    pub is_diagnosed: bool,
    /// Size of the note in each reading, in bytes.
    pub payload: usize,
    /// How safe a reading must be before it is acknowledged.
    pub ack: String,
    /// The number of connections to each target, if the user has set it.
    pub connections: Option<usize>,
    /// How long a request may take, if the user has set it.
    pub timeout: Option<Duration>,
    /// Number of the first reading. All other runs use other numbers, so their readings are not mistaken for those of
    /// this run.
    pub base: u64,
}

/// Most connections to one gateway, which takes 512 from all clients together.
pub(super) const CONNECTIONS_MAX: usize = 400;
const CONNECTIONS: usize = 16;
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a write may wait for its checkpoint: the default `consensus.checkpoint_wait`, and time for the commit.
const CHECKPOINT_WAIT: Duration = Duration::from_secs(5 + 2);
/// Long enough for a second checkpoint, which a write needs if it just misses one or the leader changes.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(15);

impl Job {
    /// Number of connections to each target. Each one carries one request at a time.
    pub(super) fn connections(&self) -> usize {
        if let Some(connections) = self.connections {
            return connections;
        }
        if !self.waits_for_checkpoints() {
            return CONNECTIONS;
        }

        // All requests that are due between two checkpoints are open at once.
        let Plan { ramp, batch, targets, .. } = &self.plan;
        let requests_per_second = ramp.from.max(ramp.to) / (batch * targets) as f64;
        let open = (requests_per_second * CHECKPOINT_WAIT.as_secs_f64()).ceil() as usize;
        (open + CONNECTIONS).min(CONNECTIONS_MAX)
    }

    /// How long a request may take.
    fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(if self.waits_for_checkpoints() { CHECKPOINT_TIMEOUT } else { TIMEOUT })
    }

    fn waits_for_checkpoints(&self) -> bool {
        self.ack == "checkpoint"
    }

    /// The channel of a reading.
    pub(super) fn channel(&self, number: u64) -> u64 {
        number % self.channels
    }

    /// An id for a reading's channel, unique across all targets.
    pub(super) fn key(&self, op: &Op, number: u64) -> u64 {
        op.target as u64 * self.channels + self.channel(number)
    }
}

/// Result of a run.
pub(super) struct RunResult {
    pub stats: Stats,
    /// Acknowledged writes.
    pub acked: Vec<Op>,
    /// What each watcher has seen.
    pub seen: Vec<Arrivals>,
    /// Number of changes that the watchers missed because they lagged.
    pub gaps: u64,
}

/// What the progress bar shows.
#[derive(Default)]
pub(super) struct Live {
    /// Outcomes since the bar was last updated.
    pub recent: Mutex<Vec<Outcome>>,
    /// Number of finished operations.
    pub done: AtomicU64,
}

/// Prefix of the channels that are written. By default, gateways do not treat those directly below it as sensors.
pub(crate) const CHANNELS: &str = "sensorctl-load";
/// Time to open connections before the first operation is due.
const LEAD_TIME_US: u64 = 100_000;
/// How long the last acknowledged readings may take to reach the watchers.
const SEEN_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs a job to its end, or until `stop`.
pub(super) async fn run(job: &Job, live: &Arc<Live>, stop: &Arc<AtomicBool>) -> Result<RunResult, CliError> {
    let mut watchers = Vec::new();
    for addr in &job.watched {
        watchers.push(Watcher::start(addr, job.login.clone(), job.base).await?);
    }

    let begun_us = machine_micros() + LEAD_TIME_US;
    let (sender, mut received) = mpsc::unbounded_channel();
    let mut queues = Vec::new();
    let mut workers = JoinSet::new();
    let shared = Arc::new(job.clone());
    for addr in &job.targets {
        let (queue, ops) = async_queue();
        queues.push(queue);
        for _ in 0..job.connections() {
            workers.spawn(work(shared.clone(), addr.clone(), ops.clone(), sender.clone(), begun_us, stop.clone()));
        }
    }
    drop(sender);
    let pacing = dispatch_on_schedule(job, queues, begun_us, stop.clone());

    let mut stats = Stats::new(job.plan.lateness_allowed_us());
    let mut acked = Vec::new();
    while let Some(outcome) = received.recv().await {
        stats.add(&outcome);
        if outcome.op.kind == Kind::Put && outcome.result.is_ok() {
            acked.push(outcome.op);
        }
        live.done.fetch_add(outcome.op.batch.max(1) as u64, Ordering::Relaxed);
        live.recent.lock().expect("the lock is not poisoned").push(outcome);
    }
    pacing.await.expect("the pacing thread does not panic");

    acked.sort_by_key(|op| op.first);
    let (seen, gaps) = collect(watchers, &last_of_each_channel(job, &acked), begun_us).await;
    Ok(RunResult { stats, acked, seen, gaps })
}

type Ops = Arc<tokio::sync::Mutex<mpsc::UnboundedReceiver<Op>>>;

/// A queue from which several connections take operations.
fn async_queue() -> (mpsc::UnboundedSender<Op>, Ops) {
    let (queue, ops) = mpsc::unbounded_channel();
    (queue, Arc::new(tokio::sync::Mutex::new(ops)))
}

/// Hands out every operation when it is due, on its own thread.
fn dispatch_on_schedule(
    job: &Job,
    queues: Vec<mpsc::UnboundedSender<Op>>,
    begun_us: u64,
    stop: Arc<AtomicBool>,
) -> JoinHandle<()> {
    let plan = job.plan.clone();
    let leader = job.leader;
    task::spawn_blocking(move || {
        pace::minimize_timer_slack();
        for op in plan.ops() {
            pace::wait_until(begun_us + op.due_us);
            let read_target = if op.kind == Kind::Read { leader } else { None };
            let target = read_target.unwrap_or(op.target);
            // The send cannot fail, since the connections run until this queue is closed.
            if stop.load(Ordering::Relaxed) || queues[target].send(op).is_err() {
                return;
            }
        }
    })
}

/// Sends operations over one connection, one at a time, until there are no more.
async fn work(
    job: Arc<Job>,
    addr: String,
    ops: Ops,
    sender: mpsc::UnboundedSender<Outcome>,
    begun_us: u64,
    stop: Arc<AtomicBool>,
) {
    let mut conn = Conn::new(addr, job.login.clone());
    let put = format!("/v1/readings?ack={}&timeout_ms={}", job.ack, job.timeout().as_millis());
    let get = format!("/v1/readings?pattern={CHANNELS}/**");
    let end = job.plan.duration + job.timeout();

    loop {
        let Some(op) = ops.lock().await.recv().await else { return };
        let sent_us = machine_micros().saturating_sub(begun_us);

        // Without this bound, a queue that has grown during the run would be worked off for minutes.
        let limit = job.timeout().min(end.saturating_sub(Duration::from_micros(sent_us)));
        let result = match op.kind {
            _ if limit.is_zero() || stop.load(Ordering::Relaxed) => Err(RequestError::NotSent),
            Kind::Put => conn.ask(Method::POST, &put, body(&job, &op), limit).await,
            Kind::Get => conn.ask(Method::GET, &get, Vec::new(), limit).await,
            Kind::Read => conn.ask(Method::GET, "/v1/checkpoints/latest?linearizable=true", Vec::new(), limit).await,
            Kind::Watch => conn.first_event("/v1/watch?pattern=**&initial=true", limit).await,
        };

        let done_us = machine_micros().saturating_sub(begun_us);
        if sender.send(Outcome { op, sent_us, done_us, result }).is_err() {
            return;
        }
    }
}

/// The JSON of a batch. The value of each reading is its number.
fn body(job: &Job, op: &Op) -> Vec<u8> {
    let note = if job.payload > 0 { format!(",\"note\":\"{}\"", "x".repeat(job.payload)) } else { String::new() };
    // Equal names on several gateways would make groups whose sensors disagree.
    let folder = if job.is_diagnosed { format!("target-{}/", op.target) } else { String::new() };

    let readings = (op.first..op.first + op.batch as u64).map(|number| {
        let channel = job.channel(number);
        let value = job.base + number;
        format!("{{\"channel\":\"{CHANNELS}/{folder}{channel}\",\"value\":{value}{note}}}")
    });
    let readings: Vec<String> = readings.collect();
    format!("[{}]", readings.join(",")).into_bytes()
}

/// Records the changes that one gateway shows.
struct Watcher {
    seen: Arc<Mutex<WatchedSoFar>>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct WatchedSoFar {
    /// Numbers of the readings, and when they were seen by the clock of this machine.
    seen: Arrivals,
    gaps: u64,
}

impl Watcher {
    async fn start(addr: &str, login: Option<Login>, base: u64) -> Result<Self, CliError> {
        let mut conn = Conn::new(addr.to_owned(), login);
        let opened = conn.events(&format!("/v1/watch?pattern={CHANNELS}/**")).await;
        let mut events = opened
            .map_err(|problem| CliError::unreachable(format!("cannot watch {addr}: {} error", problem.as_str())))?;

        let seen = Arc::new(Mutex::new(WatchedSoFar::default()));
        let task = task::spawn({
            let seen = seen.clone();
            async move {
                // Keep the connection open as long as this task runs.
                let _conn = conn;
                while events.next(|event| record_event(&seen, event, base)).await {}
            }
        });
        Ok(Self { seen, task })
    }

    /// Waits until the gateway has shown all of these readings.
    async fn wait_for(&self, mut missing: HashSet<u64>, poll_timer: &mut Interval) {
        let mut checked = 0;
        while !missing.is_empty() {
            {
                let watched = self.seen.lock().expect("the lock is not poisoned");
                for (number, _) in &watched.seen[checked..] {
                    missing.remove(number);
                }
                checked = watched.seen.len();
            }
            poll_timer.tick().await;
        }
    }
}

/// Records an event of a watched gateway: a reading, or a count of missed changes.
fn record_event(watched: &Mutex<WatchedSoFar>, event: &str, base: u64) {
    let at = machine_micros();
    let mut watched = watched.lock().expect("the lock is not poisoned");
    if let Some(number) = number_in(event).and_then(|value| (value as u64).checked_sub(base)) {
        watched.seen.push((number, at));
    } else if event.starts_with("event: missed") {
        watched.gaps += event.lines().find_map(|line| line.strip_prefix("data: ")?.parse::<u64>().ok()).unwrap_or(1);
    }
}

/// The value in the event of a reading. Does not parse the rest, to save time.
fn number_in(event: &str) -> Option<f64> {
    let from = event.find("\"value\":")? + "\"value\":".len();
    let rest = &event[from..];
    rest[..rest.find([',', '}'])?].parse().ok()
}

/// The newest acknowledged reading of every channel. A watcher that has seen these needs to see nothing more.
fn last_of_each_channel(job: &Job, acked: &[Op]) -> HashSet<u64> {
    let readings = acked.iter().flat_map(|op| (op.first..op.first + op.batch as u64).map(move |n| (job.key(op, n), n)));
    readings.collect::<HashMap<u64, u64>>().into_values().collect()
}

/// Waits until every watcher has seen the last readings, or until the timeout.
async fn collect(watchers: Vec<Watcher>, last: &HashSet<u64>, begun_us: u64) -> (Vec<Arrivals>, u64) {
    let caught_up = async {
        let mut poll_timer = tokio::time::interval(Duration::from_millis(5));
        for watcher in &watchers {
            watcher.wait_for(last.clone(), &mut poll_timer).await;
        }
    };
    // Readings that have not arrived by then count as unseen.
    let _ = tokio::time::timeout(SEEN_TIMEOUT, caught_up).await;

    let mut gaps = 0;
    let mut all = Vec::new();
    for watcher in watchers {
        watcher.task.abort();
        let mut watched = std::mem::take(&mut *watcher.seen.lock().expect("the lock is not poisoned"));
        gaps += watched.gaps;
        for (_, at) in &mut watched.seen {
            *at = at.saturating_sub(begun_us);
        }
        all.push(watched.seen);
    }
    (all, gaps)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_is_known_by_its_value() {
        let event =
            "event: reading\ndata: {\"node\":\"gw-1\",\"channel\":\"sensorctl-load/1\",\"value\":1042.0,\"unit\":null}";
        let watched = Mutex::new(WatchedSoFar::default());
        record_event(&watched, event, 1000);
        record_event(&watched, "event: missed\ndata: 7", 1000);
        record_event(&watched, &event.replace("1042", "12"), 1000);
        let watched = watched.into_inner().unwrap();
        assert_eq!(
            (watched.seen[0].0, watched.seen.len(), watched.gaps),
            (42, 1, 7),
            "the reading of an earlier run does not count"
        );
    }

    fn job(ack: &str, targets: Vec<String>) -> Job {
        let ramp = crate::load::schedule::Ramp { from: 100.0, to: 100.0 };
        let duration = Duration::from_millis(500);
        Job {
            plan: Plan { ramp, duration, batch: 1, mix: "put".parse().unwrap(), targets: targets.len(), seed: 1 },
            targets,
            leader: None,
            login: None,
            unwatched: Vec::new(),
            watched: Vec::new(),
            channels: 1,
            is_diagnosed: false,
            payload: 0,
            ack: ack.to_owned(),
            connections: None,
            timeout: None,
            base: 0,
        }
    }

    #[test]
    fn only_writes_that_wait_for_checkpoints_get_more_connections_and_time() {
        let limits = |job: &Job| (job.connections(), job.timeout().as_secs());
        let three = vec![String::new(); 3];

        assert_eq!(limits(&job("disk", three.clone())), (16, 5));
        assert_eq!(limits(&job("checkpoint", three.clone())), (250, 15));
        assert_eq!(limits(&job("checkpoint", vec![String::new()])), (CONNECTIONS_MAX, 15));

        let chosen = Job { connections: Some(2), timeout: Some(Duration::from_secs(1)), ..job("checkpoint", three) };
        assert_eq!(limits(&chosen), (2, 1));
    }

    #[tokio::test]
    async fn requests_that_are_still_queued_at_the_end_are_not_sent_and_count_as_failed() {
        let never_answers = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let job = job("memory", vec![never_answers.local_addr().unwrap().to_string()]);
        let job = Job { connections: Some(1), timeout: Some(Duration::from_millis(500)), ..job };

        let stats = run(&job, &Arc::default(), &Arc::default()).await.unwrap().stats;

        assert_eq!((stats.requests, stats.errors.values().sum::<u64>(), stats.ok), (50, 50, 0));
        assert!(stats.sent <= 3, "one for each timeout of the run: {}", stats.sent);
        assert_eq!(stats.errors.get("not_sent"), Some(&(50 - stats.sent)));
    }
}
