//! The core logic: pure, seeded, without I/O.
//!
//! `examples/three.rs` drives three [nodes](node::Node) in memory. The protocol, in reading order:
//!
//! 1. Last writer wins: a [replica](data::replica) keeps the newest entry of each channel, by `Entry::supersedes` in
//!    `data/state/entry.rs`.
//! 2. [Push](cluster::gossip) sends each new entry along its origin's tree: `cluster/gossip/push`.
//! 3. [Anti-entropy](cluster::gossip) compares two replicas, and repairs what push has missed: `cluster/gossip/repair.rs`.
//! 4. [Election](cluster::consensus) chooses a region's leader: `cluster/consensus/election.rs`.
//! 5. [Checkpoints](cluster::consensus) are proposed by the leader and committed by a majority:
//!    `cluster/consensus/checkpoint.rs`.
//! 6. [Hierarchy](cluster::hierarchy) runs the same agreement among regions: `cluster/hierarchy`. The top-level leader's
//!    proposals are in `node/reporting.rs`.
//!
//! `cluster`, `alerting` and `history` import only `data` and `interface`. The [node] connects them.

pub mod data;
pub mod interface;
pub mod cluster;
mod alerting;
pub mod history;
pub mod node;
pub mod services;
