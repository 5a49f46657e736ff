//! What a gateway needs of its operating system: ports, its own process, the owners of sockets, and the state of the clock.

pub(crate) mod ports;
pub mod process;
pub(crate) mod service;
pub mod socket_owner;
pub(crate) mod time_sync;
