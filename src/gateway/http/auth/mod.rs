//! Authentication and authorization of requests.

pub mod access;
pub(crate) mod auth_failures;
pub(crate) mod callers;
pub(crate) mod host_names;
pub mod origin;
mod refusal;
pub(super) mod revocation;
pub mod session;
pub(crate) mod token_uses;
