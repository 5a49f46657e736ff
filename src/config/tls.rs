//! Reads the certificate files that settings name: `ca_file` and `access.certificate`.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

/// The algorithms of all TLS that a gateway's API and clients use. The cheapest key exchange is preferred.
#[allow(deprecated, reason = "only `ring` provides these algorithms")]
pub fn provider() -> Arc<CryptoProvider> {
    let kx_groups = vec![ring::kx_group::X25519, ring::kx_group::SECP256R1, ring::kx_group::SECP384R1];
    Arc::new(CryptoProvider { kx_groups, ..ring::default_provider() })
}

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
pub fn read_authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, CaFileError> {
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

/// The file's certificate with its chain and key.
///
/// # Errors
/// What is wrong with the file, as the end of a sentence about the setting that names it.
pub fn read_certificate(path: &Path) -> Result<CertifiedKey, String> {
    let file = path.display();
    let text = fs::read(path).map_err(|error| format!("cannot be read: {file}: {error}"))?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let certificates = certificates.map_err(|error| format!("names {file}, which is damaged: {error}"))?;
    if certificates.is_empty() {
        return Err(format!(
            "names {file}, which has no certificate; write certificate, chain and key into one PEM file"
        ));
    }
    let key = PrivateKeyDer::from_pem_slice(&text).map_err(|_| {
        format!("names {file}, which has no private key, or one with a password; add the key to it, without a password")
    })?;
    CertifiedKey::from_der(certificates, key, &provider()).map_err(|error| {
        format!("names {file}, whose key does not match its first certificate, or is damaged: {error}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_authorities_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ca.pem");
        let why = |path: &Path| read_authorities(path).unwrap_err().to_string();
        assert!(why(&path).starts_with("cannot be read"));
        fs::write(&path, "").unwrap();
        assert!(why(&path).contains("no certificate"));
        fs::write(&path, "-----BEGIN CERTIFICATE-----\nbm90IG9uZQ==\n-----END CERTIFICATE-----\n").unwrap();
        assert!(why(&path).contains("damaged"));
    }
}
