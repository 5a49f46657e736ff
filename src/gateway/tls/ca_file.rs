//! The setting `ca_file`: certificates of the authorities that a client trusts.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{CertificateError, ClientConfig, RootCertStore};

use crate::tls::provider;
use sensorctl_api::text::{cause, chain};

/// The hint for a server certificate that no trusted authority has signed.
pub(crate) const UNKNOWN_ISSUER_HINT: &str = "name the authority that has signed its certificate in ca_file";

/// Why a file of certificate authorities is unusable. The message follows the name of the setting.
#[derive(Debug, thiserror::Error)]
pub enum CaFileError {
    #[error("cannot be read: {file}: {error}")]
    Unreadable { file: PathBuf, error: std::io::Error },
    #[error("names {file}, which is damaged: {error}")]
    Damaged { file: PathBuf, error: Box<dyn Error + Send + Sync> },
    #[error("names {file}, which has no certificate; write those of your authorities into it as PEM")]
    NoCertificate { file: PathBuf },
}

/// Reads the certificates of authorities from a PEM file.
///
/// # Errors
/// What is wrong with the file, as words that follow the name of the setting.
pub(crate) fn read(path: &Path) -> Result<Vec<CertificateDer<'static>>, CaFileError> {
    let text = fs::read(path).map_err(|error| CaFileError::Unreadable { file: path.into(), error })?;

    let damaged = |error: Box<dyn Error + Send + Sync>| CaFileError::Damaged { file: path.into(), error };
    let found: Vec<_> =
        CertificateDer::pem_slice_iter(&text).collect::<Result<_, _>>().map_err(|error| damaged(error.into()))?;
    if found.is_empty() {
        return Err(CaFileError::NoCertificate { file: path.into() });
    }

    let mut store = RootCertStore::empty();
    for certificate in &found {
        store.add(certificate.clone()).map_err(|error| damaged(error.into()))?;
    }
    Ok(found)
}

/// Why a client cannot verify servers.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    #[error("ca_file {0}")]
    CaFile(#[from] CaFileError),
    #[error("ca_file cannot be used: {error}")]
    Verifier { error: rustls::client::VerifierBuilderError },
    #[error(
        "no CA certificates were found to verify the server; install the package ca-certificates, or name a \
         file in ca_file"
    )]
    NoAuthorities,
}

/// TLS settings of a client that trusts these authorities.
pub(crate) fn trusting(authorities: RootCertStore) -> ClientConfig {
    let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    config.expect("the provider has suites for each version").with_root_certificates(authorities).with_no_client_auth()
}

/// How to make a certificate that all clients accept.
const MAKE_ONE: &str = "`openssl req -x509 -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:HOST …` makes one for \
                        ca_file; write IP:ADDRESS for an address";

/// The error of a connection in words, with the way out if the server's certificate is refused.
pub(crate) fn explain(error: &(dyn Error + 'static)) -> String {
    let Some(rustls::Error::InvalidCertificate(fault)) = cause(error) else { return chain(error) };
    // rustls passes these errors of its verifier on without a type that could be matched.
    let debug_text = format!("{fault:?}");

    match fault {
        CertificateError::UnknownIssuer => format!("{}; {UNKNOWN_ISSUER_HINT}", chain(error)),
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            format!("{}; use a name from its subjectAltName, or another certificate: {MAKE_ONE}", chain(error))
        }
        CertificateError::Other(_) if debug_text.contains("UnsupportedCertVersion") => {
            format!("its certificate is of X.509 version 1, which cannot name a server: {MAKE_ONE}")
        }
        CertificateError::Other(_) if debug_text.contains("CaUsedAsEndEntity") => {
            format!(
                "its certificate is not the one in ca_file, or this is mail, which takes none with CA:TRUE: {MAKE_ONE}"
            )
        }
        _ => chain(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_authorities_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ca.pem");
        let why = |path: &Path| read(path).unwrap_err().to_string();
        assert!(why(&path).starts_with("cannot be read"));
        fs::write(&path, "").unwrap();
        assert!(why(&path).contains("no certificate"));
        fs::write(&path, "-----BEGIN CERTIFICATE-----\nbm90IG9uZQ==\n-----END CERTIFICATE-----\n").unwrap();
        assert!(why(&path).contains("damaged"));
    }
}
