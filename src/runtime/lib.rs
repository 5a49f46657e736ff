//! Runs one node of the core on real sockets, disks and clocks.
//!
//! [`runner`] feeds the node and performs its effects. The other modules are what the runner needs for that. Sensors and
//! the HTTP API belong to `sensorctl-gateway`, and settings to `sensorctl-config`.

pub mod access;
pub mod backoff;
pub mod entropy;
pub mod clock;
pub mod file;
pub mod guard;
pub mod history;
mod live_rules;
pub mod runner;
pub mod source_names;
pub mod storage;
pub mod task;
pub mod telemetry;
pub mod transport;
pub mod waiting;
