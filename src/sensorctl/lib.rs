//! A distributed sensor-fusion system: gateways that share readings, agree on checkpoints, and say how sure they are.
//!
//! The library has three parts:
//!
//! - [`fuse`] computes estimates from a list of measurements. It needs no cargo feature.
//! - [`Gateway`] runs a gateway in your own program.
//! - [`Client`] writes to, reads from and watches running gateways.
//!
//! The last two need the feature `gateway` and a tokio runtime. With a clone of the repository beside your project:
//!
//! ```toml
//! sensorctl = { path = "../sensorctl", default-features = false, features = ["gateway"] }
//! ```
//!
//! [`docs`] is the manual of the program `sensorctl`. To read the code, begin with the
//! [architecture](docs::architecture).

#![warn(missing_docs)]

pub mod docs;
mod library;

pub use library::error::{Error, ErrorKind};
pub use library::fusion::{Estimate, Status, fuse};
pub use library::measurement::Measurement;
#[cfg(feature = "gateway")]
pub use library::{
    client::Client,
    gateway::Gateway,
    reading::Reading,
    watch::{Watch, WatchEvent},
};
