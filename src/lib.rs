//! A distributed sensor-fusion system: gateways that share readings, agree on checkpoints, and say how sure they are.
//!
//! Begin with [`docs::architecture`], then read [`core`] floor by floor; [`core::node::Node`] is the whole of it.
//! `shell` performs what the core decides, on real sockets, disks and clocks; `cli` is the program `sensorctl`, and `lab`
//! those of its verbs that measure, load, simulate and hurt clusters.

pub mod docs;
#[cfg(feature = "gateway")]
mod program;

// The paths of released versions. They keep working, and are not part of the supported API.
#[doc(hidden)]
pub use sensorctl_core::released as core;
#[cfg(feature = "gateway")]
#[doc(hidden)]
pub use sensorctl_shell::released as shell;
#[cfg(feature = "sim")]
#[doc(hidden)]
pub use sensorctl_sim::released as sim;
#[cfg(feature = "gateway")]
#[doc(hidden)]
pub mod cli {
    pub use crate::program::{Cli, main};
    pub use sensorctl_cli::released::*;
}
