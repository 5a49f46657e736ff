//! The setting `ca_file`: certificates of the authorities that a client trusts.

use std::error::Error;

use rustls::{CertificateError, ClientConfig, RootCertStore};

use sensorctl_api::text::{cause, chain};
use sensorctl_config::tls::{CaFileError, provider};

/// The hint for a server certificate that no trusted authority has signed.
pub(crate) const UNKNOWN_ISSUER_HINT: &str = "name the authority that has signed its certificate in ca_file";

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
