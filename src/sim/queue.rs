//! The queue of future events, and with it virtual time. Events due at the same time come in the order in which they
//! were added.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use crate::fault::Fault;
use sensorctl_core::data::alarm::notification::Notification;
use sensorctl_core::data::system::Addr;
use sensorctl_core::interface::event::Command;
use sensorctl_core::interface::message::content::Content;
use sensorctl_core::interface::message::{Message, QueryMessage};
use sensorctl_core::interface::work::Done;
use sensorctl_values::id::{ChainId, Hash, PersistSeq};
use sensorctl_values::time::Wall;

/// An event of the simulation. Members (the simulated gateways) and connections are given by their numbers.
/// `incarnation` is the number of the process that the event is for: if another process runs by then, the event is
/// dropped.
#[derive(Debug)]
pub(crate) enum SimEvent {
    /// The processor has reached a queued event.
    Served(Box<SimEvent>),
    /// The machine of a removed gateway is reinstalled.
    SetUp {
        member: usize,
    },
    /// The process of a gateway starts.
    Start {
        member: usize,
    },
    /// A gateway has reached the time at which it asked to be woken.
    Wake {
        member: usize,
        incarnation: u32,
        at: u64,
    },
    /// The first message in flight in one direction of a connection arrives.
    Deliver {
        conn: usize,
        side: usize,
    },
    /// More bytes of a long message arrive in one direction of a connection.
    Progress {
        conn: usize,
        side: usize,
    },
    /// An out-of-order message arrives.
    Stray {
        conn: usize,
        side: usize,
        message: Box<Message>,
    },
    /// A connection is open for the side that dialed.
    Connect {
        from: usize,
        incarnation: u32,
        to: usize,
    },
    /// A connection could not be opened.
    DialFailed {
        member: usize,
        incarnation: u32,
        addr: Addr,
        refused: bool,
    },
    /// The other side accepts the connection.
    Accept {
        conn: usize,
    },
    /// One side learns that its connection is closed.
    Down {
        conn: usize,
        side: usize,
    },
    /// One side may send more.
    Ready {
        conn: usize,
        side: usize,
    },
    /// One side gives its connection up, if nothing was delivered since `moved` messages.
    TcpTimeout {
        conn: usize,
        side: usize,
        moved: u64,
    },
    /// A disk has finished a write.
    Disk {
        member: usize,
        incarnation: u32,
    },
    /// A gateway that was paused learns that a write is durable.
    Persisted {
        member: usize,
        incarnation: u32,
        seq: PersistSeq,
    },
    /// A disk has finished a read.
    Loaded {
        member: usize,
        incarnation: u32,
        content: Content,
        hash: Hash,
    },
    /// A history write is durable.
    Kept {
        member: usize,
        incarnation: u32,
        seq: u64,
    },
    /// A gateway sends its pending output.
    Output {
        member: usize,
        incarnation: u32,
    },
    /// A disk has read a block.
    BlockRead {
        member: usize,
        incarnation: u32,
        chain: ChainId,
        number: u64,
    },
    SumUp {
        member: usize,
        incarnation: u32,
        now: Wall,
    },
    /// Work that a gateway has asked for is done.
    Computed {
        member: usize,
        incarnation: u32,
        done: Box<Done>,
    },
    /// A gateway sends an alarm notification.
    Notify {
        member: usize,
        incarnation: u32,
        notification: Box<Notification>,
    },
    /// The gateway learns that the notification was sent.
    Notified {
        member: usize,
        incarnation: u32,
        notification: Box<Notification>,
    },
    /// A gateway leaves to restart.
    Leave {
        member: usize,
        incarnation: u32,
    },
    /// The sensors of a gateway report readings.
    Sense {
        member: usize,
    },
    /// A gateway's driver asks another gateway, or answers one.
    Query {
        member: usize,
        message: Box<QueryMessage>,
    },
    /// A client writes on a random gateway.
    Put,
    /// A client reads from a gateway; `None` for a random one.
    Read {
        at: Option<usize>,
    },
    /// An operator moves a leadership to a random gateway.
    MoveLeader,
    /// An operator gives a command to a gateway; `None` for a random one.
    Operate {
        at: Option<usize>,
        command: Command,
    },
    /// A fault strikes.
    Fault(Fault),
    /// A lasting fault ends.
    Undo {
        episode: usize,
    },
    /// The run checks whether its present phase has reached its goal.
    Look,
}

/// An event with its time, and its number among all that were added.
#[derive(Debug)]
struct Item<E> {
    at: u64,
    order: u64,
    event: E,
}

impl<E> PartialEq for Item<E> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl<E> Eq for Item<E> {}

impl<E> PartialOrd for Item<E> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<E> Ord for Item<E> {
    /// The earliest item is the greatest, since a heap returns the greatest first.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.order).cmp(&(self.at, self.order))
    }
}

/// Future events, and the present virtual time in microseconds.
#[derive(Debug)]
pub(crate) struct Queue<E = SimEvent> {
    heap: BinaryHeap<Item<E>>,
    order: u64,
    now: u64,
}

impl<E> Default for Queue<E> {
    fn default() -> Self {
        Self { heap: BinaryHeap::new(), order: 0, now: 0 }
    }
}

impl<E> Queue<E> {
    /// Virtual time in microseconds since the run began.
    pub(crate) fn now(&self) -> u64 {
        self.now
    }

    /// Adds an event at a time, or now if that time has passed.
    pub(crate) fn at(&mut self, at: u64, event: E) {
        self.order += 1;
        self.heap.push(Item { at: at.max(self.now), order: self.order, event });
    }

    /// Adds an event after a delay in microseconds.
    pub(crate) fn after(&mut self, delay: u64, event: E) {
        self.at(self.now + delay, event);
    }

    /// Moves time to the next event and returns that.
    pub(crate) fn pop(&mut self) -> Option<E> {
        let item = self.heap.pop()?;
        self.now = item.at;
        Some(item.event)
    }

    /// Like [`Self::pop`], for events up to and including a time. Without one, moves time there and returns `None`.
    pub(crate) fn pop_until(&mut self, until: u64) -> Option<E> {
        if self.heap.peek().is_some_and(|item| item.at <= until) {
            return self.pop();
        }
        self.now = self.now.max(until);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_ordered_by_time_then_by_insertion() {
        let mut queue = Queue::default();
        queue.at(20, SimEvent::Put);
        queue.at(10, SimEvent::Look);
        queue.at(10, SimEvent::Read { at: None });
        assert!(matches!(queue.pop(), Some(SimEvent::Look)));
        assert!(matches!(queue.pop(), Some(SimEvent::Read { .. })));
        assert_eq!(queue.now(), 10);
        assert!(matches!(queue.pop(), Some(SimEvent::Put)));
        assert!(queue.pop().is_none());
        queue.at(5, SimEvent::Put);
        queue.pop();
        assert_eq!(queue.now(), 20, "time never runs back");
        queue.at(40, SimEvent::Put);
        assert!(queue.pop_until(39).is_none());
        assert_eq!(queue.now(), 39, "nothing happened meanwhile");
        assert!(queue.pop_until(40).is_some());
    }
}
