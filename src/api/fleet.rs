//! The JSON of maintenance: settings of regions, backups of the roster, and reloads.

use std::collections::BTreeMap;
use std::path::Path;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use sensorctl_core::data::roster::Line;
use sensorctl_formats::description::Identity;
use sensorctl_values::id::Hash;

/// `PATCH /v1/regions/{region}`. What is left out stays as it is.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RegionSettings {
    /// Whether it votes among the regions.
    pub votes: Option<bool>,
    /// Whether it is closed for a season.
    pub closed: Option<bool>,
    /// Whether the hub keeps a copy of its history while it has only one gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<bool>,
}

/// `GET /v1/roster/backup`: who belongs to a cluster, and the gateway that answers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RosterBackup {
    /// The cluster's name.
    pub cluster: String,
    /// The gateway's name.
    pub node: String,
    /// Where other gateways reach it.
    pub addr: String,
    /// Hashes of keys and tokens, each with its line of the roster.
    #[schemars(with = "serde_json::Map<String, serde_json::Value>")]
    pub lines: BTreeMap<Hash, Line>,
    /// True if `addr` is that of the machine's default route. A restore on another machine replaces such an address.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_own_addr: bool,
    /// With `?key=true`, from a gateway of a fleet's hub: its private key. Sites and clients trust a hub that is restored
    /// with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

/// `POST /v1/reload`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Reloaded {
    /// `sensorctl/reload/v1`.
    pub schema: String,
    /// The gateway that answers.
    pub node: String,
    /// The changed settings that are in effect now.
    pub applied: Vec<String>,
    /// The changed settings that take effect at the next restart.
    pub needs_restart: Vec<String>,
    /// Settings that are probably unintended.
    pub warnings: Vec<String>,
}

/// `GET /v1/config`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RunningConfig {
    /// The settings in effect, without the secrets of receivers.
    pub toml: String,
    /// The file that they were read from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<ConfigFile>,
    /// The absolute path of the data directory, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_dir: Option<String>,
}

/// A file on a gateway's machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConfigFile {
    /// Its whole path.
    pub path: String,
    /// Distinguishes it from a file with the same path on another machine.
    pub id: String,
}

impl ConfigFile {
    /// The file with this path on this machine.
    pub fn here(path: &Path) -> Option<Self> {
        let path = std::path::absolute(path).ok()?.to_str()?.to_owned();
        Some(Self { id: Identity::on_this_machine(&path).id().to_string(), path })
    }
}

/// The first voters of a region that is added.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddRegion {
    pub voters: Vec<String>,
}
