//! What must survive a crash, as the records that the driver writes and gives back.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::data::hlc::Hlc;
use crate::data::ledger::body::Body;
use crate::data::ledger::document::Document;
use crate::data::roster::{Line, Roster};
use crate::data::state::entry::KeyedEntry;
use crate::data::system::Addr;
use crate::interface::keeping::RecoveredHistory;
use sensorctl_values::id::{Channel, ClusterId, GroupId, Hash, Index, NodeId, StoreId, Term, Voter};
use sensorctl_values::time::Wall;

/// The newest on-disk layout. A store with a lower layout migrates to it when it is opened.
pub const LAYOUT: u32 = 3;

/// A document's index in a ledger, and its hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// Index in the ledger.
    pub index: Index,
    /// Identity of the document there.
    pub hash: Hash,
}

/// The accepted pair of rule C3, with the hash of its document. Ordered by (ballot, index).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Accepted {
    /// Term under which the document was last proposed; 0 for a genesis nobody has proposed yet.
    pub ballot: Term,
    /// Its index in the ledger.
    pub index: Index,
    /// Its identity.
    pub hash: Hash,
}

impl Accepted {
    /// What rule C3 compares.
    pub const fn pair(&self) -> (Term, Index) {
        (self.ballot, self.index)
    }
}

/// A group's durable state, always written as one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardState {
    /// The highest term this store has seen (C1).
    pub term: Term,
    /// Whom it voted for in that term (C2).
    pub voted_for: Option<Voter>,
    /// What it last accepted (C4), the genesis to begin with.
    pub accepted: Accepted,
    /// The newest document it knows to be committed (C9).
    pub committed: Option<Position>,
    /// Set once this store detects that the group has lost a committed document. It then stops participating.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fork: Option<Fork>,
}

/// Two committed histories of one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fork {
    /// The last document of the history that this store held before.
    pub ours: Position,
    /// A document of the group that does not follow it.
    pub theirs: Position,
}

impl HardState {
    /// True if this store has neither voted nor accepted a proposal in the group, so no promise binds it.
    pub(crate) fn is_unbound(&self) -> bool {
        self.term == Term(0)
            && self.voted_for.is_none()
            && self.accepted.pair() == (Term(0), Index(0))
            && self.committed.is_none()
    }

    /// The state of a store that knows its genesis and nothing else.
    pub fn new(genesis: Hash) -> Self {
        let accepted = Accepted { ballot: Term(0), index: Index(0), hash: genesis };
        Self { term: Term(0), voted_for: None, accepted, committed: None, fork: None }
    }
}

/// One thing to write. A batch of records is written atomically.
#[derive(Clone, Debug, PartialEq)]
pub enum Record {
    /// The cluster this store belongs to.
    Cluster(ClusterId),
    /// Resets the store to no cluster and deletes its hard states. No peer had adopted its genesis, and it had promised
    /// nothing in that cluster.
    NoCluster,
    /// A group's hard state, replacing its former one.
    Hard(GroupId, HardState),
    /// A document, by its hash.
    Document(Document),
    /// A snapshot body, by its hash.
    Body(Body),
    /// A committed document's position in its group's ledger.
    Committed(GroupId, Position),
    /// The hybrid clock's new high-water mark.
    ClockMark(Hlc),
    /// An entry of this node's own origin.
    Own(KeyedEntry),
    /// The newest committed checkpoint that references a stored body. Used for retention.
    KeepBody(HeldBody),
    /// A body that is no longer kept.
    DropBody(Hash),
    /// An own entry that is no longer kept.
    DropOwn(Channel),
    /// The last known addresses of members (a subset if there are many). Replaces the stored list.
    LastSeen(BTreeMap<NodeId, Addr>),
    /// A line of the roster, replacing the one about the same key or token.
    Roster(Hash, Line),
}

/// A body on disk and the newest committed checkpoint that names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HeldBody {
    /// The checkpoint's index in its ledger.
    pub index: Index,
    /// When it was taken, by its proposer's clock.
    pub taken_at: Wall,
    /// The body.
    pub hash: Hash,
    /// Time and index of the newest committed global document that references the checkpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub global: Option<(Wall, Index)>,
    /// The body of the checkpoint's rules, if it names them by hash. It is kept as long as the readings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<Hash>,
}

/// What a store gives back when a node starts on it.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The cluster it belongs to; `None` on a fresh store.
    pub cluster: Option<ClusterId>,
    /// Hard states of the groups it takes part in.
    pub hard: Vec<(GroupId, HardState)>,
    /// The clock's durable high-water mark.
    pub clock_mark: Hlc,
    /// The accepted and newest committed documents, and the genesis.
    pub documents: Vec<Document>,
    /// Bodies of those documents and of their rules, as far as they are held.
    pub bodies: Vec<Body>,
    /// Every body held that a committed checkpoint names.
    pub bodies_held: Vec<HeldBody>,
    /// Committed positions of every group's ledger, ascending by index; documents are loaded on demand.
    pub ledger: Vec<(GroupId, Position)>,
    /// The index up to which each ledger is pruned. Gaps below it are intentional.
    pub pruned: BTreeMap<GroupId, Index>,
    /// This node's own entries.
    pub own: Vec<KeyedEntry>,
    /// Where members were last seen.
    pub last_seen: BTreeMap<NodeId, Addr>,
    /// Who belongs to the cluster, if it is closed.
    pub roster: Roster,
    /// The stored history; `None` if the driver has none.
    pub history: Option<RecoveredHistory>,
}

/// A store's identity, and whether its votes may be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreIdentity {
    /// The data directory's own 128 bits.
    pub id: StoreId,
    /// True if it was made just now: empty, wiped, or replaced because its hard state was corrupt.
    pub fresh: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whatever_a_store_has_promised_accepted_or_learned_binds_it() {
        let hash = Hash::of(b"genesis");
        let fresh = HardState::new(hash);
        assert!(fresh.is_unbound());
        let voter = Voter { node: NodeId::new("a").unwrap(), store: StoreId(1) };
        let accepted = |ballot: u64, index: u64| Accepted { ballot: Term(ballot), index: Index(index), hash };
        let committed = Some(Position { index: Index(0), hash });
        for bound in [
            HardState { term: Term(1), ..fresh.clone() },
            HardState { voted_for: Some(voter), ..fresh.clone() },
            HardState { accepted: accepted(1, 0), ..fresh.clone() },
            HardState { accepted: accepted(0, 1), ..fresh.clone() },
            HardState { committed, ..fresh.clone() },
        ] {
            assert!(!bound.is_unbound(), "{bound:?}");
        }
    }
}
