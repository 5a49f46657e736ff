//! A node's checked configuration.

use std::path::PathBuf;

use glob::Pattern;

use crate::access::AccessConfig;
use crate::error::ConfigError;
use crate::fusion::FusionConfig;
use crate::joined::ExplicitSettings;
use crate::mqtt::MqttConfig;
use crate::origin::Origin;
use crate::outputs::OutputConfig;
use crate::raw::RawNode;
use crate::receivers::SendConfig;
use crate::sources::SourceConfig;
use crate::units::UnitRules;
use sensorctl_core::data::roster::Welcome;
use sensorctl_core::interface::params::Params;
use sensorctl_runtime::telemetry::LogFormat;
use sensorctl_values::id::{NodeId, RegionId};

/// The value of `node.data_dir` that keeps everything in memory.
pub(crate) const IN_MEMORY: &str = ":memory:";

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
    pub units: UnitRules,
    /// Warnings, each with its location.
    pub doubts: Vec<String>,
    /// The drop-in files that are left out, each with its mistakes.
    pub skipped: Vec<(PathBuf, ConfigError)>,
    pub(crate) explicit: ExplicitSettings,
    /// The file that it was read from.
    pub origin: Option<Origin>,
    pub raw: RawNode,
}

impl NodeConfig {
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
    pub fn to_toml_without_secrets(&self) -> String {
        let send = self.raw.send.iter().cloned().map(SendConfig::without_secrets).collect();
        let outputs = self.raw.outputs.iter().cloned().map(OutputConfig::without_secrets).collect();
        RawNode { send, outputs, ..self.raw.clone() }.to_toml()
    }
}
