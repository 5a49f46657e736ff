//! TLS settings of clients. A `ca_file` is read at each handshake, so that it can be replaced while the gateway runs.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::tls::ca_file::TrustError;
use crate::tls::{ca_file, provider};

/// Trusts the authorities in `file` alone, or else those of this machine.
///
/// # Errors
/// If the file is wrong, or this machine trusts no authority.
pub(crate) fn client_config(file: Option<&Path>) -> Result<ClientConfig, TrustError> {
    if let Some(file) = file {
        return file_config(file, false);
    }
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if store.is_empty() { Err(TrustError::NoAuthorities) } else { Ok(ca_file::trusting(store)) }
}

/// Also accepts the very certificates in the file, whatever names and dates they have. Devices self-sign their
/// certificates without knowing their future address.
pub(crate) fn device_config(file: &Path) -> Result<ClientConfig, TrustError> {
    file_config(file, true)
}

fn file_config(file: &Path, pins: bool) -> Result<ClientConfig, TrustError> {
    load(file)?;
    let file = file.to_owned();
    let verifier = Verifier::new(Box::new(move |certificate, intermediates, name, ocsp, now| {
        let (certificates, authorities) = load(&file).map_err(|error| Error::General(error.to_string()))?;
        if pins && certificates.iter().any(|pinned| pinned[..] == certificate[..]) {
            return Ok(ServerCertVerified::assertion());
        }
        authorities.verify_server_cert(certificate, intermediates, name, ocsp, now)
    }));
    let mut config = ca_file::trusting(RootCertStore::empty());
    config.dangerous().set_certificate_verifier(Arc::new(verifier));
    Ok(config)
}

/// The certificates in a file, and a verifier that has them as its authorities.
fn load(file: &Path) -> Result<(Vec<CertificateDer<'static>>, Arc<WebPkiServerVerifier>), TrustError> {
    let certificates = ca_file::read(file)?;
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates.clone());
    let authorities = WebPkiServerVerifier::builder_with_provider(Arc::new(store), provider()).build();
    Ok((certificates, authorities.map_err(|error| TrustError::Verifier { error })?))
}

/// Decides on a server's certificate, with the arguments of [`ServerCertVerifier::verify_server_cert`].
type Check =
    dyn Fn(&CertificateDer<'_>, &[CertificateDer<'_>], &ServerName<'_>, &[u8], UnixTime) -> Verdict + Send + Sync;
type Verdict = Result<ServerCertVerified, Error>;

/// Verifies the signatures of a handshake as usual, and the server's certificate with a function.
pub(super) struct Verifier {
    check: Box<Check>,
    schemes: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(super) fn new(check: Box<Check>) -> Self {
        Self { check, schemes: provider().signature_verification_algorithms }
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Verifier")
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        (self.check)(certificate, intermediates, name, ocsp, now)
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
