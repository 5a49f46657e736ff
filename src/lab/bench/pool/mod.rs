//! Starts the workers of a benchmark and sends them commands. A worker runs some of the gateways, in its own process or
//! in this one.

pub(super) mod nodes;
pub(super) mod orders;
pub(super) mod plan;
pub(super) mod worker;

mod flood;
mod raw;
mod starting;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use sensorctl_cli::error::CliError;
use sensorctl_core::id::{Hash, NodeId};
use sensorctl_core::params::CROWD;
use sensorctl_core::rng::Rng;
use sensorctl_core::roster;
use sensorctl_core::roster::{Change, Grant, Line};
use sensorctl_core::time::Wall;
use sensorctl_runtime::task;
use sensorctl_runtime::transport::MemoryNet;

use orders::{WorkerCommand, WorkerMessage};
use plan::{ClusterPlan, NodePlan, name};
use worker::Worker;

/// Timeout for a worker's response, in addition to the duration of the command itself.
const TIMEOUT: Duration = Duration::from_secs(90);
/// Extra timeout per gateway while all gateways join.
const JOIN_TIMEOUT_PER_NODE: Duration = Duration::from_millis(300);

/// The connection to a worker.
struct WorkerLink {
    orders: CommandChannel,
    nodes: Vec<NodePlan>,
    /// Keys of the gateways, in a closed cluster.
    keys: Vec<Hash>,
    raw: String,
}

enum CommandChannel {
    Process { process: Box<Child>, stdin: ChildStdin, is_exit_expected: Arc<AtomicBool> },
    Here { orders: mpsc::UnboundedSender<WorkerCommand>, task: JoinHandle<()> },
}

fn unexpected_exit(worker: usize) -> String {
    format!("worker process {worker} has exited unexpectedly; if the machine ran out of memory, use fewer --nodes")
}

/// Where the gateways run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hosting {
    /// In this many processes, over TCP.
    Processes(usize),
    /// All in this process, over TCP.
    Here,
    /// All in this process, without sockets.
    Memory,
}

/// Settings of a worker pool.
pub(super) struct PoolPlan {
    /// Number of gateways.
    pub nodes: usize,
    /// Number of regions, among which the gateways are distributed evenly.
    pub regions: usize,
    pub hosting: Hosting,
    /// Number of voters of each region.
    pub voters: usize,
    /// Time between checkpoints.
    pub checkpoint_ms: u64,
    /// Time between global checkpoints; `None` for the default.
    pub top_checkpoint_ms: Option<u64>,
    /// True if workers report elections, commits and deaths.
    pub marks: bool,
    /// Time between two readings of a sensor on each gateway; `None` for no sensor.
    pub background_ms: Option<u64>,
    /// Number of neighbours that a gateway keeps in its region; `None` for the default.
    pub degree: Option<usize>,
    /// True if gateways with a data directory keep a history. The others would need up to 64 MiB of memory each.
    pub history: bool,
    /// True if gateways authenticate with keys over TLS, as in a closed cluster.
    pub closed: bool,
}

impl PoolPlan {
    /// Number of the region of a gateway.
    pub(super) fn region_of(&self, index: usize) -> usize {
        index % self.regions
    }

    /// Name of the region of a gateway.
    pub(super) fn region_name(&self, index: usize) -> String {
        match self.regions {
            1 => "main".to_owned(),
            _ => format!("r{}", self.region_of(index)),
        }
    }

    fn is_voter(&self, index: usize) -> bool {
        index / self.regions < self.voters
    }

    fn cluster(&self) -> ClusterPlan {
        let mut cluster = ClusterPlan {
            voters: Default::default(),
            checkpoint_ms: self.checkpoint_ms,
            top_checkpoint_ms: self.top_checkpoint_ms,
            degree: self.degree,
            nodes: self.nodes,
            history: self.history,
            closed: self.closed,
        };
        for index in (0..self.nodes).filter(|index| self.is_voter(*index)) {
            cluster.voters.entry(self.region_name(index)).or_default().push(name(index));
        }
        cluster
    }

    fn node(&self, index: usize, dir: &std::path::Path) -> NodePlan {
        // Runs with many nodes per process measure the network, not the disk.
        let dir = (self.hosting == Hosting::Processes(self.nodes)).then(|| dir.join(name(index)));
        NodePlan { node_index: index, region: self.region_name(index), listen: "127.0.0.1:0".to_owned(), dir }
    }

    fn workers(&self) -> usize {
        match self.hosting {
            Hosting::Processes(processes) => processes,
            Hosting::Here | Hosting::Memory => 1,
        }
    }
}

/// All workers.
pub(super) struct WorkerPool {
    plan: PoolPlan,
    workers: Vec<WorkerLink>,
    receiver: mpsc::UnboundedReceiver<(usize, WorkerMessage)>,
    sender: mpsc::UnboundedSender<(usize, WorkerMessage)>,
    dir: PathBuf,
}

impl WorkerPool {
    /// Starts all workers, and waits until all gateways are in one cluster with a checkpoint.
    ///
    /// # Errors
    /// If a worker fails, or the timeout expires.
    pub(super) async fn start(plan: PoolPlan) -> Result<Self, CliError> {
        Self::start_watched(plan, &mut |_| ()).await
    }

    /// Like [`WorkerPool::start`], and calls `joined` from time to time with the number of gateways that have joined.
    ///
    /// # Errors
    /// If a worker fails, or the timeout expires.
    pub(crate) async fn start_watched(plan: PoolPlan, joined: &mut dyn FnMut(usize)) -> Result<Self, CliError> {
        let dir = std::env::temp_dir().join(format!("sensorctl-bench-{}", std::process::id()));
        std::fs::create_dir_all(&dir)?;
        let (sender, message) = mpsc::unbounded_channel();
        let mut pool = Self { plan, workers: Vec::new(), receiver: message, sender, dir };
        let workers = pool.plan.workers();
        for i in 0..workers {
            let indices = (0..pool.plan.nodes).filter(|index| index % workers == i);
            let nodes = indices.map(|index| pool.plan.node(index, &pool.dir)).collect();
            let worker = pool.start_worker(i, nodes)?;
            pool.workers.push(worker);
        }
        for i in 0..workers {
            pool.bind(i, &mut |_| ()).await?;
        }
        for i in 0..workers {
            let join = pool.join_command(i);
            pool.order(i, &join).await?;
        }
        let duration = JOIN_TIMEOUT_PER_NODE * pool.plan.nodes as u32;
        let is_ready = |message| {
            if let WorkerMessage::Joining { known } = message {
                joined(known);
            }
            matches!(message, WorkerMessage::Ready).then_some(())
        };
        pool.answers(duration, is_ready).await?;
        Ok(pool)
    }

    pub(super) fn plan(&self) -> &PoolPlan {
        &self.plan
    }

    fn start_worker(&self, i: usize, nodes: Vec<NodePlan>) -> Result<WorkerLink, CliError> {
        let orders = match self.plan.hosting {
            Hosting::Processes(_) => self.spawn(i)?,
            Hosting::Here => self.run_here(i, None),
            Hosting::Memory => self.run_here(i, Some(MemoryNet::default())),
        };
        Ok(WorkerLink { orders, nodes, keys: Vec::new(), raw: String::new() })
    }

    fn run_here(&self, i: usize, memory: Option<MemoryNet>) -> CommandChannel {
        let (order, orders) = mpsc::unbounded_channel();
        let (sender, mut outgoing) = mpsc::unbounded_channel();
        let task = task::spawn(worker::serve(Worker::new(memory), orders, sender));
        let to_pool = self.sender.clone();
        task::spawn(async move {
            while let Some(message) = outgoing.recv().await {
                if to_pool.send((i, message)).is_err() {
                    return;
                }
            }
        });
        CommandChannel::Here { orders: order, task }
    }

    fn spawn(&self, i: usize) -> Result<CommandChannel, CliError> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["bench", "worker"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::inherit());
        let mut process = command.kill_on_drop(true).spawn()?;
        let stdin = process.stdin.take();
        let out = process.stdout.take();
        let (stdin, out) = stdin.zip(out).expect("stdin and stdout are piped");
        let sender = self.sender.clone();
        let is_exit_expected = Arc::new(AtomicBool::new(false));
        let is_expected = Arc::clone(&is_exit_expected);
        task::spawn(async move {
            let mut lines = BufReader::new(out).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                let message = serde_json::from_str(&line);
                let message = message.unwrap_or_else(|error| WorkerMessage::Failed { why: format!("{error}: {line}") });
                if sender.send((i, message)).is_err() {
                    return;
                }
            }
            if !is_expected.load(Ordering::SeqCst) {
                let _ = sender.send((i, WorkerMessage::Failed { why: unexpected_exit(i) }));
            }
        });
        Ok(CommandChannel::Process { process: Box::new(process), stdin, is_exit_expected })
    }

    /// Lets a worker open its ports, and remembers their addresses.
    async fn bind(&mut self, i: usize, on_message: &mut impl FnMut(WorkerMessage)) -> Result<(), CliError> {
        let nodes = self.workers[i].nodes.clone();
        let cluster = self.plan.cluster();
        self.order(i, &WorkerCommand::Bind { nodes, cluster }).await?;
        let (peers, keys, raw) = loop {
            match self.next(TIMEOUT).await? {
                (from, WorkerMessage::Bound { peers, keys, raw }) if from == i => break (peers, keys, raw),
                (_, message) => on_message(message),
            }
        };
        let worker = &mut self.workers[i];
        worker.keys = keys;
        worker.raw = raw;
        for (node, addr) in worker.nodes.iter_mut().zip(peers) {
            node.listen = addr;
        }
        Ok(())
    }

    fn join_command(&self, i: usize) -> WorkerCommand {
        let all = self.workers.iter().flat_map(|worker| &worker.nodes);
        let addrs: BTreeMap<usize, &String> = all.map(|node| (node.node_index, &node.listen)).collect();
        let of =
            |index: usize| self.contacts(index).into_iter().filter_map(|at| Some((*addrs.get(&at)?).clone())).collect();
        WorkerCommand::Join {
            bootstrap: self.workers[i].nodes.iter().map(|node| of(node.node_index)).collect(),
            members: self.plan.nodes,
            background_ms: self.plan.background_ms,
            marks: self.plan.marks,
            roster: self.roster(),
        }
    }

    /// The keys of all gateways; none in an open cluster.
    fn roster(&self) -> Vec<Change> {
        let keys = self.workers.iter().flat_map(|worker| worker.nodes.iter().zip(&worker.keys));
        let line = |(node, key): (&NodePlan, &Hash)| {
            let node = NodeId::new(&node.id()).expect("a good name");
            let grant = Grant::Gateway(roster::Assignment { node: node.clone(), region: None });
            (*key, Line::new(grant, &node, Wall::from_millis(0)))
        };
        keys.map(line).collect()
    }

    /// The gateways that a gateway contacts first. A voter contacts all other voters. Any other gateway contacts one
    /// of its region, drawn from the earlier half: three voters could not serve all of them at once, and a link to a contact stays
    /// as one of the gateway's neighbours.
    fn contacts(&self, index: usize) -> BTreeSet<usize> {
        let regions = self.plan.regions;
        let plan = &self.plan;
        if plan.is_voter(index) || plan.nodes <= CROWD {
            return (0..plan.nodes).filter(|at| plan.is_voter(*at)).collect();
        }
        let earlier = Rng::new(index as u64).below((index / regions / 2).max(plan.voters));
        BTreeSet::from([earlier * regions + plan.region_of(index)])
    }

    /// Addresses that receive the plain TCP frames used for comparison: one for each gateway.
    pub(super) fn receivers(&self) -> Vec<String> {
        self.workers.iter().map(|worker| worker.raw.clone()).cycle().take(self.plan.nodes).collect()
    }

    /// Sends a command to one worker.
    ///
    /// # Errors
    /// If the worker has ended.
    pub(super) async fn order(&mut self, i: usize, order: &WorkerCommand) -> Result<(), CliError> {
        match &mut self.workers[i].orders {
            CommandChannel::Process { stdin, .. } => {
                let mut line = serde_json::to_vec(order).expect("a command serializes to JSON");
                line.push(b'\n');
                stdin.write_all(&line).await.map_err(|_| CliError::failed(unexpected_exit(i)))
            }
            CommandChannel::Here { orders, .. } => {
                orders.send(order.clone()).map_err(|_| CliError::failed("the worker has ended"))
            }
        }
    }

    /// Sends the same command to all workers.
    ///
    /// # Errors
    /// If a worker has ended.
    pub(super) async fn send_all(&mut self, order: &WorkerCommand) -> Result<(), CliError> {
        for i in 0..self.workers.len() {
            self.order(i, order).await?;
        }
        Ok(())
    }

    /// Waits for one answer of each worker. `pick` chooses the kind of answer.
    ///
    /// # Errors
    /// If a worker failed, or one did not answer within `duration` plus the timeout.
    pub(super) async fn answers<T>(
        &mut self,
        duration: Duration,
        mut pick: impl FnMut(WorkerMessage) -> Option<T>,
    ) -> Result<Vec<T>, CliError> {
        let mut answers = Vec::new();
        while answers.len() < self.workers.len() {
            let (_, message) = self.next(duration + TIMEOUT).await?;
            answers.extend(pick(message));
        }
        Ok(answers)
    }

    /// Waits for the next message of any worker. Returns it with the number of the worker.
    ///
    /// # Errors
    /// If a worker failed, or none sent anything for `timeout`.
    pub(super) async fn next(&mut self, timeout: Duration) -> Result<(usize, WorkerMessage), CliError> {
        match tokio::time::timeout(timeout, self.receiver.recv()).await {
            Ok(Some((_, WorkerMessage::Failed { why }))) => Err(CliError::failed(why)),
            Ok(Some(message)) => Ok(message),
            Ok(None) => unreachable!("the pool keeps a sender alive"),
            Err(_) => Err(CliError::unreachable(format!("no worker has responded for {} s", timeout.as_secs()))),
        }
    }

    /// Stops all workers gracefully and waits for them to exit.
    pub(super) async fn stop(mut self) {
        for worker in std::mem::take(&mut self.workers) {
            match worker.orders {
                CommandChannel::Process { mut process, stdin, .. } => {
                    drop(stdin);
                    let _ = process.kill().await;
                }
                CommandChannel::Here { orders, task } => {
                    drop(orders);
                    let _ = task.await;
                }
            }
        }
    }

    /// Starts a process for one more gateway, an observer of the first region. It opens its ports and does not join
    /// yet. Returns the number of the worker.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub(super) async fn add(&mut self) -> Result<usize, CliError> {
        let i = self.workers.len();
        let index = self.plan.nodes;
        let dir = Some(self.dir.join(plan::name(index)));
        let node =
            NodePlan { node_index: index, region: self.plan.region_name(0), listen: "127.0.0.1:0".to_owned(), dir };
        let worker = WorkerLink { orders: self.spawn(i)?, nodes: vec![node], keys: Vec::new(), raw: String::new() };
        self.workers.push(worker);
        self.bind(i, &mut |_| ()).await?;
        Ok(i)
    }

    /// Lets a worker that was added join the cluster. It answers when its gateway sees all others.
    ///
    /// # Errors
    /// If the worker has ended.
    pub(super) async fn join(&mut self, i: usize) -> Result<(), CliError> {
        let voters =
            self.workers.iter().flat_map(|worker| &worker.nodes).filter(|node| node.node_index < self.plan.nodes);
        let bootstrap = vec![voters.map(|node| node.listen.clone()).collect()];
        let join = WorkerCommand::Join {
            bootstrap,
            members: self.plan.nodes + 1,
            background_ms: None,
            marks: false,
            roster: self.roster(),
        };
        self.order(i, &join).await
    }

    /// Sends a signal to the process of a worker.
    ///
    /// # Errors
    /// If the worker has ended already, or runs in this process.
    pub(super) fn signal(&self, i: usize, signal: Signal) -> Result<(), CliError> {
        let CommandChannel::Process { process, .. } = &self.workers[i].orders else {
            return Err(CliError::failed("only a process can be sent a signal"));
        };
        let pid = process
            .id()
            .and_then(|id| Pid::from_raw(id as i32))
            .ok_or_else(|| CliError::failed("the process has ended"))?;
        Ok(kill_process(pid, signal).map_err(std::io::Error::from)?)
    }

    /// Kills a worker, without a chance to write anything.
    ///
    /// # Errors
    /// If the worker has ended already, or runs in this process.
    pub(super) async fn kill(&mut self, i: usize) -> Result<(), CliError> {
        match &mut self.workers[i].orders {
            CommandChannel::Process { process, is_exit_expected, .. } => {
                is_exit_expected.store(true, Ordering::SeqCst);
                Ok(process.kill().await?)
            }
            CommandChannel::Here { .. } => Err(CliError::failed("only a process can be killed")),
        }
    }

    /// Starts killed workers again at their old addresses, and waits until their gateways are in the cluster. What
    /// workers report meanwhile goes to `on_message`.
    ///
    /// # Errors
    /// If a worker fails, or the timeout expires.
    pub(super) async fn restart(
        &mut self,
        restarted: &[usize],
        on_message: &mut impl FnMut(WorkerMessage),
    ) -> Result<(), CliError> {
        for i in restarted {
            self.workers[*i] = self.start_worker(*i, self.workers[*i].nodes.clone())?;
            self.bind(*i, on_message).await?;
        }
        for i in restarted {
            let join = self.join_command(*i);
            self.order(*i, &join).await?;
        }
        let mut waiting = restarted.to_vec();
        while !waiting.is_empty() {
            match self.next(TIMEOUT).await? {
                (from, WorkerMessage::Ready) => waiting.retain(|i| *i != from),
                (_, message) => on_message(message),
            }
        }
        Ok(())
    }
}

impl Drop for WorkerPool {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}
