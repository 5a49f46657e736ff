//! The crate `sensorctl-fusion`, and the estimates that checkpoints and summaries carry.

pub mod document;
pub(crate) mod first;

pub use sensorctl_fusion::*;
