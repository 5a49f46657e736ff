//! Logic that drivers run beside a node: delivery to outputs, and the completeness of answers.

#[doc(hidden)]
pub mod delivery;
#[doc(hidden)]
pub mod coverage;
