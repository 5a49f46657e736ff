//! Starts the workers of a benchmark and sends them commands. A worker runs some of the gateways, in its own process or
//! in this one.

pub(super) mod mark;
pub(super) mod nodes;
pub(super) mod orders;
pub(super) mod plan;
pub(super) mod worker;

mod flood;
mod raw;
pub(super) mod spreading;
mod starting;

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::value::RawValue;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::process::Child;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use sensorctl_cli::error::CliError;
use sensorctl_core::data::roster;
use sensorctl_core::data::roster::{Change, Grant, Line};
use sensorctl_runtime::task;
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecMap;

use mark::Marked;
use orders::{Bind, Bound, Command, Join, WorkerMessage};
use plan::{Hosting, NodePlan, PoolPlan, node_id};

/// Timeout for a worker's response, in addition to the duration of the command itself.
const TIMEOUT: Duration = Duration::from_secs(90);
/// Extra timeout per gateway while all gateways join.
const JOIN_TIMEOUT_PER_NODE: Duration = Duration::from_millis(300);
/// Capacity of the pipes to and from a worker in this process.
const PIPE_BYTES: usize = 64 * 1024;

/// All workers.
pub(super) struct WorkerPool {
    plan: PoolPlan,
    workers: Vec<WorkerLink>,
    receiver: mpsc::UnboundedReceiver<(usize, WorkerMessage)>,
    sender: mpsc::UnboundedSender<(usize, WorkerMessage)>,
    /// Marks that have arrived and were not taken yet.
    marks: Vec<Marked>,
    on_joining: Box<dyn Fn(usize)>,
    dir: PathBuf,
}

/// The connection to a worker.
struct WorkerLink {
    running: Running,
    commands: Box<dyn AsyncWrite + Unpin>,
    /// Answers that have arrived and were not taken yet.
    answers: VecDeque<Box<RawValue>>,
    is_exit_expected: Arc<AtomicBool>,
    nodes: Vec<NodePlan>,
    bound: Bound,
}

enum Running {
    Process(Box<Child>),
    Here(JoinHandle<()>),
}

/// A command that was sent to a worker. The answers of one worker must be taken in the order of its commands.
#[must_use]
pub(super) struct Pending<C> {
    worker: usize,
    command: PhantomData<C>,
}

impl WorkerPool {
    /// Starts all workers, and waits until all gateways are in one cluster with a checkpoint.
    pub(super) async fn start(plan: PoolPlan) -> Result<Self, CliError> {
        Self::start_watched(plan, Box::new(|_| ())).await
    }

    /// Like [`WorkerPool::start`], and calls `on_joining` from time to time with the number of gateways that have joined.
    pub(super) async fn start_watched(plan: PoolPlan, on_joining: Box<dyn Fn(usize)>) -> Result<Self, CliError> {
        let dir = std::env::temp_dir().join(format!("sensorctl-bench-{}", std::process::id()));
        std::fs::create_dir_all(&dir)?;
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut pool = Self { plan, workers: Vec::new(), receiver, sender, marks: Vec::new(), on_joining, dir };

        let workers = pool.plan.workers();
        for i in 0..workers {
            let indices = (0..pool.plan.nodes).filter(|index| index % workers == i);
            let nodes = indices.map(|index| pool.plan.node(index, &pool.dir)).collect();
            let worker = pool.start_worker(i, nodes)?;
            pool.workers.push(worker);
        }

        pool.bind_and_join(&Vec::from_iter(0..workers)).await?;
        pool.marks.clear();
        Ok(pool)
    }

    /// Starts killed workers again at their old addresses, and waits until their gateways are in the cluster.
    pub(super) async fn restart(&mut self, workers: &[usize]) -> Result<(), CliError> {
        for &i in workers {
            self.workers[i] = self.start_worker(i, self.workers[i].nodes.clone())?;
        }
        self.bind_and_join(workers).await
    }

    /// Starts a worker for one more gateway, an observer. It opens its ports and does not join yet. Returns the number
    /// of the worker.
    pub(super) async fn add(&mut self) -> Result<usize, CliError> {
        let i = self.workers.len();
        let worker = self.start_worker(i, vec![self.plan.node(self.plan.nodes, &self.dir)])?;
        self.workers.push(worker);
        self.bind(i).await?;
        Ok(i)
    }

    /// Lets the gateways of a worker join the cluster. It answers when they see all others.
    pub(super) async fn join(&mut self, i: usize) -> Result<Pending<Join>, CliError> {
        let all = self.workers.iter().flat_map(|worker| &worker.nodes);
        let addrs: VecMap<usize, &String> = all.map(|node| (node.node_index, &node.listen)).collect();
        let bootstrap = self.workers[i].nodes.iter().map(|node| {
            self.plan.contacts(node.node_index).iter().filter_map(|at| addrs.get(at).copied()).cloned().collect()
        });

        let join = Join { bootstrap: bootstrap.collect(), members: addrs.len(), roster: self.roster() };
        self.send(i, join).await
    }

    pub(super) fn plan(&self) -> &PoolPlan {
        &self.plan
    }

    /// Addresses that receive the plain TCP frames used for comparison: one for each gateway.
    pub(super) fn receivers(&self) -> Vec<String> {
        self.workers.iter().map(|worker| worker.bound.raw.clone()).cycle().take(self.plan.nodes).collect()
    }

    /// Sends a command to one worker, without waiting for the answer.
    pub(super) async fn send<C: Command>(&mut self, worker: usize, command: C) -> Result<Pending<C>, CliError> {
        let mut line = serde_json::to_vec(&command.into_any()).expect("a command serializes to JSON");
        line.push(b'\n');
        let written = self.workers[worker].commands.write_all(&line).await;
        written.map_err(|_| CliError::failed(unexpected_exit(worker)))?;
        Ok(Pending { worker, command: PhantomData })
    }

    /// Waits for the answer to a command that takes about `duration`.
    ///
    /// # Errors
    /// If any worker fails, or all are silent for `duration` plus the timeout.
    pub(super) async fn answer<C: Command>(
        &mut self,
        pending: Pending<C>,
        duration: Duration,
    ) -> Result<C::Answer, CliError> {
        let timeout = duration + TIMEOUT;
        loop {
            if let Some(answer) = self.workers[pending.worker].answers.pop_front() {
                let answer = serde_json::from_str(answer.get());
                return answer.map_err(|error| CliError::because("cannot parse a worker's answer", &error));
            }

            tokio::time::timeout(timeout, self.receive())
                .await
                .map_err(|_| CliError::unreachable(format!("no worker has responded for {} s", timeout.as_secs())))??;
        }
    }

    /// Sends a command that takes about `duration` to one worker, and waits for the answer.
    pub(super) async fn ask<C: Command>(
        &mut self,
        worker: usize,
        command: C,
        duration: Duration,
    ) -> Result<C::Answer, CliError> {
        let pending = self.send(worker, command).await?;
        self.answer(pending, duration).await
    }

    /// Like [`WorkerPool::ask`], for all workers at once.
    pub(super) async fn ask_all<C: Command>(
        &mut self,
        command: C,
        duration: Duration,
    ) -> Result<Vec<C::Answer>, CliError> {
        let mut all = Vec::new();
        for worker in 0..self.workers.len() {
            all.push(self.send(worker, command.clone()).await?);
        }
        self.answers(all, duration).await
    }

    /// Like [`WorkerPool::answer`], for several commands.
    pub(super) async fn answers<C: Command>(
        &mut self,
        all: Vec<Pending<C>>,
        duration: Duration,
    ) -> Result<Vec<C::Answer>, CliError> {
        let mut answers = Vec::new();
        for pending in all {
            answers.push(self.answer(pending, duration).await?);
        }
        Ok(answers)
    }

    /// Lets `duration` pass, and returns the marks that have arrived since the last call.
    pub(super) async fn marks(&mut self, duration: Duration) -> Result<Vec<Marked>, CliError> {
        let until = tokio::time::Instant::now() + duration;
        while let Ok(received) = tokio::time::timeout_at(until, self.receive()).await {
            received?;
        }
        Ok(std::mem::take(&mut self.marks))
    }

    /// Sends a signal to the process of a worker.
    pub(super) fn signal(&mut self, i: usize, signal: Signal) -> Result<(), CliError> {
        let pid = self.process(i)?.id().and_then(|id| Pid::from_raw(id as i32));
        let pid = pid.ok_or_else(|| CliError::failed("the process has ended"))?;
        Ok(kill_process(pid, signal).map_err(std::io::Error::from)?)
    }

    /// Kills the process of a worker, without a chance to write anything.
    pub(super) async fn kill(&mut self, i: usize) -> Result<(), CliError> {
        self.workers[i].is_exit_expected.store(true, Ordering::SeqCst);
        Ok(self.process(i)?.kill().await?)
    }

    /// Stops all workers and waits for them to exit.
    pub(super) async fn stop(mut self) {
        for worker in std::mem::take(&mut self.workers) {
            drop(worker.commands);
            match worker.running {
                Running::Process(mut process) => drop(process.kill().await),
                Running::Here(task) => drop(task.await),
            }
        }
    }

    fn process(&mut self, i: usize) -> Result<&mut Child, CliError> {
        match &mut self.workers[i].running {
            Running::Process(process) => Ok(process),
            Running::Here(_) => Err(CliError::failed("the worker has no process of its own")),
        }
    }

    fn start_worker(&self, i: usize, nodes: Vec<NodePlan>) -> Result<WorkerLink, CliError> {
        let is_exit_expected = Arc::new(AtomicBool::new(false));
        let (running, commands): (_, Box<dyn AsyncWrite + Unpin>) = if let Hosting::Processes(_) = self.plan.hosting {
            let mut command = tokio::process::Command::new(std::env::current_exe()?);
            command.args(["bench", "worker"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::inherit());
            let mut process = command.kill_on_drop(true).spawn()?;
            let (stdin, stdout) = process.stdin.take().zip(process.stdout.take()).expect("stdin and stdout are piped");
            task::spawn(forward(i, stdout, self.sender.clone(), is_exit_expected.clone()));
            (Running::Process(Box::new(process)), Box::new(stdin))
        } else {
            let (commands, input) = tokio::io::duplex(PIPE_BYTES);
            let (output, messages) = tokio::io::duplex(PIPE_BYTES);
            task::spawn(forward(i, messages, self.sender.clone(), is_exit_expected.clone()));
            (Running::Here(task::spawn(worker::run_here(input, output))), Box::new(commands))
        };
        Ok(WorkerLink { running, commands, answers: VecDeque::new(), is_exit_expected, nodes, bound: Bound::default() })
    }

    async fn bind_and_join(&mut self, workers: &[usize]) -> Result<(), CliError> {
        for &i in workers {
            self.bind(i).await?;
        }

        let mut joining = Vec::new();
        for &i in workers {
            joining.push(self.join(i).await?);
        }
        self.answers(joining, JOIN_TIMEOUT_PER_NODE * self.plan.nodes as u32).await.map(drop)
    }

    /// Lets a worker open its ports, and remembers their addresses.
    async fn bind(&mut self, i: usize) -> Result<(), CliError> {
        let bind = Bind { nodes: self.workers[i].nodes.clone(), plan: self.plan.clone() };
        let bound = self.ask(i, bind, Duration::ZERO).await?;
        for (node, addr) in self.workers[i].nodes.iter_mut().zip(&bound.peers) {
            node.listen.clone_from(addr);
        }
        self.workers[i].bound = bound;
        Ok(())
    }

    /// The keys of all gateways; none in an open cluster.
    fn roster(&self) -> Vec<Change> {
        let keys = self.workers.iter().flat_map(|worker| worker.nodes.iter().zip(&worker.bound.keys));
        let lines = keys.map(|(node, key)| {
            let node = node_id(node.node_index);
            let grant = Grant::Gateway(roster::Assignment { node: node.clone(), region: None });
            (*key, Line::new(grant, &node, Wall::from_millis(0)))
        });
        lines.collect()
    }

    /// Waits for the next message of any worker, and keeps it until it is taken.
    async fn receive(&mut self) -> Result<(), CliError> {
        let (from, message) = self.receiver.recv().await.expect("the pool keeps a sender alive");
        match message {
            WorkerMessage::Answer(answer) => self.workers[from].answers.push_back(answer),
            WorkerMessage::Joining { known } => (self.on_joining)(known),
            WorkerMessage::Marked(marked) => self.marks.push(marked),
            WorkerMessage::Failed { why } => return Err(CliError::failed(why)),
        }
        Ok(())
    }
}

impl Drop for WorkerPool {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// Passes the messages of a worker to the pool, until the worker ends.
async fn forward(
    worker: usize,
    messages: impl AsyncRead + Unpin,
    pool: mpsc::UnboundedSender<(usize, WorkerMessage)>,
    is_exit_expected: Arc<AtomicBool>,
) {
    let mut lines = BufReader::new(messages).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        let message = serde_json::from_str(&line);
        let message = message.unwrap_or_else(|error| WorkerMessage::Failed { why: format!("{error}: {line}") });
        if pool.send((worker, message)).is_err() {
            return;
        }
    }
    if !is_exit_expected.load(Ordering::SeqCst) {
        let _ = pool.send((worker, WorkerMessage::Failed { why: unexpected_exit(worker) }));
    }
}

fn unexpected_exit(worker: usize) -> String {
    format!("worker process {worker} has exited unexpectedly; if the machine ran out of memory, use fewer --nodes")
}
