//! C10: a linearizable read never returns an older checkpoint than the newest one committed before the client asked.

use std::collections::BTreeMap;

use crate::oracles::OracleResult;
use sensorctl_core::interface::hard_state::Position;
use sensorctl_values::id::{GroupId, Index};

/// Reads without an answer yet, each with the index that it must reach.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    newest: BTreeMap<GroupId, Index>,
    open: BTreeMap<u64, (GroupId, Option<Index>)>,
}

impl Reads {
    /// A document is committed.
    pub(crate) fn committed(&mut self, group: &GroupId, at: Position) {
        let newest = self.newest.entry(group.clone()).or_insert(at.index);
        *newest = at.index.max(*newest);
    }

    /// A client asks for the newest checkpoint.
    pub(crate) fn asked(&mut self, read: u64, group: &GroupId) {
        self.open.insert(read, (group.clone(), self.newest.get(group).copied()));
        // If the gateway dies, a read is never answered: drop the oldest reads.
        while self.open.len() > 10_000 {
            self.open.pop_first();
        }
    }

    /// A read is answered with a checkpoint, or with `None` if there is none.
    ///
    /// # Errors
    /// If a newer checkpoint was committed before the client asked.
    pub(crate) fn answered(&mut self, read: u64, latest: Option<Position>) -> OracleResult {
        let Some((group, floor)) = self.open.remove(&read) else { return Ok(()) };
        let got = latest.map(|at| at.index);
        if got < floor {
            return Err(format!("a read of {group} gave {got:?}, and {floor:?} was committed before it asked"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::samples::main_group;
    use sensorctl_values::id::Hash;

    #[test]
    fn a_stale_read_is_detected() {
        let at = |index| Position { index: Index(index), hash: Hash::of(b"x") };
        let mut reads = Reads::default();
        reads.committed(&main_group(), at(4));
        reads.asked(1, &main_group());
        reads.asked(2, &main_group());
        reads.asked(3, &main_group());
        reads.committed(&main_group(), at(5));
        assert_eq!(reads.answered(1, Some(at(4))), Ok(()), "committed after it asked");
        assert!(reads.answered(2, Some(at(3))).is_err());
        assert!(reads.answered(3, None).is_err());
    }
}
