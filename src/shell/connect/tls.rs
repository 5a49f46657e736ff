//! Client-side TLS for protocols other than HTTP.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::tls::ca_file::{client_config, explain};

/// Upgrades a stream to TLS, verifying `host` against `ca_file` or the system's trust store.
///
/// # Errors
/// If the certificate is not trusted, or the handshake fails.
pub async fn secure(stream: TcpStream, host: &str, ca_file: Option<&Path>) -> Result<TlsStream<TcpStream>, String> {
    let config = client_config(ca_file).map_err(|error| error.to_string())?;
    let name = ServerName::try_from(host.to_owned()).map_err(|_| format!("{host:?} is not a valid TLS server name"))?;
    TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(|error| explain(&error))
}
