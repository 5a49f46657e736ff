//! What a gateway needs of its operating system: ports, its own process, and the state of the clock.

pub mod ports;
pub mod process;
pub(crate) mod time_sync;
