//! A client that authenticates gateways by their keys rather than their certificates.

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, OtherError, SignatureScheme};
use tokio_rustls::TlsConnector;

use crate::text::cause;
use crate::tls::{certificate, provider};
use sensorctl_core::id::Hash;
use sensorctl_runtime::access::Keyring;

/// Clients that offer this ALPN protocol authenticate gateways by key, and get the gateway's own certificate even if
/// browsers get another.
pub(crate) const BY_KEY: &[u8] = b"sensorctl";

/// An HTTP client for gateways. Over TLS it trusts the keys that `accepts` allows, and authenticates with `keyring` if
/// there is one.
pub fn client(
    accepts: impl Fn(&Hash) -> bool + Send + Sync + 'static,
    keyring: Option<&Keyring>,
) -> reqwest::ClientBuilder {
    reqwest::Client::builder().tls_backend_preconfigured(config(accepts, keyring)).no_proxy()
}

/// The same TLS for a client that makes its own connections.
pub fn connector(accepts: impl Fn(&Hash) -> bool + Send + Sync + 'static) -> TlsConnector {
    Arc::new(config(accepts, None)).into()
}

fn config(accepts: impl Fn(&Hash) -> bool + Send + Sync + 'static, keyring: Option<&Keyring>) -> ClientConfig {
    let provider = provider();
    let verifier = ByKey { schemes: provider.signature_verification_algorithms, accepts: Box::new(accepts) };
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.expect("the provider has suites for each version");
    let config = config.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match keyring {
        Some(keyring) => {
            let own = certificate::own(keyring.identity(), "gateway", &[], &[]);
            config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from((*own).clone())))
        }
        None => config.with_no_client_auth(),
    };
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
pub fn key_of(certificate: &CertificateDer<'_>) -> Result<Hash, Error> {
    Ok(Hash::of(&ParsedCertificate::try_from(certificate)?.subject_public_key_info()))
}

/// Accepts servers by their keys.
struct ByKey {
    schemes: WebPkiSupportedAlgorithms,
    accepts: Box<dyn Fn(&Hash) -> bool + Send + Sync>,
}

impl fmt::Debug for ByKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ByKey")
    }
}

impl ServerCertVerifier for ByKey {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if (self.accepts)(&key_of(certificate)?) {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(CertificateError::Other(OtherError(Arc::new(UnknownKey))).into())
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.schemes)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.schemes)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes.supported_schemes()
    }
}
