//! The ledger: checkpoint documents, each naming its parent by hash, and the snapshot bodies they name.
//!
//! This module only defines the formats. `consensus` decides what is appended.

pub mod body;
mod counts;
pub mod difference;
pub mod document;
pub(crate) mod epoch;
pub mod payload;
pub mod rules;
pub(crate) mod rules_body;
pub mod rules_report;
