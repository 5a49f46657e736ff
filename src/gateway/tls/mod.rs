//! Certificates and TLS settings that the API, its clients and the configuration share.

pub mod by_key;
pub(crate) mod ca_file;
pub(crate) mod certificate;
pub(crate) mod verifier;

use rustls::crypto::{CryptoProvider, ring};
use std::sync::Arc;

/// The cheapest key exchange is preferred.
#[allow(deprecated, reason = "only `ring` provides these algorithms")]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    let kx_groups = vec![ring::kx_group::X25519, ring::kx_group::SECP256R1, ring::kx_group::SECP384R1];
    Arc::new(CryptoProvider { kx_groups, ..ring::default_provider() })
}
