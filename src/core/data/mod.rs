//! Data without protocol: entries, documents, alarms, and the roster.

pub mod base64_bytes;
pub mod hlc;
pub(crate) mod shared;
#[doc(hidden)]
pub mod lateness;
#[doc(hidden)]
pub mod congestion;
#[doc(hidden)]
pub mod signature;
pub mod voters;
pub mod roster;
pub mod state;
pub mod fusion;
pub mod alarm;
pub mod ledger;
pub mod system;
pub mod replica;
