//! Does one run: a thread hands out each operation when it is due, connections send them, and watchers record when the
//! readings reach each gateway.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use hyper::Method;
use serde::Deserialize;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet};

use crate::load::arrivals::{Acked, Channels, Convergence, PREFIX, Seen, Target, parse_stamp};
use crate::load::conn::{Conn, Login, RequestError};
use crate::load::schedule::{Kind, Op, Plan};
use crate::load::stats::{Outcome, Stats};
use crate::load::timeline::Timeline;
use crate::load::watch::Watcher;
use crate::pace;
use sensorctl_cli::error::CliError;
use sensorctl_runtime::clock::machine_micros;
use sensorctl_runtime::task;

/// What to send, and to which gateways.
#[derive(Clone)]
pub(super) struct Job {
    /// The operations with their times.
    pub plan: Plan,
    /// Operations refer to these by index.
    pub targets: Vec<Target>,
    /// The target that was leader at the start. Linearizable reads go there.
    pub leader: Option<usize>,
    /// For a closed cluster.
    pub login: Option<Login>,
    /// Names of the gateways that are not watched, since they are offline or their API cannot be reached.
    pub unwatched: Vec<String>,
    pub watched: Vec<Target>,
    /// True if the cluster has several regions.
    pub has_regions: bool,
    pub channels: Arc<Channels>,
    /// Size of the note in each reading, in bytes.
    pub payload: usize,
    /// How safe a reading must be before it is acknowledged.
    pub ack: String,
    /// The number of connections to each target, if the user has set it.
    pub connections: Option<usize>,
    /// How long a request may take, if the user has set it.
    pub timeout: Option<Duration>,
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
}

/// Result of a run.
pub(super) struct RunResult {
    pub stats: Stats,
    /// `None` if no gateway was watched.
    pub convergence: Option<Convergence>,
    pub timeline: Timeline,
}

/// What the progress bar shows.
#[derive(Default)]
pub(super) struct Live {
    /// Outcomes since the bar was last updated.
    pub recent: Mutex<Vec<Outcome>>,
    /// Number of finished operations.
    pub done: AtomicU64,
}

/// Time to open connections before the first operation is due.
const LEAD_TIME_US: u64 = 100_000;
/// How long the last acknowledged readings may take to reach the watchers.
const SEEN_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs a job to its end, or until `stop`.
pub(super) async fn run(job: &Job, live: &Arc<Live>, stop: &Arc<AtomicBool>) -> Result<RunResult, CliError> {
    let watchers = start_watchers(job).await?;

    let begun_us = machine_micros() + LEAD_TIME_US;
    let (sender, mut received) = mpsc::unbounded_channel();
    let mut queues = Vec::new();
    let mut workers = JoinSet::new();
    let shared = Arc::new(job.clone());
    for Target { addr, .. } in &job.targets {
        let (queue, ops) = async_queue();
        queues.push(queue);
        for _ in 0..job.connections() {
            workers.spawn(work(shared.clone(), addr.clone(), ops.clone(), sender.clone(), begun_us, stop.clone()));
        }
    }
    drop(sender);
    let pacing = dispatch_on_schedule(job, queues, begun_us, stop.clone());

    let mut stats = Stats::new(job.plan.lateness_allowed_us());
    let requests = job.plan.ramp.readings(job.plan.duration) / job.plan.batch as u64;
    let mut timeline = Timeline::new(job.plan.duration, requests);
    let mut acked = Vec::new();
    while let Some((outcome, stamps)) = received.recv().await {
        stats.add(&outcome);
        timeline.add(&outcome);
        if !stamps.is_empty() {
            acked.push(Acked { op: outcome.op, stamps });
        }
        live.done.fetch_add(outcome.op.batch.max(1) as u64, Ordering::Relaxed);
        live.recent.lock().expect("the lock is not poisoned").push(outcome);
    }
    pacing.await.expect("the pacing thread does not panic");

    let seen = finish_watchers(watchers, &acked, &job.channels).await;
    let on_arrival = |due_us, to_all_us| timeline.add_arrival(due_us, to_all_us);
    let convergence = (!seen.is_empty())
        .then(|| Convergence::of(&acked, &seen, (&job.targets, &job.watched, &job.channels), begun_us, on_arrival));
    Ok(RunResult { stats, convergence, timeline })
}

async fn start_watchers(job: &Job) -> Result<Vec<Watcher>, CliError> {
    let mut watchers = Vec::new();
    for Target { addr, .. } in &job.watched {
        let mut watcher = Watcher::new(addr.clone(), job.login.clone(), job.channels.clone());
        // A gateway that fetches the readings of other regions on demand may get that stream only after the first
        // writes. Those are then among the current readings.
        let opened = watcher.open(job.has_regions).await;
        opened.map_err(|problem| CliError::unreachable(format!("cannot watch {addr}: {} error", problem.as_str())))?;
        watchers.push(watcher);
    }
    Ok(watchers)
}

/// Waits until every watcher has seen the newest reading of each channel, or until the timeout.
async fn finish_watchers(mut watchers: Vec<Watcher>, acked: &[Acked], channels: &Channels) -> Vec<Seen> {
    let mut newest = HashMap::new();
    for (channel, stamp) in acked.iter().flat_map(|write| write.readings(channels)) {
        let known = newest.entry(channel).or_insert(stamp);
        *known = stamp.max(*known);
    }

    // Readings that have not arrived by then count as unseen.
    let caught_up = join_all(watchers.iter_mut().map(|watcher| watcher.wait_for(&newest)));
    let _ = tokio::time::timeout(SEEN_TIMEOUT, caught_up).await;
    watchers.into_iter().map(Watcher::finish).collect()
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
            if stop.load(Ordering::Relaxed) || queues[target].send(Op { target, ..op }).is_err() {
                return;
            }
        }
    })
}

/// Sends operations over one connection, one at a time, until there are no more. Passes each outcome on, with the
/// stamps of its readings if those are watched for.
async fn work(
    job: Arc<Job>,
    addr: String,
    ops: Ops,
    sender: mpsc::UnboundedSender<(Outcome, Vec<u64>)>,
    begun_us: u64,
    stop: Arc<AtomicBool>,
) {
    let mut conn = Conn::new(addr, job.login.clone());
    let put = format!("/v1/readings?ack={}&timeout_ms={}", job.ack, job.timeout().as_millis());
    let get = format!("/v1/readings?pattern={PREFIX}/**");
    let end = job.plan.duration + job.timeout();
    let mut reply = Vec::new();

    loop {
        let Some(op) = ops.lock().await.recv().await else { return };
        let sent_us = machine_micros().saturating_sub(begun_us);

        // Without this bound, a queue that has grown during the run would be worked off for minutes.
        let limit = job.timeout().min(end.saturating_sub(Duration::from_micros(sent_us)));
        reply.clear();
        let mut result = match op.kind {
            _ if limit.is_zero() => Err(RequestError::NotSent),
            _ if stop.load(Ordering::Relaxed) => Err(RequestError::Interrupted),
            Kind::Put => {
                conn.ask(Method::POST, &put, body(&job, &op), limit, |part| reply.extend_from_slice(part)).await
            }
            Kind::Get => conn.ask(Method::GET, &get, Vec::new(), limit, |_| {}).await,
            Kind::Read => {
                conn.ask(Method::GET, "/v1/checkpoints/latest?linearizable=true", Vec::new(), limit, |_| {}).await
            }
            Kind::Watch => conn.first_event("/v1/watch?pattern=**&initial=true", limit).await,
        };

        let done_us = machine_micros().saturating_sub(begun_us);

        let mut stamps = Vec::new();
        if op.kind == Kind::Put && result.is_ok() && !job.watched.is_empty() {
            match stamps_in(&reply).filter(|stamps| stamps.len() == op.batch) {
                Some(found) => stamps = found,
                None => result = Err(RequestError::Refused),
            }
        }

        if sender.send((Outcome { op, sent_us, done_us, result }, stamps)).is_err() {
            return;
        }
    }
}

/// The JSON of a batch. The value of each reading is its number.
fn body(job: &Job, op: &Op) -> Vec<u8> {
    let note = if job.payload > 0 { format!(",\"note\":\"{}\"", "x".repeat(job.payload)) } else { String::new() };
    let folder = job.channels.folder(op.target);

    let readings = (op.first..op.first + op.batch as u64).map(|number| {
        let channel = job.channels.number(number);
        format!("{{\"channel\":\"{folder}{channel}\",\"value\":{number}{note}}}")
    });
    let readings: Vec<String> = readings.collect();
    format!("[{}]", readings.join(",")).into_bytes()
}

/// The stamps in the answer to a write.
fn stamps_in(reply: &[u8]) -> Option<Vec<u64>> {
    #[derive(Deserialize)]
    struct Reply<'a> {
        #[serde(borrow)]
        stamps: Vec<&'a str>,
    }

    serde_json::from_slice::<Reply<'_>>(reply).ok()?.stamps.into_iter().map(parse_stamp).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(ack: &str, addrs: Vec<String>) -> Job {
        let targets: Vec<Target> = addrs.into_iter().map(|addr| Target { addr, ..Target::default() }).collect();
        let ramp = crate::load::schedule::Ramp { from: 100.0, to: 100.0 };
        let duration = Duration::from_millis(500);
        Job {
            plan: Plan { ramp, duration, batch: 1, mix: "put".parse().unwrap(), targets: targets.len(), seed: 1 },
            channels: Arc::new(Channels::new(&targets, 1, false)),
            targets,
            leader: None,
            login: None,
            unwatched: Vec::new(),
            watched: Vec::new(),
            has_regions: false,
            payload: 0,
            ack: ack.to_owned(),
            connections: None,
            timeout: None,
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
        assert!(stats.corrected.len() == 50 && stats.corrected.min() >= 400_000, "all have waited");
    }
}
