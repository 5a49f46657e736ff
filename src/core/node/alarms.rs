//! Connects the node with alerting.
//!
//! - [`inputs`]: alerting's view of the topology.
//! - [`queries`]: the current alarms and rules, and the heartbeat.
//! - [`commands`]: the events and commands that change alarms.

pub(super) mod inputs;
pub(super) mod queries;
mod commands;
