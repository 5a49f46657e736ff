//! The state of a gateway and its cluster, as HTTP, MQTT, events and systemd all report it.

pub(crate) mod freshness;
pub mod health;
pub(crate) mod history_lag;
pub(crate) mod lost_store;
mod links;
pub(crate) mod last_known;
pub(crate) mod members;
pub mod readings;
pub(crate) mod reasons;
pub mod regions;
pub(crate) mod ringing;
pub mod rooms;
pub(crate) mod rules;
pub(crate) mod problems;
pub(crate) mod warnings;
