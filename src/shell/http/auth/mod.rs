//! Authentication and authorization of requests.

pub mod access;
pub mod auth_failures;
pub mod callers;
pub mod host_names;
pub mod origin;
pub mod session;
