//! The setting `ca_file`: certificates of the authorities that a client trusts.

use std::fs;
use std::path::Path;

use reqwest::Certificate;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use crate::text::chain;

/// Reads the certificates of authorities from a PEM file.
///
/// # Errors
/// What is wrong with the file, as words that follow the name of the setting.
pub fn authorities(path: &Path) -> Result<Vec<Certificate>, String> {
    let file = path.display();
    let text = fs::read(path).map_err(|error| format!("cannot be read: {file}: {error}"))?;
    let damaged = |why: String| format!("names {file}, which is damaged: {why}");
    let found: Vec<CertificateDer<'_>> =
        CertificateDer::pem_slice_iter(&text).collect::<Result<_, _>>().map_err(|error| damaged(error.to_string()))?;
    if found.is_empty() {
        return Err(format!("names {file}, which has no certificate; write those of your authorities into it as PEM"));
    }
    let mut store = RootCertStore::empty();
    let read = |certificate: CertificateDer<'_>| {
        let read = Certificate::from_der(&certificate).map_err(|error| damaged(chain(&error)))?;
        store.add(certificate.into_owned()).map_err(|error| damaged(error.to_string()))?;
        Ok(read)
    };
    found.into_iter().map(read).collect()
}
