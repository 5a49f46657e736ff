//! The state machines, one for each part of the protocol. From `hierarchy` on, each builds on those before it.

pub mod consensus;
pub mod archive;
pub mod access;
pub mod session;
pub mod gossip;
pub mod liveness;
pub mod history;
pub(crate) mod alerting;
pub mod queries;
pub mod probes;
pub mod hierarchy;
pub(crate) mod replication;
pub(crate) mod region;
pub(crate) mod topology;
pub(crate) mod borders;
pub(crate) mod metering;
pub(crate) mod restart_leases;
pub(crate) mod shared_tree;
