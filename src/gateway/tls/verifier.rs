//! TLS settings of clients. A `ca_file` is read at each handshake, so that it can be replaced while the gateway runs.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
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
        return FileVerifier::config(file, false);
    }
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if store.is_empty() { Err(TrustError::NoAuthorities) } else { Ok(ca_file::trusting(store)) }
}

/// Also accepts the very certificates in the file, whatever names and dates they have. Devices self-sign their
/// certificates without knowing their future address.
pub(crate) fn device_config(file: &Path) -> Result<ClientConfig, TrustError> {
    FileVerifier::config(file, true)
}

#[derive(Debug)]
struct FileVerifier {
    file: PathBuf,
    pins: bool,
    /// Of the file as it was at first. It checks the signatures of handshakes, which need no authority.
    signatures: Arc<WebPkiServerVerifier>,
}

impl FileVerifier {
    fn config(file: &Path, pins: bool) -> Result<ClientConfig, TrustError> {
        let (_, signatures) = load(file)?;
        let mut config = ca_file::trusting(RootCertStore::empty());
        config.dangerous().set_certificate_verifier(Arc::new(Self { file: file.to_owned(), pins, signatures }));
        Ok(config)
    }
}

/// The certificates in a file, and a verifier that has them as its authorities.
fn load(file: &Path) -> Result<(Vec<CertificateDer<'static>>, Arc<WebPkiServerVerifier>), TrustError> {
    let certificates = ca_file::read(file)?;
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates.clone());
    let authorities = WebPkiServerVerifier::builder_with_provider(Arc::new(store), provider()).build();
    Ok((certificates, authorities.map_err(|error| TrustError::Verifier { error })?))
}

impl ServerCertVerifier for FileVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (certificates, authorities) = load(&self.file).map_err(|error| Error::General(error.to_string()))?;
        if self.pins && certificates.iter().any(|pinned| pinned[..] == certificate[..]) {
            return Ok(ServerCertVerified::assertion());
        }
        authorities.verify_server_cert(certificate, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signatures.supported_verify_schemes()
    }
}
