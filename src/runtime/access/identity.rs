//! A gateway's key, and the file that holds it.
//!
//! The file is outside the store, so that a gateway keeps its identity if the store is damaged.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use base64::prelude::{BASE64_STANDARD, Engine};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use rustls::SignatureAlgorithm;
use rustls::crypto::ring::sign::any_ecdsa_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::SigningKey;
use tracing::warn;

use crate::file;
use sensorctl_values::id::Hash;

const IDENTITY_FILE: &str = "identity.pem";
/// File of the next key during a rotation.
const NEXT_FILE: &str = "identity.next.pem";
/// Maximum size of a key file. Generated files have 241 bytes.
const FILE_BYTES_MAX: u64 = 64 * 1024;
/// Characters per line of a PEM file (RFC 7468, section 2).
const PEM_LINE: usize = 64;

/// Why the key could not be loaded or created. The file is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The key file cannot be read or written.
    #[error("the key in {path} cannot be {done}: the user that runs sensorctl needs this file, readable and writable")]
    Io { path: PathBuf, done: &'static str, source: io::Error },
    /// The file holds no valid key.
    #[error(
        "{path} is damaged: {why}. Restore it from a backup, or delete it: the gateway then makes a new key, and needs a \
         new token if its cluster is closed"
    )]
    Damaged { path: PathBuf, why: String },
}

/// Why a file holds no usable key.
#[derive(Debug, thiserror::Error)]
enum KeyError {
    #[error("it holds no private key")]
    Missing,
    #[error("{0}")]
    Pem(rustls::pki_types::pem::Error),
    #[error("its key is not a P-256 key")]
    WrongAlgorithm,
}

/// A gateway's private P-256 key.
pub struct Identity {
    pkcs8: PrivatePkcs8KeyDer<'static>,
    signing: Arc<dyn SigningKey>,
    public: Vec<u8>,
    key: Hash,
}

impl Identity {
    /// Loads the key from the data directory `dir`, creating both on first use.
    pub fn open(dir: &Path) -> Result<Self, IdentityError> {
        Self::open_or_make(dir, IDENTITY_FILE)
    }

    /// The next key, if a rotation is pending.
    pub fn next(dir: &Path) -> Result<Option<Self>, IdentityError> {
        Self::read_from(dir.join(NEXT_FILE))
    }

    /// Opens the next key, and makes it if there is none.
    pub fn make_next(dir: &Path) -> Result<Self, IdentityError> {
        Self::open_or_make(dir, NEXT_FILE)
    }

    /// Replaces the current key with the next one.
    pub fn take_next(dir: &Path) -> io::Result<()> {
        fs::rename(dir.join(NEXT_FILE), dir.join(IDENTITY_FILE))?;
        file::sync_dir(dir)
    }

    fn open_or_make(dir: &Path, name: &str) -> Result<Self, IdentityError> {
        let path = dir.join(name);
        if let Some(stored) = Self::read_from(path.clone())? {
            return Ok(stored);
        }
        let created = Self::in_memory();
        let written = write(dir, &path, created.pem().as_bytes());
        written.map_err(|source| IdentityError::Io { path, done: "written", source })?;
        Ok(created)
    }

    fn read_from(path: PathBuf) -> Result<Option<Self>, IdentityError> {
        match read(&path) {
            Ok(text) => {
                Self::from_pem(&text).map(Some).map_err(|error| IdentityError::Damaged { path, why: error.to_string() })
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(IdentityError::Io { path, done: "read", source }),
        }
    }

    /// Whether the gateway whose data directory is `dir` has a key already.
    pub fn exists(dir: &Path) -> bool {
        dir.join(IDENTITY_FILE).exists()
    }

    /// A new ephemeral key.
    ///
    /// # Panics
    /// If the operating system has no randomness to give.
    pub fn in_memory() -> Self {
        let created = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &SystemRandom::new());
        let created = created.expect("the operating system gives random bytes");
        Self::from_pkcs8(created.as_ref().to_vec().into()).expect("a generated key is valid")
    }

    fn from_pem(text: &[u8]) -> Result<Self, KeyError> {
        let pkcs8 = PrivatePkcs8KeyDer::from_pem_slice(text).map_err(|error| match error {
            rustls::pki_types::pem::Error::NoItemsFound => KeyError::Missing,
            other => KeyError::Pem(other),
        })?;
        Self::from_pkcs8(pkcs8)
    }

    fn from_pkcs8(pkcs8: PrivatePkcs8KeyDer<'static>) -> Result<Self, KeyError> {
        let key = PrivateKeyDer::Pkcs8(pkcs8.clone_key());
        let signing = any_ecdsa_type(&key).map_err(|_| KeyError::WrongAlgorithm)?;
        let p256 = signing.choose_scheme(&[rustls::SignatureScheme::ECDSA_NISTP256_SHA256]);
        if signing.algorithm() != SignatureAlgorithm::ECDSA || p256.is_none() {
            return Err(KeyError::WrongAlgorithm);
        }
        let public = signing.public_key().expect("an ECDSA key has a public key").to_vec();
        let key = Hash::of(&public);
        Ok(Self { pkcs8, signing, public, key })
    }

    /// The id by which other gateways know this key: the SHA-256 of its SubjectPublicKeyInfo.
    pub fn key(&self) -> Hash {
        self.key
    }

    /// The key's SubjectPublicKeyInfo.
    pub(crate) fn public(&self) -> &[u8] {
        &self.public
    }

    /// The signing key.
    pub fn signing(&self) -> &Arc<dyn SigningKey> {
        &self.signing
    }

    /// The private key as PKCS#8, for creating a certificate.
    pub fn pkcs8(&self) -> &PrivatePkcs8KeyDer<'static> {
        &self.pkcs8
    }

    /// Makes the key in this text that of the gateway whose data directory is `dir`, if `accepts` takes it.
    ///
    /// # Errors
    /// If the text holds no key, or the directory cannot be written.
    pub fn install(dir: &Path, pem: &str, accepts: impl Fn(&Hash) -> bool) -> io::Result<bool> {
        let identity = Self::from_pem(pem.as_bytes()).map_err(io::Error::other)?;
        if !accepts(&identity.key) {
            return Ok(false);
        }
        write(dir, &dir.join(IDENTITY_FILE), identity.pem().as_bytes()).map(|()| true)
    }

    /// The private key, as its file has it.
    pub fn pem(&self) -> String {
        let text = BASE64_STANDARD.encode(self.pkcs8.secret_pkcs8_der());
        let lines = text.as_bytes().chunks(PEM_LINE).map(|line| std::str::from_utf8(line).expect("base64 is ASCII"));
        let lines: Vec<&str> = lines.collect();
        format!("-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n", lines.join("\n"))
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("key", &self.key).finish_non_exhaustive()
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    if file.metadata()?.permissions().mode() & 0o077 != 0 {
        warn!(path = %path.display(), "other users of this machine can read the gateway's key; `chmod 600` keeps it secret");
    }
    let mut text = Vec::new();
    io::Read::read_to_end(&mut io::Read::take(file, FILE_BYTES_MAX), &mut text)?;
    Ok(text)
}

/// Writes the file atomically, readable only by this user.
fn write(dir: &Path, path: &Path, text: &[u8]) -> io::Result<()> {
    file::create_private_dir(dir)?;
    file::replace_with(path, text, &file::Options { mode: 0o600, ..Default::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_keeps_its_key_and_nobody_else_reads_it() {
        let dir = tempfile::tempdir().unwrap();
        let home = dir.path().join("new/gw-1");
        let created = Identity::open(&home).unwrap();
        let mode = fs::metadata(home.join(IDENTITY_FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(Identity::open(&home).unwrap().key(), created.key());
        assert_eq!(fs::read_dir(&home).unwrap().count(), 1, "nothing else is left");
        assert_ne!(Identity::in_memory().key(), created.key());
    }

    #[test]
    fn leftovers_of_an_interrupted_start_are_ignored() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("identity.pem.new"), "half").unwrap();
        let created = Identity::open(dir.path()).unwrap();
        assert_eq!(Identity::open(dir.path()).unwrap().key(), created.key());
    }

    #[test]
    fn a_damaged_key_file_is_kept_and_the_error_suggests_a_fix() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(IDENTITY_FILE);
        let whole = Identity::in_memory().pem();
        let other = "-----BEGIN PRIVATE KEY-----\nMC4CAQAwBQYDK2VwBCIEIA==\n-----END PRIVATE KEY-----\n";
        for text in ["", "junk", &whole[..100], &whole.replace("MIG", "MIH"), other] {
            fs::write(&path, text).unwrap();
            let error = Identity::open(dir.path()).unwrap_err().to_string();
            assert!(error.contains("identity.pem is damaged") && error.contains("delete it"), "{error}");
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
        }
    }

    #[test]
    fn the_secret_is_in_no_log() {
        let identity = Identity::in_memory();
        let debug_text = format!("{identity:?}");
        assert_eq!(debug_text, format!("Identity {{ key: {:?}, .. }}", identity.key()));
    }
}
