//! Drives a node with queued inputs, timer wake-ups, and short inputs that bypass the two queues.
//!
//! A short input is handled on the task that brings it, since waking the node's task costs as much as handling it.
//!
//! Invariant: no input overtakes one of the same queue. An input leaves its queue only while the driver is locked, and is
//! handled before it is unlocked.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Sleep;

use crate::clock::{Clock, Correction, instant};
use crate::guard;
use crate::runner::perform::Executor;
use crate::runner::{AskError, Input, LiveRules, StopError};
use sensorctl_core::data::lateness::Lateness;
use sensorctl_core::data::system::Problem;
use sensorctl_core::interface::effect::{Effect, StopReason};
use sensorctl_core::interface::event::{Command, Event};
use sensorctl_core::interface::message::{GossipMessage, Message, SessionMessage};
use sensorctl_core::node::Node;
use sensorctl_fusion::params::Rules;
use sensorctl_values::time::{Mono, Now};

/// A node whose store has failed goes on sending for this long.
const DRAIN_TIME: Duration = Duration::from_millis(300);
/// Maximum readings in a short input.
const SHORT_MAX: usize = 32;
/// Capacity of the effect buffer between inputs.
const EFFECTS_IDLE_CAPACITY: usize = 16;

/// A node with everything that it needs to handle an input.
pub(super) struct Driver {
    /// The rules shared with other tasks, and a copy that can be read without locking.
    pub(super) rules: (LiveRules, Arc<Rules>),
    node: Node,
    executor: Executor,
    queues: Queues,
    clock: Clock,
    /// Gives the node's time to all other tasks.
    pub(super) correction: &'static Correction,
    fx: Vec<Effect>,
    alarm: Timer,
    lateness: Lateness,
    /// The node's task. `None` before it starts and after it ends, when no other task may feed the node.
    task: Option<Waker>,
    end: Option<Result<StopReason, StopError>>,
}

/// Gives an input to a node: at once if it is short, nothing waits in `queue` and the node is idle, or else through `queue`.
pub(super) async fn submit(
    driver: &Weak<Mutex<Driver>>,
    queue: &mpsc::Sender<Input>,
    input: Input,
) -> Result<(), AskError> {
    // Make a continuously producing task yield occasionally.
    tokio::task::coop::consume_budget().await;
    if is_short(&input)
        && queue.capacity() == queue.max_capacity()
        && let Some(driver) = driver.upgrade()
        && let Some(mut driver) = driver.try_lock()
        && driver.task.is_some()
        && driver.end.is_none()
    {
        guard::off(|| driver.take_from_another_task(input));
        return Ok(());
    }
    Box::pin(queue.send(input)).await.map_err(|_| AskError::Stopped)
}

fn is_short(input: &Input) -> bool {
    match input {
        Input::Event(Event::Received { message, .. }) => match &**message {
            Message::Gossip(GossipMessage::SensorUpdate(update)) => update.entries.len() <= SHORT_MAX,
            other => matches!(other, Message::Session(SessionMessage::Keepalive(_))),
        },
        Input::Ask { command: Command::Put { readings, .. }, .. } => readings.len() <= SHORT_MAX,
        _ => false,
    }
}

/// The node's task: feeds it until it stops.
pub(super) async fn drive(driver: Arc<Mutex<Driver>>) -> Result<StopReason, StopError> {
    let lock = || driver.lock();
    let clock = lock().clock;
    lock().handle(Event::Wake);
    let end = loop {
        match poll_fn(|cx| lock().poll(cx)).await {
            Some(end) => break end,
            // Yield to the producers.
            None => tokio::task::yield_now().await,
        }
    };

    if let Err(StopError::Storage(error)) = &end {
        // The node must stop (C11). It announces the reason, which needs no disk. Messages that wait for a write are
        // never sent, since no more writes complete.
        lock().handle(Event::Problems { problems: vec![Problem::stopped(error)] });
        lock().handle(Event::StoreFailed);
        let until = clock.now().mono + DRAIN_TIME;
        while lock().end.is_none() && clock.now().mono < until {
            let due = lock().node.deadline().min(until);
            tokio::time::sleep_until(instant(due).into()).await;
            lock().handle(Event::Wake);
        }
        // Readings may have been confirmed from memory meanwhile.
        lock().handle(Event::StoreFailed);
    }
    end
}

impl Driver {
    pub(super) fn new(node: Node, executor: Executor, queues: Queues, clock: Clock) -> Self {
        let correction = Correction::leak();
        let now = clock.now();
        correction.set(now, node.believed(now).wall, node.is_time_estimated());
        Self {
            correction,
            rules: (LiveRules::new(node.fusion_rules().clone()), node.fusion_rules().clone()),
            node,
            executor,
            queues,
            clock,
            fx: Vec::new(),
            alarm: Timer::new(),
            lateness: Lateness::default(),
            task: None,
            end: None,
        }
    }

    /// Handles queued inputs and due timers. Returns the node's exit, or `None` if it has more to do after yielding.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<StopReason, StopError>>> {
        self.task.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
        if let Some(due) = self.alarm.take_fired()
            && let Some(by) = self.lateness.note(self.clock.now().mono.since(due))
        {
            self.handle(Event::Behind { by });
        }

        let mut has_turn = true;
        while self.end.is_none() {
            let deadline = self.node.deadline();
            if deadline <= self.clock.now().mono {
                self.handle(Event::Wake);
            } else if let Some(input) = self.queues.take(cx) {
                self.take(input);
            } else if self.executor.has_more() {
                if !std::mem::take(&mut has_turn) {
                    return Poll::Ready(None);
                }
                self.handle(Event::Wake);
            } else if self.alarm.poll(cx, deadline).is_pending() {
                self.shrink_buffers();
                return Poll::Pending;
            }
        }

        self.task = None;
        Poll::Ready(self.end.take())
    }

    /// Shrinks buffers after large inputs.
    fn shrink_buffers(&mut self) {
        if self.fx.capacity() > EFFECTS_IDLE_CAPACITY {
            self.fx = Vec::new();
        }
        self.executor.shrink_buffers();
    }

    /// Handles an input, and wakes the node's task if there is work before its timer fires.
    fn take_from_another_task(&mut self, input: Input) {
        self.take(input);
        let has_work = self.end.is_some() || self.executor.has_more() || self.node.deadline() < self.alarm.at;
        if has_work && let Some(task) = &self.task {
            task.wake_by_ref();
        }
    }

    fn take(&mut self, input: Input) {
        let executor = &mut self.executor;

        let event = match input {
            Input::Event(event) => executor.on_event(event),
            Input::LinkUp { handle, dialed, key } => executor.on_link_up(handle, dialed, key),
            Input::Stored(Ok((seq, took))) => {
                executor.metrics().observe_fsync(took);
                Event::Persisted { seq }
            }
            Input::Stored(Err(error)) => return self.end = Some(Err(error.into())),
            Input::Ask { command, answer } => Event::Asked { request: executor.on_ask(answer), command },
            Input::Inspect(inspect) => return inspect(&self.node, self.node.believed(self.clock.now())),
            Input::Links(answer) => {
                let named = executor
                    .links
                    .values()
                    .filter_map(|link| Some((self.node.peer_on(link.id)?.clone(), link.clone())));
                return drop(answer.send(named.collect()));
            }
            Input::Monitor(answer) => return drop(answer.send(executor.monitors.subscribe())),
            Input::Subscribe(subscriber) => return executor.subscribers.push(subscriber),
            Input::Notice(notice) => return executor.log(&notice),
            Input::RollupNeeded => return self.node.request_rollup(),
            Input::ClockSynchronized => {
                self.node.on_clock_synchronized();
                Event::Wake
            }
            Input::Stop => return self.end = Some(Ok(StopReason::Left)),
        };

        self.handle(event);
    }

    /// Handles an event, and the events that its effects produce immediately.
    fn handle(&mut self, event: Event) {
        self.step(event, self.clock.now());
        if self.executor.has_more() {
            let now = self.clock.now();
            for event in self.executor.take_at_once() {
                self.step(event, now);
            }
        }
    }

    fn step(&mut self, event: Event, now: Now) {
        if self.end.is_some() {
            return;
        }

        self.node.handle(event, now, &mut self.fx);
        let used = self.node.believed(now).wall;
        self.correction.set(now, used, self.node.is_time_estimated());
        if !Arc::ptr_eq(&self.rules.1, self.node.fusion_rules()) {
            self.rules.1 = self.node.fusion_rules().clone();
            self.rules.0.set(self.rules.1.clone());
        }

        if !self.fx.is_empty() {
            self.end = self.executor.perform(&mut self.fx, used).map(|reason| match reason {
                StopReason::Left => Ok(StopReason::Left),
                StopReason::Clone(why) => Err(StopError::Clone(why)),
            });
        }
    }
}

/// The node's input queues. The first is polled next.
pub(super) struct Queues(pub [mpsc::Receiver<Input>; 2]);

impl Queues {
    /// Takes an input, alternating between the queues. If both are empty, the task is woken by the next input.
    fn take(&mut self, cx: &mut Context<'_>) -> Option<Input> {
        for _ in 0..self.0.len() {
            let next = self.0[0].poll_recv(cx);
            self.0.reverse();
            if let Poll::Ready(Some(input)) = next {
                return Some(input);
            }
        }
        None
    }
}

/// Wakes the node no later than its deadline.
///
/// An early wake-up is harmless, so the timer is not reset when the deadline moves later. Every event moves it a
/// little, and setting a timer costs more than many events do.
struct Timer {
    sleep: Pin<Box<Sleep>>,
    at: Mono,
}

impl Timer {
    fn new() -> Self {
        Self { sleep: Box::pin(tokio::time::sleep_until(instant(Mono::NEVER).into())), at: Mono::NEVER }
    }

    /// The timer's deadline, if it has fired.
    fn take_fired(&mut self) -> Option<Mono> {
        (self.at != Mono::NEVER && self.sleep.is_elapsed()).then(|| std::mem::replace(&mut self.at, Mono::NEVER))
    }

    fn poll(&mut self, cx: &mut Context<'_>, deadline: Mono) -> Poll<()> {
        if deadline < self.at {
            self.at = deadline;
            self.sleep.as_mut().reset(instant(deadline).into());
        }
        if self.at == Mono::NEVER {
            return Poll::Pending;
        }
        self.sleep.as_mut().poll(cx).map(|()| self.at = Mono::NEVER)
    }
}
