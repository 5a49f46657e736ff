//! What makes gateways a cluster: links, gossip, elections, checkpoints and the hierarchy. It knows neither alarms nor
//! estimates.
//!
//! Each module is a state machine that returns facts, and the node passes them on. Only `hierarchy` builds on others.

pub mod session;
pub mod access;
pub mod liveness;
pub mod gossip;
pub mod consensus;
pub mod archive;
pub mod hierarchy;
pub mod queries;
pub mod test_entries;
