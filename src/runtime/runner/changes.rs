//! Notifies watchers of changed entries. Each has its own queue and is woken only for matching keys.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use parking_lot::{Mutex, MutexGuard};

use sensorctl_core::data::state::entry::{Entry, Key};
use std::sync::atomic::{AtomicUsize, Ordering};

/// How many changes a slow watcher may lag before it is notified of a gap.
const QUEUED_MAX: usize = 16 * 1024;
/// Bytes that the queues of all watchers may take together. Beyond it the longest queues lose their older half.
const BYTES_MAX: usize = 32 * 1024 * 1024;
/// Recount the queues whenever they may have grown by this much.
const COUNT_AFTER_BYTES: usize = 16 * 1024 * 1024;
/// Overhead of a change besides its value.
const CHANGE_BYTES: usize = 128;
/// Capacity that an empty queue retains.
const IDLE_CAPACITY: usize = 64;

/// An entry that changed.
pub type Change = Arc<(Key, Entry)>;

/// Number of changes that were dropped, the oldest first, because a watcher was too slow.
#[derive(Debug, PartialEq, Eq)]
pub struct Missed(pub u64);

/// All watchers of a node.
#[derive(Default)]
pub(super) struct Watchers {
    queues: Mutex<Vec<Weak<Mutex<Queue>>>>,
    /// Upper bound on the bytes added to the queues since the last count.
    added: AtomicUsize,
}

/// The changes for one watcher.
pub struct Changes(Arc<Mutex<Queue>>);

struct Queue {
    wants: Box<dyn Fn(&Key) -> bool + Send>,
    waiting: VecDeque<Change>,
    missed: u64,
    task: Option<Waker>,
}

impl Watchers {
    /// Registers a watcher until the returned handle is dropped.
    pub(super) fn add(&self, wants: Box<dyn Fn(&Key) -> bool + Send>) -> Changes {
        let queue = Arc::new(Mutex::new(Queue { wants, waiting: VecDeque::new(), missed: 0, task: None }));
        let mut all = lock(&self.queues);
        all.retain(|queue| queue.strong_count() > 0);
        all.push(Arc::downgrade(&queue));
        Changes(queue)
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.queues).is_empty()
    }

    pub(super) fn publish(&self, changes: &[Change]) {
        let mut queues = lock(&self.queues);
        queues.retain(|queue| queue.upgrade().inspect(|queue| lock(queue).add(changes)).is_some());
        let added: usize = changes.iter().map(|change| bytes_of(change) + queues.len() * size_of::<Change>()).sum();
        if self.added.fetch_add(added, Ordering::Relaxed) + added >= COUNT_AFTER_BYTES {
            self.added.store(0, Ordering::Relaxed);
            trim(&queues.iter().filter_map(Weak::upgrade).collect::<Vec<_>>());
        }
    }
}

fn bytes_of(change: &Change) -> usize {
    CHANGE_BYTES + change.1.value.as_str().len()
}

/// Memory used by these queues. A shared change counts once.
fn bytes_in(queues: &[Arc<Mutex<Queue>>]) -> usize {
    let share = |change: &Change| size_of::<Change>() + bytes_of(change) / Arc::strong_count(change);
    queues.iter().map(|queue| lock(queue).waiting.iter().map(share).sum::<usize>()).sum()
}

/// Shortens the longest queues until all fit [`BYTES_MAX`].
fn trim(queues: &[Arc<Mutex<Queue>>]) {
    while bytes_in(queues) > BYTES_MAX {
        let retained = queues.iter().map(|queue| lock(queue).waiting.len()).max().unwrap_or(0) / 2;
        for mut queue in queues.iter().map(|queue| lock(queue)) {
            let dropped = queue.waiting.len().saturating_sub(retained);
            queue.missed += dropped as u64;
            queue.waiting.drain(..dropped);
            queue.waiting.shrink_to(retained);
        }
    }
}

impl Changes {
    /// The oldest change that waits, if there is one.
    pub fn take(&mut self) -> Option<Result<Change, Missed>> {
        lock(&self.0).take()
    }

    /// The number of changes that wait.
    pub fn waiting(&self) -> usize {
        lock(&self.0).waiting.len()
    }

    /// Takes the oldest change, or wakes the task once there is one.
    pub fn poll(&mut self, cx: &Context<'_>) -> Poll<Result<Change, Missed>> {
        let mut queue = lock(&self.0);
        let Some(next) = queue.take() else {
            queue.task = Some(cx.waker().clone());
            return Poll::Pending;
        };
        Poll::Ready(next)
    }
}

impl Queue {
    fn add(&mut self, changes: &[Change]) {
        for change in changes.iter().filter(|change| (self.wants)(&change.0)) {
            if self.waiting.len() == QUEUED_MAX {
                self.waiting.pop_front();
                self.missed += 1;
            }
            self.waiting.push_back(change.clone());
        }
        if let Some(task) = self.task.take_if(|_| !self.waiting.is_empty()) {
            task.wake();
        }
    }

    fn take(&mut self) -> Option<Result<Change, Missed>> {
        if self.missed > 0 {
            return Some(Err(Missed(std::mem::take(&mut self.missed))));
        }
        if self.waiting.is_empty() {
            self.waiting.shrink_to(IDLE_CAPACITY);
        }
        self.waiting.pop_front().map(Ok)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::data::hlc::Hlc;
    use sensorctl_core::data::state::entry::{Scope, Value};

    fn change(channel: &str, value: usize) -> Change {
        let key = Key::new("gw-1".parse().unwrap(), channel.parse().unwrap());
        Arc::new((key, Entry { value: Value::of(&value), stamp: Hlc::ZERO, scope: Scope::Global }))
    }

    #[test]
    fn stalled_watchers_share_one_budget_and_learn_how_much_they_missed() {
        let watchers = Watchers::default();
        let watch = |name: String| watchers.add(Box::new(move |key| key.channel.as_str() == name));
        let (mut door, mut stuck): (_, Vec<_>) =
            (watch("door".into()), (0..40).map(|n| watch(format!("c{n}"))).collect());
        watchers.publish(&[change("door", 1)]);
        let (value, each) = (Value::of(&"x".repeat(4000)), 1000);
        for n in (0..40).cycle().take(40 * each) {
            let (key, entry) = &*change(&format!("c{n}"), 0);
            watchers.publish(&[Arc::new((key.clone(), Entry { value: value.clone(), ..entry.clone() }))]);
        }
        let queues: Vec<_> = stuck.iter().map(|changes| changes.0.clone()).collect();
        assert!(bytes_in(&queues) <= BYTES_MAX + COUNT_AFTER_BYTES);
        let Some(Err(Missed(missed))) = stuck[0].take() else { panic!("nothing was dropped") };
        assert_eq!(missed as usize + std::iter::from_fn(|| stuck[0].take()).count(), each);
        assert_eq!(door.take(), Some(Ok(change("door", 1))));
    }

    #[test]
    fn a_flood_costs_its_own_watcher_the_oldest_changes_and_other_watchers_nothing() {
        let watchers = Watchers::default();
        let [mut door, mut flood] =
            ["door", "flood"].map(|name| watchers.add(Box::new(move |key| key.channel.as_str() == name)));
        watchers.publish(&[change("door", 1)]);
        watchers.publish(&(0..QUEUED_MAX + 3).map(|value| change("flood", value)).collect::<Vec<_>>());
        assert_eq!((door.take(), door.take()), (Some(Ok(change("door", 1))), None));
        assert_eq!((flood.take(), flood.take()), (Some(Err(Missed(3))), Some(Ok(change("flood", 3)))));
        drop((door, flood));
        watchers.publish(&[change("door", 2)]);
        assert!(watchers.is_empty());
    }
}
