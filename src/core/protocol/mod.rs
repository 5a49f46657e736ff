//! The state machines, one for each part of the protocol. Only `hierarchy` builds on others.

pub mod consensus;
pub mod archive;
pub mod access;
pub mod session;
pub mod gossip;
pub mod liveness;
pub mod history;
pub(crate) mod alerting;
pub mod queries;
#[doc(hidden)]
pub mod probes;
pub mod hierarchy;
