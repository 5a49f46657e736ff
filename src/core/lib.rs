//! The core logic: pure, seeded, without I/O.
//!
//! `examples/three.rs` drives three [nodes](node::Node) in memory. The protocol, in reading order:
//!
//! 1. Last writer wins: a [replica] keeps the newest entry of each channel, by `Entry::supersedes` in `data/state/entry.rs`.
//! 2. [Push](gossip) sends each new entry along its origin's tree: `cluster/gossip/push`.
//! 3. [Anti-entropy](gossip) compares two replicas, and repairs what push has missed: `cluster/gossip/repair.rs`.
//! 4. [Election](consensus) chooses a region's leader: `cluster/consensus/election.rs`.
//! 5. [Checkpoints](consensus) are proposed by the leader and committed by a majority: `cluster/consensus/checkpoint.rs`.
//! 6. [Hierarchy](hierarchy) runs the same agreement among regions: `cluster/hierarchy`. The top-level leader's proposals
//!    are in `node/reporting.rs`.
//!
//! `cluster`, `alerting` and `history` import only `data` and `interface`. The [node] connects them. Other crates use the
//! modules of a folder without its name, as in `sensorctl_core::ledger`.

mod data;
mod interface;
mod cluster;
mod alerting;
pub mod history;
pub mod node;
mod services;

pub use sensorctl_series as series;
pub use sensorctl_values::vec_map;
pub use sensorctl_values::{id, lookup, pattern, reading, rng, spelling, time};

pub use data::congestion;
pub use data::{alarm, fusion, hlc, ledger, replica, roster, state, system, voters};
pub use data::{lateness, signature};

pub use interface::{cx, effect, event, hard_state, keeping, message, notice, params, view, work, writes};

pub use cluster::{access, archive, consensus, gossip, hierarchy, liveness, queries, session, test_entries};

pub use services::{coverage, delivery};
