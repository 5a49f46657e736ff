//! Notices are the log of the core. The runtime writes them to the log and counts them, and the simulator traces them.

use std::time::Duration;

use crate::data::hlc::Hlc;
use crate::data::state::entry::{EntryRefusal, Key};
use crate::data::system::Addr;
use crate::interface::hard_state::Position;
use crate::interface::message::agreement::Refusal;
use sensorctl_values::id::{Channel, ClusterId, GroupId, Hash, LinkId, NodeId, StoreId, Term, Voter};

/// Something for the log.
#[derive(Clone, Debug, PartialEq)]
pub enum Notice {
    /// This node belongs to a cluster from now on. `founded` is true for a first voter.
    Joined { cluster: ClusterId, founded: bool },
    /// This node has left the cluster `ours`, which it had founded alone, because others have founded `theirs` (T8).
    LetGo { ours: ClusterId, theirs: ClusterId },
    /// A link to a peer is ready for use.
    PeerUp { link: LinkId, peer: NodeId, addr: Addr },
    /// A link to a peer is gone.
    PeerDown { link: LinkId, peer: NodeId },
    /// This node refused a peer.
    PeerRefused { link: LinkId, why: String },
    /// A peer refused this node.
    RefusedByPeer { link: LinkId, why: String },
    /// A malformed or unexpected message was dropped.
    Rejected { link: LinkId, why: String },
    /// An entry was refused.
    EntryRefused { from: NodeId, key: Key, why: EntryRefusal },
    /// Our wall clock is too wrong to be used. The median of the neighbours' clocks is this many milliseconds ahead.
    ClockOff { offset_ms: i64 },
    /// Our wall clock is right again.
    ClockBack,
    /// Our clock was so far ahead that everybody refused its stamps. It was reset.
    ClockReset,
    /// No neighbour has answered since the start, so the readings of the tail have got these stamps of the past (S9).
    TailRestored { stamps: Vec<(Channel, Hlc)> },
    /// Our wall clock was ahead and was set back. Entries of others that are now in the future were dropped.
    FutureDropped { entries: usize },
    /// This outpost has dropped entries whose signature was replaced, or is that of a removed key.
    RevokedDropped { origin: NodeId },
    /// A node is suspected to be dead.
    Suspected { node: NodeId, why: SuspicionCause },
    /// A node is dead: it did not refute a suspicion in time.
    Died { node: NodeId },
    /// A node has left on purpose.
    Left { node: NodeId },
    /// A node is alive, for the first time or again.
    Alive { node: NodeId },
    /// This node campaigns, since it has not heard from `leader` for this long. `pre` is true for a pre-vote.
    Campaign { group: GroupId, term: Term, leader: Option<NodeId>, silent_for: Duration, pre: bool },
    /// This node voted for a candidate.
    Voted { group: GroupId, term: Term, candidate: Voter },
    /// This node refused to vote for a candidate.
    VoteRefused { group: GroupId, term: Term, candidate: NodeId, reason: Refusal },
    /// This node leads.
    BecameLeader { group: GroupId, term: Term },
    /// This node follows.
    BecameFollower { group: GroupId, term: Term, leader: Option<NodeId> },
    /// This node no longer leads.
    SteppedDown { group: GroupId, term: Term, why: StepDown },
    /// This node proposed a document.
    Proposed { group: GroupId, term: Term, position: Position },
    /// This node accepted a document.
    Accepted { group: GroupId, term: Term, position: Position },
    /// A document is known to be committed.
    Committed { group: GroupId, term: Term, position: Position },
    /// This node accepted a document that it fetched from a voter which had refused it (C3).
    Raised { group: GroupId, ballot: Term, position: Position },
    /// The group has lost the document `ours`, which was committed. This node takes no part in it any more.
    Forked { group: GroupId, ours: Position, theirs: Position },
    /// The voters change with the next document.
    VotersChanging { group: GroupId, added: Option<Voter>, removed: Option<Voter> },
    /// A peer did not send a document or body.
    FetchFailed { hash: Hash, peer: NodeId },
    /// Two live nodes have the same name.
    DuplicateNode { node: NodeId, ours: StoreId, theirs: StoreId },
}

/// Why a node is suspected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SuspicionCause {
    /// The link broke, and no new one could be made.
    Broken,
    /// Its machine refused the connection.
    Refused,
    /// The link was silent for too long.
    Silent,
}

/// Why a leader stopped leading.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StepDown {
    /// A higher term was seen.
    HigherTerm,
    /// No quorum answered for an election timeout (C8).
    NoQuorum,
    /// Its disk did not answer for an election timeout (C8).
    SlowDisk,
    /// It committed a document that removes it from the voters (C7).
    Removed,
    /// The node leaves.
    Leaving,
    /// It no longer leads its region (H1), or has no link to another region (H11).
    LostRegion,
    /// Its group has lost something that was committed.
    Forked,
}
