//! Edition 1 of fusion: how the ledgers were computed that do not say by which edition.
//!
//! Kept so that `checkpoint verify` confirms them for ever. What both editions share lives in the modules beside this
//! one, and must go on giving the same bits; the tests here hold ledgers to compare with.

pub(crate) mod estimate;
pub(super) mod units;

#[cfg(test)]
mod tests;
