//! The shell performs: clocks, sockets, files, sensors and HTTP around one or many nodes.

pub mod alarms;
pub mod config;
pub mod connect;
pub mod events;
pub mod fusion;
pub mod gateway;
pub mod health;
pub mod http;
pub mod intake;
pub mod manager;
pub mod outputs;
pub mod ports;
pub mod program;
pub mod regions;
pub mod rekey;
pub mod sensors;
pub mod testing;
pub mod text;
