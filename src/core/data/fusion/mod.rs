//! The estimates that checkpoints and summaries carry. The crate `sensorctl-fusion` computes them.

pub mod document;
pub(crate) mod first;
