//! The schema and defaults of a node's file. `configs/node.toml` documents every field.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::config::access::RawAccess;
use crate::config::alarms::RawAlarm;
use crate::config::duration::{SignedSpan, Span};
use crate::config::fusion::RawFusion;
use crate::config::mqtt::RawMqtt;
use crate::config::outputs::OutputConfig;
use crate::config::path_settings::PathSetting;
use crate::config::receivers::SendConfig;
use crate::config::sources::SourceConfig;
use crate::config::units::RawUnitRule;
use sensorctl_core::id::{NodeId, RegionId};
use sensorctl_core::ledger::document::PROTOCOL_VERSION;
use sensorctl_core::params::{
    ConsensusParams, GossipParams, LivenessParams, Params, TOP_ELECTION_TIMEOUT_MAX, UplinkParams,
};
use sensorctl_core::state::entry::Scope;
use sensorctl_runtime::history;

/// The core's defaults, for a gateway of any name.
fn default_params() -> Params {
    let node = NodeId::new("gw-1").expect("the name is valid");
    let region = RegionId::new("main").expect("the name is valid");
    Params::new("sensors", node, region, "127.0.0.1:7401".into())
}

/// A node's file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawNode {
    pub node: RawIdentity,
    pub access: RawAccess,
    pub cluster: RawCluster,
    pub state: RawState,
    pub history: RawHistory,
    pub gossip: RawGossip,
    pub liveness: RawLiveness,
    pub consensus: RawConsensus,
    pub fusion: RawFusion,
    pub hierarchy: RawHierarchy,
    pub mqtt: RawMqtt,
    pub log: RawLog,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub alarm: Vec<RawAlarm>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub send: Vec<SendConfig>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outputs: Vec<OutputConfig>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<SourceConfig>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub units: Vec<RawUnitRule>,
}

impl RawNode {
    /// Parses a file without checking it. `toml::from_str` would compile a second parser of all settings.
    #[doc(hidden)]
    pub fn parse(text: &str) -> Result<Self, toml::de::Error> {
        crate::config::error::typed(text.parse()?).map_err(|(_, why)| serde::de::Error::custom(why))
    }

    /// Every setting that names a file or a program, except the data directory.
    pub(super) fn paths(&mut self) -> Vec<PathSetting<'_>> {
        let mut all = Vec::new();
        let mut add = |table: &[&str], settings: Vec<_>| {
            all.extend(settings.into_iter().map(|setting| PathSetting::within(setting, table)));
        };
        add(&["access"], self.access.paths());
        add(&["mqtt"], self.mqtt.paths());
        for (index, source) in self.sources.iter_mut().enumerate() {
            add(&["sources", &index.to_string()], source.paths());
        }
        for (index, send) in self.send.iter_mut().enumerate() {
            add(&["send", &index.to_string()], send.paths());
        }
        for (index, output) in self.outputs.iter_mut().enumerate() {
            add(&["outputs", &index.to_string()], output.paths());
        }
        all
    }

    /// The same settings with the paths that they mean in a file in `folder`.
    pub(super) fn resolved(mut self, folder: Option<&Path>) -> Self {
        self.paths().iter_mut().for_each(|setting| setting.resolve(folder.unwrap_or(Path::new(""))));
        self
    }

    /// Serializes the configuration as TOML.
    pub fn to_toml(&self) -> String {
        toml::to_string_pretty(self).expect("the value serializes to TOML")
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawIdentity {
    pub id: String,
    pub region: String,
    pub region_label: String,
    pub listen: String,
    pub advertise: String,
    pub api: String,
    pub api_hosts: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub public_url: String,
    pub uplink: RawUplink,
    pub data_dir: String,
    pub clock_offset: SignedSpan,
    pub protocol: [u32; 2],
}

/// What the link to other regions costs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RawUplink {
    Unmetered,
    Metered,
}

impl Default for RawIdentity {
    fn default() -> Self {
        Self {
            id: "gw-1".into(),
            region: "main".into(),
            region_label: String::new(),
            listen: "127.0.0.1:7401".into(),
            advertise: String::new(),
            api: "127.0.0.1:7501".into(),
            api_hosts: Vec::new(),
            public_url: String::new(),
            uplink: RawUplink::Unmetered,
            data_dir: "data".into(),
            clock_offset: SignedSpan::default(),
            protocol: [PROTOCOL_VERSION; 2],
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawCluster {
    pub name: String,
    pub bootstrap: Vec<String>,
    pub voters: BTreeMap<String, Vec<String>>,
}

impl Default for RawCluster {
    fn default() -> Self {
        Self { name: "sensors".into(), bootstrap: Vec::new(), voters: BTreeMap::new() }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawState {
    pub scope: Scope,
    pub clock_skew_max: Span,
    pub retain: Span,
    pub store_interval: Span,
    pub frame_bytes_max: u64,
}

impl Default for RawState {
    fn default() -> Self {
        let p = default_params();
        Self {
            scope: p.scope,
            clock_skew_max: Span(p.clock_skew_max),
            retain: Span(p.retain),
            store_interval: Span(p.store_interval),
            frame_bytes_max: p.frame_bytes_max as u64,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawHistory {
    pub keep: bool,
    pub size_max: u64,
}

impl Default for RawHistory {
    fn default() -> Self {
        Self { keep: true, size_max: history::SIZE_MAX }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawGossip {
    pub overlay_degree: u64,
    pub cross_links: u64,
    pub push_delay: Span,
    pub flush_bytes: u64,
    pub repair_interval: Span,
    pub settle_after: Span,
    pub sketch_symbols_max: u64,
    pub redial_min: Span,
    pub redial_max: Span,
    pub swap_interval: Span,
}

impl Default for RawGossip {
    fn default() -> Self {
        let p = GossipParams::default();
        Self {
            overlay_degree: p.overlay_degree as u64,
            cross_links: p.cross_links as u64,
            push_delay: Span(p.push_delay),
            flush_bytes: p.flush_bytes as u64,
            repair_interval: Span(p.repair_interval),
            settle_after: Span(p.settle_after),
            sketch_symbols_max: p.sketch_symbols_max as u64,
            redial_min: Span(p.redial_min),
            redial_max: Span(p.redial_max),
            swap_interval: Span(p.swap_interval),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawLiveness {
    pub keepalive_interval: Span,
    pub silence_max: Span,
    pub suspicion_timeout: Span,
}

impl Default for RawLiveness {
    fn default() -> Self {
        let p = LivenessParams::default();
        Self {
            keepalive_interval: Span(p.keepalive_interval),
            silence_max: Span(p.silence_max),
            suspicion_timeout: Span(p.suspicion_timeout),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawConsensus {
    pub heartbeat_interval: Span,
    pub election_timeout: Span,
    pub checkpoint_interval: Span,
    pub checkpoint_wait: Span,
    pub voters_max: u64,
    pub voter_replace_after: Span,
    pub bodies_kept: u64,
    pub documents_kept: Span,
}

impl Default for RawConsensus {
    fn default() -> Self {
        let p = ConsensusParams::default();
        Self {
            heartbeat_interval: Span(p.heartbeat_interval),
            election_timeout: Span(p.election_timeout),
            checkpoint_interval: Span(p.checkpoint_interval),
            checkpoint_wait: Span(p.checkpoint_wait),
            voters_max: p.voters_max as u64,
            voter_replace_after: Span(p.voter_replace_after),
            bodies_kept: p.bodies_kept as u64,
            documents_kept: Span(p.documents_kept),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawHierarchy {
    pub heartbeat_interval: Span,
    pub election_timeout: Span,
    pub election_timeout_max: Span,
    pub checkpoint_interval: Span,
    pub keepalive_interval: Span,
    pub silence_max: Span,
}

impl Default for RawHierarchy {
    fn default() -> Self {
        let p = ConsensusParams::top();
        let uplink = UplinkParams::default();
        Self {
            keepalive_interval: Span(uplink.keepalive_interval),
            silence_max: Span(uplink.silence_max),
            heartbeat_interval: Span(p.heartbeat_interval),
            election_timeout: Span(p.election_timeout),
            election_timeout_max: Span(TOP_ELECTION_TIMEOUT_MAX),
            checkpoint_interval: Span(p.checkpoint_interval),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RawLog {
    pub level: String,
    pub format: RawLogFormat,
}

impl Default for RawLog {
    fn default() -> Self {
        Self { level: "info".into(), format: RawLogFormat::Text }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RawLogFormat {
    Text,
    Json,
}
