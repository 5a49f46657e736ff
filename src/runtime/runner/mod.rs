//! The runtime: one task around one [`Node`], which performs its effects in order and wakes it in time.
//!
//! It makes no decisions. All inputs reach the node through two short queues, polled alternately: one for peers and the
//! disk, one for local sensors and clients. A full queue blocks its producers: links stop reading, and TCP applies
//! back-pressure. So an API flood delays no heartbeat, and peers delay no client. A short input bypasses an empty
//! queue: see [`drive`](mod@drive).

mod changes;
mod common;
mod dials;
mod drive;
mod handle;
mod keep;
pub mod monitor;
mod perform;
mod queries;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument, Span, info_span};

use crate::access::{KeySigner, Keyring};
use crate::clock::Clock;
use crate::history::History;
use crate::storage::{Opened, WriteError};
use crate::telemetry::Metrics;
use crate::transport::{LinkHandle, Listener, MemoryNet, Sink};
use crate::{source_names, task, transport};
use sensorctl_core::data::alarm::notification::Notification;
use sensorctl_core::data::roster::{Newcomer, NotAdmitted, Welcome};
use sensorctl_core::data::system::Addr;
use sensorctl_core::interface::effect::StopReason;
use sensorctl_core::interface::event::{Command, Event, RefusedCommand, Reply};
use sensorctl_core::interface::notice::Notice;
use sensorctl_core::interface::params::Params;
use sensorctl_core::interface::view::Activity;
use sensorctl_core::node::Node;
use sensorctl_values::id::{Hash, LinkId, NodeId, PersistSeq};
use sensorctl_values::time::{Now, Wall};

pub use crate::live_rules::LiveRules;
use changes::Watchers;
pub use changes::{Change, Changes, Missed};
use common::SharedCache;
pub use dials::Dials;
use drive::{Driver, Queues, drive, submit};
pub use handle::{NodeHandle, answer};
use keep::HistoryWorker;
use perform::Executor;
use queries::Queries;
pub use queries::QueryError;

/// Capacity of the peer queue. In a flood, each message may be as large as a flush and take some milliseconds.
const PEERS_QUEUE: usize = 64;
/// Capacity of the queue for sensors and clients.
const LOCAL_QUEUE: usize = 128;

/// How a node ended.
#[derive(Debug, thiserror::Error)]
pub enum StopError {
    /// The store failed; nothing that was acknowledged is lost.
    #[error(transparent)]
    Storage(#[from] WriteError),
    /// Another live node runs on a copy of this data directory.
    #[error("{0}")]
    Clone(String),
}

/// Why a request got no reply.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    /// The node has stopped.
    #[error("the node has stopped")]
    Stopped,
    /// No reply in time. The request may still take effect.
    #[error("no answer within {} ms; the request may still complete", .0.as_millis())]
    TimedOut(Duration),
}

/// The resources that a node needs to run.
pub struct Start {
    /// Its identity and protocol parameters.
    pub params: Params,
    /// Its clock.
    pub clock: Clock,
    /// Where peers connect.
    pub listener: Listener,
    /// The node's own key and the known keys, if it has a key.
    pub keyring: Option<Arc<Keyring>>,
    /// Its store and the recovered state.
    pub opened: Opened,
    /// Its history, if any. The state recovered from it is also in `opened`.
    pub history: Option<History>,
    /// Seed of its generator.
    pub seed: u64,
    /// Sends the notifications of alarms. Without one, each notification fails.
    pub notifier: Option<Box<dyn Notify>>,
    /// Called first for everything the node does; used for measurements.
    pub observer: Option<Observer>,
}

/// Delivers the notifications of alarms.
pub trait Notify: Send + Sync {
    /// Sends one notification. After an error the node retries; the error is the reason that delivery failed.
    fn notify<'a>(&'a self, notification: &'a Notification) -> BoxFuture<'a, Result<(), String>>;
}

/// Observes the node's activity. Keep it short: it blocks the node.
pub type Observer = Box<dyn FnMut(Activity<'_>) + Send>;

/// Inspects the node between two events, with the node's current time.
type Inspector = Box<dyn FnOnce(&Node, Now) + Send>;

/// An item in the node's input queues.
enum Input {
    Event(Event),
    LinkUp { handle: LinkHandle, dialed: Option<Addr>, key: Option<Hash> },
    Stored(Result<(PersistSeq, Duration), WriteError>),
    Ask { command: Command, answer: oneshot::Sender<Reply> },
    Inspect(Inspector),
    Links(oneshot::Sender<Vec<(NodeId, LinkHandle)>>),
    Monitor(oneshot::Sender<monitor::Records>),
    Notice(Notice),
    Subscribe(NoticeSubscriber),
    RollupNeeded,
    ClockSynchronized,
    Stop,
}

/// Gets the notices that it wants, each with its time.
struct NoticeSubscriber {
    wants: fn(&Notice) -> bool,
    sender: mpsc::UnboundedSender<(Notice, Wall)>,
}

/// What links, dials and the writer of one node share.
struct Shared {
    inputs: mpsc::Sender<Input>,
    driver: OnceLock<Weak<Mutex<Driver>>>,
    metrics: Arc<Metrics>,
    dials: Arc<Dials>,
    queries: Arc<Queries>,
    next_link: AtomicU64,
    frame_bytes_max: usize,
    name: NodeId,
    cluster_name: String,
    data_dir: Option<PathBuf>,
    memory: Option<MemoryNet>,
    keyring: Option<Arc<Keyring>>,
    notifier: Option<Box<dyn Notify>>,
    common: SharedCache,
    stopped: CancellationToken,
    /// Names the node in log lines. It is entered only to write one, since that costs as much as a short message.
    span: Span,
}

impl Sink for Shared {
    async fn up(&self, handle: LinkHandle, dialed: Option<Addr>, key: Option<Hash>) {
        let _ = self.inputs.send(Input::LinkUp { handle, dialed, key }).await;
    }

    async fn event(&self, event: Event) {
        let driver = self.driver.get().expect("the driver is set before any link opens");
        // The node may have stopped.
        let _ = submit(driver, &self.inputs, Input::Event(event)).await;
    }

    fn count_in(&self, type_name: &'static str, bytes: usize) {
        self.metrics.count_frame("in", type_name, bytes);
    }

    fn reject(&self, link: LinkId, why: String, _unknown: bool) {
        // A flood of invalid frames must not fill the queue: notices that do not fit are only counted.
        let notice = Notice::Rejected { link, why };
        if let Err(error) = self.inputs.try_send(Input::Notice(notice))
            && let Input::Notice(notice) = error.into_inner()
        {
            self.metrics.count_notice(&notice);
        }
    }

    fn dialed(&self, addr: &Addr, outcome: Result<(), crate::transport::DialError>) {
        self.span.in_scope(|| self.dials.note(addr, outcome));
    }

    fn next_link(&self) -> LinkId {
        LinkId(self.next_link.fetch_add(1, Ordering::Relaxed))
    }

    fn frame_bytes_max(&self) -> usize {
        self.frame_bytes_max
    }

    fn memory(&self) -> Option<&MemoryNet> {
        self.memory.as_ref()
    }

    fn keyring(&self) -> Option<&Arc<Keyring>> {
        self.keyring.as_ref()
    }

    fn name(&self) -> &str {
        self.name.as_str()
    }

    fn cluster_name(&self) -> Option<&str> {
        Some(&self.cluster_name)
    }

    async fn knock(&self, newcomer: Newcomer) -> Result<Welcome, NotAdmitted> {
        let Some(me) = self.keyring.as_ref().map(|keyring| keyring.key()) else { return Err(NotAdmitted::Unknown) };
        let (answer, answered) = oneshot::channel();
        let _ = self.inputs.send(Input::Ask { command: Command::Admit { newcomer, me }, answer }).await;
        match answered.await {
            Ok(Reply::Admitted(mut welcome)) => {
                // After a restart, the node has no entries of a gateway that has been dead since.
                if let (None, Some(dir)) = (&welcome.sources, &self.data_dir) {
                    welcome.sources = source_names::of_others(dir).remove(&welcome.node);
                }
                Ok(*welcome)
            }
            Ok(Reply::Refused { why: RefusedCommand::NotAdmitted(why) }) => Err(why),
            // In an open cluster there are no tokens.
            Ok(_) => Err(NotAdmitted::Unknown),
            // The node has stopped. Send no refusal, since the token may be valid.
            Err(_) => std::future::pending().await,
        }
    }

    async fn stopped(&self) {
        self.stopped.cancelled().await;
    }
}

/// Starts a node. The task ends when the node stops; dropping the handle does not stop it.
pub fn start(start: Start) -> (NodeHandle, JoinHandle<Result<StopReason, StopError>>) {
    let Start { params, clock, listener, keyring, opened, history, seed, notifier, observer } = start;
    let (inputs, peers) = mpsc::channel(PEERS_QUEUE);
    let (local_inputs, local) = mpsc::channel(LOCAL_QUEUE);
    let watchers = Arc::new(Watchers::default());
    let metrics = Arc::new(Metrics::default());
    let dials = Arc::new(Dials::default());
    let stopped = CancellationToken::new();
    let span = info_span!("node", id = %params.node);
    let storage = opened.storage.clone();
    let (history_worker, stored) = HistoryWorker::start(history.clone(), storage.clone(), inputs.clone());

    let mut node = Node::recover(params.clone(), opened.identity, opened.recovered, seed, clock.now());
    if node.roster().is_closed() && storage.loss().is_some() {
        node.forbid_founding();
    }
    if let Some(signer) = keyring.as_ref().and_then(|keyring| KeySigner::new(keyring.identity())) {
        node.set_signer(Arc::new(signer));
    }

    let shared = Arc::new(Shared {
        inputs,
        driver: OnceLock::new(),
        metrics: metrics.clone(),
        dials: dials.clone(),
        queries: Arc::default(),
        next_link: AtomicU64::new(1),
        frame_bytes_max: params.frame_bytes_max,
        name: params.node.clone(),
        cluster_name: params.cluster.clone(),
        data_dir: storage.dir().map(Path::to_owned),
        memory: listener.memory.as_ref().map(|listener| listener.net().clone()),
        keyring,
        notifier,
        common: SharedCache::of_process(),
        stopped: stopped.clone(),
        span: span.clone(),
    });

    let executor =
        Executor::new(shared.clone(), watchers.clone(), storage.clone(), history_worker, params.node.clone(), observer);
    let driver = Driver::new(node, executor, Queues([peers, local]), clock);
    let clock = clock.corrected_by(driver.correction);
    let rules = driver.rules.0.clone();

    if let Some(history) = &history {
        history.follow(rules.clone(), params.region.clone());
        if let Some(keyring) = shared.keyring.clone() {
            let region = params.region.clone();
            history.set_guests(move |node| keyring.roster().last_region_of(node).is_some_and(|last| *last != region));
        }
    }

    let driver = Arc::new(Mutex::new(driver));
    let handle = NodeHandle {
        inputs: local_inputs,
        driver: shared.driver.get_or_init(|| Arc::downgrade(&driver)).clone(),
        watchers,
        storage: storage.clone(),
        history: history.unwrap_or_else(|| History::none(&params.node)),
        metrics,
        dials,
        queries: shared.queries.clone(),
        clock,
        params: Arc::new(params),
        rules,
        leaving: Arc::default(),
        guard: crate::guard::Guard::default(),
    };

    // Dropping these guards closes the peer port and the links, even if the task is aborted.
    let accept = AbortOnDropHandle::new(task::spawn(transport::serve(listener, shared).instrument(span)));
    let stopped = stopped.drop_guard();
    let task = async move {
        let outcome = drive(driver).await;
        // Flush pending history writes before the process exits.
        let _ = stored.await;
        drop((accept, stopped));

        if outcome.is_ok()
            && storage.dir().is_some()
            && let Ok(Err(error)) = task::spawn_blocking(move || storage.seal_journal()).await
        {
            tracing::warn!(err = error.hint, "cannot seal the journal; the next start replays it");
        }
        outcome
    };
    (handle, task::spawn(task))
}

/// Links by number.
type Links = BTreeMap<LinkId, LinkHandle>;

#[cfg(test)]
mod tests;
