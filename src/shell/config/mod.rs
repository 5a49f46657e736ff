//! Configuration: TOML is validated into a [`NodeConfig`] once, at startup, and trusted afterwards.
//!
//! [`raw`] has the file schema and defaults, [`mod@check`] the validation, and [`cluster`] local clusters. Precedence:
//! flag, environment, file, default.

pub mod address;
pub mod alarms;
pub mod cluster;
pub mod files;
#[doc(hidden)]
pub mod load;
pub mod mqtt;
pub mod outputs;
pub mod paths;
pub mod raw;
#[doc(hidden)]
pub mod receivers;
#[doc(hidden)]
pub mod rules;
pub mod sources;
pub mod tuning;
pub mod units;
pub mod joined;

mod access;
mod check;
pub(crate) mod credentials;
mod declare;
mod duration;
mod error;
mod findings;
pub mod fusion;
pub(crate) mod hours;
mod proxy;
mod level;
mod node;
mod overrides;
mod parse;
mod path_settings;
mod origin;
mod locator;
mod text;
mod token;

use std::path::Path;

pub use access::AccessConfig;
pub use cluster::{ClusterConfig, ClusterNode};
pub use duration::{SignedSpan, Span};
pub use error::{ConfigError, did_you_mean};
pub use node::{IN_MEMORY, NodeConfig};
pub(crate) use origin::Origin;
pub use overrides::Overrides;
pub use raw::RawNode;
pub use receivers::SendConfig;
pub use sources::SourceConfig;
pub use token::TokenSource;

/// The detected kind of a configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigKind {
    /// A single node's configuration.
    Node,
    /// A local cluster's configuration.
    Cluster,
}

/// Validates a file, and returns its kind and warnings.
///
/// # Errors
/// See [`NodeConfig::load`].
pub fn check(path: &Path) -> Result<(ConfigKind, Vec<String>), ConfigError> {
    if parse::SettingsFile::read(path)?.is_cluster() {
        Ok((ConfigKind::Cluster, ClusterConfig::load_with_warnings(path)?.1))
    } else {
        Ok((ConfigKind::Node, NodeConfig::load(path, &Overrides::default())?.doubts))
    }
}

#[cfg(test)]
mod tests;
