//! Configuration: TOML is validated into a [`NodeConfig`] once, at startup, and trusted afterwards.
//!
//! [`raw`] has the file schema and defaults, [`mod@check`] the validation, and [`cluster`] local clusters. Precedence:
//! flag, environment, file, default.

pub mod address;
pub mod alarms;
pub mod cluster;
pub mod files;
pub mod mqtt;
pub mod outputs;
pub mod paths;
pub mod raw;
#[doc(hidden)]
pub mod receivers;
#[doc(hidden)]
pub mod rules;
pub mod sources;
pub mod units;
pub mod joined;

mod access;
mod check;
mod duration;
mod error;
pub mod fusion;
pub(crate) mod hours;
mod proxy;
mod level;
mod overrides;
mod origin;
mod locator;
mod text;
mod token;

use std::path::{Path, PathBuf};

use glob::Pattern;

use crate::config::fusion::FusionConfig;
use sensorctl_core::id::{NodeId, RegionId};
use sensorctl_core::params::Params;
use sensorctl_core::roster::Welcome;
use sensorctl_runtime::telemetry::LogFormat;

use check::Folders;
use joined::ExplicitSettings;
use locator::Locator;
use mqtt::MqttConfig;
use outputs::OutputConfig;

pub use access::AccessConfig;
pub use alarms::SendConfig;
pub use cluster::{ClusterConfig, ClusterNode};
pub use duration::{SignedSpan, Span};
pub use error::{ConfigError, did_you_mean};
pub(crate) use origin::Origin;
pub use overrides::Overrides;
pub use raw::RawNode;
pub use sources::SourceConfig;
pub use token::TokenSource;

/// The value of `node.data_dir` that keeps everything in memory.
pub const IN_MEMORY: &str = ":memory:";

/// A node's configuration, checked.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The node's identity and protocol parameters.
    pub params: Params,
    /// Where to listen for peers.
    pub listen: String,
    /// Where to serve the API, if at all.
    pub api_listen: Option<String>,
    /// Further host names by which browsers may call the API, in lower case.
    pub api_hosts: Vec<Pattern>,
    /// Where people reach the page, with a slash at its end.
    pub public_url: Option<String>,
    /// Who may use the API of a closed cluster.
    pub access: AccessConfig,
    /// The data directory; `None` keeps everything in memory.
    pub data_dir: Option<PathBuf>,
    /// Maximum size of the history on disk; `None` disables the history.
    pub history_bytes_max: Option<u64>,
    /// Shifts the wall clock, for tests.
    pub clock_offset_ms: i64,
    /// A tracing filter.
    pub log_level: String,
    /// How log lines look.
    pub log_format: LogFormat,
    /// Local fusion settings, beyond the agreed ones.
    pub fusion: FusionConfig,
    /// This gateway's alarm receivers.
    pub sends: Vec<SendConfig>,
    /// The MQTT broker to which the cluster's state is published.
    pub mqtt: Option<MqttConfig>,
    /// Databases that receive every estimate.
    pub outputs: Vec<OutputConfig>,
    /// Local sensors.
    pub sources: Vec<SourceConfig>,
    /// Units for channels whose readings have none.
    #[doc(hidden)]
    pub units: units::UnitRules,
    /// Warnings, each with its location.
    pub doubts: Vec<String>,
    explicit: ExplicitSettings,
    /// The file that it was read from.
    pub(crate) origin: Option<Origin>,
    pub(crate) raw: RawNode,
}

/// The detected kind of a configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigKind {
    /// A single node's configuration.
    Node,
    /// A local cluster's configuration.
    Cluster,
}

impl NodeConfig {
    /// Reads and checks a node's file.
    ///
    /// # Errors
    /// [`ConfigError`] names file, line, what is wrong and what was probably meant.
    pub fn load(path: &Path, overrides: &Overrides) -> Result<Self, ConfigError> {
        let text = text::read(path)?;
        let file = path.display().to_string();
        let folder = path.parent().unwrap_or(Path::new(""));
        // Paths from flags and the environment are relative to the working directory.
        let data_dir = if overrides.sets("node.data_dir") { Path::new("") } else { folder };
        let folders = Folders { data_dir, sources: Some(folder) };
        let at = Locator::new(&text, &file);
        let mut raw = overrides.apply(&text, &file, error::parse(&text, &at)?)?;
        let configured = ExplicitSettings::new(&text, overrides);
        let in_memory = raw.node.data_dir == IN_MEMORY;
        if !in_memory && let Some(dir) = paths::resolve(&raw.node.data_dir, data_dir).ok() {
            joined::fill(&mut raw, &configured, &dir)?;
        }
        let mut config = Self { explicit: configured, ..check::node(raw, &at, folders)? };
        config.access.file_with_secrets = access::has_secrets(&text).then(|| path.to_owned());
        config.origin = Some(Origin::new(path, overrides, text));
        Ok(config)
    }

    /// Checks a node's configuration; `file` names it in errors.
    ///
    /// # Errors
    /// See [`NodeConfig::load`].
    pub fn parse(text: &str, file: &str, overrides: &Overrides) -> Result<Self, ConfigError> {
        let folders = Folders { data_dir: Path::new(""), sources: None };
        Self::parse_at(text, file, overrides, &Locator::new(text, file), folders)
    }

    /// Like `parse`, for settings that originate in another file, which `at` locates.
    fn parse_at(
        text: &str,
        file: &str,
        overrides: &Overrides,
        at: &Locator<'_>,
        folders: Folders<'_>,
    ) -> Result<Self, ConfigError> {
        let raw: RawNode = error::parse(text, at)?;
        let raw = overrides.apply(text, file, raw)?;
        check::node(raw, at, folders)
    }

    /// The gateway name that the user has chosen. Without one, it is assigned on joining.
    pub fn chosen_node(&self) -> Option<&NodeId> {
        self.explicit.has("node.id").then_some(&self.params.node)
    }

    /// The region that the user has chosen for it.
    pub fn chosen_region(&self) -> Option<&RegionId> {
        self.explicit.has("node.region").then_some(&self.params.region)
    }

    /// The setting that conflicts with `welcome`, with its actual and required values.
    pub fn contradicts(&self, welcome: &Welcome) -> Option<(&'static str, &str, String)> {
        let params = &self.params;
        let assigned = [
            ("node.id", params.node.as_str(), welcome.node.to_string()),
            ("node.region", params.region.as_str(), welcome.region.to_string()),
            ("cluster.name", params.cluster.as_str(), welcome.cluster.clone()),
        ];
        assigned.into_iter().find(|(path, configured, assigned)| self.explicit.has(path) && configured != assigned)
    }

    /// The effective configuration, as a file. It has no token.
    pub fn to_toml(&self) -> String {
        self.raw.to_toml()
    }

    /// Like `to_toml`, without the secrets of receivers.
    #[doc(hidden)]
    pub fn to_toml_without_secrets(&self) -> String {
        let send = self.raw.send.iter().cloned().map(SendConfig::without_secrets).collect();
        let outputs = self.raw.outputs.iter().cloned().map(outputs::OutputConfig::without_secrets).collect();
        RawNode { send, outputs, ..self.raw.clone() }.to_toml()
    }
}

/// Validates a file, and returns its kind and warnings.
///
/// # Errors
/// See [`NodeConfig::load`].
pub fn check(path: &Path) -> Result<(ConfigKind, Vec<String>), ConfigError> {
    let text = text::read(path)?;
    // A cluster's file is the one that lists nodes.
    let is_cluster = text.parse::<toml::Table>().is_ok_and(|table| table.contains_key("nodes"));
    if is_cluster {
        Ok((ConfigKind::Cluster, ClusterConfig::load_with_warnings(path)?.1))
    } else {
        Ok((ConfigKind::Node, NodeConfig::load(path, &Overrides::default())?.doubts))
    }
}

#[cfg(test)]
mod tests;
