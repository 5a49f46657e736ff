//! Clients of the external systems that gateways send to or read from, one file per protocol.

pub(crate) mod device_page;
pub mod folder;
pub mod http;
pub mod login;
pub mod modbus;
pub mod mqtt;
pub mod nats;
#[cfg(feature = "opcua")]
pub mod opcua;
pub mod parquet;
pub mod remote_write;
pub mod s3;
pub mod web;
