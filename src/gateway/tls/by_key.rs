//! A client that authenticates gateways by their keys rather than their certificates.

use std::sync::Arc;

use rustls::client::danger::ServerCertVerified;
use rustls::pki_types::CertificateDer;
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, Error, OtherError};
use tokio_rustls::TlsConnector;

use crate::tls::verifier::Verifier;
use sensorctl_api::text::cause;
use sensorctl_config::tls::provider;
use sensorctl_values::id::Hash;

/// Clients that offer this ALPN protocol authenticate gateways by key, and get the gateway's own certificate even if
/// browsers get another.
pub(crate) const BY_KEY: &[u8] = b"sensorctl";

/// An HTTP client for gateways. Over TLS it trusts the keys that `accepts` allows.
pub fn client(accepts: impl Fn(&Hash) -> bool + Send + Sync + 'static) -> reqwest::ClientBuilder {
    reqwest::Client::builder().tls_backend_preconfigured(config(accepts)).no_proxy()
}

/// The same TLS for a client that makes its own connections.
pub fn connector(accepts: impl Fn(&Hash) -> bool + Send + Sync + 'static) -> TlsConnector {
    Arc::new(config(accepts)).into()
}

fn config(accepts: impl Fn(&Hash) -> bool + Send + Sync + 'static) -> ClientConfig {
    let verifier = Verifier::new(Box::new(move |certificate, _, _, _, _| {
        if accepts(&key_of(certificate)?) {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(CertificateError::Other(OtherError(Arc::new(UnknownKey))).into())
        }
    }));
    let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config = config.expect("the provider has suites for each version");
    let config = config.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = config.with_no_client_auth();
    config.alpn_protocols = vec![BY_KEY.to_vec()];
    config.resumption = rustls::client::Resumption::disabled();
    config
}

/// The server's key is unknown, so nothing was sent to it.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("another machine answers there, or a gateway with a new key; no secret was sent to it")]
pub struct UnknownKey;

impl UnknownKey {
    /// Whether a request failed with this error.
    pub fn is_why(error: &reqwest::Error) -> bool {
        matches!(cause(error), Some(Error::InvalidCertificate(CertificateError::Other(OtherError(why)))) if why.is::<Self>())
    }
}

/// The key that a certificate is about: the SHA-256 of its SubjectPublicKeyInfo.
fn key_of(certificate: &CertificateDer<'_>) -> Result<Hash, Error> {
    Ok(Hash::of(&ParsedCertificate::try_from(certificate)?.subject_public_key_info()))
}
