//! The supported API. Its types are its own, so that the crates below it can change.

#[cfg(feature = "gateway")]
pub mod client;
pub mod error;
pub mod fusion;
#[cfg(feature = "gateway")]
pub mod gateway;
pub mod measurement;
#[cfg(feature = "gateway")]
pub mod reading;
