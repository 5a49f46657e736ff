//! The lease by which the removals of a region take turns. A command holds it at a majority of some gateways.

use std::time::Duration;

use parking_lot::Mutex;

use sensorctl_values::time::Mono;

/// A turn that is not renewed ends after this time.
pub const EXPIRES_AFTER: Duration = Duration::from_secs(6);

/// The command that has the turn at this gateway, and until when.
#[derive(Debug, Default)]
pub(crate) struct RemovalTurn(Mutex<Option<(String, Mono)>>);

impl RemovalTurn {
    /// Takes or renews the turn. Returns false if another command has it.
    pub(crate) fn take(&self, id: &str, now: Mono) -> bool {
        let mut turn = self.0.lock();
        let is_free = turn.as_ref().is_none_or(|(holder, until)| holder == id || *until <= now);
        if is_free {
            *turn = Some((id.to_owned(), now + EXPIRES_AFTER));
        }
        is_free
    }

    pub(crate) fn end(&self, id: &str) {
        self.0.lock().take_if(|(holder, _)| holder == id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_lasts_while_it_is_renewed_and_until_its_holder_ends_it() {
        let at = |seconds| Mono::ZERO + Duration::from_secs(seconds);
        let turn = RemovalTurn::default();
        assert!(turn.take("a", at(0)) && turn.take("a", at(5)));
        turn.end("b");
        assert!(!turn.take("b", at(10)));

        assert!(turn.take("b", at(11)), "the first command has died");
        turn.end("b");
        assert!(turn.take("c", at(11)));
    }
}
