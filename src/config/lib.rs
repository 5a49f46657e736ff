//! Configuration: TOML is validated into a [`NodeConfig`] once, at startup, and trusted afterwards.
//!
//! Precedence: flag, environment, file, default. A module imports only those listed before it.

// The program's version, and certificate files.
pub mod version;
pub mod tls;
// Values as people write them.
pub mod address;
pub mod credentials;
mod duration;
pub mod hours;
mod level;
pub mod paths;
mod path_settings;
pub mod files;
mod proxy;
mod token;
// Errors with their lines.
mod error;
mod text;
mod value_limit;
mod size;
mod locator;
mod findings;
// The sections of a file, each with its defaults and checks.
mod declare;
mod access;
pub(crate) mod tuning;
pub mod mqtt;
pub mod sources;
pub mod fusion;
pub mod receivers;
pub(crate) mod alarms;
pub mod outputs;
pub mod units;
// A gateway's file as a whole.
pub mod raw;
mod parse;
pub mod drop_ins;
mod overrides;
pub mod joined;
mod origin;
mod node;
mod check;
pub mod load;
// Other files.
pub mod cluster;
pub mod rules;

use std::path::Path;

pub use access::AccessConfig;
pub use cluster::{ClusterConfig, ClusterNode};
pub use duration::{SignedSpan, Span};
pub use error::{ConfigError, did_you_mean};
pub use node::NodeConfig;
pub use origin::Origin;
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
    /// Sources, receivers and outputs for the folder beside a node's configuration.
    DropIn,
}

/// Validates a file, and returns its kind and warnings.
pub fn check(path: &Path) -> Result<(ConfigKind, Vec<String>), ConfigError> {
    let file = parse::SettingsFile::read(path)?;
    if file.is_cluster() {
        return Ok((ConfigKind::Cluster, ClusterConfig::load_with_warnings(path, findings::MissingSecret::Error)?.1));
    }

    let check_node = |path: &Path| Ok(NodeConfig::load_strictly(path, &Overrides::default())?.doubts);
    if let Some(gateway_file) = drop_ins::gateway_file_of(path) {
        return Ok((ConfigKind::DropIn, check_node(&gateway_file)?));
    }
    match check_node(path) {
        Err(_) if drop_ins::has_only_lists(&file.text) && !drop_ins::folder(path).exists() => {
            Ok((ConfigKind::DropIn, load::check_drop_in(&file)?))
        }
        checked => Ok((ConfigKind::Node, checked?)),
    }
}

#[cfg(test)]
mod tests;
