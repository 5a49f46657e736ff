//! Pins a device's certificate. Devices self-sign their certificates without knowing their future address.

use std::path::Path;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::tls::ca_file::TrustError;
use crate::tls::{ca_file, provider};

/// TLS settings that accept the very certificates in a file, whatever names and dates they have, and those that they sign.
pub(crate) fn client_config(file: &Path) -> Result<ClientConfig, TrustError> {
    let certificates = ca_file::read(file)?;
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates.clone());
    let authorities = WebPkiServerVerifier::builder_with_provider(Arc::new(store.clone()), provider()).build();
    let authorities = authorities.map_err(|error| TrustError::Verifier { error })?;
    let mut config = ca_file::trusting(store);
    config.dangerous().set_certificate_verifier(Arc::new(Pinned { certificates, authorities }));
    Ok(config)
}

#[derive(Debug)]
struct Pinned {
    certificates: Vec<CertificateDer<'static>>,
    authorities: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.certificates.iter().any(|pinned| pinned[..] == certificate[..]) {
            return Ok(ServerCertVerified::assertion());
        }
        self.authorities.verify_server_cert(certificate, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.authorities.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.authorities.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.authorities.supported_verify_schemes()
    }
}
