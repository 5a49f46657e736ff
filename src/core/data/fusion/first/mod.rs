//! Edition 1 of fusion, which applies to ledgers that name no edition.
//!
//! `checkpoint verify` must confirm them for ever, to the bit. The tests here hold such ledgers. The algorithms are in the
//! modules named `first` of `sensorctl-fusion`.

#[cfg(test)]
mod tests;
