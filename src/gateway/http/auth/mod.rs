//! Authentication and authorization of requests.

pub mod access;
pub mod auth_failures;
pub mod callers;
pub mod host_names;
pub mod origin;
mod refusal;
pub(super) mod revocation;
pub mod session;
pub(crate) mod token_uses;
