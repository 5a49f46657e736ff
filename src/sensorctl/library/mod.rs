//! The supported API. Its types are its own, so that the crates below it can change.

#[cfg(feature = "gateway")]
pub(crate) mod client;
pub(crate) mod error;
pub(crate) mod fusion;
#[cfg(feature = "gateway")]
pub(crate) mod gateway;
pub(crate) mod measurement;
#[cfg(feature = "gateway")]
pub(crate) mod reading;
#[cfg(feature = "gateway")]
pub(crate) mod watch;
