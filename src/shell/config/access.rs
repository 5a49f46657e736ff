//! How a gateway comes into a closed cluster, and who may use its API: the section `[access]`.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::config::token::{RawToken, TokenSource};
use sensorctl_core::roster::Role;

/// The section as a file has it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawAccess {
    pub token: RawToken,
    pub local: Vec<Role>,
    pub anyone: Vec<Role>,
    pub certificate: String,
}

impl Default for RawAccess {
    fn default() -> Self {
        Self {
            token: RawToken::default(),
            local: vec![Role::Read, Role::Write, Role::Admin],
            anyone: Vec::new(),
            certificate: String::new(),
        }
    }
}

/// How a gateway comes in, what clients of a closed cluster may do without a token, and what they are shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessConfig {
    /// With what the gateway comes in at its first start.
    pub token: Option<TokenSource>,
    /// Roles of programs on this machine.
    pub local: Vec<Role>,
    /// Roles of all others.
    pub anyone: Vec<Role>,
    /// A file with a certificate and its key, instead of what the gateway makes itself.
    pub certificate: Option<PathBuf>,
}
