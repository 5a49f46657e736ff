//! The outcome of the last dial to each address, for diagnosing connectivity.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use tracing::info;

use sensorctl_core::system::Addr;

/// Maximum addresses with a recorded failure.
const KEPT_MAX: usize = 64;

/// Addresses that could not be reached, each with the reason.
#[derive(Default)]
pub struct Dials(Mutex<BTreeMap<Addr, String>>);

impl Dials {
    /// Records a dial. A failure is logged only if it is new or has changed.
    pub(super) fn note(&self, addr: &Addr, outcome: Result<(), String>) {
        let mut failed = self.failed();
        let Err(why) = outcome else {
            failed.remove(addr);
            return;
        };

        let is_repeated = failed.get(addr) == Some(&why);
        let has_room = failed.len() < KEPT_MAX || failed.contains_key(addr);
        if is_repeated || !has_room {
            return;
        }
        info!(%addr, why, "no connection");
        failed.insert(addr.clone(), why);
    }

    /// Why this address could not be reached the last time; `None` if it could.
    pub fn why(&self, addr: &Addr) -> Option<String> {
        self.failed().get(addr).cloned()
    }

    fn failed(&self) -> MutexGuard<'_, BTreeMap<Addr, String>> {
        self.0.lock().expect("the lock is not poisoned")
    }
}
