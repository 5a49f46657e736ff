//! A distributed sensor-fusion system: gateways that share readings, agree on checkpoints, and say how sure they are.
//!
//! Begin with [`docs::architecture`], then read [`core`] floor by floor; [`core::node::Node`] is the whole of it.
//! `shell` performs what the core decides, on real sockets, disks and clocks; `cli` is the program `sensorctl`, and `lab`
//! those of its verbs that measure, load, simulate and hurt clusters.

pub mod docs;
#[cfg(feature = "gateway")]
mod program;

pub use sensorctl_core as core;
#[cfg(feature = "sim")]
pub use sensorctl_sim as sim;

/// The command line.
#[cfg(feature = "gateway")]
pub mod cli {
    pub use crate::program::{Cli, main};
    pub use sensorctl_cli::{Context, error, output};
}

/// Clocks, sockets, files, sensors and HTTP around one or many nodes.
#[cfg(feature = "gateway")]
pub mod shell {
    pub use sensorctl_runtime::{runner as runtime, *};
    pub use sensorctl_shell::*;
}
