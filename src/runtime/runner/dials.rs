//! The outcome of the last dial to each address, for diagnosing connectivity.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::info;

use crate::transport::DialError;
use sensorctl_core::data::system::Addr;

/// Maximum addresses with a recorded failure.
const KEPT_MAX: usize = 64;

/// Addresses that could not be reached, each with the reason and the time of the last dial.
#[derive(Default)]
pub struct Dials(Mutex<BTreeMap<Addr, (DialError, Instant)>>);

impl Dials {
    /// Records a dial. A failure is logged only if it is new or has changed.
    pub(super) fn note(&self, addr: &Addr, outcome: Result<(), DialError>) {
        let mut failed = self.0.lock();
        let earlier = failed.remove(addr);
        let Err(why) = outcome else { return };

        // Sites behind NAT must not take the room that a refusal needs.
        if failed.len() >= KEPT_MAX && matches!(why, DialError::Refused(_)) {
            failed.extract_if(.., |_, (other, _)| matches!(other, DialError::Unreachable(_))).next();
        }
        if failed.len() >= KEPT_MAX {
            return;
        }
        if earlier.is_none_or(|(earlier, _)| earlier != why) {
            info!(%addr, why = why.to_string(), "no connection");
        }
        failed.insert(addr.clone(), (why, Instant::now()));
    }

    /// Why this address could not be reached the last time; `None` if it could.
    pub fn why(&self, addr: &Addr) -> Option<String> {
        self.0.lock().get(addr).map(|(why, _)| why.to_string())
    }

    /// The reason, if the last dial to this address has ended in a refusal, at most `within` ago.
    pub fn refusal(&self, addr: &Addr, within: Duration) -> Option<String> {
        match self.0.lock().get(addr)? {
            (DialError::Refused(why), at) if at.elapsed() <= within => Some(why.clone()),
            _ => None,
        }
    }

    /// The addresses whose last dial has ended in a refusal, each with the reason.
    pub fn refusals(&self) -> Vec<(Addr, String)> {
        let failed = self.0.lock();
        let refused = failed.iter().filter_map(|(addr, (error, _))| match error {
            DialError::Refused(why) => Some((addr.clone(), why.clone())),
            DialError::Unreachable(_) => None,
        });
        refused.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_kept_beside_many_unreachable_sites_until_the_next_dial() {
        let dials = Dials::default();
        for site in 0..2 * KEPT_MAX {
            dials.note(&format!("site-{site}:1").into(), Err(DialError::Unreachable("off".into())));
        }
        let hub = Addr::from("hub:1");
        dials.note(&hub, Err(DialError::Refused("another cluster".into())));
        assert_eq!(dials.refusal(&hub, Duration::MAX).as_deref(), Some("another cluster"));
        assert_eq!(dials.refusals(), [(hub.clone(), "another cluster".to_owned())]);
        assert_eq!(dials.0.lock().len(), KEPT_MAX);

        dials.note(&hub, Err(DialError::Unreachable("off".into())));
        assert_eq!((dials.refusal(&hub, Duration::MAX), dials.why(&hub).as_deref()), (None, Some("off")));
    }
}
