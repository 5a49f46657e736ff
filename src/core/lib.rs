//! The core logic: pure, seeded, without I/O.
//!
//! Each folder is a layer, and imports only those declared before it. Their modules are used without the layer's name, as in
//! `crate::ledger`.

mod data;
mod interface;
mod protocol;
pub mod node;
mod services;
pub mod released;

use sensorctl_values::vec_map;
pub use sensorctl_values::{id, pattern, reading, rng, spelling, time};

pub use data::*;
pub use interface::*;
pub use protocol::*;
pub use services::*;
