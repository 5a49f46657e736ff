//! The API's TLS certificate: made from the gateway's own key, or read from a file.
//!
//! The self-signed chain has two parts, so that programs can pin one: a root that names only the key, and a leaf with
//! the current names and addresses.

use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, SanType, SerialNumber, date_time_ymd,
};
use rustls::sign::CertifiedKey;
use tracing::warn;

use sensorctl_config::tls::read_certificate;
use sensorctl_runtime::access::Identity;
use sensorctl_runtime::entropy;

/// A certificate in a file that others renew.
#[derive(Debug)]
pub(crate) struct CertificateFile {
    path: PathBuf,
    /// The last certificate read, and the file's modification time then.
    cached: Mutex<(Option<SystemTime>, Option<Arc<CertifiedKey>>)>,
}

impl CertificateFile {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self { path, cached: Mutex::default() }
    }

    /// The current certificate, or the previous one while the file is invalid.
    pub(crate) fn get(&self) -> Option<Arc<CertifiedKey>> {
        let written = fs::metadata(&self.path).and_then(|file| file.modified()).ok();
        let mut current = self.cached.lock();
        if current.0 != written || current.1.is_none() {
            match read_certificate(&self.path) {
                Ok(read) => current.1 = Some(Arc::new(read)),
                Err(why) if current.0 != written => warn!("access.certificate {why}"),
                Err(_) => {}
            }
            current.0 = written;
        }
        current.1.clone()
    }
}

/// A certificate of the gateway's own key. Names that cannot stand in one are left out.
///
/// # Panics
/// If the gateway's key cannot sign.
pub(crate) fn own(identity: &Identity, node: &str, names: &[String], addrs: &[IpAddr]) -> Arc<CertifiedKey> {
    let pair = KeyPair::from_pkcs8_der_and_sign_algo(identity.pkcs8(), &PKCS_ECDSA_P256_SHA256);
    let pair = pair.expect("an identity holds a P-256 key");

    let mut root = params_for(&format!("sensorctl {}", identity.key().short()));
    root.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    root.key_usages = vec![KeyUsagePurpose::KeyCertSign];

    let mut leaf = params_for(node);
    leaf.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    leaf.use_authority_key_identifier_extension = true;

    let alt_names = names.iter().filter_map(|name| match name.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(addr) => Some(SanType::IpAddress(addr)),
        Err(_) => name.as_str().try_into().ok().map(SanType::DnsName),
    });
    leaf.subject_alt_names = alt_names.collect();
    for addr in addrs.iter().map(|addr| SanType::IpAddress(*addr)) {
        if !leaf.subject_alt_names.contains(&addr) {
            leaf.subject_alt_names.push(addr);
        }
    }

    let certificate = root.self_signed(&pair).expect("the key signs");
    let leaf = leaf.signed_by(&pair, &Issuer::from_params(&root, &pair)).expect("the key signs");
    Arc::new(CertifiedKey::new(vec![leaf.der().clone(), certificate.der().clone()], identity.signing().clone()))
}

/// Uses a validity period that covers any gateway's or client's clock, and a unique serial number, since browsers
/// reject duplicates.
fn params_for(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = date_time_ymd(1970, 1, 1);
    params.not_after = date_time_ymd(4096, 1, 1);
    params.serial_number = Some(SerialNumber::from_slice(&(entropy::bits() >> 1).to_be_bytes()));
    params
}
