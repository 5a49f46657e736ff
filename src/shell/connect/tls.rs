//! The client's side of TLS, for programs that are not spoken to by HTTP.

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::tls::ca_file::{client_config, explain};

/// Goes on in TLS with the server that is called `host`. An authority in `ca_file` vouches for it, or one that this machine trusts.
///
/// # Errors
/// If nobody does, or the server does not agree.
pub async fn secure(stream: TcpStream, host: &str, ca_file: Option<&Path>) -> Result<TlsStream<TcpStream>, String> {
    let config = client_config(ca_file)?;
    let name = ServerName::try_from(host.to_owned()).map_err(|_| format!("{host:?} cannot stand in a certificate"))?;
    TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(|error| explain(&error))
}
