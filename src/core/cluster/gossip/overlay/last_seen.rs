//! Addresses at which members were last seen. They are kept on disk, for a node that comes back when no bootstrap
//! address answers (O10).
//!
//! Decides which addresses are kept and when they are written. The overlay decides which ones it dials.
//!
//! Invariants: at most [`ADDRS_MAX`] addresses. A list that has not changed is not written.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::data::system::Addr;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Mono;

/// Number of members whose addresses are kept.
pub(super) const ADDRS_MAX: usize = 32;
/// Changes are collected for this long and written together, since a new node learns of many others at once.
const WRITE_DELAY: Duration = Duration::from_secs(1);

/// Some of the members and their addresses.
#[derive(Debug)]
pub(super) struct LastSeen {
    addrs: BTreeMap<NodeId, Addr>,
    changed: bool,
    write_due: Mono,
}

impl LastSeen {
    /// Starts with the addresses from disk.
    pub(super) fn recover(addrs: BTreeMap<NodeId, Addr>) -> Self {
        Self { addrs, changed: false, write_due: Mono::NEVER }
    }

    /// True if there is something to write.
    pub(super) fn is_changed(&self) -> bool {
        self.changed
    }

    /// A member was seen. It is kept if there is room, or if `gives_way` names one that it may replace.
    pub(super) fn note(&mut self, node: &NodeId, addr: &Addr, gives_way: impl Fn(&NodeId) -> bool) {
        if self.addrs.contains_key(node) {
            return self.on_moved(node, addr);
        }
        if self.addrs.len() >= ADDRS_MAX {
            let Some(gone) = self.addrs.keys().find(|existing| gives_way(existing)).cloned() else { return };
            self.addrs.remove(&gone);
        }
        self.addrs.insert(node.clone(), addr.clone());
        debug_assert!(self.addrs.len() <= ADDRS_MAX);
        self.changed = true;
    }

    /// A member has another address.
    pub(crate) fn on_moved(&mut self, node: &NodeId, addr: &Addr) {
        if let Some(existing) = self.addrs.get_mut(node)
            && existing != addr
        {
            *existing = addr.clone();
            self.changed = true;
        }
    }

    /// A member was forgotten.
    pub(super) fn on_forgotten(&mut self, node: &NodeId) {
        self.changed |= self.addrs.remove(node).is_some();
    }

    /// Takes the list if it is to be written now. Otherwise returns when to ask again.
    pub(crate) fn take_due(&mut self, now: Mono) -> Result<BTreeMap<NodeId, Addr>, Mono> {
        if !self.changed {
            return Err(Mono::NEVER);
        }
        if self.write_due == Mono::NEVER {
            self.write_due = now + WRITE_DELAY;
        }
        if self.write_due > now {
            return Err(self.write_due);
        }
        self.changed = false;
        self.write_due = Mono::NEVER;
        Ok(self.addrs.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(n: usize) -> NodeId {
        NodeId::new(&format!("n{n:02}")).unwrap()
    }

    fn noted(n: usize) -> LastSeen {
        let mut seen = LastSeen::recover(BTreeMap::new());
        (0..n).for_each(|n| seen.note(&name(n), &"a:1".into(), |_| false));
        seen
    }

    fn written(seen: &mut LastSeen, at: u64) -> Option<BTreeMap<NodeId, Addr>> {
        seen.take_due(Mono::from_micros(at * 1_000_000)).ok()
    }

    #[test]
    fn addresses_are_written_once_per_change() {
        let mut seen = noted(3);
        assert_eq!(written(&mut seen, 10), None, "others may follow at once");
        assert_eq!(written(&mut seen, 11).map(|all| all.len()), Some(3));
        seen.note(&name(1), &"a:1".into(), |_| true);
        seen.on_forgotten(&name(7));
        assert_eq!(seen.take_due(Mono::from_micros(u64::MAX / 2)), Err(Mono::NEVER));
        seen.note(&name(1), &"b:1".into(), |_| false);
        seen.on_forgotten(&name(0));
        assert_eq!(written(&mut seen, 20), None);
        let kept = BTreeMap::from([(name(1), "b:1".into()), (name(2), "a:1".into())]);
        assert_eq!(written(&mut seen, 21), Some(kept));
    }

    #[test]
    fn addresses_are_bounded_by_eviction() {
        let mut seen = noted(ADDRS_MAX + 5);
        assert_eq!(seen.addrs.len(), ADDRS_MAX);
        seen.note(&name(90), &"a:1".into(), |kept| *kept == name(4));
        assert_eq!(seen.addrs.len(), ADDRS_MAX);
        assert!(seen.addrs.contains_key(&name(90)) && !seen.addrs.contains_key(&name(4)));
    }

    #[test]
    fn forgetting_an_address_is_a_change_and_keeps_other_changes() {
        let mut seen = noted(2);
        seen.on_forgotten(&name(7));
        assert!(seen.is_changed());
        assert_eq!(written(&mut seen, 10), None);
        assert_eq!(written(&mut seen, 11).map(|all| all.len()), Some(2));
        assert!(!seen.is_changed());
        seen.on_forgotten(&name(0));
        assert!(seen.is_changed());
    }
}
