//! The schema and defaults of a node's file. `configs/node.toml` documents every field.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::access::RawAccess;
use crate::alarms::RawAlarm;
use crate::declare::settings;
use crate::duration::SignedSpan;
use crate::fusion::RawFusion;
use crate::mqtt::RawMqtt;
use crate::outputs::OutputConfig;
use crate::path_settings::PathSetting;
use crate::receivers::SendConfig;
use crate::sources::SourceConfig;
use crate::tuning::{RawConsensus, RawGossip, RawHierarchy, RawHistory, RawLiveness, RawState};
use crate::units::RawUnitRule;
use sensorctl_core::data::ledger::document::PROTOCOL_VERSION;
use sensorctl_core::interface::params::UplinkKind;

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
    pub fn parse(text: &str) -> Result<Self, toml::de::Error> {
        crate::error::typed(text.parse()?).map_err(|(_, why)| serde::de::Error::custom(why))
    }

    /// Every setting that names a file or a program, except the data directory.
    pub fn paths(&mut self) -> Vec<PathSetting<'_>> {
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
    pub(crate) fn resolved(mut self, folder: Option<&Path>) -> Self {
        for mut setting in self.paths() {
            setting.resolve(folder.unwrap_or(Path::new("")));
        }
        self
    }

    /// Serializes the configuration as TOML.
    pub fn to_toml(&self) -> String {
        toml::to_string_pretty(self).expect("the value serializes to TOML")
    }
}

settings! {
    pub struct RawIdentity {
        pub id: String = "gw-1".into(),
        pub region: String = "main".into(),
        pub region_label: String = String::new(),
        pub listen: String = "127.0.0.1:7401".into(),
        pub advertise: String = String::new(),
        pub api: String = "127.0.0.1:7501".into(),
        pub api_hosts: Vec<String> = Vec::new(),
        #[serde(skip_serializing_if = "String::is_empty")]
        pub public_url: String = String::new(),
        pub uplink: UplinkKind = UplinkKind::Unmetered,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub direct_links: Option<bool> = None,
        pub data_dir: String = "data".into(),
        pub clock_offset: SignedSpan = SignedSpan::default(),
        pub protocol: [u32; 2] = [PROTOCOL_VERSION; 2],
    }
}

settings! {
    pub struct RawCluster {
        pub name: String = "sensors".into(),
        pub bootstrap: Vec<String> = Vec::new(),
        pub voters: BTreeMap<String, Vec<String>> = BTreeMap::new(),
    }
}

settings! {
    pub struct RawLog {
        pub level: String = "info".into(),
        pub format: RawLogFormat = RawLogFormat::Text,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RawLogFormat {
    Text,
    Json,
}
