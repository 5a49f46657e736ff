//! Signs and verifies batches of entries with gateways' keys: ECDSA with P-256 and SHA-256.

use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _, UnparsedPublicKey,
};

use crate::access::Identity;
use sensorctl_core::data::signature::Signer;
use sensorctl_values::id::Hash;

/// Bytes of an uncompressed point. A signature begins with it, and `r` and `s` follow.
const POINT_BYTES: usize = 65;

pub(crate) struct KeySigner {
    pair: EcdsaKeyPair,
    random: SystemRandom,
    /// The bytes that precede the point in every SubjectPublicKeyInfo of this curve.
    prefix: Vec<u8>,
}

impl KeySigner {
    pub(crate) fn new(identity: &Identity) -> Option<Self> {
        let random = SystemRandom::new();
        let public = identity.public();
        let pkcs8 = identity.pkcs8().secret_pkcs8_der();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, pkcs8, &random).ok()?;
        Some(Self { prefix: public.strip_suffix(pair.public_key().as_ref())?.to_vec(), pair, random })
    }
}

impl Signer for KeySigner {
    fn sign(&self, message: &[u8]) -> Vec<u8> {
        let signature = self.pair.sign(&self.random, message).expect("the operating system gives random bytes");
        [self.pair.public_key().as_ref(), signature.as_ref()].concat()
    }

    fn verify(&self, message: &[u8], signature: &[u8]) -> Option<Hash> {
        let (point, signature) = signature.split_at_checked(POINT_BYTES)?;
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(message, signature).ok()?;
        Some(Hash::of(&[&self.prefix, point].concat()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_names_the_key_of_the_roster_and_fits_one_message() {
        let (ours, theirs) = (Identity::in_memory(), Identity::in_memory());
        let (verifier, signature) = (KeySigner::new(&ours).unwrap(), KeySigner::new(&theirs).unwrap().sign(b"21.5"));
        assert_eq!(verifier.verify(b"21.5", &signature), Some(theirs.key()));
        assert_eq!(verifier.verify(b"21.6", &signature), None);
        let under_our_key = [&verifier.sign(b"")[..POINT_BYTES], &signature[POINT_BYTES..]].concat();
        assert_eq!(verifier.verify(b"21.5", &under_our_key), None);
        assert!((0..signature.len()).step_by(16).all(|end| verifier.verify(b"21.5", &signature[..end]).is_none()));
    }
}
