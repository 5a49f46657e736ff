//! The client's side of TLS, for programs that are not spoken to by HTTP.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::text::chain;
use crate::tls::provider;

/// Goes on in TLS with the server that is called `host`. An authority in `ca_file` vouches for it, or one that this machine trusts.
///
/// # Errors
/// If nobody does, or the server does not agree.
pub async fn secure(stream: TcpStream, host: &str, ca_file: Option<&Path>) -> Result<TlsStream<TcpStream>, String> {
    let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config = config.map_err(|error| chain(&error))?;
    let config = config.with_root_certificates(authorities(ca_file)?).with_no_client_auth();
    let name = ServerName::try_from(host.to_owned()).map_err(|_| format!("{host:?} cannot stand in a certificate"))?;
    TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(|error| hinted(chain(&error)))
}

/// Says what to do if nobody vouches for a certificate.
pub fn hinted(why: String) -> String {
    match why.contains("UnknownIssuer") {
        true => format!("{why}; name the authority that has signed its certificate in ca_file"),
        false => why,
    }
}

fn authorities(ca_file: Option<&Path>) -> Result<RootCertStore, String> {
    let mut store = RootCertStore::empty();
    match ca_file {
        Some(file) => {
            let wrong = |why: String| format!("ca_file {} cannot be used: {why}", file.display());
            for certificate in CertificateDer::pem_file_iter(file).map_err(|error| wrong(error.to_string()))? {
                let certificate = certificate.map_err(|error| wrong(error.to_string()))?;
                store.add(certificate).map_err(|error| wrong(error.to_string()))?;
            }
        }
        None => drop(store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs)),
    }
    match store.is_empty() {
        true => Err("no authority is known that could vouch for the server; name one by ca_file".to_owned()),
        false => Ok(store),
    }
}
