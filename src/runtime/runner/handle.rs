//! The handle to a running node.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};

use crate::clock::Clock;
use crate::guard::Guard;
use crate::history::History;
use crate::runner::monitor::Records;
use crate::runner::queries::{self, Queries, QueryError};
use crate::runner::{AskError, Changes, Dials, Driver, Input, LiveRules, NoticeSubscriber, Watchers, submit};
use crate::storage::Storage;
use crate::telemetry::Metrics;
use crate::transport::LinkHandle;
use sensorctl_core::data::roster::Role;
use sensorctl_core::data::state::entry::Key;
use sensorctl_core::data::system::OutputProgress;
use sensorctl_core::interface::event::{Command, Event, Reply};
use sensorctl_core::interface::message::query::{Ask, Outcome, Part, Query};
use sensorctl_core::interface::notice::Notice;
use sensorctl_core::interface::params::Params;
use sensorctl_core::interface::view::View;
use sensorctl_core::node::Node;
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{Now, Wall};

/// A running node. Cheap to clone.
#[derive(Clone)]
pub struct NodeHandle {
    pub(super) inputs: mpsc::Sender<Input>,
    pub(super) driver: Weak<Mutex<Driver>>,
    pub(super) watchers: Arc<Watchers>,
    pub(super) storage: Storage,
    pub(super) history: History,
    pub(super) metrics: Arc<Metrics>,
    pub(super) dials: Arc<Dials>,
    pub(super) queries: Arc<Queries>,
    pub(super) clock: Clock,
    pub(super) params: Arc<Params>,
    pub(super) rules: LiveRules,
    pub(super) leaving: Arc<AtomicBool>,
    pub(super) guard: Guard,
}

/// Waits for the reply to a command that was queued with [`NodeHandle::order`].
///
/// # Errors
/// [`AskError`] if it has stopped or takes longer than `timeout`.
pub async fn answer(mut answered: oneshot::Receiver<Reply>, timeout: Duration) -> Result<Reply, AskError> {
    // Most replies are ready immediately, and need no timer.
    match answered.try_recv() {
        Ok(reply) => return Ok(reply),
        Err(TryRecvError::Closed) => return Err(AskError::Stopped),
        Err(TryRecvError::Empty) => {}
    }
    match tokio::time::timeout(timeout, answered).await {
        Ok(reply) => reply.map_err(|_| AskError::Stopped),
        Err(_) => Err(AskError::TimedOut(timeout)),
    }
}

impl NodeHandle {
    /// Sends a command and waits for the reply.
    ///
    /// # Errors
    /// [`AskError`] if it has stopped or takes longer than `timeout`.
    pub async fn ask(&self, command: Command, timeout: Duration) -> Result<Reply, AskError> {
        answer(self.order(command).await?, timeout).await
    }

    /// Queues a command after all earlier ones; [`answer`] waits for the reply.
    pub async fn order(&self, command: Command) -> Result<oneshot::Receiver<Reply>, AskError> {
        let (answer, answered) = oneshot::channel();
        submit(&self.driver, &self.inputs, Input::Ask { command, answer }).await?;
        Ok(answered)
    }

    /// Inspects the node between two events. Keep it short: it blocks the node.
    pub async fn inspect<T: Send + 'static>(
        &self,
        inspect: impl FnOnce(&Node, Now) -> T + Send + 'static,
    ) -> Result<T, AskError> {
        let (answer, answered) = oneshot::channel();
        let inspect = Input::Inspect(Box::new(move |node, now| {
            let _ = answer.send(inspect(node, now));
        }));
        self.inputs.send(inspect).await.map_err(|_| AskError::Stopped)?;
        answered.await.map_err(|_| AskError::Stopped)
    }

    /// A snapshot of the node's state.
    pub async fn view(&self) -> Result<View, AskError> {
        self.inspect(Node::view).await
    }

    /// The open links, each with its peer.
    pub async fn links(&self) -> Result<Vec<(NodeId, LinkHandle)>, AskError> {
        let (answer, answered) = oneshot::channel();
        self.inputs.send(Input::Links(answer)).await.map_err(|_| AskError::Stopped)?;
        answered.await.map_err(|_| AskError::Stopped)
    }

    /// The outcomes of the last dials.
    pub fn dials(&self) -> &Dials {
        &self.dials
    }

    /// Submits readings of local sensors.
    pub async fn sense(&self, readings: Vec<(Channel, Reading)>) -> Result<(), AskError> {
        let event = Input::Event(Event::Sensed { readings });
        self.inputs.send(event).await.map_err(|_| AskError::Stopped)
    }

    /// Publishes this gateway's problems.
    pub async fn report_problems(&self, problems: Vec<sensorctl_core::data::system::Problem>) {
        let _ = self.inputs.send(Input::Event(Event::Problems { problems })).await;
    }

    /// Publishes the codes of this gateway's warnings.
    pub async fn report_warnings(&self, codes: Vec<String>) {
        let _ = self.inputs.send(Input::Event(Event::Warnings { codes })).await;
    }

    /// Publishes the names of the sources that this gateway has or lacks.
    pub async fn report_sources(&self, names: Vec<String>) -> Result<(), AskError> {
        self.inputs.send(Input::Event(Event::Sources { names })).await.map_err(|_| AskError::Stopped)
    }

    /// Publishes this gateway's progress on an output.
    pub async fn serving(&self, channel: Channel, output_progress: OutputProgress) -> Result<(), AskError> {
        let event = Input::Event(Event::Serving { channel, serving: output_progress });
        self.inputs.send(event).await.map_err(|_| AskError::Stopped)
    }

    /// Subscribes to changes of the keys that `wants` accepts. Keep that short: it blocks the node.
    pub fn watch(&self, wants: impl Fn(&Key) -> bool + Send + 'static) -> Changes {
        self.watchers.add(Box::new(wants))
    }

    /// Subscribes to the node's messages.
    pub async fn monitor(&self) -> Result<Records, AskError> {
        let (answer, answered) = oneshot::channel();
        self.inputs.send(Input::Monitor(answer)).await.map_err(|_| AskError::Stopped)?;
        answered.await.map_err(|_| AskError::Stopped)
    }

    /// Subscribes to the notices that `wants` accepts, with their times. None is dropped, so the caller has to keep
    /// receiving. The channel closes when the node stops.
    pub async fn notices(&self, wants: fn(&Notice) -> bool) -> mpsc::UnboundedReceiver<(Notice, Wall)> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let _ = self.inputs.send(Input::Subscribe(NoticeSubscriber { wants, sender })).await;
        receiver
    }

    /// Starts a graceful leave; the node's task ends soon after.
    pub async fn leave(&self) {
        self.leaving.store(true, Ordering::SeqCst);
        let _ = self.inputs.send(Input::Event(Event::Leave)).await;
    }

    /// Whether the node is leaving. Writes accepted from then on may never reach its disk.
    pub fn is_leaving(&self) -> bool {
        self.leaving.load(Ordering::SeqCst)
    }

    /// Stops the node at once, as a crash would, but with its store intact.
    pub async fn stop(&self) {
        let _ = self.inputs.send(Input::Stop).await;
    }

    /// Its store.
    pub fn storage(&self) -> &Storage {
        &self.storage
    }

    /// The blocks of its history; there are none if it keeps no history.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Its counters.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    /// Tells the node that the operating system has confirmed the wall clock.
    pub async fn on_clock_synchronized(&self) {
        let _ = self.inputs.send(Input::ClockSynchronized).await;
    }

    /// Its clock. Where the node does not use the machine's wall time, neither does this clock.
    pub fn clock(&self) -> Clock {
        self.clock
    }

    /// The fusion rules in effect: the agreed ones, and those of its file.
    pub fn rules(&self) -> &LiveRules {
        &self.rules
    }

    /// The guard for the gateway's requests and its sources' messages.
    pub fn guard(&self) -> &Guard {
        &self.guard
    }

    /// Its startup parameters.
    pub fn params(&self) -> &Params {
        &self.params
    }
}

impl NodeHandle {
    /// Sends one query over the links and waits for its answer. `id` is random, and the same for all parts of a response.
    ///
    /// # Errors
    /// If the gateway cannot be reached, does not answer in time, or a link on the way breaks.
    pub async fn query(
        &self,
        id: u64,
        to: &NodeId,
        role: Role,
        ask: Ask,
        timeout: Duration,
    ) -> Result<Part, QueryError> {
        let query = Query { id, to: to.clone(), route: Vec::new(), avoid: Vec::new(), role, ask };
        self.queries.send(&self.params.node, &self.inputs, query, timeout).await
    }

    /// Subscribes to queries from other gateways. Each must be answered with [`NodeHandle::answer_query`].
    pub fn incoming_queries(&self) -> mpsc::Receiver<Query> {
        self.queries.subscribe()
    }

    /// Like [`NodeHandle::incoming_queries`], for those with [`Ask::Hold`].
    pub fn incoming_copies(&self) -> mpsc::Receiver<Query> {
        self.queries.subscribe_to_copies()
    }

    /// Sends a query's response back along the query's route.
    pub async fn answer_query(&self, query: &Query, outcome: Outcome) {
        let _ = self.inputs.send(Input::Event(queries::answer(&self.params.node, query, outcome))).await;
    }
}
