//! TLS configuration and peer authentication.
//!
//! Gateways present raw public keys (RFC 7250), without names, dates or a CA. So a wrong clock has no effect and
//! nothing expires. Keys are authorized during the handshake; `rustls` does all cryptography.
//!
//! Invariant: sessions are never resumed, since a removed gateway could reconnect that way.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::{CryptoProvider, ring, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, NoServerSessionStorage};
use rustls::sign::CertifiedKey;
use rustls::time_provider::TimeProvider;
use rustls::version::TLS13;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, CommonState, DigitallySignedStruct, DistinguishedName, Error,
    ServerConfig, SignatureScheme,
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client};

use crate::access::{Identity, Keyring};
use sensorctl_core::interface::message::session::ErrorCode;
use sensorctl_values::id::Hash;

/// The first byte of every handshake. A plain frame starts with the high byte of its length, which is smaller.
pub(super) const HANDSHAKE: u8 = 0x16;
/// ALPN protocol of cluster members.
pub(crate) const MEMBERS: &[u8] = b"sensorctl";
/// ALPN protocol of gateways that join with a token.
pub(crate) const NEWCOMERS: &[u8] = b"sensorctl-join";

/// A peer without TLS answers a handshake by closing or with HELLO.
pub(crate) const NO_TLS: &str =
    "the server there speaks no TLS, so it is not a gateway of this cluster: check the address";

/// Decides whether a key is accepted.
type KeyFilter = Box<dyn Fn(&Hash) -> Result<(), KeyRefusal> + Send + Sync>;

/// Why a key is not accepted. The peer learns it from the TLS alert.
pub(super) enum KeyRefusal {
    /// `access_denied`.
    Removed,
    /// `unknown_ca`.
    Unknown,
}

/// Accepts any key that passes the predicate, if the peer proves possession.
struct Verifier {
    verifier: KeyFilter,
    provider: Arc<CryptoProvider>,
}

/// The peer's key, always present after a completed handshake.
pub(super) fn key_of(session: &CommonState) -> Option<Hash> {
    session.peer_certificates()?.first().map(|key| Hash::of(key))
}

/// Server configuration for `protocol` and the accepted keys.
pub(super) fn server(identity: &Identity, protocol: &[u8], accepts_key: KeyFilter) -> Arc<ServerConfig> {
    let provider = provider();
    let verifier = Arc::new(Verifier { verifier: accepts_key, provider: provider.clone() });
    let config = ServerConfig::builder_with_details(provider, Arc::new(NoTime)).with_protocol_versions(&[&TLS13]);
    let config = config.expect("the provider knows TLS 1.3").with_client_cert_verifier(verifier);
    let mut config =
        config.with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(certified_key(identity))));
    config.alpn_protocols = vec![protocol.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    // A machine without fast AES chooses the cipher for both ends.
    config.ignore_client_order = !has_aes();
    Arc::new(config)
}

/// Client configuration for `protocol` and the accepted keys.
fn client(identity: &Identity, protocol: &[u8], accepts_key: KeyFilter) -> Arc<ClientConfig> {
    let provider = provider();
    let verifier = Arc::new(Verifier { verifier: accepts_key, provider: provider.clone() });
    let config = ClientConfig::builder_with_details(provider, Arc::new(NoTime)).with_protocol_versions(&[&TLS13]);
    let config = config.expect("the provider knows TLS 1.3").dangerous().with_custom_certificate_verifier(verifier);
    let mut config =
        config.with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(certified_key(identity))));
    config.alpn_protocols = vec![protocol.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_sni = false;
    Arc::new(config)
}

/// Performs a mutually authenticated handshake on `stream`, accepting only a peer key that passes the predicate.
///
/// # Errors
/// Any handshake error; [`why`] describes it.
pub(super) async fn call(
    stream: TcpStream,
    identity: &Identity,
    protocol: &[u8],
    verifier: KeyFilter,
) -> io::Result<client::TlsStream<TcpStream>> {
    // Unused: raw keys have no names.
    let name = ServerName::try_from("sensorctl").expect("the name is valid");
    TlsConnector::from(client(identity, protocol, verifier)).connect(name, stream).await
}

/// Accepts the keys on the roster, or any key while there is no roster.
pub(super) fn members(keyring: &Arc<Keyring>) -> KeyFilter {
    let keyring = keyring.clone();
    Box::new(move |key| {
        let roster = keyring.roster();
        if !roster.is_closed() || roster.gateway(key).is_some() {
            return Ok(());
        }
        Err(if roster.mentions(key) { KeyRefusal::Removed } else { KeyRefusal::Unknown })
    })
}

/// Whether a handshake failed because we rejected the peer's key.
pub(super) fn is_stranger(error: &io::Error) -> bool {
    matches!(of_tls(error), Some(Error::InvalidCertificate(_)))
}

/// How the authenticated peer has refused our key, if it has.
pub(super) fn refusal(error: &io::Error) -> Option<ErrorCode> {
    match of_tls(error)? {
        Error::AlertReceived(AlertDescription::AccessDenied) => Some(ErrorCode::Access),
        Error::AlertReceived(AlertDescription::UnknownCA) => Some(ErrorCode::UnknownKey),
        _ => None,
    }
}

/// Describes a failed handshake; `None` if the failure is unrelated to the peer's identity.
pub(super) fn why(error: &io::Error) -> Option<&'static str> {
    match of_tls(error)? {
        Error::InvalidCertificate(_) => Some(
            "the gateway there does not belong to this cluster: its key is not on the roster. If it has a new disk, it \
             needs a token: `sensorctl token gateway` prints one on any other gateway",
        ),
        Error::AlertReceived(AlertDescription::AccessDenied) => Some(
            "the gateway there does not know the key of this one, which was removed from the cluster or has lost its \
             `identity.pem`: it needs a token, which `sensorctl token gateway` prints on any other gateway",
        ),
        Error::AlertReceived(AlertDescription::UnknownCA) => Some(
            "the gateway there does not know the key of this one, which keeps storing its readings. If that gateway \
             has lost its data, restore it. Otherwise this one needs a token, which `sensorctl token gateway` prints there",
        ),
        Error::InvalidMessage(_) => Some(NO_TLS),
        _ => None,
    }
}

fn of_tls(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

fn certified_key(identity: &Identity) -> Arc<CertifiedKey> {
    let key = CertificateDer::from(identity.public().to_vec());
    Arc::new(CertifiedKey::new(vec![key], identity.signing().clone()))
}

// The provider lacks a post-quantum key exchange; the attribute only silences that warning.
#[allow(deprecated)]
fn provider() -> Arc<CryptoProvider> {
    let mut suites =
        vec![ring::cipher_suite::TLS13_AES_128_GCM_SHA256, ring::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256];
    if !has_aes() {
        suites.reverse();
    }
    // P-384, which the library prefers, costs five times as much.
    let kx_groups = vec![ring::kx_group::X25519, ring::kx_group::SECP256R1];
    Arc::new(CryptoProvider { cipher_suites: suites, kx_groups, ..ring::default_provider() })
}

/// Whether the processor has instructions for AES. Many a small board has none.
fn has_aes() -> bool {
    #[cfg(target_arch = "x86_64")]
    return std::arch::is_x86_feature_detected!("aes");
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("aes");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    false
}

/// Raw keys have no dates and sessions are not resumed, so TLS needs no clock.
#[derive(Debug)]
struct NoTime;

impl TimeProvider for NoTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::ZERO))
    }
}

impl Verifier {
    fn verify_key(&self, key: &CertificateDer<'_>) -> Result<(), Error> {
        (self.verifier)(&Hash::of(key)).map_err(|refusal| match refusal {
            KeyRefusal::Removed => CertificateError::ApplicationVerificationFailure.into(),
            KeyRefusal::Unknown => CertificateError::UnknownIssuer.into(),
        })
    }

    fn signed(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = SubjectPublicKeyInfoDer::from(key.as_ref());
        let known = &self.provider.signature_verification_algorithms;
        verify_tls13_signature_with_raw_key(message, &key, signature, known)
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").finish_non_exhaustive()
    }
}

/// TLS 1.2 is not offered, and never gets here.
fn too_old() -> Result<HandshakeSignatureValid, Error> {
    Err(Error::General("TLS 1.2 is not supported".to_owned()))
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_key(key).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        too_old()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed(message, key, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ECDSA_NISTP256_SHA256]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        key: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify_key(key).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        too_old()
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed(message, key, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ECDSA_NISTP256_SHA256]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}
