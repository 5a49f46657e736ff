//! Access control: this gateway's identity, the known keys, and token encoding.
//!
//! The core maintains the roster. This module holds the gateway's private key and a current copy of the roster, so that
//! links and the API can check a key synchronously.

pub mod owner;
pub mod seed;

mod cluster;
mod identity;
mod signer;
mod token;

use std::sync::Arc;

use parking_lot::RwLock;

use sensorctl_core::data::roster::{Change, Roster};
use sensorctl_values::id::Hash;

pub use cluster::ClusterIdentity;
pub use identity::{Identity, IdentityError};
pub(crate) use signer::KeySigner;
pub use token::{Kind, Secret, Token, TokenError};

/// A gateway's own key, and the roster of known keys.
#[derive(Debug)]
pub struct Keyring {
    identity: Identity,
    roster: RwLock<Arc<Roster>>,
}

impl Keyring {
    /// A keyring with the roster as it was when the gateway stopped.
    pub fn new(identity: Identity, roster: Roster) -> Self {
        Self { identity, roster: RwLock::new(Arc::new(roster)) }
    }

    /// The id of this gateway's key.
    pub fn key(&self) -> Hash {
        self.identity.key()
    }

    /// The key itself.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The roster as it is now.
    pub fn roster(&self) -> Arc<Roster> {
        self.roster.read().clone()
    }

    /// Replaces the roster for all later checks.
    pub fn set(&self, roster: Arc<Roster>) {
        *self.roster.write() = roster;
    }

    /// Merges changes into the roster for all later checks.
    pub fn merge(&self, changes: Vec<Change>) {
        let mut roster = (*self.roster()).clone();
        roster.merge(changes);
        self.set(Arc::new(roster));
    }

    /// True if only gateways on the roster belong to the cluster.
    pub fn is_closed(&self) -> bool {
        self.roster.read().is_closed()
    }
}
