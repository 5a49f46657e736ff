//! TLS on the API's port.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::io;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use crate::tls::by_key::BY_KEY;
use crate::tls::certificate;
use crate::tls::certificate::CertificateFile;
use sensorctl_config::tls::provider;
use sensorctl_runtime::access::Keyring;

/// How a TLS connection begins: the type of a record with a handshake (RFC 8446, section 5.1).
const HANDSHAKE: u8 = 0x16;
/// Maximum local addresses in the certificate.
const ADDRS_MAX: usize = 64;

/// A connection, with or without TLS.
pub(super) type Stream = Either<TcpStream, TlsStream<TcpStream>>;

/// The server's side of TLS.
pub(super) struct Tls {
    keyring: Arc<Keyring>,
    node: String,
    names: Vec<String>,
    certificate: Option<Arc<CertificateFile>>,
    /// The addresses that clients have called, with a certificate for all of them.
    current: Mutex<(BTreeSet<IpAddr>, Arc<ServerConfig>)>,
}

impl Tls {
    /// TLS for a gateway with these names. It shows browsers `certificate` instead of its own if there is one.
    pub(super) fn new(
        keyring: Arc<Keyring>,
        node: &str,
        names: &[String],
        certificate: Option<CertificateFile>,
    ) -> Self {
        let names: Vec<String> = names.iter().map(String::as_str).chain(["localhost"]).map(str::to_owned).collect();
        let names: Vec<String> = BTreeSet::from_iter(names).into_iter().collect();
        let certificate = certificate.map(Arc::new);
        let addrs = BTreeSet::from([Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]);
        let config = config(&keyring, node, &names, &addrs, certificate.clone());
        Self { keyring, node: node.to_owned(), names, certificate, current: Mutex::new((addrs, config)) }
    }

    /// Opens a connection with or without TLS, as the client chooses. Also returns whether it has TLS.
    ///
    /// # Errors
    /// If the client disconnects or the handshake fails.
    pub(super) async fn open(&self, stream: TcpStream) -> io::Result<(Stream, bool)> {
        let mut first = [0];
        stream.peek(&mut first).await?;
        if first != [HANDSHAKE] {
            return Ok((Either::Left(stream), false));
        }
        let config = self.config_at(stream.local_addr()?.ip().to_canonical());
        let stream = TlsAcceptor::from(config).accept(stream).await?;
        Ok((Either::Right(stream), true))
    }

    /// The TLS configuration for a client that connected to this local address.
    fn config_at(&self, addr: IpAddr) -> Arc<ServerConfig> {
        let mut certificate = self.current.lock();
        if certificate.0.len() < ADDRS_MAX && certificate.0.insert(addr) {
            certificate.1 = config(&self.keyring, &self.node, &self.names, &certificate.0, self.certificate.clone());
        }
        certificate.1.clone()
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("node", &self.node).finish_non_exhaustive()
    }
}

fn config(
    keyring: &Keyring,
    node: &str,
    names: &[String],
    addrs: &BTreeSet<IpAddr>,
    certificate: Option<Arc<CertificateFile>>,
) -> Arc<ServerConfig> {
    let addrs: Vec<IpAddr> = addrs.iter().copied().collect();
    let own = certificate::own(keyring.identity(), node, names, &addrs);

    let config = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config = config.expect("the provider has suites for each version").with_no_client_auth();
    let mut config = config.with_cert_resolver(Arc::new(CertificateResolver { own, certificate }));

    // A resumed session would outlive the removal of its key.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config)
}

/// Chooses the certificate for a client.
#[derive(Debug)]
struct CertificateResolver {
    own: Arc<CertifiedKey>,
    certificate: Option<Arc<CertificateFile>>,
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let by_key = hello.alpn().is_some_and(|mut offered| offered.any(|protocol| protocol == BY_KEY));
        let certificate = if by_key { None } else { self.certificate.as_ref() };
        Some(certificate.and_then(|file| file.get()).unwrap_or_else(|| self.own.clone()))
    }
}
