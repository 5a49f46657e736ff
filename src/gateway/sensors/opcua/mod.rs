//! Values of OPC UA servers. Only a program with the feature `opcua` reads them.

#[cfg(feature = "opcua")]
mod run;

#[cfg(feature = "opcua")]
pub(crate) use run::run;
