//! A worker of a benchmark: runs gateways, writes updates when they are due, and records when each one arrives.
//!
//! In its own process it reads commands from stdin. In the process of the benchmark it reads them from a pipe in memory.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, DuplexStream};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::bench::pool::mark::Marked;
use crate::bench::pool::nodes::{Nodes, SharedReceived, cpu_us, note, stopped, update_of, write_paced};
use crate::bench::pool::orders::{
    AnyCommand, ArrivalLog, AwaitHotKey, AwaitKeys, Bind, Bound, Command, Flood, Join, Leave, Share, Stream,
    WorkerMessage, WriteHotKey, WriteRaw,
};
use crate::bench::pool::plan::{CHANNEL, Hosting, NodePlan, PoolPlan, Schedule, node_id};
use crate::bench::pool::raw;
use crate::bench::pool::spreading::Spreading;
use crate::bench::pool::starting::{STALLED_AFTER, Starting, stalled};
use crate::host::resident_kib;
use crate::pace;
use sensorctl_cli::error::CliError;
use sensorctl_core::data::roster::Roster;
use sensorctl_core::interface::params::{LivenessParams, Params};
use sensorctl_core::interface::view::Liveness;
use sensorctl_core::node::Node;
use sensorctl_gateway::machine::process;
use sensorctl_runtime::access::{Identity, Keyring};
use sensorctl_runtime::clock::{Clock, machine_micros};
use sensorctl_runtime::history::History;
use sensorctl_runtime::runner::{NodeHandle, Start};
use sensorctl_runtime::storage::{Depth, Storage};
use sensorctl_runtime::transport::{Listener, MemoryNet};
use sensorctl_runtime::{entropy, history, runner, task};
use sensorctl_values::id::{ChainId, Channel};
use sensorctl_values::reading::Reading;
use sensorctl_values::vec_map::VecMap;

/// Time between two checks whether everything has arrived. No latency depends on it.
const ARRIVAL_POLL: Duration = Duration::from_millis(5);
/// Number of gateways that are asked at the same time whether they have joined.
const POLLS_AT_ONCE: usize = 50;

type Sender = mpsc::UnboundedSender<WorkerMessage>;

/// Executes commands from stdin. Ends as soon as that closes, also in the middle of a command.
pub(crate) fn run() -> Result<(), CliError> {
    let runtime = process::runtime()?;
    let done = runtime.block_on(serve(tokio::io::stdin(), tokio::io::stdout()));
    runtime.shutdown_background();
    done.map(drop)
}

/// Executes commands in the process of the benchmark. Ends when `input` has closed and the gateways have stopped.
pub(super) async fn run_here(input: DuplexStream, output: DuplexStream) {
    if let Ok(executing) = serve(input, output).await {
        let _ = executing.await;
    }
}

/// Reads commands until `input` closes. Returns the task that executes them, and then stops the gateways.
async fn serve(
    input: impl AsyncRead + Unpin,
    mut output: impl AsyncWrite + Unpin + Send + 'static,
) -> Result<JoinHandle<()>, CliError> {
    let (sender, mut outgoing) = mpsc::unbounded_channel();
    task::spawn(async move {
        while let Some(message) = outgoing.recv().await {
            let mut line = serde_json::to_vec(&message).expect("a worker message serializes to JSON");
            line.push(b'\n');
            if output.write_all(&line).await.is_err() || output.flush().await.is_err() {
                return;
            }
        }
    });

    let (queue, mut commands) = mpsc::unbounded_channel();
    let executing = task::spawn(async move {
        let mut worker = Worker::default();
        while let Some(command) = commands.recv().await {
            let answer = worker.execute(command, &sender).await;
            let _ = sender.send(answer.unwrap_or_else(|error| WorkerMessage::Failed { why: error.message }));
        }
        for (_, node) in &worker.own.nodes {
            node.stop().await;
        }
    });

    let mut lines = BufReader::new(input).lines();
    while let Some(line) = lines.next_line().await? {
        let command = serde_json::from_str(&line);
        let _ = queue.send(command.map_err(|error| CliError::because("cannot parse a worker command", &error))?);
    }
    Ok(executing)
}

/// The message that answers a command of type `C`.
fn answer<C: Command>(answer: C::Answer) -> WorkerMessage {
    WorkerMessage::Answer(serde_json::value::to_raw_value(&answer).expect("an answer serializes to JSON"))
}

/// A worker with its gateways.
#[derive(Default)]
struct Worker {
    /// Gateways whose ports are open, and which have not started yet.
    waiting: Vec<Waiting>,
    own: Nodes,
    spreading: Spreading,
}

struct Waiting {
    plan: PoolPlan,
    node: NodePlan,
    listener: Listener,
    params: Params,
    keyring: Option<Arc<Keyring>>,
}

impl Worker {
    async fn execute(&mut self, command: AnyCommand, sender: &Sender) -> Result<WorkerMessage, CliError> {
        Ok(match command {
            AnyCommand::Bind(bind) => answer::<Bind>(self.bind(bind).await?),
            AnyCommand::Join(join) => self.join(join, sender).await.map(answer::<Join>)?,
            AnyCommand::Schedule(schedule) => answer::<Schedule>(self.write(schedule).await?),
            AnyCommand::WriteRaw(write) => {
                let indices: Vec<usize> = self.own.nodes.iter().map(|(index, _)| *index).collect();
                answer::<WriteRaw>(pace::on_own_thread(move || raw::write(&write, &indices)).await?)
            }
            AnyCommand::Flood(flood) => answer::<Flood>(self.own.flood(flood).await?),
            AnyCommand::WriteHotKey(write) => answer::<WriteHotKey>(self.own.write_hot_key(write).await?),
            AnyCommand::AwaitHotKey(wanted) => answer::<AwaitHotKey>(self.own.await_hot_key(wanted).await?),
            AnyCommand::Stream(stream) => answer::<Stream>(self.own.stream(stream).await?),
            AnyCommand::AwaitKeys(wanted) => answer::<AwaitKeys>(self.own.await_keys(wanted).await?),
            AnyCommand::Leave(Leave) => {
                for (_, node) in &self.own.nodes {
                    node.leave().await;
                }
                answer::<Leave>(())
            }
        })
    }

    async fn bind(&mut self, Bind { nodes, plan }: Bind) -> Result<Bound, CliError> {
        let memory = MemoryNet::default();
        let voters = plan.initial_voters();
        let mut bound = Bound::default();
        self.spreading = plan.spreading;

        for node in nodes {
            let id = node_id(node.node_index);
            let (listener, addr): (Listener, _) = if plan.hosting == Hosting::Memory {
                (memory.listen(id.as_str().into()).into(), id.to_string())
            } else {
                let listener = TcpListener::bind(&node.listen).await?;
                let addr = listener.local_addr()?.to_string();
                (listener.into(), addr)
            };

            let defaults = Params::new("bench", id, plan.region_id(node.node_index), addr.as_str().into());
            let mut params = with_plan(defaults, &plan);
            params.initial_voters = voters.clone();
            let keyring = plan.closed.then(|| Arc::new(Keyring::new(Identity::in_memory(), Roster::default())));
            params.key = keyring.as_ref().map(|keyring| keyring.key());

            bound.peers.push(addr);
            bound.keys.extend(params.key);
            self.waiting.push(Waiting { plan: plan.clone(), node, listener, params, keyring });
        }

        let receiver = TcpListener::bind("127.0.0.1:0").await?;
        bound.raw = receiver.local_addr()?.to_string();
        task::spawn(raw::receive(receiver));
        Ok(bound)
    }

    async fn join(&mut self, join: Join, sender: &Sender) -> Result<(), CliError> {
        let mut roster = Roster::default();
        roster.merge(join.roster);
        let roster = Arc::new(roster);

        let mut starting = Starting::new(sender);
        for (mut waiting, bootstrap) in std::mem::take(&mut self.waiting).into_iter().zip(join.bootstrap) {
            // All initial voters of a region must be up before others can join.
            if !waiting.plan.is_voter(waiting.node.node_index) {
                starting.wait_for_turn(&self.own, waiting.node.node_index).await?;
            }
            waiting.params.bootstrap = bootstrap.iter().map(|addr| addr.as_str().into()).collect();
            self.start(waiting, &roster, sender)?;
        }

        starting.wait_for_turn(&self.own, join.members).await?;
        self.wait_for_all(join.members).await
    }

    /// Starts one gateway.
    fn start(&mut self, waiting: Waiting, roster: &Arc<Roster>, sender: &Sender) -> Result<(), CliError> {
        let Waiting { plan, node: NodePlan { node_index, dir, .. }, listener, params, keyring } = waiting;
        let mut opened = match &dir {
            Some(dir) => Storage::open(dir).map_err(|error| CliError::because("cannot open a store", &error))?,
            None => Storage::in_memory(),
        };
        if let Some(keyring) = &keyring {
            keyring.set(roster.clone());
            opened.recovered.roster = (**roster).clone();
        }

        let history = (plan.history && dir.is_some()).then(|| {
            let me = ChainId { node: params.node.clone(), store: opened.identity.id };
            let room = history::room(dir.as_deref(), history::SIZE_MAX);
            let (history, found) = History::open(dir.as_deref(), &me, room, Depth::Disk);
            opened.recovered.history = Some(found);
            history
        });

        let arrivals = SharedReceived::default();
        self.own.received.push(arrivals.clone());
        let marks = plan.marks.then(|| sender.clone());
        let observer: Option<runner::Observer> = Some(Box::new(move |seen| {
            note(seen, &arrivals);
            let Some(sender) = &marks else { return };
            for marked in Marked::all_of(seen, node_index, machine_micros()) {
                let _ = sender.send(WorkerMessage::Marked(marked));
            }
        }));

        let seed = entropy::seed();
        let clock = Clock::default();
        let start = Start { params, clock, listener, keyring, opened, history, seed, notifier: None, observer };
        let (handle, _) = runner::start(start);
        if let Some(interval) = plan.background_ms {
            task::spawn(sense(handle.clone(), Duration::from_millis(interval)));
        }
        self.own.nodes.push((node_index, handle));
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
            let joined = tokio::time::timeout(STALLED_AFTER, try_join_all(waits)).await;
            joined.map_err(|_| stalled("some gateways have no leader, or take others for dead"))?.map_err(stopped)?;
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
        let indices: VecMap<usize, NodeHandle> = self.own.nodes.iter().cloned().collect();
        let written = write_paced(move |tasks| {
            let channel = Channel::new(CHANNEL).expect("a good name");
            let mut missed = 0;
            for (update, writer, due) in schedule.updates() {
                let Some(node) = indices.get(&writer) else { continue };
                pace::wait_until(due);
                missed += u64::from(machine_micros() > due + schedule.lateness_allowed_us());
                let reading = update_of(update, schedule.payload, node.clock().now().wall);
                tasks.block_on(node.sense(vec![(channel.clone(), reading)]))?;
            }
            Ok(missed)
        });
        written.await
    }

    /// Waits until all updates have arrived. Returns the numbers of this worker's gateways that did not get them in
    /// time.
    async fn wait_for_arrival(&self, schedule: Schedule) -> Vec<usize> {
        let last: VecMap<usize, u64> = schedule.updates().map(|(update, writer, _)| (writer, update)).collect();
        let end = schedule.begin_us + schedule.duration_us();
        let timeout = Duration::from_micros(end.saturating_sub(machine_micros())) + self.spreading.arrival_timeout();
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

/// Sets the timers and the gossip of a gateway.
fn with_plan(mut params: Params, plan: &PoolPlan) -> Params {
    params.consensus = params.consensus.of_crowd(plan.nodes);
    params.top = params.top.of_crowd(plan.nodes);
    params.liveness = LivenessParams::of_crowd(plan.nodes);

    params.consensus.checkpoint_interval = Duration::from_millis(plan.checkpoint_ms);
    if let Some(interval) = plan.top_checkpoint_ms {
        params.top.checkpoint_interval = Duration::from_millis(interval);
        params.uplink.follows_readings = true;
    }
    if let Some(degree) = plan.degree {
        params.gossip.overlay_degree = degree;
    }
    plan.spreading.apply(&mut params.gossip);
    params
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
