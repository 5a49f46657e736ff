//! The clients: they write, read, look at the ledgers, and record what they see.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::chaos::database::Database;
use crate::chaos::history::{Action, FaultEvent, History, Level, Op, SeenCheckpoint};
use crate::chaos::oracles;
use sensorctl_api::endpoints;
use sensorctl_api::model::{CheckpointRow, Readings};
use sensorctl_cli::client::home::LocalNode;
use sensorctl_cli::client::{Client, Target};
use sensorctl_cli::error::CliError;
use sensorctl_formats::json::PushReading;
use sensorctl_runtime::clock::machine_micros;
use sensorctl_values::rng::Rng;

/// How long a client waits for an answer. After that it does not know whether the operation worked.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Time between two operations of one client.
const PAUSE: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(100));
/// Poll interval for a gateway's ledger.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Number of checkpoints fetched per poll.
const QUERY_ROWS: u64 = 50;
/// Fraction of reads after which the client also reads the checkpoint's body.
const BODIES_READ: f64 = 0.2;
/// Clients stamp their readings this far in the past. A gateway whose clock is set back would assign duplicate
/// timestamps.
const AGE: Duration = Duration::from_secs(2 * 3600);
/// Prefix of the channels that the clients write.
const CHANNELS: &str = "sensorctl-chaos/";

/// Records what clients see and which faults are caused.
#[derive(Clone)]
pub(super) struct Recorder(Arc<Mutex<History>>);

impl Recorder {
    pub(super) fn new(nodes: &[LocalNode]) -> Self {
        let mut history = History::default();
        if nodes.iter().any(|node| node.region != nodes[0].region) {
            history.regions = nodes.iter().map(|node| (node.id.clone(), node.region.clone())).collect();
        }
        Self(Arc::new(Mutex::new(history)))
    }

    fn op(&self, op: Op) {
        self.0.lock().expect("the lock is not poisoned").ops.push(op);
    }

    /// Records an operation that has just been answered.
    fn answered(&self, node: &str, invoked_us: u64, what: Action) {
        self.op(Op { node: node.to_owned(), invoked_us, answered_us: Some(machine_micros()), what });
    }

    /// Records a fault that hits these gateways now.
    pub(super) fn fault(&self, fault: &str, nodes: &[&LocalNode], crash: bool) {
        let nodes = nodes.iter().map(|node| node.id.clone()).collect();
        let fault = FaultEvent { at_us: machine_micros(), fault: fault.to_owned(), nodes, crash };
        self.0.lock().expect("the lock is not poisoned").faults.push(fault);
    }

    /// Number of operations that were answered so far, and of those that were not.
    pub(super) fn counts(&self) -> (u64, u64) {
        let counts = self.0.lock().expect("the lock is not poisoned").counts();
        counts.values().fold((0, 0), |(yes, no), (answered, open)| (yes + answered, no + open))
    }

    /// Everything that was recorded.
    pub(super) fn history(&self) -> History {
        self.0.lock().expect("the lock is not poisoned").clone()
    }
}

/// The running clients.
pub(super) struct Clients {
    tasks: JoinSet<()>,
    stop_token: CancellationToken,
    nodes: Vec<LocalNode>,
    recorder: Recorder,
    /// See [`Worker::first`].
    first: u64,
}

impl Clients {
    /// Starts the clients. For every gateway, one writes at each ack level, and another one reads the ledger again and
    /// again. `readers` more ask random gateways for the latest checkpoint. `first` must be above every value that the
    /// clients' keys hold.
    pub(super) fn start(nodes: &[LocalNode], readers: usize, first: u64, recorder: &Recorder, rng: &mut Rng) -> Self {
        let mut tasks = JoinSet::new();
        let stop_token = CancellationToken::new();
        let begin = |rng: Rng| Worker { rng, recorder: recorder.clone(), http: Client::new(no_target()), first };

        for node in nodes {
            for level in Level::ALL {
                tasks.spawn(stopped(stop_token.clone(), begin(rng.fork()).write(node.clone(), level)));
            }
            tasks.spawn(stopped(stop_token.clone(), begin(rng.fork()).query(node.clone())));
        }
        for _ in 0..readers {
            tasks.spawn(stopped(stop_token.clone(), begin(rng.fork()).read(nodes.to_vec())));
        }
        Self { tasks, stop_token, nodes: nodes.to_vec(), recorder: recorder.clone(), first }
    }

    /// Stops all clients. Operations that are not answered yet are recorded as unanswered.
    pub(super) async fn stop(mut self) -> Self {
        self.stop_token.cancel();
        while self.tasks.join_next().await.is_some() {}
        self
    }

    /// Records what every gateway holds: the present values, the ledger, and the newest checkpoint. Everything must
    /// work again, and the clients must be stopped.
    pub(crate) async fn query_all(&self) -> Result<(), CliError> {
        let recorder = self.recorder.clone();
        let http = Client::new(no_target());
        let worker = Worker { rng: Rng::new(0), recorder, http, first: self.first };
        for node in &self.nodes {
            worker.read_latest_values(node).await?;
            let rows = worker.ledger(node, 10_000).await?;
            if let Some(newest) = rows.first() {
                worker.body(node, newest.index).await?;
            }
        }
        Ok(())
    }

    /// Records what the history of every gateway and the database have, as soon as nothing is missing or after `timeout`.
    pub(crate) async fn query_history(&self, database: Option<&Database>, timeout: Duration) -> Result<(), CliError> {
        let http = Client::new(no_target());
        let began = tokio::time::Instant::now();
        loop {
            let mut seen = Vec::new();
            for node in &self.nodes {
                let values = history_values(&http.at(&node.api)).await?;
                seen.push(instant_op(&node.id, Action::Past { values }));
            }
            if let Some(database) = database {
                seen.push(instant_op(&database.addr, Action::Delivered { values: database.values() }));
            }

            // Only the last attempt is recorded, so check a copy of the history.
            let mut history = self.recorder.history();
            history.ops.extend(seen.iter().cloned());
            if oracles::kept(&history).is_empty() || began.elapsed() > timeout {
                for op in seen {
                    self.recorder.op(op);
                }
                return Ok(());
            }

            tokio::time::sleep(4 * POLL_INTERVAL).await;
        }
    }
}

/// An operation that is invoked and answered now.
fn instant_op(node: &str, what: Action) -> Op {
    let at = machine_micros();
    Op { node: node.to_owned(), invoked_us: at, answered_us: Some(at), what }
}

/// All values of the clients that a gateway finds in the history.
async fn history_values(client: &Client) -> Result<Vec<(String, String, u64)>, CliError> {
    let mut values = Vec::new();
    let mut next = Some("2020-01-01T00:00:00Z".to_owned());
    while let Some(since) = next {
        let call =
            endpoints::HISTORY.with("pattern", format!("*:{CHANNELS}*")).with("since", since).with("limit", 100000);
        let page = client.get(&call, 12 * TIMEOUT).await?;
        values.extend(page.rows.into_iter().filter_map(|row| Some((row.node, row.channel, row.value? as u64))));
        next = page.next.map(String::from);
    }
    Ok(values)
}

async fn stopped(stop_token: CancellationToken, requests: impl Future<Output = ()>) {
    // A write that is cut short here counts as unanswered, since it may have worked.
    stop_token.run_until_cancelled(requests).await;
}

/// An empty target: each request specifies its gateway.
fn no_target() -> Target {
    Target { addrs: Vec::new(), cluster: None }
}

/// The first value to write: one above all values that clients of earlier runs have left.
pub(crate) async fn first_value(client: &Client) -> Result<u64, CliError> {
    let stored = client.get(&endpoints::READINGS.with("pattern", format!("*:{CHANNELS}*")), TIMEOUT).await?;
    Ok(values(&stored).into_iter().map(|(_, _, value)| value + 1).max().unwrap_or(1))
}

fn values(readings: &Readings) -> Vec<(String, String, u64)> {
    let rows = readings.readings.iter();
    rows.filter_map(|row| Some((row.node.clone(), row.channel.clone(), row.value? as u64))).collect()
}

fn seen_checkpoint(row: &CheckpointRow) -> SeenCheckpoint {
    SeenCheckpoint { index: row.index, hash: row.hash.clone(), parent: row.parent.clone() }
}

/// One client.
struct Worker {
    rng: Rng,
    recorder: Recorder,
    http: Client,
    /// The first value that this run writes. Smaller ones are left from earlier runs.
    first: u64,
}

impl Worker {
    fn values(&self, readings: &Readings) -> Vec<(String, String, u64)> {
        values(readings).into_iter().filter(|(_, _, value)| *value >= self.first).collect()
    }

    fn to(&self, node: &LocalNode) -> Client {
        self.http.at(&node.api)
    }

    async fn pause(&mut self) {
        tokio::time::sleep(self.rng.between(PAUSE.0, PAUSE.1)).await;
    }

    /// Writes larger and larger values. Each write is answered or given up before the next one.
    async fn write(mut self, node: LocalNode, ack: Level) {
        let channel = format!("{CHANNELS}{}", ack.ack().replace('=', "-"));
        let wait = TIMEOUT.saturating_sub(Duration::from_millis(500)).as_millis();
        let call = endpoints::WRITE.with("ack", ack.ack()).with("timeout_ms", wait);

        for value in self.first..=u64::MAX {
            let reading = PushReading {
                channel: channel.clone(),
                value: Some((value as f64).into()),
                unit: None,
                sigma: None,
                quality: None,
                note: None,
                time: Some((jiff::Timestamp::now() - AGE).to_string()),
                device: None,
                recorded: false,
            };
            let what = Action::Put { channel: channel.clone(), value, ack };

            // The record begins before the write: if this client is stopped meanwhile, the write may work all the same.
            let mut open = OpenOp::begin(&self.recorder, &node, what);
            let sent = self.to(&node).command(&call.clone().json(&reading), TIMEOUT).await;
            open.answered_us = sent.is_ok().then(machine_micros);
            drop(open);

            self.pause().await;
        }
    }

    /// Asks random gateways for the latest checkpoint. Follows redirects to the leader.
    async fn read(mut self, nodes: Vec<LocalNode>) {
        loop {
            let node = self.rng.pick(&nodes).expect("a cluster has nodes").clone();
            let invoked_us = machine_micros();
            let call = endpoints::LATEST_CHECKPOINT.with("linearizable", true);
            if let Ok(latest) = self.to(&node).command(&call, TIMEOUT).await {
                let found = latest.checkpoint.as_ref().map(seen_checkpoint);
                let index = found.as_ref().map(|position| position.index);
                self.recorder.answered(&latest.node, invoked_us, Action::Latest { found });

                if let Some(index) = index
                    && self.rng.chance(BODIES_READ)
                {
                    // This may fail: the gateway may not have the checkpoint yet, or may have deleted it already.
                    let _ = self.body(&node, index).await;
                }
            }
            self.pause().await;
        }
    }

    async fn query(self, node: LocalNode) {
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            // This fails while the gateway is down.
            let _ = self.ledger(&node, QUERY_ROWS).await;
        }
    }

    async fn ledger(&self, node: &LocalNode, limit: u64) -> Result<Vec<SeenCheckpoint>, CliError> {
        let invoked_us = machine_micros();
        let response = self.to(node).get(&endpoints::CHECKPOINTS.with("limit", limit), TIMEOUT).await?;
        let rows: Vec<SeenCheckpoint> = response.checkpoints.iter().map(seen_checkpoint).collect();
        self.recorder.answered(&node.id, invoked_us, Action::Ledger { rows: rows.clone() });
        Ok(rows)
    }

    async fn body(&self, node: &LocalNode, index: u64) -> Result<(), CliError> {
        let invoked_us = machine_micros();
        let call = endpoints::READINGS.with("as_of", index).with("pattern", format!("*:{CHANNELS}*"));
        let response = self.to(node).get(&call, TIMEOUT).await?;
        self.recorder.answered(&node.id, invoked_us, Action::Body { index, values: self.values(&response) });
        Ok(())
    }

    async fn read_latest_values(&self, node: &LocalNode) -> Result<(), CliError> {
        let invoked_us = machine_micros();
        let response =
            self.to(node).get(&endpoints::READINGS.with("pattern", format!("*:{CHANNELS}*")), TIMEOUT).await?;
        self.recorder.answered(&node.id, invoked_us, Action::Held { values: self.values(&response) });
        Ok(())
    }
}

/// An operation without an answer yet. It is recorded when this value is dropped, with or without an answer.
struct OpenOp<'a> {
    recorder: &'a Recorder,
    op: Option<Op>,
    answered_us: Option<u64>,
}

impl<'a> OpenOp<'a> {
    fn begin(recorder: &'a Recorder, node: &LocalNode, what: Action) -> Self {
        let op = Op { node: node.id.clone(), invoked_us: machine_micros(), answered_us: None, what };
        Self { recorder, op: Some(op), answered_us: None }
    }
}

impl Drop for OpenOp<'_> {
    fn drop(&mut self) {
        if let Some(op) = self.op.take() {
            self.recorder.op(Op { answered_us: self.answered_us, ..op });
        }
    }
}

/// True if all gateways hold the same values of the clients' keys now.
pub(super) async fn agreed(client: &Client, nodes: &[LocalNode]) -> bool {
    let mut seen: Option<BTreeMap<(String, String), u64>> = None;
    for node in nodes {
        let Ok(stored) =
            client.get_from(&node.api, &endpoints::READINGS.with("pattern", format!("*:{CHANNELS}*")), TIMEOUT).await
        else {
            return false;
        };

        let stored = values(&stored).into_iter().map(|(node, channel, value)| ((node, channel), value)).collect();
        if seen.as_ref().is_some_and(|seen| *seen != stored) {
            return false;
        }
        seen = Some(stored);
    }
    true
}

/// The index of each gateway's newest checkpoint. `None` unless all have one, and answer.
pub(crate) async fn newest_checkpoints(client: &Client, nodes: &[LocalNode]) -> Option<Vec<u64>> {
    let mut indexes = Vec::new();
    for node in nodes {
        let response = client.get_from(&node.api, &endpoints::CHECKPOINTS.with("limit", 1), TIMEOUT).await.ok()?;
        indexes.push(response.checkpoints.first()?.index);
    }
    Some(indexes)
}
