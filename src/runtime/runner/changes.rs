//! Tells watchers which entries have changed. Each has a queue of its own, and is woken only for what it wants.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll, Waker};

use sensorctl_core::state::entry::{Entry, Key};

/// Changes that a slow watcher may fall behind before it is told that it missed some.
const CHANGES_KEPT: usize = 16 * 1024;
/// An empty queue keeps room for this many.
const ROOM_KEPT: usize = 64;

/// An entry that changed.
pub type Change = Arc<(Key, Entry)>;

/// Number of changes that were dropped, the oldest first, because a watcher was too slow.
#[derive(Debug, PartialEq, Eq)]
pub struct Missed(pub u64);

/// All watchers of a node.
#[derive(Default)]
pub(super) struct Watchers(Mutex<Vec<Weak<Mutex<Queue>>>>);

/// The changes for one watcher.
pub struct Changes(Arc<Mutex<Queue>>);

struct Queue {
    wants: Box<dyn Fn(&Key) -> bool + Send>,
    waiting: VecDeque<Change>,
    missed: u64,
    task: Option<Waker>,
}

impl Watchers {
    /// Adds a watcher, until what is returned is dropped.
    pub fn add(&self, wants: Box<dyn Fn(&Key) -> bool + Send>) -> Changes {
        let queue = Arc::new(Mutex::new(Queue { wants, waiting: VecDeque::new(), missed: 0, task: None }));
        let mut all = lock(&self.0);
        all.retain(|queue| queue.strong_count() > 0);
        all.push(Arc::downgrade(&queue));
        Changes(queue)
    }

    pub fn is_empty(&self) -> bool {
        lock(&self.0).is_empty()
    }

    pub fn publish(&self, changes: &[Change]) {
        lock(&self.0).retain(|queue| queue.upgrade().inspect(|queue| lock(queue).add(changes)).is_some());
    }
}

impl Changes {
    /// The oldest change that waits, if there is one.
    pub fn take(&mut self) -> Option<Result<Change, Missed>> {
        lock(&self.0).take()
    }

    /// The same, and wakes the task once there is one.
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
            if self.waiting.len() == CHANGES_KEPT {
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
            self.waiting.shrink_to(ROOM_KEPT);
        }
        self.waiting.pop_front().map(Ok)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder panics")
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::hlc::Hlc;
    use sensorctl_core::state::entry::{Scope, Value};

    fn change(channel: &str, value: usize) -> Change {
        let key = Key::new("gw-1".parse().unwrap(), channel.parse().unwrap());
        Arc::new((key, Entry { value: Value::of(&value), stamp: Hlc::ZERO, scope: Scope::Global }))
    }

    #[test]
    fn a_flood_costs_its_own_watcher_the_oldest_changes_and_other_watchers_nothing() {
        let watchers = Watchers::default();
        let [mut door, mut flood] =
            ["door", "flood"].map(|name| watchers.add(Box::new(move |key| key.channel.as_str() == name)));
        watchers.publish(&[change("door", 1)]);
        watchers.publish(&(0..CHANGES_KEPT + 3).map(|value| change("flood", value)).collect::<Vec<_>>());
        assert_eq!((door.take(), door.take()), (Some(Ok(change("door", 1))), None));
        assert_eq!((flood.take(), flood.take()), (Some(Err(Missed(3))), Some(Ok(change("flood", 3)))));
        drop((door, flood));
        watchers.publish(&[change("door", 2)]);
        assert!(watchers.is_empty());
    }
}
