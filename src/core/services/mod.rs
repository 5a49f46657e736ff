//! Logic that drivers run beside a node: delivery to outputs, and the completeness of answers.

pub mod delivery;
pub mod coverage;
