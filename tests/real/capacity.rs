//! Limits the gateways that tests run at once. With too little processor time they lose their leaders.

use std::cell::Cell;
use std::sync::{Condvar, Mutex};

const GATEWAYS_PER_CORE: usize = 8;

static RUNNING: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();
/// Held while waiting, so that small clusters do not overtake a large one.
static QUEUE: Mutex<()> = Mutex::new(());

thread_local! {
    static HELD: Cell<usize> = const { Cell::new(0) };
}

/// The right to run a number of gateways, until it is dropped.
pub(crate) struct Permit(usize);

impl Permit {
    /// Waits until there is room. A test that has a permit already does not wait, since that could deadlock.
    pub(crate) fn acquire(gateways: usize) -> Self {
        let capacity = GATEWAYS_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from);
        let queued = (HELD.replace(HELD.get() + gateways) == 0).then(|| QUEUE.lock().unwrap());
        let is_full = |running: &mut usize| queued.is_some() && *running > 0 && *running + gateways > capacity;
        *RELEASED.wait_while(RUNNING.lock().unwrap(), is_full).unwrap() += gateways;
        Self(gateways)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        HELD.set(HELD.get().saturating_sub(self.0));
        *RUNNING.lock().unwrap() -= self.0;
        RELEASED.notify_all();
    }
}
