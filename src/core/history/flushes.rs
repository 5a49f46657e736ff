//! Flushes of the own tail for writes at the level `history`: who waits for one, and how many there may be.
//!
//! One flush runs at a time, and all writes that come meanwhile share the next. A write of past readings waits for its
//! flush, since its sender deletes them. Live writes have a budget, since each flush wears a flash card. Levels that need
//! the store or replicas are left to [`writers`](super::writers).
//!
//! Invariant: a write is answered with [`Ack::History`] only after the disk has confirmed all its segments.

use std::time::Duration;

use crate::history::writers::WAIT_MAX;
use crate::history::{Fact, History};
use crate::interface::cx::Cx;
use crate::interface::event::Ack;
use crate::interface::keeping::TailPosition;
use sensorctl_values::id::RequestId;
use sensorctl_values::time::Mono;

/// The budget of live writes gains one flush in this time. A write that is answered from memory is flushed within this
/// time.
pub const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
/// The longest that a live write waits for a flush.
pub const LIVE_WAIT_MAX: Duration = Duration::from_millis(500);
/// The budget holds at most this many flushes.
const SAVED_FLUSHES_MAX: u32 = 60;
/// A flush that has not ended after this time counts as hung.
const HUNG_AFTER: Duration = Duration::from_secs(5);

/// How a write waits for its flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlushWait {
    /// The write waits if the budget allows a flush, and for at most [`LIVE_WAIT_MAX`].
    Live,
    /// The write waits unless the disk fails or hangs. This is for writes from a broker, which sends no live message
    /// while too many others are unacknowledged.
    WhileDiskWorks,
    /// The write always waits. If the flush fails, so does the write.
    Always,
}

#[derive(Debug)]
pub(super) struct Flushes {
    waiting: Vec<Waiter>,
    running: Option<Flush>,
    /// Whether another flush begins as soon as none is running.
    is_wanted: bool,
    /// Whether the last flush took longer than a live write waits.
    is_slow: bool,
    budget: Budget,
    /// When the writes that were answered from memory are flushed.
    follow_up_due: Mono,
    /// The earliest time at which a waiter may time out.
    timeout_due: Mono,
}

#[derive(Debug)]
struct Waiter {
    request: RequestId,
    wait: FlushWait,
    /// Position of the write's last segment.
    last: TailPosition,
    began: Mono,
}

#[derive(Clone, Copy, Debug)]
struct Flush {
    seq: u64,
    began: Mono,
}

/// A token bucket of flushes. Its level is a duration, in which each [`FLUSH_INTERVAL`] stands for one flush.
#[derive(Debug)]
struct Budget {
    saved: Duration,
    counted_at: Mono,
}

impl Flushes {
    pub(super) fn deadline(&self) -> Mono {
        self.follow_up_due.min(self.timeout_due)
    }

    fn has_run_for(&self, now: Mono, time: Duration) -> bool {
        self.running.is_some_and(|flush| flush.began + time <= now)
    }

    fn schedule_timeout(&mut self) {
        let timeouts = self.waiting.iter().map(|waiter| waiter.timeout(self.running));
        self.timeout_due = timeouts.fold(Mono::NEVER, Mono::min);
    }
}

impl Default for Flushes {
    fn default() -> Self {
        Self {
            waiting: Vec::new(),
            running: None,
            is_wanted: false,
            is_slow: false,
            budget: Budget { saved: FLUSH_INTERVAL * SAVED_FLUSHES_MAX, counted_at: Mono::ZERO },
            follow_up_due: Mono::NEVER,
            timeout_due: Mono::NEVER,
        }
    }
}

impl Waiter {
    fn timeout(&self, running: Option<Flush>) -> Mono {
        match self.wait {
            FlushWait::Live => self.began + LIVE_WAIT_MAX,
            FlushWait::WhileDiskWorks => running.map_or(self.began, |flush| flush.began) + HUNG_AFTER,
            FlushWait::Always => self.began + WAIT_MAX,
        }
    }

    /// The answer to a write whose flush has failed or timed out for the reason `why`.
    fn answer_without_flush(&self, why: &str) -> Fact {
        let outcome = match self.wait {
            FlushWait::Live | FlushWait::WhileDiskWorks => Ok(Ack::Memory),
            FlushWait::Always => Err(why.to_owned()),
        };
        Fact::Flushed { request: self.request, outcome }
    }
}

impl Budget {
    /// Takes one flush. Returns false if none is left.
    fn spend(&mut self, now: Mono) -> bool {
        self.saved = (self.saved + now.since(self.counted_at)).min(FLUSH_INTERVAL * SAVED_FLUSHES_MAX);
        self.counted_at = now;

        let Some(rest) = self.saved.checked_sub(FLUSH_INTERVAL) else { return false };
        self.saved = rest;
        true
    }
}

impl History {
    /// True while the last write has failed, or a flush hangs.
    pub fn is_disk_failing(&self, now: Mono) -> bool {
        self.disk_error().is_some() || self.flushes.has_run_for(now, HUNG_AFTER)
    }

    /// For how long the present flush has run.
    pub(crate) fn flush_wait(&self, now: Mono) -> Duration {
        self.flushes.running.map_or(Duration::ZERO, |flush| now.since(flush.began))
    }

    /// Reports by [`Fact::Flushed`] when all samples taken so far are on disk, or when `wait` allows no further
    /// waiting.
    pub(crate) fn await_flush(&mut self, cx: &mut Cx<'_>, request: RequestId, wait: FlushWait) {
        let now = cx.now.mono;
        let last = self.newest_sample_position();
        if last <= self.storing.durable {
            return self.facts.push(Fact::Flushed { request, outcome: Ok(Ack::History) });
        }

        let is_under_way = self.flushes.running.is_some() && last <= self.storing.requested;
        let may_wait = match wait {
            FlushWait::Live => self.admit_live_write(now, is_under_way),
            FlushWait::WhileDiskWorks => !self.is_disk_failing(now),
            FlushWait::Always => true,
        };
        if !may_wait {
            self.flushes.follow_up_due = self.flushes.follow_up_due.min(now + FLUSH_INTERVAL);
            return self.facts.push(Fact::Flushed { request, outcome: Ok(Ack::Memory) });
        }

        let waiter = Waiter { request, wait, last, began: now };
        self.flushes.timeout_due = self.flushes.timeout_due.min(waiter.timeout(self.flushes.running));
        self.flushes.waiting.push(waiter);
        self.flushes.is_wanted |= !is_under_way;
        self.begin_wanted_flush(cx);
    }

    /// Decides whether a live write waits for a flush. Only the first write that asks for a flush is charged to the
    /// budget.
    fn admit_live_write(&mut self, now: Mono, is_under_way: bool) -> bool {
        let is_slow = self.flushes.is_slow || self.flushes.has_run_for(now, LIVE_WAIT_MAX);
        if is_slow || self.disk_error().is_some() {
            return false;
        }

        is_under_way || self.flushes.is_wanted || self.flushes.budget.spend(now)
    }

    fn begin_wanted_flush(&mut self, cx: &mut Cx<'_>) {
        if !self.flushes.is_wanted || self.flushes.running.is_some() || !self.has_begun {
            return;
        }

        self.flushes.is_wanted = false;
        self.flushes.follow_up_due = Mono::NEVER;
        if self.newest_sample_position() > self.storing.durable {
            let seq = self.store_own_tail(cx, None);
            self.flushes.running = Some(Flush { seq, began: cx.now.mono });
            self.flushes.schedule_timeout();
        }
    }

    /// Answers the writes that have waited long enough, and flushes those that were answered from memory.
    pub(super) fn tick_flushes(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        let flushes = &mut self.flushes;
        if flushes.timeout_due <= now {
            let running = flushes.running;
            let overdue = flushes.waiting.extract_if(.., |waiter| waiter.timeout(running) <= now);
            self.facts.extend(overdue.map(|waiter| waiter.answer_without_flush("the disk does not answer")));
            flushes.schedule_timeout();
        }

        if flushes.follow_up_due <= now {
            flushes.follow_up_due = Mono::NEVER;
            // A second has passed without a flush, so the budget has one.
            flushes.is_wanted = flushes.is_wanted || flushes.budget.spend(now);
            self.begin_wanted_flush(cx);
        }
    }

    /// Answers the waiters whose segments are on disk, now that the disk writes up to `seq` are durable.
    pub(super) fn on_flushed(&mut self, cx: &mut Cx<'_>, seq: u64) {
        if let Some(flush) = self.flushes.running.take_if(|flush| flush.seq <= seq) {
            self.flushes.is_slow = cx.now.mono.since(flush.began) > LIVE_WAIT_MAX;
        }

        let durable = self.storing.durable;
        let flushed = self.flushes.waiting.extract_if(.., |waiter| waiter.last <= durable);
        self.facts.extend(flushed.map(|waiter| Fact::Flushed { request: waiter.request, outcome: Ok(Ack::History) }));

        self.begin_wanted_flush(cx);
        self.flushes.schedule_timeout();
    }

    /// Answers all waiters after a disk write has failed, since no disk write requested so far counts as durable.
    pub(super) fn on_flush_failed(&mut self, now: Mono, why: &str) {
        let flushes = &mut self.flushes;
        self.facts.extend(flushes.waiting.drain(..).map(|waiter| waiter.answer_without_flush(why)));
        flushes.running = None;
        flushes.timeout_due = Mono::NEVER;
        if std::mem::take(&mut flushes.is_wanted) {
            flushes.follow_up_due = flushes.follow_up_due.min(now + FLUSH_INTERVAL);
        }
    }
}
