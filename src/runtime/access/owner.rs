//! How a program on a gateway's machine proves that it runs as root or as the gateway's own user: it can read a secret in the
//! data directory.
//!
//! The socket's owner proves nothing, since a port forward or proxy connects as its own user. The proof is an HMAC of
//! the address that the program dialed, so a listener at another address cannot replay it here.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::path::Path;

use data_encoding::HEXLOWER;
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::file;

const FILE: &str = "owner.secret";
const SECRET_BYTES: usize = 32;

/// Writes the secret into a data directory, unless there is one.
pub fn prepare(dir: &Path) -> io::Result<()> {
    if read(dir).is_some() {
        return Ok(());
    }
    let mut secret = [0; SECRET_BYTES];
    SystemRandom::new()
        .fill(&mut secret)
        .map_err(|_| io::Error::other("the operating system gives no random bytes"))?;
    // Regenerate a secret that a power cut has damaged.
    file::replace_with(&dir.join(FILE), &secret, &file::Options { mode: 0o600, sync: false, ..Default::default() })
}

/// The proof for the gateway with this data directory, called at `addr`; `None` if this process cannot read the secret.
pub fn prove(dir: &Path, addr: SocketAddr) -> Option<String> {
    Some(HEXLOWER.encode(hmac::sign(&read(dir)?, message(addr).as_bytes()).as_ref()))
}

/// Checks the proof of a client that has called this gateway at `addr`.
pub fn verify(dir: &Path, addr: SocketAddr, proof: &[u8]) -> bool {
    let both = HEXLOWER.decode(proof).ok().zip(read(dir));
    both.is_some_and(|(proof, key)| hmac::verify(&key, message(addr).as_bytes(), &proof).is_ok())
}

fn message(addr: SocketAddr) -> String {
    format!("{} {}", addr.ip().to_canonical(), addr.port())
}

fn read(dir: &Path) -> Option<hmac::Key> {
    let path = dir.join(FILE);
    let mut secret = [0; SECRET_BYTES];
    // The directory's path comes from the server. Accept only a regular file: reading a pipe would block the client.
    fs::symlink_metadata(&path).ok().filter(fs::Metadata::is_file)?;
    File::open(path).ok()?.read_exact(&mut secret).ok()?;
    // Some file systems leave zeros after a power cut.
    (secret != [0; SECRET_BYTES]).then(|| hmac::Key::new(hmac::HMAC_SHA256, &secret))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_holds_for_one_gateway_at_one_address() {
        let (ours, theirs) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (ours, theirs, addr) = (ours.path(), theirs.path(), |text: &str| text.parse().unwrap());
        assert_eq!(prove(ours, addr("127.0.0.1:7501")), None);
        prepare(ours).unwrap();
        let proof = prove(ours, addr("127.0.0.1:7501")).unwrap();
        prepare(ours).and_then(|()| prepare(theirs)).unwrap();
        assert!(verify(ours, addr("[::ffff:127.0.0.1]:7501"), proof.as_bytes()));
        assert!(!verify(ours, addr("127.0.0.1:8000"), proof.as_bytes()));
        assert!(!verify(theirs, addr("127.0.0.1:7501"), proof.as_bytes()));
        assert!(!verify(ours, addr("127.0.0.1:7501"), b""));
    }
}
