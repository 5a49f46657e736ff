//! Performing a node's effects, in order.

use std::cell::OnceCell;
use std::collections::VecDeque;
use std::num::NonZero;
use std::sync::{Arc, LazyLock};

use tokio::sync::{Semaphore, oneshot};
use tracing::error;

use crate::runner::keep::HistoryWorker;
use crate::runner::monitor::{Direction, Monitors};
use crate::runner::{Change, Input, Links, NoticeSubscriber, Observer, Shared, Watchers};
use crate::storage::{Storage, Writer};
use crate::telemetry::{Metrics, log_notice};
use crate::transport::LinkHandle;
use crate::{task, transport};
use sensorctl_core::data::alarm::notification::Notification;
use sensorctl_core::data::system::Addr;
use sensorctl_core::interface::effect::{Effect, StopReason};
use sensorctl_core::interface::event::{Event, Reply};
use sensorctl_core::interface::message::content::Content;
use sensorctl_core::interface::message::gossip::SensorUpdate;
use sensorctl_core::interface::message::{GossipMessage, Message};
use sensorctl_core::interface::notice::Notice;
use sensorctl_core::interface::view::Activity;
use sensorctl_core::interface::work::Work;
use sensorctl_values::id::{Hash, LinkId, NodeId, RequestId};
use sensorctl_values::time::Wall;

/// Work up to this duration runs inline, since a thread would cost more.
const COMPUTED_AT_ONCE_US: u64 = 1000;
/// An idle node keeps room for a frame of this size.
const FRAME_IDLE_CAPACITY: usize = 4096;
/// Limits concurrent background computations.
static COMPUTE_PERMITS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(std::thread::available_parallelism().map_or(1, NonZero::get)));

/// Executes the effects of one node.
pub(super) struct Executor {
    shared: Arc<Shared>,
    watchers: Arc<Watchers>,
    node: NodeId,
    storage: Storage,
    writer: Writer,
    history_worker: HistoryWorker,
    /// The last frame sent, and its message if that may be sent on several links.
    frame: Vec<u8>,
    framed: Option<SensorUpdate>,
    /// Changes not yet delivered to watchers.
    changed: Vec<Change>,
    pub(super) links: Links,
    /// Events to feed back immediately: drained links, and work done inline.
    at_once: Vec<Event>,
    /// Pending reply channels, in request order.
    answers: VecDeque<(RequestId, oneshot::Sender<Reply>)>,
    next_request: u64,
    observer: Option<Observer>,
    pub(super) monitors: Monitors,
    pub(super) subscribers: Vec<NoticeSubscriber>,
    /// The time of the first step. An entry from before it has not been under way since it was written.
    started: Option<Wall>,
}

impl Executor {
    pub(super) fn new(
        shared: Arc<Shared>,
        watchers: Arc<Watchers>,
        storage: Storage,
        history_worker: HistoryWorker,
        node: NodeId,
        observer: Option<Observer>,
    ) -> Self {
        let inputs = shared.inputs.clone();
        let writer = Writer::start(storage.clone(), move |done| {
            // The send cannot deadlock: the owner of the bounded queue never waits for the writer.
            let inputs = inputs.clone();
            if let Err(error) = inputs.try_send(Input::Stored(done)) {
                task::spawn(async move { inputs.send(error.into_inner()).await });
            }
        });

        Self {
            monitors: Monitors::new(shared.name.clone(), shared.span.clone()),
            subscribers: Vec::new(),
            shared,
            watchers,
            node,
            storage,
            writer,
            history_worker,
            frame: Vec::new(),
            framed: None,
            changed: Vec::new(),
            links: Links::default(),
            at_once: Vec::new(),
            answers: VecDeque::new(),
            next_request: 0,
            observer,
            started: None,
        }
    }

    pub(super) fn metrics(&self) -> &Metrics {
        &self.shared.metrics
    }

    pub(super) fn on_link_up(&mut self, handle: LinkHandle, dialed: Option<Addr>, key: Option<Hash>) -> Event {
        let link = handle.id;
        self.links.insert(link, handle);
        Event::LinkUp { link, dialed, key }
    }

    pub(super) fn on_event(&mut self, mut event: Event) -> Event {
        match &mut event {
            Event::LinkDown { link } => {
                self.links.remove(link);
                self.monitors.on_link_down(*link);
            }
            Event::Received { link, message } => {
                match &mut **message {
                    Message::Gossip(GossipMessage::SensorUpdate(update)) => {
                        self.shared.common.share(&mut update.entries)
                    }
                    Message::Gossip(GossipMessage::StateUpdate(update)) => {
                        self.shared.common.share(&mut update.entries)
                    }
                    _ => {}
                }
                self.shared.metrics.count_repaired("in", message);
                self.notify_observer(Activity::Received(message));
                self.monitors.on_message(Direction::Received, *link, message);
            }
            _ => {}
        }
        event
    }

    fn notify_observer(&mut self, seen: Activity<'_>) {
        if let Some(observe) = &mut self.observer {
            observe(seen);
        }
    }

    /// The events produced by effects since the last call.
    pub(crate) fn take_at_once(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.at_once)
    }

    /// True if events wait for [`Executor::take_at_once`].
    pub(super) fn has_more(&self) -> bool {
        !self.at_once.is_empty()
    }

    pub(crate) fn on_ask(&mut self, answer: oneshot::Sender<Reply>) -> RequestId {
        self.next_request += 1;
        let request = RequestId(self.next_request);
        // Drop abandoned requests.
        self.answers.retain(|(_, answer)| !answer.is_closed());
        self.answers.push_back((request, answer));
        request
    }

    /// Performs everything in `fx` and empties it. A reason to stop ends it at once.
    pub(super) fn perform(&mut self, fx: &mut Vec<Effect>, wall: Wall) -> Option<StopReason> {
        // The minimum, since the clock may be set back.
        let started = *self.started.insert(self.started.map_or(wall, |started| started.min(wall)));
        let is_watched = OnceCell::new();

        for effect in fx.drain(..) {
            match effect {
                Effect::Dial { addr } => transport::dial(addr, self.shared.clone()),
                Effect::Send { link, message, notify } => self.send(link, message, notify),
                Effect::Hangup { link } => {
                    if let Some(handle) = self.links.get(&link) {
                        handle.hang_up();
                    }
                }
                Effect::Persist { seq, records } => self.writer.write(seq, records),
                Effect::Load { content, hash } => self.load(content, hash),
                Effect::Keep { seq, items } => self.history_worker.keep(seq, items),
                Effect::ReadBlock { chain, number } => self.history_worker.read(chain, number),
                Effect::SumUp { now } => self.history_worker.sum_up(now),
                Effect::Compute { work } => self.compute(work),
                Effect::Notify { notification } => self.notify(notification),
                Effect::Query { message } => self.at_once.extend(self.shared.queries.deliver(&self.node, *message)),
                Effect::Reply { request, reply } => {
                    let index = self.answers.binary_search_by_key(&request, |(request, _)| *request);
                    if let Some((_, answer)) = index.ok().and_then(|at| self.answers.remove(at)) {
                        let _ = answer.send(reply);
                    }
                }
                Effect::Changed { key, entry } => {
                    self.notify_observer(Activity::Changed(&key, &entry));
                    if key.origin != self.node && entry.stamp.wall() >= started {
                        self.shared.metrics.observe_lag(wall.millis_after(entry.stamp.wall()).max(0) as u64);
                    }
                    if *is_watched.get_or_init(|| !self.watchers.is_empty()) {
                        self.changed.push(Arc::new((key, entry)));
                    }
                }
                Effect::Roster { changes } => {
                    if let Some(keyring) = &self.shared.keyring {
                        keyring.merge(changes);
                    }
                }
                Effect::Notice(notice) => {
                    self.notify_observer(Activity::Notice(&notice));
                    self.monitors.on_notice(&notice);
                    self.subscribers
                        .retain(|it| !(it.wants)(&notice) || it.sender.send((notice.clone(), wall)).is_ok());
                    self.log(&notice);
                }
                Effect::Stop { why } => return Some(why),
            }
        }
        self.framed = None;

        // Send to peers first: notifying a watcher wakes a task that competes for the CPU.
        if !self.changed.is_empty() {
            self.watchers.publish(&self.changed);
            self.changed.clear();
        }
        None
    }

    /// Logs and counts a notice.
    pub(super) fn log(&self, notice: &Notice) {
        self.shared.span.in_scope(|| log_notice(notice, &self.shared.metrics));
    }

    /// Shrinks the buffer after large frames.
    pub(crate) fn shrink_buffers(&mut self) {
        if self.frame.capacity() > FRAME_IDLE_CAPACITY {
            self.frame = Vec::new();
        }
    }

    fn send(&mut self, link: LinkId, message: Message, notify: bool) {
        self.notify_observer(Activity::Sent(&message));
        let Some(handle) = self.links.get(&link) else { return };
        self.monitors.on_message(Direction::Sent, link, &message);

        // The same push often goes to several links in a row. Shared names compare quickly.
        let is_framed = self.framed.as_ref().is_some_and(
            |framed| matches!(&message, Message::Gossip(GossipMessage::SensorUpdate(update)) if update == framed),
        );
        if !is_framed && let Err(bytes) = transport::frame(&message, self.shared.frame_bytes_max, &mut self.frame) {
            self.framed = None;
            return self.refuse_to_send(link, &message, bytes);
        }

        if handle.send(&self.frame, notify) {
            self.at_once.push(Event::LinkReady { link });
        }

        self.shared.metrics.count_frame("out", message.type_name(), self.frame.len());
        self.shared.metrics.count_repaired("out", &message);
        self.framed = match message {
            Message::Gossip(GossipMessage::SensorUpdate(update)) => Some(update),
            _ => None,
        };
    }

    #[cold]
    fn refuse_to_send(&self, link: LinkId, message: &Message, bytes: usize) {
        // The node limits its message sizes; the peer would reject an oversized frame anyway.
        error!(parent: &self.shared.span, kind = message.type_name(), bytes, "a message is larger than frame_bytes_max and is not sent");
        let notice = Notice::Rejected { link, why: format!("our own {} is too large", message.type_name()) };
        self.shared.metrics.count_notice(&notice);
    }

    #[inline(never)]
    fn compute(&mut self, work: Work) {
        if work.micros() <= COMPUTED_AT_ONCE_US {
            let done = Box::new(self.shared.common.run(work));
            return self.at_once.push(Event::Computed { done });
        }

        let inputs = self.shared.inputs.clone();
        let shared = self.shared.clone();
        task::spawn(async move {
            // Many nodes may share this process: no more of them compute at a time than there are processors.
            let permit = COMPUTE_PERMITS.acquire().await.expect("the semaphore is never closed");
            if inputs.is_closed() {
                return;
            }
            // This fails only while the process exits: a panic would have aborted it already.
            let Ok(done) = task::spawn_blocking(move || shared.common.run(work)).await else { return };
            drop(permit);
            let done = Box::new(done);
            let _ = inputs.send(Input::Event(Event::Computed { done })).await;
        });
    }

    /// Sends an alarm notification, which may take minutes.
    #[inline(never)]
    fn notify(&self, notification: Box<Notification>) {
        let shared = self.shared.clone();
        task::spawn(async move {
            let sending = async {
                match &shared.notifier {
                    Some(notifier) => notifier.notify(&notification).await,
                    None => Err("this node has no notifier".to_owned()),
                }
            };
            tokio::select! {
                outcome = sending => {
                    let _ = shared.inputs.send(Input::Event(Event::Notified { notification, outcome })).await;
                }
                () = shared.stopped.cancelled() => {}
            }
        });
    }

    #[inline(never)]
    fn load(&self, content: Content, hash: Hash) {
        let storage = self.storage.clone();
        let inputs = self.shared.inputs.clone();
        task::spawn_blocking(move || {
            let bytes = match content {
                Content::Document => {
                    storage.document(&hash).map(|stored| stored.map(|d| d.bytes().as_bytes().to_vec()))
                }
                Content::Body => storage.body(&hash).map(|stored| stored.map(|body| body.packed().to_vec())),
            };
            let bytes = bytes.unwrap_or_else(|why| {
                error!(err = %why, "cannot be served to a peer");
                None
            });
            let _ = inputs.blocking_send(Input::Event(Event::Loaded { content, hash, bytes }));
        });
    }
}
