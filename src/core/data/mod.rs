//! Data without protocol: entries, documents, alarms, and the roster.

pub(crate) mod base64_bytes;
pub mod hlc;
pub(crate) mod shared;
pub mod lateness;
pub mod congestion;
pub mod signature;
pub mod voters;
pub mod roster;
pub mod state;
pub mod fusion;
pub mod alarm;
pub mod ledger;
pub mod system;
pub mod replica;
