//! TLS settings of clients. A `ca_file` is read at each handshake, so that it can be replaced while the gateway runs.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::tls::ca_file;
use crate::tls::ca_file::TrustError;
use sensorctl_config::tls::{provider, read_authorities};

/// Trusts the authorities in `file` alone, or else those of this machine. The file may also have a server's own
/// certificate, which needs no authority, but the server's name and valid dates.
///
/// # Errors
/// If the file is wrong, or this machine trusts no authority.
pub(crate) fn client_config(file: Option<&Path>) -> Result<ClientConfig, TrustError> {
    if let Some(file) = file {
        return file_config(file, Server::Named);
    }
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if store.is_empty() { Err(TrustError::NoAuthorities) } else { Ok(ca_file::trusting(store)) }
}

/// Accepts the very certificates in the file, whatever names and dates they have. Devices self-sign their
/// certificates without knowing their future address.
pub(crate) fn device_config(file: &Path) -> Result<ClientConfig, TrustError> {
    file_config(file, Server::Device)
}

#[derive(Clone, Copy)]
enum Server {
    Named,
    Device,
}

fn file_config(file: &Path, server: Server) -> Result<ClientConfig, TrustError> {
    load(file)?;

    let file = file.to_owned();
    let verifier = Verifier::new(Box::new(move |certificate, intermediates, name, ocsp, now| {
        let (certificates, authorities) = load(&file).map_err(|error| Error::General(error.to_string()))?;
        let by_authority = authorities.verify_server_cert(certificate, intermediates, name, ocsp, now);
        let is_pinned = certificates.iter().any(|pinned| pinned[..] == certificate[..]);
        match (by_authority, server) {
            (Err(_), Server::Device) if is_pinned => Ok(ServerCertVerified::assertion()),
            // The dates are checked before anything else, so after another error they are valid.
            (Err(error), Server::Named) if is_pinned && !is_about_dates(&error) => {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            (verdict, _) => verdict,
        }
    }));

    let mut config = ca_file::trusting(RootCertStore::empty());
    config.dangerous().set_certificate_verifier(Arc::new(verifier));
    Ok(config)
}

fn is_about_dates(error: &Error) -> bool {
    use CertificateError::{BadEncoding, Expired, ExpiredContext, NotValidYet, NotValidYetContext};

    matches!(
        error,
        Error::InvalidCertificate(
            Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. } | BadEncoding
        )
    )
}

/// The certificates in a file, and a verifier that has them as its authorities.
fn load(file: &Path) -> Result<(Vec<CertificateDer<'static>>, Arc<WebPkiServerVerifier>), TrustError> {
    let certificates = read_authorities(file)?;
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

#[cfg(test)]
mod tests {
    use std::io;

    use rcgen::{BasicConstraints, Certificate, CertificateParams, IsCa, KeyPair, date_time_ymd};
    use rustls::ServerConfig;
    use rustls::pki_types::PrivateKeyDer;
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;

    /// A certificate for `db.example` as `openssl req -x509` makes it: signed by itself, and marked as an authority.
    fn self_signed(years: [i32; 2]) -> (Certificate, KeyPair) {
        let mut params = CertificateParams::new(["db.example".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        [params.not_before, params.not_after] = years.map(|year| date_time_ymd(year, 1, 1));
        let key = KeyPair::generate().unwrap();
        (params.self_signed(&key).unwrap(), key)
    }

    async fn handshake(
        served: &(Certificate, KeyPair),
        in_file: &Certificate,
        name: &str,
        server: Server,
    ) -> io::Result<()> {
        use base64::Engine as _;

        let file = tempfile::NamedTempFile::new().unwrap();
        let text = base64::engine::general_purpose::STANDARD.encode(in_file.der());
        std::fs::write(&file, format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")).unwrap();
        let connector = TlsConnector::from(Arc::new(file_config(file.path(), server).unwrap()));

        let key = PrivateKeyDer::try_from(served.1.serialize_der()).unwrap();
        let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().unwrap();
        let config = builder.with_no_client_auth().with_single_cert(vec![served.0.der().clone()], key).unwrap();

        let (near, far) = tokio::io::duplex(1 << 16);
        let name = ServerName::try_from(name.to_owned()).unwrap();
        let (client, _) = tokio::join!(connector.connect(name, near), TlsAcceptor::from(Arc::new(config)).accept(far));
        client.map(drop)
    }

    #[tokio::test]
    async fn a_servers_own_certificate_needs_its_name_and_dates_unless_it_is_a_device() {
        let cases = [
            ([2000, 3000], "db.example", true),
            ([2000, 3000], "other.example", false),
            ([2000, 2001], "db.example", false),
            ([2999, 3000], "db.example", false),
        ];
        for (years, name, is_accepted) in cases {
            let own = self_signed(years);
            assert_eq!(handshake(&own, &own.0, name, Server::Named).await.is_ok(), is_accepted, "{years:?} {name}");
            assert!(handshake(&own, &own.0, name, Server::Device).await.is_ok());
        }
    }

    #[tokio::test]
    async fn another_certificate_is_refused_with_the_way_out() {
        let [own, other] = [[2000, 3000]; 2].map(self_signed);
        for server in [Server::Named, Server::Device] {
            let error = handshake(&other, &own.0, "db.example", server).await.unwrap_err();
            assert!(ca_file::explain(&error).contains("CA:FALSE"), "{error}");
        }

        let error = handshake(&own, &own.0, "other.example", Server::Named).await.unwrap_err();
        assert!(ca_file::explain(&error).contains("subjectAltName"), "{error}");
    }
}
