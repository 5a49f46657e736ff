//! Clients of the external systems that gateways send to or read from, one file per protocol.

pub(crate) mod device_page;
pub(crate) mod folder;
pub mod http;
pub(crate) mod login;
pub(crate) mod modbus;
pub mod mqtt;
pub(crate) mod nats;
#[cfg(feature = "opcua")]
pub(crate) mod opcua;
pub(crate) mod parquet;
pub(crate) mod remote_write;
pub(crate) mod s3;
pub(crate) mod web;
