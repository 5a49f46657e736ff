//! A worker of a benchmark: runs gateways, writes updates when they are due, and records when each one arrives.
//!
//! In its own process it reads commands from stdin. In the process of the benchmark it gets them through a channel.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::bench::mark::Mark;
use crate::bench::pool::nodes::{Nodes, SharedReceived, cpu_us, note, resident_kib, update_of};
use crate::bench::pool::orders::{ArrivalLog, Share, WorkerCommand, WorkerMessage};
use crate::bench::pool::plan::{CHANNEL, ClusterPlan, NodePlan, Schedule};
use crate::bench::pool::raw;
use crate::bench::pool::starting::Starting;
use crate::pace;
use sensorctl_cli::error::CliError;
use sensorctl_core::id::{Channel, NodeId, RegionId, Voter};
use sensorctl_core::node::Node;
use sensorctl_core::params::{LivenessParams, Params};
use sensorctl_core::reading::Reading;
use sensorctl_core::roster::Roster;
use sensorctl_core::view::{Activity, Liveness};
use sensorctl_runtime::access::{Identity, Keyring};
use sensorctl_runtime::clock::{Clock, machine_micros};
use sensorctl_runtime::history::History;
use sensorctl_runtime::runner::{NodeHandle, Start};
use sensorctl_runtime::storage::{Depth, Storage};
use sensorctl_runtime::transport::{Listener, MemoryNet};
use sensorctl_runtime::{entropy, history, runner, task};
use sensorctl_shell::process;

/// How long the last updates may take to reach all gateways.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(20);
/// Time between two checks whether everything has arrived. No latency depends on it.
const ARRIVAL_POLL: Duration = Duration::from_millis(5);
/// Number of gateways that are asked at the same time whether they have joined.
const POLLS_AT_ONCE: usize = 50;

/// Executes commands from stdin until it closes.
///
/// # Errors
/// If stdin or stdout breaks.
pub(crate) fn run() -> Result<(), CliError> {
    let runtime = process::runtime()?;
    let done = runtime.block_on(serve_stdin());
    runtime.shutdown_background();
    done
}

async fn serve_stdin() -> Result<(), CliError> {
    let (sender, mut outgoing) = mpsc::unbounded_channel::<WorkerMessage>();
    task::spawn(async move {
        let mut out = tokio::io::stdout();
        while let Some(outgoing) = outgoing.recv().await {
            let mut line = serde_json::to_vec(&outgoing).expect("a worker message serializes to JSON");
            line.push(b'\n');
            if out.write_all(&line).await.is_err() || out.flush().await.is_err() {
                return;
            }
        }
    });
    let (order, orders) = mpsc::unbounded_channel();
    task::spawn(serve(Worker::new(None), orders, sender));
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let read =
            serde_json::from_str(&line).map_err(|error| CliError::because("cannot parse a worker command", &error))?;
        if order.send(read).is_err() {
            break;
        }
    }
    Ok(())
}

/// Executes commands until the channel closes.
pub(crate) async fn serve(
    mut worker: Worker,
    mut orders: mpsc::UnboundedReceiver<WorkerCommand>,
    sender: mpsc::UnboundedSender<WorkerMessage>,
) {
    while let Some(order) = orders.recv().await {
        let answer = match worker.execute(order, &sender).await {
            Ok(answer) => answer,
            Err(error) => WorkerMessage::Failed { why: error.message },
        };
        if sender.send(answer).is_err() {
            break;
        }
    }
    for (_, node) in &worker.own.nodes {
        node.stop().await;
    }
}

/// A worker with its gateways.
#[derive(Default)]
pub(crate) struct Worker {
    /// Connects the gateways within this process; `None` for TCP.
    memory: Option<MemoryNet>,
    bound: Vec<(NodePlan, Listener, Params, Option<Arc<Keyring>>)>,
    /// True if gateways with a data directory keep a history.
    history: bool,
    own: Nodes,
}

impl Worker {
    /// A worker that runs no gateways yet.
    pub(crate) fn new(memory: Option<MemoryNet>) -> Self {
        Self { memory, ..Self::default() }
    }

    async fn execute(
        &mut self,
        order: WorkerCommand,
        sender: &mpsc::UnboundedSender<WorkerMessage>,
    ) -> Result<WorkerMessage, CliError> {
        match order {
            WorkerCommand::Bind { nodes, cluster } => self.bind(nodes, &cluster).await,
            WorkerCommand::Join { bootstrap, members, background_ms, marks, roster } => {
                let mut merged = Roster::default();
                merged.merge(roster);
                let mut starting = Starting::new(sender);
                self.join(bootstrap, background_ms, marks.then_some(sender), &Arc::new(merged), &mut starting).await?;
                starting.wait_for_turn(&self.own, members).await;
                self.wait_for_all(members).await?;
                Ok(WorkerMessage::Ready)
            }
            WorkerCommand::Write { schedule } => self.write(schedule).await.map(WorkerMessage::Wrote),
            WorkerCommand::WriteRaw { schedule, receivers, bytes } => {
                let indices: Vec<usize> = self.own.nodes.iter().map(|(index, _)| *index).collect();
                let writing = move || raw::write(schedule, &receivers, bytes, &indices);
                let (latencies_us, missed) = pace::on_own_thread(writing).await?;
                Ok(WorkerMessage::WroteRaw { latencies_us, missed })
            }
            WorkerCommand::Flood { flood } => self.own.flood(flood).await.map(|share| WorkerMessage::Flooded { share }),
            WorkerCommand::WriteHotKey { writer, millis, first } => self
                .own
                .write_hot_key(writer, millis, first)
                .await
                .map(|hot_writes| WorkerMessage::HotKeyWritten { hot_writes }),
            WorkerCommand::Stream { stream } => {
                self.own.stream(stream).await.map(|streamed| WorkerMessage::Streamed { streamed })
            }
            WorkerCommand::Kept { keys, value } => {
                self.own.await_keys(keys, value).await.map(|stored| WorkerMessage::Kept { kept: stored })
            }
            WorkerCommand::AwaitHotKey { value } => {
                self.own.await_hot_key(value).await.map(|received| WorkerMessage::HotKeyArrived { states: received })
            }
        }
    }

    async fn bind(&mut self, nodes: Vec<NodePlan>, cluster: &ClusterPlan) -> Result<WorkerMessage, CliError> {
        let wrong = |error: sensorctl_core::id::NameError| CliError::usage(error.to_string());
        let mut voters = BTreeMap::new();
        for (region, names) in &cluster.voters {
            let names = names.iter().map(|name| NodeId::new(name).map_err(wrong)).collect::<Result<Vec<_>, _>>()?;
            voters.insert(RegionId::new(region).map_err(wrong)?, names);
        }
        self.history = cluster.history;
        let mut peers = Vec::new();
        let mut keys = Vec::new();
        for plan in nodes {
            let (listener, addr) = self.listen(&plan).await?;
            let id = NodeId::new(&plan.id()).map_err(wrong)?;
            let region = RegionId::new(&plan.region).map_err(wrong)?;
            let mut params = Params::new("bench", id, region, addr.as_str().into());
            params.initial_voters = voters.clone();
            params.consensus.checkpoint_interval = Duration::from_millis(cluster.checkpoint_ms);
            if let Some(interval) = cluster.top_checkpoint_ms {
                params.top.checkpoint_interval = Duration::from_millis(interval);
            }
            if let Some(degree) = cluster.degree {
                params.gossip.overlay_degree = degree;
            }
            params.liveness = LivenessParams::of_crowd(cluster.nodes);
            let keyring = cluster.closed.then(|| Arc::new(Keyring::new(Identity::in_memory(), Roster::default())));
            params.key = keyring.as_ref().map(|keyring| keyring.key());
            peers.push(addr);
            keys.extend(params.key);
            self.bound.push((plan, listener, params, keyring));
        }
        let receiver = TcpListener::bind("127.0.0.1:0").await?;
        let raw = receiver.local_addr()?.to_string();
        task::spawn(raw::receive(receiver));
        Ok(WorkerMessage::Bound { peers, keys, raw })
    }

    async fn listen(&self, plan: &NodePlan) -> Result<(Listener, String), CliError> {
        if let Some(net) = &self.memory {
            let addr = plan.id();
            return Ok((net.listen(addr.as_str().into()).into(), addr));
        }
        let listener = TcpListener::bind(&plan.listen).await?;
        let addr = listener.local_addr()?.to_string();
        Ok((listener.into(), addr))
    }

    /// Starts the gateways, each as soon as `starting` lets it.
    async fn join(
        &mut self,
        bootstrap: Vec<Vec<String>>,
        background_ms: Option<u64>,
        marks: Option<&mpsc::UnboundedSender<WorkerMessage>>,
        roster: &Arc<Roster>,
        starting: &mut Starting<'_>,
    ) -> Result<(), CliError> {
        let bound = std::mem::take(&mut self.bound);
        for ((plan, listener, mut params, keyring), bootstrap) in bound.into_iter().zip(bootstrap) {
            // All initial voters of a region must be up before others can join.
            if !params.initial_voters.values().any(|voters| voters.contains(&params.node)) {
                starting.wait_for_turn(&self.own, plan.node_index).await;
            }
            params.bootstrap = bootstrap.iter().map(|addr| addr.as_str().into()).collect();
            let mut opened = match &plan.dir {
                Some(dir) => Storage::open(dir).map_err(|error| CliError::because("cannot open a store", &error))?,
                None => Storage::in_memory(),
            };
            if let Some(keyring) = &keyring {
                keyring.set(roster.clone());
                opened.recovered.roster = (**roster).clone();
            }
            let history = if self.history {
                plan.dir.as_deref().map(|dir| {
                    let me = Voter { node: params.node.clone(), store: opened.identity.id };
                    let room = history::room(Some(dir), history::SIZE_MAX);
                    let (history, found) = History::open(Some(dir), &me, room, Depth::Disk);
                    opened.recovered.history = Some(found);
                    history
                })
            } else {
                None
            };
            let arrivals = SharedReceived::default();
            let observer: runner::Observer = Box::new({
                let arrivals = arrivals.clone();
                let marks = marks.cloned();
                let node = plan.node_index;
                let name = plan.id();
                move |observed| {
                    note(observed, &arrivals);
                    if let Some(sender) = &marks {
                        mark(observed, node, &name, sender);
                    }
                }
            });
            let seed = entropy::seed();
            let clock = Clock::default();
            let (handle, _) = runner::start(Start {
                params,
                clock,
                listener,
                keyring,
                opened,
                history,
                seed,
                notifier: None,
                observer: Some(observer),
            });
            if let Some(interval) = background_ms {
                task::spawn(sense(handle.clone(), Duration::from_millis(interval)));
            }
            self.own.received.push(arrivals);
            self.own.nodes.push((plan.node_index, handle));
        }
        Ok(())
    }

    /// Waits until each gateway of this worker sees `members` gateways alive and a checkpoint.
    async fn wait_for_all(&self, members: usize) -> Result<(), CliError> {
        let has_joined = move |node: &Node, now| {
            let view = node.view(now);
            let alive = view.members.iter().filter(|member| member.liveness == Liveness::Alive).count();
            alive >= members && view.group.leader.is_some() && view.group.checkpoint.is_some()
        };
        // The cost of a poll grows with the number of members.
        let pause = Duration::from_millis(10 + members as u64 / 5);
        let wait = async |node: &NodeHandle| {
            while !node.inspect(has_joined).await? {
                tokio::time::sleep(pause).await;
            }
            Ok::<_, runner::AskError>(())
        };
        // Poll a few at a time, so that all cores are busy and no timer fires much too late.
        for nodes in self.own.nodes.chunks(POLLS_AT_ONCE) {
            let waits: Vec<_> = nodes.iter().map(|(_, node)| wait(node)).collect();
            try_join_all(waits).await.map_err(|error| CliError::because("a node has stopped", &error))?;
        }
        Ok(())
    }

    async fn write(&self, schedule: Schedule) -> Result<Share, CliError> {
        // Updates of this schedule may already have arrived from faster workers.
        for arrivals in &self.own.received {
            arrivals.lock().expect("the lock is not poisoned").notes.retain(|(update, _, _)| *update >= schedule.first);
        }
        let before = self.own.traffic();
        let cpu_before = cpu_us();
        let missed = self.pace(schedule).await?;
        let behind = self.wait_for_arrival(schedule).await;
        let indices = self.own.nodes.iter().map(|(index, _)| *index);
        let notes = indices.zip(&self.own.received).map(|(index, arrivals)| ArrivalLog {
            node_index: index,
            arrivals: std::mem::take(&mut arrivals.lock().expect("the lock is not poisoned").notes),
        });
        Ok(Share {
            missed,
            notes: notes.collect(),
            behind,
            received: self.own.traffic().since(&before),
            cpu_us: cpu_us() - cpu_before,
            rss_kib: resident_kib(),
            used_shared_tree: self.own.uses_shared_tree().await,
        })
    }

    /// Writes the updates for this worker's gateways when they are due. Returns how many writes began too late.
    async fn pace(&self, schedule: Schedule) -> Result<u64, CliError> {
        let indices: BTreeMap<usize, NodeHandle> = self.own.nodes.iter().cloned().collect();
        let tasks = tokio::runtime::Handle::current();
        let written = pace::on_own_thread(move || {
            let channel = Channel::new(CHANNEL).expect("a good name");
            let mut missed = 0;
            for (update, writer, due) in schedule.updates() {
                let Some(node) = indices.get(&writer) else { continue };
                pace::wait_until(due);
                missed += u64::from(machine_micros() > due + schedule.lateness_allowed_us());
                let reading = update_of(update, schedule.payload, node.clock().now().wall);
                tasks.block_on(node.sense(vec![(channel.clone(), reading)]))?;
            }
            Ok::<_, runner::AskError>(missed)
        });
        written.await.map_err(|error| CliError::because("a node has stopped", &error))
    }

    /// Waits until all updates have arrived. Returns the numbers of this worker's gateways that did not get them in
    /// time.
    async fn wait_for_arrival(&self, schedule: Schedule) -> Vec<usize> {
        let last: BTreeMap<usize, u64> = schedule.updates().map(|(update, writer, _)| (writer, update)).collect();
        let end = schedule.begin_us + schedule.duration_us();
        let timeout = Duration::from_micros(end.saturating_sub(machine_micros())) + ARRIVAL_TIMEOUT;
        let has_all = |arrivals: &SharedReceived| arrivals.lock().expect("the lock is not poisoned").has(&last);
        let mut poll_timer = tokio::time::interval(ARRIVAL_POLL);
        // Poll one gateway at a time: polling all would take CPU from those that lag.
        let all = async {
            for arrivals in &self.own.received {
                while !has_all(arrivals) {
                    poll_timer.tick().await;
                }
            }
        };
        // Gateways that still lag after the timeout are reported.
        let _ = tokio::time::timeout(timeout, all).await;
        let nodes = self.own.nodes.iter().zip(&self.own.received);
        nodes.filter(|(_, arrivals)| !has_all(arrivals)).map(|((index, _), _)| *index).collect()
    }
}

/// Reports elections, commits and deaths that a gateway observes.
fn mark(seen: Activity<'_>, index: usize, name: &str, sender: &mpsc::UnboundedSender<WorkerMessage>) {
    for mark in Mark::of(seen, name) {
        let _ = sender.send(WorkerMessage::Marked { node_index: index, at_us: machine_micros(), mark });
    }
}

/// Writes a reading at each interval, as a sensor would, so that checkpoints are not empty.
async fn sense(node: NodeHandle, interval: Duration) {
    let channel = Channel::new("background").expect("a good name");
    let mut ticks = tokio::time::interval(interval);
    for value in 0u32.. {
        ticks.tick().await;
        let reading = Reading::new(f64::from(value), node.clock().now().wall);
        if node.sense(vec![(channel.clone(), reading)]).await.is_err() {
            return;
        }
    }
}
