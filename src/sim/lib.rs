//! The simulator: real [`sensorctl_core::node::Node`]s in virtual time, with faults of every kind, all drawn from one
//! seed.
//!
//! Nothing here asks a clock, a socket or a file: time is a number, randomness comes from the seed, disks and links are
//! models. The history store is the real one, in memory. Reading order: the faults ([`fault`]), the settings of a run ([`scenario`], [`swarm`]), the models
//! ([`clock`], [`disk`], [`network`]), the main loop ([`cluster`]), and the [`oracles`], which check after every step
//! that the rules of the protocol hold.
//!
//! [`crowd`] simulates very many gateways, without faults and oracles. [`flood`] models only update propagation, for
//! even more gateways. [`model`] tries every order of events in a small group of voters.
//!
//! Invariant: a scenario and a seed decide everything; two runs with the same ones leave the same [`trace`].

pub mod fault;
pub mod scenario;
pub mod swarm;
pub mod queue;
pub mod clock;
pub mod disk;
mod history_store;
pub(crate) mod network;
pub mod trace;
pub mod oracles;
pub mod cluster;
pub mod minimize;
pub mod model;
pub mod crowd;
pub(crate) mod flight;
pub mod flood;

/// What simulated gateways announce as their software. It enters the hashes of entries, so a version would give each seed
/// another run with every release.
const SOFTWARE: &str = "sim";
