//! The model: tries every order of events in a small group of voters. They receive messages, crash, campaign, commit
//! and change their voters, and after every step the rules of agreement must hold.
//!
//! The model runs the [`Group`](sensorctl_core::cluster::consensus::Group) of the program itself, and at the top also its
//! [`Hierarchy`](sensorctl_core::cluster::hierarchy::Hierarchy) with the relays between regions.
//!
//! **Messages** are never removed. Each one may arrive at once, later, never, or again, in any order. So loss,
//! repetition and reordering need no limit.
//!
//! **Writes** are durable at the end of their step. Up to a limit, they may also become durable later or never: a crash
//! loses those that are not durable.
//!
//! **At the top** each region has a leader at the start. Up to a limit, another voter may become leader of its region
//! at any step. The old leader learns of that at any later step or never, even in the middle of a vote, a proposal or a
//! relay. A question to another region may be relayed at any time, by a leader or by a former one. The relay forgets it
//! after that.
//!
//! What the model leaves out, the simulator tests:
//!
//! - Time: every voter may time out at any step, even a leader.
//! - Pre-votes: they are always granted, since no rule may depend on a refusal.
//! - Bodies of checkpoints, linearizable reads, and at the top the checkpoints of regions with rule H4.
//! - The archive: a document that a voter has asked for may arrive at any time.
//! - Heartbeats that tell their receiver no new commit, and answers to heartbeats unless a voter is to be added.
//! - Answers to outdated messages.
//!
//! Two states count as the same if they differ only in the names of the first voters. They are compared by fingerprints
//! of 128 bits: among a billion states, two different ones have the same fingerprint with a probability of about
//! 1.5e-21.
//!
//! `registry` names gateways, documents and messages. `member` is one gateway with everything that it can do. `walk` is
//! the search, and `seen` the set of states that it has reached.

mod registry;
mod member;
mod seen;
mod walk;

use std::collections::BTreeMap;

pub use walk::walk;

/// Limits of the search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Number of regions. With one, the model is the group of that region; with several, it is the top.
    pub regions: usize,
    /// Number of initial voters in each region.
    pub voters: usize,
    /// Highest term in which a voter campaigns.
    pub terms: u64,
    /// Highest index at which a leader proposes.
    pub checkpoints: u64,
    /// Maximum crashes on one path.
    pub crashes: u8,
    /// Maximum steps on one path whose writes become durable later. With 0, a crash loses nothing but memory.
    pub late_writes: u8,
    /// Maximum voters added on one path. An observer waits to become one.
    pub additions: u8,
    /// Maximum voters removed on one path.
    pub removals: u8,
    /// Maximum region leader changes on one path.
    pub region_leaders: u8,
    /// Whether the top may begin a new epoch with any gateway as its voter, at any step and even if all voters still run.
    pub recovery: bool,
    /// Maximum steps on one path.
    pub depth: u32,
    /// Number of states after which the search stops, complete or not.
    pub states: u64,
}

/// Why the model cannot search within these limits.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BoundsError {
    /// There would be too many ways to rename the voters.
    #[error("several regions have at most 3 voters each, and {0} were asked for")]
    Voters(usize),
    /// The voters of the top follow from those of the regions, which the model leaves out.
    #[error(
        "voters change only in a model of one region: with several, additions and removals must be 0, without recovery"
    )]
    Changes,
    /// A relay forgets a request after one step, so a response that waits for a disk would be lost.
    #[error("with several regions every write is durable at once: late writes must be 0")]
    LateWrites,
}

impl Bounds {
    /// Checks that the model can search within these limits.
    pub fn check(&self) -> Result<(), BoundsError> {
        match self.regions > 1 {
            true if self.voters > 3 => Err(BoundsError::Voters(self.voters)),
            true if self.additions + self.removals > 0 || self.recovery => Err(BoundsError::Changes),
            true if self.late_writes > 0 => Err(BoundsError::LateWrites),
            _ => Ok(()),
        }
    }
}

/// Result of a search.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ModelReport {
    /// Number of different states.
    pub states: u64,
    /// Number of steps.
    pub steps: u64,
    /// Number of steps of the longest path.
    pub depth: u32,
    /// Number of different states of a single gateway.
    pub members: u64,
    /// Number of different messages.
    pub messages: u64,
    /// True if every state within the limits was reached.
    pub complete: bool,
    /// How many elections, commits and changes of voters there were. Without any, the search would prove nothing.
    pub reached: BTreeMap<&'static str, u64>,
    /// The first broken rule, and the steps that lead there.
    pub violation: Option<(String, Vec<String>)>,
}

#[cfg(test)]
mod tests;
