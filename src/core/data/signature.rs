//! Signatures of entries, in batches (rules G1 to G4 of the protocol page).
//!
//! A batch is an entry of its own, `@signed/…`, with the digests of other entries of its origin. So it spreads and is repaired
//! like any entry.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::data::base64_bytes;
use crate::data::hlc::Hlc;
use crate::data::state::entry::{KeyRef, Scope, Value};
use sensorctl_values::id::{Channel, Hash};

/// Channels of batches begin with this.
pub const SIGNED: &str = "@signed/";
/// Maximum number of entries of one batch, whose value then has 22 KB.
pub const BATCH_MAX: usize = 1024;
/// Domain separation from the TLS signatures made with the same key.
const CONTEXT: &[u8] = b"sensorctl signed entries 1\0";

/// The first half of the SHA-256 of an entry with its key.
pub type Digest = [u8; 16];

/// The gateway's key. The driver provides it, since the core has no cryptography and no randomness.
pub trait Signer: Send + Sync {
    /// A signature of `message`, together with the public key.
    fn sign(&self, message: &[u8]) -> Vec<u8>;
    /// The key that has made this signature of `message`, as the roster names keys; `None` if it is not valid.
    fn verify(&self, message: &[u8], signature: &[u8]) -> Option<Hash>;
}

/// The value of `@signed/…`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    #[serde(with = "base64_bytes")]
    digests: Vec<u8>,
    #[serde(with = "base64_bytes")]
    signature: Vec<u8>,
}

impl Batch {
    /// Signs digests as the entry with this key, stamp and scope. So a batch cannot be sent again as a newer one.
    pub fn sign(signer: &dyn Signer, key: KeyRef<'_>, stamp: Hlc, scope: Scope, digests: &[Digest]) -> Self {
        let digests = digests.as_flattened().to_vec();
        Self { signature: signer.sign(&[CONTEXT, &hash(key, stamp, scope, &digests)].concat()), digests }
    }

    /// The key that has signed it as the entry with this key, stamp and scope.
    pub fn verify(&self, signer: &dyn Signer, key: KeyRef<'_>, stamp: Hlc, scope: Scope) -> Option<Hash> {
        signer.verify(&[CONTEXT, &hash(key, stamp, scope, &self.digests)].concat(), &self.signature)
    }

    /// The entries that it covers.
    pub(crate) fn digests(&self) -> &[Digest] {
        self.digests.as_chunks().0
    }
}

/// True for the channel of a batch.
pub(crate) fn is_batch(channel: &Channel) -> bool {
    channel.as_str().starts_with(SIGNED)
}

/// The digest of an entry.
pub fn digest(key: KeyRef<'_>, stamp: Hlc, scope: Scope, value: &Value) -> Digest {
    let hash = hash(key, stamp, scope, value.as_str().as_bytes());
    std::array::from_fn(|i| hash[i])
}

/// Names have no zero byte, so different entries never give the same input.
fn hash(key: KeyRef<'_>, stamp: Hlc, scope: Scope, content: &[u8]) -> [u8; 32] {
    let origin = key.origin.as_str().as_bytes();
    let channel = key.channel.as_str().as_bytes();
    let parts = [origin, &[0], channel, &[0], &stamp.bits().to_be_bytes(), &[u8::from(scope.is_global())], content];
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize().into()
}

/// For simulations: anybody could make these signatures, and simulated gateways make only their own.
pub struct SimulatedSigner(pub Hash);

impl Signer for SimulatedSigner {
    fn sign(&self, message: &[u8]) -> Vec<u8> {
        serde_json::to_vec(&(self.0, Hash::of(message))).expect("hashes are JSON")
    }

    fn verify(&self, message: &[u8], signature: &[u8]) -> Option<Hash> {
        let (key, signed): (Hash, Hash) = serde_json::from_slice(signature).ok()?;
        (signed == Hash::of(message)).then_some(key)
    }
}
