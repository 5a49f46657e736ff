//! A gateway: one node with its store, ports, sources and API, as a process or as one of many in a process.

use std::io::ErrorKind;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::alarms::{Names, Notifier};
use crate::events::{Events, LastRun};
use crate::fusion::Fuser;
use crate::history::checkpointed;
use crate::http::auth::host_names;
use crate::http::auth::origin::OriginCheck;
use crate::http::server;
use crate::http::shutdown::Shutdown;
use crate::http::state::{Api, AuthConfig};
use crate::intake::Intake;
use crate::intake::diagnosis::Diagnoser;
use crate::machine::process::Program;
use crate::machine::{ports, time_sync};
use crate::membership::{new_regions, rekey};
use crate::reload::{Receivers, Tasks, Wiring};
use crate::sensors::Positions;
use crate::sharing::Sharing;
use crate::status::health::{Health, SourcesStatus};
use crate::status::problems::Problems;
use crate::status::{reasons, warnings};
use crate::{events, source_names, store_loss};
use sensorctl_api::text::chain;
use sensorctl_config::NodeConfig;
use sensorctl_config::receivers::alarm_names;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::interface::effect::StopReason;
use sensorctl_core::interface::hard_state::Record;
use sensorctl_core::interface::params::Params;
use sensorctl_runtime::access::{Identity, IdentityError, Keyring, seed};
use sensorctl_runtime::clock::Clock;
use sensorctl_runtime::history::History;
use sensorctl_runtime::runner::{NodeHandle, Start, StopError};
use sensorctl_runtime::storage::{Depth, OpenError, Opened, Storage};
use sensorctl_runtime::transport::{ListenError, Listener, MemoryNet, listen};
use sensorctl_runtime::{entropy, history, runner, task};
use sensorctl_values::id::{ChainId, PersistSeq};

/// Batches of readings that may wait for the node.
const SENSED_MAX: usize = 1024;
/// How long in-flight requests may take at shutdown.
const ANSWERED_WITHIN: Duration = Duration::from_secs(2);

/// How long clients wait for a node that has just started.
const STARTUP_WAIT: Duration = Duration::from_secs(2);
/// How long its tasks may hold the store after it has stopped.
const CLOSES_WITHIN: Duration = Duration::from_secs(10);
/// The polling interval for both waits.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Why a gateway did not start. Nothing runs.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A port cannot be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The data directory cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The gateway's key is unavailable.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The seed roster is unavailable.
    #[error("roster.json in {dir} cannot be read: restore it from a backup, or join again with a new token")]
    Seed { dir: PathBuf, source: std::io::Error },
}

impl StartError {
    /// Whether this is a disk failure rather than an operator error.
    fn is_disk_failure(&self) -> bool {
        match self {
            Self::Open(OpenError::Io { source, .. }) => {
                !matches!(source.kind(), ErrorKind::PermissionDenied | ErrorKind::NotFound | ErrorKind::NotADirectory)
            }
            other => matches!(other, Self::Open(OpenError::Store { .. })),
        }
    }
}

/// What the gateways of one process have in common.
pub struct SharedProcess {
    /// The in-process network. Nodes that are not on it are linked over TCP.
    pub net: MemoryNet,
    /// The durability of their stores' writes.
    pub depth: Depth,
}

/// Only the first gateways of a shared process note events: hundreds would constantly watch each other.
const WATCHERS_MAX: usize = 10;

/// The process in which a gateway runs.
#[derive(Clone, Copy)]
pub enum Host<'a> {
    /// A dedicated process, which clients may restart.
    OwnProcess,
    /// Another program's process.
    Embedded,
    /// A process shared by many gateways.
    Shared(&'a SharedProcess),
}

/// A running gateway.
pub struct Gateway {
    /// Its node.
    pub node: NodeHandle,
    /// Where its store was moved because it was corrupt, if it was.
    pub set_aside: Option<PathBuf>,
    intake: Intake,
    events: Events,
    tasks: Arc<Tasks>,
    task: JoinHandle<Result<StopReason, StopError>>,
    /// The node task's result, cached so that [`Gateway::run`] may be cancelled and called again.
    outcome: Option<Result<StopReason, StopError>>,
    stop: CancellationToken,
    /// The API's listening socket, kept open for the gateway's lifetime.
    port: Option<OwnedFd>,
    shutdown: Shutdown,
    serving: Option<JoinHandle<()>>,
}

impl Gateway {
    /// Takes the ports, opens the store, and starts everything, alone or as one of many in a `process`.
    pub async fn start(config: NodeConfig, process: Option<&SharedProcess>) -> Result<Self, StartError> {
        Self::start_in(config, process.map_or(Host::OwnProcess, Host::Shared)).await
    }

    /// Like [`Gateway::start`], in any kind of process.
    ///
    /// The future is boxed so that it is compiled here, and not again in each crate that awaits it.
    pub fn start_in(config: NodeConfig, host: Host<'_>) -> BoxFuture<'_, Result<Self, StartError>> {
        Box::pin(async move {
            let sharing = Sharing::open(&config);
            let notifier = Notifier::new(sharing.receivers(), Names::of(&config.params), None);
            let name = config.params.node.clone();
            let dir = config.data_dir.clone();
            let started = Self::open(config, sharing, host).await;
            if let Some(why) = started.as_ref().err().filter(|error| error.is_disk_failure()).map(|error| chain(error))
            {
                notifier.notify_stop(name.as_str(), &why, dir.as_deref()).await;
            }
            started
        })
    }

    /// Binds the ports, opens the store, and then starts the node, its sources and outputs, and the API.
    async fn open(mut config: NodeConfig, sharing: Sharing, host: Host<'_>) -> Result<Self, StartError> {
        let process = match host {
            Host::Shared(process) => Some(process),
            Host::OwnProcess | Host::Embedded => None,
        };

        if matches!(host, Host::OwnProcess) {
            ports::close_outdated(&config.listen, config.api_listen.as_deref());
        }
        let tcp = listen("peer", &config.listen).await?;
        let api_listener = match &config.api_listen {
            Some(addr) => Some(api_port(addr).await?),
            None => None,
        };
        let port = api_listener.as_ref().and_then(|listener| listener.as_fd().try_clone_to_owned().ok());

        let depth = process.map_or(Depth::Disk, |all| all.depth);
        // Readings of sources are written to both the store and the history.
        let interval = config.params.store_interval.max(config.params.history.keep_interval);
        // Do this before opening the store, whose modification time shows since when the sources have not been read.
        let positions = config.data_dir.as_deref().map(|dir| Positions::open(dir, interval)).unwrap_or_default();
        let last_run = config.data_dir.as_deref().map(LastRun::read).unwrap_or_default();

        let mut opened = match &config.data_dir {
            Some(dir) => Storage::open_to(dir, depth)?,
            None => Storage::in_memory(),
        };
        opened.storage.prune_after(config.params.consensus.documents_kept);
        if let Some(dir) = &config.data_dir {
            merge_seed(dir, &mut opened)?;
        }

        let (identity, old_key) = match &config.data_dir {
            Some(dir) => rekey::identity(dir, &opened.recovered.roster)?,
            None => (Identity::in_memory(), None),
        };
        config.params.key = Some(identity.key());
        let keyring = Arc::new(Keyring::new(identity, opened.recovered.roster.clone()));
        let memory = process.map(|all| all.net.listen_as(config.params.addr.clone(), Some(keyring.key())));
        let listener = Listener { tcp: Some(tcp), memory };

        let set_aside = opened.set_aside.clone();
        if let Some((path, why)) = &set_aside {
            warn!(path = %path.display(), err = %why, "the store was corrupt and has been set aside");
        }

        if let Some(dir) = &config.data_dir {
            checkpointed::Record::create(dir, opened.recovered.clock_mark != Hlc::ZERO);
        }

        let me = ChainId { node: config.params.node.clone(), store: opened.identity.id };
        let history = config.history_bytes_max.map(|bytes_max| {
            let dir = config.data_dir.as_deref();
            let (history, found) = History::open(dir, &me, history::room(dir, bytes_max), depth);
            opened.recovered.history = Some(found);
            history
        });

        let clock = Clock::new(config.clock_offset_ms);
        info!(
            id = %config.params.node, region = %config.params.region, peers = %config.listen,
            api = config.api_listen.as_deref().unwrap_or("none"), store = %opened.identity.id, "started"
        );
        let closed = keyring.roster().closed();
        if let Some(why) = reasons::openness(closed, &config.params.addr, config.params.api.as_ref()) {
            warn!("{why}");
        }

        let settings = config.clone();
        config.sends = sharing.receivers();
        config.params.alarms.sends = alarm_names(&config.sends);

        let scheme = if closed.api { "https" } else { "http" };
        let page = config.params.api.as_ref().map(|api| format!("{scheme}://{api}/"));
        let receivers = Receivers::new(Notifier::of(&config, page, keyring.identity()));
        let (node, task) = runner::start(Start {
            params: config.params,
            clock,
            listener,
            keyring: Some(keyring.clone()),
            opened,
            history,
            seed: entropy::seed(),
            notifier: Some(Box::new(receivers.clone())),
            observer: None,
        });

        if let Some(old) = old_key {
            task::spawn(rekey::finish(node.clone(), keyring.clone(), old));
        }
        let stop = CancellationToken::new();
        let watch = stop.clone().run_until_cancelled_owned(time_sync::watch(node.clone()));
        task::spawn(async move {
            watch.await;
        });

        let fuser = Fuser::new(node.clone(), config.fusion.smoothing);
        let diagnoser = Diagnoser::open(node.clone(), fuser.clone(), config.fusion.clone(), config.data_dir.as_deref());
        let intake = Intake::new(node.clone(), diagnoser).with_units(config.units);

        let (out, sensed) = mpsc::channel(SENSED_MAX);
        let (admit, admission) = tokio::sync::watch::channel(None);
        let problems = Problems::default();
        let wiring = Wiring {
            node: node.clone(),
            fuser: fuser.clone(),
            problems: problems.clone(),
            receivers: receivers.clone(),
            sharing,
            admission,
            positions,
            sensed: out,
        };
        let tasks = Tasks::start(wiring, settings);
        task::spawn(stop.clone().run_until_cancelled_owned(tasks.clone().share_receivers()));

        // The tasks hold the API through `admission`, so the API must not hold them.
        let weak = Arc::downgrade(&tasks);
        let sources_status: SourcesStatus =
            Arc::new(move || weak.upgrade().map(|tasks| tasks.sources()).unwrap_or_default());
        let health =
            Health::new(node.clone(), sources_status.clone(), intake.clone(), problems.clone(), node.storage().loss());

        let events = Events::open(config.data_dir.as_deref());
        events.note_start(&node.params().node, &node.params().region, last_run, node.clock().now().wall);
        task::spawn(store_loss::watch(node.clone(), problems, receivers, events.clone()));

        let shutdown =
            if matches!(host, Host::OwnProcess) { Shutdown::of(Program::own()) } else { Shutdown::default() };
        let mut serving = None;
        if let Some(listener) = api_listener {
            let origin_check = OriginCheck::new(own_names(node.params()), config.api_hosts);
            let node = node.clone();
            let health = health.clone();
            let intake = intake.clone();
            let auth = AuthConfig { origin_check, keyring, access: config.access, shutdown: shutdown.clone() };
            if process.is_none_or(|all| all.net.listeners() <= WATCHERS_MAX) || watches_for_region(node.params()) {
                task::spawn(events::watch(node.clone(), fuser.clone(), events.clone()));
            }

            let beginning = begun(node.clone());
            let api = Api::new(node, sources_status, health, fuser, intake, auth, events.clone());
            api.use_tasks(&tasks);
            admit.send_replace(Some(crate::http::admission::of(&api)));

            let stop = stop.clone();
            serving = Some(task::spawn(async move {
                beginning.await;
                server::serve(listener, api, stop).await;
            }));
        }

        task::spawn(health.publish());
        let weak = Arc::downgrade(&tasks);
        let has_unloaded_config = move || weak.upgrade().is_some_and(|tasks| tasks.note().is_some());
        task::spawn(warnings::publish(node.clone(), shutdown.program.clone(), has_unloaded_config));
        task::spawn(source_names::publish(node.clone(), Arc::downgrade(&tasks)));
        if process.is_none() {
            task::spawn(new_regions::run(node.clone()));
            if let Some(dir) = config.data_dir {
                task::spawn(source_names::store_those_of_others(node.clone(), dir));
            }
        }

        let stopped = stop.clone();
        let running = intake.clone();
        let owned = tasks.clone();
        task::spawn(async move {
            stopped.run_until_cancelled(running.run(sensed)).await;
            owned.stop().await;
        });

        Ok(Self {
            node,
            set_aside: set_aside.map(|(path, _)| path),
            intake,
            events,
            tasks,
            task,
            outcome: None,
            stop,
            port,
            shutdown,
            serving,
        })
    }

    /// Reads its file again in the background, and logs the outcome.
    pub fn reload(&self) {
        let reload = self.tasks.clone().reload();
        task::spawn(async move {
            if let Err(error) = reload.await {
                warn!(err = %error, "nothing was reloaded; the gateway keeps its settings");
            }
        });
    }

    /// Takes readings into its node, after the check for faulty sensors.
    pub fn intake(&self) -> &Intake {
        &self.intake
    }

    /// The API's listening socket. A duplicate keeps it open, and connections queue there for the next process.
    pub fn port(&self) -> Option<BorrowedFd<'_>> {
        self.port.as_ref().map(AsFd::as_fd)
    }

    /// The handle that ends its API, and through which clients ask to restart the process.
    pub fn shutdown_handle(&self) -> Shutdown {
        self.shutdown.clone()
    }

    /// Leaves the cluster once in-flight requests are answered. [`Gateway::run`] then returns.
    pub async fn leave(&mut self) {
        self.shutdown.close();
        if let Some(serving) = &mut self.serving {
            let _ = tokio::time::timeout(ANSWERED_WITHIN, serving).await;
        }
        self.serving = None;
        self.tasks.leave().await;
    }

    /// Runs until the node stops by itself.
    ///
    /// # Errors
    /// [`StopError`] if the node stopped because of a failure.
    pub async fn run(&mut self) -> Result<StopReason, StopError> {
        if self.outcome.is_none() {
            let outcome = (&mut self.task).await;
            if matches!(outcome, Ok(Ok(StopReason::Left))) {
                let params = self.node.params();
                self.events.note_stop(&params.node, &params.region, self.node.clock().now().wall);
            }
            self.outcome = Some(outcome.unwrap_or(Ok(StopReason::Left)));
        }
        self.stop.cancel();
        if let Some(Err(error)) = &self.outcome {
            let why = chain(error);
            self.tasks.notifier().notify_stop(self.node.params().node.as_str(), &why, self.node.storage().dir()).await;
        }
        self.intake.save_learned().await;
        self.outcome.take().unwrap_or(Ok(StopReason::Left))
    }

    /// Stops, and waits until its data directory is free: its tasks hold the store until they notice the end.
    pub async fn close(self) {
        let mut storage = self.node.storage().clone();
        drop(self);
        let closes = async move {
            let mut poll_timer = tokio::time::interval(POLL_INTERVAL);
            while let Err(still_open) = storage.close() {
                storage = still_open;
                poll_timer.tick().await;
            }
        };
        let _ = tokio::time::timeout(CLOSES_WITHIN, closes).await;
    }
}

/// Whether a gateway of a shared process notes the events of its region, whose alarms no other region records.
fn watches_for_region(params: &Params) -> bool {
    let first_voter = params.initial_voters.get(&params.region).and_then(|voters| voters.first());
    params.initial_voters.len() <= WATCHERS_MAX && first_voter == Some(&params.node)
}

/// Merges the seed roster and the stored one, so that either of them is enough to keep the cluster closed.
fn merge_seed(dir: &Path, opened: &mut Opened) -> Result<(), StartError> {
    // A damaged seed is written again from the store, unless that would open the cluster.
    let seed = seed::read(dir).or_else(|source| {
        let stored = &opened.recovered.roster;
        stored.is_closed().then(|| stored.clone()).ok_or_else(|| StartError::Seed { dir: dir.to_owned(), source })
    })?;
    let changes = opened.recovered.roster.merge(seed.into_lines());
    if changes.is_empty() {
        opened.storage.update_seed();
        return Ok(());
    }
    let records = changes.into_iter().map(|(key, line)| Record::Roster(key, line)).collect();
    let written = opened.storage.commit(vec![(PersistSeq(1), records)]);
    written.map_err(|error| OpenError::Store { dir: dir.to_owned(), why: chain(&error) }.into())
}

/// The port of the API: the one that was handed over to this process, or a new one.
async fn api_port(addr: &str) -> Result<TcpListener, ListenError> {
    match ports::take(addr).and_then(|given| TcpListener::from_std(given).ok()) {
        Some(given) => Ok(given),
        None => listen("API", addr).await,
    }
}

/// Waits until the node accepts readings, so that clients are not refused just after a restart. The wait is bounded, so
/// that they can still query why it does not.
pub async fn begun(node: NodeHandle) {
    let ready = async {
        let mut poll_timer = tokio::time::interval(POLL_INTERVAL);
        while !node.inspect(|node, _| node.start().is_some()).await.unwrap_or(true) {
            poll_timer.tick().await;
        }
    };
    let _ = tokio::time::timeout(STARTUP_WAIT, ready).await;
}

/// The names of this machine, and those under which the configuration says that it is reached.
fn own_names(params: &Params) -> Vec<String> {
    let reached = [Some(&params.addr), params.api.as_ref()].into_iter().flatten().map(ToString::to_string);
    let hosts = reached.filter_map(|addr| Some(addr.rsplit_once(':')?.0.to_ascii_lowercase()));
    host_names::names().into_iter().chain(hosts).collect()
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.stop.cancel();
        self.task.abort();
    }
}
