//! The HTTP API beside the peer port, which `sensorctl` itself uses.
//!
//! A request passes `server` (connections), `service`, `router` (access check and limits), and reaches its handler in
//! `routes`. [`sensorctl_api`] describes the JSON.

pub(crate) mod admission;
pub mod auth;
pub mod page;
pub(crate) mod server;
pub(crate) mod service;
pub(crate) mod shutdown;
pub mod state;

mod answers;
mod ask;
mod body;
mod budget;
mod chart_cache;
mod compress;
mod error;
mod extract;
mod openapi;
mod pattern_limit;
mod region_cache;
mod ringing_groups;
mod shared_request;
mod first_seen;
mod leader_requests;
mod relay;
mod history;
mod remote;
mod removals;
mod responder;
mod router;
mod routes;
mod signature;
mod stream_limit;
mod tls;

#[cfg(test)]
mod tests;
