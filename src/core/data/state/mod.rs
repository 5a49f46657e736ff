//! The replicated state in transit: entries, and the summaries that two gateways exchange to find missing ones.

pub mod entry;
pub(crate) mod filter;
pub mod sketch;
