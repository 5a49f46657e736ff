//! Certificates and TLS settings that the API and its clients share.

pub mod by_key;
pub(crate) mod ca_file;
pub(crate) mod certificate;
pub(crate) mod verifier;
